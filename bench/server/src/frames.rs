//! Splits a stream into frames.

use std::io::{self, Read};

/// The limit of a real server, `jute.maxbuffer`. A larger frame closes the connection.
const LIMIT_BYTES: usize = 1_048_575;

/// The initial size of the buffer.
const MIN_BUFFER_BYTES: usize = 4 * 1024;
/// Larger than any valid frame, so a buffer of this size never needs to grow.
const MAX_BUFFER_BYTES: usize = 2 << 20;

/// Bytes that were read and not handled yet: `buffer[start..end]`. The buffer starts small, and
/// grows only when a single frame does not fit.
#[derive(Default)]
pub(crate) struct Frames {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl Frames {
    /// Reads once. Returns false at the end of the stream. The caller must have taken all complete
    /// frames with `next`.
    pub(crate) fn fill(&mut self, stream: &mut impl Read) -> io::Result<bool> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if self.end == self.buffer.len() {
            let grown_len = (self.buffer.len() * 4).clamp(MIN_BUFFER_BYTES, MAX_BUFFER_BYTES);
            self.buffer.resize(grown_len, 0);
        }
        let count = stream.read(&mut self.buffer[self.end..])?;
        self.end += count;
        Ok(count > 0)
    }

    /// Returns the next frame without its length, if it is complete.
    pub(crate) fn next(&mut self) -> io::Result<Option<&[u8]>> {
        let rest = &self.buffer[self.start..self.end];
        let Some((length, rest)) = rest.split_first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > LIMIT_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame beyond jute.maxbuffer"));
        }
        if rest.len() < length {
            return Ok(None);
        }
        self.start += 4 + length;
        Ok(Some(&rest[..length]))
    }
}
