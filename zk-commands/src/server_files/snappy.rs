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
const MAX_COMPRESSION_RATIO: usize = 22;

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

    /// Reads the next header or block. Returns `false` at the end of the stream.
    fn advance(&mut self) -> io::Result<bool> {
        let Some(prefix) = self.read_prefix()? else { return Ok(false) };
        if prefix == MAGIC[..4] {
            self.skip_rest_of_header()?;
        } else {
            self.read_block(i32::from_be_bytes(prefix))?;
        }
        Ok(true)
    }

    fn skip_rest_of_header(&mut self) -> io::Result<()> {
        let mut rest = [0; HEADER_BYTES - 4];
        self.input.read_exact(&mut rest)?;
        if rest.starts_with(&MAGIC[4..]) { Ok(()) } else { Err(damaged()) }
    }

    /// Reads `length` compressed bytes, and decompresses them into `self.block`.
    fn read_block(&mut self, length: i32) -> io::Result<()> {
        let length = usize::try_from(length).map_err(|_| damaged())?;
        if length > BLOCK_LIMIT_BYTES {
            return Err(damaged());
        }
        // Allocates by the received bytes, not by the claimed length.
        let mut compressed = Vec::new();
        self.input.by_ref().take(length as u64).read_to_end(&mut compressed)?;
        if compressed.len() < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // The decoder allocates the length that the block claims, so refuse an impossible claim.
        let decompressed_length = decompress_len(&compressed).map_err(|_| damaged())?;
        if decompressed_length > length.saturating_mul(MAX_COMPRESSION_RATIO) {
            return Err(damaged());
        }
        self.block = Decoder::new().decompress_vec(&compressed).map_err(|_| damaged())?;
        self.position = 0;
        Ok(())
    }

    /// Reads four bytes: the length of a block, or the start of a header. Returns `None` at the end
    /// of the stream.
    fn read_prefix(&mut self) -> io::Result<Option<[u8; 4]>> {
        let mut prefix = Vec::new();
        self.input.by_ref().take(4).read_to_end(&mut prefix)?;
        if prefix.is_empty() {
            return Ok(None);
        }
        match <[u8; 4]>::try_from(prefix) {
            Ok(prefix) => Ok(Some(prefix)),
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

    #[test]
    fn a_block_above_the_limit_is_refused_before_it_is_read() {
        let length = i32::try_from(BLOCK_LIMIT_BYTES + 1).unwrap();

        let error = read(&[header(), length.to_be_bytes().into()].concat()).unwrap_err();

        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
