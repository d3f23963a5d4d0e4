//! The requests by which a guard's background task checks the holder's node, and deletes it.
//!
//! A node's name normally contains a GUID, so its path identifies it. A name without a GUID, such
//! as a work queue's claim, can be reused: after the node is deleted, another one can appear at the
//! same path. Reads then have to compare the `czxid` as well.

use crate::{
    SessionId, Zxid,
    client::{Background, Client, Error},
    code::ErrorCode,
    path,
    recipes::{
        contention::{HolderLimit, NodesAhead},
        support::{
            cleanup::{self, Removable, child},
            futures::join,
            lost_write::LateWriteTracker,
            node_to_delete::{NodeToDelete, wait_until_deletable},
            protected::OwnNode,
            recheck::CheckedWatcher,
            search::find_own_ephemeral,
            session::exists_after_sync_once,
        },
    },
    record::Stat,
};

/// The data that Curator's clients write to a lock's node to ask its holder for a release.
pub(super) const REVOKE_MARKER: &[u8] = b"__REVOKE__";

#[derive(Clone)]
pub(super) struct GuardedNode {
    pub(super) session: SessionId,
    pub(super) path: String,
    /// The transaction that created the node.
    created: Zxid,
    name: NodeName,
}

#[derive(Clone, Copy)]
enum NodeName {
    Unique,
    /// A stalled server may deliver one of the holder's writes late. If the node were deleted by
    /// then, the write could hit the next node at this path. So `try_remove` waits until no such
    /// write can arrive. The tracker knows when that is.
    Reusable(LateWriteTracker),
}

pub(super) enum NodeState {
    /// The node exists, and the read has set a watch on it.
    Watched {
        /// Whether its data is `REVOKE_MARKER`.
        is_revoked: bool,
        watcher: CheckedWatcher,
    },
    /// The node exists, but the client cannot watch it: an ACL forbids the read, or the client has
    /// reached its limit of watches.
    Unwatched,
    Removed,
}

impl GuardedNode {
    pub(super) fn of(own: &OwnNode) -> Self {
        let name = if own.has_reusable_name() {
            NodeName::Reusable(LateWriteTracker::begin(own.client()))
        } else {
            NodeName::Unique
        };
        Self { session: own.session(), path: own.path().to_string(), created: own.created(), name }
    }

    /// Returns whether `stat` belongs to this node, and not to another one at the same path.
    pub(super) fn matches(&self, stat: &Stat) -> bool {
        let is_same_node = self.has_unique_name() || self.created == stat.czxid;
        stat.ephemeral_owner == self.session && is_same_node
    }

    fn has_unique_name(&self) -> bool {
        matches!(self.name, NodeName::Unique)
    }

    fn parent(&self) -> &str {
        path::parent(&self.path).unwrap_or("/")
    }

    /// Reads the node, and sets a watch on it if the client can.
    pub(super) async fn read(&self, client: &Background) -> Result<NodeState, Error> {
        // `with_lock_holder_priority` lets the read overtake the client's send queue.
        let refusal = match client
            .with_lock_holder_priority()
            .get_data(&self.path)
            .watch()
            .in_session(self.session)
            .resend()
            .await
        {
            Ok((data, stat, watcher)) if self.matches(&stat) => {
                // Also polls the node's `Stat`, in case an ACL makes the server withhold the event.
                let watcher = CheckedWatcher::of_data(client, &self.path, Some(stat), watcher);
                return Ok(NodeState::Watched { is_revoked: data == REVOKE_MARKER, watcher });
            }
            Ok(_) | Err(Error::Server(ErrorCode::NoNode)) => return Ok(NodeState::Removed),
            Err(error @ (Error::Server(ErrorCode::NoAuth) | Error::TooManyWatches { .. })) => error,
            Err(error) => return Err(error),
        };

        // The read was refused. Listing the session's ephemeral nodes needs no permission or watch.
        // The search is by prefix, and passes the rest of each name to this filter.
        let is_exact_name = |suffix: &str| suffix.is_empty();
        match find_own_ephemeral(client, self.session, self.parent(), path::name(&self.path), &is_exact_name).await? {
            None => Ok(NodeState::Removed),
            Some(_) if self.has_unique_name() => Ok(NodeState::Unwatched),
            // The list has only paths, so it cannot tell this node from a later one at its path.
            Some(_) => Err(refusal),
        }
    }

    /// Like [`read`](Self::read), but also lists the lock's queue to check that the node is still
    /// entitled to the lock.
    ///
    /// Restoring the servers from a backup can bring back an earlier holder's node and session. The
    /// lock then belongs to that holder again. So this function deletes the guard's own node, which
    /// makes the guard's transactions fail.
    pub(super) async fn read_and_check_position(
        &self,
        client: &Background,
        limit: HolderLimit,
    ) -> Result<NodeState, Error> {
        let priority_client = client.with_lock_holder_priority();
        let list = priority_client.get_children(self.parent()).in_session(self.session).resend();
        let (state, list) = join(self.read(client), list.into_future()).await;
        let state = state?;
        if matches!(state, NodeState::Removed) || matches!(list, Err(Error::Server(ErrorCode::NoNode))) {
            return Ok(NodeState::Removed);
        }
        let (names, _) = list?;
        let Some(NodesAhead { lower_numbered, tied }) = limit.nodes_ahead_if_listed(path::name(&self.path), &names)
        else {
            return Ok(NodeState::Removed);
        };
        let ahead = lower_numbered + self.count_older(&priority_client, tied).await?;
        if ahead < limit.max_holders {
            return Ok(state);
        }
        // If the delete fails, the client retries it in the background.
        _ = cleanup::remove(client, self.session, NodeToDelete::AtPath { path: self.path.clone() }).await;
        Ok(NodeState::Removed)
    }

    /// Counts the `tied` nodes, those with this node's sequence number, that were created before
    /// it. Numbers repeat once the parent's counter is exhausted.
    async fn count_older(&self, client: &Client, tied: Vec<&str>) -> Result<usize, Error> {
        let mut older = 0;
        for name in tied {
            let stat = client.exists(&child(self.parent(), name)).in_session(self.session).resend().await?;
            if stat.is_some_and(|stat| stat.czxid < self.created) {
                older += 1;
            }
        }
        Ok(older)
    }
}

impl Removable for GuardedNode {
    fn path(&self) -> String {
        self.path.clone()
    }

    /// Deletes the node, unless the node at its path is another one by now.
    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        let still_exists = match self.name {
            NodeName::Reusable(tracker) => {
                wait_until_deletable(client, session, &self.path, self.created, tracker).await?
            }
            NodeName::Unique => {
                exists_after_sync_once(client, session, &self.path).await?.is_some_and(|stat| self.matches(&stat))
            }
        };
        if !still_exists {
            return Ok(());
        }
        NodeToDelete::AtPath { path: self.path() }.try_remove(client, session).await
    }
}
