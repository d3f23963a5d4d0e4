//! Bundles: several reads in one request.
//!
//! A `multiRead` of a hundred nodes costs a server hardly more than a single read. So the session
//! sends waiting `getData` and `getChildren` requests together in a `multiRead`, if the server
//! supports it. Each read keeps its own entry in the send queue, with its caller, time limit and
//! frame, and gets its part of the reply. If a bundle fails, no read is lost: the session sends its
//! members again, in smaller bundles.
//!
//! ZooKeeper before 3.6 does not support the operation, so the first bundle for a server is a trial
//! like that of any other later operation: see [`gate`](super::gate).

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    Limits,
    code::{ErrorCode, OpCode},
    record::Stat,
    wire::Jute,
};

/// The length field and the header of a request.
const HEAD_BYTES: usize = 12;

/// The bytes after the operation in the header of a read in a `multiRead`.
const READ_HEAD: [u8; 5] = [0, 0xFF, 0xFF, 0xFF, 0xFF];

/// The operation of a read, its state and an error.
const RESULT_HEAD_BYTES: usize = 9;

/// The end of a `multiRead`.
const END: [u8; 9] = [0xFF, 0xFF, 0xFF, 0xFF, 1, 0xFF, 0xFF, 0xFF, 0xFF];

/// The maximum size of a bundle's request.
const REQUEST_BYTES: usize = 64 << 10;

/// The maximum expected size of a bundle's reply, estimated from earlier replies.
const REPLY_BYTES: usize = 256 << 10;

/// The current limits of a bundle.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct BundleTerms {
    /// The most reads in one frame.
    pub(in crate::session) reads: usize,
    /// The most bytes of requests in one frame.
    pub(in crate::session) bytes: usize,
}

impl BundleTerms {
    /// Returns how reads may share frames now, if they may.
    pub(in crate::session) fn new(limits: &Limits, sizes: &ReplySizes) -> Option<Self> {
        let reads = limits.bundled_reads.min(sizes.fitting(REPLY_BYTES.min(limits.receive_frame_bytes / 2)));
        // The bundle adds a header and an end to its reads.
        let bytes = REQUEST_BYTES.min(limits.send_frame_bytes.saturating_sub(HEAD_BYTES + END.len()));
        (reads >= 2).then_some(Self { reads, bytes })
    }
}

/// Estimates the size of replies to reads of data.
#[derive(Debug)]
pub(crate) struct ReplySizes {
    each: usize,
}

impl Default for ReplySizes {
    /// Cautious: 16 reads at first.
    fn default() -> Self {
        Self { each: REPLY_BYTES / 16 }
    }
}

impl ReplySizes {
    /// Follows large replies quickly and small ones slowly.
    #[inline]
    pub(crate) fn note(&mut self, bytes: usize) {
        self.each = if bytes > self.each { self.each.midpoint(bytes) } else { self.each - (self.each - bytes) / 16 };
    }

    /// Returns how large the next reply may well be.
    #[cfg(feature = "recipes")]
    pub(crate) fn expected(&self) -> usize {
        self.each
    }

    pub(super) fn note_too_large(&mut self, bytes: usize) {
        self.each = self.each.max(bytes);
    }

    /// Returns how many replies can be expected to fit.
    fn fitting(&self, bytes: usize) -> usize {
        bytes / self.each.max(1)
    }
}

/// Returns whether a `multiRead` can carry an operation.
pub(super) fn is_read(op: OpCode) -> bool {
    matches!(op, OpCode::GetData | OpCode::GetChildren)
}

/// Writes the frame of a `multiRead` from those of its reads.
pub(in crate::session) struct Writer(BytesMut);

impl Writer {
    /// Begins a frame for `reads` reads. Their own frames have `own_bytes` in all.
    pub(in crate::session) fn new(xid: i32, reads: usize, own_bytes: usize) -> Self {
        let bytes = (own_bytes + HEAD_BYTES + END.len()).saturating_sub(reads * (HEAD_BYTES - RESULT_HEAD_BYTES));
        let mut frame = BytesMut::with_capacity(bytes);
        frame.put_i32(i32::try_from(bytes - 4).unwrap_or(i32::MAX));
        frame.put_i32(xid);
        frame.put_i32(OpCode::MultiRead.code());
        Self(frame)
    }

    #[inline]
    pub(in crate::session) fn push(&mut self, frame: &[u8]) {
        let Some((head, read)) = frame.split_first_chunk::<HEAD_BYTES>() else { return };
        self.0.extend_from_slice(&head[8..]);
        self.0.extend_from_slice(&READ_HEAD);
        self.0.extend_from_slice(read);
    }

    pub(in crate::session) fn finish(mut self) -> Bytes {
        self.0.put_slice(&END);
        self.0.freeze()
    }
}

/// Takes the next result from the reply to a `multiRead`, in the form of a reply to a single read.
/// Returns `None` when there is none.
#[inline(always)]
pub(super) fn take_result(reply: &mut Bytes, read: OpCode) -> Option<(ErrorCode, Bytes)> {
    let head: [u8; RESULT_HEAD_BYTES + 4] = *reply.first_chunk()?;
    let [a, b, c, d, done, _, _, _, _, value @ ..] = head;
    let (op, value) = (OpCode::from(i32::from_be_bytes([a, b, c, d])), i32::from_be_bytes(value));
    if done != 0 {
        return None;
    }
    let end = match op {
        OpCode::Error if value != 0 => {
            reply.advance(head.len());
            return Some((ErrorCode::from(value), Bytes::new()));
        }
        OpCode::GetData if read == op => buffer_end(reply, RESULT_HEAD_BYTES)?.checked_add(Stat::MIN_BYTES)?,
        OpCode::GetChildren if read == op => (0..value).try_fold(head.len(), |end, _| buffer_end(reply, end))?,
        _ => return None,
    };
    if end > reply.len() {
        return None;
    }
    reply.advance(RESULT_HEAD_BYTES);
    Some((ErrorCode::Ok, reply.split_to(end - RESULT_HEAD_BYTES)))
}

/// Returns where a buffer or string ends that begins at `start`.
fn buffer_end(reply: &[u8], start: usize) -> Option<usize> {
    let len = i32::from_be_bytes(*reply.get(start..)?.first_chunk()?);
    // Null is −1.
    let len = usize::try_from(len.checked_add(1)?).ok()?.saturating_sub(1);
    start.checked_add(4)?.checked_add(len)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::{
        request::{GetChildren, GetData, MultiRead, ReadOp, Request},
        wire::Encoder,
    };

    fn frame(request: &impl Request) -> Vec<u8> {
        let mut frame = BytesMut::new();
        frame.put_bytes(0, 4);
        frame.put_i32(7);
        frame.put_i32(request.op().code());
        request.encode(&mut Encoder::new(&mut frame));
        let len = i32::try_from(frame.len() - 4).unwrap();
        frame[..4].copy_from_slice(&len.to_be_bytes());
        frame.into()
    }

    #[test]
    fn a_bundle_is_the_same_frame_as_a_multi_read() {
        let (data, children) = (GetData::new("/a"), GetChildren::new("/long/path"));
        let own = [frame(&data), frame(&children)];

        let mut bundle = Writer::new(7, 2, own.iter().map(Vec::len).sum());
        own.iter().for_each(|own| bundle.push(own));

        let expected = frame(&MultiRead { ops: vec![ReadOp::GetData(data), ReadOp::GetChildren(children)] });
        assert_eq!(bundle.finish(), expected);
    }

    #[test]
    fn large_replies_make_small_bundles_at_once_and_small_ones_large_bundles_in_time() {
        let mut sizes = ReplySizes::default();
        assert_eq!(sizes.fitting(REPLY_BYTES), 16);
        (0..100).for_each(|_| sizes.note(100));
        assert!(sizes.fitting(REPLY_BYTES) > 1000);
        (0..3).for_each(|_| sizes.note(1 << 20));
        assert_eq!(sizes.fitting(REPLY_BYTES), 0);
    }
}
