//! A keyed hash function and a compact hash table, for looking up paths without the standard
//! library. The key comes from the session's random seed.
//!
//! The standard `HashMap` would not do even where it exists: its own random seed would break the
//! guarantee that the same calls give the same outputs. No code iterates over this table. For
//! watches, a B-tree would take twice the memory and nearly twice the instructions. Requests need
//! no map, because replies come in order.

mod table;

pub(crate) use table::Table;

/// The secret key for SipHash-1-3, the hash function of the standard library's `HashMap`. Hashes
/// cannot be predicted without it.
///
/// Any client that may create nodes can choose the paths that are watched or cached. With a known
/// hash function, it could choose paths with equal hashes, and every lookup would search through
/// all of them.
#[derive(Clone, Copy)]
pub(crate) struct HashKey(u64, u64);

impl HashKey {
    pub(crate) const fn new(words: [u64; 2]) -> Self {
        Self(words[0], words[1])
    }

    pub(crate) fn hash(self, bytes: &[u8]) -> u64 {
        // SipHash's initialization constants.
        let mut state = Sip([
            self.0 ^ 0x736f_6d65_7073_6575,
            self.1 ^ 0x646f_7261_6e64_6f6d,
            self.0 ^ 0x6c79_6765_6e65_7261,
            self.1 ^ 0x7465_6462_7974_6573,
        ]);
        let (words, rest) = bytes.as_chunks();
        for word in words {
            state.write_word(u64::from_le_bytes(*word));
        }
        // The remaining bytes, and the length modulo 256 in the highest byte.
        let rest = rest.iter().rev().fold(0, |rest, byte| rest << 8 | u64::from(*byte));
        state.write_word((bytes.len() as u64) << 56 | rest);
        state.finish()
    }
}

/// SipHash's four state words. SipHash-1-3 runs one round per input word, and three to finish.
struct Sip([u64; 4]);

impl Sip {
    fn write_word(&mut self, word: u64) {
        self.0[3] ^= word;
        self.round();
        self.0[0] ^= word;
    }

    fn finish(mut self) -> u64 {
        self.0[2] ^= 0xFF;
        (0..3).for_each(|_| self.round());
        self.0.into_iter().fold(0, |hash, word| hash ^ word)
    }

    fn round(&mut self) {
        let [a, b, c, d] = &mut self.0;
        *a = a.wrapping_add(*b);
        *b = b.rotate_left(13) ^ *a;
        *a = a.rotate_left(32);
        *c = c.wrapping_add(*d);
        *d = d.rotate_left(16) ^ *c;
        *a = a.wrapping_add(*d);
        *d = d.rotate_left(21) ^ *a;
        *c = c.wrapping_add(*b);
        *b = b.rotate_left(17) ^ *c;
        *c = c.rotate_left(32);
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use core::hash::Hasher;
    use std::{collections::BTreeSet, hash::DefaultHasher};

    use super::*;

    #[test]
    fn hashes_match_the_standard_library() {
        // Any distinct bytes will do.
        let bytes: [u8; 100] = core::array::from_fn(|index| (index * 37) as u8);
        for length in 0..=bytes.len() {
            // `DefaultHasher::new` is SipHash-1-3 with a key of zero.
            let mut std_hasher = DefaultHasher::new();
            std_hasher.write(&bytes[..length]);
            assert_eq!(HashKey::new([0, 0]).hash(&bytes[..length]), std_hasher.finish(), "of {length} bytes");
        }
    }

    #[test]
    fn every_bit_of_the_key_counts() {
        let keys = (0..64).flat_map(|bit| [[1 << bit, 0], [0, 1 << bit]]).chain([[0, 0]]);
        let hashes: BTreeSet<u64> = keys.map(|words| HashKey::new(words).hash(b"/a")).collect();
        // The 128 keys with one bit set, and the zero key, all give different hashes.
        assert_eq!(hashes.len(), 129);
    }
}
