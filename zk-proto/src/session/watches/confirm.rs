//! Records a watch as set when its request has succeeded.
//!
//! Before 3.9, a server has two watch tables, data and child. A persistent or recursive watch is in
//! both. Each table keeps one watch per path, so a new watch replaces the old (ZOOKEEPER-4466).
//! For such a server, `server_keeps_all_kinds` is false.
//!
//! Where possible, one watch (the *carrier*) supplies the events of another, *carried* watch:
//!
//! * If `/a` has a persistent watch, a `getData /a` is sent without its watch flag.
//! * If `/a` has a recursive watch, a new persistent watch on `/a` is requested as recursive.
//!
//! After the reply, the server can lack a watch in three cases:
//!
//! * A read was sent without its watch flag, but the carrier is gone. The session sets the watch.
//! * A new recursive watch has replaced a child watch. The session sets the child watch again. That
//!   does no harm to the recursive watch, which needs only its entry in the data table.
//! * A recursive watch has taken the place of a persistent one. The session then starts
//!   [`child_tracking`](super::child_tracking), because a recursive watch gets no child events.

use alloc::sync::Arc;

use super::{
    PathKey, Registry, Removal, Stage, Watch, WatchId,
    lists::{KindSet, List, can_carry, persistent_kinds},
};
use crate::{Zxid, request::WatchKind};

/// The requests that the session must send after the reply.
#[derive(Default)]
pub(super) struct FollowUp {
    /// A watch to remove from the server, because no caller wants it.
    pub(super) unused: Option<Removal>,
    /// A watch to set on the server.
    pub(super) missing: Option<MissingWatch>,
}

type MissingWatch = (Arc<str>, WatchKind);

impl<W: Clone> Registry<W> {
    /// Handles the successful reply for watch `id`. `kind` is the watch's final kind: an `exists`
    /// sets a `Data` or an `Exist` watch, depending on whether it has found the node. All changes
    /// up to `last_zxid` have been reported.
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
