//! A small random number generator: the same seed gives the same numbers.
//!
//! It is xoshiro256++, which is fast and evenly distributed, but **not** cryptographic: an observer
//! of enough of its output can predict the rest. Use it for shuffling, jitter and unique names,
//! never for secrets.

/// A deterministic source of random numbers.
#[derive(Clone, Debug)]
pub(crate) struct Rng([u64; 4]);

impl Rng {
    /// Makes a generator from a seed. Any seed will do, all zeros included; different seeds give
    /// different streams.
    pub(crate) fn new(seed: [u8; 32]) -> Self {
        let mut state = [0; 4];
        let mut carry = 0_u64;
        for (word, bytes) in state.iter_mut().zip(seed.chunks_exact(8)) {
            let bytes = bytes.try_into().expect("chunks of 32 bytes by 8 are 8 bytes long");
            let mut input = carry.wrapping_add(u64::from_le_bytes(bytes));
            carry = split_mix(&mut input);
            *word = carry;
        }
        // The mixing is a bijection, so exactly one seed gives the all-zero state, in which xoshiro
        // would be stuck.
        if state == [0; 4] {
            state = [GOLDEN; 4];
        }
        let mut rng = Self(state);
        // So far, the seed's last word affects only the last word of the state. Discarding a few
        // outputs spreads it to all four.
        for _ in 0..8 {
            rng.next_u64();
        }
        rng
    }

    /// Returns 64 random bits.
    pub(crate) fn next_u64(&mut self) -> u64 {
        let [a, b, c, d] = &mut self.0;
        let result = a.wrapping_add(*d).rotate_left(23).wrapping_add(*a);
        let shifted = *b << 17;
        *c ^= *a;
        *d ^= *b;
        *b ^= *c;
        *a ^= *d;
        *c ^= shifted;
        *d = d.rotate_left(45);
        result
    }

    /// Returns a number below `n`, each equally likely; 0 when `n` is 0.
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        // Lemire's method: the high half of a product is the number, and the few low halves that
        // would favour some numbers are drawn again.
        loop {
            let product = u128::from(self.next_u64()) * u128::from(n);
            let low = product as u64;
            // `n.wrapping_neg() % n` is 2^64 mod n. It is below `n`, so the first test usually
            // saves the division, and always does if `n` is 0.
            if low >= n || low >= n.wrapping_neg() % n {
                return (product >> 64) as u64;
            }
        }
    }

    /// Returns a number from 0 inclusive to 1 exclusive.
    pub(crate) fn unit(&mut self) -> f64 {
        // 53 bits are what an f64 holds exactly; more could round up to 1.
        (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Puts the items into a random order, each order equally likely.
    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last as u64 + 1) as usize);
        }
    }

    /// Fills the buffer with random bytes.
    pub(crate) fn fill(&mut self, buffer: &mut [u8]) {
        for chunk in buffer.chunks_mut(8) {
            chunk.copy_from_slice(&self.next_u64().to_le_bytes()[..chunk.len()]);
        }
    }
}

/// 2^64 divided by the golden ratio: the step of splitmix64.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// Advances `state` and returns the next number of splitmix64. Distinct states give distinct
/// outputs. Public for the simulator and the tests.
#[inline]
pub const fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(GOLDEN);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests;
