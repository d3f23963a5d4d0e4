//! Parses values as people write them. No error repeats the value, which may be a misplaced secret.

use std::time::Duration;

/// 24 days: the protocol counts milliseconds in an `i32`, which overflows on the 25th day.
const MAX_DURATION: Duration = Duration::from_hours(24 * 24);

/// About 30,000 years. Adding a much longer time to a clock's reading would overflow. Not part of
/// the API.
pub const LONGEST_TIME: Duration = Duration::from_secs(1_000_000_000_000);

/// Parses a time with units, such as `10s`, `500ms`, `1.5s` or `1m 30s`. Not part of the API.
///
/// # Errors
///
/// What was expected.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    // To `humantime`, `M` means months, but people also type it for minutes.
    if text.split(|character: char| !character.is_alphabetic()).any(|unit| unit == "M") {
        return Err("the unit M is ambiguous: write m for minutes");
    }
    refuse_split_number(text)?;
    // `humantime` can panic when a sum overflows, so it gets one term at a time.
    let mut sum = Duration::ZERO;
    let mut rest = text.trim();
    loop {
        let (term, after) = split_after_unit(rest);
        let time = humantime::parse_duration(term).map_err(|error| match error {
            humantime::DurationError::NumberOverflow => "the time is too long, or too precise for its unit",
            _ => "expected a time with a unit, such as \"10s\", \"500ms\" or \"2m\"",
        })?;
        sum = sum.checked_add(time).filter(|sum| *sum <= LONGEST_TIME).ok_or("the time is too long")?;
        if after.is_empty() {
            return Ok(sum);
        }
        rest = after;
    }
}

/// Splits a text after its first run of letters.
fn split_after_unit(text: &str) -> (&str, &str) {
    let from_unit = text.trim_start_matches(|character: char| !character.is_alphabetic());
    text.split_at(text.len() - from_unit.trim_start_matches(char::is_alphabetic).len())
}

/// Parses a timeout. A bare number is refused, because it means milliseconds to Java and seconds to
/// `zk`.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    checked_duration(parse_duration(text)?)
}

pub(crate) fn checked_duration(duration: Duration) -> Result<Duration, &'static str> {
    if duration.is_zero() {
        return Err("the time must be greater than zero");
    }
    if duration > MAX_DURATION {
        return Err("the time is longer than the limit of 24 days");
    }
    Ok(duration)
}

/// Parses `1000`, `10k`, `1.5M` or `4 MiB`. All units are powers of 1,024. Not part of the API.
///
/// # Errors
///
/// What was expected.
pub fn parse_size(text: &str) -> Result<usize, &'static str> {
    const EXPECTED: &str = "expected a number of bytes, such as 1000, \"10k\" or \"4MiB\"";
    const TOO_LARGE: &str = "the size must be less than 2 GiB";
    refuse_split_number(text)?;
    let text = text.trim();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text[number.len()..].to_ascii_lowercase();
    let number = number.trim_end();
    let has_prefix = match unit.trim_suffix('b') {
        "" => false,
        "k" | "ki" | "m" | "mi" | "g" | "gi" | "t" | "ti" => true,
        _ => return Err(EXPECTED),
    };
    // The library would skip blanks, complete `1e+` and round `1e-3`. awk prints `1e+06`.
    let is_number = number.ends_with(|last: char| last.is_ascii_digit()) && !number.contains([' ', '-']);
    // There are no fractions of a byte, so `1.000` may mean a thousand.
    if !is_number || (number.contains('.') && !has_prefix) {
        return Err(EXPECTED);
    }
    match parse_size::Config::new().with_binary().parse_size(text) {
        Ok(0) if number.contains(|digit| matches!(digit, '1'..='9')) => Err("the size is less than a byte"),
        // The length of a frame is an `i32`.
        Ok(bytes) if i32::try_from(bytes).is_ok() => usize::try_from(bytes).map_err(|_| TOO_LARGE),
        Ok(_) | Err(parse_size::Error::PosOverflow) => Err(TOO_LARGE),
        Err(_) => Err(EXPECTED),
    }
}

pub(crate) fn size(text: &str) -> Result<usize, &'static str> {
    match parse_size(text)? {
        0 => Err("expected a number of bytes above zero"),
        bytes => Ok(bytes),
    }
}

/// The parsers of times and sizes would read `1 30m` as `130m`.
fn refuse_split_number(text: &str) -> Result<(), &'static str> {
    let is_digit = |character: char| character.is_ascii_digit();
    let mut neighbours = text.split_whitespace().zip(text.split_whitespace().skip(1));
    if neighbours.any(|(left, right)| left.ends_with(is_digit) && right.starts_with(is_digit)) {
        return Err("there is a blank between two digits");
    }
    Ok(())
}

pub(crate) fn count(text: &str) -> Result<usize, &'static str> {
    match text.trim().parse::<usize>() {
        Ok(count) if count > 0 => Ok(count),
        _ => Err("expected a whole number above zero"),
    }
}

/// Parses `true` or `false`, ignoring case. Other words are an error. Reading them as false, as
/// Java does, would let `yes` silently turn TLS off.
pub(crate) fn boolean(text: &str) -> Result<bool, &'static str> {
    text.trim().to_ascii_lowercase().parse().map_err(|_| "expected true or false")
}

/// Drops the final line breaks of a secret, which `echo` and editors add. As part of a password,
/// they would authenticate the client as a different identity.
pub(crate) fn trim_line_breaks(text: &str) -> &str {
    text.trim_end_matches(['\r', '\n'])
}

pub(crate) fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(String::from).collect()
}
