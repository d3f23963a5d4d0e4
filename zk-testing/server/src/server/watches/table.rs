//! A watch table: which connections watch which paths, and in which modes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use zk_proto::code::EventType;

use super::WatchMode;
use crate::server::{
    connections::ConnectionSlot,
    tree::{DeterministicMap, parent},
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Modes(u8);

impl Modes {
    pub(super) const EMPTY: Self = Self(0);

    fn of(mode: WatchMode) -> Self {
        Self(1 << mode as u8)
    }

    pub(super) fn contains(self, mode: WatchMode) -> bool {
        self.0 & Self::of(mode).0 != 0
    }

    pub(super) fn with(self, mode: WatchMode) -> Self {
        Self(self.0 | Self::of(mode).0)
    }

    pub(super) fn without(self, mode: WatchMode) -> Self {
        Self(self.0 & !Self::of(mode).0)
    }
}

/// The data watches or the child watches of a server.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) by_path: DeterministicMap<Arc<str>, BTreeMap<ConnectionSlot, Modes>>,
    pub(super) by_connection: DeterministicMap<ConnectionSlot, BTreeSet<Arc<str>>>,
    /// The number of recursive watches. While it is 0, `fire` need not search a path's ancestors.
    pub(super) recursive_count: usize,
}

impl Table {
    pub(super) fn modes(&self, path: &str, connection: ConnectionSlot) -> Modes {
        self.by_path.get(path).and_then(|watchers| watchers.get(&connection)).copied().unwrap_or_default()
    }

    /// Returns the connections that watch `path` in this mode.
    fn watchers(&self, path: &str, mode: WatchMode) -> impl Iterator<Item = ConnectionSlot> {
        let entries = self.by_path.get(path).into_iter().flatten();
        entries.filter(move |(_, modes)| modes.contains(mode)).map(|(connection, _)| *connection)
    }

    /// Replaces the modes of an entry. An empty set removes the entry.
    pub(super) fn set_modes(&mut self, path: &str, connection: ConnectionSlot, modes: Modes) {
        let before = self.modes(path, connection);
        self.recursive_count += usize::from(modes.contains(WatchMode::PersistentRecursive));
        self.recursive_count -= usize::from(before.contains(WatchMode::PersistentRecursive));
        if modes == Modes::EMPTY {
            self.remove_entry(path, connection);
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

    fn remove_entry(&mut self, path: &str, connection: ConnectionSlot) {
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

    pub(super) fn forget_connection(&mut self, connection: ConnectionSlot) {
        for path in self.by_connection.get(&connection).cloned().unwrap_or_default() {
            self.set_modes(&path, connection, Modes::EMPTY);
        }
    }

    /// Returns the connections that get an event for `path`, and removes the one-shot watches that
    /// fire.
    pub(super) fn fire(&mut self, path: &str, event: EventType) -> BTreeSet<ConnectionSlot> {
        let mut recipients = BTreeSet::new();
        let mut used_up = Vec::new();
        for (connection, modes) in self.by_path.get(path).into_iter().flatten() {
            // A recursive watch never reports `NodeChildrenChanged`, although 3.8 keeps it in the
            // child table.
            let is_suppressed =
                *modes == Modes::of(WatchMode::PersistentRecursive) && event == EventType::NodeChildrenChanged;
            if !is_suppressed {
                recipients.insert(*connection);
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
                recipients.extend(self.watchers(ancestor, WatchMode::PersistentRecursive));
            }
        }
        recipients
    }

    /// As [`fire`](Self::fire), for ClickHouse Keeper 26, which sends one event per matching watch.
    /// Returns the watched path and the connection of each. Recursive watches come first, from
    /// `path` up to the root.
    pub(super) fn fire_per_mode(&mut self, path: &str, event: EventType) -> Vec<(String, ConnectionSlot)> {
        let mut matching = Vec::new();
        if event != EventType::NodeChildrenChanged {
            for watched in std::iter::successors(Some(path), |path| parent_path(path)) {
                matching.push((watched, WatchMode::PersistentRecursive));
            }
        }
        matching.push((path, WatchMode::OneShot));
        matching.push((path, WatchMode::Persistent));

        let mut recipients = Vec::new();
        for (watched, mode) in matching {
            recipients.extend(self.watchers(watched, mode).map(|connection| (watched.to_owned(), connection)));
        }
        // The one-shot watches are now used up. Entries without one stay as they are.
        let watchers: Vec<ConnectionSlot> =
            self.by_path.get(path).into_iter().flatten().map(|(slot, _)| *slot).collect();
        for connection in watchers {
            self.set_modes(path, connection, self.modes(path, connection).without(WatchMode::OneShot));
        }
        recipients
    }
}

/// Returns the parent's path: `/` for `/a`, and `None` for the root.
fn parent_path(path: &str) -> Option<&str> {
    // `parent` returns the text before the last slash, which is empty for both `/a` and `/`.
    match parent(path)? {
        "" if path.len() > 1 => Some("/"),
        "" => None,
        parent => Some(parent),
    }
}
