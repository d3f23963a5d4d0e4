use alloc::vec::Vec;

use super::*;

#[test]
fn both_byte_orders_are_read_with_and_without_a_mark() {
    // "ÿþ" is U+00FF U+00FE, which must not be mistaken for the mark FF FE.
    for text in ["a", "ä😀", "ÿþ", "\u{feff}", "\u{feff}中"] {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<_> = text.encode_utf16().flat_map(order).collect();
            let decoded = Utf16::detect(&bytes).unwrap().decode(&bytes).unwrap();
            assert_eq!(decoded, text.trim_start_matches('\u{feff}'));
        }
    }
}

#[test]
fn other_bytes_are_not_detected_and_half_a_character_is_refused() {
    // Too short (twice), no zero byte, two zero bytes, and UTF-8's byte-order mark.
    for other in [&b""[..], b"\0", b"ab", b"\0\0a", b"\xef\xbb\xbfa"] {
        assert!(Utf16::detect(other).is_none(), "{other:?}");
    }
    // An odd number of bytes, and half of a surrogate pair.
    for cut in [&b"a\0b"[..], b"a\0\x3d\xd8"] {
        assert_eq!(Utf16::detect(cut).unwrap().decode(cut), None);
    }
}
