//! The syntax of `java.util.Properties`.

use std::mem;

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
    /// The key that the author probably meant. In `zookeeper.client secure=true`, the stray blank
    /// makes `key` just `zookeeper.client`, and this is `zookeeper.client.secure`.
    pub(super) intended_key: String,
    pub(super) value: String,
    /// The value with its escapes.
    pub(super) raw_value: String,
    /// The further lines that backslashes have joined to the first.
    pub(super) continuations: Vec<String>,
}

/// Parses a text whose lines end with LF. `name` is the file's name in errors.
pub(super) fn parse(name: &str, text: &str) -> Result<Vec<Property>, SettingsError> {
    let property = |(line, mut parts): (usize, Vec<String>)| {
        let joined = parts.concat();
        let (key, raw_value) = split(&joined);
        let intended_key = guess_intended_key(&joined, key);
        match (unescape(key), unescape(raw_value)) {
            (Some(key), Some(value)) => Ok(Property {
                line,
                key,
                intended_key,
                value,
                raw_value: raw_value.into(),
                continuations: parts.split_off(1),
            }),
            _ => Err(SettingsError::at_line(name, line, r"\u needs four hexadecimal digits; write a backslash as \\")),
        }
    };
    logical_lines(text).into_iter().map(property).collect()
}

/// Returns `Property::intended_key` for a line whose key, by Java's rules, is `key`.
fn guess_intended_key(line: &str, key: &str) -> String {
    // A security key is recognized even without `=` or `:`, as in `zookeeper.client secure true`.
    let letters = line.replace(BLANKS, "").replace('.', "");
    let broken_prefix = SECURITY_PREFIXES
        .into_iter()
        .find(|prefix| key.len() < prefix.len() && letters.starts_with(&prefix.replace('.', "")));
    let before_separator = line.split_once(['=', ':']).map_or(key, |(before, _)| before);
    broken_prefix.unwrap_or(before_separator).split_whitespace().collect::<Vec<_>>().join(".")
}

/// Drops comments and empty lines, and groups a line that ends with a backslash with the next one.
/// Returns each group with the number of its first line.
fn logical_lines(text: &str) -> Vec<(usize, Vec<String>)> {
    let mut lines = Vec::new();
    let mut parts = Vec::new();
    let mut first = 0;
    // The added empty line ends a last line that has a trailing backslash.
    for (number, line) in (1..).zip(text.split('\n').chain([""])) {
        let line = line.trim_start_matches(BLANKS);
        if parts.is_empty() {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            first = number;
        }
        // Each pair of backslashes is an escaped backslash. An unpaired one continues the line.
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        if backslashes % 2 == 0 {
            parts.push(line.into());
            lines.push((first, mem::take(&mut parts)));
        } else if line.len() > 1 {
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
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS))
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
                    let unit = (0..4).try_fold(0, |unit, _| Some(unit * 16 + characters.next()?.to_digit(16)?))?;
                    units.push(u16::try_from(unit).ok()?);
                    continue;
                }
                other => other,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}
