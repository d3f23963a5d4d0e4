//! Tests of `Table`, a hash table of `u32` ids with linear probing. The caller stores the keys, so
//! it passes in each hash, and gives `find` a closure that recognizes the right id.

extern crate std;

use std::collections::BTreeMap;

use super::*;
use crate::rng::Rng;

/// Adds and removes ids whose hashes collide, and compares the table with a `BTreeMap`.
#[test]
fn ids_are_found_until_they_are_removed() {
    for seed in 0..50 {
        let mut rng = Rng::new([seed; 32]);
        let mut table = Table::new();
        let mut model = BTreeMap::new();
        for step in 0..2_000 {
            let id = rng.below(200) as u32;
            // Three ids share each hash. Subtracting 20 moves some to the table's last slots,
            // so that probing wraps around. The factor varies the gaps between hashes.
            let hash = (id / 3).wrapping_sub(20).wrapping_mul(1 + u32::from(seed) % 3);
            // Remove the id if it is present. Otherwise add it, with a probability that falls
            // from 1 to 1/2 during the run.
            if model.remove(&id).is_some() {
                table.remove(hash, id);
            } else if rng.below(4000) > step {
                table.add(hash, id);
                model.insert(id, hash);
            }
            for (id, hash) in &model {
                assert_eq!(table.find(*hash, |found| found == *id), Some(*id), "seed {seed}, step {step}");
            }
            assert_eq!(table.find(hash, |found| found == id).is_some(), model.contains_key(&id));
        }
    }
}

#[test]
fn the_table_shrinks_when_most_ids_are_removed() {
    let mut table = Table::new();
    (0..10_000).for_each(|id| table.add(id, id));
    // The first power of two that holds them at a load factor of 4/5.
    assert!(table.slots.len() <= 16_384);

    (0..9_990).for_each(|id| table.remove(id, id));

    // The table shrinks while it is less than 1/8 full, so ten ids keep at most 128 slots.
    assert!(table.slots.len() <= 2 * MIN_SLOTS, "{}", table.slots.len());
    assert!((9_990..10_000).all(|id| table.find(id, |_| true) == Some(id)));
}

#[test]
fn probe_sequences_are_short() {
    let mut table = Table::new();
    let mut rng = Rng::new([1; 32]);
    (0..1_000).for_each(|id| table.add(rng.below(1 << 32) as u32, id));

    let taken = table.slots.iter().enumerate().filter(|(_, slot)| slot.id != NONE);
    let steps: usize = taken.map(|(index, slot)| table.distance(table.ideal_index(slot.hash), index)).sum();

    // A loose bound: in a half-full table, linear probing averages half a step per id.
    assert!(steps < 2_000, "{steps} steps for 1,000 ids");
}
