//! Parses the JSON of test vectors, compares it with decoded records, and converts between the two.
//! In the JSON, buffers are hex strings and records are objects.
//!
//! `Json` is what a test vector expects, and `Value` is what the library has decoded.
//! `Value::Vector` is Jute's list type, and is unrelated to test vectors.

use std::str;

use bytes::Bytes;
pub(super) use serde_json::Value as Json;
use zk_proto::{record::Value, wire::Text};

use super::bytes::{hex, unhex};

const UNICODE_ESCAPE_LEN: usize = r"\uXXXX".len();

/// Parses JSON. Reads half a surrogate pair, such as `\ud83d`, as U+FFFD.
pub(super) fn parse(text: &[u8]) -> Result<Json, String> {
    let text = str::from_utf8(text).map_err(|error| format!("not UTF-8: {error}"))?;
    serde_json::from_str(&replace_lone_surrogates(text)).map_err(|error| format!("not JSON: {error}"))
}

/// Replaces each escape of half a surrogate pair by `\ufffd`. `serde_json` would reject it. JSON
/// has backslashes only inside strings, so there is no need to track quotes.
fn replace_lone_surrogates(text: &str) -> String {
    let mut replaced = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        replaced.push_str(before);
        let len = escape_len(escape);
        let is_lone_surrogate = len == UNICODE_ESCAPE_LEN && surrogate(escape).is_some();
        replaced.push_str(if is_lone_surrogate { "\\ufffd" } else { &escape[..len] });
        rest = &escape[len..];
    }
    replaced + rest
}

/// Returns how many bytes to consume at a backslash. A complete surrogate pair is consumed at once.
fn escape_len(text: &str) -> usize {
    match (surrogate(text), text.get(UNICODE_ESCAPE_LEN..).and_then(surrogate)) {
        // A high surrogate, followed by a low one.
        (Some(0xD800..0xDC00), Some(0xDC00..)) => 2 * UNICODE_ESCAPE_LEN,
        (Some(_), _) => UNICODE_ESCAPE_LEN,
        // The backslash and the next character, which may be a backslash or take several bytes.
        (None, _) => text.chars().take(2).map(char::len_utf8).sum(),
    }
}

/// Parses the escape at the beginning of a text, if it is half a surrogate pair.
fn surrogate(text: &str) -> Option<u32> {
    let digits = text.strip_prefix("\\u")?.get(..4)?;
    let unit = u32::from_str_radix(digits, 16).ok()?;
    (0xD800..0xE000).contains(&unit).then_some(unit)
}

/// Compares the expected fields with the decoded record, and adds every difference to `failures`.
pub(super) fn compare(path: &str, expected: &Json, found: &Value, failures: &mut Vec<String>) {
    let equal = match (expected, found) {
        (Json::Null, Value::Null) => true,
        (Json::Bool(expected), Value::Boolean(found)) => expected == found,
        (Json::Number(expected), Value::Number(found)) => expected.as_i64() == Some(*found),
        (Json::String(expected), Value::Text(found)) => decodes_to(found, expected),
        (Json::String(expected), Value::Buffer(found)) => unhex(expected).as_ref() == Some(found),
        (Json::Array(expected), Value::Vector(found)) => {
            for (index, (expected, found)) in expected.iter().zip(found).enumerate() {
                compare(&format!("{path}[{index}]"), expected, found, failures);
            }
            if expected.len() != found.len() {
                failures.push(format!("{path}: expected {} items, found {}", expected.len(), found.len()));
            }
            return;
        }
        (Json::Object(expected), Value::Record(fields)) => {
            for (name, expected) in expected {
                match found.get(name) {
                    Some(found) => compare(&format!("{path}.{name}"), expected, found, failures),
                    None => failures.push(format!("{path}.{name}: expected {}, found nothing", excerpt(expected))),
                }
            }
            for (name, found) in fields.iter().filter(|(name, _)| !expected.contains_key(*name)) {
                failures.push(format!("{path}.{name}: expected nothing, found {}", excerpt(&to_json(found))));
            }
            return;
        }
        _ => false,
    };
    if !equal {
        failures.push(format!("{path}: expected {}, found {}", excerpt(expected), excerpt(&to_json(found))));
    }
}

/// Returns whether a string in a vector is a valid decoding of a string on the wire.
///
/// Valid UTF-8 has only one decoding. For invalid UTF-8, decoders differ: some accept surrogate
/// pairs, and some replace a malformed run by one U+FFFD, others by several.
fn decodes_to(wire: &Text, text: &str) -> bool {
    if wire == text {
        return true;
    }
    // Accept two decodings of Java's surrogate pairs (CESU-8): `wire.as_str()` has the character,
    // and `lossy` has U+FFFD.
    let lossy = String::from_utf8_lossy(wire.as_wire());
    let expected = dedup_replacements(text);
    is_malformed(wire) && (dedup_replacements(wire.as_str()) == expected || dedup_replacements(&lossy) == expected)
}

fn is_malformed(wire: &Text) -> bool {
    str::from_utf8(wire.as_wire()).is_err()
}

fn dedup_replacements(text: &str) -> String {
    let mut characters: Vec<char> = text.chars().collect();
    characters.dedup_by(|next, previous| next == previous && *next == char::REPLACEMENT_CHARACTER);
    characters.into_iter().collect()
}

/// Creates the record that a vector describes. JSON does not show which strings are buffers, or how
/// a string is encoded; these come from the decoded record, `template`. Returns `None` when the two
/// do not match.
pub(super) fn to_value(json: &Json, template: &Value) -> Option<Value> {
    Some(match (json, template) {
        (Json::Null, _) => Value::Null,
        (Json::Bool(boolean), _) => Value::Boolean(*boolean),
        (Json::Number(number), _) => Value::Number(number.as_i64()?),
        (Json::String(_), Value::Text(wire)) if is_malformed(wire) => template.clone(),
        (Json::String(text), Value::Text(_)) => Value::Text(Text::from(text.as_str())),
        (Json::String(digits), Value::Buffer(_)) => Value::Buffer(unhex(digits)?),
        (Json::Array(items), Value::Vector(templates)) => Value::Vector(
            items.iter().zip(templates).map(|(item, template)| to_value(item, template)).collect::<Option<_>>()?,
        ),
        (Json::Object(object), Value::Record(fields)) => {
            let mut record = Vec::new();
            for (name, template) in fields {
                record.push((*name, to_value(object.get(*name)?, template)?));
            }
            Value::Record(record)
        }
        _ => return None,
    })
}

pub(super) fn to_json(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Boolean(boolean) => Json::Bool(*boolean),
        Value::Number(number) => Json::from(*number),
        Value::Text(text) => Json::from(text.as_str()),
        Value::Buffer(bytes) => Json::from(hex(bytes)),
        Value::Vector(items) => items.iter().map(to_json).collect(),
        Value::Record(fields) => fields.iter().map(|(name, value)| ((*name).to_owned(), to_json(value))).collect(),
    }
}

pub(super) fn excerpt(json: &Json) -> String {
    const SHOWN: usize = 80;
    let text = json.to_string();
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

pub(super) fn hex_bytes(json: &Json) -> Option<Bytes> {
    json.as_str().and_then(unhex)
}
