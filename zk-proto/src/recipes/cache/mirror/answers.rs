//! Applies the results of reads to the [`Mirror`], a cache's in-memory copy of a tree.
//!
//! Replies arrive in request order, so each one replaces what is stored. That holds even if it
//! shows an older state, because the servers may have been restored.
//!
//! The tree is loaded from the top: a node's data leads to a read of its child list, and the list
//! leads to a read of each new child. A resync repeats this after events may have been missed.
//!
//! If `/old` is deleted while `/new` is still being read, the mirror [delays](super::removals) the
//! removal, so that callers see both changes at once. An answer can thus end a resync or a delay.

use std::{collections::btree_map::Entry, sync::Arc};

use bytes::Bytes;

use super::{
    Mirror, WatchMode,
    nodes::{CachedNode, DescendantRange, StoredNode},
    pending_reads::{Expected, PendingRead, SentRead},
    reads::{Answer, ReadKind},
};
use crate::{client::Error, path, recipes::support::retry::trigger::NO_AUTH, record::Stat, request::Children};

impl Mirror {
    /// Applies the result of a read, and then either forgets the read or queues it again.
    pub(in crate::recipes::cache) fn handle_answer(&mut self, pending: PendingRead, answer: Answer) {
        let Some(sent) = self.pending_reads.take_sent(&pending) else { return };
        let is_conclusive = self.is_conclusive(&pending, &answer, &sent);
        if is_conclusive {
            self.apply_answer(&pending, answer, &sent);
            self.update_removal_wait(&pending, &sent);
        } else if answer.is_throttled() {
            // The mirror is incomplete until the retry is answered.
            self.pending_reads.queue_for_resync(pending.path.clone(), pending.read_kind, Expected::Anything);
        }

        // Removals that are delayed during a resync are part of that resync.
        if !self.pending_reads.has_all_resync_replies() {
            self.removals.block_resync_until_applied();
        }
        self.advance_removals();

        if is_conclusive && sent.resync_id == self.pending_reads.resync_id() {
            self.pending_reads.stop_blocking_resync(&pending);
        }
        // A read is dirty if its node may have changed while the read was in flight.
        if !is_conclusive || sent.is_dirty {
            self.pending_reads.requeue(&pending);
        } else {
            self.pending_reads.remove_if_done(&pending);
        }
    }

    /// Removals wait for *additions*, the reads that may add a node. This ends the wait for an
    /// answered read. If the read must be resent, it counts as a new addition.
    fn update_removal_wait(&mut self, pending: &PendingRead, sent: &SentRead) {
        self.pending_reads.end_addition(pending);
        if sent.is_dirty && self.may_add_node(&pending.path, pending.read_kind) {
            self.pending_reads.begin_addition(pending);
        }
    }

    /// Returns whether an answer can be applied. If not, the read must be sent again.
    fn is_conclusive(&self, pending: &PendingRead, answer: &Answer, sent: &SentRead) -> bool {
        match (answer, pending.expected) {
            (Answer::Lost, _) => false,
            (Answer::Refused(_), _) => !answer.is_throttled(),
            // If another event has followed the deletion's, the node may have been recreated.
            (Answer::Absent, Expected::Deleted) => !sent.is_dirty,
            // Only the `Stat` was read. If it has changed, the next read fetches the data.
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

    /// Applies a node's data and `Stat`, and lists its children, unless the list is known already.
    fn apply_node(&mut self, path: &Arc<str>, node: CachedNode, sent: &SentRead) {
        let stat = node.stat;
        if *path != self.scope.root && !self.nodes.has_parent(path) {
            // The parent was deleted, or has yet to be read. Once the parent is read, its child
            // list triggers another read of this node.
            return;
        }
        self.removals.cancel(path);

        // Another `czxid` means that the node was recreated, so remove the old subtree first.
        let mut replaces_visible_node = false;
        let mut entry = self.nodes.entry(path);
        if matches!(&entry, Entry::Occupied(stored) if stored.get().node.stat.czxid != stat.czxid) {
            drop(entry);
            replaces_visible_node = self.get(path).is_some();
            self.remove(path);
            entry = self.nodes.entry(path);
        }
        let is_new = matches!(entry, Entry::Vacant(_));
        let stored = match entry {
            Entry::Vacant(place) => {
                // While a removal is delayed, new nodes stay hidden, so that both appear together.
                let is_visible =
                    self.scope.shows(path) && (replaces_visible_node || !self.removals.hide_if_waiting(path));
                if is_visible {
                    self.changed.push(path.clone());
                }
                place.insert(StoredNode::new(Arc::new(node), is_visible))
            }
            Entry::Occupied(stored) => {
                let stored = stored.into_mut();
                let has_changed = stored.update(node);
                if has_changed && stored.is_visible {
                    self.changed.push(path.clone());
                }
                stored
            }
        };

        let resync_id = self.pending_reads.resync_id();
        if sent.resync_id != resync_id {
            // A newer resync reads this node again, and lists its children then.
            return;
        }
        let is_listed = stored.list.checked_in_resync == resync_id;
        if is_listed && self.watch_mode == WatchMode::Recursive {
            // Each child that was created since has an event of its own.
            return;
        }
        match ChildList::of(stored, &stat, self.watch_mode, is_listed) {
            // Fast path: a new node has no stored children to remove.
            ChildList::Empty if is_new => {
                if !sent.is_dirty {
                    stored.list.mark_applied(Some(&stat), resync_id);
                }
            }
            _ if !self.scope.includes_children_of(path) => {}
            ChildList::Empty => self.apply_child_list(path, &Children::from_iter([]), Some(&stat), sent),
            ChildList::NeedsRead => {
                stored.list.mark_outdated(&stat);
                self.pending_reads.queue_follow_up(path.clone(), ReadKind::Children, sent);
            }
            ChildList::UpToDate => {}
        }
    }

    /// Applies the child list of `path`. `stat` is the parent's, if the reply has one.
    fn apply_child_list(&mut self, path: &Arc<str>, names: &Children, stat: Option<&Stat>, sent: &SentRead) {
        let resync_id = self.pending_reads.resync_id();
        let is_list_current = !sent.is_dirty && sent.resync_id == resync_id;
        let is_parent_new = match (self.nodes.get(path), stat) {
            (None, _) => true,
            (Some(stored), Some(stat)) => stored.node.stat.czxid != stat.czxid,
            (Some(_), None) if is_list_current => false,
            // The parent may have been recreated without an event. The list is read again anyway.
            (Some(_), None) => return,
        };
        if is_parent_new {
            match stat {
                Some(stat) if self.scope.is_hidden_root(path) => self.store_hidden_root(stat),
                // The parent has to be read before its children.
                _ => return self.pending_reads.queue_follow_up(path.clone(), ReadKind::Node, sent),
            }
        }
        if is_list_current {
            self.mark_listed(path, stat);
        }
        self.reconcile_children(path, names, is_parent_new, sent);
    }

    /// Stores a root whose data is never read. Keeps the children of an earlier root, for
    /// `reconcile_children` to replace or remove.
    fn store_hidden_root(&mut self, stat: &Stat) {
        let node = Arc::new(CachedNode { data: Bytes::new(), stat: *stat });
        let is_visible = false;
        self.nodes.insert(self.scope.root.clone(), StoredNode::new(node, is_visible));
    }

    fn mark_listed(&mut self, path: &str, stat: Option<&Stat>) {
        let Some(stored) = self.nodes.get_mut(path) else { return };
        stored.list.mark_applied(stat, self.pending_reads.resync_id());
        if let Some(stat) = stat {
            stored.acl_version = stat.aversion;
        }
    }

    /// Queues reads of the children in `names` that are new, and removes those that are not listed.
    fn reconcile_children(&mut self, path: &str, names: &Children, is_parent_new: bool, sent: &SentRead) {
        let mut names: Vec<&str> = names.iter().collect();
        names.sort_unstable();
        let before: Vec<Arc<str>> = self.nodes.children(path).cloned().collect();
        // One buffer holds the path of each child in turn. It starts as `path` with a trailing `/`.
        let mut child = DescendantRange::of(path).from;
        let prefix_len = child.len();
        for name in &names {
            child.truncate(prefix_len);
            child.push_str(name);
            let is_new = before.binary_search_by(|stored| (**stored).cmp(&child)).is_err();
            let needs_read = is_new || is_parent_new || self.removals.contains(&child);
            if needs_read && self.scope.includes_given_parent(&child) {
                self.pending_reads.queue_follow_up(child.as_str().into(), ReadKind::Node, sent);
            }
        }
        for child in before.iter().filter(|child| names.binary_search(&path::name(child)).is_err()) {
            self.remove_after_additions(child);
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

/// What the mirror knows of the children of a node whose data it has just read.
enum ChildList {
    /// They were listed in this resync, and a watch reports any change since.
    UpToDate,
    /// The `Stat` shows none, and no request is needed to set a watch.
    Empty,
    NeedsRead,
}

impl ChildList {
    fn of(stored: &StoredNode, stat: &Stat, watch_mode: WatchMode, is_listed: bool) -> Self {
        let is_watched = watch_mode == WatchMode::Recursive || stored.list.is_watched;
        if is_watched && stat.num_children == 0 {
            Self::Empty
        } else if is_watched && is_listed {
            Self::UpToDate
        } else {
            Self::NeedsRead
        }
    }
}
