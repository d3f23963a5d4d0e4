//! Adds a watch: chooses how to request it, and confirms it when the reply arrives.
//!
//! Before 3.9, a server keeps only one watch mode for each path, the last one set (ZOOKEEPER-4466).
//! If `/a` has a persistent watch, a `getData /a` with a watch would replace it. So the client
//! sends the read without the watch flag, and fires the one-shot watch itself from the persistent
//! watch's events. The persistent watch *carries* the one-shot watch.
//!
//! | new watch | its carrier | the request asks for |
//! |---|---|---|
//! | data, exists | persistent or recursive | no watch |
//! | child | persistent, if there is no recursive one | no watch |
//! | persistent, before 3.9 | recursive | the recursive watch again |
//!
//! A watch is `Pending` until the reply, and then `Confirmed`. If its caller drops it before the
//! reply, it is `Abandoned`, but the server still sets it.

use alloc::sync::Arc;

use super::{
    Registry, Removal, WatchId,
    lists::{KindSet, List, can_carry, persistent_kinds},
    paths::PathLookup,
    slots::{PathKey, Stage, Watch},
};
use crate::{Chroot, Zxid, request::WatchKind};

/// How a new watch is requested: unchanged, or as in the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum WireMode {
    AsRequested,
    WithoutFlag,
    Recursive,
}

/// What is left to do after the reply to a request with a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Confirmed {
    /// The watch to remove from the server, because no watcher uses it.
    pub(super) removal: Option<Removal>,
    pub(super) missing: Option<MissingWatch>,
}

/// The path and kind of a watch that the server lacks, and that the session must now set.
type MissingWatch = (Arc<str>, WatchKind);

impl<W: Clone> Registry<W> {
    /// Returns how to request a watch, and the path lookup to pass to `add_pending`.
    ///
    /// Get `self` from `Watches::get_or_create`, so that the lookup uses the session's hash key.
    pub(in crate::session) fn wire_mode(&mut self, kind: WatchKind, server_path: &str) -> (WireMode, PathLookup) {
        let lookup = self.paths.locate(server_path);
        let Some(path) = lookup.key else { return (WireMode::AsRequested, lookup) };
        // The kinds of watches that the path has, or is about to have.
        let mut kinds = KindSet::EMPTY;
        for watch in self.distinct_watches(path) {
            // An abandoned persistent watch can still be a carrier.
            if watch.stage != Stage::Abandoned || watch.kind.is_persistent() {
                kinds.insert(watch.requested_kind());
            }
        }
        let kinds = kinds.union(persistent_kinds(self.paths.get(path).on_server));
        (self.wire_mode_beside(kinds, kind), lookup)
    }

    /// Returns how to request a watch on a path that has watches of these `kinds` on the server.
    pub(super) fn wire_mode_beside(&self, kinds: KindSet, kind: WatchKind) -> WireMode {
        if !can_carry(kinds, kind) || self.persistent_unsupported {
            return WireMode::AsRequested;
        }
        match kind {
            WatchKind::Persistent if self.server_keeps_all_modes => WireMode::AsRequested,
            WatchKind::Persistent => WireMode::Recursive,
            _ => WireMode::WithoutFlag,
        }
    }

    /// Adds a watch just before its request is queued.
    pub(in crate::session) fn add_pending(
        &mut self,
        kind: WatchKind,
        wire_mode: WireMode,
        server_path: &str,
        lookup: PathLookup,
        root: &Chroot,
        handle: W,
    ) -> WatchId {
        let path = self.paths.add(lookup, server_path);
        if kind == WatchKind::PersistentRecursive {
            self.recursive.count += 1;
            self.recursive.max_path_len = self.recursive.max_path_len.max(server_path.len());
        }
        let carried = wire_mode != WireMode::AsRequested;
        let watch = Watch::new(path, server_path, root, kind, carried, handle);
        self.slots.add(&mut self.paths.get_mut(path).watches, watch)
    }

    /// Notes that a watch is set, because its request succeeded. `kind` is the kind of watch that
    /// resulted, and `last_zxid` the transaction id of the reply.
    pub(super) fn confirm(&mut self, id: WatchId, kind: WatchKind, last_zxid: Zxid) -> Confirmed {
        let Some(&Watch { path, carried, stage, .. }) = self.slots.get(id) else { return Confirmed::default() };
        let has_watcher = stage != Stage::Abandoned;
        let mut requested = kind;
        self.change(id, path, |watch| {
            watch.kind = kind;
            requested = watch.requested_kind();
            if has_watcher {
                watch.stage = Stage::Confirmed;
            }
        });

        let mut missing = None;
        if kind.is_persistent() {
            self.paths.get_mut(path).on_server.insert(List::of(requested));
            self.persistent_unsupported = false;
            // Before 3.9, even an abandoned watch has replaced the path's other watches.
            if has_watcher || !self.server_keeps_all_modes {
                missing = self.start_carrying(path, requested);
            }
            self.track_children_if_replaced(path, last_zxid);
        } else if !carried {
            // An ordinary one-shot watch.
            self.paths.get_mut(path).on_server.insert(List::of(kind));
        } else if has_watcher && !self.has_carrier(path, kind) {
            // The request had no watch flag, and the carrier is gone by now.
            self.change(id, path, |watch| watch.carried = false);
            missing = Some(self.plan_to_set(path, kind));
        }

        if has_watcher {
            return Confirmed { removal: None, missing };
        }
        self.remove(id, path);
        Confirmed { removal: self.release_unused(path), missing }
    }

    /// Records a missing watch as set, ahead of the request that sets it.
    fn plan_to_set(&mut self, path: PathKey, kind: WatchKind) -> MissingWatch {
        self.paths.get_mut(path).on_server.insert(List::of(kind));
        (Arc::from(self.paths.text(path)), kind)
    }

    /// Lets a new persistent or recursive watch carry the confirmed watches of its path.
    ///
    /// Before 3.9, a recursive watch also replaces a child watch, which it cannot carry. That child
    /// watch is returned.
    fn start_carrying(&mut self, path: PathKey, carrier: WatchKind) -> Option<MissingWatch> {
        let replaced_child_watch = List::of(carrier) == List::Recursive && !self.server_keeps_all_modes;
        // `None` leaves a watch unchanged. Pending ones are skipped: their requests are encoded.
        self.slots.set_carried(&mut self.paths.get_mut(path).watches, |kind| match kind {
            WatchKind::Child if replaced_child_watch => Some(false),
            _ if can_carry(KindSet::of(carrier), kind) => Some(true),
            _ => None,
        });
        let is_set_child_watch = |watch: &Watch<W>| watch.kind == WatchKind::Child && watch.stage == Stage::Confirmed;
        let lacks_child_watch = replaced_child_watch && self.distinct_watches(path).any(is_set_child_watch);
        lacks_child_watch.then(|| self.plan_to_set(path, WatchKind::Child))
    }

    /// Returns whether the server has, or is about to set, a watch that can carry one of `kind`.
    fn has_carrier(&self, path: PathKey, kind: WatchKind) -> bool {
        let is_pending_carrier =
            |watch: &Watch<W>| watch.stage != Stage::Confirmed && can_carry(KindSet::of(watch.requested_kind()), kind);
        can_carry(persistent_kinds(self.paths.get(path).on_server), kind)
            || self.distinct_watches(path).any(is_pending_carrier)
    }

    /// Returns whether the request for the pending watch `id` must be sent even if its caller
    /// withdraws it.
    pub(in crate::session) fn is_needed_by_other_watches(&self, id: WatchId) -> bool {
        let Some(watch) = self.slots.get(id) else { return false };
        let is_carrier = watch.kind.is_persistent() && self.distinct_watches(watch.path).any(Watch::needs_carrier);
        // A recursive watch would carry the replaced persistent watch.
        let is_recursive = watch.requested_kind() == WatchKind::PersistentRecursive;
        is_carrier || (is_recursive && self.child_watch_would_replace_persistent(watch.path))
    }

    fn child_watch_would_replace_persistent(&self, path: PathKey) -> bool {
        self.will_be_set(path, WatchKind::Child)
            && (self.paths.get(path).on_server.contains(List::Persistent)
                || self.will_be_set(path, WatchKind::Persistent))
    }

    /// Returns whether an unanswered request asks the server for a watch of this kind.
    fn will_be_set(&self, path: PathKey, kind: WatchKind) -> bool {
        self.distinct_watches(path).any(|watch| watch.kind == kind && watch.stage != Stage::Confirmed && !watch.carried)
    }
}
