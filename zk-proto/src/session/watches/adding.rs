//! Adds a watch: chooses how to request it, and confirms it when the reply arrives.
//!
//! Before 3.9, a server keeps only one watch mode for each path, the last one set (ZOOKEEPER-4466).
//! So a one-shot watch would replace a persistent watch on its path. But the persistent watch gets
//! every event that the one-shot watch could get. So the client does not set the one-shot watch, on
//! servers of any version: the persistent watch *carries* it. In the same way, a recursive watch
//! carries a persistent one, because an event of a child implies a change of the child list.

use alloc::sync::Arc;

use super::{
    Registry, Removal, WatchId,
    lists::{KindSet, List, can_carry, persistent_kinds},
    paths::PathLookup,
    slots::{PathKey, Stage, Watch},
};
use crate::{Chroot, Zxid, request::WatchKind};

/// How a new watch is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum WireMode {
    /// As its request says.
    AsRequested,
    /// Without telling the server: another watch carries it.
    WithoutFlag,
    /// As a recursive watch, which already exists and carries it.
    Recursive,
}

/// What is left to do after the reply to a request with a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Confirmed {
    /// The watch to remove from the server, because no watcher uses it.
    pub(super) removal: Option<Removal>,
    /// A watch that the server lacks: the path, and the kind of watch to set on it.
    pub(super) missing: Option<(Arc<str>, WatchKind)>,
}

impl<W: Clone> Registry<W> {
    /// Returns how to request a watch, and the path lookup to pass to `add_pending`.
    ///
    /// The lookup depends on the hash key. So call this on `Watches::get_or_create`, not on the
    /// empty placeholder that `Deref` returns.
    pub(in crate::session) fn wire_mode(&mut self, kind: WatchKind, server_path: &str) -> (WireMode, PathLookup) {
        let lookup = self.paths.locate(server_path);
        let Some(path) = lookup.key else { return (WireMode::AsRequested, lookup) };
        // The kinds of watches that the path has, or is about to have.
        let mut kinds = KindSet::EMPTY;
        for watch in self.distinct_watches(path) {
            // The server has set a persistent watch even if its caller dropped it before the reply.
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

        let missing_kind = if kind.is_persistent() {
            self.paths.get_mut(path).on_server.insert(List::of(requested));
            self.persistent_unsupported = false;
            // Before 3.9, even an abandoned watch has replaced the path's other watches.
            let becomes_carrier = has_watcher || !self.server_keeps_all_modes;
            if becomes_carrier { self.start_carrying(path, requested) } else { None }
        } else if !carried {
            self.paths.get_mut(path).on_server.insert(List::of(kind));
            None
        } else if has_watcher && !self.has_carrier(path, kind) {
            // The request had no watch flag, and the carrier is gone by now.
            self.change(id, path, |watch| watch.carried = false);
            Some(kind)
        } else {
            None
        };

        let mut missing = None;
        if let Some(missing_kind) = missing_kind {
            self.paths.get_mut(path).on_server.insert(List::of(missing_kind));
            missing = Some((Arc::from(self.paths.text(path)), missing_kind));
        }
        if kind.is_persistent() {
            self.track_children_if_replaced(path, last_zxid);
        }
        if has_watcher {
            return Confirmed { removal: None, missing };
        }
        // The caller dropped the watch before the reply.
        self.remove(id, path);
        Confirmed { removal: self.release_unused(path), missing }
    }

    /// Lets a persistent watch that was requested as `carrier` carry the other watches of its path.
    /// On servers before 3.9, it has replaced them. Returns the kind of a replaced watch that it
    /// cannot carry, and that must be set again.
    fn start_carrying(&mut self, path: PathKey, carrier: WatchKind) -> Option<WatchKind> {
        let replaced_child_watch = List::of(carrier) == List::Recursive && !self.server_keeps_all_modes;
        // This changes only watches that are set. The request of a pending one is already encoded.
        // `None` leaves a `carried` flag as it is.
        self.slots.set_carried(&mut self.paths.get_mut(path).watches, |kind| match kind {
            WatchKind::Child if replaced_child_watch => Some(false),
            _ if can_carry(KindSet::of(carrier), kind) => Some(true),
            _ => None,
        });
        let is_set_child_watch = |watch: &Watch<W>| watch.kind == WatchKind::Child && watch.stage == Stage::Confirmed;
        let lacks_child_watch = replaced_child_watch && self.distinct_watches(path).any(is_set_child_watch);
        lacks_child_watch.then_some(WatchKind::Child)
    }

    /// Returns whether the server has, or is about to set, a watch that can carry one of `kind`.
    /// Abandoned watches count too, because the server still sets them.
    fn has_carrier(&self, path: PathKey, kind: WatchKind) -> bool {
        let is_pending_carrier =
            |watch: &Watch<W>| watch.stage != Stage::Confirmed && can_carry(KindSet::of(watch.requested_kind()), kind);
        can_carry(persistent_kinds(self.paths.get(path).on_server), kind)
            || self.distinct_watches(path).any(is_pending_carrier)
    }

    /// Returns whether the request for the pending watch `id` must be sent even if its caller
    /// withdraws it. There are two such cases:
    ///
    /// * The watch has to carry another pending watch.
    /// * The watch is recursive, and without it a pending child watch would replace a persistent
    ///   one.
    pub(in crate::session) fn is_needed_by_other_watches(&self, id: WatchId) -> bool {
        let Some(watch) = self.slots.get(id) else { return false };
        let protects_persistent = watch.requested_kind() == WatchKind::PersistentRecursive
            && self.will_be_set(watch.path, WatchKind::Child)
            && (self.paths.get(watch.path).on_server.contains(List::Persistent)
                || self.will_be_set(watch.path, WatchKind::Persistent));
        let carries = watch.kind.is_persistent() && self.distinct_watches(watch.path).any(Watch::needs_carrier);
        carries || protects_persistent
    }

    /// Returns whether an unanswered request asks the server for a watch of this kind.
    fn will_be_set(&self, path: PathKey, kind: WatchKind) -> bool {
        self.distinct_watches(path).any(|watch| watch.kind == kind && watch.stage != Stage::Confirmed && !watch.carried)
    }
}
