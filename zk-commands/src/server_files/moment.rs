//! Parses the values of `--at`, `--since` and `--until`, which select a point in a server's history
//! by zxid or by time, and `--time-zone`.

use std::{fmt, str::FromStr};

use clap::Args;
use jiff::{
    Span, Timestamp,
    civil::DateTime,
    fmt::temporal::{DateTimeParser, Pieces},
    tz::TimeZone,
};
use zk_proto::Zxid;

use crate::{failure::Failure, text::utc};

/// Help text that lists the formats that [`When`] accepts.
pub(crate) const WHEN_HELP: &str = "\
WHEN is a transaction (0x1f), a time before now (1h, 90m, \"2 days\"), or a date with an optional \
time: 2026-11-22T10:00. That is in UTC, or in the zone of --time-zone, unless it has its own: \
2026-11-22T10:00+01:00, \"2026-11-22 10:00 Europe/Berlin\".";

const EXPECTED: &str = "expected a transaction (0x1a), a time (2026-11-22T10:00:00Z), or a time before now (1h)";

/// A point in a server's history: a zxid or an absolute time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    Zxid(Zxid),
    /// Milliseconds since 1970.
    Time(i64),
}

impl Moment {
    /// Returns whether this moment is before the transaction with this zxid and time.
    pub(crate) fn is_before(self, zxid: Zxid, time_ms: i64) -> bool {
        match self {
            Self::Zxid(moment) => moment < zxid,
            Self::Time(moment) => moment < time_ms,
        }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zxid(zxid) => zxid.fmt(f),
            Self::Time(ms) => f.write_str(&utc(*ms)),
        }
    }
}

/// A moment as the user wrote it. It may depend on the time zone and on the present time.
#[derive(Clone, Debug)]
pub(crate) enum When {
    Zxid(Zxid),
    Ago(Span),
    Time(DateTime, Option<TimeZone>),
}

impl FromStr for When {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if let Some(digits) = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
            return parse_zxid(digits).map(Self::Zxid).ok_or_else(|| "expected a transaction, such as 0x1a".into());
        }
        // jiff would parse `10:00:00` as a span of ten hours, but it looks like a time of day. So
        // text with a colon is never a span.
        if !text.contains(':')
            && let Ok(span) = text.parse::<Span>()
        {
            // jiff parses `2 hours ago` as a negative span. Here it means the same as `2h`.
            return Ok(Self::Ago(span.abs()));
        }
        parse_time(text)
    }
}

fn parse_zxid(hex_digits: &str) -> Option<Zxid> {
    // `from_str_radix` alone would accept a sign.
    if !hex_digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    i64::from_str_radix(hex_digits, 16).ok().map(Zxid)
}

/// Parses a date with an optional time and zone.
fn parse_time(text: &str) -> Result<When, String> {
    let (time, zone_name) = split_trailing_zone(text);
    let time = with_leading_zeros(time.trim_end());
    let pieces = Pieces::parse(&time).map_err(|_| EXPECTED)?;
    // A zone within the timestamp, as in `10:00+01:00` or `10:00[Asia/Tokyo]`, takes priority.
    let own_zone = match pieces.to_numeric_offset() {
        Some(offset) => Some(offset.to_time_zone()),
        None => pieces.to_time_zone().map_err(|error| error.to_string())?,
    };
    let trailing_zone = zone_name.map(time_zone).transpose()?;
    let date_time = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    Ok(When::Time(date_time, own_zone.or(trailing_zone)))
}

/// Splits off a last word such as `Europe/Berlin` or `+0100`, or a final `Z`.
fn split_trailing_zone(text: &str) -> (&str, Option<&str>) {
    if let Some((time, last_word)) = text.rsplit_once(' ')
        && !last_word.starts_with(|first: char| first.is_ascii_digit())
    {
        return (time, Some(last_word));
    }
    match text.strip_suffix(['Z', 'z']) {
        Some(time) => (time, Some("Z")),
        None => (text, None),
    }
}

/// Turns `2024-1-5 9:30` into `2024-01-05 09:30`.
fn with_leading_zeros(time: &str) -> String {
    // Fractions of a second and a `[zone]` must stay unchanged: `.5` is not `.05`.
    let (numbers, rest) = time.split_at(time.find(['.', ',', '[']).unwrap_or(time.len()));
    let mut padded = String::new();
    for part in numbers.split_inclusive(|character: char| !character.is_ascii_digit()) {
        if part.bytes().filter(u8::is_ascii_digit).count() == 1 {
            padded.push('0');
        }
        padded.push_str(part);
    }
    padded + rest
}

fn time_zone(name: &str) -> Result<TimeZone, String> {
    if name.eq_ignore_ascii_case("z") || name.eq_ignore_ascii_case("utc") {
        return Ok(TimeZone::UTC);
    }
    if name.eq_ignore_ascii_case("local") {
        return TimeZone::try_system().map_err(|error| error.to_string());
    }
    // Use `parse_time_zone` only for offsets. It also accepts POSIX rules, in which `UTC+1`
    // surprisingly means an hour behind UTC.
    let zone =
        if name.starts_with(['+', '-']) { DateTimeParser::new().parse_time_zone(name) } else { TimeZone::get(name) };
    zone.map_err(|_| format!("unknown time zone {name:?}: expected a name such as Europe/Berlin, +01:00, or local"))
}

/// The time zone of a command.
#[derive(Args, Debug)]
pub(crate) struct Zone {
    /// The time zone for printed log times, and for arguments that specify no zone: Europe/Berlin,
    /// +01:00, or local [default: UTC]
    #[arg(long, visible_alias = "tz", value_name = "ZONE", allow_hyphen_values = true, value_parser = time_zone)]
    time_zone: Option<TimeZone>,
}

impl Zone {
    /// Resolves `when` with this zone and the current time. `option` names the option in errors.
    pub(crate) fn moment(&self, option: &str, when: Option<&When>) -> Result<Option<Moment>, Failure> {
        let moment = when.map(|when| self.moment_at(when, Timestamp::now())).transpose();
        moment.map_err(|message| Failure::usage(message).about(option))
    }

    fn moment_at(&self, when: &When, now: Timestamp) -> Result<Moment, String> {
        let default = self.time_zone.clone().unwrap_or(TimeZone::UTC);
        let time = match when {
            When::Zxid(zxid) => return Ok(Moment::Zxid(*zxid)),
            When::Ago(span) => {
                now.to_zoned_datetime(default).checked_sub(*span).map_err(|_| "this is too long ago")?.timestamp()
            }
            When::Time(time, zone) => {
                let time = zone.as_ref().unwrap_or(&default).to_ambiguous_timestamp(*time);
                if time.is_ambiguous() {
                    let message = "clocks in this zone skip or repeat this time: add its offset, such as +01:00";
                    return Err(message.into());
                }
                time.unambiguous().map_err(|error| error.to_string())?
            }
        };
        Ok(Moment::Time(time.as_millisecond()))
    }

    /// Formats milliseconds since 1970 in this zone.
    pub(crate) fn format(&self, ms: i64) -> String {
        match (&self.time_zone, Timestamp::from_millisecond(ms)) {
            (Some(zone), Ok(time)) if *zone != TimeZone::UTC => {
                format!("{:.3}", time.display_with_offset(zone.to_offset(time)))
            }
            _ => utc(ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2024-02-29T00:00:00Z.
    const LEAP_DAY: i64 = 1_709_164_800_000;
    const HOUR: i64 = 3_600_000;

    fn zone(name: &str) -> Zone {
        Zone { time_zone: Some(time_zone(name).unwrap()) }
    }

    /// Parses `text` with `--time-zone zone_name`, as if the present time were `LEAP_DAY`.
    fn moment(text: &str, zone_name: &str) -> Result<Moment, String> {
        zone(zone_name).moment_at(&text.parse()?, Timestamp::from_millisecond(LEAP_DAY).unwrap())
    }

    #[test]
    fn printed_times_can_be_parsed() {
        for name in ["UTC", "Europe/Berlin", "-03:30"] {
            // The epoch, and times around the end of February in 2000, 2024 and 2100.
            for ms in [0, 951_782_399_123, 951_868_800_000, 1_709_251_199_999, 4_107_542_400_000] {
                let text = zone(name).format(ms);
                // The text has its own offset, so the default zone must not matter.
                assert_eq!(moment(&text, "Asia/Tokyo"), Ok(Moment::Time(ms)), "{text}");
            }
        }
        assert_eq!(moment("0x1a", "UTC"), Ok(Moment::Zxid(Zxid(26))));
    }

    #[test]
    fn a_zone_in_the_text_overrides_the_time_zone_option() {
        assert_eq!(moment("2024-02-29", "UTC"), Ok(Moment::Time(LEAP_DAY)));
        assert_eq!(moment("2024-02-29Z", "+01:00"), Ok(Moment::Time(LEAP_DAY)));
        assert_eq!(moment("2024-02-29T00:00", "UTC"), Ok(Moment::Time(LEAP_DAY)));
        assert_eq!(moment(" 2024-2-29 0:0:0.5 ", "UTC"), Ok(Moment::Time(LEAP_DAY + 500)));
        assert_eq!(moment("2024-02-29 00:00:00,123", "UTC"), Ok(Moment::Time(LEAP_DAY + 123)));
        assert_eq!(moment("2024-02-29 00:00", "europe/berlin"), Ok(Moment::Time(LEAP_DAY - HOUR)));
        assert_eq!(moment("2024-02-29 00:00 UTC", "Europe/Berlin"), Ok(Moment::Time(LEAP_DAY)));
        assert_eq!(moment("2024-02-29 00:00 +0100", "UTC"), Ok(Moment::Time(LEAP_DAY - HOUR)));
        assert_eq!(moment("2024-02-29T00:00-05:00", "Europe/Berlin"), Ok(Moment::Time(LEAP_DAY + 5 * HOUR)));
        assert_eq!(moment("2024-02-29 00:00 America/New_York", "UTC"), Ok(Moment::Time(LEAP_DAY + 5 * HOUR)));
        assert_eq!(moment("2024-02-29T00:00[Asia/Tokyo]", "UTC"), Ok(Moment::Time(LEAP_DAY - 9 * HOUR)));
    }

    #[test]
    fn a_duration_is_a_time_before_now() {
        for (text, hours) in [("1h", 1), ("120m", 2), ("1h60m", 2), ("2 hours ago", 2), ("2d", 48), ("1w", 168)] {
            assert_eq!(moment(text, "UTC"), Ok(Moment::Time(LEAP_DAY - hours * HOUR)), "{text}");
        }
    }

    #[test]
    fn invalid_and_ambiguous_moments_are_refused() {
        for text in [
            "",
            "0x",
            "1a",
            "2024",
            "10:00:00",
            "yesterday",
            "2024-02",
            "2024-02-31",
            "2024-13-01",
            "2024-01-01T25:00",
            "2024-01-01T-1:00",
            "0x-1",
            "0x+1",
            "2024-01-01T10:00:00.+1",
            "2024-01-01 10:00 PM",
            "2024-01-01 10:00 UTC+1",
            // Daylight saving time in Berlin skips the first of these, and repeats the second.
            "2024-03-31 02:30",
            "2024-10-27 02:30",
        ] {
            assert!(moment(text, "Europe/Berlin").is_err(), "{text}");
        }
    }
}
