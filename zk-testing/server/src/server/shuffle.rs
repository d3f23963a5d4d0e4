//! Orders lists that have no defined order on real servers.

use super::options::Order;
use crate::rng::Rng;

pub(super) struct Shuffle {
    order: Order,
    rng: Rng,
}

impl Shuffle {
    pub(super) fn new(order: Order, seed: u64) -> Self {
        Self { order, rng: Rng::new(seed) }
    }

    /// Puts sorted items into the chosen order.
    pub(super) fn apply<T>(&mut self, items: &mut [T]) {
        match self.order {
            Order::Sorted => {}
            Order::Shuffled => {
                // The Fisher-Yates shuffle, in which an item may keep its place.
                for end in (1..items.len()).rev() {
                    items.swap(end, self.rng.below(end + 1));
                }
            }
            Order::Unsorted => {
                // Sattolo's algorithm, which moves every item. The length is the seed, so the same
                // list always gets the same order.
                let mut rng = Rng::new(items.len() as u64);
                for end in (1..items.len()).rev() {
                    items.swap(end, rng.below(end));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorted_stays_sorted() {
        let mut items = [1, 2, 3];
        Shuffle::new(Order::Sorted, 1).apply(&mut items);
        assert_eq!(items, [1, 2, 3]);
    }

    #[test]
    fn the_seed_decides_the_order_and_nothing_is_lost() {
        let shuffled = |seed| {
            let mut items: Vec<u32> = (0..100).collect();
            Shuffle::new(Order::Shuffled, seed).apply(&mut items);
            items
        };

        assert_eq!(shuffled(1), shuffled(1));
        assert_ne!(shuffled(1), shuffled(2));
        let mut sorted = shuffled(1);
        sorted.sort_unstable();
        assert_eq!(sorted, (0..100).collect::<Vec<_>>());
    }
}
