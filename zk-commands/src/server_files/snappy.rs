//! Decompresses the format of snappy-java's `SnappyOutputStream`: a header, then blocks with their
//! lengths.
//!
//! This is not Snappy's standard framing format, and has no checksums.

use std::io::{self, Read};

use snap::raw::{Decoder, decompress_len};

/// The beginning of a stream. It may also occur between blocks, when several streams were
/// concatenated.
pub(super) const MAGIC: [u8; 8] = *b"\x82SNAPPY\0";

/// The magic, then the version and the oldest version that can read it.
const HEADER_BYTES: usize = 16;

/// The maximum length of a compressed block. The default size of blocks is 32 KiB, and can be
/// increased.
const BLOCK_LIMIT_BYTES: usize = 64 << 20;

/// The highest ratio of decompressed to compressed size. At best, Snappy encodes 64 bytes in a
/// back-reference of 3 bytes, and 64 / 3 rounds up to 22.
const LARGEST_GROWTH: usize = 22;

/// Decompresses a stream. The input includes the header.
pub(super) struct SnappyStream<R> {
    input: R,
    block: Vec<u8>,
    position: usize,
}

impl<R: Read> SnappyStream<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, block: Vec::new(), position: 0 }
    }

    /// Reads the next block. Returns `false` at the end of the stream.
    fn advance(&mut self) -> io::Result<bool> {
        let Some(length) = self.read_length()? else { return Ok(false) };
        // In place of a length, the four bytes may be the start of a header. Skip that header.
        if length == MAGIC[..4] {
            let mut rest = [0; HEADER_BYTES - 4];
            self.input.read_exact(&mut rest)?;
            return if rest[..4] == MAGIC[4..] { Ok(true) } else { Err(damaged()) };
        }
        let length = usize::try_from(i32::from_be_bytes(length)).ok().filter(|length| *length <= BLOCK_LIMIT_BYTES);
        let length = length.ok_or_else(damaged)?;
        // Allocates by the received bytes, not by the claimed length.
        let mut compressed = Vec::new();
        self.input.by_ref().take(length as u64).read_to_end(&mut compressed)?;
        if compressed.len() < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match decompress_len(&compressed) {
            Ok(claimed) if claimed <= length.saturating_mul(LARGEST_GROWTH) => {}
            _ => return Err(damaged()),
        }
        self.block = Decoder::new().decompress_vec(&compressed).map_err(|_| damaged())?;
        self.position = 0;
        Ok(true)
    }

    /// Reads the four bytes before a block. Returns `None` at the end of the stream.
    fn read_length(&mut self) -> io::Result<Option<[u8; 4]>> {
        let mut length = Vec::new();
        self.input.by_ref().take(4).read_to_end(&mut length)?;
        match <[u8; 4]>::try_from(length) {
            Ok(length) => Ok(Some(length)),
            Err(none) if none.is_empty() => Ok(None),
            Err(_) => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl<R: Read> Read for SnappyStream<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.position == self.block.len() {
            if buffer.is_empty() || !self.advance()? {
                return Ok(0);
            }
        }
        let read = (&self.block[self.position..]).read(buffer)?;
        self.position += read;
        Ok(read)
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the compressed data is damaged")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(blocks: &[&[u8]]) -> Vec<u8> {
        let mut stream = header();
        for block in blocks {
            let compressed = snap::raw::Encoder::new().compress_vec(block).unwrap();
            stream.extend(i32::try_from(compressed.len()).unwrap().to_be_bytes());
            stream.extend(compressed);
        }
        stream
    }

    fn header() -> Vec<u8> {
        [&MAGIC[..], &[0, 0, 0, 1, 0, 0, 0, 1]].concat()
    }

    fn read(stream: &[u8]) -> io::Result<Vec<u8>> {
        let mut read = Vec::new();
        SnappyStream::new(stream).read_to_end(&mut read).map(|_| read)
    }

    #[test]
    fn blocks_are_joined() {
        let zeros = [0; 70_000];
        assert_eq!(read(&stream(&[b"abc", b"", &zeros, b"d"])).unwrap(), [b"abc", &zeros[..], b"d"].concat());
        assert_eq!(read(&[stream(&[b"a"]), stream(&[b"b"])].concat()).unwrap(), b"ab");
        assert_eq!(read(&header()).unwrap(), b"");
    }

    #[test]
    fn a_truncated_or_damaged_stream_is_an_error() {
        let whole = stream(&[b"abc", b"def"]);
        // A cut directly after the header or a block leaves a valid stream.
        let first_block_end = stream(&[b"abc"]).len();
        for len in (HEADER_BYTES + 1..whole.len()).filter(|len| *len != first_block_end) {
            assert!(read(&whole[..len]).is_err(), "{len} bytes");
        }
        // A block of 6 bytes that claims to decompress to 4 GiB.
        let claims_much = [header(), vec![0, 0, 0, 6, 0xFF, 0xFF, 0xFF, 0xFF, 0x0F, 0]].concat();
        assert!(read(&claims_much).is_err());
    }
}
