//! Caches the values that a recipe decodes from a [`ChildrenCache`], so that each state of a child
//! is decoded only once.

use std::sync::{Arc, Mutex, PoisonError};

use super::{CachedNode, ChildrenCache, ChildrenView};
use crate::recipes::support::persistent_map::PersistentMap;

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
    /// `decode` gets a child's name, its node, and the previous value for that name. It can reuse
    /// that value if the node is unchanged. If it returns `None`, the child is left out.
    pub(crate) fn values(
        &self,
        cache: &ChildrenCache,
        view: &ChildrenView,
        decode: impl Fn(&str, &CachedNode, Option<&T>) -> Option<T>,
    ) -> Values<T> {
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = latest.as_ref().map(|latest| &latest.values);
        // The names that differ from the previous view. `None` if there is no previous view, or
        // there were too many changes to remember; the map is then rebuilt from all children.
        let changed = latest.as_ref().and_then(|latest| cache.changes(&latest.view, view));
        let mut values = match (known, &changed) {
            (Some(known), Some(_)) => known.clone(),
            _ => Values::default(),
        };
        let mut update = |name: &str, node: Option<&Arc<CachedNode>>| {
            let former = known.and_then(|known| known.get_key_value(name));
            match node.and_then(|node| decode(name, node, former.map(|(_, value)| value))) {
                Some(value) => values.insert(former.map_or_else(|| name.into(), |(name, _)| name.clone()), value),
                None => _ = values.remove(name),
            }
        };
        match &changed {
            Some(names) => names.iter().for_each(|name| update(name, view.get(name))),
            None => view.iter().for_each(|(name, node)| update(name, Some(node))),
        }
        // A caller may pass an old view, which must not replace a newer one.
        if latest.as_ref().is_none_or(|latest| !latest.view.is_newer_than(view)) {
            *latest = Some(Latest { view: view.clone(), values: values.clone() });
        }
        values
    }
}
