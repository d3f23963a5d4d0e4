//! Deletes the nodes that [late writes](super::lost_write) create.
//!
//! A write *lands late* if a stalled server delivers it after the client has reconnected and found
//! it not applied. It is *settled* once that can no longer happen. A `LateWriteTracker` tracks one
//! such write.
//!
//! A late create can leave a node that no guard owns, such as a second node in a lock's queue. That
//! node would stay until the session ends. So the client *sweeps*: it looks for the node every 2 s
//! for as long as the create can land, and deletes the node when it appears.
//!
//! A `Removable` describes a node to delete. Its `try_remove` makes one attempt, while `clean_up`
//! keeps retrying in the background.

use super::{
    child_path::child,
    cleanup::{Removable, clean_up},
    leftover::Leftover,
    lost_write::{LateWriteTracker, PeriodicCheck},
    search::search_for,
};
use crate::{
    SessionId,
    client::{Client, Error},
    path,
};

impl LateWriteTracker {
    /// Removes `leftover` whenever it appears, for as long as the write can land.
    pub(crate) fn sweep(self, client: &Client, session: SessionId, leftover: &(impl Removable + Clone)) {
        self.check_until_settled(client, session, || Sweep(leftover.clone()));
    }

    /// Sweeps the duplicates of a sequential node.
    ///
    /// A resend has created the node at the path `kept`. If the lost create lands late, it creates
    /// a second node with the same unique `prefix` and another number.
    pub(crate) fn sweep_duplicates(self, client: &Client, session: SessionId, prefix: &str, kept: &str) {
        self.check_until_settled(client, session, || {
            Sweep(DuplicateNode {
                parent: path::parent(kept).unwrap_or("/").to_owned(),
                prefix: prefix.to_owned(),
                kept_name: path::name(kept).to_owned(),
            })
        });
    }

    /// Removes an ephemeral node as soon as the write can no longer land. Use it if the write would
    /// create this same node: while the node exists, the late write fails with `NodeExists`.
    pub(crate) fn remove_when_settled(self, client: &Client, session: SessionId, node: impl Removable) {
        self.when_settled(client, move |client| clean_up(client, session, node));
    }
}

/// Removes the node if it exists. `run` is called every 2 s, and may fail because another call
/// follows. `run_last` is called once the write is settled, and so has to retry.
#[derive(Clone)]
struct Sweep<R>(R);

impl<R: Removable + Clone> PeriodicCheck for Sweep<R> {
    async fn run(mut self, client: &Client, session: SessionId) {
        _ = self.0.try_remove(client, session).await;
    }

    fn run_last(self, client: &Client, session: SessionId) {
        clean_up(client, session, self.0);
    }
}

/// Removes a node, and then [sweeps](LateWriteTracker::sweep) in case a late write creates it
/// again.
///
/// The order matters. The write may still be in flight when the removal begins, so the client knows
/// only after the removal whether the write can land late.
pub(crate) struct RemoveThenSweep<R> {
    leftover: R,
    write: LateWriteTracker,
}

impl<R> RemoveThenSweep<R> {
    pub(crate) fn new(leftover: R, write: LateWriteTracker) -> Self {
        Self { leftover, write }
    }
}

impl<R: Removable + Clone> Removable for RemoveThenSweep<R> {
    fn path(&self) -> String {
        self.leftover.path()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        self.leftover.try_remove(client, session).await?;
        self.write.sweep(client, session, &self.leftover);
        Ok(())
    }
}

/// A child of `parent` whose name begins with `prefix`, other than the child `kept_name`.
#[derive(Clone)]
struct DuplicateNode {
    parent: String,
    prefix: String,
    kept_name: String,
}

impl Removable for DuplicateNode {
    fn path(&self) -> String {
        child(&self.parent, &self.prefix)
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        let is_duplicate = |number: &str| self.kept_name.strip_prefix(&self.prefix) != Some(number);
        match search_for(client, session, &self.parent, &self.prefix, &is_duplicate).await? {
            Some(path) => Leftover::Node { path }.try_remove(client, session).await,
            None => Ok(()),
        }
    }
}
