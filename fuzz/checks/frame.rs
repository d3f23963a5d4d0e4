//! A stream yields the same frames however it is split into reads, and a length prefix alone
//! reserves little memory.
//!
//! The first four input bytes are the frame size limit. Each read then starts with one byte `n`:
//!
//! * Below 0x80, the read is the next `n` input bytes.
//! * Otherwise, the read is `(n & 0x7F) + 1` KiB of the filler byte 0x01. Filler at the start of a
//!   frame ends the stream with an error, because the length 0x01010101 exceeds every limit.

use bytes::{Bytes, BytesMut};
use zk_proto::wire::{FrameError, reserve_frame, split_frame};

const MAX_FRAME_LIMIT_BYTES: usize = 1 << 20;
const STREAM_LIMIT_BYTES: usize = 768 * 1024;

/// The decoder trusts a frame's length prefix only after this many bytes have arrived. Before that,
/// it reserves at most this many more.
const FULL_RESERVE_THRESHOLD_BYTES: usize = 64 * 1024;

/// The frames of a stream, and the error that ended it, if any.
type Frames = (Vec<Bytes>, Option<FrameError>);

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((limit, data)) = data.split_first_chunk::<4>() else { return };
    let limit = usize::try_from(u32::from_be_bytes(*limit)).unwrap_or(usize::MAX) % MAX_FRAME_LIMIT_BYTES;
    let reads = parse_reads(data);
    let stream = reads.concat();

    let expected = reference_split(&stream, limit);
    assert_eq!(split(reads.iter().map(Vec::as_slice), limit), expected);
    assert_eq!(split([&stream[..]], limit), expected);
    // One read per byte is slow, so only short streams get this check.
    if stream.len() <= 4096 {
        assert_eq!(split(stream.chunks(1), limit), expected);
    }
}

fn parse_reads(mut data: &[u8]) -> Vec<Vec<u8>> {
    let mut reads = Vec::new();
    let mut total = 0;
    while let Some((&op, rest)) = data.split_first() {
        let len = usize::from(op & 0x7F);
        let read = if op < 0x80 {
            let (read, rest) = rest.split_at(len.min(rest.len()));
            data = rest;
            read.to_vec()
        } else {
            data = rest;
            vec![1; (len + 1) * 1024]
        };
        total += read.len();
        if total > STREAM_LIMIT_BYTES {
            break;
        }
        reads.push(read);
    }
    reads
}

/// Splits a stream as a connection does, and checks the buffer's capacity after each read.
fn split<'a>(reads: impl IntoIterator<Item = &'a [u8]>, limit: usize) -> Frames {
    let mut input = BytesMut::new();
    let mut frames = Vec::new();
    // A running maximum, because the buffer may keep the capacity that an earlier frame needed.
    let mut allowed_capacity = 0;
    for read in reads {
        input.extend_from_slice(read);
        allowed_capacity = allowed_capacity.max(input.len());
        loop {
            match split_frame(&mut input, limit) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, Some(error)),
            }
        }
        reserve_frame(&mut input, limit).expect("split_frame accepted this length");
        let allowed_for_this_frame = if input.len() < FULL_RESERVE_THRESHOLD_BYTES {
            input.len() + FULL_RESERVE_THRESHOLD_BYTES
        } else {
            // The largest valid frame, with its length prefix.
            limit + 4
        };
        allowed_capacity = allowed_capacity.max(allowed_for_this_frame);
        // Buffers grow by doubling, so allow twice as much, and some slack for small ones.
        assert!(
            input.capacity() <= 2 * allowed_capacity + 1024,
            "the buffer reserved {} bytes, but needs at most {allowed_capacity}",
            input.capacity()
        );
    }
    (frames, None)
}

/// Computes the expected result of `split` directly from the whole stream.
fn reference_split(mut stream: &[u8], limit: usize) -> Frames {
    let mut frames = Vec::new();
    while let Some((field, rest)) = stream.split_first_chunk::<4>() {
        let claimed = i32::from_be_bytes(*field);
        let Ok(len) = usize::try_from(claimed) else { return (frames, Some(FrameError::Negative(claimed))) };
        if len > limit {
            return (frames, Some(FrameError::TooLong { len, limit }));
        }
        let Some((frame, rest)) = rest.split_at_checked(len) else { break };
        frames.push(Bytes::copy_from_slice(frame));
        stream = rest;
    }
    (frames, None)
}
