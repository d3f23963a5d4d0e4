//! The syntax of `java.util.Properties`.
//!
//! This syntax accepts almost any line, so a typo can silently leave TLS off. For example, a blank
//! ends a key: `zookeeper.client secure=true` sets `zookeeper.client` to `secure=true`. Besides its
//! key and value, a [`Property`] therefore keeps what the caller needs to refuse such typos.

use std::{mem, str::Chars};

use crate::error::SettingsError;

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// The prefixes of security keys. They are recognized even with stray blanks in them.
const SECURITY_PREFIXES: [&str; 7] = [
    "zookeeper.client.secure",
    "zookeeper.set.acl",
    "zookeeper.server.principal",
    "zookeeper.server.realm",
    "zookeeper.ssl",
    "zookeeper.sasl",
    "java.security.",
];

/// A key and its value, with the line on which they begin.
pub(super) struct Property {
    pub(super) line: usize,
    pub(super) key: String,
    /// The key that the author probably meant, if a stray blank has cut `key` short. It may be just
    /// a prefix, because the caller only asks whether it is a security setting.
    pub(super) intended_key: String,
    pub(super) value: String,
    /// The value before its escapes are decoded. It may hide a second property, as in `a=1 b=2`.
    pub(super) raw_value: String,
    /// The further lines that backslashes have joined to the first. One may be a property that was
    /// joined by accident.
    pub(super) continuations: Vec<String>,
}

/// Parses a text whose lines end with LF. `name` is the file's name in errors.
pub(super) fn parse(name: &str, text: &str) -> Result<Vec<Property>, SettingsError> {
    let mut properties = Vec::new();
    for (line, mut parts) in logical_lines(text) {
        let joined = parts.concat();
        let (raw_key, raw_value) = split(&joined);
        let (Some(key), Some(value)) = (unescape(raw_key), unescape(raw_value)) else {
            return Err(SettingsError::at_line(
                name,
                line,
                r"\u needs four hexadecimal digits; write a backslash as \\",
            ));
        };
        properties.push(Property {
            line,
            key,
            intended_key: guess_intended_key(&joined, raw_key),
            value,
            raw_value: raw_value.into(),
            continuations: parts.split_off(1),
        });
    }
    Ok(properties)
}

/// Returns `Property::intended_key` for a line whose key, by Java's rules, is `key`.
fn guess_intended_key(line: &str, key: &str) -> String {
    if let Some(prefix) = interrupted_security_prefix(line, key) {
        return prefix.to_owned();
    }
    // Otherwise take the blanks before `=` or `:` for dots: `a.b c=1` gives `a.b.c`.
    let before_separator = line.split_once(['=', ':']).map_or(key, |(before, _)| before);
    before_separator.split_whitespace().collect::<Vec<_>>().join(".")
}

/// Returns the security prefix with which `line` begins, ignoring blanks and dots, if `key` ends
/// before that prefix does. `zookeeper.client.sec ure true` gives `zookeeper.client.secure`.
fn interrupted_security_prefix(line: &str, key: &str) -> Option<&'static str> {
    let without_blanks_and_dots = line.replace(BLANKS, "").replace('.', "");
    SECURITY_PREFIXES.into_iter().find(|prefix| {
        let key_ends_early = key.len() < prefix.len();
        key_ends_early && without_blanks_and_dots.starts_with(&prefix.replace('.', ""))
    })
}

/// Drops comments and empty lines, and groups a line that ends with a backslash with the next one.
/// Returns each group with the number of its first line.
fn logical_lines(text: &str) -> Vec<(usize, Vec<String>)> {
    let mut lines = Vec::new();
    let mut parts = Vec::new();
    let mut first = 0;
    // Append an empty line, so that the last group ends even if the text ends with a backslash.
    for (number, line) in (1..).zip(text.split('\n').chain([""])) {
        let line = line.trim_start_matches(BLANKS);
        if parts.is_empty() {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            first = number;
        }
        // Each pair of backslashes is an escaped backslash, so only an odd number continues a line.
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        if backslashes % 2 == 0 {
            parts.push(line.into());
            lines.push((first, mem::take(&mut parts)));
        } else if line != "\\" {
            // A line with only a backslash is skipped, because it adds no text and must not begin a
            // group. Any other line is kept without its last backslash.
            parts.push(line[..line.len() - 1].into());
        }
    }
    lines
}

/// Splits a line at its first `=`, `:` or blank that is not escaped.
pub(super) fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|character| {
        let ends_key = !is_escaped && (matches!(character, '=' | ':') || BLANKS.contains(&character));
        is_escaped = !is_escaped && character == '\\';
        ends_key
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.trim_prefix(['=', ':']).trim_start_matches(BLANKS))
}

/// Decodes backslash escapes. Returns `None` if one is incomplete.
fn unescape(text: &str) -> Option<String> {
    // In UTF-16, because two escapes may be the halves of one character.
    let mut units = Vec::new();
    let mut characters = text.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next()? {
                't' => '\t',
                'n' => '\n',
                'f' => '\x0c',
                'r' => '\r',
                'u' => {
                    units.push(read_code_unit(&mut characters)?);
                    continue;
                }
                other => other,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

/// Reads the four hexadecimal digits of a `\u` escape.
fn read_code_unit(characters: &mut Chars<'_>) -> Option<u16> {
    let mut unit: u32 = 0;
    for _ in 0..4 {
        let digit = characters.next()?.to_digit(16)?;
        unit = unit * 16 + digit;
    }
    u16::try_from(unit).ok()
}
