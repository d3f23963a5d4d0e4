use super::*;

#[test]
fn a_slot_is_used_again_under_another_key() {
    let mut slots = Slots::new();
    let old = slots.insert('a');
    slots.remove(old);

    let new = slots.insert('b');

    assert_eq!(old.index, new.index);
    assert_eq!(slots.get(old), None);
    assert_eq!(slots.get_mut(new), Some(&mut 'b'));
}

#[test]
fn a_large_table_releases_its_memory_and_its_old_keys_find_nothing() {
    let mut slots = Slots::new();
    let old_keys: Vec<Key> = (0..5_000).map(|n| slots.insert(n)).collect();

    old_keys.iter().for_each(|key| assert!(slots.remove(*key).is_some()));
    let new_key = slots.insert(-1);

    assert!(slots.slots.capacity() < KEPT_SLOTS);
    assert!(old_keys.iter().all(|key| slots.get(*key).is_none()));
    assert_eq!(slots.values_mut().count(), 1);
    assert_eq!(slots.get(new_key), Some(&-1));
}
