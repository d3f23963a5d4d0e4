//! Tells the server to remove a watch once no caller uses it.
//!
//! A `removeWatches` request takes a path off one [`List`], or off all of them.
//!
//! Before 3.9, the four lists share two tables, data and child, with one entry per path in each
//! (ZOOKEEPER-4466). A persistent or recursive watch is in both tables. So:
//!
//! * Removing one watch can take away the entry of another.
//! * Setting a watch can overwrite another's entry. A carrier avoids that, and must stay on the
//!   server even after its own caller has dropped it.
//!
//! An overloaded server may refuse a removal as throttled. The removal then waits in
//! [`ThrottledRemovals`]. Callers may watch the path again during the back-off. So the session does
//! not resend the request, but decides anew which lists are unused.

use alloc::{boxed::Box, collections::BTreeMap, sync::Arc, vec::Vec};

use super::{
    PathKey, Registry, Watch,
    lists::{List, ListSet, PERSISTENT_LISTS},
    replay::THROTTLE_BACKOFF,
};
use crate::{
    Instant,
    code::{OpCode, WatcherType},
    record::{RemoveWatchesRequest, RequestHeader},
    request::WatchKind,
    session::{
        Session,
        link::phase::Phase,
        requests::entry::{Entry, Internal},
    },
    wire::{Decoder, Jute},
};

/// A `removeWatches` request to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::session) struct Removal {
    path: Arc<str>,
    watcher_type: WatcherType,
    /// The affected lists, kept for a retry. `WatcherType::Any` does not identify them.
    lists: ListSet,
}

/// The throttled removals of a connection.
#[derive(Debug)]
pub(in crate::session) struct ThrottledRemovals {
    /// When to retry the next path: one per `THROTTLE_BACKOFF`, to spare the busy server.
    pub(in crate::session) due: Instant,
    /// The watches to remove from each path. Has at most `Limits::watches` paths. Any further
    /// unused watches stay on the server, at worst until the connection ends.
    by_path: BTreeMap<Arc<str>, ListSet>,
}

impl<W: Clone> Registry<W> {
    /// Returns the next request that removes unused watches of the path, and forgets those watches.
    pub(super) fn release_unused(&mut self, path: PathKey) -> Option<Removal> {
        self.stop_tracking_children_if_unused(path);
        let removal = self.next_removal(path);
        if let Some(removal) = &removal {
            let record = self.paths.get_mut(path);
            record.on_server.remove_all(removal.lists);
            record.maybe_on_server.remove_all(removal.lists);
        }
        self.forget_path_if_unused(path);
        removal
    }

    fn next_removal(&self, path: PathKey) -> Option<Removal> {
        let record = self.paths.get(path);
        let used = self.used_lists(path);
        // A throttled removal may have left a watch behind, so include `maybe_on_server`.
        let mut unused = record.on_server.union(record.maybe_on_server);
        unused.remove_all(used);
        if unused.is_empty() {
            return None;
        }
        let removal = |watcher_type, lists| Removal { path: self.paths.text(path).into(), watcher_type, lists };
        if used.is_empty() {
            return Some(removal(WatcherType::Any, unused));
        }
        let all_lists = used.union(unused);
        let list =
            List::ALL.into_iter().find(|&list| unused.contains(list) && self.can_remove_singly(list, all_lists))?;
        Some(removal(list.watcher_type(), ListSet::of(list)))
    }

    /// Returns whether the server can take a path off `list` without affecting its other lists.
    fn can_remove_singly(&self, list: List, all_lists: ListSet) -> bool {
        // Entries are shared only before 3.9, and only with a persistent or recursive watch.
        let may_share_entries = !self.server_keeps_all_kinds && all_lists.overlaps(PERSISTENT_LISTS);
        if !may_share_entries {
            return true;
        }
        // Both kinds need the data entry, so only the child entry can be removed. A persistent
        // watch needs that entry too, whereas a recursive one does not.
        list == List::Child && !all_lists.contains(List::Persistent)
    }

    fn used_lists(&self, path: PathKey) -> ListSet {
        let mut used = if self.child_trackers.contains_key(&path) { ListSet::of(List::Child) } else { ListSet::EMPTY };
        for watch in self.one_watch_per_kind_and_state(path) {
            used.insert(List::of(watch.kind));
            if watch.carried {
                used = used.union(self.carrier_lists(watch));
            }
        }
        used
    }

    /// Returns the lists that may hold the carrier of a carried watch.
    fn carrier_lists(&self, watch: &Watch<W>) -> ListSet {
        match watch.kind {
            // A watch may be marked `carried` although the server (3.9 or later, or ClickHouse
            // Keeper) keeps it separately. It then needs no carrier.
            WatchKind::Persistent if self.server_keeps_persistent_watch(watch.path) => ListSet::EMPTY,
            // Otherwise, it relies on a recursive watch on the same path.
            WatchKind::Persistent => ListSet::of(List::Recursive),
            // A recursive watch gets no child events, so it cannot be the carrier.
            WatchKind::Child => ListSet::of(List::Persistent),
            // Data events reach both kinds. A recursive watch is never carried.
            WatchKind::Data | WatchKind::Exist | WatchKind::PersistentRecursive => PERSISTENT_LISTS,
        }
    }

    /// Records that the server may still watch the path, because it has throttled a removal.
    /// Returns the removals to send now. A watch that is in use again is removed later, when its
    /// callers have dropped it.
    fn release_after_throttling(&mut self, server_path: &str, lists: ListSet) -> Vec<Removal> {
        // The registry may have forgotten the path when the removal was sent, so add it again. If
        // there is no room, the unused watch stays on the server.
        if self.paths.has_room_for(server_path) {
            let path = self.paths.add(self.paths.locate(server_path), server_path);
            let record = self.paths.get_mut(path);
            record.maybe_on_server = record.maybe_on_server.union(lists);
        }
        // Each list may need a request of its own.
        core::iter::from_fn(|| self.release_unused(self.paths.find(server_path)?)).collect()
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Sends `removal`, if any. Most replies and events have none, so only the test is inlined.
    #[inline]
    pub(in crate::session) fn remove_from_server(&mut self, removal: Option<Removal>) {
        if let Some(removal) = removal {
            self.submit_removal(removal);
        }
    }

    #[inline(never)]
    fn submit_removal(&mut self, Removal { path, watcher_type, lists }: Removal) {
        // A server drops all watches of a lost connection by itself.
        let Phase::Ready(ready) = &self.phase else { return };
        // No watch is set until the server's features are known, so `unsupported` is reliable here.
        let can_remove = !ready.unsupported.contains(OpCode::RemoveWatches);
        if can_remove && !self.is_close_requested() {
            self.submit_internal(OpCode::RemoveWatches, Internal::RemoveWatches { lists }, |out| {
                out.text(&path);
                out.put(&watcher_type);
            });
        }
    }

    #[cold]
    pub(in crate::session) fn handle_throttled_removal(&mut self, entry: &Entry<T>, lists: ListSet) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        // Recover the path from the sent frame, behind the 4-byte length and the header.
        let body = entry.owned_chunks().iter().flatten().skip(4 + RequestHeader::MIN_BYTES).copied().collect();
        let Ok(RemoveWatchesRequest { path: Some(path), .. }) = Decoder::new(body).get() else { return };
        let due = self.now + THROTTLE_BACKOFF;
        let throttled = ready
            .throttled_removals
            .get_or_insert_with(|| Box::new(ThrottledRemovals { due, by_path: BTreeMap::new() }));
        if throttled.by_path.len() < self.config.limits.watches {
            let pending = throttled.by_path.entry(Arc::from(&*path)).or_insert(ListSet::EMPTY);
            *pending = pending.union(lists);
        }
    }

    pub(in crate::session) fn retry_removal_if_due(&mut self) {
        let Phase::Ready(ready) = &self.phase else { return };
        if ready.throttled_removals.as_ref().is_some_and(|throttled| throttled.due <= self.now) {
            self.retry_removal();
        }
    }

    /// Retries the throttled removals of one path, and restarts the back-off for the others.
    pub(in crate::session) fn retry_removal(&mut self) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        let Some(throttled) = &mut ready.throttled_removals else { return };
        throttled.due = self.now + THROTTLE_BACKOFF;
        let next = throttled.by_path.pop_first();
        if throttled.by_path.is_empty() {
            ready.throttled_removals = None;
        }
        let Some((path, lists)) = next else { return };
        for removal in self.watches.get_or_create().release_after_throttling(&path, lists) {
            self.submit_removal(removal);
        }
    }
}
