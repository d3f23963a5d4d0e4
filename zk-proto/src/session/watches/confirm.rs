//! Records a watch as set when its request has succeeded.
//!
//! A watch is *carried* if it gets its events through a persistent or recursive watch of the same
//! path, its *carrier*. In two cases, the server now lacks a one-shot watch that a caller needs:
//!
//! * A read has omitted its watch flag, but the carrier is gone by the time of the reply.
//! * Before 3.9, a new recursive watch replaces a child watch, which it cannot carry.

use alloc::sync::Arc;

use super::{
    PathKey, Registry, Removal, Stage, Watch, WatchId,
    lists::{KindSet, List, can_carry, persistent_kinds},
};
use crate::{Zxid, request::WatchKind};

/// The requests that the session must send after the reply.
#[derive(Default)]
pub(super) struct FollowUp {
    pub(super) unused: Option<Removal>,
    pub(super) missing: Option<MissingWatch>,
}

type MissingWatch = (Arc<str>, WatchKind);

impl<W: Clone> Registry<W> {
    /// `kind` is the kind of watch that resulted. For an `exists`, only the reply shows it.
    pub(super) fn confirm(&mut self, id: WatchId, kind: WatchKind, last_zxid: Zxid) -> FollowUp {
        let Some(&Watch { path, carried, stage, .. }) = self.slots.get(id) else { return FollowUp::default() };
        let has_watcher = stage != Stage::Abandoned;
        let requested_kind = self.mark_answered(id, path, kind);

        let missing = if kind.is_persistent() {
            self.confirm_persistent(path, requested_kind, has_watcher, last_zxid)
        } else if !carried {
            self.paths.get_mut(path).on_server.insert(List::of(kind));
            None
        } else if has_watcher && !self.has_carrier(path, kind) {
            self.change(id, path, |watch| watch.carried = false);
            Some(self.plan_to_set(path, kind))
        } else {
            None
        };

        if has_watcher {
            return FollowUp { unused: None, missing };
        }
        self.remove(id, path);
        FollowUp { unused: self.release_unused(path), missing }
    }

    /// Returns the kind that the request has asked for, which may be that of the carrier.
    fn mark_answered(&mut self, id: WatchId, path: PathKey, kind: WatchKind) -> WatchKind {
        let mut requested = kind;
        self.change(id, path, |watch| {
            watch.kind = kind;
            requested = watch.requested_kind();
            if watch.stage != Stage::Abandoned {
                watch.stage = Stage::Confirmed;
            }
        });
        requested
    }

    fn confirm_persistent(
        &mut self,
        path: PathKey,
        kind: WatchKind,
        has_watcher: bool,
        last_zxid: Zxid,
    ) -> Option<MissingWatch> {
        self.paths.get_mut(path).on_server.insert(List::of(kind));
        self.persistent_unsupported = false;
        // Before 3.9, even an abandoned watch has replaced the path's other watches.
        let is_carrier = has_watcher || !self.server_keeps_all_modes;
        let missing = if is_carrier { self.start_carrying(path, kind) } else { None };
        self.track_children_if_replaced(path, last_zxid);
        missing
    }

    /// Records a missing watch as set, ahead of the request that sets it.
    fn plan_to_set(&mut self, path: PathKey, kind: WatchKind) -> MissingWatch {
        self.paths.get_mut(path).on_server.insert(List::of(kind));
        (Arc::from(self.paths.text(path)), kind)
    }

    /// Lets a new persistent or recursive watch carry the confirmed watches of its path.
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
}
