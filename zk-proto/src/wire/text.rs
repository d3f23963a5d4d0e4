//! Strings in their encoded form.

use alloc::{boxed::Box, string::String};
use core::{borrow::Borrow, cmp::Ordering, fmt, hash, ops::Deref, str};

use bytes::Bytes;

/// A string that was received or will be sent.
///
/// Java servers encode characters beyond U+FFFF as two three-byte sequences (CESU-8), and a server
/// may send bytes that are not text at all. Both are accepted. Surrogate pairs are decoded to their
/// character, and other invalid bytes to U+FFFD. The original bytes are kept, so encoding returns
/// what was decoded. A strict decoder would break the connection because of a user name, and with a
/// lossy one, a proxy could not forward the bytes that it received.
///
/// Equality, order and hash are those of the text. A `Text` from a bare [`Session`](crate::Session)
/// is a slice of the read buffer and keeps all of it alive; see [`Text::detach`]. A `Client`
/// returns copies.
#[derive(Clone)]
pub struct Text(Repr);

#[derive(Clone)]
enum Repr {
    /// Was checked to be UTF-8.
    Utf8(Bytes),
    /// Not UTF-8. `text` is decoded from `raw`.
    Other { raw: Bytes, text: Box<str> },
}

impl Text {
    /// Wraps bytes received as a string.
    pub fn from_wire(raw: Bytes) -> Self {
        match str::from_utf8(&raw) {
            Ok(_) => Self(Repr::Utf8(raw)),
            Err(_) => {
                let text = decode_cesu8_lossy(&raw).into_boxed_str();
                Self(Repr::Other { raw, text })
            }
        }
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Repr::Utf8(raw) => str::from_utf8(raw).expect("checked when this value was made"),
            Repr::Other { text, .. } => text,
        }
    }

    /// Returns the encoded bytes, which may not be valid UTF-8.
    pub fn as_wire(&self) -> &Bytes {
        match &self.0 {
            Repr::Utf8(raw) | Repr::Other { raw, .. } => raw,
        }
    }

    /// Returns a copy in memory of its own, which no longer keeps the read buffer alive.
    #[must_use]
    pub fn detach(&self) -> Self {
        Self::from_wire(Bytes::copy_from_slice(self.as_wire()))
    }
}

/// Decodes UTF-8 in which a surrogate pair may stand for one character. Other invalid bytes become
/// U+FFFD.
fn decode_cesu8_lossy(mut raw: &[u8]) -> String {
    let mut text = String::with_capacity(raw.len());
    loop {
        let error = match str::from_utf8(raw) {
            Ok(rest) => {
                text.push_str(rest);
                return text;
            }
            Err(error) => error,
        };
        let (valid, rest) = raw.split_at(error.valid_up_to());
        text.push_str(str::from_utf8(valid).unwrap_or_default());
        let (character, len) = match surrogate_pair(rest) {
            Some(character) => (character, 6),
            None => (char::REPLACEMENT_CHARACTER, error.error_len().unwrap_or(rest.len())),
        };
        text.push(character);
        raw = &rest[len..];
    }
}

/// Decodes a high and a low surrogate, three bytes each, to one character.
fn surrogate_pair(bytes: &[u8]) -> Option<char> {
    // In bits, the high surrogate is `11101101 1010xxxx 10xxxxxx`, and the low one is `11101101
    // 1011xxxx 10xxxxxx`. Each has ten bits of the character's offset from U+10000.
    let [0xED, high, high_tail, 0xED, low, low_tail, ..] = *bytes else { return None };
    let is_continuation = |byte: u8| byte & 0xC0 == 0x80;
    if high & 0xF0 != 0xA0 || low & 0xF0 != 0xB0 || !is_continuation(high_tail) || !is_continuation(low_tail) {
        return None;
    }
    let ten_bits = |first: u8, second: u8| (u32::from(first & 0x0F) << 6) | u32::from(second & 0x3F);
    char::from_u32(0x1_0000 + (ten_bits(high, high_tail) << 10) + ten_bits(low, low_tail))
}

impl Default for Text {
    fn default() -> Self {
        Self(Repr::Utf8(Bytes::new()))
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for Text {
    fn as_ref(&self) -> &str {
        self
    }
}

impl Borrow<str> for Text {
    fn borrow(&self) -> &str {
        self
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(Repr::Utf8(Bytes::copy_from_slice(text.as_bytes())))
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(Repr::Utf8(Bytes::from(text.into_bytes())))
    }
}

impl From<Text> for String {
    fn from(text: Text) -> Self {
        text.as_str().into()
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Text {}

impl PartialEq<str> for Text {
    fn eq(&self, other: &str) -> bool {
        self.as_str() == other
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        self.as_str() == *other
    }
}

impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Text {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl hash::Hash for Text {
    fn hash<H: hash::Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

#[cfg(feature = "arbitrary")]
use alloc::vec::Vec;

#[cfg(feature = "arbitrary")]
impl<'a> arbitrary::Arbitrary<'a> for Text {
    fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        // Raw bytes and not a string, to include CESU-8 and invalid text.
        Ok(Self::from_wire(Bytes::from(Vec::<u8>::arbitrary(u)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_bytes_read_as_replacement_characters() {
        // A stray byte, a lone surrogate, a reversed pair, a truncated character, an overlong NUL.
        for raw in [&b"a\xFFb"[..], b"a\xED\xA0\xBD", b"\xED\xB8\x80\xED\xA0\xBD", b"\xF0\x9F", b"\xC0\x80"] {
            let text = Text::from_wire(Bytes::copy_from_slice(raw));
            assert!(text.contains(char::REPLACEMENT_CHARACTER), "{raw:x?} reads as {text:?}");
            assert_eq!(&text.as_wire()[..], raw);
        }
    }

    #[test]
    fn detach_returns_an_equal_copy() {
        let buffer = Bytes::from_static(b"xx/a/b");
        let text = Text::from_wire(buffer.slice(2..));
        let detached = text.detach();
        assert_eq!(text, detached);
        assert_ne!(text.as_wire().as_ptr(), detached.as_wire().as_ptr());
    }
}
