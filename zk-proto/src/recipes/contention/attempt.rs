//! One attempt to take a lock, by ZooKeeper's standard recipe:
//!
//! 1. Create an ephemeral sequential node, and list the queue.
//! 2. If no blocking node is ahead, the lock is acquired.
//! 3. Otherwise watch the nearest such node. When it changes, list again and go to step 2.
//!
//! With the optional [fast handover](super::handover), a waiter watches the second node ahead
//! instead. It thus learns in advance that it is next, and needs no list when the holder leaves.
//!
//! Once the server's sequence counter is exhausted, nodes are *tied*: they get the same number.
//! Step 2 then reads their `czxid`s, and the oldest is ahead.

use super::{
    Acquired, ContenderQueue, PendingTry, WhenBusy,
    handover::{WaitOutcome, Watches},
    listing::proves_own_node_exists,
    order::{self, Ahead},
    position::{Position, TieBreak},
};
use crate::{
    SessionId,
    client::Error,
    recipes::support::{cleanup::with_dummy_sequence, futures::join, orphans::new_node_guid, protected::OwnNode},
    request::Children,
};

pub(super) enum JoinOutcome {
    First(Acquired),
    /// Another contender is ahead, and the caller does not wait.
    Busy,
    /// Another client has deleted the contender's node.
    Removed,
}

/// Discards the guard of a deleted node. A plain drop would send another delete.
fn already_deleted(own: OwnNode) -> JoinOutcome {
    own.forget();
    JoinOutcome::Removed
}

impl ContenderQueue {
    /// Adds one node to the queue, and waits for its turn if `when_busy` allows that.
    pub(super) async fn join_once(&self, session: SessionId, when_busy: WhenBusy) -> Result<JoinOutcome, Error> {
        let prefix = self.new_node_prefix(session);

        // Of this client's concurrent `try_acquire` calls, only the first can get an exclusive
        // lock. While the first call's `pending_try` exists, the others return without creating a
        // node.
        let pending_try = if when_busy == WhenBusy::Return && self.is_exclusive(&prefix) {
            let max_holders = 1;
            let Some(pending) = PendingTry::begin(&self.client, session, &self.path, max_holders) else {
                return Ok(JoinOutcome::Busy);
            };
            Some(pending)
        } else {
            None
        };
        let (own, first_list) = self.create_and_list(session, &prefix).await?;
        // The node now exists, so later tries find it in the queue.
        drop(pending_try);

        // List again if the first list has failed, or may predate the node because the create was
        // resent.
        let names = match first_list {
            Some(names) if proves_own_node_exists(&names, &own) => Some(names),
            Some(_) | None => self.list_unless_deleted(session, &own).await?,
        };
        let Some(names) = names else { return Ok(already_deleted(own)) };
        self.wait_until_first(own, names, when_busy).await
    }

    fn new_node_prefix(&self, session: SessionId) -> String {
        match &self.custom_prefix {
            Some(prefix) => prefix.to_string(),
            None => (self.naming.prefix)(new_node_guid(&self.client, session, &self.path)),
        }
    }

    /// Returns whether nodes with this prefix block each other. Those of readers do not.
    fn is_exclusive(&self, prefix: &str) -> bool {
        (self.naming.is_blocking)(&with_dummy_sequence(prefix))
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
                Position::After(predecessor) => predecessor,
                Position::Missing => return Ok(already_deleted(own)),
                Position::First => {
                    let watch = handover_watches.and_then(Watches::into_own_watch).map(Box::new);
                    return Ok(JoinOutcome::First(Acquired { own, watch }));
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

            let likely_holder = match self.wait_for_node_ahead(&own, &names, predecessor, handover_watches).await? {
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

    /// Waits for a node ahead (step 3). `handover_watches` are of use only if a single node is
    /// ahead. Otherwise they are dropped first, so that they do not stay on the server during the
    /// wait.
    async fn wait_for_node_ahead<'a>(
        &self,
        own: &OwnNode,
        names: &'a Children,
        predecessor: &str,
        handover_watches: Option<Watches>,
    ) -> Result<WaitOutcome<'a>, Error> {
        match self.ahead_for_fast_handover(own, names) {
            None => {
                drop(handover_watches);
                self.wait_for_change(own.session(), predecessor).await?;
                Ok(WaitOutcome::ListAgain)
            }
            // Only the holder is ahead, so its deletion can grant the lock.
            Some(Ahead::Only(predecessor)) => self.wait_as_next(own, predecessor, handover_watches).await,
            Some(Ahead::Several { predecessor, before_predecessor }) => {
                drop(handover_watches);
                self.wait_for_second_ahead(own, predecessor, before_predecessor).await
            }
        }
    }

    async fn watch_for_handover(&self, own: &OwnNode, likely_holder: Option<&str>) -> Option<Watches> {
        Some(self.watch_as_next(own, likely_holder?).await)
    }

    /// Returns the nodes to watch for a fast handover, or `None` if the standard recipe applies.
    ///
    /// A fast handover relies on the names in an earlier list. That is unsafe if names have no
    /// GUID, because a listed name may belong to another node by now.
    fn ahead_for_fast_handover<'a>(&self, own: &OwnNode, names: &'a Children) -> Option<Ahead<'a>> {
        if !self.has_fast_handover || own.has_reusable_name() {
            return None;
        }
        order::ahead(own.name(), self.own_and_blocking(own, names))
    }
}
