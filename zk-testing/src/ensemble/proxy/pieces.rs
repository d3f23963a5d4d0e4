//! Splits the stream that a proxy forwards into small writes, to test that receivers handle partial
//! frames.

use std::{
    io::{self, Write},
    thread,
};

use super::Direction;
use crate::Rng;

/// Three in four random pieces have at most this many bytes, which is less than most frames.
const MAX_SMALL_PIECE: usize = 48;
/// The maximum length of the other random pieces.
const MAX_LARGE_PIECE: usize = 4096;

/// How a [`Proxy`](crate::ensemble::Proxy) divides the bytes that it forwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Pieces {
    /// Unsplit: one write for each read.
    #[default]
    AsTheyCome,
    /// One write for each byte.
    SingleBytes,
    /// Writes of random length, from this seed: mostly up to 48 bytes, some up to 4096. Each
    /// connection and direction gets its own sequence of lengths.
    Random(u64),
}

impl Pieces {
    /// Returns a splitter whose seed is distinct for each connection and direction.
    pub(crate) fn splitter(self, connection: u64, direction: Direction) -> Splitter {
        let direction_bits = match direction {
            Direction::ToServer => 1,
            Direction::ToClient => 2,
            Direction::Both => 3,
        };
        // Scramble the seed first. Otherwise the XOR below would make nearby seeds share sequences.
        let seed = if let Self::Random(seed) = self { Rng::new(seed).number() } else { 0 };
        Splitter { pieces: self, rng: Rng::new(seed ^ (connection << 2 | direction_bits)) }
    }
}

/// Divides one direction of one connection.
pub(crate) struct Splitter {
    pieces: Pieces,
    rng: Rng,
}

impl Splitter {
    pub(crate) fn write_all(&mut self, to: &mut impl Write, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (piece, rest) = bytes.split_at(self.next_len(bytes.len()));
            to.write_all(piece)?;
            if !rest.is_empty() {
                // Gives the receiver the chance to read this piece before the next one arrives.
                thread::yield_now();
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Returns the length of the next piece, at least one byte and at most `available`.
    fn next_len(&mut self, available: usize) -> usize {
        match self.pieces {
            Pieces::AsTheyCome => available,
            Pieces::SingleBytes => 1,
            Pieces::Random(_) => {
                let largest = if self.rng.once_in(4) { MAX_LARGE_PIECE } else { MAX_SMALL_PIECE };
                self.rng.between(1, largest).min(available)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records each write.
    #[derive(Default)]
    struct Writes {
        lengths: Vec<usize>,
        bytes: Vec<u8>,
    }

    impl Write for Writes {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.lengths.push(bytes.len());
            self.bytes.extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn piece_lengths(pieces: Pieces, connection: u64, direction: Direction) -> Vec<usize> {
        let bytes: Vec<u8> = (0..=255).cycle().take(50_000).collect();
        let mut writes = Writes::default();
        pieces.splitter(connection, direction).write_all(&mut writes, &bytes).unwrap();
        assert_eq!(writes.bytes, bytes, "nothing is lost and the order stays");
        writes.lengths
    }

    #[test]
    fn piece_lengths_follow_the_setting_and_the_seed() {
        assert_eq!(piece_lengths(Pieces::AsTheyCome, 1, Direction::ToServer), [50_000]);
        assert_eq!(piece_lengths(Pieces::SingleBytes, 1, Direction::ToServer), [1; 50_000]);

        let random = piece_lengths(Pieces::Random(7), 1, Direction::ToServer);
        assert_eq!(random, piece_lengths(Pieces::Random(7), 1, Direction::ToServer));
        for other in [
            piece_lengths(Pieces::Random(8), 1, Direction::ToServer),
            piece_lengths(Pieces::Random(7), 2, Direction::ToServer),
            piece_lengths(Pieces::Random(7), 1, Direction::ToClient),
        ] {
            assert_ne!(random, other);
        }
        let lengths = (1..=10).flat_map(|connection| piece_lengths(Pieces::Random(7), connection, Direction::ToClient));
        let (small, large): (Vec<usize>, Vec<usize>) = lengths.partition(|len| *len <= MAX_SMALL_PIECE);
        assert!(small.contains(&1) && small.len() > large.len(), "{small:?} {large:?}");
        assert!(!large.is_empty() && large.iter().all(|len| *len <= MAX_LARGE_PIECE), "{large:?}");
    }
}
