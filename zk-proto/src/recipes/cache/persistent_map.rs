//! A sorted map. Its copies share the parts that have not changed since they were made.
//!
//! Most entries are in one sorted list, which is quick to fill and to search. Later changes are in
//! a persistent tree, whose entries override those of the list. So cloning the map and then
//! changing it does not copy the list. When the tree grows beyond a fraction of the list's length,
//! the two are merged into a new list.

use core::{cmp::Ordering, ops::Bound};
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

/// A tree with up to this many changes is never merged into the list.
const SMALL_TREE_LEN: usize = 256;

/// A larger tree is merged once it exceeds the list's length divided by this. That spreads the cost
/// of copying the list over many changes.
const ENTRIES_PER_CHANGE: usize = 32;

/// A sorted map from names or paths.
#[derive(Clone, Debug)]
pub(crate) struct PersistentMap<V> {
    list: Arc<Vec<(Arc<str>, V)>>,
    /// The changes since `list` was built. `None` marks an entry of `list` as removed.
    changes: RedBlackTreeMapSync<Arc<str>, Option<V>>,
    len: usize,
}

impl<V> Default for PersistentMap<V> {
    fn default() -> Self {
        Self { list: Arc::default(), changes: RedBlackTreeMapSync::new_sync(), len: 0 }
    }
}

impl<V> PersistentMap<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, key: &str) -> Option<&V> {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub(crate) fn contains_key(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn get_key_value(&self, key: &str) -> Option<(&Arc<str>, &V)> {
        match self.changes.get_key_value(key) {
            Some((key, value)) => value.as_ref().map(|value| (key, value)),
            None => self.get_from_list(key),
        }
    }

    fn get_from_list(&self, key: &str) -> Option<(&Arc<str>, &V)> {
        let index = self.list.binary_search_by(|(known, _)| (**known).cmp(key)).ok()?;
        self.list.get(index).map(|(key, value)| (key, value))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &V)> {
        self.range((Bound::Unbounded, Bound::Unbounded))
    }

    /// Returns the entries with keys between two bounds, in their order.
    pub(crate) fn range<'a, 'k>(
        &'a self,
        bounds: (Bound<&'k str>, Bound<&'k str>),
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a V)> {
        let count_keys = |is_before: &dyn Fn(&str) -> bool| self.list.partition_point(|(key, _)| is_before(key));
        let start = match bounds.0 {
            Bound::Included(first) => count_keys(&|key| key < first),
            Bound::Excluded(first) => count_keys(&|key| key <= first),
            Bound::Unbounded => 0,
        };
        let end = match bounds.1 {
            Bound::Included(last) => count_keys(&|key| key <= last),
            Bound::Excluded(last) => count_keys(&|key| key < last),
            Bound::Unbounded => self.list.len(),
        };
        let mut list = self.list.get(start..end).unwrap_or_default().iter().peekable();
        let mut changes = self.changes.range::<str, _>(bounds).peekable();
        // Merge the two sorted sequences. For equal keys the change wins, and removals are skipped.
        std::iter::from_fn(move || {
            loop {
                let order = match (list.peek(), changes.peek()) {
                    (Some((listed, _)), Some((changed, _))) => listed.cmp(changed),
                    (Some(_), None) => Ordering::Less,
                    (None, _) => Ordering::Greater,
                };
                if order == Ordering::Less {
                    return list.next().map(|(key, value)| (key, value));
                }
                if order == Ordering::Equal {
                    list.next();
                }
                // If no change is left here, both sequences are exhausted.
                if let (key, Some(value)) = changes.next()? {
                    return Some((key, value));
                }
            }
        })
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<V: Clone> PersistentMap<V> {
    pub(crate) fn insert(&mut self, key: Arc<str>, value: V) {
        // Fast path for keys in ascending order: append to the list, unless a clone shares it.
        if self.can_append(&key)
            && let Some(list) = Arc::get_mut(&mut self.list)
        {
            list.push((key, value));
            self.len += 1;
            return;
        }
        if !self.contains_key(&key) {
            self.len += 1;
        }
        self.changes.insert_mut(key, Some(value));
        self.merge_if_many_changes();
    }

    fn can_append(&self, key: &str) -> bool {
        // A change may already have this key, and would override the appended entry.
        if !self.changes.is_empty() {
            return false;
        }
        match self.list.last() {
            Some((last_key, _)) => **last_key < *key,
            None => true,
        }
    }

    /// Removes an entry. Returns whether there was one.
    pub(crate) fn remove(&mut self, key: &str) -> bool {
        if !self.contains_key(key) {
            return false;
        }
        self.len -= 1;
        match self.get_from_list(key).map(|(key, _)| key.clone()) {
            Some(key) => self.changes.insert_mut(key, None),
            None => _ = self.changes.remove_mut(key),
        }
        self.merge_if_many_changes();
        true
    }

    fn merge_if_many_changes(&mut self) {
        if self.changes.size() > SMALL_TREE_LEN.max(self.list.len() / ENTRIES_PER_CHANGE) {
            let mut list = Vec::with_capacity(self.len);
            list.extend(self.iter().map(|(key, value)| (key.clone(), value.clone())));
            self.list = Arc::new(list);
            self.changes = RedBlackTreeMapSync::new_sync();
        }
    }
}

impl<V: Clone> FromIterator<(Arc<str>, V)> for PersistentMap<V> {
    fn from_iter<I: IntoIterator<Item = (Arc<str>, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        entries.into_iter().for_each(|(key, value)| map.insert(key, value));
        map
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rng::Rng;

    fn assert_same(map: &PersistentMap<u64>, expected: &BTreeMap<Arc<str>, u64>) {
        assert_eq!(map.len(), expected.len());
        assert!(map.iter().eq(expected), "{map:?}\n{expected:?}");
        // Two arbitrary ranges that cover all three kinds of bound. Keys sort as text: "300" < "7".
        for bounds in [(Bound::Excluded("5"), Bound::Unbounded), (Bound::Included("300"), Bound::Excluded("7"))] {
            assert!(map.range(bounds).eq(expected.range::<str, _>(bounds)), "{bounds:?}: {map:?}");
        }
        // The test inserts keys below 1000, so the last 100 are always absent.
        for key in (0..1100).map(|key: u64| key.to_string()) {
            assert_eq!(map.get(&key), expected.get(&*key), "{key}");
        }
    }

    #[test]
    fn random_changes_match_a_btree_map_and_do_not_affect_copies() {
        for seed in 0..8 {
            let mut rng = Rng::new([seed as u8; 32]);
            // The runs also differ in the length of the initial list, from 0 to 700.
            let initial_len = seed * 100;
            let mut expected: BTreeMap<Arc<str>, u64> =
                (0..initial_len).map(|key| (key.to_string().into(), 0)).collect();
            let mut map: PersistentMap<u64> = expected.iter().map(|(key, value)| (key.clone(), *value)).collect();
            // About a thousand changes in all, enough to cause merges. Each step writes its own
            // number, so that a stale value shows.
            for step in 1..40 {
                let copy = map.clone();
                let before = expected.clone();
                for _ in 0..rng.below(50) {
                    let key: Arc<str> = rng.below(1000).to_string().into();
                    if rng.below(3) == 0 {
                        assert_eq!(map.remove(&key), expected.remove(&key).is_some());
                    } else {
                        map.insert(key.clone(), step);
                        expected.insert(key, step);
                    }
                }
                assert_same(&map, &expected);
                assert_same(&copy, &before);
            }
        }
    }

    #[test]
    fn changing_a_large_map_does_not_copy_its_list() {
        let mut map: PersistentMap<u64> = (0..50_000).map(|key| (format!("{key:05}").into(), key)).collect();
        let copy = map.clone();

        map.insert("00007".into(), 1);
        assert!(map.remove("00008"));

        // Two changes are too few for a merge, so both maps still share the list.
        assert!(Arc::ptr_eq(&map.list, &copy.list));
        assert_eq!((copy.len(), map.len()), (50_000, 49_999));
    }
}
