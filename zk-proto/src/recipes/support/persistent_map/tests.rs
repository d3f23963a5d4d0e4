//! Tests `PersistentMap`, a sorted map that is cheap to clone. It is *persistent* as a data
//! structure: changing a map leaves its earlier copies intact.
//!
//! Copies share one sorted `list` of entries. Each records its later changes in a small tree, and
//! merges them into a new list only when there are hundreds.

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
        let mut expected: BTreeMap<Arc<str>, u64> = (0..initial_len).map(|key| (key.to_string().into(), 0)).collect();
        let mut map: PersistentMap<u64> = expected.iter().map(|(key, value)| (key.clone(), *value)).collect();
        // About a thousand changes in all, enough to cause merges. Each step writes its own number,
        // so that a stale value shows.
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
