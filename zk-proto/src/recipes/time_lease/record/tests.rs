//! Tests the JSON record in a time lease's node, which names the holder and the end of the lease.
//! The format is kazoo's, so that both clients can share a lease.

use std::time::Duration;

use super::*;

fn record(holder: &str) -> Record {
    Record { holder: holder.into(), end: SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000) }
}

#[test]
fn a_record_is_written_as_kazoo_writes_it_and_read_back() {
    let written = record("host-7").to_json();
    assert_eq!(written, r#"{"version": 1, "holder": "host-7", "end": "2001-09-09T01:46:40"}"#);
    for holder in ["", "host-7", "quote \" and \\", "é 😀\n\u{7F}"] {
        assert_eq!(Record::parse(record(holder).to_json().as_bytes()), Parsed::Record(record(holder)));
    }
    // One escape for `é`, and a surrogate pair for the emoji.
    assert_eq!(record("é😀").to_json().matches("\\u").count(), 3, "only ASCII, as Python does");
}

#[test]
fn any_key_order_and_spacing_are_accepted_and_other_versions_are_recognized() {
    let spaced = br#" {"end":"2001-09-09T01:46:40" , "more": -1.5e3, "holder":"a\/\u00e9","version":1} "#;
    assert_eq!(Record::parse(spaced), Parsed::Record(record("a/é")));
    assert_eq!(Record::parse(br#"{"version": 2}"#), Parsed::OtherVersion);
    assert_eq!(Record::parse(br#"{"version": 2, "holder": "a", "end": "x"}"#), Parsed::OtherVersion);
}

#[test]
fn other_data_is_refused_without_a_panic() {
    let good = record("a\"é😀").to_json();
    for end in 0..good.len() {
        assert_eq!(Record::parse(&good.as_bytes()[..end]), Parsed::Unreadable, "{end}");
    }
    for text in [
        "null",
        "{}",
        r#"{"version": "1"}"#,
        r#"{"version": 1, "holder": 1, "end": "2001-09-09T01:46:40"}"#,
        r#"{"version": 1, "holder": "a", "end": "soon"}"#,
        // Half of a surrogate pair, then an escape without four hex digits.
        r#"{"version": 1, "holder": "\ud83d", "end": "2001-09-09T01:46:40"}"#,
        r#"{"version": 1, "holder": "\u+12", "end": "2001-09-09T01:46:40"}"#,
        r#"{"version": 1,}"#,
        r#"{"version": [1]}"#,
    ] {
        assert_eq!(Record::parse(text.as_bytes()), Parsed::Unreadable, "{text}");
    }
}
