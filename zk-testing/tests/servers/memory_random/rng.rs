//! Random choices from a seed.

use zk_testing::sim;

/// Reproducible random numbers, with the choices that these tests make.
pub(crate) struct Rng(sim::Rng);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(sim::Rng::new(seed))
    }

    /// Returns a number below `limit`, or 0.
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.0.below(limit)
    }

    /// Returns true `percent` times out of a hundred.
    pub(crate) fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    /// Returns one of the items, of which there must be some.
    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    /// Returns one of the items, each with the probability of its weight.
    pub(crate) fn weighted<T: Clone>(&mut self, items: &[(usize, T)]) -> T {
        let mut position = self.below(items.iter().map(|(weight, _)| weight).sum());
        for (weight, item) in items {
            if position < *weight {
                return item.clone();
            }
            position -= weight;
        }
        unreachable!("the position is below the sum of the weights")
    }
}
