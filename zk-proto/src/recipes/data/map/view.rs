//! The snapshots of a [`SharedMap`](super::SharedMap), and how each is built from the previous one.

use std::sync::Arc;

use crate::{
    Zxid,
    client::Error,
    recipes::{
        cache::{CacheView, CachedNode, Unreadable, persistent_map::PersistentMap},
        data::value::{CodecError, ValueCodec, reject_on_panic},
        nodes::{cleanup::child, revision::Revision},
    },
};

/// The entries of a [`SharedMap`](super::SharedMap) at one moment. Cheap to clone.
#[derive(Debug)]
pub struct SharedMapView<T> {
    state: Arc<MapState<T>>,
    /// Whether each entry with rejected data is an error, even if it has an older value.
    is_exact: bool,
}

/// Entries by their keys. Clones share the memory of unchanged entries.
type Entries<T> = PersistentMap<Arc<Slot<T>>>;

/// What a view has for a node with data.
#[derive(Debug)]
enum Slot<T> {
    Entry(MapEntry<T>),
    /// The codec has rejected the data, and there is no older value.
    Invalid {
        revision: Revision,
        why: CodecError,
    },
}

impl<T> Slot<T> {
    fn revision(&self) -> Revision {
        match self {
            Self::Entry(MapEntry { revision, .. }) | Self::Invalid { revision, .. } => *revision,
        }
    }
}

#[derive(Debug)]
struct MapState<T> {
    entries: Entries<T>,
    /// How often the entries have changed.
    changes: u64,
    /// By key.
    unreadable: Unreadable,
    root: Arc<str>,
    is_loaded: bool,
    is_stale: bool,
}

impl<T> Clone for SharedMapView<T> {
    fn clone(&self) -> Self {
        Self { state: self.state.clone(), is_exact: self.is_exact }
    }
}

impl<T> SharedMapView<T> {
    fn new(state: MapState<T>) -> Self {
        Self { state: Arc::new(state), is_exact: false }
    }

    pub(super) fn not_loaded(root: Arc<str>) -> Self {
        let (entries, unreadable) = Default::default();
        Self::new(MapState { entries, changes: 0, unreadable, root, is_loaded: false, is_stale: true })
    }

    /// Returns a copy that is marked as stale. It is the final view after the client has ended.
    pub(super) fn to_stale(&self) -> Self {
        let MapState { entries, unreadable, root, .. } = &*self.state;
        let (entries, unreadable, root) = (entries.clone(), unreadable.clone(), root.clone());
        Self::new(MapState { entries, unreadable, root, is_stale: true, ..*self.state })
    }

    pub(super) fn into_exact(self) -> Self {
        Self { is_exact: true, ..self }
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.state.is_loaded
    }

    /// Returns the view after a change of the cache. Decodes only nodes that have changed.
    ///
    /// `changed` contains the paths that may have changed since this view. If it is `None`, the
    /// entries are rebuilt from all nodes of the cache's `view`. `on_rejected` is called with the
    /// path of each node that the codec cannot decode.
    pub(super) fn updated<C: ValueCodec<Value = T>>(
        &self,
        view: &CacheView,
        changed: Option<&[Arc<str>]>,
        codec: &C,
        on_rejected: impl FnMut(&str, &CodecError),
    ) -> Self {
        let previous = &*self.state;
        let entries = if changed.is_some() { previous.entries.clone() } else { Entries::default() };
        let mut builder = EntriesBuilder { codec, on_rejected, previous, entries, has_changed: false };
        match changed {
            Some(paths) => paths.iter().for_each(|path| builder.update(path, view.last_known(path))),
            None => view.last_known_nodes().for_each(|(path, node)| builder.update(path, Some(node))),
        }
        // A rebuild does not visit deleted nodes, so only the number of entries reveals them.
        let has_changed = builder.has_changed || builder.entries.len() != previous.entries.len();
        let by_key = |(path, error): (&Arc<str>, &Error)| Some((key_of(&previous.root, path)?.into(), error.clone()));
        Self::new(MapState {
            entries: builder.entries,
            changes: previous.changes + u64::from(has_changed),
            unreadable: view.unreadable().iter().filter_map(by_key).collect(),
            root: previous.root.clone(),
            is_loaded: view.is_loaded(),
            is_stale: view.is_stale(),
        })
    }

    /// Returns the value of an entry, or `None` if there is no entry. If the codec has
    /// [rejected](MapEntry::rejected) newer data, this is the entry's last good value.
    ///
    /// # Errors
    ///
    /// * The error of the read, if the client cannot read the entry's node or one above it.
    /// * [`ErrorKind::NotAValue`](crate::client::ErrorKind::NotAValue) if the codec has rejected
    ///   the data, and the entry has no earlier value or the view is from
    ///   [`synced`](super::SharedMap::synced) or `caught_up`.
    pub fn get(&self, key: &str) -> Result<Option<&T>, Error> {
        Ok(self.entry(key)?.map(MapEntry::value))
    }

    /// Returns an entry.
    ///
    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub fn entry(&self, key: &str) -> Result<Option<&MapEntry<T>>, Error> {
        self.state.unreadable.check(key)?;
        self.state.entries.get(key).map(|entry| self.checked(key, entry)).transpose()
    }

    /// Returns all entries in the order of their keys, with the errors of [`get`](Self::get) in
    /// their places.
    pub fn entries(&self) -> impl Iterator<Item = (&str, Result<&MapEntry<T>, Error>)> {
        let entries = self.state.entries.iter().map(|(key, entry)| (&**key, &**entry));
        self.state.unreadable.merge(entries).map(|(key, entry)| (key, entry.and_then(|entry| self.checked(key, entry))))
    }

    /// Returns all values in the order of their keys, with the errors of [`get`](Self::get) in
    /// their places.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Result<&T, Error>)> {
        self.entries().map(|(key, entry)| (key, entry.map(MapEntry::value)))
    }

    fn checked<'a>(&self, key: &str, slot: &'a Slot<T>) -> Result<&'a MapEntry<T>, Error> {
        let why = match slot {
            Slot::Entry(MapEntry { rejected: Some(why), .. }) if self.is_exact => why,
            Slot::Entry(entry) => return Ok(entry),
            Slot::Invalid { why, .. } => why,
        };
        Err(Error::from(why.clone()).at("decode", &child(&self.state.root, key)))
    }

    /// Returns whether the view may be outdated, for example because there is no connection, the
    /// client has not read all nodes again since it reconnected, or the client may not read the
    /// root.
    pub fn is_stale(&self) -> bool {
        self.state.is_stale
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let one = &*self.state;
        let other = &*other.state;
        one.changes == other.changes
            && one.is_stale == other.is_stale
            && one.unreadable == other.unreadable
            && one.is_loaded == other.is_loaded
    }
}

/// An entry of a [`SharedMap`](super::SharedMap), as it was last read.
#[derive(Debug)]
pub struct MapEntry<T> {
    value: Arc<T>,
    /// The `Stat` fields that change when the node is written or recreated.
    revision: Revision,
    rejected: Option<CodecError>,
}

impl<T> MapEntry<T> {
    /// Returns the value, or the last one that the codec could read.
    pub fn value(&self) -> &T {
        &self.value
    }

    /// Returns the [`value`](Self::value) in an `Arc`.
    pub fn shared(&self) -> Arc<T> {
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
    codec: &'a C,
    on_rejected: F,
    previous: &'a MapState<C::Value>,
    entries: Entries<C::Value>,
    has_changed: bool,
}

impl<C: ValueCodec, F: FnMut(&str, &CodecError)> EntriesBuilder<'_, C, F> {
    /// Brings the entry for `path` up to date. `node` is `None` if the node was deleted.
    fn update(&mut self, path: &str, node: Option<&Arc<CachedNode>>) {
        let Some(key) = key_of(&self.previous.root, path) else { return };
        let (old_key, old_entry) = self.previous.entries.get_key_value(key).unzip();
        // A node without data is not an entry.
        let Some(node) = node.filter(|node| !node.data.is_empty()) else {
            if old_entry.is_some() {
                self.has_changed |= self.entries.remove(key);
            }
            return;
        };
        let entry = match old_entry {
            Some(old) if old.revision() == Revision::of(&node.stat) => old.clone(),
            _ => {
                self.has_changed = true;
                Arc::new(self.decode(path, node, old_entry.map(Arc::as_ref)))
            }
        };
        self.entries.insert(old_key.cloned().unwrap_or_else(|| key.into()), entry);
    }

    fn decode(&mut self, path: &str, node: &CachedNode, old: Option<&Slot<C::Value>>) -> Slot<C::Value> {
        let revision = Revision::of(&node.stat);
        let why = match reject_on_panic(|| self.codec.read(&node.data)) {
            Ok(value) => return Slot::Entry(MapEntry { value: Arc::new(value), revision, rejected: None }),
            Err(why) => why,
        };
        (self.on_rejected)(path, &why);
        match old {
            Some(Slot::Entry(old)) => Slot::Entry(MapEntry { value: old.shared(), revision, rejected: Some(why) }),
            Some(Slot::Invalid { .. }) | None => Slot::Invalid { revision, why },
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
