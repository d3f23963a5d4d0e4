//! Tests the helpers that split and join node paths, and that parse sequence numbers.

use super::*;

#[test]
fn paths_split_into_parent_and_name() {
    let valid = [("/", None, ""), ("/a", Some("/"), "a"), ("/a/b", Some("/a"), "b"), ("/a/b/c", Some("/a/b"), "c")];
    let invalid = [("", None, ""), ("a", None, "a"), ("a/b", Some("a"), "b"), ("/a/", Some("/a"), "")];
    for (path, expected_parent, expected_name) in valid.into_iter().chain(invalid) {
        assert_eq!((parent(path), name(path)), (expected_parent, expected_name), "{path}");
    }
}

#[test]
fn names_are_joined_by_one_slash() {
    for (parent, name, expected) in [
        ("/", "a", "/a"),
        ("/a", "b", "/a/b"),
        ("/a", "b/c", "/a/b/c"),
        ("/a/", "/b", "/a/b"),
        ("", "a", "/a"),
        ("/a", "", "/a"),
        ("/", "", "/"),
    ] {
        assert_eq!(join(parent, name), expected, "{parent:?} and {name:?}");
    }
    for path in ["/a", "/a/b", "/a/b/c"] {
        assert_eq!(join(parent(path).unwrap(), name(path)), path);
    }
}

#[test]
fn the_number_of_a_sequential_node_has_ten_digits() {
    for (path, expected) in [
        ("/a/job-0000000000", Some(0)),
        ("/a/0000000042", Some(42)),
        ("/2147483647", Some(2_147_483_647)),
        // Only the last ten digits count, so the prefix is `v2`.
        ("/v20000000007", Some(7)),
        // Above `i32::MAX`.
        ("/a-2147483648", None),
        // Only nine digits.
        ("/a/job-000000042", None),
        // A sign is not a digit, although `str::parse` accepts it.
        ("/a/job-+000000042", None),
        ("/0000000042/job", None),
        // The last ten bytes begin inside the `ä`.
        ("/ä000000042", None),
        ("/größe0000000042", Some(42)),
        ("/", None),
    ] {
        assert_eq!(sequence(path), expected, "{path}");
    }
}
