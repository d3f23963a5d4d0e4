//! The session's watches, and which of them receive an event.
//!
//! A server forgets every watch when the connection breaks. So this registry is the authority, and
//! the server's copy a cache: after each handshake, [`replay`] says which watches to set again. A
//! one-shot watch leaves the registry when it fires, *before* its event is queued, so setting it
//! again from the event handler is an ordinary request.
//!
//! For each connection, a server keeps at most one watch for each path and list (data, child,
//! persistent, recursive), however many watchers the client has. Before 3.9, it even keeps only one
//! mode for each path, the last one set (ZOOKEEPER-4466): a one-shot watch on a path with a
//! persistent watch would replace it. But the persistent watch gets every event that the one-shot
//! watch could get. So the client does not set the one-shot watch on servers of any version: the
//! persistent watch *carries* it. In the same way, a recursive watch carries a persistent one,
//! because an event of a child implies a change of the list of children.
//!
//! For each path, the registry remembers the lists that the server should have it on, as the bit
//! mask `on_server`. The mask `left_over` has the lists whose removal the server has throttled.
//! When the last watcher of a path leaves, the server's watch is removed too.
//!
//! A watch is `Pending` until its request is answered, and then `Set`. It is `Abandoned` if its
//! caller drops it while it is pending. A *link* is one connection to a server.

mod fire;
mod follow;
mod lists;
mod paths;
pub(super) mod replay;
mod slots;
#[cfg(test)]
mod tests;
pub(super) mod upkeep;

use alloc::{boxed::Box, collections::BTreeMap, sync::Arc, vec::Vec};
use core::ops::Deref;

use follow::Followed;
use lists::{List, PERSISTENT_LISTS, bit, can_carry, persistent_kinds};
use paths::{PathLookup, Paths};
use slots::{PathKey, Slots, Stage, Watch};

use crate::{Chroot, Zxid, code::WatcherType, hash::HashKey, request::WatchKind, rng::Rng, wire::Text};

pub(super) use follow::ListId;
pub use slots::WatchId;

/// A request to the server to remove a watch that no watcher uses any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Removal {
    pub(super) path: Arc<str>,
    pub(super) watcher_type: WatcherType,
    /// The server's lists that it takes the watch off, as bits.
    watch_mask: u8,
}

/// How a new watch is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WireMode {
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

/// The registry of a session. `None` until there is a watch.
pub(super) struct Watches<W> {
    pub(super) key: HashKey,
    registry: Option<Box<Registry<W>>>,
}

impl<W> Watches<W> {
    /// Starts without watches. `rng` chooses the key of the hash table, so that no client can
    /// choose paths that collide in it.
    pub(super) fn new(mut rng: Rng) -> Self {
        Self { key: HashKey::new([rng.next_u64(), rng.next_u64()]), registry: None }
    }

    /// Returns the registry if there ever was a watch.
    pub(super) fn existing(&mut self) -> Option<&mut Registry<W>> {
        self.registry.as_deref_mut()
    }

    /// Returns the registry, which the first call allocates.
    pub(super) fn get_or_create(&mut self) -> &mut Registry<W> {
        self.registry.get_or_insert_with(|| Box::new(Registry::new(self.key)))
    }
}

impl<W> Deref for Watches<W> {
    type Target = Registry<W>;

    fn deref(&self) -> &Registry<W> {
        // An empty registry finds nothing, with any key.
        self.registry.as_deref().unwrap_or(const { &Registry::new(HashKey::new([0; 2])) })
    }
}

pub(super) struct Registry<W> {
    slots: Slots<W>,
    paths: Paths,
    recursive: Recursive,
    /// Whether this link's server is known to keep several modes for one path (since 3.9, and
    /// ClickHouse Keeper).
    modes_apart: bool,
    /// Whether this link's server sends transaction ids in events (since 3.9).
    events_have_zxid: bool,
    /// Whether a server turned out not to support persistent watches (before 3.6). Then no watch
    /// can be carried.
    without_persistent: bool,
    /// The transaction from which a watch may have missed events before the last link was lost.
    unset_since: Option<Zxid>,
    /// The child lists that the session *follows*: it watches them itself, for a persistent watch
    /// that the server has replaced with a recursive one. See the module `follow`.
    followed: BTreeMap<PathKey, Followed>,
    /// How many lists have been followed.
    last_list_generation: u32,
    /// The followed lists for which an `exists` has to be sent.
    lists_to_read: Vec<ListId>,
    /// The path for which the session derived a `NodeChildrenChanged` from the previous event. It
    /// serves to recognize the server's own event for that change as a duplicate.
    list_notified: Option<PathKey>,
}

/// A summary of all recursive watches. If there is none, no ancestors need to be searched.
#[derive(Default)]
struct Recursive {
    count: usize,
    /// An upper bound for the path length of the recursive watches. Reset when `count` reaches 0.
    longest: usize,
}

impl<W> Registry<W> {
    const fn new(key: HashKey) -> Self {
        Self {
            slots: Slots::new(),
            paths: Paths::new(key),
            recursive: Recursive { count: 0, longest: 0 },
            modes_apart: false,
            events_have_zxid: false,
            without_persistent: false,
            unset_since: None,
            followed: BTreeMap::new(),
            last_list_generation: 0,
            lists_to_read: Vec::new(),
            list_notified: None,
        }
    }
}

impl<W: Clone> Registry<W> {
    /// Forgets every watch. Ids that were in use are not reused.
    pub(super) fn clear(&mut self) {
        self.slots.clear();
        self.paths.clear();
        self.recursive = Recursive::default();
        self.modes_apart = false;
        self.events_have_zxid = false;
        self.unset_since = None;
        self.clear_followed();
    }

    /// Returns the number of watches, including those with unanswered requests.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns whether a watch on this path can be added.
    pub(super) fn has_room_for(&self, server_path: &str) -> bool {
        self.paths.has_room_for(server_path)
    }

    /// Adds a watch just before its request is queued. `found` is the result of looking for its
    /// path.
    pub(super) fn add_pending(
        &mut self,
        kind: WatchKind,
        wire_mode: WireMode,
        (server_path, found): (&str, PathLookup),
        root: &Chroot,
        handle: W,
    ) -> WatchId {
        let path = self.paths.add(found, server_path);
        if kind == WatchKind::PersistentRecursive {
            self.recursive.count += 1;
            self.recursive.longest = self.recursive.longest.max(server_path.len());
        }
        let carried = wire_mode != WireMode::AsRequested;
        let watch = Watch::new(path, server_path, root, kind, carried, handle);
        self.slots.add(&mut self.paths.get_mut(path).watches, watch)
    }

    /// Returns the kind of a watch.
    pub(super) fn kind(&self, id: WatchId) -> Option<WatchKind> {
        self.slots.get(id).map(|watch| watch.kind)
    }

    /// Returns how to request a watch, and the path lookup to pass to `add_pending`.
    ///
    /// The lookup depends on the hash key. So call this on `Watches::get_or_create`, not on the
    /// empty placeholder that `Deref` returns.
    pub(super) fn wire_mode(&mut self, kind: WatchKind, server_path: &str) -> (WireMode, PathLookup) {
        let found = self.paths.locate(server_path);
        let Some(path) = found.key else { return (WireMode::AsRequested, found) };
        // A bit for each kind of watch that the path has, or is about to have.
        let mut kinds = 0;
        for watch in self.groups(path) {
            // The server has set a persistent watch even if its caller dropped it before the reply.
            if watch.stage != Stage::Abandoned || watch.kind.is_persistent() {
                kinds |= bit(watch.requested_kind());
            }
        }
        kinds |= persistent_kinds(self.paths.get(path).on_server);
        (self.wire_mode_beside(kinds, kind), found)
    }

    /// Returns how to request a watch on a path that has watches of these `kinds` on the server.
    fn wire_mode_beside(&self, kinds: u8, kind: WatchKind) -> WireMode {
        if !can_carry(kinds, kind) || self.without_persistent {
            return WireMode::AsRequested;
        }
        match kind {
            WatchKind::Persistent if self.modes_apart => WireMode::AsRequested,
            WatchKind::Persistent => WireMode::Recursive,
            _ => WireMode::WithoutFlag,
        }
    }

    /// Notes that a watch is set, because its request succeeded. `kind` is the kind of watch that
    /// resulted, and `last_zxid` the transaction id of the reply.
    pub(super) fn confirm(&mut self, id: WatchId, kind: WatchKind, last_zxid: Zxid) -> Confirmed {
        let modes_apart = self.modes_apart;
        let Some(&Watch { path, carried, stage, .. }) = self.slots.get(id) else { return Confirmed::default() };
        let is_used = stage != Stage::Abandoned;
        let mut requested = kind;
        self.change(id, path, |watch| {
            watch.kind = kind;
            requested = watch.requested_kind();
            if is_used {
                watch.stage = Stage::Set;
            }
        });
        let record = self.paths.get_mut(path);
        let has_carrier = can_carry(persistent_kinds(record.on_server), kind);
        // A carried one-shot watch was requested without a watch flag, so it is on no list.
        if !carried || kind.is_persistent() {
            record.on_server |= List::of(requested).bit();
        }
        let mut missing_kind = None;
        if kind.is_persistent() {
            // A confirmed persistent watch proves that the server supports them.
            self.without_persistent = false;
            // Before 3.9, even an abandoned watch has replaced the path's other watches.
            if is_used || !modes_apart {
                missing_kind = self.start_carrying(path, requested);
            }
        } else if is_used && carried && !has_carrier && !self.has_pending_carrier(path, kind) {
            // The carrier of this one-shot watch is gone, so the watch needs its own server entry.
            self.change(id, path, |watch| watch.carried = false);
            missing_kind = Some(kind);
        }
        let mut missing = None;
        if let Some(missing_kind) = missing_kind {
            self.paths.get_mut(path).on_server |= List::of(missing_kind).bit();
            missing = Some((Arc::from(self.paths.text(path)), missing_kind));
        }
        if kind.is_persistent() {
            self.follow_if_replaced(path, last_zxid);
        }
        if is_used {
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
        let has_replaced_children = List::of(carrier) == List::Recursive && !self.modes_apart;
        // This changes only watches that are set. The request of a pending one is already encoded.
        // `None` leaves a `carried` flag as it is.
        self.slots.set_carried(&mut self.paths.get_mut(path).watches, |kind| match kind {
            WatchKind::Child if has_replaced_children => Some(false),
            _ if can_carry(bit(carrier), kind) => Some(true),
            _ => None,
        });
        let is_set_child_watch = |watch: &Watch<W>| watch.kind == WatchKind::Child && watch.stage == Stage::Set;
        let lacks_child_watch = has_replaced_children && self.groups(path).any(is_set_child_watch);
        lacks_child_watch.then_some(WatchKind::Child)
    }

    /// Returns whether an unanswered request sets a watch that can carry one of `kind`. Abandoned
    /// watches count too, because the server still sets them.
    fn has_pending_carrier(&self, path: PathKey, kind: WatchKind) -> bool {
        self.groups(path).any(|watch| watch.stage != Stage::Set && can_carry(bit(watch.requested_kind()), kind))
    }

    /// Returns whether the request for the pending watch `id` must be sent even if its caller
    /// withdraws it. There are two such cases:
    ///
    /// * The watch has to carry another pending watch.
    /// * The watch is recursive, and without it a pending child watch would replace a persistent
    ///   one.
    pub(super) fn is_needed_as_carrier(&self, id: WatchId) -> bool {
        let Some(watch) = self.slots.get(id) else { return false };
        let protects_persistent = watch.requested_kind() == WatchKind::PersistentRecursive
            && self.will_be_set(watch.path, WatchKind::Child)
            && (self.paths.get(watch.path).on_server & List::Persistent.bit() != 0
                || self.will_be_set(watch.path, WatchKind::Persistent));
        let carries = watch.kind.is_persistent() && self.groups(watch.path).any(Watch::needs_carrier);
        carries || protects_persistent
    }

    /// Returns whether an unanswered request asks the server for a watch of this kind.
    fn will_be_set(&self, path: PathKey, kind: WatchKind) -> bool {
        self.groups(path).any(|watch| watch.kind == kind && watch.stage != Stage::Set && !watch.carried)
    }

    /// Removes a watch because its request failed or was never sent. Returns the watch to remove
    /// from the server: other watches of the path may have left while this one was pending.
    pub(super) fn cancel(&mut self, id: WatchId) -> Option<Removal> {
        let path = self.slots.get(id)?.path;
        self.remove(id, path);
        self.release_unused(path)
    }

    /// Gives up a watch for its caller. Returns the caller's handle, and the watch to remove from
    /// the server.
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
            Stage::Set => {
                self.remove(id, path);
                Some((handle, self.release_unused(path)))
            }
        }
    }

    /// Notes that this link's server keeps several modes for one path.
    pub(super) fn keep_modes_apart(&mut self) {
        self.modes_apart = true;
    }

    /// Returns the last transaction for which no watch has missed an event. At most `last_zxid`.
    pub(super) fn known_until(&self, last_zxid: Zxid) -> Zxid {
        self.unset_since.map_or(last_zxid, |since| since.min(last_zxid))
    }

    /// Notes that the link is lost, and with it all watches on its server. `unset_since` is the
    /// transaction from which some watch may not have been set.
    pub(super) fn link_lost(&mut self, unset_since: Option<Zxid>) {
        self.modes_apart = false;
        self.events_have_zxid = false;
        self.unset_since = unset_since;
        self.clear_followed();
        let mut from = 0;
        while let Some((path, next)) = self.paths.next(from) {
            let record = self.paths.get_mut(path);
            record.on_server = 0;
            record.left_over = 0;
            self.drop_if_forgotten(path);
            from = next;
        }
    }

    /// Returns the next set persistent watch, starting at slot `from`, and the slot after it.
    pub(super) fn next_persistent(&self, from: usize) -> Option<(W, Text, usize)> {
        let (id, next) = self.slots.next(from, |watch| watch.kind.is_persistent() && watch.stage == Stage::Set)?;
        let watch = self.slots.get(id)?;
        Some((watch.handle.clone(), watch.path_of(&Text::from(self.paths.text(watch.path))), next))
    }

    /// Drops every set persistent watch. Returns their handles and paths.
    pub(super) fn drop_persistent(&mut self) -> Vec<(W, Text)> {
        self.without_persistent = true;
        let mut dropped = Vec::new();
        let mut from = 0;
        while let Some((id, next)) =
            self.slots.next(from, |watch| watch.kind.is_persistent() && watch.stage == Stage::Set)
        {
            if let Some(watch) = self.slots.get(id) {
                let path = watch.path;
                dropped.push((watch.handle.clone(), watch.path_of(&Text::from(self.paths.text(path)))));
                self.remove(id, path);
                self.paths.get_mut(path).on_server &= !PERSISTENT_LISTS;
                self.drop_if_forgotten(path);
            }
            from = next;
        }
        dropped
    }

    fn clear_followed(&mut self) {
        self.followed.clear();
        self.lists_to_read.clear();
        self.list_notified = None;
    }

    /// Groups a path's watches by kind, stage and `carried`, and returns one watch of each group.
    fn groups(&self, path: PathKey) -> impl Iterator<Item = &Watch<W>> {
        self.slots.groups(self.paths.get(path).watches)
    }

    fn change(&mut self, id: WatchId, path: PathKey, change: impl FnOnce(&mut Watch<W>)) {
        self.slots.change(id, &mut self.paths.get_mut(path).watches, change);
    }

    /// Removes a watch, but keeps the record of its path.
    fn remove(&mut self, id: WatchId, path: PathKey) {
        if self.kind(id) == Some(WatchKind::PersistentRecursive) {
            self.recursive.count -= 1;
            if self.recursive.count == 0 {
                self.recursive.longest = 0;
            }
        }
        self.slots.remove(id, &mut self.paths.get_mut(path).watches);
    }

    /// Forgets a path if nothing about it needs to be remembered.
    fn drop_if_forgotten(&mut self, path: PathKey) {
        let record = self.paths.get(path);
        if record.watches.is_empty() && record.on_server | record.left_over == 0 {
            self.paths.forget(path);
            self.followed.remove(&path);
            // Another path may get the same key.
            if self.list_notified == Some(path) {
                self.list_notified = None;
            }
        }
    }

    /// Compares the server's watches on a path with those that are in use. Returns the watch to
    /// remove from the server.
    fn release_unused(&mut self, path: PathKey) -> Option<Removal> {
        if !self.followed.is_empty() && !self.groups(path).any(|watch| watch.kind == WatchKind::Persistent) {
            self.followed.remove(&path);
        }
        let unused = self.unused_on_server(path);
        let removal = unused.map(|(watcher_type, watch_mask)| {
            let record = self.paths.get_mut(path);
            record.on_server &= !watch_mask;
            record.left_over &= !watch_mask;
            Removal { path: self.paths.text(path).into(), watcher_type, watch_mask }
        });
        self.drop_if_forgotten(path);
        removal
    }

    /// Returns the server's lists that the watches of a path use, as bits.
    fn used_lists(&self, path: PathKey) -> u8 {
        let record = self.paths.get(path);
        let has_separate_persistent = self.modes_apart && record.on_server & List::Persistent.bit() != 0;
        let mut used = if self.followed.contains_key(&path) { List::Child.bit() } else { 0 };
        for watch in self.slots.groups(record.watches) {
            used |= List::of(watch.kind).bit();
            // A carried watch also uses the lists of its possible carriers.
            if watch.carried {
                used |= match watch.kind {
                    WatchKind::Persistent if has_separate_persistent => 0,
                    WatchKind::Persistent => List::Recursive.bit(),
                    WatchKind::Child => List::Persistent.bit(),
                    _ => PERSISTENT_LISTS,
                };
            }
        }
        used
    }

    /// Finds a watch of a path on the server that no watcher uses. Returns its type, and the
    /// lists that it is on.
    fn unused_on_server(&self, path: PathKey) -> Option<(WatcherType, u8)> {
        let record = self.paths.get(path);
        let used = self.used_lists(path);
        let on_server = record.on_server | record.left_over;
        let unused = on_server & !used;
        let if_unused = |list: List| (unused & list.bit() != 0).then_some((list.watcher_type(), list.bit()));
        if unused == 0 {
            None
        } else if used == 0 {
            Some((WatcherType::Any, unused))
        } else if !self.modes_apart && (on_server | used) & PERSISTENT_LISTS != 0 {
            // Before 3.9, removing a watch by type would remove the persistent watches too, so wait
            // until the path has no watcher. The exception is a child watch beside a recursive one:
            // the server keeps a recursive watch among its data watches, which are not affected.
            let is_only_recursive = (on_server | used) & List::Persistent.bit() == 0;
            if is_only_recursive { if_unused(List::Child) } else { None }
        } else {
            List::ALL.into_iter().find_map(if_unused)
        }
    }
}
