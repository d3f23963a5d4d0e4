//! The bytes that a `Machine` wants to write to a link.

use alloc::collections::VecDeque;
use core::fmt;

use bytes::{Buf, Bytes};

/// Bytes to write to a link. Small requests are one chunk, and a large payload is a chunk of its
/// own.
///
/// `Debug` does not show them, because passwords are among them.
#[derive(Clone, Default)]
pub struct Transmit {
    /// The current chunk, which is empty only if `rest` is too. A single chunk needs no allocation.
    first: Bytes,
    /// An `Option`, because `None` is cheaper to measure and to drop than an empty queue.
    rest: Option<VecDeque<Bytes>>,
    /// An optional hint that the machine had nothing more to send, so that the caller can skip
    /// another `poll_transmit`.
    #[cfg(feature = "client")]
    pub(crate) is_last: bool,
}

impl Transmit {
    #[inline]
    pub(crate) fn push(&mut self, chunk: Bytes) {
        if chunk.is_empty() {
            return;
        }
        if self.first.is_empty() {
            self.first = chunk;
        } else {
            self.rest.get_or_insert_default().push_back(chunk);
        }
    }
}

impl fmt::Debug for Transmit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Transmit({} bytes)", self.remaining())
    }
}

impl From<Bytes> for Transmit {
    fn from(bytes: Bytes) -> Self {
        Self { first: bytes, ..Self::default() }
    }
}

impl Buf for Transmit {
    #[inline]
    fn remaining(&self) -> usize {
        self.first.len() + self.rest.as_ref().map_or(0, |rest| rest.iter().map(Bytes::len).sum())
    }

    #[inline]
    fn chunk(&self) -> &[u8] {
        &self.first
    }

    #[cfg(feature = "std")]
    fn chunks_vectored<'a>(&'a self, slices: &mut [std::io::IoSlice<'a>]) -> usize {
        let rest = self.rest.iter().flatten();
        let chunks = core::iter::once(&self.first).chain(rest).filter(|chunk| !chunk.is_empty());
        let mut count = 0;
        for (slice, chunk) in slices.iter_mut().zip(chunks) {
            *slice = std::io::IoSlice::new(chunk);
            count += 1;
        }
        count
    }

    #[inline]
    fn advance(&mut self, mut count: usize) {
        while count >= self.first.len() {
            count -= self.first.len();
            match self.rest.as_mut().and_then(VecDeque::pop_front) {
                Some(next) => self.first = next,
                None => {
                    self.first = Bytes::new();
                    assert!(count == 0, "advanced past the end of a transmit");
                    return;
                }
            }
        }
        self.first.advance(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transmit_reads_as_its_chunks_in_order() {
        let mut transmit = Transmit::default();
        for chunk in ["", "ab", "", "c", "def"] {
            transmit.push(Bytes::from_static(chunk.as_bytes()));
        }
        assert_eq!(transmit.remaining(), 6);
        transmit.advance(1);
        assert_eq!(transmit.chunk(), b"b");
        transmit.advance(2);
        assert_eq!(transmit.chunk(), b"def");
        transmit.advance(3);
        assert!(!transmit.has_remaining() && transmit.chunk().is_empty());
    }
}
