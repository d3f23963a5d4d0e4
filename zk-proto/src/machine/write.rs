//! Writes a [`Transmit`] to a stream in few system calls.

use std::{
    borrow::Cow,
    io::{self, ErrorKind, IoSlice, Write},
};

use bytes::Buf;

use crate::Transmit;

/// Smaller chunks are copied into one write of up to this size.
const COALESCED_BYTES: usize = 64 * 1024;

/// Enough chunks to fill `COALESCED_BYTES`. Only payloads of 4 KiB or more get their own chunk, so
/// that takes at most 16 payloads, each preceded by a chunk with its header.
const MAX_CHUNKS_PER_WRITE: usize = 32;

/// Writes all bytes, and flushes the stream. After an error, `bytes` has what is left to write.
pub(super) fn write_and_flush(stream: &mut impl Write, bytes: &mut Transmit) -> io::Result<()> {
    while bytes.has_remaining() {
        // Copy the chunks, because a socket's `write_vectored` can raise `SIGPIPE`. `write` cannot.
        match stream.write(&coalesce(bytes))? {
            0 => return Err(ErrorKind::WriteZero.into()),
            count => bytes.advance(count),
        }
    }
    // A TLS stream accepts bytes that its socket has no room for yet.
    stream.flush()
}

/// Returns the bytes for the next write in one piece.
fn coalesce(bytes: &Transmit) -> Cow<'_, [u8]> {
    let wanted = bytes.remaining().min(COALESCED_BYTES);
    if bytes.chunk().len() >= wanted {
        return Cow::Borrowed(bytes.chunk());
    }
    let mut chunks = [IoSlice::new(&[]); MAX_CHUNKS_PER_WRITE];
    let count = bytes.chunks_vectored(&mut chunks);
    let mut coalesced = Vec::with_capacity(wanted);
    for chunk in &chunks[..count] {
        coalesced.extend_from_slice(&chunk[..chunk.len().min(wanted - coalesced.len())]);
    }
    Cow::Owned(coalesced)
}
