//! Reproducible randomness.

use zk_proto::internal::split_mix;

/// A source of random numbers: first the bytes of a fuzzer's input, if any, and then SplitMix64.
#[derive(Clone, Debug)]
pub(crate) struct Rng {
    /// Whether `input` comes from a fuzzer. If so, a test run starts no further step once `input`
    /// is used up. The step in progress finishes with pseudo-random numbers.
    pub(crate) is_fuzzed: bool,
    input: Vec<u8>,
    /// How many bytes of `input` were used.
    used: usize,
    state: u64,
}

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { is_fuzzed: false, input: Vec::new(), used: 0, state: seed }
    }

    /// Creates a generator that takes its numbers from `bytes` until they are used up.
    pub(crate) fn from_input(bytes: &[u8]) -> Self {
        // Seed the generator with a hash of the input, so that the input determines the whole run.
        let state = bytes.iter().fold(bytes.len() as u64, |state, byte| state.rotate_left(8) ^ u64::from(*byte));
        Self { is_fuzzed: true, input: bytes.to_vec(), used: 0, state }
    }

    pub(crate) fn left(&self) -> usize {
        self.input.len() - self.used
    }

    /// Returns a number below `n`. Panics if `n` is 0.
    pub(crate) fn below(&mut self, n: usize) -> usize {
        // A small range uses up less of the fuzzer's input.
        let byte_count = if n <= 1 << 8 { 1 } else { 3 };
        match self.input[self.used..].split_at_checked(byte_count) {
            Some((bytes, _)) => {
                self.used += byte_count;
                bytes.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)) % n
            }
            None => (split_mix(&mut self.state) % n as u64) as usize,
        }
    }

    pub(crate) fn once_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    pub(crate) fn choose<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Returns a seed for a session's own generator. Uses none of the fuzzer's input.
    pub(crate) fn seed(&mut self) -> [u8; 32] {
        let mut seed = [0; 32];
        seed.iter_mut().for_each(|byte| *byte = (split_mix(&mut self.state) % 256) as u8);
        seed
    }
}
