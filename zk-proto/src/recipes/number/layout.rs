//! The formats of numbers, which clients in other languages can read.

use bytes::Bytes;

/// The format of an [`AtomicNumber`](super::AtomicNumber)'s node. In each, empty data is zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NumberLayout {
    /// Eight bytes, big-endian, as Curator's `DistributedAtomicLong`. Ignores further bytes, as
    /// Curator does.
    #[default]
    CuratorLong,
    /// Four bytes, big-endian, as Curator's `DistributedAtomicInteger` and `SharedCount`, and
    /// kazoo's `Counter` with `support_curator`: −2³¹ to 2³¹ − 1. Ignores further bytes.
    CuratorInt,
    /// Decimal digits, as kazoo's `Counter` with an integer as its default. Floating-point counters
    /// are not supported.
    Decimal,
}

impl NumberLayout {
    /// Returns `None` if the data is not a number.
    pub(super) fn decode(self, data: &[u8]) -> Option<i64> {
        if data.is_empty() {
            return Some(0);
        }
        match self {
            Self::CuratorLong => data.first_chunk().map(|bytes| i64::from_be_bytes(*bytes)),
            Self::CuratorInt => data.first_chunk().map(|bytes| i64::from(i32::from_be_bytes(*bytes))),
            Self::Decimal => std::str::from_utf8(data).ok()?.parse().ok(),
        }
    }

    /// Returns `None` if `number` is out of range.
    pub(super) fn encode(self, number: i64) -> Option<Bytes> {
        match self {
            Self::CuratorLong => Some(Bytes::copy_from_slice(&number.to_be_bytes())),
            Self::CuratorInt => i32::try_from(number).ok().map(|number| Bytes::copy_from_slice(&number.to_be_bytes())),
            Self::Decimal => Some(number.to_string().into()),
        }
    }
}

#[cfg(test)]
mod tests;
