//! One attempt to take a lock, by ZooKeeper's standard recipe:
//!
//! 1. Create an ephemeral sequential node, and list the queue.
//! 2. If no blocking node is ahead, the lock is acquired.
//! 3. Otherwise watch the nearest such node. When it changes, list again and go to step 2.
//!
//! A node's name normally contains a GUID, so finding the name in a list proves that the node
//! exists. A name without a GUID can be reused, so by now it may belong to another client's node.
//!
//! The cases that the standard recipe lacks are in neighbouring files:
//!
//! * [`handover`](super::handover): the optional fast handover, which needs no list when the holder
//!   leaves.
//! * [`ties`](super::ties): nodes with equal numbers, once the sequence counter is exhausted.
//! * [`foreign`](super::foreign): contenders of another layout, recipe or library.

use std::sync::OnceLock;

use super::{
    ChildScan, Contender, ContenderQueue, OwnWatch, PendingTry, WhenBusy,
    handover::{WaitOutcome, Watches},
    order::{self, Place},
    ties::TieBreak,
};
use crate::{
    SessionId,
    client::{Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        lost_write::protected,
        nodes::{cleanup::child, orphans::new_node_guid, own_node::OwnNode, sequence_limit::ensure_orderable},
        requests::{
            recheck::CheckedWatcher,
            session::{retry_in_session, wait_if_retryable_in_session},
        },
        tasks::futures::join,
    },
    request::Children,
};

impl ContenderQueue {
    /// Adds one node to the queue, and waits for its turn if `when_busy` allows that.
    pub(super) async fn join_once(&self, session: SessionId, when_busy: WhenBusy) -> Result<JoinOutcome, Error> {
        let prefix = self.new_node_prefix(session);

        // Of this client's concurrent `acquire_now` calls, only the first can get an exclusive
        // lock. While the first call's `pending_try` exists, the others return without creating a
        // node.
        let pending_try = if when_busy == WhenBusy::Return && self.is_exclusive(&prefix) {
            let Some(pending) = PendingTry::begin(&self.client, session, &self.path, 1) else {
                return Ok(JoinOutcome::Busy);
            };
            Some(pending)
        } else {
            None
        };
        // Step 1.
        let (own, first_list) = self.create_and_list(session, &prefix).await?;
        // The node now exists, so later tries find it in the queue.
        drop(pending_try);
        ensure_orderable(&prefix, own.path())?;

        // List again if the first list has failed, or may predate the node because the create was
        // resent.
        let names = match first_list.filter(|names| proves_own_node_exists(names, &own)) {
            Some(names) => Some(names),
            None => self.list_unless_deleted(session, &own).await?,
        };
        let Some(names) = names else { return Ok(already_deleted(own)) };
        match self.wait_until_first(own, names, when_busy).await? {
            JoinOutcome::First(acquired) if self.needs_proof && !acquired.own.wait_for_proof().await? => {
                Ok(already_deleted(acquired.own))
            }
            outcome => Ok(outcome),
        }
    }

    /// Repeats steps 2 and 3, beginning with the child list `names`.
    async fn wait_until_first(
        &self,
        own: OwnNode,
        mut names: Children,
        when_busy: WhenBusy,
    ) -> Result<JoinOutcome, Error> {
        let session = own.session();
        // Fast handover only: watches on the holder and on `own`, set when `names` was listed.
        let mut handover_watches = None;
        let mut tie_break = TieBreak::ReadCzxids;
        loop {
            let predecessor = match self.position(&own, &names, tie_break).await? {
                // Step 2: the lock is acquired, once the session has a proof.
                Position::First => {
                    let watch = handover_watches.and_then(Watches::into_own_watch).map(Box::new);
                    return Ok(JoinOutcome::First(Acquired { own, watch }));
                }
                Position::After(predecessor) => predecessor,
                Position::Missing => return Ok(already_deleted(own)),
                Position::AfterForeign(name) => {
                    drop(names);
                    handover_watches = None;
                    if when_busy == WhenBusy::Return || !self.wait_for_foreign(own.session(), &name).await? {
                        own.delete().await?;
                        return Err(self.foreign_error(&name));
                    }
                    let Some(listed) = self.list_unless_deleted(session, &own).await? else {
                        return Ok(already_deleted(own));
                    };
                    names = listed;
                    tie_break = TieBreak::ReadCzxids;
                    continue;
                }
                // `own` has won a tie, but a tied node has vanished. Its owner may have replaced it
                // with a read lock's node, which is ahead but not in `names`. So list again.
                Position::FirstUnlessDowngraded => {
                    let Some(listed) = self.list_unless_deleted(session, &own).await? else {
                        return Ok(already_deleted(own));
                    };
                    names = listed;
                    tie_break = TieBreak::AssumeOwnIsOldest;
                    continue;
                }
            };
            tie_break = TieBreak::ReadCzxids;
            if when_busy == WhenBusy::Return {
                own.delete().await?;
                return Ok(JoinOutcome::Busy);
            }
            self.wait_reason.record();

            // Step 3. Without the fast handover, the wait is `wait_for_change(predecessor)`.
            let wait = self.plan_wait(&own, &names, predecessor);
            // If each waiter kept its list, memory would grow with the square of their number.
            drop(names);
            let likely_holder = match self.wait_for_node_ahead(&own, &wait, handover_watches).await? {
                WaitOutcome::First(watch) => return Ok(JoinOutcome::First(Acquired { own, watch: Some(watch) })),
                // The node ahead may have been just a waiter, so the lock may still be held.
                WaitOutcome::ListAgain => None,
                // Fast handover: the second node ahead is gone, so `own` is probably next.
                WaitOutcome::ListAndWatch { likely_holder } => Some(likely_holder),
            };
            let (listed, new_watches) =
                join(self.list_unless_deleted(session, &own), self.watch_for_handover(&own, likely_holder)).await;
            let Some(listed) = listed? else { return Ok(already_deleted(own)) };
            names = listed;
            handover_watches = new_watches;
        }
    }

    /// Finds the caller's node `own` in the child list `names`.
    async fn position<'a>(
        &self,
        own: &OwnNode,
        names: &'a Children,
        tie_break: TieBreak,
    ) -> Result<Position<'a>, Error> {
        let (place, has_suspect) = self.place_by_number(own, names);
        if has_suspect
            && place != Place::Missing
            && let Some(name) = self.foreign_ahead(Some(own), names).await?
        {
            return Ok(Position::AfterForeign(name));
        }
        match place {
            Place::Missing => Ok(Position::Missing),
            Place::First => Ok(Position::First),
            Place::After(predecessor) => Ok(Position::After(predecessor)),
            Place::Tied(tied) => self.position_in_tie(own, names, tied, tie_break).await,
        }
    }

    /// Finds `own` in `names` by sequence numbers alone, and warns of a foreign contender. Also
    /// returns whether there may be one.
    fn place_by_number<'a>(&self, own: &OwnNode, names: &'a Children) -> (Place<'a>, bool) {
        let scan = ChildScan::new(self, names);
        let place = order::place(own.name(), scan.contenders().filter(|other| self.is_own_or_blocking(own, other)));
        scan.warn_of_foreign_contender();
        (place, scan.has_suspect())
    }

    /// Waits until the caller should list again: after a change of the node, or a retryable error.
    pub(super) async fn wait_for_change(&self, session: SessionId, name: &str) -> Result<(), Error> {
        match self.watch(session, name).await {
            Ok(None) => Ok(()),
            Ok(Some(mut watcher)) => watcher.changed().await.map(drop).map_err(|_| ErrorKind::SessionChanged.into()),
            Err(error) => wait_if_retryable_in_session(&self.client, error).await,
        }
    }

    pub(super) async fn watch(&self, session: SessionId, name: &str) -> WatchResult {
        let path = child(&self.path, name);
        // Not `exists`: on a deleted node, it would leave a watch that never fires, because the
        // name is not used again.
        match self.client.get_data(&path).watch().in_session(session).await {
            Ok((_, stat, watcher)) => Ok(Some(CheckedWatcher::of_data(&self.client, &path, Some(stat), watcher))),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Pipelines the create and a list, so that an uncontended lock takes one round trip. The list
    /// is `None` if its request has failed.
    async fn create_and_list(&self, session: SessionId, prefix: &str) -> Result<(OwnNode, Option<Children>), Error> {
        let spec = self.node_spec(prefix);
        let list_request = || self.client.get_children(&self.path).in_session(session);
        // If the parent is missing, both requests fail. `create_followed_by` then creates the
        // parent, resends the create, and calls `list_again` to pipeline a second list.
        let second_list = OnceLock::new();
        let list_again = || _ = second_list.get_or_init(|| list_request().enqueue());
        let create = protected::create_followed_by(&self.client, session, &spec, &list_again);
        // `join` polls `create` first, so the list is sent behind it.
        let (own, first_list) = join(create, list_request().into_future()).await;
        let own = own?;
        let latest_list = match second_list.into_inner() {
            Some(reply) => reply.await,
            None => first_list,
        };
        Ok((own, latest_list.ok().map(|(names, _)| names)))
    }

    /// Lists the nodes of the queue. Returns `None` if the contender's own node is known to be
    /// deleted. The caller still has to look for the node's name in the list.
    async fn list_unless_deleted(&self, session: SessionId, own: &OwnNode) -> Result<Option<Children>, Error> {
        match retry_in_session(&self.client, || self.list_once(session, own)).await {
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(None),
            names => names,
        }
    }

    /// Call it before a read that may grant the lock. The proof then costs no round trip.
    pub(super) fn renew_proof(&self) {
        if self.needs_proof {
            self.client.renew_proof();
        }
    }

    async fn list_once(&self, session: SessionId, own: &OwnNode) -> Result<Option<Children>, Error> {
        self.renew_proof();
        let list = self.client.get_children(&self.path).in_session(session);
        if !own.has_reusable_name() {
            return list.await.map(|(names, _)| Some(names));
        }
        // A later node can have the same name, so the `Stat` must confirm that the node is ours.
        let stat = self.client.exists(own.path()).in_session(session);
        let (list, stat) = join(list.into_future(), stat.into_future()).await;
        let (names, _) = list?;
        let is_own = stat?.is_some_and(|stat| stat.ephemeral_owner == session && stat.czxid == own.created());
        Ok(is_own.then_some(names))
    }

    fn new_node_prefix(&self, session: SessionId) -> String {
        match &self.custom_prefix {
            Some(prefix) => prefix.to_string(),
            None => (self.naming.prefix)(new_node_guid(&self.client, session, &self.path)),
        }
    }

    /// Returns the contender's own node, and all nodes of a kind that it may have to wait for.
    pub(super) fn own_and_blocking<'a>(
        &self,
        own: &OwnNode,
        names: &'a Children,
    ) -> impl Iterator<Item = Contender<'a>> + Clone {
        names.iter().filter_map(self.naming.parse).filter(move |other| self.is_own_or_blocking(own, other))
    }

    fn is_own_or_blocking(&self, own: &OwnNode, other: &Contender<'_>) -> bool {
        other.name == own.name() || (self.naming.is_blocking)(other.name)
    }
}

pub(super) enum JoinOutcome {
    First(Acquired),
    /// Another contender is ahead, and the caller does not wait.
    Busy,
    /// Another client has deleted the contender's node.
    Removed,
}

/// A contender's node that has become first in the queue.
#[derive(Debug)]
pub(crate) struct Acquired {
    pub(crate) own: OwnNode,
    /// The watch on that node, if one was set while waiting. It saves the holder a read.
    pub(crate) watch: Option<Box<OwnWatch>>,
}

impl From<OwnNode> for Acquired {
    fn from(own: OwnNode) -> Self {
        Self { own, watch: None }
    }
}

pub(super) enum Position<'a> {
    /// The contender's own node is not in the list.
    Missing,
    First,
    After(&'a str),
    /// The named contender is ahead, and belongs to another recipe or layout.
    AfterForeign(String),
    /// No listed node is ahead, but a tied node has been deleted since the list was read.
    FirstUnlessDowngraded,
}

/// The result of setting a watch on a node ahead. `Ok(None)` means that the node is already
/// deleted.
pub(super) type WatchResult = Result<Option<CheckedWatcher>, Error>;

/// Discards the handle of a deleted node. A plain drop would send another delete.
fn already_deleted(own: OwnNode) -> JoinOutcome {
    own.forget();
    JoinOutcome::Removed
}

fn proves_own_node_exists(names: &Children, own: &OwnNode) -> bool {
    !own.has_reusable_name() && names.iter().any(|name| name == own.name())
}
