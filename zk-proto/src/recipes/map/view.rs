//! Views of a map: its entries at one moment, and the background task that decodes them.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    Zxid,
    client::{Background, Error},
    recipes::{
        cache::{CacheView, CachedNode, TreeCache},
        support::{
            futures::first,
            observable::{Publisher, Status},
            persistent_map::PersistentMap,
            report::Report,
            revision::Revision,
        },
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

    /// Returns the view after a change of the cache, and whether it differs from this one. Decodes
    /// only nodes that have changed.
    ///
    /// `changed` contains the paths that may have changed since this view. If it is `None`, the
    /// entries are rebuilt from all nodes of the cache's `view`. `on_rejected` is called with the
    /// path of each node that the codec cannot decode.
    pub(super) fn next<C: ValueCodec<Value = T>>(
        &self,
        root: &str,
        view: &CacheView,
        changed: Option<&[Arc<str>]>,
        codec: &C,
        on_rejected: impl Fn(&str),
    ) -> (Self, bool) {
        let known = &self.0.entries;
        let mut entries = if changed.is_some() { known.clone() } else { Entries::default() };
        let mut is_changed = false;
        // Brings the entry for `path` up to date. `node` is `None` if the node was deleted.
        let mut update_entry = |path: &str, node: Option<&Arc<CachedNode>>| {
            let Some(key) = key_of(root, path) else { return };
            let known = known.get_key_value(key);
            // A node without data is not an entry.
            let Some(node) = node.filter(|node| !node.data.is_empty()) else {
                is_changed |= known.is_some() && entries.remove(key);
                return;
            };
            let revision = Revision::of(&node.stat);
            let decode = |last_value: Option<Arc<T>>| {
                let decoded = codec.read(&node.data);
                if decoded.is_err() {
                    on_rejected(path);
                }
                Arc::new(MapEntry::from_decoded(last_value, revision, decoded))
            };
            let (key, entry) = match known {
                Some((key, unchanged)) if unchanged.revision == revision => (key.clone(), unchanged.clone()),
                Some((key, outdated)) => {
                    is_changed = true;
                    (key.clone(), decode(outdated.value.clone()))
                }
                None => {
                    is_changed = true;
                    (Arc::from(key), decode(None))
                }
            };
            entries.insert(key, entry);
        };
        match changed {
            Some(paths) => paths.iter().for_each(|path| update_entry(path, view.get(path))),
            None => view.iter().for_each(|(path, node)| update_entry(path, Some(node))),
        }
        // A rebuild does not visit deleted nodes, so only the number of entries reveals them.
        is_changed |= entries.len() != known.len();
        let changes = self.0.changes + u64::from(is_changed);
        let next =
            Self(Arc::new(MapState { entries, changes, errors: view.errors().clone(), is_stale: view.is_stale() }));
        let is_new = !next.is_same_as(self);
        (next, is_new)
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

    /// Returns whether the view may be outdated: there is no connection, the client has not read
    /// all nodes again since it reconnected, or the client may not read the root.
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
    /// Builds an entry from `read`, the result of decoding new data. Keeps the `last` value if
    /// decoding has failed.
    fn from_decoded(last: Option<Arc<T>>, revision: Revision, read: Result<T, CodecError>) -> Self {
        match read {
            Ok(value) => Self { value: Some(Arc::new(value)), revision, rejected: None },
            Err(why) => Self { value: last, revision, rejected: Some(why) },
        }
    }

    /// Returns the value, or the last one that the codec could read. `None` when it could not read
    /// any yet.
    pub fn value(&self) -> Option<&T> {
        self.value.as_deref()
    }

    /// Returns the value for shared ownership.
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

/// Returns the key of a node below the root.
fn key_of<'a>(root: &str, path: &'a str) -> Option<&'a str> {
    let root = if root == "/" { "" } else { root };
    path.strip_prefix(root)?.strip_prefix('/').filter(|key| !key.is_empty())
}

/// State shared by the handles and the background task.
#[derive(Debug)]
pub(super) struct Published<T> {
    pub(super) observed: SharedMapView<T>,
    pub(super) is_initialized: bool,
}

impl<T> Default for Published<T> {
    fn default() -> Self {
        Self { observed: SharedMapView::empty(), is_initialized: false }
    }
}

impl<T> Status for Published<T> {
    fn end(&mut self) {
        self.observed = self.observed.to_stale();
    }
}

/// The map's background task. Decodes changed nodes and publishes new views until all handles were
/// dropped or the client has ended. The task owns the cache, which keeps the session open, so it
/// has to end when the last handle is dropped.
pub(super) async fn follow<C: ValueCodec>(
    client: Background,
    cache: TreeCache,
    codec: Arc<C>,
    published: Publisher<Published<C::Value>>,
) {
    let mut view = cache.snapshot();
    let mut before: Option<Arc<CacheView>> = None;
    loop {
        // Clone the view, so that the codec runs without holding the mutex of `published`.
        let known = published.with(|published| published.observed.clone());
        let changed = before.and_then(|before| cache.changes(&before, &view));
        let on_rejected = |path: &str| Report::ValueRejected.emit(&client, path);
        let (next, has_changed) = known.next(cache.path(), &view, changed.as_deref(), &*codec, on_rejected);
        // Returning true wakes the callers that wait for a new view.
        published.update(|published| {
            let is_new = has_changed || published.is_initialized != view.is_initialized();
            if is_new {
                published.observed = next;
                published.is_initialized = view.is_initialized();
            }
            is_new
        });
        first! {
            // The last handle was dropped.
            () = published.unwanted() => return,
            newer = cache.changed(&view) => match newer {
                Ok(newer) => before = Some(std::mem::replace(&mut view, newer)),
                // The client has ended.
                Err(_) => return,
            },
        }
    }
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
