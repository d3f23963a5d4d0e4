//! Parses and formats durations, sizes, sessions and dates, and shortens messages.

pub(crate) mod escape;

use std::{borrow::Cow, time::Duration};

use jiff::Timestamp;
use zk_proto::SessionId;
pub(crate) use zk_settings::internal::parse_size as size;
use zk_settings::internal::{LONGEST_TIME, parse_duration};

/// Parses a time as settings do, such as `500ms` or `1m 30s`. A number without a unit means seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let time = match (bare_number(number), &text[number.len()..]) {
        // Scripts compute numbers such as `.333`, which the parser of settings refuses.
        (Some(count), unit) => {
            let unit = if unit.is_empty() { Duration::from_secs(1) } else { parse_duration(&format!("1{unit}"))? };
            let time = Duration::try_from_secs_f64(count * unit.as_secs_f64()).ok();
            time.filter(|time| *time <= LONGEST_TIME).ok_or("the time is too long")?
        }
        (None, _) => parse_duration(text)?,
    };
    if time.is_zero() { Err("the time must be greater than zero".into()) } else { Ok(time) }
}

fn bare_number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|_| text.chars().all(|character| character.is_ascii_digit() || character == '.'))
}

/// Like [`duration`], for a time that people count in different units, such as a node's age:
/// `find -mtime 3` means days, and zkCli's `create -t 3` means milliseconds.
pub(crate) fn duration_with_unit(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    if bare_number(text).is_some() {
        return Err(format!("the time needs a unit: {text}ms, {text}s, {text}m, {text}h or {text}d"));
    }
    Ok(time)
}

/// Parses a session id as ZooKeeper prints it, such as `0x10000f1b2c40001`.
pub(crate) fn session(text: &str) -> Result<SessionId, String> {
    let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    // `from_str_radix` alone would accept a leading plus sign.
    let digits = digits.filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    // Servers treat the id as a signed number, and use zero for "no session".
    match digits.map(|digits| u64::from_str_radix(digits, 16)) {
        Some(Ok(number)) if number != 0 => Ok(SessionId(i64::from_ne_bytes(number.to_ne_bytes()))),
        _ => Err("expected a session id, such as 0x10000f1b2c40001".into()),
    }
}

/// Formats milliseconds since 1970 as `2024-02-29T23:59:59.123Z`.
pub(crate) fn utc(ms: i64) -> String {
    match Timestamp::from_millisecond(ms) {
        Ok(time) => format!("{time:.3}"),
        // Beyond the years that have four digits.
        Err(_) => format!("{ms} ms after 1970-01-01T00:00:00.000Z"),
    }
}

/// Returns a suffix for a message about one node, saying that `count` other nodes are affected too.
pub(crate) fn and_others(count: usize) -> String {
    match count {
        0 => String::new(),
        1 => "; the same holds for 1 other node".into(),
        _ => format!("; the same holds for {count} other nodes"),
    }
}

/// Shortens a word of the input that a message quotes.
pub(crate) fn shorten_word(word: &str) -> Cow<'_, str> {
    const MAX_CHARS: usize = 120;
    shorten(word, MAX_CHARS)
}

/// Shortens a whole message. Paths, and the errors of libraries, can repeat megabytes of input.
pub(crate) fn shorten_message(message: &str) -> Cow<'_, str> {
    /// Has room for a connection error with a reason for each server.
    const MAX_CHARS: usize = 4000;
    shorten(message, MAX_CHARS)
}

/// Omits the middle of a long text, because a message ends with its reason or advice.
fn shorten(text: &str, max_chars: usize) -> Cow<'_, str> {
    let mut characters = text.char_indices();
    let (Some((start, _)), Some((end, _))) = (characters.nth(max_chars / 2), characters.nth_back(max_chars / 2 - 1))
    else {
        return text.into();
    };
    format!("{}… ({} bytes omitted) …{}", &text[..start], end - start, &text[end..]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units() {
        for (text, ms) in [
            ("10s", 10_000),
            ("500ms", 500),
            ("1.5s", 1_500),
            ("2m", 120_000),
            ("1h", 3_600_000),
            ("2d", 172_800_000),
            ("7", 7_000),
            (".25", 250),
            (".5s", 500),
            ("0.333h", 1_198_800),
            ("1m 30s", 90_000),
            ("1 s", 1_000),
            ("5w", 35 * 86_400_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in [
            "",
            "s",
            "1x",
            "-1s",
            "1 30",
            "1 30m",
            "1m 30",
            "5M",
            "1,5s",
            "0",
            "0ms",
            "1.2.3s",
            "99999999999999999999999h",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_long_text_loses_its_middle() {
        assert_eq!(shorten("äbcö", 4), "äbcö");
        assert_eq!(shorten("aäöüb", 4), "aä… (2 bytes omitted) …üb");
    }

    #[test]
    fn sizes_have_units() {
        for (text, bytes) in [
            ("0", 0),
            ("1000", 1000),
            ("10k", 10_240),
            ("4M", 4 << 20),
            ("4MiB", 4 << 20),
            ("1.5M", 3 << 19),
            ("1 kB", 1024),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in ["", "k", "-1", "1.000", "1 5k", "1,000", "4G", "2048M", "99999999999999999999"] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn session_ids_survive_a_round_trip() {
        for number in [1, 0x0100_00f1_b2c4_0001, i64::MIN, -1] {
            assert_eq!(session(&SessionId(number).to_string()), Ok(SessionId(number)));
        }
        for text in ["", "0x", "0x0", "1", "0x1g", "0x+1", "0x11111111111111111", "me"] {
            assert!(session(text).is_err(), "{text}");
        }
    }

    #[test]
    fn dates_are_those_of_the_calendar() {
        let table = [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_123, "2000-02-28T23:59:59.123Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (951_868_800_000, "2000-03-01T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
        ];

        for (ms, text) in table {
            assert_eq!(utc(ms), text);
        }
    }

    #[test]
    fn any_time_can_be_formatted() {
        for ms in [i64::MIN, i64::MAX] {
            assert!(utc(ms).ends_with('Z'));
        }
    }
}
