//! The session's watches, and which of them receive an event.
//!
//! A server forgets every watch when the connection breaks. So this registry is the authority, and
//! the server's copy a cache: after each handshake, [`replay`] says which watches to set again. A
//! one-shot watch leaves the registry when it fires, before its event is queued, so setting it
//! again from the event handler is an ordinary request.
//!
//! A server has four watch [`lists`]: data, child, persistent and recursive. If three callers watch
//! the data of `/a`, the registry has three watches, but `/a` is on the server's data list only
//! once. So the registry also records which lists each path is on.
//!
//! Before 3.9, setting a watch can replace another on the same path (ZOOKEEPER-4466). So where a
//! persistent or recursive watch can supply a new watch's events, the session does not set the new
//! one on the server. The existing watch is then the new one's *carrier*.
//!
//! * [`adding`] requests a watch and handles the reply, and [`removal`] removes it.
//! * [`fire`] finds the watches that get an event.
//! * [`child_tracking`] supplies child events that a server before 3.9 would lose.
//! * [`upkeep`] connects the registry to the session's requests and replies.

mod adding;
mod child_tracking;
mod fire;
mod lists;
mod paths;
pub(super) mod removal;
pub(super) mod replay;
mod slots;
mod upkeep;
mod watch;

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};
use core::ops::Deref;

use child_tracking::ChildTracker;
use lists::{List, PERSISTENT_LISTS};
use paths::Paths;
use removal::Removal;
use slots::{PathKey, Slots};
use watch::{Stage, Watch};

use crate::{Zxid, hash::HashKey, request::WatchKind, rng::Rng, wire::Text};

pub(super) use adding::WireMode;
pub(super) use child_tracking::TrackerId;
pub(super) use lists::ListSet;
pub use slots::WatchId;

/// A session's registry. It is allocated with the first watch, to keep other sessions small.
pub(super) struct Watches<W> {
    pub(super) hash_key: HashKey,
    registry: Option<Box<Registry<W>>>,
}

impl<W> Watches<W> {
    /// Starts without watches. `rng` chooses the key of the hash table, so that no client can
    /// choose paths that collide in it.
    pub(super) fn new(mut rng: Rng) -> Self {
        Self { hash_key: HashKey::new([rng.next_u64(), rng.next_u64()]), registry: None }
    }

    pub(super) fn existing(&mut self) -> Option<&mut Registry<W>> {
        self.registry.as_deref_mut()
    }

    pub(super) fn get_or_create(&mut self) -> &mut Registry<W> {
        self.registry.get_or_insert_with(|| Box::new(Registry::new(self.hash_key)))
    }
}

impl<W> Deref for Watches<W> {
    type Target = Registry<W>;

    fn deref(&self) -> &Registry<W> {
        // An empty registry has no paths, so its hash key does not matter.
        self.registry.as_deref().unwrap_or(const { &Registry::new(HashKey::new([0; 2])) })
    }
}

/// `W` is the caller's handle for a watch, which is returned with each event.
pub(super) struct Registry<W> {
    /// The callers' watches, by `WatchId`. Those of one path form a linked list, grouped by kind,
    /// by `stage`, and by whether they have a carrier.
    slots: Slots<W>,
    /// For each path, its first watch in `slots`, and the server's lists that it is or may be on.
    paths: Paths,
    recursive: RecursiveWatches,
    /// The watches that have ended with their session, and their paths. `None` unless a client
    /// wants them for its errors.
    ended: Option<Vec<(W, Text)>>,
    /// Whether the server is known to keep all kinds of watches on one path: ZooKeeper since 3.9,
    /// and ClickHouse Keeper.
    server_keeps_all_kinds: bool,
    /// Whether the server sends zxids in events: ZooKeeper since 3.9, but not ClickHouse Keeper.
    events_have_zxid: bool,
    /// Whether a server has refused persistent watches (before 3.6), and none has accepted one
    /// since.
    persistent_unsupported: bool,
    /// Whether that refusal came from the server of the current or last connection.
    server_refuses_persistent: bool,
    /// Set if the last connection broke before all watches were restored on it. They may have
    /// missed the events after this zxid.
    oldest_unrestored_zxid: Option<Zxid>,
    /// The nodes whose child lists the session watches itself: see [`child_tracking`].
    child_trackers: BTreeMap<PathKey, ChildTracker>,
    /// Tells a path's current tracker from earlier ones.
    last_tracker_generation: u32,
    /// Trackers that may have missed a change, and need an `exists` to find out.
    trackers_to_check: Vec<TrackerId>,
    /// For each path with a tracker's unanswered `setWatches`: whether its deletion was delivered
    /// since the `exists`, and no creation after it. An entry can outlast its tracker.
    deleted_while_setting: BTreeMap<PathKey, bool>,
    /// If the previous event was about a child, and the session derived a `NodeChildrenChanged`
    /// from it, this is the parent. The server's own event for that change is then a duplicate.
    last_event_derived_for: Option<PathKey>,
}

/// A summary of all recursive watches. If there is none, no ancestors need to be searched.
#[derive(Default)]
struct RecursiveWatches {
    count: usize,
    /// An upper bound for the path length of the recursive watches. Reset when `count` reaches 0.
    max_path_len: usize,
}

impl<W> Registry<W> {
    const fn new(key: HashKey) -> Self {
        Self {
            slots: Slots::new(),
            paths: Paths::new(key),
            recursive: RecursiveWatches { count: 0, max_path_len: 0 },
            ended: None,
            server_keeps_all_kinds: false,
            events_have_zxid: false,
            persistent_unsupported: false,
            server_refuses_persistent: false,
            oldest_unrestored_zxid: None,
            child_trackers: BTreeMap::new(),
            last_tracker_generation: 0,
            trackers_to_check: Vec::new(),
            deleted_while_setting: BTreeMap::new(),
            last_event_derived_for: None,
        }
    }
}

impl<W: Clone> Registry<W> {
    /// Forgets every watch. Ids that were in use are not reused. Keeps `persistent_unsupported`,
    /// which describes the servers rather than one session or connection.
    pub(super) fn clear(&mut self) {
        if let Some(ended) = &mut self.ended {
            let mut cursor = 0;
            while let Some((id, next)) = self.slots.next(cursor, |_| true) {
                let named = |watch: &Watch<W>| {
                    (watch.handle.clone(), watch.strip_chroot(&Text::from(self.paths.text(watch.path))))
                };
                ended.extend(self.slots.get(id).map(named));
                cursor = next;
            }
        }
        self.slots.clear();
        self.paths.clear();
        self.recursive = RecursiveWatches::default();
        self.server_keeps_all_kinds = false;
        self.events_have_zxid = false;
        self.oldest_unrestored_zxid = None;
        self.clear_trackers();
    }

    /// Returns the number of watches, including those with unanswered requests.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns whether the path fits into the 4 GiB that all watched paths may take.
    pub(super) fn has_room_for(&self, server_path: &str) -> bool {
        self.paths.has_room_for(server_path)
    }

    pub(super) fn kind(&self, id: WatchId) -> Option<WatchKind> {
        self.slots.get(id).map(|watch| watch.kind)
    }

    /// Removes a watch whose request failed or was never sent. Returns a `removeWatches` request if
    /// the server has a watch on that path that no caller needs any more.
    pub(super) fn cancel(&mut self, id: WatchId) -> Option<Removal> {
        let path = self.slots.get(id)?.path;
        self.remove(id, path);
        self.release_unused(path)
    }

    /// Removes a watch that its caller no longer wants. Returns its handle, and any `Removal`.
    pub(super) fn give_up(&mut self, id: WatchId) -> Option<(W, Option<Removal>)> {
        let watch = self.slots.get(id)?;
        let path = watch.path;
        let handle = watch.handle.clone();
        match watch.stage {
            // Keep the slot until the reply. Only then is it known whether the server has a watch.
            Stage::Pending => {
                self.change(id, path, |watch| watch.stage = Stage::Abandoned);
                Some((handle, None))
            }
            Stage::Abandoned => None,
            Stage::Confirmed => {
                self.remove(id, path);
                Some((handle, self.release_unused(path)))
            }
        }
    }

    pub(super) fn set_server_keeps_all_kinds(&mut self) {
        self.server_keeps_all_kinds = true;
    }

    /// Returns the zxid up to which no watch has missed an event. At most `last_zxid`.
    pub(super) fn events_complete_until(&self, last_zxid: Zxid) -> Zxid {
        self.oldest_unrestored_zxid.map_or(last_zxid, |since| since.min(last_zxid))
    }

    /// Handles a disconnect. The next server has none of the watches, and its version may differ.
    pub(super) fn link_lost(&mut self, oldest_unrestored_zxid: Option<Zxid>) {
        self.server_keeps_all_kinds = false;
        self.events_have_zxid = false;
        self.oldest_unrestored_zxid = oldest_unrestored_zxid;
        self.clear_trackers();
        let mut cursor = 0;
        while let Some((path, next)) = self.paths.next(cursor) {
            let record = self.paths.get_mut(path);
            record.on_server = ListSet::EMPTY;
            record.maybe_on_server = ListSet::EMPTY;
            self.forget_path_if_unused(path);
            cursor = next;
        }
    }

    /// Iterates over the confirmed persistent watches. `cursor` starts at 0. Returns
    /// a watch's handle, and the cursor for the next call.
    pub(super) fn next_persistent(&self, cursor: usize) -> Option<(W, usize)> {
        let (id, next) = self.slots.next(cursor, Watch::is_confirmed_persistent)?;
        let watch = self.slots.get(id)?;
        Some((watch.handle.clone(), next))
    }

    /// Records that the server does not support persistent watches, and drops the confirmed ones.
    /// Returns their handles.
    pub(super) fn drop_persistent(&mut self) -> Vec<W> {
        self.persistent_unsupported = true;
        self.server_refuses_persistent = true;
        let mut dropped = Vec::new();
        let mut cursor = 0;
        while let Some((id, next)) = self.slots.next(cursor, Watch::is_confirmed_persistent) {
            if let Some(watch) = self.slots.get(id) {
                let path = watch.path;
                dropped.push(watch.handle.clone());
                self.remove(id, path);
                self.paths.get_mut(path).on_server.remove_all(PERSISTENT_LISTS);
                self.forget_path_if_unused(path);
            }
            cursor = next;
        }
        // The replay may have asked for a persistent watch only to carry a queued read.
        cursor = 0;
        while let Some((id, next)) = self.slots.next(cursor, Watch::needs_carrier) {
            if let Some(watch) = self.slots.get(id) {
                self.paths.get_mut(watch.path).on_server.remove_all(PERSISTENT_LISTS);
            }
            cursor = next;
        }
        dropped
    }

    /// Returns whether the server certainly has a persistent watch on `path`. Always false before
    /// 3.9, where another watch may have replaced it.
    fn server_keeps_persistent_watch(&self, path: PathKey) -> bool {
        self.server_keeps_all_kinds && self.paths.get(path).on_server.contains(List::Persistent)
    }

    fn clear_trackers(&mut self) {
        self.child_trackers.clear();
        self.trackers_to_check.clear();
        self.deleted_while_setting.clear();
        self.last_event_derived_for = None;
    }

    /// Returns whether a watch on `path` matches. Only one watch of each kind and state is tested,
    /// so `is_match` must not depend on other fields.
    fn has_watch(&self, path: PathKey, is_match: impl FnMut(&Watch<W>) -> bool) -> bool {
        self.one_watch_per_kind_and_state(path).any(is_match)
    }

    fn one_watch_per_kind_and_state(&self, path: PathKey) -> impl Iterator<Item = &Watch<W>> {
        self.slots.groups(self.paths.get(path).watches)
    }

    /// Applies `change` to the watch `id`, which must be on `path`.
    fn change(&mut self, id: WatchId, path: PathKey, change: impl FnOnce(&mut Watch<W>)) {
        self.slots.change(id, &mut self.paths.get_mut(path).watches, change);
    }

    /// Removes a watch, but keeps the record of its path.
    fn remove(&mut self, id: WatchId, path: PathKey) {
        if self.kind(id) == Some(WatchKind::PersistentRecursive) {
            self.recursive.count -= 1;
            if self.recursive.count == 0 {
                self.recursive.max_path_len = 0;
            }
        }
        self.slots.remove(id, &mut self.paths.get_mut(path).watches);
    }

    /// Forgets a path once neither a caller nor the server has a watch on it.
    fn forget_path_if_unused(&mut self, path: PathKey) {
        let record = self.paths.get(path);
        if record.watches.is_empty() && record.on_server.is_empty() && record.maybe_on_server.is_empty() {
            self.paths.forget(path);
            self.child_trackers.remove(&path);
            // Another path may get the same key.
            self.deleted_while_setting.remove(&path);
            if self.last_event_derived_for == Some(path) {
                self.last_event_derived_for = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    //! Checks that the cost per watch does not grow with the number of watches on a path. The cost
    //! is the number of accesses to the entries of the watch `Registry`, which `VISITS` counts.

    use super::{slots::tests::VISITS, *};
    use crate::{Chroot, session::WatchedEventKind};

    /// Adds a watch on `/a` whose request is not answered yet.
    fn add_unconfirmed(registry: &mut Registry<()>, kind: WatchKind) -> WatchId {
        let (mode, lookup) = registry.wire_mode(kind, "/a");
        registry.add_pending(kind, mode, "/a", lookup, &Chroot::default(), ())
    }

    /// Adds a watch on `/a` that the server has set.
    fn add_confirmed(registry: &mut Registry<()>, kind: WatchKind) -> WatchId {
        let id = add_unconfirmed(registry, kind);
        registry.confirm(id, kind, Zxid(1));
        id
    }

    /// Returns how many watches get the event.
    fn fire(registry: &mut Registry<()>, kind: WatchedEventKind) -> usize {
        let mut count = 0;
        // A live event, not one that `setWatches` triggers for a past change.
        registry.fire(kind, &Text::from("/a"), None, false, |(), _| count += 1);
        count
    }

    /// Checks that ten times as many watches cost about ten times as much.
    fn assert_linear(work: impl Fn(&mut Registry<()>, usize)) {
        let [few, many] = [200, 2_000].map(|count| {
            let mut registry = Registry::new(HashKey::new([1, 2]));
            work(&mut registry, count);
            assert_eq!(registry.len(), 0);
            VISITS.take()
        });
        assert!(many < 12 * few, "not linear: {few} visits for 200 watches, {many} for 2,000");
    }

    #[test]
    fn setting_and_dropping_a_watch_costs_the_same_beside_any_number_of_others() {
        // The stride sets the order of dropping: oldest first, scattered, and newest first. Each is
        // coprime to both counts (200 and 2,000), so every watch is dropped once.
        for stride in [1, 77, 1_999] {
            assert_linear(|registry, count| {
                let kinds = WatchKind::ALL.into_iter().cycle().take(count);
                let ids: Vec<_> = kinds.map(|kind| add_confirmed(registry, kind)).collect();
                for step in 0..count {
                    _ = registry.give_up(ids[step * stride % count]);
                }
            });
        }
    }

    #[test]
    fn dropping_a_watch_before_its_reply_costs_the_same_beside_any_number_of_others() {
        assert_linear(|registry, count| {
            let ids: Vec<_> = (0..count).map(|_| add_unconfirmed(registry, WatchKind::Data)).collect();
            for id in ids.iter().rev() {
                _ = registry.give_up(*id);
            }
            // The registry keeps a dropped watch until its reply arrives.
            for id in ids {
                registry.confirm(id, WatchKind::Data, Zxid(1));
            }
        });
    }

    #[test]
    fn an_event_costs_nothing_for_watches_that_do_not_get_it() {
        assert_linear(|registry, count| {
            for _ in 0..count {
                add_confirmed(registry, WatchKind::Child);
                add_confirmed(registry, WatchKind::Data);
                assert_eq!(fire(registry, WatchedEventKind::NodeDataChanged), 1);
            }
            assert_eq!(fire(registry, WatchedEventKind::NodeChildrenChanged), count);
        });
    }
}
