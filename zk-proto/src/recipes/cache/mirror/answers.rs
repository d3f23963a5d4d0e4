//! Applies the results of reads to the [`Mirror`], a cache's in-memory copy of a tree.
//!
//! Replies arrive in request order, so each one replaces what is stored. That holds even if it
//! shows an older state, because the servers may have been restored from a backup.
//!
//! The tree is loaded from the top: a node's data leads to a read of its child list, and the list
//! leads to a read of each new child. A resync repeats this after events may have been missed. Its
//! reads *block* it: the cache is stale until all of them are answered.
//!
//! If `/old` is deleted while `/new` is still being read, the mirror [delays](super::removals) the
//! removal and hides new nodes, so that callers see both changes at once. An answer can thus end a
//! resync or a delay.

use std::sync::Arc;

use super::{
    Mirror, WatchMode,
    pending_reads::{PendingRead, SentRead},
    reads::{Answer, Expected, ReadKind},
};
use crate::{client::Error, recipes::support::retry::trigger::NO_AUTH};

impl Mirror {
    /// Applies the result of a read, and then either forgets the read or queues it again.
    /// A read is *outdated* if the node may have changed since it was sent.
    pub(in crate::recipes::cache) fn handle_answer(&mut self, pending: PendingRead, answer: Answer) {
        let Some(sent) = self.pending_reads.take_sent(&pending) else { return };
        if !self.is_conclusive(&pending, &answer, &sent) {
            return self.retry_read(&pending, &answer);
        }
        self.apply_answer(&pending, answer, &sent);
        self.finish_addition(&pending, &sent);
        self.update_removals();

        // Only a read sent during the current resync is sure to show the missed changes.
        if sent.resync_id == self.pending_reads.resync_id() {
            self.pending_reads.stop_blocking_resync(&pending);
        }
        if sent.is_outdated {
            self.pending_reads.requeue(&pending);
        } else {
            // The read stays if it was queued again, or still blocks the resync.
            self.pending_reads.remove_if_done(&pending);
        }
    }

    fn retry_read(&mut self, pending: &PendingRead, answer: &Answer) {
        if answer.is_throttled() {
            // Make the retry block the resync, so that the cache is stale until it is answered. A
            // lost read needs no such step, because the reconnect starts a resync anyway.
            self.pending_reads.queue_for_resync(pending.path.clone(), pending.read_kind, Expected::Anything);
        }
        self.update_removals();
        // This does nothing if the read was queued above.
        self.pending_reads.requeue(pending);
    }

    fn update_removals(&mut self) {
        // Removals that are delayed during a resync are part of that resync.
        if !self.pending_reads.has_all_resync_replies() {
            self.removals.block_resync_until_applied();
        }
        self.advance_removals();
    }

    /// Removals wait for *additions*, the reads that may add a node. This ends the wait for an
    /// answered read. If the read must be resent, it counts as a new addition.
    fn finish_addition(&mut self, pending: &PendingRead, sent: &SentRead) {
        self.pending_reads.end_addition(pending);
        if sent.is_outdated && self.may_add_node(&pending.path, pending.read_kind) {
            self.pending_reads.begin_addition(pending);
        }
    }

    /// Returns whether an answer can be applied. If not, the read must be sent again.
    fn is_conclusive(&self, pending: &PendingRead, answer: &Answer, sent: &SentRead) -> bool {
        match (answer, pending.expected) {
            (Answer::Lost, _) => false,
            (Answer::Refused(_), _) => !answer.is_throttled(),
            // After a deletion event, the cache answers its own read without asking the server. If
            // another event has followed, the node may have been recreated.
            (Answer::Absent, Expected::Deleted) => !sent.is_outdated,
            // The cache expected no change, so it read only the `Stat`. If that differs, the retry
            // fetches the data.
            (Answer::Node(node), Expected::Unchanged) => {
                self.nodes.get(&pending.path).is_some_and(|stored| stored.matches_stat(&node.stat))
            }
            _ => true,
        }
    }

    fn apply_answer(&mut self, pending: &PendingRead, answer: Answer, sent: &SentRead) {
        let path = &pending.path;
        match answer {
            Answer::Node(node) => {
                self.clear_error(path);
                let changes_before = self.changed.len();
                self.apply_node(path, node, sent);
                // Data that callers can now see may refer to a new node that is still hidden.
                if self.changed.len() > changes_before {
                    self.show_new_nodes();
                }
            }
            Answer::Children(names, stat) => {
                self.clear_error(path);
                self.apply_child_list(path, &names, stat.as_ref(), sent);
            }
            // The `exists` on a missing root has found it after all, so load it.
            Answer::Present => self.pending_reads.queue_follow_up(path.clone(), self.first_read_kind(path), sent),
            Answer::Absent => {
                self.clear_error(path);
                self.apply_absence(path, pending.read_kind, sent);
            }
            Answer::Refused(error) => self.apply_refusal(path, error, sent),
            Answer::Lost => {}
        }
    }

    fn apply_refusal(&mut self, path: &Arc<str>, error: Error, sent: &SentRead) {
        let before = self.errors.insert(path.clone(), error.clone());
        // On a new `NoAuth`, check the root too: the client may have lost its permission
        // for the whole tree, which sends no event. Skip this if the read is part of a
        // resync, because the resync has just read the root.
        let is_newly_denied = error == NO_AUTH && before.is_none();
        if is_newly_denied && !sent.blocks_resync && self.root_error().is_none() {
            self.queue_read(&self.scope.root.clone(), ReadKind::Node);
        }
        if before != Some(error) {
            self.errors_version += 1;
        }
    }

    fn apply_absence(&mut self, path: &Arc<str>, read_kind: ReadKind, sent: &SentRead) {
        if sent.blocks_removal {
            // The removal of `/a` was waiting for this read of its replacement `/b`, but `/b` is
            // gone too. A `/c` may have replaced it, so let the removal wait for later reads as
            // well.
            self.pending_reads.additions.extend_wait();
        }
        self.remove_after_additions(path);
        // A missing root has no watched parent to report its creation. With one-shot
        // watches, it therefore needs an `exists` watch of its own.
        let needs_own_watch = *path == self.scope.root && self.watch_mode == WatchMode::PerNode;
        let has_set_watch = read_kind == ReadKind::Presence;
        if needs_own_watch && !has_set_watch {
            self.pending_reads.queue_follow_up(path.clone(), ReadKind::Presence, sent);
        }
    }

    fn clear_error(&mut self, path: &str) {
        if self.errors.remove(path).is_some() {
            self.errors_version += 1;
        }
    }
}
