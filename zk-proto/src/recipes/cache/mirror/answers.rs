//! Applies the answer to a read to the [`Mirror`], a cache's in-memory copy of a tree.
//!
//! Suppose that the cache has read `/a`. If the answer has data, the mirror stores it, and may list
//! the children in a *follow-up* read. `NoNode` removes `/a`, and `NoAuth` is recorded as an error.
//!
//! Answers arrive in request order, so each one replaces what is stored. That holds even if it
//! shows an older state, because the servers may have been restored from a backup.
//!
//! Two things can wait for a read:
//!
//! * A *resync* rereads the tree after missed events. Its reads *block* it: the cache is stale
//!   until all of them are answered.
//! * If `/new` replaces `/old`, callers must not see a cache with neither. So the removal of `/old`
//!   is [delayed](super::removals) until the *additions*, reads that may add a node, are answered.
//!
//! A read is queued, then in flight, and then answered in one of three ways:
//!
//! | the answer is | applied | then the read is |
//! |---|---|---|
//! | inconclusive, as when the read was lost | no | queued again |
//! | outdated: an event or a resync came while the read was in flight | yes, as the newest known state | queued again |
//! | current | yes | done |

use std::sync::Arc;

use super::{
    Mirror, WatchMode,
    pending_reads::{PendingRead, SentRead},
    reads::{Answer, Expected, ReadKind},
};
use crate::{client::Error, recipes::support::retry::trigger::NO_AUTH};

impl Mirror {
    /// Ignores the answer unless its read is in flight. `pending` says what was read.
    pub(in crate::recipes::cache) fn handle_answer(&mut self, pending: PendingRead, answer: Answer) {
        let Some(sent) = self.pending_reads.end_flight(&pending) else { return };
        if !self.is_conclusive(&pending, &answer, &sent) {
            self.retry_read(&pending, &answer);
            self.update_removals();
            return;
        }
        self.apply_answer(&pending, answer, &sent);
        self.finish_addition(&pending, &sent);
        // If this is the resync's last read, the next step could end the resync. So make the
        // delayed removals block it first.
        self.update_removals();

        // Only a read sent during the current resync is sure to show the missed changes.
        if sent.resync_id == self.pending_reads.resync_id() {
            self.pending_reads.stop_blocking_resync(&pending);
        }
        if sent.is_outdated {
            self.pending_reads.requeue(&pending);
        } else {
            // The read is not done if `apply_answer` has queued it again.
            self.pending_reads.remove_if_done(&pending);
        }
    }

    fn retry_read(&mut self, pending: &PendingRead, answer: &Answer) {
        if answer.is_throttled() {
            // The server is overloaded, so keep the cache stale until this read is answered: add
            // the read to the latest resync, which reopens that resync if it has ended.
            self.pending_reads.queue_for_resync(pending.path.clone(), pending.read_kind, Expected::Anything);
        } else {
            // If the read was lost, the reconnect starts a new resync anyway.
            self.pending_reads.requeue(pending);
        }
    }

    /// Makes delayed removals block an ongoing resync, and applies those whose wait is over.
    fn update_removals(&mut self) {
        // A resync must not end while the cache still shows nodes that it knows are deleted.
        // Outside a resync, a delayed removal is normal, and leaves the cache up to date.
        let is_resyncing = !self.pending_reads.has_all_resync_replies();
        if is_resyncing {
            self.removals.block_resync_until_applied();
        }
        self.advance_removals();
    }

    /// Stops removals from waiting for an answered read. A resend that may still add a node counts
    /// as a new addition, so that it does not prolong the current wait.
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
            // After a deletion event, the cache assumes `Absent` without sending a request. If
            // another event has followed, the node may exist again, so ask the server.
            (Answer::Absent, Expected::Deleted) => !sent.is_outdated,
            // The cache expected no change, so it read only the `Stat`. If that differs, the resent
            // read fetches the data.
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
                let has_visible_change = self.changed.len() > changes_before;
                // New nodes are hidden while a removal is delayed. But this node may point to one,
                // as when `/current` is set to "v2" after `/v2` was created. So show them now.
                if has_visible_change {
                    self.show_new_nodes();
                }
            }
            Answer::Children(names, stat) => {
                self.clear_error(path);
                self.apply_child_list(path, &names, stat.as_ref(), sent);
            }
            // A `Presence` read (`exists`) has found the missing root, so load it.
            Answer::Present => self.pending_reads.queue_follow_up(path.clone(), self.first_read_kind(path), sent),
            Answer::Absent => {
                self.clear_error(path);
                self.apply_absence(path, pending.read_kind, sent);
            }
            Answer::Refused(error) => self.apply_refusal(path, error, sent),
            // `is_conclusive` has ruled this out.
            Answer::Lost => {}
        }
    }

    fn apply_refusal(&mut self, path: &Arc<str>, error: Error, sent: &SentRead) {
        let old_error = self.errors.insert(path.clone(), error.clone());
        // A new `NoAuth` may mean that the whole tree is now forbidden. ACL changes send no event,
        // so read the root to find out, unless a resync has just read it or it has an error.
        let is_newly_denied = error == NO_AUTH && old_error.is_none();
        let is_part_of_resync = sent.follow_ups_block_resync;
        if is_newly_denied && !is_part_of_resync && self.root_error().is_none() {
            self.queue_read(&self.scope.root.clone(), ReadKind::Node);
        }
        if old_error != Some(error) {
            self.errors_version += 1;
        }
    }

    fn apply_absence(&mut self, path: &Arc<str>, read_kind: ReadKind, sent: &SentRead) {
        if sent.is_awaited {
            // The removal of `/old` waits for this node, `/new`, which is gone too. A third node
            // may have replaced `/new`, so wait for later reads as well.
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
