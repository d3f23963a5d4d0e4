//! Decides which watches get an event.
//!
//! For example, a `NodeDeleted` for `/a/b` goes to:
//!
//! 1. the one-shot and persistent watches on `/a/b`;
//! 2. the recursive watches on `/a/b`, `/a` and `/`;
//! 3. watches on `/a`, as a `NodeChildrenChanged` that the session derives, if `/a` has a recursive
//!    watch.
//!
//! Step 3 exists because before 3.9, a recursive watch replaces a child or persistent watch on the
//! server, yet gets no `NodeChildrenChanged`. Nor does it report unreadable children, so
//! `child_tracking` sets an extra child watch. A change can thus arrive twice, and step 1
//! suppresses the duplicate.
//!
//! `slots` stores the callers' watches. A path's `on_server` has the kinds ([`List`]) that are set
//! on the server.

use super::{
    PathKey, Registry, Removal, Watch,
    child_tracking::PersistentDelivery,
    lists::{List, fired_lists, receives},
};
use crate::{
    Zxid, path,
    request::WatchKind,
    session::{WatchedEvent, WatchedEventKind},
    wire::Text,
};

#[derive(Clone, Copy)]
struct ServerEvent<'a> {
    kind: WatchedEventKind,
    path: &'a Text,
    zxid: Option<Zxid>,
}

impl ServerEvent<'_> {
    fn for_watch<W>(self, watch: &Watch<W>) -> WatchedEvent {
        WatchedEvent { kind: self.kind, path: watch.strip_chroot(self.path), zxid: self.zxid }
    }
}

impl<W: Clone> Registry<W> {
    /// Passes an event from the server to the watches that get it, oldest first on each path, and
    /// drops the one-shot ones. Returns the server-side watches that are now unused and have to be
    /// removed: at most one on the event's path, and one on its parent.
    ///
    /// A *catch-up* event is one that a `setWatches` triggers for a past change, instead of setting
    /// the watch. Unlike other events, it does not use up a one-shot watch on the server.
    pub(super) fn fire(
        &mut self,
        kind: WatchedEventKind,
        server_path: &Text,
        zxid: Option<Zxid>,
        may_be_catch_up: bool,
        mut notify: impl FnMut(W, WatchedEvent),
    ) -> [Option<Removal>; 2] {
        if zxid.is_some() {
            // Only 3.9 and later send zxids. Such a server never replaces one watch with another.
            self.events_have_zxid = true;
            self.server_keeps_all_kinds = true;
        }
        let event = ServerEvent { kind, path: server_path, zxid };
        let removal = self.notify_own_path(event, may_be_catch_up, &mut notify);
        // Recursive watches never get `NodeChildrenChanged`, though another watch may cause one.
        if self.recursive.count > 0 && kind != WatchedEventKind::NodeChildrenChanged {
            self.notify_recursive_watches(event, &mut notify);
        }
        let parent = match kind {
            WatchedEventKind::NodeCreated | WatchedEventKind::NodeDeleted => path::parent(server_path),
            _ => None,
        };
        let parent_removal = parent.and_then(|parent| self.notify_parent(parent, zxid, notify));
        [removal, parent_removal]
    }

    /// Step 1.
    #[inline]
    fn notify_own_path(
        &mut self,
        event: ServerEvent<'_>,
        may_be_catch_up: bool,
        notify: &mut impl FnMut(W, WatchedEvent),
    ) -> Option<Removal> {
        // If step 3 has just derived an event for this path, this event may be its duplicate.
        let last_event_derived_for = self.last_event_derived_for.take();
        let key = self.paths.find(event.path)?;
        if !may_be_catch_up {
            // The event has used up the server's one-shot watches.
            self.paths.get_mut(key).on_server.remove_all(fired_lists(event.kind));
        }
        let follows_derived_event = last_event_derived_for == Some(key);
        let persistent_delivery = self.track_and_deduplicate(event.kind, key, event.zxid, follows_derived_event);
        let gets_event = |watch: &Watch<W>| {
            let is_duplicate =
                watch.kind == WatchKind::Persistent && persistent_delivery == PersistentDelivery::Suppress;
            receives(watch.kind, event.kind) && !is_duplicate
        };
        self.notify_path(event, key, gets_event, notify)
    }

    /// Step 2.
    fn notify_recursive_watches(&mut self, event: ServerEvent<'_>, notify: &mut impl FnMut(W, WatchedEvent)) {
        // Looking up every ancestor of a deep path would take quadratic time. One longer than every
        // recursively watched path cannot match, so skip it.
        let is_too_long = |ancestor: &&str| ancestor.len() > self.recursive.max_path_len;
        for ancestor in path::ancestors(event.path).skip_while(is_too_long) {
            let Some(key) = self.paths.find(ancestor) else { continue };
            let is_recursive = |watch: &Watch<W>| watch.kind == WatchKind::PersistentRecursive;
            self.slots.fire(&mut self.paths.get_mut(key).watches, is_recursive, |watch| {
                notify(watch.handle.clone(), event.for_watch(watch));
            });
        }
    }

    /// Step 3: a child of `parent` was created or deleted.
    fn notify_parent(
        &mut self,
        parent: &str,
        zxid: Option<Zxid>,
        mut notify: impl FnMut(W, WatchedEvent),
    ) -> Option<Removal> {
        let key = self.paths.find(parent)?;
        let record = self.paths.get_mut(key);
        if !record.on_server.contains(List::Recursive) {
            return None;
        }
        // The child's creation or deletion uses up any child watch on the server.
        record.on_server.remove(List::Child);
        // A server that has kept the persistent watch sends it a `NodeChildrenChanged` itself.
        let derives_for_persistent = !self.server_keeps_persistent_watch(key);
        if derives_for_persistent {
            self.last_event_derived_for = Some(key);
            self.track_reported_change(key);
        }
        let gets_event = |watch: &Watch<W>| match watch.kind {
            // The recursive watch may have replaced this watch on the server. If not, firing is
            // still safe: a one-shot watch cannot get a duplicate.
            WatchKind::Child => true,
            // `carried` marks the watches that rely on the recursive one.
            WatchKind::Persistent => derives_for_persistent && watch.carried,
            WatchKind::Data | WatchKind::Exist | WatchKind::PersistentRecursive => false,
        };
        let kind = WatchedEventKind::NodeChildrenChanged;
        self.notify_path(ServerEvent { kind, path: &Text::from(parent), zxid }, key, gets_event, &mut notify)
    }

    /// `key` identifies `event.path`. Passing it saves a lookup for each event.
    fn notify_path(
        &mut self,
        event: ServerEvent<'_>,
        key: PathKey,
        gets_event: impl Fn(&Watch<W>) -> bool,
        notify: &mut impl FnMut(W, WatchedEvent),
    ) -> Option<Removal> {
        self.slots.fire(&mut self.paths.get_mut(key).watches, gets_event, |watch| {
            notify(watch.handle.clone(), event.for_watch(watch));
        });
        self.release_unused(key)
    }
}
