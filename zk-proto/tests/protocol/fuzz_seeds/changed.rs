//! Seeds with a few random changes: a little fuzzing without a fuzzer.

use std::env;

/// Returns the number in `ZK_TEST_ROTATION`, or zero. The nightly run sets it to the day.
pub(crate) fn rotation() -> u64 {
    env::var("ZK_TEST_ROTATION").map_or(0, |number| number.parse().expect("ZK_TEST_ROTATION is a number"))
}

/// A random generator, SplitMix64.
pub(crate) struct Changes(pub(crate) u64);

impl Changes {
    /// Returns a number below a limit, which is not zero.
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % limit as u64).expect("it is below the limit")
    }

    /// Makes up to four changes: to a byte, to a bit, to the end, or by repeating a piece.
    pub(crate) fn change(&mut self, data: &mut Vec<u8>) {
        for _ in 0..=self.below(4) {
            if data.is_empty() {
                return;
            }
            let at = self.below(data.len());
            match self.below(5) {
                0 => data[at] = [0, 1, 0x7f, 0x80, 0xff][self.below(5)],
                1 => data[at] = self.below(256).to_le_bytes()[0],
                2 => data[at] ^= 1 << self.below(8),
                3 => data.truncate(at),
                _ => data.extend_from_within(at..),
            }
        }
    }
}
