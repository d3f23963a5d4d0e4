//! Chooses how to request a new watch.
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
//! A recursive watch cannot carry a child watch, because it omits children that the session may not
//! read. It may also have replaced the path's persistent watch, which then cannot carry one either.
//!
//! The client carries one-shot watches even on 3.9. It sets a persistent watch beside a recursive
//! one only if it knows that the server keeps both. An event with a zxid (since 3.9) shows that.

use super::{
    PathKey, Registry, Stage, Watch, WatchId,
    lists::{KindSet, List, can_carry, persistent_kinds},
    paths::PathLookup,
};
use crate::{Chroot, request::WatchKind};

/// How a new watch is requested: unchanged, or as in the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum WireMode {
    AsRequested,
    WithoutFlag,
    Recursive,
}

impl<W: Clone> Registry<W> {
    /// Returns how to request a watch, and the path lookup to pass to `add_pending`.
    ///
    /// The lookup is valid only for the registry that made it. So call this on the result of
    /// `Watches::get_or_create()`, not on the empty placeholder that `Watches` has before that.
    pub(in crate::session) fn wire_mode(&mut self, kind: WatchKind, server_path: &str) -> (WireMode, PathLookup) {
        let lookup = self.paths.locate(server_path);
        let Some(path) = lookup.key else { return (WireMode::AsRequested, lookup) };
        (self.wire_mode_beside(self.current_and_requested_kinds(path), kind), lookup)
    }

    /// Returns the kinds of watches that the path has once all queued requests have succeeded.
    fn current_and_requested_kinds(&self, path: PathKey) -> KindSet {
        let mut kinds = KindSet::EMPTY;
        for watch in self.distinct_watches(path) {
            // `Abandoned` means that the caller has dropped the watch before the reply. The server
            // still sets it, so a persistent one can still be a carrier.
            if watch.stage != Stage::Abandoned || watch.kind.is_persistent() {
                kinds.insert(watch.requested_kind());
            }
        }
        kinds.union(persistent_kinds(self.paths.get(path).on_server))
    }

    /// Returns how to request a watch on a path that has watches of these `kinds` on the server.
    pub(super) fn wire_mode_beside(&self, kinds: KindSet, kind: WatchKind) -> WireMode {
        // With `persistent_unsupported` (before 3.6), the server will refuse a pending carrier.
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
            // These limit the search for recursive watches among the ancestors of an event's path.
            self.recursive.count += 1;
            self.recursive.max_path_len = self.recursive.max_path_len.max(server_path.len());
        }
        let carried = wire_mode != WireMode::AsRequested;
        let watch = Watch::new(path, server_path, root, kind, carried, handle);
        self.slots.add(&mut self.paths.get_mut(path).watches, watch)
    }

    /// Returns whether the request for the pending watch `id` must be sent even if its caller
    /// withdraws it.
    ///
    /// That holds for a carrier, and in one more case. A server has separate tables for data and
    /// child watches, each with its own mode per path. A persistent watch is in both. Suppose that:
    ///
    /// 1. `/a` has a persistent watch, and a recursive watch is queued.
    /// 2. A child watch is queued next. It has no carrier, so its read has the watch flag.
    ///
    /// That read replaces the persistent watch in the child table. The client must then derive the
    /// persistent watch's child events from the recursive watch, so it still needs that one.
    pub(in crate::session) fn is_needed_by_other_watches(&self, id: WatchId) -> bool {
        let Some(watch) = self.slots.get(id) else { return false };
        let is_carrier = watch.kind.is_persistent() && self.distinct_watches(watch.path).any(Watch::needs_carrier);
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
