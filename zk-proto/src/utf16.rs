//! Text that an editor or a shell has saved as UTF-16.

use alloc::string::String;

/// How a text is encoded in UTF-16. Not part of the API: the other crates share it.
#[derive(Clone, Copy, Debug)]
pub struct Utf16 {
    /// Makes a code unit from two bytes of the text.
    pub unit: fn([u8; 2]) -> u16,
    /// The length of the byte-order mark; zero if there is none.
    pub mark_bytes: usize,
}

impl Utf16 {
    /// Detects UTF-16 by the first two bytes: they are a byte-order mark, or exactly one of them is
    /// zero. So a text without a mark must begin with a character of ISO 8859-1.
    pub fn detect(text: &[u8]) -> Option<Self> {
        match text {
            [0xff, 0xfe, ..] => Some(Self { unit: u16::from_le_bytes, mark_bytes: 2 }),
            [0xfe, 0xff, ..] => Some(Self { unit: u16::from_be_bytes, mark_bytes: 2 }),
            [1..=0xff, 0, ..] => Some(Self { unit: u16::from_le_bytes, mark_bytes: 0 }),
            [0, 1..=0xff, ..] => Some(Self { unit: u16::from_be_bytes, mark_bytes: 0 }),
            _ => None,
        }
    }

    /// Returns the whole code units after the mark.
    pub(crate) fn units(self, text: &[u8]) -> impl Iterator<Item = u16> {
        text.chunks_exact(2).skip(self.mark_bytes / 2).map(move |pair| (self.unit)([pair[0], pair[1]]))
    }

    /// Returns the text without its mark. `None` if it contains half of a character.
    pub fn decode(self, text: &[u8]) -> Option<String> {
        if text.len() % 2 != 0 {
            return None;
        }
        char::decode_utf16(self.units(text)).map(Result::ok).collect()
    }
}

#[cfg(test)]
mod tests;
