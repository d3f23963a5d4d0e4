//! Detects whether a text is UTF-8 or UTF-16, and reads it as UTF-8.

use std::io::{self, Read};

use zk_proto::Utf16;

/// Converts UTF-8 or UTF-16 to UTF-8 without a byte-order mark. Input that is not detected as
/// UTF-16 passes through without validation.
pub(crate) struct Utf8Reader<R> {
    raw: R,
    utf_16: Option<Utf16>,
    /// Converted text.
    decoded: Vec<u8>,
    /// How many bytes of `decoded` the caller has read.
    read_position: usize,
    /// The first half of a surrogate pair, whose second half was not read yet.
    high_surrogate: Option<u16>,
    /// The first byte of a code unit, whose second byte was not read yet.
    odd_byte: Option<u8>,
}

impl<R: Read> Utf8Reader<R> {
    /// Reads the first bytes, and detects the encoding.
    pub(super) fn new(mut raw: R) -> io::Result<Self> {
        let mut start = Vec::new();
        raw.by_ref().take(2).read_to_end(&mut start)?;
        // Read more only if a longer byte-order mark is possible, because a pipe may block.
        // The mark of UTF-8 begins with 0xef, and those of UTF-32 with 0 or 0xff.
        if matches!(start[..], [0 | 0xef | 0xff, _]) {
            raw.by_ref().take(2).read_to_end(&mut start)?;
        }
        let utf_16 = Utf16::detect(&start);
        let bom_bytes = match start[..] {
            [0xff, 0xfe, 0, 0] | [0, 0, 0xfe, 0xff] => {
                return Err(io::Error::other("this is UTF-32: save the file as UTF-8"));
            }
            [0xef, 0xbb, 0xbf, ..] => 3,
            _ => utf_16.map_or(0, |encoding| encoding.mark_bytes),
        };
        let mut input =
            Self { raw, utf_16, decoded: Vec::new(), read_position: 0, high_surrogate: None, odd_byte: None };
        input.decode(&start[bom_bytes..]);
        Ok(input)
    }

    /// Converts `bytes` to UTF-8, and appends them to `decoded`.
    fn decode(&mut self, bytes: &[u8]) {
        let Some(Utf16 { unit: unit_from_bytes, .. }) = self.utf_16 else {
            self.decoded.extend_from_slice(bytes);
            return;
        };
        for byte in bytes {
            let Some(first) = self.odd_byte.take() else {
                self.odd_byte = Some(*byte);
                continue;
            };
            self.push_code_unit(unit_from_bytes([first, *byte]));
        }
    }

    /// Appends a UTF-16 code unit to `decoded`. A high surrogate waits for the rest of its pair.
    fn push_code_unit(&mut self, unit: u16) {
        let is_high_surrogate = matches!(unit, 0xd800..=0xdbff);
        if is_high_surrogate && self.high_surrogate.is_none() {
            self.high_surrogate = Some(unit);
            return;
        }
        let units = self.high_surrogate.take().into_iter().chain([unit]);
        for character in char::decode_utf16(units) {
            let character = character.unwrap_or(char::REPLACEMENT_CHARACTER);
            self.decoded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read_position == self.decoded.len() {
            if self.utf_16.is_none() {
                // No conversion is needed. `decoded` only held the bytes that `new` examined.
                self.decoded = Vec::new();
                self.read_position = 0;
                return self.raw.read(buffer);
            }
            self.decoded.clear();
            self.read_position = 0;
            let mut raw = [0; 4096];
            let count = self.raw.read(&mut raw)?;
            if count == 0 {
                if self.odd_byte.is_some() || self.high_surrogate.is_some() {
                    return Err(io::Error::other("the text in UTF-16 ends in the middle of a character"));
                }
                return Ok(0);
            }
            self.decode(&raw[..count]);
        }
        let count = buffer.len().min(self.decoded.len() - self.read_position);
        buffer[..count].copy_from_slice(&self.decoded[self.read_position..][..count]);
        self.read_position += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Vec<u8> {
        let mut text = Vec::new();
        Utf8Reader::new(bytes).unwrap().read_to_end(&mut text).unwrap();
        text
    }

    #[test]
    fn text_is_the_same_in_every_encoding() {
        for text in ["", "a", "ab", "größe\r\n😀 and more\n"] {
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [
                text.as_bytes().to_vec(),
                [b"\xef\xbb\xbf", text.as_bytes()].concat(),
                [b"\xff\xfe", &little[..]].concat(),
                [b"\xfe\xff", &big[..]].concat(),
                // UTF-16 is detected even without a byte-order mark.
                little,
                big,
            ] {
                assert_eq!(read(&bytes), text.as_bytes(), "{bytes:?}");
            }
        }
    }

    #[test]
    fn utf_32_is_refused() {
        assert!(Utf8Reader::new(&b"\xff\xfe\0\0a\0\0\0"[..]).is_err());
    }

    #[test]
    fn binary_data_passes_unchanged_and_truncated_utf_16_is_an_error() {
        assert_eq!(read(b"caf\xe9\xff"), b"caf\xe9\xff");
        // Cut inside a code unit, and inside a surrogate pair.
        for cut in [&b"\xff\xfea\0b"[..], b"\xff\xfea\0\x3d\xd8"] {
            assert!(Utf8Reader::new(cut).unwrap().read_to_end(&mut Vec::new()).is_err());
        }
    }
}
