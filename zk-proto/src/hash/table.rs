//! A compact hash table of `u32` ids, with open addressing and linear probing.
//!
//! The caller stores the keys that the ids refer to, and compares them only if the hashes are
//! equal. A slot takes eight bytes, and the maximum load factor is 4/5.
//!
//! Chaining would halve the memory, but each lookup would miss the processor's cache.

use alloc::vec::Vec;

pub(crate) struct Table {
    /// The length is zero or a power of two.
    slots: Vec<Slot>,
    len: usize,
}

#[derive(Clone, Copy)]
struct Slot {
    hash: u32,
    /// [`NONE`] if the slot is free.
    id: u32,
}

const NONE: u32 = u32::MAX;

const EMPTY: Slot = Slot { hash: 0, id: NONE };

/// The size of the first allocation. A table of at most this size does not shrink.
const MIN_SLOTS: usize = 64;

impl Table {
    pub(crate) const fn new() -> Self {
        Self { slots: Vec::new(), len: 0 }
    }

    /// Returns the id with this hash for which `is_match` returns true.
    pub(crate) fn find(&self, hash: u32, is_match: impl Fn(u32) -> bool) -> Option<u32> {
        if self.len == 0 {
            return None;
        }
        let mut index = self.ideal_index(hash);
        loop {
            match self.slots[index] {
                Slot { id: NONE, .. } => return None,
                slot if slot.hash == hash && is_match(slot.id) => return Some(slot.id),
                _ => index = self.next_index(index),
            }
        }
    }

    /// Adds an id. It must not be in the table yet.
    pub(crate) fn add(&mut self, hash: u32, id: u32) {
        if (self.len + 1) * 5 > self.slots.len() * 4 {
            self.resize((self.slots.len() * 2).max(MIN_SLOTS));
        }
        self.put(Slot { hash, id });
        self.len += 1;
    }

    /// Removes an id. It must be in the table.
    pub(crate) fn remove(&mut self, hash: u32, id: u32) {
        let mut hole = self.ideal_index(hash);
        while self.slots[hole].id != id {
            hole = self.next_index(hole);
        }
        // A search stops at the first free slot, so fill the hole with a later entry, which leaves
        // a new hole. An entry may move only if a search for it passes the hole.
        let mut index = self.next_index(hole);
        while self.slots[index].id != NONE {
            let ideal_index = self.ideal_index(self.slots[index].hash);
            let search_passes_hole = self.distance(ideal_index, index) >= self.distance(hole, index);
            if search_passes_hole {
                self.slots[hole] = self.slots[index];
                hole = index;
            }
            index = self.next_index(index);
        }
        self.slots[hole] = EMPTY;
        self.len -= 1;
        // Shrink a table that is less than 1/8 full. It is then still less than half full.
        if self.slots.len() > MIN_SLOTS && self.len < self.slots.len() / 8 {
            self.resize(self.slots.len() / 4);
        }
    }

    fn resize(&mut self, count: usize) {
        let slots = core::mem::replace(&mut self.slots, alloc::vec![EMPTY; count]);
        slots.into_iter().filter(|slot| slot.id != NONE).for_each(|slot| self.put(slot));
    }

    fn put(&mut self, slot: Slot) {
        let mut index = self.ideal_index(slot.hash);
        while self.slots[index].id != NONE {
            index = self.next_index(index);
        }
        self.slots[index] = slot;
    }

    /// Returns the slot at which probing for this hash starts.
    fn ideal_index(&self, hash: u32) -> usize {
        hash as usize & (self.slots.len() - 1)
    }

    fn next_index(&self, index: usize) -> usize {
        (index + 1) & (self.slots.len() - 1)
    }

    /// Returns the number of steps from one slot to another, wrapping around.
    fn distance(&self, from: usize, to: usize) -> usize {
        to.wrapping_sub(from) & (self.slots.len() - 1)
    }
}

#[cfg(test)]
mod tests {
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
}
