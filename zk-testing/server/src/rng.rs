//! Reproducible random numbers.

use std::time::Duration;

/// A random number generator that gives the same numbers for the same seed: SplitMix64.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns any 64-bit number.
    pub fn number(&mut self) -> u64 {
        zk_proto::internal::split_mix(&mut self.0)
    }

    /// Returns a number below `n`, or 0 if `n` is 0.
    pub fn below(&mut self, n: usize) -> usize {
        usize::try_from(self.number() % n.max(1) as u64).expect("it is below a usize")
    }

    /// Returns a number from `least` to `most`, both included.
    pub fn between(&mut self, least: usize, most: usize) -> usize {
        least + self.below(most.saturating_sub(least) + 1)
    }

    /// Returns true once in `n` times.
    pub fn once_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    /// Returns a number of bytes to add to a node's data: mostly none, seldom up to 1 MB.
    #[doc(hidden)]
    pub fn rare_size(&mut self) -> usize {
        match self.below(2_000) {
            0 => 1_000_000,
            1..=10 => self.between(4_000, 100_000),
            _ => 0,
        }
    }

    /// Returns one of the items.
    ///
    /// # Panics
    ///
    /// When `items` is empty.
    pub fn choose<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Returns a duration from `least` to `most`, to the microsecond.
    pub fn duration(&mut self, least: Duration, most: Duration) -> Duration {
        let span = u64::try_from(most.saturating_sub(least).as_micros()).unwrap_or(u64::MAX);
        least + Duration::from_micros(self.number() % (span.saturating_add(1)).max(1))
    }

    /// Returns a duration from `least` to `most` milliseconds.
    pub fn millis(&mut self, least: u64, most: u64) -> Duration {
        self.duration(Duration::from_millis(least), Duration::from_millis(most))
    }

    /// Returns a seed for another generator.
    pub fn seed(&mut self) -> [u8; 32] {
        let mut seed = [0; 32];
        for part in seed.as_chunks_mut().0 {
            *part = self.number().to_be_bytes();
        }
        seed
    }

    /// Splits off an independent generator, so that draws from one do not change those from the
    /// other.
    pub fn fork(&mut self) -> Self {
        Self(self.number())
    }
}
