use super::*;

/// A release name: a number of at least 10 digits, and a UUID of 32 hex digits.
const NAME: &str = "0000000007-0123456789abcdef0123456789abcdef";

#[test]
fn only_names_of_releases_are_accepted_in_a_pointer() {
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
    assert_eq!(parse_pointer(format!("{NAME} somebody").as_bytes()), Ok(NAME));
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
    // Malformed escapes, invalid UTF-8, and spellings that `node_name` does not use.
    for foreign in ["%2", "%zz", "%FF", "a b", "%2e", "%41", "%+1"] {
        assert_eq!(key(foreign), None, "{foreign}");
    }
}

#[test]
fn the_checksum_depends_on_which_data_belongs_to_which_key() {
    let sum = |settings: &[(&str, &'static str)]| {
        checksum(&settings.iter().map(|(key, data)| (key.to_string(), Bytes::from_static(data.as_bytes()))).collect())
    };
    let different =
        [sum(&[]), sum(&[("a", "bc")]), sum(&[("ab", "c")]), sum(&[("a", "b"), ("c", "")]), sum(&[("", "")])];
    for (index, one) in different.iter().enumerate() {
        assert!(!different[index + 1..].contains(one), "{different:?}");
    }
}

#[test]
fn a_batch_is_bounded_in_nodes_and_in_bytes() {
    let settings = |sizes: &[usize]| -> Settings {
        sizes.iter().enumerate().map(|(index, size)| (format!("{index:03}"), vec![0; *size].into())).collect()
    };
    let max_bytes = 1_000;
    // Returns the length of each batch. A setting counts as its data plus 6 bytes of path.
    let lengths = |sizes: &[usize], max_nodes| -> Vec<usize> {
        batches("/r", &settings(sizes), max_nodes, max_bytes, |(path, data)| path.len() + data.len())
            .iter()
            .map(Vec::len)
            .collect()
    };
    assert_eq!(lengths(&[], 3), [0; 0]);
    assert_eq!(lengths(&[1; 3], 3), [3]);
    assert_eq!(lengths(&[1; 7], 3), [3, 3, 1]);
    // A setting over either limit gets its own batch. 7 + 7 + 506 bytes fit, but not 506 more.
    assert_eq!(lengths(&[2_000, 1, 1, 500, 500], 9), [1, 3, 1]);
    assert_eq!(lengths(&[1; 2], 0), [1, 1]);
}
