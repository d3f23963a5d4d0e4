//! The watches of all connections.
//!
//! As on real servers, there are two tables, also called lists. The data table has data, existence
//! and recursive watches; the child table has child watches. A non-recursive persistent watch is in
//! both. An entry maps a path and a connection to a set of [`WatchMode`]s. Versions differ:
//!
//! * 3.9 sends a connection one event per table, however many modes match.
//! * 3.8 keeps only the mode that was set last, and puts recursive watches into both tables.
//! * ClickHouse Keeper sends one event per matching mode.
//!
//! This module is the tables. `events` sends the events of changes, and handles requests that set
//! or remove watches.
//!
//! A `Slot` identifies a connection. A `FixedMap` is a `HashMap` with a deterministic hasher.

mod events;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use zk_proto::code::{EventType, WatcherType};

use super::{
    connections::Slot,
    options::Version,
    tree::{FixedMap, parent},
};

/// The mode of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchMode {
    /// Lasts until it fires. Set by `getData`, `exists` and `getChildren`.
    OneShot,
    /// Lasts until it is removed.
    Persistent,
    /// Lasts until it is removed, and covers all descendants.
    PersistentRecursive,
}

impl WatchMode {
    const ALL: [Self; 3] = [Self::OneShot, Self::Persistent, Self::PersistentRecursive];
}

/// A set of modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Modes(u8);

impl Modes {
    const EMPTY: Self = Self(0);

    fn of(mode: WatchMode) -> Self {
        Self(1 << mode as u8)
    }

    fn contains(self, mode: WatchMode) -> bool {
        self.0 & Self::of(mode).0 != 0
    }

    fn with(self, mode: WatchMode) -> Self {
        Self(self.0 | Self::of(mode).0)
    }

    fn without(self, mode: WatchMode) -> Self {
        Self(self.0 & !Self::of(mode).0)
    }
}

/// One of the two tables.
#[derive(Debug, Default)]
struct Table {
    by_path: FixedMap<Arc<str>, BTreeMap<Slot, Modes>>,
    by_connection: FixedMap<Slot, BTreeSet<Arc<str>>>,
    recursive_count: usize,
}

impl Table {
    fn modes(&self, path: &str, connection: Slot) -> Modes {
        self.by_path.get(path).and_then(|watchers| watchers.get(&connection)).copied().unwrap_or_default()
    }

    /// Returns the connections that watch `path` in this mode.
    fn watchers(&self, path: &str, mode: WatchMode) -> impl Iterator<Item = Slot> {
        let entries = self.by_path.get(path).into_iter().flatten();
        entries.filter(move |(_, modes)| modes.contains(mode)).map(|(connection, _)| *connection)
    }

    /// Replaces the modes of an entry. An empty set removes the entry.
    fn set_modes(&mut self, path: &str, connection: Slot, modes: Modes) {
        let before = self.modes(path, connection);
        self.recursive_count += usize::from(modes.contains(WatchMode::PersistentRecursive));
        self.recursive_count -= usize::from(before.contains(WatchMode::PersistentRecursive));
        if modes == Modes::EMPTY {
            self.forget(path, connection);
            return;
        }
        if before == Modes::EMPTY {
            // A new entry shares the path's allocation with other watchers, if there are any.
            let path: Arc<str> = self.by_path.get_key_value(path).map_or_else(|| path.into(), |(path, _)| path.clone());
            self.by_connection.entry(connection).or_default().insert(path.clone());
            self.by_path.entry(path).or_default().insert(connection, modes);
        } else if let Some(watchers) = self.by_path.get_mut(path) {
            watchers.insert(connection, modes);
        }
    }

    fn forget(&mut self, path: &str, connection: Slot) {
        if let Some(watchers) = self.by_path.get_mut(path) {
            watchers.remove(&connection);
            if watchers.is_empty() {
                self.by_path.remove(path);
            }
        }
        if let Some(paths) = self.by_connection.get_mut(&connection) {
            paths.remove(path);
            if paths.is_empty() {
                self.by_connection.remove(&connection);
            }
        }
    }

    fn forget_connection(&mut self, connection: Slot) {
        for path in self.by_connection.get(&connection).cloned().unwrap_or_default() {
            self.set_modes(&path, connection, Modes::EMPTY);
        }
    }

    /// As [`fire`](Self::fire), but returns each mode separately, with the watched path: recursive
    /// watches first, from the bottom up.
    fn fire_per_mode(&mut self, path: &str, event: EventType) -> Vec<(String, Slot)> {
        let mut matching = Vec::new();
        if event != EventType::NodeChildrenChanged {
            for watched in std::iter::successors(Some(path), |path| parent_path(path)) {
                matching.push((watched, WatchMode::PersistentRecursive));
            }
        }
        matching.push((path, WatchMode::OneShot));
        matching.push((path, WatchMode::Persistent));

        let mut reported = Vec::new();
        for (watched, mode) in matching {
            reported.extend(self.watchers(watched, mode).map(|connection| (watched.to_owned(), connection)));
        }
        // The one-shot watches are now used up.
        let watchers: Vec<Slot> = self.by_path.get(path).into_iter().flatten().map(|(slot, _)| *slot).collect();
        for connection in watchers {
            self.set_modes(path, connection, self.modes(path, connection).without(WatchMode::OneShot));
        }
        reported
    }

    /// Returns the connections that get an event for `path`, and removes the one-shot watches that
    /// fire.
    fn fire(&mut self, path: &str, event: EventType) -> BTreeSet<Slot> {
        let mut reported = BTreeSet::new();
        let mut used_up = Vec::new();
        for (connection, modes) in self.by_path.get(path).into_iter().flatten() {
            // A recursive watch never reports `NodeChildrenChanged`, although 3.8 keeps it in the
            // child table.
            let is_suppressed =
                *modes == Modes::of(WatchMode::PersistentRecursive) && event == EventType::NodeChildrenChanged;
            if !is_suppressed {
                reported.insert(*connection);
            }
            if modes.contains(WatchMode::OneShot) {
                used_up.push((*connection, modes.without(WatchMode::OneShot)));
            }
        }
        for (connection, modes) in used_up {
            self.set_modes(path, connection, modes);
        }
        if self.recursive_count > 0 && event != EventType::NodeChildrenChanged {
            for ancestor in std::iter::successors(parent_path(path), |path| parent_path(path)) {
                reported.extend(self.watchers(ancestor, WatchMode::PersistentRecursive));
            }
        }
        reported
    }
}

/// Returns the parent's path: `/` for `/a`, and `None` for the root.
fn parent_path(path: &str) -> Option<&str> {
    match parent(path)? {
        "" if path.len() > 1 => Some("/"),
        "" => None,
        parent => Some(parent),
    }
}

/// Names one of the two tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum List {
    Data,
    Children,
}

/// One watch of one connection.
pub(super) struct Watch {
    pub(super) connection: Slot,
    pub(super) path: Arc<str>,
    pub(super) list: List,
    pub(super) mode: WatchMode,
}

pub(super) struct Watches {
    version: Version,
    data: Table,
    children: Table,
}

impl Watches {
    pub(super) fn new(version: Version) -> Self {
        Self { version, data: Table::default(), children: Table::default() }
    }

    fn table(&mut self, list: List) -> &mut Table {
        match list {
            List::Data => &mut self.data,
            List::Children => &mut self.children,
        }
    }

    /// Sets a watch in one of the lists.
    pub(super) fn add(&mut self, list: List, path: &str, connection: Slot, mode: WatchMode) {
        let replaces_modes = self.version < Version::V3_9;
        let table = self.table(list);
        let modes = if replaces_modes { Modes::EMPTY } else { table.modes(path, connection) };
        table.set_modes(path, connection, modes.with(mode));
    }

    /// Sets a persistent watch in the lists that it belongs to.
    pub(super) fn add_persistent(&mut self, path: &str, connection: Slot, mode: WatchMode) {
        self.add(List::Data, path, connection, mode);
        if mode == WatchMode::Persistent || self.version < Version::V3_9 {
            self.add(List::Children, path, connection, mode);
        }
    }

    /// Returns whether a connection has such a watch.
    pub(super) fn contains(&self, path: &str, connection: Slot, kind: WatcherType) -> bool {
        if self.version < Version::V3_9 {
            // 3.8 finds the watches of any connection, but none on the empty path.
            let any = |table: &Table| !path.is_empty() && table.by_path.contains_key(path);
            return match kind {
                WatcherType::Children => any(&self.children),
                WatcherType::Data => any(&self.data),
                _ => any(&self.children) || any(&self.data),
            };
        }
        let has = |table: &Table, mode| table.modes(path, connection).contains(mode);
        match kind {
            WatcherType::Children => has(&self.children, WatchMode::OneShot),
            WatcherType::Data => has(&self.data, WatchMode::OneShot),
            WatcherType::Persistent => has(&self.data, WatchMode::Persistent),
            WatcherType::PersistentRecursive => has(&self.data, WatchMode::PersistentRecursive),
            _ => WatchMode::ALL.into_iter().any(|mode| has(&self.children, mode) || has(&self.data, mode)),
        }
    }

    /// Returns whether `checkWatches` fails internally in 3.8, which assumes that every non-empty
    /// path has a slash. So `a` always fails. `a/b` fails if the server searches its ancestors for
    /// recursive watches, and so reaches `a`.
    pub(super) fn fails_on(&self, path: &str, kind: WatcherType) -> bool {
        if path.is_empty() {
            return false;
        }
        if !path.contains('/') {
            return true;
        }
        let fails = |table: &Table| {
            let searches_ancestors = table.recursive_count > 0 && !table.by_path.contains_key(path);
            searches_ancestors && !path.starts_with('/')
        };
        match kind {
            WatcherType::Children => fails(&self.children),
            WatcherType::Data => fails(&self.data),
            _ => fails(&self.children) || fails(&self.data),
        }
    }

    /// Removes watches of a connection. Returns whether it had any.
    pub(super) fn remove(&mut self, path: &str, connection: Slot, kind: WatcherType) -> bool {
        let modes: &[WatchMode] = match kind {
            // In 3.9, these types remove only one-shot watches. In 3.8, they reach the last arm.
            WatcherType::Children | WatcherType::Data if self.version >= Version::V3_9 => &[WatchMode::OneShot],
            WatcherType::Persistent => &[WatchMode::Persistent],
            WatcherType::PersistentRecursive => &[WatchMode::PersistentRecursive],
            _ => &WatchMode::ALL,
        };
        let lists: &[List] = match kind {
            WatcherType::Children => &[List::Children],
            WatcherType::Data | WatcherType::PersistentRecursive => &[List::Data],
            _ => &[List::Children, List::Data],
        };
        let mut is_removed = false;
        for list in lists {
            let table = self.table(*list);
            let before = table.modes(path, connection);
            let after = modes.iter().fold(before, |left, mode| left.without(*mode));
            if after != before {
                table.set_modes(path, connection, after);
                is_removed = true;
            }
        }
        is_removed
    }

    /// Returns the connections that get an event, and removes the one-shot watches that fire.
    pub(super) fn fire(&mut self, list: List, path: &str, event: EventType) -> BTreeSet<Slot> {
        self.table(list).fire(path, event)
    }

    /// Returns the connections to which ClickHouse Keeper sends an event, with the path in each.
    pub(super) fn fire_per_mode(&mut self, list: List, path: &str, event: EventType) -> Vec<(String, Slot)> {
        self.table(list).fire_per_mode(path, event)
    }

    pub(super) fn forget_connection(&mut self, connection: Slot) {
        self.data.forget_connection(connection);
        self.children.forget_connection(connection);
    }

    /// Returns the number of entries in both lists.
    pub(super) fn len(&self) -> usize {
        [&self.data, &self.children].iter().flat_map(|table| table.by_connection.values()).map(BTreeSet::len).sum()
    }

    /// Returns the paths in the data list by connection, for the four-letter words.
    pub(super) fn data_by_connection(&self) -> BTreeMap<Slot, &BTreeSet<Arc<str>>> {
        self.data.by_connection.iter().map(|(connection, paths)| (*connection, paths)).collect()
    }

    /// Returns the connections in the data list by path.
    pub(super) fn data_by_path(&self) -> BTreeMap<&str, Vec<Slot>> {
        self.data.by_path.iter().map(|(path, watchers)| (&**path, watchers.keys().copied().collect())).collect()
    }

    /// Returns all watches.
    pub(super) fn all(&self) -> Vec<Watch> {
        let mut all = Vec::new();
        for (list, table) in [(List::Data, &self.data), (List::Children, &self.children)] {
            for (path, watchers) in &table.by_path {
                for (connection, modes) in watchers {
                    let modes = WatchMode::ALL.into_iter().filter(|mode| modes.contains(*mode));
                    all.extend(modes.map(|mode| Watch { connection: *connection, path: path.clone(), list, mode }));
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use EventType::{NodeChildrenChanged, NodeDataChanged};

    const ME: Slot = Slot(0);
    const OTHER: Slot = Slot(1);

    #[test]
    fn keeper_sends_an_event_for_each_mode_with_the_watched_path() {
        let mut watches = Watches::new(Version::Keeper26);
        watches.add_persistent("/a", ME, WatchMode::PersistentRecursive);
        watches.add_persistent("/a/b", ME, WatchMode::Persistent);
        watches.add(List::Data, "/a/b", ME, WatchMode::OneShot);
        let mut fire = |event| -> Vec<String> {
            watches.fire_per_mode(List::Data, "/a/b", event).into_iter().map(|(path, _)| path).collect()
        };

        assert_eq!(fire(NodeDataChanged), ["/a", "/a/b", "/a/b"]);
        assert_eq!(fire(NodeDataChanged), ["/a", "/a/b"]);
    }

    #[test]
    fn in_3_8_the_last_mode_wins_and_in_3_9_all_are_kept() {
        for (version, expected) in [(Version::V3_8, 1), (Version::V3_9, 3)] {
            let mut watches = Watches::new(version);
            watches.add_persistent("/a", ME, WatchMode::Persistent);
            watches.add(List::Data, "/a", ME, WatchMode::OneShot);

            // Of three changes, a one-shot watch reports one and a persistent watch all.
            let reported = (0..3).filter(|_| watches.fire(List::Data, "/a", NodeDataChanged).contains(&ME)).count();

            assert_eq!(reported, expected, "{version:?}");
            // The one-shot data watch has not affected the entry in the child table.
            assert_eq!(watches.fire(List::Children, "/a", NodeChildrenChanged), [ME].into(), "{version:?}");
        }
    }

    #[test]
    fn removal_by_type_removes_the_same_watches_as_the_emulated_release() {
        use WatcherType::{Any, Children, Data, Persistent, PersistentRecursive};
        struct Case {
            version: Version,
            kind: WatcherType,
            is_removed: bool,
            entries_left: usize,
        }
        // Each case begins with one persistent watch, which has an entry in both tables.
        let cases = [
            Case { version: Version::V3_9, kind: Children, is_removed: false, entries_left: 2 },
            Case { version: Version::V3_9, kind: Data, is_removed: false, entries_left: 2 },
            Case { version: Version::V3_9, kind: Persistent, is_removed: true, entries_left: 0 },
            Case { version: Version::V3_9, kind: PersistentRecursive, is_removed: false, entries_left: 2 },
            Case { version: Version::V3_8, kind: Children, is_removed: true, entries_left: 1 },
            Case { version: Version::V3_8, kind: Data, is_removed: true, entries_left: 1 },
            Case { version: Version::V3_8, kind: Any, is_removed: true, entries_left: 0 },
        ];
        for Case { version, kind, is_removed, entries_left } in cases {
            let mut watches = Watches::new(version);
            watches.add_persistent("/a", ME, WatchMode::Persistent);
            assert_eq!(watches.remove("/a", ME, kind), is_removed, "{kind:?} on {version:?}");
            assert_eq!(watches.len(), entries_left, "{kind:?} on {version:?}");
        }
    }

    #[test]
    fn the_search_of_3_8_fails_on_a_path_without_a_slash() {
        let mut watches = Watches::new(Version::V3_8);
        let fails = |watches: &Watches| ["a", "a/b", "/a", ""].map(|path| watches.fails_on(path, WatcherType::Any));
        assert_eq!(fails(&watches), [true, false, false, false]);

        // Any recursive watch makes the server search the ancestors of `a/b`.
        watches.add_persistent("/x", OTHER, WatchMode::PersistentRecursive);
        assert_eq!(fails(&watches), [true, true, false, false]);
        // A watch on `a/b` itself ends the search before that.
        watches.add_persistent("a/b", OTHER, WatchMode::Persistent);
        assert_eq!(fails(&watches), [true, false, false, false]);
    }

    #[test]
    fn the_search_of_3_8_finds_watches_of_all_connections_except_on_the_empty_path() {
        let mut watches = Watches::new(Version::V3_8);
        for path in ["/a", ""] {
            watches.add(List::Data, path, OTHER, WatchMode::OneShot);
        }

        assert!(watches.contains("/a", ME, WatcherType::Data));
        assert!(!watches.contains("", OTHER, WatcherType::Data));
    }
}
