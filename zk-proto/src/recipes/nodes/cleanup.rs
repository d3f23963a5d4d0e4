//! Deletes the nodes that recipes no longer need, and keeps trying until they are gone.
//!
//! A node that is left behind does harm: a lock's node, for example, blocks all other contenders
//! until the session ends. But a destructor cannot wait for the network, and a caller whose delete
//! was refused has no guard left to retry with. In both cases, a background task takes over.
//!
//! That task retries after a lost connection, and with a back-off after a refusal. It stops when
//! the node is gone, or when the session ends, which deletes ephemeral nodes. From the first server
//! error on, metrics and events report the node as an [`UndeletedNode`].

use core::{future::Future, time::Duration};
use std::{mem::DropGuard, sync::Arc};

use crate::{
    SessionId,
    client::{Client, Error, ErrorKind, for_recipes::UndeletedNode},
    recipes::{
        requests::{
            backoff::{Backoff, throttling_backoff},
            session::ErrorClass,
        },
        tasks::{
            futures::first,
            observable::{Observable, Publisher, standalone_channel},
            registry::{Entry, Registry},
        },
    },
};

pub(crate) use super::child_path::{child, with_dummy_sequence};

/// The maximum back-off grows by this much for each of the client's undeleted nodes: 100 s for
/// 1,000 nodes. Jitter can halve a back-off. So a client whose deletes are always refused retries
/// at most twenty nodes a second, however many nodes it has.
const BACKOFF_PER_NODE: Duration = Duration::from_millis(100);

/// The time limit of [`wait_for_removals`]. A removal normally takes one round trip, but can take
/// [many seconds](super::node_to_delete::wait_until_deletable) after a server has stalled. A lock's
/// `acquire_now` must not wait that long.
const REMOVALS_WAIT: Duration = Duration::from_secs(1);

/// A node, or another effect on the server, that the client has to remove.
pub(crate) trait Removable: Send + 'static {
    /// Returns the path for metrics and events, or its prefix if the rest is not known yet.
    fn path(&self) -> String;

    /// Makes one attempt. Succeeds if there is nothing to remove. After a connection error or a
    /// server error, this is called again.
    fn try_remove(&mut self, client: &Client, session: SessionId) -> impl Future<Output = Result<(), Error>> + Send;
}

/// Removes `node` in a background task, which retries until it is gone or `session` has ended.
pub(crate) fn remove_in_background(client: &Client, session: SessionId, node: impl Removable) {
    Removal::new(session, node).spawn(client);
}

/// Removes `node`, and retries after lost connections and throttling. Also succeeds if it is
/// already gone, or if `session` has ended.
///
/// After an error, or if the future is dropped, a background task takes over as in
/// [`remove_in_background`].
///
/// # Errors
///
/// Server errors, such as [`NoAuth`](crate::code::ErrorCode::NoAuth).
pub(crate) async fn remove(client: &Client, session: SessionId, node: impl Removable) -> Result<(), Error> {
    let mut removal = DropGuard::new(Removal::new(session, node), |unfinished| unfinished.spawn(client));
    removal.run_until_refused(client).await?;
    // The removal is done, so no task has to take over.
    DropGuard::dismiss(removal);
    Ok(())
}

/// The removal of one [`Removable`], over all its attempts.
struct Removal<R> {
    session: SessionId,
    node: R,
    /// Reports the node in metrics and events. Set by the first server error.
    undeleted: Option<UndeletedNode>,
}

impl<R: Removable> Removal<R> {
    fn new(session: SessionId, node: R) -> Self {
        Self { session, node, undeleted: None }
    }

    fn spawn(self, client: &Client) {
        let registration = Registration::new(client, &self.node.path());
        client.for_recipe().spawn(|client| async move { self.run_until_gone(&client, registration).await });
    }

    /// Retries after lost connections and throttling, until the node is gone or its session has
    /// ended. Returns any other error, which is usually a refusal by the server.
    async fn run_until_refused(&mut self, client: &Client) -> Result<(), Error> {
        while let Err(error) = self.node.try_remove(client, self.session).await {
            if error.code().is_some() && self.undeleted.is_none() {
                self.undeleted = Some(UndeletedNode::new(client, &self.node.path(), &error));
            }
            match ErrorClass::of(&error) {
                // The connection was lost. The next request waits for a new one.
                ErrorClass::InDoubt => {}
                ErrorClass::Throttled => throttling_backoff(client).await?,
                ErrorClass::SessionOver => break,
                ErrorClass::Definite => return Err(error),
            }
        }
        if let Some(undeleted) = self.undeleted.take() {
            undeleted.log_gone();
        }
        Ok(())
    }

    /// Retries until the node is gone, with a back-off after each refusal. When the client is asked
    /// to close, makes one last attempt.
    async fn run_until_gone(mut self, client: &Client, registration: Registration) {
        let mut registration = Some(registration);
        let mut backoff = Backoff::SHORT;
        let mut is_last_attempt = false;
        loop {
            match self.run_until_refused(client).await {
                Ok(()) => return,
                Err(error) if may_succeed_later(&error) => {}
                // For example, the client has ended.
                Err(_) => return,
            }
            if is_last_attempt {
                return;
            }
            // `wait_for_removals` does not wait for a removal that was refused.
            drop(registration.take());
            backoff.longest = self.max_backoff();
            let is_client_open = back_off_while_open(client, &mut backoff).await;
            is_last_attempt = !is_client_open;
        }
    }

    /// Returns the maximum back-off, which grows with the number of the client's undeleted nodes.
    fn max_backoff(&self) -> Duration {
        let nodes = self.undeleted.as_ref().map_or(0, UndeletedNode::total);
        let for_all_nodes = BACKOFF_PER_NODE.saturating_mul(u32::try_from(nodes).unwrap_or(u32::MAX));
        Backoff::SHORT.longest.max(for_all_nodes)
    }
}

/// Returns whether a removal that has failed with `error` is worth retrying after a back-off. That
/// is so after a server error, since an operator may fix an ACL, and after repeated disconnects.
fn may_succeed_later(error: &Error) -> bool {
    error.code().is_some() || matches!(error.kind(), ErrorKind::LostRepeatedly { .. })
}

/// Sleeps for the back-off. Returns early if the connection state changes, because another server
/// may accept the delete. Returns false as soon as the client is asked to close.
async fn back_off_while_open(client: &Client, backoff: &mut Backoff) -> bool {
    let mut states = client.states();
    let changed = async {
        // The stream begins with the current state. Skip that, and wait for the next.
        states.next_while_open().await?;
        states.next_while_open().await
    };
    first! {
        state = changed => state.is_some(),
        slept = backoff.wait(client) => slept.is_ok(),
    }
}

/// Waits until the client's background removals below `parent` have succeeded or were refused, for
/// at most [`REMOVALS_WAIT`]. `blocks` gets a node's name, and returns whether that node is in the
/// caller's way. Other nodes are not waited for.
///
/// Without this wait, `drop(guard); lock.acquire_now()` could fail: the attempt would find the node
/// of the dropped guard, and conclude that the lock is held.
pub(crate) async fn wait_for_removals(client: &Client, parent: &str, blocks: fn(&str) -> bool) {
    // The name of a node whose create was cancelled has no sequence number yet.
    let may_block = |node: &NodeBeingRemoved| blocks(&node.name) || blocks(&with_dummy_sequence(&node.name));
    // Removals that begin during the wait do not prolong it.
    let nodes: Vec<_> = Registry::<NodeBeingRemoved>::values_at(client, parent).filter(may_block).collect();
    if nodes.is_empty() {
        return;
    }
    let ended = async {
        for node in nodes {
            node.end.ended().await;
        }
    };
    _ = client.limit_time(REMOVALS_WAIT, ended).await;
}

/// Makes [`wait_for_removals`] wait for a background removal, until this is dropped.
struct Registration {
    _entry: Entry<NodeBeingRemoved>,
    _publisher: Publisher<()>,
}

/// What the client's `Registry` lists under the node's parent, while the [`Registration`] exists.
#[derive(Clone)]
struct NodeBeingRemoved {
    /// The node's name, or its prefix if the rest is not known yet.
    name: Arc<str>,
    /// Ends when the [`Registration`] is dropped.
    end: Observable<()>,
}

impl Registration {
    fn new(client: &Client, path: &str) -> Self {
        let (publisher, end) = standalone_channel(());
        let parent = crate::path::parent(path).unwrap_or("/");
        let name = crate::path::name(path).into();
        let entry = Registry::add(client, parent, NodeBeingRemoved { name, end: end.clone() });
        Self { _entry: entry, _publisher: publisher }
    }
}
