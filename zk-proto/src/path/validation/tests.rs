//! Tests that path validation accepts the same paths as the Java server, and that its errors say
//! what is wrong and at which byte.

use alloc::format;
use alloc::string::String;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::*;

#[test]
fn each_error_names_its_position() {
    use PathErrorReason::*;
    let table = [
        ("", Empty),
        ("a/b", NotAbsolute),
        ("./a", NotAbsolute),
        ("//", EmptyComponent { at: 1 }),
        ("/a/", TrailingSlash { at: 2 }),
        ("//a", EmptyComponent { at: 1 }),
        ("/ä//b", EmptyComponent { at: 4 }),
        ("/a//", EmptyComponent { at: 3 }),
        ("/.", RelativeComponent { at: 1 }),
        ("/..", RelativeComponent { at: 1 }),
        ("/a/./b", RelativeComponent { at: 3 }),
        ("/a/../b", RelativeComponent { at: 3 }),
        ("/a/b/..", RelativeComponent { at: 5 }),
        ("/a\0", ForbiddenCharacter { at: 2, character: '\0' }),
        ("/ä/b\u{7f}c", ForbiddenCharacter { at: 5, character: '\u{7f}' }),
        ("/😀", ForbiddenCharacter { at: 1, character: '😀' }),
    ];

    for (path, reason) in table {
        let error = validate(path).unwrap_err();
        assert_eq!((error.path(), error.reason()), (path, reason));
    }
}

#[test]
fn every_short_path_is_judged_as_java_judges_it() {
    const ALPHABET: [char; 5] = ['/', '.', 'a', 'é', '\u{1f}'];
    // All strings of up to six of these characters.
    let mut paths = Vec::from([String::new()]);
    for _ in 0..6 {
        let longer = paths.iter().flat_map(|path| ALPHABET.map(|c| format!("{path}{c}"))).collect::<Vec<_>>();
        paths.extend(longer);
        paths.sort();
        paths.dedup();
    }

    for path in &paths {
        assert_eq!(validate(path).is_ok(), java_accepts(path), "{path:?}");
        // The server appends digits to a sequential path. Any digit can stand for them.
        assert_eq!(validate_sequential(path).is_ok(), java_accepts(&format!("{path}1")), "{path:?} sequential");
    }
}

/// `is_plain` is the fast path, which accepts only paths that are obviously valid. It leaves
/// non-ASCII text and names with a leading dot to the full check, even valid ones such as `/.a`.
#[test]
fn the_fast_path_treats_a_byte_the_same_at_every_position() {
    // `is_plain` checks eight bytes at a time, so it could miss a pair such as `//` that spans two
    // groups. Move each pair through a path with two full groups and a partial one.
    const PATH_BYTES: usize = 21;
    for (before, byte) in (0..=u8::MAX).flat_map(|byte| [(b'/', byte), (b'a', byte)]) {
        for at in 1..PATH_BYTES - 1 {
            let mut path = [b'a'; PATH_BYTES];
            path[0] = b'/';
            path[at] = before;
            path[at + 1] = byte;

            let ending_in_byte = &path[..at + 2];
            for path in [ending_in_byte, path.as_slice()] {
                assert_eq!(is_plain(path), is_plain_reference(path), "{}", path.escape_ascii());
            }
        }
    }
}

/// The rule of `is_plain`, without its optimizations.
fn is_plain_reference(path: &[u8]) -> bool {
    let is_printable_ascii = path.iter().all(|byte| matches!(byte, b' '..=b'~'));
    let has_empty_or_dot_name = path.windows(2).any(|pair| matches!(pair, b"//" | b"/."));
    path.starts_with(b"/") && !path.ends_with(b"/") && is_printable_ascii && !has_empty_or_dot_name
}

#[test]
fn every_character_is_judged_as_java_judges_it() {
    for character in '\0'..=char::MAX {
        let path = format!("/x{character}x");
        assert_eq!(validate(&path).is_ok(), java_accepts(&path), "{character:?}");
    }
}

#[test]
fn a_message_has_the_path_reason_and_position() {
    let error = validate("/a/b\n").unwrap_err();

    assert_eq!(error.to_string(), r#"invalid path "/a/b\n": character U+000A at byte 4 is not allowed"#);
}

#[test]
fn only_the_message_shortens_a_very_long_path() {
    let path = format!("/{}/", "ä".repeat(500));

    let error = validate(&path).unwrap_err();

    assert_eq!(error.path(), path);
    // The message keeps 120 characters: the slash and 119 letters.
    let expected = format!("invalid path \"/{}\"… (1002 bytes): it ends with '/' at byte 1001", "ä".repeat(119));
    assert_eq!(error.to_string(), expected);
}

/// The Java server's rule. It checks UTF-16 units and forbids surrogates, so it rejects every
/// character above U+FFFF, such as an emoji.
fn java_accepts(path: &str) -> bool {
    const DOT: u16 = 0x2e;
    let units = path.encode_utf16().collect::<Vec<_>>();
    let is_legal = |unit: &u16| !matches!(unit, 0..=0x1f | 0x7f..=0x9f | 0xd800..=0xf8ff | 0xfff0..);
    let components_are_legal = || {
        let mut components = units[1..].split(|unit| *unit == u16::from(b'/'));
        components.all(|component| !matches!(component, [] | [DOT] | [DOT, DOT]))
    };
    path == "/" || (path.starts_with('/') && units.iter().all(is_legal) && components_are_legal())
}
