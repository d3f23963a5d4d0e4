//! Chooses how to request a new watch.
//!
//! Before 3.9, a server has two watch tables, data and child. A persistent or recursive watch is in
//! both. Each table keeps one watch per path, the last one set (ZOOKEEPER-4466).
//!
//! If `/a` has a persistent watch, a `getData /a` with a watch would thus replace it. So the
//! session omits the watch flag, and fires the one-shot watch from the persistent watch's events.
//! The one-shot watch is *carried*, and the persistent watch is its *carrier*.
//!
//! | new watch | carrier on the same path | the request asks for |
//! |---|---|---|
//! | data, exists | persistent or recursive | no watch |
//! | child | persistent, if there is no recursive one | no watch |
//! | persistent | recursive | the recursive watch again |
//!
//! The first two rows apply even to 3.9. The last is skipped if the server is known to keep both
//! watches, as 3.9 does.
//!
//! A recursive watch cannot carry a child watch, because it gets no events for unreadable children.
//! The last row has the same gap, so there the session also checks the node's `cversion`.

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
    /// The lookup is valid only for the registry that made it.
    pub(in crate::session) fn wire_mode(&mut self, kind: WatchKind, server_path: &str) -> (WireMode, PathLookup) {
        let lookup = self.paths.locate(server_path);
        let Some(path) = lookup.key else { return (WireMode::AsRequested, lookup) };
        (self.wire_mode_given_kinds(self.current_and_requested_kinds(path), kind), lookup)
    }

    /// Returns the kinds of watches that the path has once all queued requests have succeeded.
    /// The server sets a watch even if its caller has dropped it before the reply.
    fn current_and_requested_kinds(&self, path: PathKey) -> KindSet {
        let mut kinds = KindSet::EMPTY;
        for watch in self.one_watch_per_kind_and_state(path) {
            // `requested_kind` differs from `kind` only in the table's last row.
            kinds.insert(watch.requested_kind());
        }
        kinds.union(persistent_kinds(self.paths.get(path).on_server))
    }

    /// Returns how to request a watch on a path that has watches of these `kinds` on the server.
    pub(super) fn wire_mode_given_kinds(&self, kinds: KindSet, kind: WatchKind) -> WireMode {
        if !can_carry(kinds, kind) {
            return WireMode::AsRequested;
        }
        if self.persistent_unsupported {
            // A server before 3.6 will refuse the carrier, so this watch cannot rely on it.
            return WireMode::AsRequested;
        }
        match kind {
            WatchKind::Persistent if self.server_keeps_all_kinds => WireMode::AsRequested,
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
    pub(in crate::session) fn is_needed_by_other_watches(&self, id: WatchId) -> bool {
        let Some(watch) = self.slots.get(id) else { return false };
        // A read that was queued without its watch flag relies on its carrier.
        let carries_unanswered_read = watch.kind.is_persistent() && self.has_watch(watch.path, Watch::needs_carrier);
        carries_unanswered_read || self.must_supply_child_events(watch)
    }

    /// Returns whether `watch` is the recursive watch of this sequence:
    ///
    /// 1. `/a` has a persistent watch.
    /// 2. A caller queues a recursive watch on `/a`.
    /// 3. Another queues a `getChildren /a`. By the table above, it keeps its watch flag.
    /// 4. The first caller withdraws the recursive watch.
    ///
    /// The `getChildren` will replace the persistent watch in the child table. The session must
    /// then derive that watch's `NodeChildrenChanged` from the `NodeCreated` and `NodeDeleted` of
    /// children. Only the recursive watch gets those, so its request must still be sent.
    fn must_supply_child_events(&self, watch: &Watch<W>) -> bool {
        let path = watch.path;
        watch.requested_kind() == WatchKind::PersistentRecursive
            && self.will_be_set(path, WatchKind::Child)
            && self.has_or_will_have_persistent(path)
    }

    fn has_or_will_have_persistent(&self, path: PathKey) -> bool {
        self.paths.get(path).on_server.contains(List::Persistent) || self.will_be_set(path, WatchKind::Persistent)
    }

    /// Returns whether an unanswered request asks the server for a watch of this kind.
    fn will_be_set(&self, path: PathKey, kind: WatchKind) -> bool {
        self.has_watch(path, |watch| watch.kind == kind && watch.stage != Stage::Confirmed && !watch.carried)
    }
}
