//! Deletes the nodes that [late writes](super) create.
//!
//! A late create leaves a node that no guard owns, such as a second node in a lock's queue, until
//! the session ends. So while the create can still arrive, the client looks for the node every 2 s.

use super::{LateWriteTracker, PeriodicCheck, search::find_own_ephemeral};
use crate::{
    SessionId, Zxid,
    client::{Client, Error, for_recipes::Place},
    path,
    recipes::nodes::{
        child_path::child,
        cleanup::{Removable, remove_in_background},
        node_to_delete::NodeToDelete,
        orphans::record_created_nodes,
    },
};

impl LateWriteTracker {
    /// Removes `node` whenever it appears, for as long as the tracked write can arrive.
    pub(crate) fn remove_if_created_late(self, client: &Client, session: SessionId, node: &(impl Removable + Clone)) {
        self.check_during_stall(client, session, || RemoveIfPresent(node.clone()));
    }

    /// Removes the duplicates of a sequential node.
    ///
    /// A resend has created the node at `own_path`. If the lost create arrives late, it
    /// creates a second node with the same unique `prefix` and another number.
    pub(crate) fn remove_late_duplicates(self, client: &Client, session: SessionId, prefix: &str, own_path: &str) {
        self.check_during_stall(client, session, || {
            RemoveIfPresent(DuplicateNode {
                parent: path::parent(own_path).unwrap_or("/").to_owned(),
                prefix: prefix.to_owned(),
                own_name: path::name(own_path).to_owned(),
            })
        });
    }

    /// Removes an ephemeral node as soon as the write can no longer arrive. Use it if the write
    /// would create this same node: while the node exists, the late write fails with `NodeExists`.
    pub(crate) fn remove_after_longest_stall(self, client: &Client, session: SessionId, node: impl Removable) {
        self.after_longest_stall(client, move |client| remove_in_background(client, session, node));
    }
}

/// Removes the node if it exists. `run` ignores errors, as another check follows in 2 s. No check
/// follows `run_last`, so it retries.
#[derive(Clone)]
struct RemoveIfPresent<R>(R);

impl<R: Removable + Clone> PeriodicCheck for RemoveIfPresent<R> {
    async fn run(mut self, client: &Client, session: SessionId) {
        _ = self.0.try_remove(client, session).await;
    }

    fn run_last(self, client: &Client, session: SessionId) {
        remove_in_background(client, session, self.0);
    }
}

/// Removes a node, and removes it again if a late write recreates it.
///
/// The periodic checks start only after the first removal. Its requests are queued behind the
/// write, so by then the client knows whether the write was lost and can arrive late.
pub(crate) struct RepeatIfRecreated<R> {
    node: R,
    tracker: LateWriteTracker,
}

impl<R> RepeatIfRecreated<R> {
    pub(crate) fn new(node: R, tracker: LateWriteTracker) -> Self {
        Self { node, tracker }
    }
}

impl<R: Removable + Clone> Removable for RepeatIfRecreated<R> {
    fn path(&self) -> String {
        self.node.path()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        self.node.try_remove(client, session).await?;
        self.tracker.remove_if_created_late(client, session, &self.node);
        Ok(())
    }
}

/// A child of `parent` whose name begins with `prefix`, other than the child `own_name`.
#[derive(Clone)]
struct DuplicateNode {
    parent: String,
    prefix: String,
    own_name: String,
}

impl Removable for DuplicateNode {
    fn path(&self) -> String {
        child(&self.parent, &self.prefix)
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        let is_duplicate = |number: &str| self.own_name.strip_prefix(&self.prefix) != Some(number);
        let found = find_own_ephemeral(client, session, &self.parent, &self.prefix, &is_duplicate).await?;
        let Some(path) = found else { return Ok(()) };
        // A restored backup can bring the duplicate back. The search for orphans would spare it,
        // because its name differs from that of a node in use only by its number.
        record_created_nodes(client, session, Place::ReleasedNode, &path, Zxid(0)..=client.last_zxid());
        NodeToDelete::AtPath { path }.try_remove(client, session).await
    }
}
