//! The data of a lease's node, in kazoo's format:
//! `{"version": 1, "holder": "host-7", "end": "2026-11-22T19:00:00"}`.

use std::time::{Duration, SystemTime};

// `humantime` reads no time after 2038 on 32-bit systems, and `jiff` takes much longer to build.
use der::DateTime;
use serde_json::Value;

use crate::client::{Error, ErrorKind};

/// The last second whose year has four digits, counted from 1970.
const END_OF_9999: u64 = 253_402_300_799;

/// The holder of a lease, and its end. The node stores it as a flat JSON object in kazoo's format,
/// so that both clients can share a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) holder: String,
    pub(super) end: SystemTime,
}

/// The result of parsing a node's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    Record(Record),
    /// A later format.
    OtherVersion,
    Unreadable,
}

impl Record {
    pub(super) fn not_acquired(&self) -> Error {
        ErrorKind::NotAcquired { limit: None, holder: Some(self.holder.clone()), until: Some(self.end) }.into()
    }

    pub(super) fn to_json(&self) -> String {
        let holder = Value::from(self.holder.as_str());
        format!(r#"{{"version": 1, "holder": {holder}, "end": "{}"}}"#, format_time(self.end))
    }

    pub(super) fn parse(data: &[u8]) -> Parsed {
        let Ok(fields) = serde_json::from_slice::<Value>(data) else { return Parsed::Unreadable };
        match (&fields["version"], &fields["holder"], fields["end"].as_str().and_then(parse_time)) {
            (Value::Number(version), ..) if version.as_u64() != Some(1) => Parsed::OtherVersion,
            (Value::Number(_), Value::String(holder), Some(end)) => {
                Parsed::Record(Self { holder: holder.clone(), end })
            }
            _ => Parsed::Unreadable,
        }
    }
}

/// Returns the time `duration` after `now` in whole seconds, within the years 1970 to 9999.
pub(super) fn lease_end(now: SystemTime, duration: Duration) -> SystemTime {
    let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    SystemTime::UNIX_EPOCH + Duration::from_secs(since.saturating_add(duration).as_secs().min(END_OF_9999))
}

/// Formats a result of [`lease_end`]. kazoo means UTC, but cannot read a `Z`.
fn format_time(time: SystemTime) -> String {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    DateTime::from_unix_duration(since).unwrap_or(DateTime::INFINITY).to_string().replace('Z', "")
}

fn parse_time(text: &str) -> Option<SystemTime> {
    let time: DateTime = format!("{text}Z").parse().ok()?;
    SystemTime::UNIX_EPOCH.checked_add(time.unix_duration())
}

#[cfg(test)]
mod tests {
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
    }

    #[test]
    fn the_escapes_of_kazoo_and_of_earlier_releases_are_read() {
        let stored = br#"{"version": 1, "holder": "\u00e9 \ud83d\ude00\u000a\u007f", "end": "2001-09-09T01:46:40"}"#;
        assert_eq!(Record::parse(stored), Parsed::Record(record("é 😀\n\u{7F}")));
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

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn known_times_are_formatted_and_parsed() {
        // The first and last supported second, and leap days: 1972 and 2000 have one, but 2100 does
        // not.
        let table = [
            (0, "1970-01-01T00:00:00"),
            (68_169_599, "1972-02-28T23:59:59"),
            (68_169_600, "1972-02-29T00:00:00"),
            (951_782_400, "2000-02-29T00:00:00"),
            (951_868_800, "2000-03-01T00:00:00"),
            (1_000_000_000, "2001-09-09T01:46:40"),
            (4_107_542_400, "2100-03-01T00:00:00"),
            (253_402_300_799, "9999-12-31T23:59:59"),
        ];
        for (seconds, text) in table {
            assert_eq!(format_time(at(seconds)), text);
            assert_eq!(parse_time(text), Some(at(seconds)), "{text}");
        }
        assert_eq!(
            format_time(at(1) + Duration::from_millis(999)),
            "1970-01-01T00:00:01",
            "the part of a second is dropped"
        );
    }

    #[test]
    fn a_lease_ends_at_a_whole_second_within_the_supported_years() {
        // A lease of 0.2 s that starts at 5.9 s ends at 6.1 s. The format has no place for the
        // 0.1 s.
        assert_eq!(lease_end(at(5) + Duration::from_millis(900), Duration::from_millis(200)), at(6));
        // An endless lease is capped, so that its year still has four digits.
        assert_eq!(parse_time(&format_time(lease_end(at(5), Duration::MAX))), Some(at(END_OF_9999)));
        // A start before 1970 counts as second 0.
        assert_eq!(lease_end(SystemTime::UNIX_EPOCH - Duration::from_secs(9), Duration::from_secs(2)), at(2));
    }

    #[test]
    fn invalid_times_are_refused() {
        for text in [
            "",
            "1970-01-01",
            "1969-12-31T23:59:59", // a real time, but before 1970
            "2001-02-29T00:00:00",
            "2001-13-01T00:00:00",
            "2001-00-01T00:00:00",
            "2001-01-00T00:00:00",
            "2001-01-01T24:00:00",
            "2001-01-01T00:60:00",
            "2001-01-01T00:00:60",
            "2001-01-01 00:00:00",
            "2001-01-01T00:00:00.5",
            "2001-01-01T00:00:00+02:00",
            "+001-01-01T00:00:00",
            // The first character is a digit, but takes three bytes and is not ASCII.
            "２00-01-01T00:00:00",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
