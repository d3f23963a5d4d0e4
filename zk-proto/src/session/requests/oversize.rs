//! Tracks a large reply while it arrives, and discards it if it exceeds the size limit.
//!
//! The session leaves a server that is silent for too long, but a large reply may need longer than
//! that. If every byte restarted the timeout, a trickle could keep a useless connection open for
//! ever. So the timeout restarts only when another *part* of the frame, usually 16 KiB, is
//! complete.

use bytes::{Buf, BytesMut};

use crate::{record::ReplyHeader, session::stats::SessionStats, wire::Jute};

const MIN_PART_BYTES: usize = 16 << 10;

/// Limits how often one frame restarts the timeout. Frames above 4 MiB therefore have larger parts.
const MAX_PARTS: usize = 256;

/// A length field above this means that the peer does not speak ZooKeeper. The first four bytes of
/// text or of a TLS record give such values.
pub(in crate::session) const MAX_PLAUSIBLE_BYTES: usize = 1 << 28;

/// The size of a reply's length field and header.
pub(in crate::session) const HEAD_BYTES: usize = 4 + ReplyHeader::MIN_BYTES;

/// Returns how many parts of the first frame in `input` have arrived.
#[inline]
pub(in crate::session) fn count_parts(input: &BytesMut) -> usize {
    if input.len() < MIN_PART_BYTES {
        return 0;
    }
    let length_field = input.first_chunk().map_or(0, |field| u32::from_be_bytes(*field));
    let frame_bytes = usize::try_from(length_field).unwrap_or(usize::MAX);
    input.len() / part_bytes(frame_bytes)
}

fn part_bytes(frame_bytes: usize) -> usize {
    MIN_PART_BYTES.max(frame_bytes / MAX_PARTS)
}

/// A reply above `Limits::receive_frame_bytes`, which is discarded as it arrives.
///
/// The protocol does not limit the size of a reply, so the session fails only the request, and
/// keeps the connection. Any other frame of that size is a protocol violation.
#[derive(Debug)]
pub(in crate::session) struct OversizeReply {
    /// The size of the whole frame with its length field.
    pub(in crate::session) bytes: usize,
    /// The number of bytes that have not arrived yet.
    pub(in crate::session) left: usize,
}

impl OversizeReply {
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

/// How much of an oversize reply `Session::skip_reply` has discarded.
pub(in crate::session) enum SkipProgress {
    AwaitingHeader,
    Partly,
    Whole,
}
