//! A sorted copy of a queue's child list, updated from the events of a recursive watch.
//!
//! An *entry* is a child that stores an item. `NodeCreated` for `/mail/qn-0000000007` inserts that
//! entry, and `NodeDeleted` removes it. If events may have been missed, the copy reports that it is
//! outdated, and the caller drops it.

use std::{
    collections::BTreeSet,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_core::Stream;

use crate::{
    SessionId,
    client::{WatchEnd, Watcher},
    path,
    recipes::{
        contention::Number,
        queue::entries::{
            name_format::{Entry, Label, NameFormat},
            store::Store,
        },
    },
    request::Children,
    session::{WatchedEvent, WatchedEventKind},
};

#[derive(Debug)]
pub(super) struct CachedList {
    /// Distinguishes this list from earlier ones. Their keys are not valid in this list, because
    /// they have another `reference_number`.
    pub(super) generation: u64,
    pub(super) session: SessionId,
    watcher: Watcher,
    path: Arc<str>,
    pub(super) name_format: NameFormat,
    /// Sequence numbers can wrap, so entries are sorted by their distance from this number, which
    /// is that of an arbitrary entry. `None` only for an empty listing, which is not cached.
    reference_number: Option<Number>,
    pub(super) entries: BTreeSet<EntryKey>,
    /// The same entries by their ids, if the names contain ids.
    by_id: BTreeSet<(Arc<str>, EntryKey)>,
    /// Counts insertions since the listing. A consumer can wait for this to change.
    pub(super) insertions: u64,
    /// The `cversion` of the queue's node when it was listed, plus one for each event about a child
    /// since. A higher `cversion` on the server means that an event is missing.
    pub(super) expected_cversion: i32,
    /// Whether the list was used since the last periodic check for idleness.
    pub(super) is_used: bool,
}

pub(super) enum Freshness {
    Current,
    /// An event has invalidated the list, or its watch has ended.
    Outdated,
    /// The watch has ended because the server does not support recursive watches.
    WatchUnsupported,
}

/// An entry's name with its sort key. Keys sort in the order in which entries are taken.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryKey {
    /// The priority or due time.
    rank: i64,
    /// The distance of the sequence number from the list's `reference_number`.
    distance: i32,
    pub(super) name: Arc<str>,
}

pub(super) struct InitialListing {
    /// The recursive watch on the queue's node.
    pub(super) watcher: Watcher,
    pub(super) names: Children,
    /// The `cversion` of the queue's node when it was listed.
    pub(super) cversion: i32,
}

impl CachedList {
    /// Sorts the listed entries into a cached list. Leaves out children that are not entries.
    pub(super) fn new(store: &Store, session: SessionId, listing: InitialListing) -> Self {
        let InitialListing { watcher, names, cversion } = listing;
        let entries = || names.iter().filter_map(|name| store.name_format.parse(name));
        let mut list = Self {
            // Assigned when the list is stored in the cache.
            generation: 0,
            session,
            watcher,
            path: store.path.clone(),
            name_format: store.name_format,
            reference_number: entries().next().map(|entry| entry.number()),
            entries: BTreeSet::new(),
            by_id: BTreeSet::new(),
            insertions: 0,
            expected_cversion: cversion,
            // A new list survives the first check for idleness.
            is_used: true,
        };
        for entry in entries() {
            let key = list.key_of(&entry);
            list.insert(key);
        }
        list
    }

    pub(super) fn key_of(&self, entry: &Entry<'_>) -> EntryKey {
        let (rank, distance) = entry.sort_key(self.reference_number);
        EntryKey { rank, distance, name: entry.name.into() }
    }

    /// Returns whether the entry is new.
    pub(super) fn insert(&mut self, key: EntryKey) -> bool {
        if let Some(id) = self.id(&key) {
            self.by_id.insert((id, key.clone()));
        }
        self.entries.insert(key)
    }

    pub(super) fn remove(&mut self, key: &EntryKey) {
        if let Some(id) = self.id(key) {
            self.by_id.remove(&(id, key.clone()));
        }
        self.entries.remove(key);
    }

    /// Returns the id in an entry's name, by which an `IdQueue` can remove the item.
    fn id(&self, key: &EntryKey) -> Option<Arc<str>> {
        match self.name_format.parse(&key.name)?.label {
            Label::Id(id) => Some(id.into()),
            Label::Nothing | Label::Rank(_) => None,
        }
    }

    /// Returns the names of the entries with this `id`, in the order in which they are taken.
    pub(super) fn names_with_id(&self, id: &str) -> Vec<Arc<str>> {
        // The smallest possible key, so that the range begins at the first entry with this id.
        let first = EntryKey { rank: i64::MIN, distance: i32::MIN, name: "".into() };
        let from_first = self.by_id.range((id.into(), first)..);
        from_first.take_while(|(found, _)| **found == *id).map(|(_, key)| key.name.clone()).collect()
    }

    pub(super) fn apply_pending_events(&mut self, cx: &mut Context<'_>) -> Freshness {
        loop {
            let event = match Pin::new(&mut self.watcher).poll_next(cx) {
                Poll::Pending => return Freshness::Current,
                Poll::Ready(Some(Ok(event))) => event,
                Poll::Ready(Some(Err(WatchEnd::Unsupported))) => return Freshness::WatchUnsupported,
                Poll::Ready(_) => return Freshness::Outdated,
            };
            if self.is_invalidated_by(&event) {
                return Freshness::Outdated;
            }
            self.apply(&event);
        }
    }

    fn is_invalidated_by(&self, event: &WatchedEvent) -> bool {
        match event.kind {
            // Events may have been missed, for example during a disconnect.
            WatchedEventKind::Resync => true,
            // If the queue's own node is deleted, sequence numbers restart, so names may repeat.
            WatchedEventKind::NodeDeleted => *event.path == *self.path,
            WatchedEventKind::NodeCreated
            | WatchedEventKind::NodeDataChanged
            | WatchedEventKind::NodeChildrenChanged
            | WatchedEventKind::Unsupported => false,
        }
    }

    fn apply(&mut self, event: &WatchedEvent) {
        let changes_children = matches!(event.kind, WatchedEventKind::NodeCreated | WatchedEventKind::NodeDeleted)
            && path::parent(&event.path) == Some(&*self.path);
        if !changes_children {
            return;
        }
        self.expected_cversion = self.expected_cversion.wrapping_add(1);
        let Some(entry) = self.name_format.parse(path::name(&event.path)) else { return };
        let key = self.key_of(&entry);
        if event.kind == WatchedEventKind::NodeDeleted {
            self.remove(&key);
        } else if self.insert(key) {
            self.insertions += 1;
        }
    }

    pub(super) fn has_missed_events(&self, server_cversion: i32) -> bool {
        server_cversion.wrapping_sub(self.expected_cversion) > 0
    }
}
