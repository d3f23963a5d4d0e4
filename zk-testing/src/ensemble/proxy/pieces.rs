//! The pieces in which a proxy forwards a stream. Receivers must not depend on them.

use std::{
    io::{self, Write},
    thread,
};

use super::Direction;
use crate::sim::Rng;

/// The largest random pieces: three in four are short, so less than most frames, and the fourth is
/// long.
const SMALL: usize = 48;
const LARGE: usize = 4096;

/// How a [`Proxy`](crate::ensemble::Proxy) divides the bytes that it forwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Pieces {
    /// As it has read them.
    #[default]
    AsTheyCome,
    /// Each byte alone.
    SingleBytes,
    /// With random lengths from this seed, for each connection and direction anew: mostly up to 48
    /// bytes, some up to 4096.
    Random(u64),
}

impl Pieces {
    pub(crate) fn cutter(self, connection: u64, direction: Direction) -> Cutter {
        let way = match direction {
            Direction::ToServer => 1,
            Direction::ToClient => 2,
            Direction::Both => 3,
        };
        let seed = if let Self::Random(seed) = self { Rng::new(seed).number() } else { 0 };
        Cutter { pieces: self, rng: Rng::new(seed ^ (connection << 2 | way)) }
    }
}

/// Divides one direction of one connection.
pub(crate) struct Cutter {
    pieces: Pieces,
    rng: Rng,
}

impl Cutter {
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
                let largest = if self.rng.once_in(4) { LARGE } else { SMALL };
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

    fn cut(pieces: Pieces, connection: u64, direction: Direction) -> Vec<usize> {
        let bytes: Vec<u8> = (0..=255).cycle().take(50_000).collect();
        let mut writes = Writes::default();
        pieces.cutter(connection, direction).write_all(&mut writes, &bytes).unwrap();
        assert_eq!(writes.bytes, bytes, "nothing is lost and the order stays");
        writes.lengths
    }

    #[test]
    fn streams_are_cut_as_told_and_repeatably() {
        assert_eq!(cut(Pieces::AsTheyCome, 1, Direction::ToServer), [50_000]);
        assert_eq!(cut(Pieces::SingleBytes, 1, Direction::ToServer), [1; 50_000]);

        let random = cut(Pieces::Random(7), 1, Direction::ToServer);
        assert_eq!(random, cut(Pieces::Random(7), 1, Direction::ToServer));
        for other in [
            cut(Pieces::Random(8), 1, Direction::ToServer),
            cut(Pieces::Random(7), 2, Direction::ToServer),
            cut(Pieces::Random(7), 1, Direction::ToClient),
        ] {
            assert_ne!(random, other);
        }
        let lengths = (1..=10).flat_map(|connection| cut(Pieces::Random(7), connection, Direction::ToClient));
        let (small, large): (Vec<usize>, Vec<usize>) = lengths.partition(|len| *len <= SMALL);
        assert!(small.contains(&1) && small.len() > large.len(), "{small:?} {large:?}");
        assert!(!large.is_empty() && large.iter().all(|len| *len <= LARGE), "{large:?}");
    }
}
