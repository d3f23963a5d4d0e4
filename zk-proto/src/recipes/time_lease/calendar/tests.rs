//! Tests of the text format in which a lease stores its end time.
//!
//! The format is kazoo's: `2026-11-22T19:00:00`, in UTC and whole seconds. This client supports the
//! years 1970 to 9999.

use super::*;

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
        assert_eq!(format(at(seconds)), text);
        assert_eq!(parse(text), Some(at(seconds)), "{text}");
    }
    assert_eq!(format(at(1) + Duration::from_millis(999)), "1970-01-01T00:00:01", "the part of a second is dropped");
    // An earlier time is clamped to the start of 1970.
    assert_eq!(format(SystemTime::UNIX_EPOCH - Duration::from_secs(5)), "1970-01-01T00:00:00");
}

#[test]
fn every_day_of_four_centuries_is_written_as_by_jiff_and_read_back() {
    // The calendar repeats after an era of 400 years, so this covers every case.
    for day in 0..DAYS_PER_ERA {
        // `DAY` is in seconds. Vary the time of day too.
        let second_of_day = day % DAY;
        let seconds = day * DAY + second_of_day;
        let time = at(seconds);
        let expected = jiff::Timestamp::from_second(i64::try_from(seconds).unwrap()).unwrap();
        let text = format(time);
        assert_eq!(format!("{text}Z"), expected.to_string());
        assert_eq!(parse(&text), Some(time));
    }
}

#[test]
fn a_lease_ends_at_a_whole_second_within_the_supported_years() {
    // A lease of 0.2 s that starts at 5.9 s ends at 6.1 s. The format has no place for the 0.1 s.
    assert_eq!(lease_end(at(5) + Duration::from_millis(900), Duration::from_millis(200)), at(6));
    // An endless lease is capped, so that its year still has four digits.
    assert_eq!(parse(&format(lease_end(at(5), Duration::MAX))), Some(at(END_OF_9999)));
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
        "+001-01-01T00:00:00",
        // The first character is a digit, but takes three bytes and is not ASCII.
        "２00-01-01T00:00:00",
    ] {
        assert_eq!(parse(text), None, "{text}");
    }
}
