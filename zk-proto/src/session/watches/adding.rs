//! Chooses how to request a new watch, and records it as set when the request has succeeded.
//!
//! Before 3.9, a server has two watch tables, data and child. A persistent or recursive watch is in
//! both. Each table keeps one watch per path, the last one set (ZOOKEEPER-4466). For such a server,
//! `server_keeps_all_kinds` is false.
//!
//! If `/a` has a persistent watch, a `getData /a` with a watch would thus replace it. So the
//! session omits the watch flag, and fires the one-shot watch from the persistent watch's events:
//! that watch is its carrier.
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

use alloc::sync::Arc;

use super::{
    PathKey, Registry, Removal, Stage, Watch, WatchId,
    lists::{KindSet, List, can_carry, persistent_kinds},
    paths::PathLookup,
};
use crate::{Chroot, Zxid, request::WatchKind};

/// How a new watch is requested: unchanged, or as in the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum WireMode {
    AsRequested,
    WithoutFlag,
    Recursive,
}

/// The requests that the session must send after the reply to a request for a watch.
#[derive(Default)]
pub(super) struct FollowUp {
    /// A watch to remove from the server, because no caller wants it.
    pub(super) unused: Option<Removal>,
    /// A watch to set on the server.
    pub(super) missing: Option<MissingWatch>,
}

type MissingWatch = (Arc<str>, WatchKind);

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
        if self.server_refuses_persistent {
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

    /// Handles the successful reply for watch `id`. `kind` is the watch's final kind: an `exists`
    /// sets a `Data` or an `Exist` watch, depending on whether it has found the node. All changes
    /// up to `last_zxid` have been reported.
    ///
    /// After the reply, the server can lack a watch in three cases:
    ///
    /// * A read was sent without its watch flag, but the carrier is gone. The session sets the
    ///   watch.
    /// * A new recursive watch has replaced a child watch. The session sets the child watch again.
    ///   That does no harm to the recursive watch, which needs only its entry in the data table.
    /// * A recursive watch has taken the place of a persistent one. The session then starts
    ///   [`child_tracking`](super::child_tracking), because a recursive watch gets no child events.
    pub(super) fn confirm(&mut self, id: WatchId, kind: WatchKind, last_zxid: Zxid) -> FollowUp {
        let Some(pending) = self.slots.get(id) else { return FollowUp::default() };
        let &Watch { path, carried, stage, .. } = pending;
        // The server sets a watch even if its caller has abandoned it before the reply.
        let is_wanted = stage != Stage::Abandoned;
        // A carried persistent watch was requested as recursive.
        let requested_kind = pending.requested_kind();
        self.change(id, path, |watch| {
            watch.kind = kind;
            if is_wanted {
                watch.stage = Stage::Confirmed;
            }
        });

        let is_add_watch = kind.is_persistent();
        let missing = if is_add_watch {
            self.confirm_add_watch(path, requested_kind, is_wanted, last_zxid)
        } else {
            self.confirm_read(id, path, kind, carried, is_wanted)
        };

        if is_wanted {
            return FollowUp { unused: None, missing };
        }
        // Forget the abandoned watch. `release_unused` leaves it on the server if others need it.
        self.remove(id, path);
        FollowUp { unused: self.release_unused(path), missing }
    }

    /// Records a read's watch. If its carrier is gone, returns the watch for the session to set.
    fn confirm_read(
        &mut self,
        id: WatchId,
        path: PathKey,
        kind: WatchKind,
        carried: bool,
        is_wanted: bool,
    ) -> Option<MissingWatch> {
        if !carried {
            // The usual case: the read has set its own watch.
            self.mark_on_server(path, kind);
            return None;
        }
        if !is_wanted || self.has_carrier(path, kind) {
            return None;
        }
        self.change(id, path, |watch| watch.carried = false);
        Some(self.schedule_missing_watch(path, kind))
    }

    /// Records a persistent or recursive watch. Returns the child watch it has replaced, if any.
    fn confirm_add_watch(
        &mut self,
        path: PathKey,
        requested_kind: WatchKind,
        is_wanted: bool,
        last_zxid: Zxid,
    ) -> Option<MissingWatch> {
        self.mark_on_server(path, requested_kind);
        // An earlier server may have refused persistent watches, but this one supports them.
        self.persistent_unsupported = false;
        // Before 3.9, the new watch has replaced the path's other watches on the server. So it must
        // carry them even if its own caller no longer wants it.
        let becomes_carrier = is_wanted || !self.server_keeps_all_kinds;
        let missing = if becomes_carrier { self.start_carrying(path, requested_kind) } else { None };
        self.track_children_if_replaced(path, last_zxid);
        missing
    }

    fn mark_on_server(&mut self, path: PathKey, kind: WatchKind) {
        self.paths.get_mut(path).on_server.insert(List::of(kind));
    }

    /// Returns the watch for `FollowUp::missing`, and already counts it as set.
    fn schedule_missing_watch(&mut self, path: PathKey, kind: WatchKind) -> MissingWatch {
        self.mark_on_server(path, kind);
        (Arc::from(self.paths.text(path)), kind)
    }

    /// Lets a new persistent or recursive watch carry the confirmed watches of its path. Returns
    /// the child watch to set again, if any.
    fn start_carrying(&mut self, path: PathKey, carrier: WatchKind) -> Option<MissingWatch> {
        let replaces_child_watch = carrier == WatchKind::PersistentRecursive && !self.server_keeps_all_kinds;
        let is_now_carried = |watch: &Watch<W>| match watch.kind {
            // The recursive watch has replaced any earlier carrier, and cannot carry a child watch
            // itself. So the child watch is no longer carried.
            WatchKind::Child if replaces_child_watch => false,
            kind => watch.carried || can_carry(KindSet::of(carrier), kind),
        };
        self.slots.recompute_carried(&mut self.paths.get_mut(path).watches, is_now_carried);

        let is_confirmed_child = |watch: &Watch<W>| watch.kind == WatchKind::Child && watch.stage == Stage::Confirmed;
        let lacks_child_watch = replaces_child_watch && self.has_watch(path, is_confirmed_child);
        lacks_child_watch.then(|| self.schedule_missing_watch(path, WatchKind::Child))
    }

    /// Returns whether the server has, or is about to set, a watch that can carry one of `kind`.
    fn has_carrier(&self, path: PathKey, kind: WatchKind) -> bool {
        // An abandoned request counts too, because the server still sets its watch.
        let is_pending_carrier =
            |watch: &Watch<W>| watch.stage != Stage::Confirmed && can_carry(KindSet::of(watch.requested_kind()), kind);
        can_carry(persistent_kinds(self.paths.get(path).on_server), kind) || self.has_watch(path, is_pending_carrier)
    }
}
