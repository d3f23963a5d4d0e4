//! Behaviour that real servers inherit from Java: strings, splitting, dates and random numbers.

use std::borrow::Cow;

use bytes::Bytes;
use zk_proto::wire::Text;

/// Decodes a string as the server does: invalid UTF-8, surrogates included, becomes U+FFFD.
pub(super) fn decode_string(text: &Text) -> Cow<'_, str> {
    match std::str::from_utf8(text.as_wire()) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(decode_lossy(text.as_wire())),
    }
}

/// Decodes bytes as the server does.
pub(super) fn decode_lossy(mut raw: &[u8]) -> String {
    let mut text = String::with_capacity(raw.len());
    loop {
        match std::str::from_utf8(raw) {
            Ok(rest) => {
                text.push_str(rest);
                return text;
            }
            Err(error) => {
                let (valid, rest) = raw.split_at(error.valid_up_to());
                text.push_str(std::str::from_utf8(valid).unwrap_or_default());
                text.push(char::REPLACEMENT_CHARACTER);
                // `ED A0..=BF` begins an encoded surrogate. Java writes one U+FFFD for it, even if
                // the third byte is missing. Rust would write one for each byte.
                let skipped = match *rest {
                    [0xED, 0xA0..=0xBF, 0x80..=0xBF, ..] => 3,
                    [0xED, 0xA0..=0xBF, ..] => 2,
                    _ => error.error_len().unwrap_or(rest.len()),
                };
                raw = &rest[skipped..];
            }
        }
    }
}

/// Encodes a string as the server does: characters above U+FFFF become two surrogates of three
/// bytes each.
pub(super) fn encode_string(text: &str) -> Text {
    if text.chars().all(|character| character <= '\u{FFFF}') {
        return Text::from(text);
    }
    let mut raw = Vec::with_capacity(text.len() + text.len() / 2);
    for character in text.chars() {
        let mut units = [0; 2];
        match character.encode_utf16(&mut units) {
            [_] => raw.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
            units => units.iter().for_each(|unit| raw.extend_from_slice(&surrogate(*unit))),
        }
    }
    Text::from_wire(Bytes::from(raw))
}

/// Encodes a UTF-16 surrogate in the three-byte form of UTF-8.
fn surrogate(unit: u16) -> [u8; 3] {
    let low_six = |bits: u16| 0x80 | u8::try_from(bits & 0x3F).unwrap_or_default();
    [0xED, low_six(unit >> 6), low_six(unit)]
}

/// Returns the parts between colons, without the empty ones at the end: `String.split`.
pub(super) fn split_colons(text: &str) -> impl Iterator<Item = &str> {
    let kept = text.trim_end_matches(':');
    // Java splits `":"` into no parts, but `""` into one empty part.
    let is_only_colons = kept.is_empty() && !text.is_empty();
    kept.split(':').skip(usize::from(is_only_colons))
}

/// Returns a session's password: sixteen bytes of `java.util.Random`, seeded by the session's id.
pub(super) fn password(session: i64) -> [u8; 16] {
    // `SECRET` is ZooKeeper's. The other numbers define Java's linear congruential generator. Each
    // step outputs the upper 32 bits of its 48-bit state.
    const SECRET: u64 = 0xB341_5C00;
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const INCREMENT: u64 = 11;
    const MASK: u64 = (1 << 48) - 1;
    let mut state = (session as u64 ^ SECRET ^ MULTIPLIER) & MASK;
    let mut password = [0; 16];
    for word in password.as_chunks_mut().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & MASK;
        *word = ((state >> 16) as u32).to_le_bytes();
    }
    password
}

/// Returns a point in time as `java.util.Date` prints it, in UTC: `Thu Jan 01 00:00:00 UTC 1970`.
/// Times beyond the year 9999 are clamped.
pub(super) fn date(ms: i64) -> String {
    let limit = if ms < 0 { jiff::Timestamp::MIN } else { jiff::Timestamp::MAX };
    jiff::Timestamp::from_millisecond(ms).unwrap_or(limit).strftime("%a %b %d %H:%M:%S UTC %Y").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_printed_as_java_prints_them() {
        let table = [
            (0, "Thu Jan 01 00:00:00 UTC 1970"),
            (-1, "Wed Dec 31 23:59:59 UTC 1969"),
            (951_782_400_000, "Tue Feb 29 00:00:00 UTC 2000"),
            (1_709_251_199_999, "Thu Feb 29 23:59:59 UTC 2024"),
            (1_798_761_599_000, "Thu Dec 31 23:59:59 UTC 2026"),
        ];
        for (ms, expected) in table {
            assert_eq!(date(ms), expected, "{ms}");
        }
        assert!(date(i64::MAX).ends_with("UTC 9999"));
    }

    #[test]
    fn passwords_are_those_of_real_servers() {
        let seen = [
            (0x0100_0010_6D82_0037, "b7cc771ac8ae0c853eba87998f0a21d6"),
            (0x0100_0010_6D82_0038, "16725a1ae82869dd08098c72b1b687d7"),
        ];
        for (session, expected) in seen {
            let hex: String = password(session).iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, expected, "0x{session:x}");
        }
    }
}
