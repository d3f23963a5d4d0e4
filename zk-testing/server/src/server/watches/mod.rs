//! The watches of all connections.
//!
//! As on real servers, there are two tables. The data table has data, existence and recursive
//! watches; the child table has child watches. A non-recursive persistent watch is in both. A
//! [`WatchList`] selects a table. An entry maps a path and a connection to a set of [`WatchMode`]s.
//! Versions differ:
//!
//! * 3.9 sends a connection one event per table, however many modes match.
//! * 3.8 keeps only the mode that was set last, and puts recursive watches into both tables.
//! * ClickHouse Keeper 26 sends one event per matching mode.
//!
//! The submodule `events` sends watch events, and handles requests that set or remove watches.

mod events;
mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use zk_proto::code::{EventType, WatcherType};

use super::{WatchList, connections::ConnectionSlot, options::Version};
use table::{Modes, Table};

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

/// One watch of one connection.
pub(super) struct Watch {
    pub(super) connection: ConnectionSlot,
    pub(super) path: Arc<str>,
    pub(super) list: WatchList,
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

    fn table(&mut self, list: WatchList) -> &mut Table {
        match list {
            WatchList::Data => &mut self.data,
            WatchList::Children => &mut self.children,
        }
    }

    pub(super) fn add(&mut self, list: WatchList, path: &str, connection: ConnectionSlot, mode: WatchMode) {
        let replaces_modes = self.version < Version::V3_9;
        let table = self.table(list);
        let modes = if replaces_modes { Modes::EMPTY } else { table.modes(path, connection) };
        table.set_modes(path, connection, modes.with(mode));
    }

    pub(super) fn add_persistent(&mut self, path: &str, connection: ConnectionSlot, mode: WatchMode) {
        self.add(WatchList::Data, path, connection, mode);
        if mode == WatchMode::Persistent || self.version < Version::V3_9 {
            self.add(WatchList::Children, path, connection, mode);
        }
    }

    /// Answers `checkWatches`: returns whether `path` has a watch of this kind.
    pub(super) fn contains(&self, path: &str, connection: ConnectionSlot, kind: WatcherType) -> bool {
        if self.version < Version::V3_9 {
            // 3.8 ignores which connection has set the watch, and never finds one on the path "".
            let is_watched_in = |table: &Table| !path.is_empty() && table.by_path.contains_key(path);
            return match kind {
                WatcherType::Children => is_watched_in(&self.children),
                WatcherType::Data => is_watched_in(&self.data),
                _ => is_watched_in(&self.children) || is_watched_in(&self.data),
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

    /// Returns whether `checkWatches` throws an exception in ZooKeeper 3.8.
    ///
    /// That server assumes that every non-empty path contains a slash, so it always fails on `a`.
    /// It fails on `a/b` only if it goes on to the parent, `a`. It does so if the table has some
    /// recursive watch, and no watch on `a/b` itself.
    pub(super) fn check_fails_before_3_9(&self, path: &str, kind: WatcherType) -> bool {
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
    ///
    /// In 3.9, the kinds `Data` and `Children` match only one-shot watches. In 3.8, they match any
    /// mode in their table.
    pub(super) fn remove(&mut self, path: &str, connection: ConnectionSlot, kind: WatcherType) -> bool {
        let modes: &[WatchMode] = match kind {
            WatcherType::Children | WatcherType::Data if self.version < Version::V3_9 => &WatchMode::ALL,
            WatcherType::Children | WatcherType::Data => &[WatchMode::OneShot],
            WatcherType::Persistent => &[WatchMode::Persistent],
            WatcherType::PersistentRecursive => &[WatchMode::PersistentRecursive],
            _ => &WatchMode::ALL,
        };
        let lists: &[WatchList] = match kind {
            WatcherType::Children => &[WatchList::Children],
            WatcherType::Data | WatcherType::PersistentRecursive => &[WatchList::Data],
            _ => &[WatchList::Children, WatchList::Data],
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
    pub(super) fn fire(&mut self, list: WatchList, path: &str, event: EventType) -> BTreeSet<ConnectionSlot> {
        self.table(list).fire(path, event)
    }

    /// Like [`fire`](Self::fire), for ClickHouse Keeper 26. Returns the path and the recipient of
    /// each event. The path is the watched one, which for a recursive watch may be an ancestor of
    /// `path`.
    pub(super) fn fire_per_mode(
        &mut self,
        list: WatchList,
        path: &str,
        event: EventType,
    ) -> Vec<(String, ConnectionSlot)> {
        self.table(list).fire_per_mode(path, event)
    }

    pub(super) fn forget_connection(&mut self, connection: ConnectionSlot) {
        self.data.forget_connection(connection);
        self.children.forget_connection(connection);
    }

    /// Returns the number of entries in both tables.
    pub(super) fn len(&self) -> usize {
        [&self.data, &self.children].iter().flat_map(|table| table.by_connection.values()).map(BTreeSet::len).sum()
    }

    /// Returns the paths in the data table by connection, for the four-letter words.
    pub(super) fn data_by_connection(&self) -> BTreeMap<ConnectionSlot, &BTreeSet<Arc<str>>> {
        self.data.by_connection.iter().map(|(connection, paths)| (*connection, paths)).collect()
    }

    /// Returns the connections in the data table by path.
    pub(super) fn data_by_path(&self) -> BTreeMap<&str, Vec<ConnectionSlot>> {
        self.data.by_path.iter().map(|(path, watchers)| (&**path, watchers.keys().copied().collect())).collect()
    }

    pub(super) fn all(&self) -> Vec<Watch> {
        let mut all = Vec::new();
        for (list, table) in [(WatchList::Data, &self.data), (WatchList::Children, &self.children)] {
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

    const ME: ConnectionSlot = ConnectionSlot(0);
    const OTHER: ConnectionSlot = ConnectionSlot(1);

    #[test]
    fn keeper_sends_an_event_for_each_mode_with_the_watched_path() {
        let mut watches = Watches::new(Version::Keeper26);
        watches.add_persistent("/a", ME, WatchMode::PersistentRecursive);
        watches.add_persistent("/a/b", ME, WatchMode::Persistent);
        watches.add(WatchList::Data, "/a/b", ME, WatchMode::OneShot);
        let mut fire = |event| -> Vec<String> {
            watches.fire_per_mode(WatchList::Data, "/a/b", event).into_iter().map(|(path, _)| path).collect()
        };

        assert_eq!(fire(NodeDataChanged), ["/a", "/a/b", "/a/b"]);
        // The first change has used up the one-shot watch.
        assert_eq!(fire(NodeDataChanged), ["/a", "/a/b"]);
    }

    #[test]
    fn in_3_8_the_last_mode_wins_and_in_3_9_all_are_kept() {
        for (version, expected) in [(Version::V3_8, 1), (Version::V3_9, 3)] {
            let mut watches = Watches::new(version);
            watches.add_persistent("/a", ME, WatchMode::Persistent);
            watches.add(WatchList::Data, "/a", ME, WatchMode::OneShot);

            // Of three changes, a one-shot watch reports one and a persistent watch all.
            let reported =
                (0..3).filter(|_| watches.fire(WatchList::Data, "/a", NodeDataChanged).contains(&ME)).count();

            assert_eq!(reported, expected, "{version:?}");
            // The one-shot data watch has not affected the entry in the child table.
            assert_eq!(watches.fire(WatchList::Children, "/a", NodeChildrenChanged), [ME].into(), "{version:?}");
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
    fn check_watches_in_3_8_fails_on_a_path_without_a_slash() {
        let mut watches = Watches::new(Version::V3_8);
        let failing_paths = |watches: &Watches| -> Vec<&'static str> {
            let paths = ["a", "a/b", "/a", ""];
            paths.into_iter().filter(|path| watches.check_fails_before_3_9(path, WatcherType::Any)).collect()
        };
        assert_eq!(failing_paths(&watches), ["a"]);

        // Any recursive watch makes the server search the ancestors of `a/b`.
        watches.add_persistent("/x", OTHER, WatchMode::PersistentRecursive);
        assert_eq!(failing_paths(&watches), ["a", "a/b"]);
        // A watch on `a/b` itself ends the search before it reaches `a`.
        watches.add_persistent("a/b", OTHER, WatchMode::Persistent);
        assert_eq!(failing_paths(&watches), ["a"]);
    }

    #[test]
    fn check_watches_in_3_8_finds_watches_of_all_connections_except_on_the_empty_path() {
        let mut watches = Watches::new(Version::V3_8);
        for path in ["/a", ""] {
            watches.add(WatchList::Data, path, OTHER, WatchMode::OneShot);
        }

        assert!(watches.contains("/a", ME, WatcherType::Data));
        assert!(!watches.contains("", OTHER, WatcherType::Data));
    }
}
