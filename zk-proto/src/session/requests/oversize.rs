//! Handles two problems of large replies.
//!
//! **Too large.** Servers do not limit their replies, so one above `Limits::receive_frame_bytes`
//! violates no protocol rule. The session discards it as it arrives, fails the request that its
//! header names, and keeps the link. No other message may be that large.
//!
//! **Too slow.** The session leaves a server that is silent for too long. If every byte restarted
//! that timeout, a trickle could keep a useless connection open for ever. So a frame is counted in
//! *parts*, and only a complete part restarts the timeout.

use bytes::{Buf, BytesMut};

use crate::{record::ReplyHeader, session::stats::SessionStats, wire::Jute};

const MIN_PART_BYTES: usize = 16 << 10;

/// Parts grow with the frame, so that it can restart the timeout only about this often.
const MAX_PARTS: usize = 256;

/// A length field above this means that the peer does not speak ZooKeeper. The first four bytes of
/// text or of a TLS record give such values.
pub(in crate::session) const MAX_PLAUSIBLE_BYTES: usize = 1 << 28;

/// The size of a frame's length field and a reply's header.
pub(in crate::session) const HEAD_BYTES: usize = 4 + ReplyHeader::MIN_BYTES;

/// A reply that is being thrown away.
#[derive(Debug)]
pub(in crate::session) struct Skipping {
    /// The size of the whole frame with its length field.
    pub(in crate::session) bytes: usize,
    /// The number of bytes that have not arrived yet.
    pub(in crate::session) left: usize,
}

impl Skipping {
    /// Discards the frame's bytes in `input`. Returns how many parts have arrived so far.
    pub(in crate::session) fn skip(&mut self, input: &mut BytesMut, stats: &mut SessionStats) -> usize {
        let count = self.left.min(input.len());
        if count == input.len() {
            // Unlike `advance`, this keeps the buffer's full capacity.
            input.clear();
        } else {
            input.advance(count);
        }
        self.left -= count;
        stats.bytes_received += count as u64;
        (self.bytes - self.left) / part_bytes(self.bytes)
    }
}

/// How much of a reply above the limit has arrived.
pub(in crate::session) enum Skipped {
    Whole,
    Incomplete,
}

/// Returns how many parts of the first frame in `input` have arrived.
pub(in crate::session) fn parts(input: &BytesMut) -> usize {
    if input.len() < MIN_PART_BYTES { 0 } else { parts_by_length_field(input) }
}

fn parts_by_length_field(input: &BytesMut) -> usize {
    let len = input.first_chunk().map_or(0, |field| u32::from_be_bytes(*field));
    input.len() / part_bytes(usize::try_from(len).unwrap_or(usize::MAX))
}

fn part_bytes(frame_bytes: usize) -> usize {
    MIN_PART_BYTES.max(frame_bytes / MAX_PARTS)
}
