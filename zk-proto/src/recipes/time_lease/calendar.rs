//! Times as kazoo writes them: `2026-11-22T19:00:00`, in UTC and whole seconds.
//!
//! Recipes are a default feature, so a calendar library here would be built by every program. A
//! test compares this arithmetic with `jiff`.

use std::time::{Duration, SystemTime};

const DAY: u64 = 86_400;

/// Days from 0000-03-01 to 1970-01-01. The arithmetic below lets years begin in March, so that the
/// leap day is the last day of its year.
const DAYS_TO_1970: u64 = 719_468;

/// An *era* is 400 years, after which the Gregorian calendar repeats.
const DAYS_PER_ERA: u64 = 146_097;

/// In seconds since 1970.
const END_OF_9999: u64 = 253_402_300_799;

/// Returns the time `duration` after `now` in whole seconds, capped at the end of the year 9999.
pub(super) fn lease_end(now: SystemTime, duration: Duration) -> SystemTime {
    let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    SystemTime::UNIX_EPOCH + Duration::from_secs(since.saturating_add(duration).as_secs().min(END_OF_9999))
}

/// Formats a time without fractions of a second. Times before 1970 become 1970.
pub(super) fn format(time: SystemTime) -> String {
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let (year, month, day) = date_from_days(seconds / DAY);
    let hour = seconds % DAY / 3_600;
    let minute = seconds % 3_600 / 60;
    let second = seconds % 60;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
}

/// Parses a time from 1970 to 9999.
pub(super) fn parse(text: &str) -> Option<SystemTime> {
    let bytes = text.as_bytes();
    // The form is `YYYY-MM-DDThh:mm:ss`.
    let is_in_form = bytes.len() == 19
        && bytes.iter().enumerate().all(|(index, byte)| match index {
            4 | 7 => *byte == b'-',
            10 => *byte == b'T',
            13 | 16 => *byte == b':',
            _ => byte.is_ascii_digit(),
        });
    if !is_in_form {
        return None;
    }
    let number = |from: usize, to: usize| text[from..to].parse::<u64>().ok();
    let year = number(0, 4)?;
    let month = number(5, 7)?;
    let day = number(8, 10)?;
    let hour = number(11, 13)?;
    let minute = number(14, 16)?;
    let second = number(17, 19)?;
    if year < 1970 || hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    let days = days_from_date(year, month, day)?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(days * DAY + hour * 3_600 + minute * 60 + second))
}

/// Returns the year, month and day of a day number, counted from 1970-01-01.
fn date_from_days(days: u64) -> (u64, u64, u64) {
    let days = days + DAYS_TO_1970;
    let era = days / DAYS_PER_ERA;
    let day_of_era = days % DAYS_PER_ERA;
    // Leave out the leap days: one in 4 years, none in 100, but one in 400. The divisors are the
    // days in 4 years (without the leap day), in 100 years, and in 400 years (without the last
    // day).
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    // From March on, the month lengths repeat every 5 months, which have 153 days. Adding 2 makes
    // the division round to the lengths 31, 30, 31, 30, 31.
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    // 0 is March. 10 and 11 are January and February of the next calendar year.
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    let year = year_of_era + era * 400 + u64::from(month <= 2);
    (year, month, day)
}

/// Returns the day of a date, counted from 1970-01-01. `None` when there is no such date.
fn days_from_date(year: u64, month: u64, day: u64) -> Option<u64> {
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    // The inverse of `date_from_days`, which explains the numbers.
    let year_from_march = year - u64::from(month <= 2);
    let era = year_from_march / 400;
    let year_of_era = year_from_march % 400;
    let month_from_march = (month + 9) % 12;
    let day_of_year = (153 * month_from_march + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    let days = (era * DAYS_PER_ERA + day_of_era).checked_sub(DAYS_TO_1970)?;
    // The 30th of February would become a day in March.
    (date_from_days(days) == (year, month, day)).then_some(days)
}

#[cfg(test)]
mod tests;
