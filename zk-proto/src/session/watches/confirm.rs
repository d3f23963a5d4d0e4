//! Records a watch as set when its request has succeeded.
//!
//! Before 3.9, a server keeps only the last watch mode set on a path (ZOOKEEPER-4466). If `/a` has
//! a persistent or recursive watch, a `getData /a` with a watch would replace it. So the session
//! omits the watch flag, on every server version, and fires the one-shot watch from the existing
//! watch's events. The one-shot watch is *carried*, and the existing one is its *carrier*.
//!
//! In two cases, the session must set a one-shot watch after the reply:
//!
//! * The `getData /a` has omitted its watch flag, but the carrier is gone by the time of the reply.
//! * Before 3.9, a new recursive watch on `/a` has replaced a child watch. A recursive watch gets
//!   no child events, so it cannot be the carrier. Setting the child watch again leaves the
//!   recursive watch working, because the server keeps child watches in a separate table.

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
    /// Handles the successful reply for watch `id`. `kind` is the kind of watch that resulted: for
    /// an `exists`, it depends on whether the node was found.
    pub(super) fn confirm(&mut self, id: WatchId, kind: WatchKind, last_zxid: Zxid) -> FollowUp {
        let Some(&Watch { path, carried, stage, .. }) = self.slots.get(id) else { return FollowUp::default() };
        // The server sets a watch even if its caller has abandoned it before the reply.
        let has_watcher = stage != Stage::Abandoned;
        let kind_on_server = self.mark_answered(id, path, kind);

        let missing = if kind.is_persistent() {
            self.confirm_persistent(path, kind_on_server, has_watcher, last_zxid)
        } else if !carried {
            // The usual case: the read has set its own watch.
            self.paths.get_mut(path).on_server.insert(List::of(kind));
            None
        } else if has_watcher && !self.has_carrier(path, kind) {
            // The carrier is gone, so the watch must be set after all.
            self.change(id, path, |watch| watch.carried = false);
            Some(self.mark_as_set(path, kind))
        } else {
            // The watch is still carried, or no longer wanted.
            None
        };

        if has_watcher {
            return FollowUp { unused: None, missing };
        }
        self.remove(id, path);
        FollowUp { unused: self.release_unused(path), missing }
    }

    /// Confirms the watch unless it is abandoned. Returns the kind that the server has set.
    ///
    /// That is `kind`, with one exception. If a caller adds a persistent watch to a path that has a
    /// recursive one, the session requests the recursive mode again, so as not to replace it.
    fn mark_answered(&mut self, id: WatchId, path: PathKey, kind: WatchKind) -> WatchKind {
        let mut kind_on_server = kind;
        self.change(id, path, |watch| {
            watch.kind = kind;
            // Call this first: once the watch is confirmed, `requested_kind` just returns `kind`.
            kind_on_server = watch.requested_kind();
            if watch.stage != Stage::Abandoned {
                watch.stage = Stage::Confirmed;
            }
        });
        kind_on_server
    }

    /// Records a persistent or recursive watch. Returns the child watch that it replaced, if any.
    fn confirm_persistent(
        &mut self,
        path: PathKey,
        kind_on_server: WatchKind,
        has_watcher: bool,
        last_zxid: Zxid,
    ) -> Option<MissingWatch> {
        self.paths.get_mut(path).on_server.insert(List::of(kind_on_server));
        // An earlier server may have refused persistent watches, but this one supports them.
        self.persistent_unsupported = false;
        // A watch that its caller still wants becomes a carrier. Before 3.9, so does an abandoned
        // one: it has replaced the path's other watches, which now depend on its events.
        let is_dispensable = !has_watcher && self.server_keeps_all_modes;
        let missing = if is_dispensable { None } else { self.start_carrying(path, kind_on_server) };
        // If a recursive watch has replaced a persistent one, child events stop after `last_zxid`.
        // The session then sets a child watch of its own to supply them.
        self.track_children_if_replaced(path, last_zxid);
        missing
    }

    /// Records a missing watch as set, ahead of the request that sets it.
    fn mark_as_set(&mut self, path: PathKey, kind: WatchKind) -> MissingWatch {
        self.paths.get_mut(path).on_server.insert(List::of(kind));
        (Arc::from(self.paths.text(path)), kind)
    }

    /// Lets a new persistent or recursive watch carry the confirmed watches of its path. Returns
    /// the child watch to set again, if any.
    fn start_carrying(&mut self, path: PathKey, carrier: WatchKind) -> Option<MissingWatch> {
        let replaced_child_watch = List::of(carrier) == List::Recursive && !self.server_keeps_all_modes;
        // The closure gives the new `carried` flag, or `None` to keep it. Pending watches are
        // skipped: their requests are already encoded, so their watch flags cannot change.
        self.slots.set_carried(&mut self.paths.get_mut(path).watches, |kind| match kind {
            // A persistent watch may have carried the child watch, but has been replaced too.
            WatchKind::Child if replaced_child_watch => Some(false),
            _ if can_carry(KindSet::of(carrier), kind) => Some(true),
            _ => None,
        });
        let is_confirmed_child = |watch: &Watch<W>| watch.kind == WatchKind::Child && watch.stage == Stage::Confirmed;
        let lacks_child_watch = replaced_child_watch && self.distinct_watches(path).any(is_confirmed_child);
        lacks_child_watch.then(|| self.mark_as_set(path, WatchKind::Child))
    }

    /// Returns whether the server has, or is about to set, a watch that can carry one of `kind`.
    fn has_carrier(&self, path: PathKey, kind: WatchKind) -> bool {
        // An abandoned request counts too, because the server still sets its watch.
        let is_pending_carrier =
            |watch: &Watch<W>| watch.stage != Stage::Confirmed && can_carry(KindSet::of(watch.requested_kind()), kind);
        can_carry(persistent_kinds(self.paths.get(path).on_server), kind)
            || self.distinct_watches(path).any(is_pending_carrier)
    }
}
