//! Caches the values that a recipe decodes from a [`ChildrenCache`], so that each state of a child
//! is decoded only once.

use std::sync::{Arc, Mutex, PoisonError};

use super::{CachedNode, ChildrenCache, ChildrenView};
use crate::{client::Error, recipes::cache::persistent_map::PersistentMap};

/// Decoded values, sorted by node name. Clones share the unchanged entries.
pub(crate) type Values<T> = PersistentMap<T>;

/// The values of the latest view of a cache. For the next view, only the changed nodes are decoded.
#[derive(Debug)]
pub(crate) struct Decoded<T>(Mutex<Option<Latest<T>>>);

#[derive(Debug)]
struct Latest<T> {
    view: ChildrenView,
    values: Values<T>,
}

impl<T> Default for Decoded<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> Decoded<T> {
    /// Returns the values of a view.
    ///
    /// `decode` gets a child's name, its node or error, and the previous value for that name. If it
    /// returns `None`, the child is left out.
    ///
    /// If the cache cannot tell which children have changed, `decode` is called for all of them.
    /// For an unchanged child, it may return the previous value.
    pub(crate) fn values(
        &self,
        cache: &ChildrenCache,
        view: &ChildrenView,
        decode: impl Fn(&str, Result<&Arc<CachedNode>, Error>, Option<&T>) -> Option<T>,
    ) -> Values<T> {
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = latest.as_ref().map(|latest| &latest.values);
        // Returns a child's entry for the new map. Reuses the previous map's key, if there is one.
        let decode_entry = |name: &str, node: Result<&Arc<CachedNode>, Error>| -> Option<(Arc<str>, T)> {
            match previous.and_then(|previous| previous.get_key_value(name)) {
                Some((key, old_value)) => decode(name, node, Some(old_value)).map(|value| (key.clone(), value)),
                None => decode(name, node, None).map(|value| (name.into(), value)),
            }
        };

        let changed_names = latest.as_ref().and_then(|latest| cache.changes(&latest.view, view));
        let values = if let (Some(previous), Some(changed_names)) = (previous, &changed_names) {
            let mut updated = previous.clone();
            for name in changed_names {
                match view.get(name).transpose().and_then(|node| decode_entry(name, node)) {
                    Some((key, value)) => updated.insert(key, value),
                    None => _ = updated.remove(name),
                }
            }
            updated
        } else {
            // No view is stored, `view` is older than it, or the cache has forgotten the changes.
            let mut rebuilt = Values::<T>::default();
            for (name, node) in view.iter() {
                if let Some((key, value)) = decode_entry(name, node) {
                    rebuilt.insert(key, value);
                }
            }
            rebuilt
        };

        // A caller may pass an older view than the stored one. Keep the newer one then.
        let is_view_outdated = latest.as_ref().is_some_and(|latest| latest.view.is_newer_than(view));
        if !is_view_outdated {
            *latest = Some(Latest { view: view.clone(), values: values.clone() });
        }
        values
    }
}
