//! How a *release*, an immutable version of a configuration, is stored.
//!
//! A release is a node whose data is its [`ReleaseState`]. It has a child for each *setting*, a key
//! with data. A separate node, the *pointer*, names the current release.

use super::*;

/// A release name: a number of at least 10 digits, and a UUID of 32 hex digits.
const NAME: &str = "0000000007-0123456789abcdef0123456789abcdef";

#[test]
fn only_a_well_formed_release_name_has_a_number() {
    let table = [
        (NAME, Some(7)),
        ("12345678901-0123456789abcdef0123456789abcdef", Some(12_345_678_901)),
        ("7-0123456789abcdef0123456789abcdef", None),
        ("0000000007", None),
        ("0000000007-0123456789abcdef", None),
        ("+000000007-0123456789abcdef0123456789abcdef", None),
        ("99999999999999999999999-0123456789abcdef0123456789abcdef", None),
        ("", None),
    ];
    for (name, expected) in table {
        assert_eq!(number(name), expected, "{name}");
    }
}

#[test]
fn a_pointer_must_start_with_a_release_name() {
    assert_eq!(parse_pointer(format!("{NAME} somebody").as_bytes()), Ok(NAME), "later words are ignored");
    assert_eq!(parse_pointer(format!("{NAME}\n").as_bytes()), Ok(NAME), "as written by hand");
    for bad in [&b""[..], b" ", b"../x", b"\xFF", b"7"] {
        assert!(parse_pointer(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn each_state_survives_a_round_trip_and_other_data_is_refused() {
    let manifest = Manifest { settings: 12, checksum: 0x00AB_CDEF };
    for state in [ReleaseState::Writing, ReleaseState::Leaving, ReleaseState::Published(manifest)] {
        assert_eq!(ReleaseState::decode(&state.encode()), Some(state));
    }
    for bad in [&b""[..], b"published", b"published 1", b"published x 1", b"published 1 x", b"\xFF", b"else"] {
        assert_eq!(ReleaseState::decode(bad), None, "{bad:?}");
    }
}

#[test]
fn every_key_has_a_node_name_of_its_own() {
    let table = [
        ("host", "host"),
        ("db/host", "db%2Fhost"),
        ("100%", "100%25"),
        ("a.b-c_d", "a.b-c_d"),
        (".", "%2E"),
        ("..", "%2E%2E"),
        ("...", "..."),
        ("", "%"),
        ("é", "%C3%A9"),
        ("\0", "%00"),
    ];
    for (text, name) in table {
        assert_eq!(node_name(text), name);
        assert_eq!(key(name).as_deref(), Some(text));
    }
    // `key` accepts only names that `node_name` produces, so that no two nodes have the same key.
    // It therefore refuses other spellings, such as `%41` for `A`, as well as malformed escapes and
    // invalid UTF-8.
    for foreign in ["%2", "%zz", "%FF", "a b", "%2e", "%41", "%+1"] {
        assert_eq!(key(foreign), None, "{foreign}");
    }
}

#[test]
fn the_checksum_depends_on_which_data_belongs_to_which_key() {
    let sum = |settings: &[(&str, &'static str)]| {
        checksum(&settings.iter().map(|(key, data)| (key.to_string(), Bytes::from_static(data.as_bytes()))).collect())
    };
    // Three of these concatenate to "abc", and two to "". So their checksums differ only if the
    // boundaries between keys and data count too.
    let different =
        [sum(&[]), sum(&[("a", "bc")]), sum(&[("ab", "c")]), sum(&[("a", "b"), ("c", "")]), sum(&[("", "")])];
    for (index, one) in different.iter().enumerate() {
        assert!(!different[index + 1..].contains(one), "{different:?}");
    }
}

/// Splits settings with these data sizes into batches of up to `max_nodes` nodes and 1,000 bytes.
/// Returns the number of settings in each batch.
///
/// A setting counts as its data plus 6 bytes for its path, such as `/r/000`.
fn batch_lengths(data_sizes: &[usize], max_nodes: usize) -> Vec<usize> {
    let settings: Settings =
        data_sizes.iter().enumerate().map(|(index, size)| (format!("{index:03}"), vec![0; *size].into())).collect();
    let max_bytes = 1_000;
    batches("/r", &settings, max_nodes, max_bytes, |(path, data)| path.len() + data.len())
        .iter()
        .map(Vec::len)
        .collect()
}

#[test]
fn a_batch_is_bounded_in_nodes() {
    let max_nodes = 3;
    assert!(batch_lengths(&[], max_nodes).is_empty());
    assert_eq!(batch_lengths(&[1; 3], max_nodes), [3]);
    assert_eq!(batch_lengths(&[1; 7], max_nodes), [3, 3, 1]);
}

#[test]
fn a_batch_is_bounded_in_bytes() {
    let max_nodes = 9;
    // The oversized first setting gets its own batch. Then 7 + 7 + 506 bytes fit, but not 506 more.
    assert_eq!(batch_lengths(&[2_000, 1, 1, 500, 500], max_nodes), [1, 3, 1]);
}

#[test]
fn a_batch_has_at_least_one_setting() {
    let max_nodes = 0;
    assert_eq!(batch_lengths(&[1; 2], max_nodes), [1, 1]);
}
