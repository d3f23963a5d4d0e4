//! Snapshots of a `SharedMap`, each built from the previous one and the changed nodes.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    Zxid,
    client::Error,
    recipes::{
        cache::{CacheView, CachedNode},
        support::{persistent_map::PersistentMap, revision::Revision},
        value::{CodecError, ValueCodec},
    },
};

/// The entries of a [`SharedMap`](super::SharedMap) at one moment. Cheap to clone.
#[derive(Debug)]
pub struct SharedMapView<T>(Arc<MapState<T>>);

/// Entries by their keys. Clones share the memory of unchanged entries.
type Entries<T> = PersistentMap<Arc<MapEntry<T>>>;

#[derive(Debug)]
struct MapState<T> {
    entries: Entries<T>,
    /// How often the entries have changed.
    changes: u64,
    errors: BTreeMap<Arc<str>, Error>,
    is_stale: bool,
}

/// An entry of a [`SharedMap`](super::SharedMap), as it was last read.
#[derive(Debug)]
pub struct MapEntry<T> {
    value: Option<Arc<T>>,
    /// The `Stat` fields that change when the node is written or recreated.
    revision: Revision,
    rejected: Option<CodecError>,
}

impl<T> Clone for SharedMapView<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> SharedMapView<T> {
    pub(super) fn empty() -> Self {
        Self(Arc::new(MapState { entries: Entries::default(), changes: 0, errors: BTreeMap::new(), is_stale: true }))
    }

    /// Returns a copy that is marked as stale. It is the final view after the client has ended.
    pub(super) fn to_stale(&self) -> Self {
        let MapState { entries, changes, errors, .. } = &*self.0;
        let entries = entries.clone();
        let errors = errors.clone();
        Self(Arc::new(MapState { entries, changes: *changes, errors, is_stale: true }))
    }

    /// Returns the view after a change of the cache. Decodes only nodes that have changed.
    ///
    /// `changed` contains the paths that may have changed since this view. If it is `None`, the
    /// entries are rebuilt from all nodes of the cache's `view`. `on_rejected` is called with the
    /// path of each node that the codec cannot decode.
    pub(super) fn updated<C: ValueCodec<Value = T>>(
        &self,
        root: &str,
        view: &CacheView,
        changed: Option<&[Arc<str>]>,
        codec: &C,
        on_rejected: impl Fn(&str),
    ) -> Self {
        let previous = &self.0.entries;
        let entries = if changed.is_some() { previous.clone() } else { Entries::default() };
        let mut builder = EntriesBuilder { root, codec, on_rejected, previous, entries, has_changed: false };
        match changed {
            Some(paths) => paths.iter().for_each(|path| builder.update(path, view.get(path))),
            None => view.iter().for_each(|(path, node)| builder.update(path, Some(node))),
        }
        // A rebuild does not visit deleted nodes, so only the number of entries reveals them.
        let has_changed = builder.has_changed || builder.entries.len() != previous.len();
        let changes = self.0.changes + u64::from(has_changed);
        Self(Arc::new(MapState {
            entries: builder.entries,
            changes,
            errors: view.errors().clone(),
            is_stale: view.is_stale(),
        }))
    }

    /// Returns the value of an entry, or the last one that the codec could read. `None` when there
    /// is no entry, or the codec could not read it yet.
    pub fn get(&self, key: &str) -> Option<&T> {
        self.entry(key)?.value()
    }

    /// Returns an entry.
    pub fn entry(&self, key: &str) -> Option<&MapEntry<T>> {
        self.0.entries.get(key).map(|entry| &**entry)
    }

    /// Returns all entries with their keys, in the order of the keys. Includes entries without a
    /// value.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &MapEntry<T>)> {
        self.0.entries.iter().map(|(key, entry)| (&**key, &**entry))
    }

    /// Returns all values with their keys, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        self.entries().filter_map(|(key, entry)| Some((key, entry.value()?)))
    }

    /// Returns the keys of all entries with data that the codec could not read, with the errors.
    /// Such an entry keeps its last value, if it had one.
    pub fn rejected(&self) -> impl Iterator<Item = (&str, &CodecError)> {
        self.entries().filter_map(|(key, entry)| Some((key, entry.rejected()?)))
    }

    /// Returns the paths of nodes that the client may not read, with the errors. The view contains
    /// the last known state of such a node, or nothing.
    pub fn errors(&self) -> &BTreeMap<Arc<str>, Error> {
        &self.0.errors
    }

    /// Returns whether the view may be outdated, for example because there is no connection, the
    /// client has not read all nodes again since it reconnected, or the client may not read the
    /// root.
    pub fn is_stale(&self) -> bool {
        self.0.is_stale
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let one = &*self.0;
        let other = &*other.0;
        one.changes == other.changes && one.is_stale == other.is_stale && one.errors == other.errors
    }
}

impl<T> MapEntry<T> {
    /// Returns the value, or the last one that the codec could read. `None` when it could not read
    /// any yet.
    pub fn value(&self) -> Option<&T> {
        self.value.as_deref()
    }

    /// Returns the [`value`](Self::value) in an `Arc`.
    pub fn shared(&self) -> Option<Arc<T>> {
        self.value.clone()
    }

    /// Returns why the codec could not read the node's data. The value is an older one then.
    pub fn rejected(&self) -> Option<&CodecError> {
        self.rejected.as_ref()
    }

    /// Returns the zxid that last set the node's data.
    pub fn set_by(&self) -> Zxid {
        self.revision.set_by()
    }

    pub(super) fn revision(&self) -> Revision {
        self.revision
    }
}

/// Builds the entries of the next view.
struct EntriesBuilder<'a, C: ValueCodec, F> {
    root: &'a str,
    codec: &'a C,
    on_rejected: F,
    previous: &'a Entries<C::Value>,
    entries: Entries<C::Value>,
    has_changed: bool,
}

impl<C: ValueCodec, F: Fn(&str)> EntriesBuilder<'_, C, F> {
    /// Brings the entry for `path` up to date. `node` is `None` if the node was deleted.
    fn update(&mut self, path: &str, node: Option<&Arc<CachedNode>>) {
        let Some(key) = key_of(self.root, path) else { return };
        let (old_key, old_entry) = self.previous.get_key_value(key).unzip();
        // A node without data is not an entry.
        let Some(node) = node.filter(|node| !node.data.is_empty()) else {
            if old_entry.is_some() {
                self.has_changed |= self.entries.remove(key);
            }
            return;
        };
        let entry = match old_entry {
            Some(old) if old.revision == Revision::of(&node.stat) => old.clone(),
            _ => {
                self.has_changed = true;
                let last_value = old_entry.and_then(|old| old.value.clone());
                Arc::new(self.decode(path, node, last_value))
            }
        };
        self.entries.insert(old_key.cloned().unwrap_or_else(|| key.into()), entry);
    }

    fn decode(&self, path: &str, node: &CachedNode, last_value: Option<Arc<C::Value>>) -> MapEntry<C::Value> {
        let revision = Revision::of(&node.stat);
        match self.codec.read(&node.data) {
            Ok(value) => MapEntry { value: Some(Arc::new(value)), revision, rejected: None },
            Err(error) => {
                (self.on_rejected)(path);
                MapEntry { value: last_value, revision, rejected: Some(error) }
            }
        }
    }
}

/// Returns the key of a node below the root.
fn key_of<'a>(root: &str, path: &'a str) -> Option<&'a str> {
    let root = if root == "/" { "" } else { root };
    path.strip_prefix(root)?.strip_prefix('/').filter(|key| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_path_below_the_root() {
        struct Case<'a> {
            root: &'a str,
            path: &'a str,
            expected: Option<&'a str>,
        }
        let cases = [
            Case { root: "/app", path: "/app", expected: None },
            Case { root: "/app", path: "/app/a", expected: Some("a") },
            Case { root: "/app", path: "/app/a/b", expected: Some("a/b") },
            Case { root: "/app", path: "/apple/a", expected: None },
            Case { root: "/", path: "/", expected: None },
            Case { root: "/", path: "/a/b", expected: Some("a/b") },
        ];
        for Case { root, path, expected } in cases {
            assert_eq!(key_of(root, path), expected, "{path} from {root}");
        }
    }
}
