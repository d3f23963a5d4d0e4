//! Unit tests of `recipes::time_lease::calendar`.

use super::*;

fn at(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}

#[test]
fn known_times_are_formatted_and_parsed() {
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
    assert_eq!(format(SystemTime::UNIX_EPOCH - Duration::from_secs(5)), "1970-01-01T00:00:00");
}

#[test]
fn every_day_of_four_centuries_is_written_as_by_jiff_and_read_back() {
    for day in 0..DAYS_PER_ERA {
        // `day % DAY` varies the time of day too.
        let time = at(day * DAY + day % DAY);
        let expected = jiff::Timestamp::from_second(i64::try_from(day * DAY + day % DAY).unwrap()).unwrap();
        let text = format(time);
        assert_eq!(format!("{text}Z"), expected.to_string());
        assert_eq!(parse(&text), Some(time));
    }
}

#[test]
fn an_end_is_a_whole_second_that_can_be_written() {
    assert_eq!(lease_end(at(5) + Duration::from_millis(900), Duration::from_millis(200)), at(6));
    assert_eq!(parse(&format(lease_end(at(5), Duration::MAX))), Some(at(END_OF_9999)));
    assert_eq!(lease_end(SystemTime::UNIX_EPOCH - Duration::from_secs(9), Duration::from_secs(2)), at(2));
}

#[test]
fn invalid_times_are_refused() {
    for text in [
        "",
        "1970-01-01",
        "1969-12-31T23:59:59",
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
        // The first digit is not ASCII.
        "２00-01-01T00:00:00",
    ] {
        assert_eq!(parse(text), None, "{text}");
    }
}
