//! Replies that are larger than `Limits::receive_frame_bytes`, and the minimum transfer rate of
//! large frames.
//!
//! Servers do not limit the size of their replies, so a reply above the limit is not a violation of
//! the protocol. The session throws it away as it arrives, fails its request, and keeps the link.
//! The header of the reply says which request it belongs to. No other message may be that large.
//!
//! The session leaves a server that is silent for too long. While a large frame arrives, that
//! timeout restarts only after each whole *part*, which is at least 16 KiB.

use bytes::{Buf, BytesMut};

use crate::{record::ReplyHeader, session::stats::SessionStats, wire::Jute};

/// The minimum size of a part. If every byte counted as progress, a server that sends one now and
/// then could keep a useless connection from ever timing out.
const PROGRESS_BYTES: usize = 16 << 10;

/// Very large frames have larger parts, so that there are about this many. Each part restarts the
/// timeout for a silent server, so this bounds the time that one frame may take.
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
    /// The rest has not arrived yet.
    Part,
}

/// Returns how many parts of the first frame in `input` have arrived. A server must keep sending
/// them.
pub(in crate::session) fn parts(input: &BytesMut) -> usize {
    if input.len() < PROGRESS_BYTES { 0 } else { parts_of_large(input) }
}

fn parts_of_large(input: &BytesMut) -> usize {
    let len = input.first_chunk().map_or(0, |field| u32::from_be_bytes(*field));
    input.len() / part_bytes(usize::try_from(len).unwrap_or(usize::MAX))
}

fn part_bytes(frame_bytes: usize) -> usize {
    PROGRESS_BYTES.max(frame_bytes / MAX_PARTS)
}
