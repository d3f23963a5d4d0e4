//! Decodes a stream of text.

use std::io::{self, BufRead, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};
use zk_settings::internal::NOT_TEXT;

/// Reads UTF-8, or UTF-16 with a byte-order mark, and returns UTF-8 without a mark.
///
/// At bad bytes, it returns the text before them, and then fails with `InvalidData`. A NUL counts as
/// bad, because it is the only sign of UTF-16 without a mark, and of UTF-32.
pub(crate) struct Utf8Reader<R> {
    raw: R,
    decoder: Decoder,
    decoded: Vec<u8>,
    /// How many bytes of `decoded` the caller has read.
    read_position: usize,
    next: Next,
}

/// What follows the decoded text.
enum Next {
    More,
    End,
    BadBytes,
}

/// Room for the text of one read, which the decoder may also split.
const DECODED_BYTES: usize = 8 << 10;

impl<R: BufRead> Utf8Reader<R> {
    pub(crate) fn new(raw: R) -> Self {
        Self { raw, decoder: UTF_8.new_decoder(), decoded: Vec::new(), read_position: 0, next: Next::More }
    }

    fn decode_more(&mut self) -> io::Result<()> {
        let raw = self.raw.fill_buf()?;
        let is_last = raw.is_empty();
        self.decoded.resize(DECODED_BYTES, 0);
        let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(raw, &mut self.decoded, is_last);
        self.raw.consume(read);
        let nul = self.decoded[..written].iter().position(|byte| *byte == 0);
        self.decoded.truncate(nul.unwrap_or(written));
        self.read_position = 0;
        if nul.is_some() || matches!(result, DecoderResult::Malformed(..)) {
            self.next = Next::BadBytes;
        } else if is_last {
            self.next = Next::End;
        }
        Ok(())
    }
}

impl<R: BufRead> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read_position == self.decoded.len() {
            match self.next {
                Next::More => self.decode_more()?,
                Next::End => return Ok(0),
                Next::BadBytes => return Err(io::Error::new(ErrorKind::InvalidData, NOT_TEXT)),
            }
        }
        let count = (&self.decoded[self.read_position..]).read(buffer)?;
        self.read_position += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    /// Returns the text, and whether it ended without an error. Both are the same for any size of
    /// the pieces in which the bytes arrive.
    fn read(bytes: &[u8]) -> (String, bool) {
        let [whole, in_pieces] = [1 << 20, 1].map(|piece| {
            let mut text = Vec::new();
            let result = Utf8Reader::new(BufReader::with_capacity(piece, bytes)).read_to_end(&mut text);
            (String::from_utf8(text).unwrap(), result.is_ok())
        });
        assert_eq!(whole, in_pieces);
        whole
    }

    #[test]
    fn text_is_the_same_in_every_encoding() {
        for text in ["", "a", "ab", "größe\r\n😀 and more\n", &"a€".repeat(DECODED_BYTES)] {
            let marked = format!("\u{feff}{text}");
            let little = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
            let big = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes));
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(read(bytes), (text.to_owned(), true));
            }
        }
    }

    #[test]
    fn bad_bytes_are_an_error_after_the_text_before_them() {
        for (what, bytes, before) in [
            ("ISO 8859-1", &b"caf\xe9 noir"[..], "caf"),
            ("a cut in UTF-8", b"caf\xc3", "caf"),
            ("a cut in a code unit", b"\xff\xfea\0b", "a"),
            ("a cut in a surrogate pair", b"\xff\xfea\0\x3d\xd8", "a"),
            ("half of a surrogate pair", b"\xff\xfea\0\x3d\xd8b\0", "a"),
            ("UTF-16 without a mark", b"a\0b\0", "a"),
            ("UTF-32", b"\xff\xfe\0\0a\0\0\0", ""),
        ] {
            assert_eq!(read(bytes), (before.to_owned(), false), "{what}");
        }
    }
}
