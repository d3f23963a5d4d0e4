//! The subjects of certificates, in the form that servers compare.
//!
//! `X509AuthenticationProvider` accepts every spelling of a subject in a list. But it compares that
//! text with Java's `X500Principal::getName`, which is one spelling of RFC 2253.

use alloc::{format, string::String, vec::Vec};

/// The attributes that Java writes by name, with their OIDs. It writes the others as `OID=#DER`.
pub(crate) const NAMED: [(&str, &str); 9] = [
    ("C", "2.5.4.6"),
    ("CN", "2.5.4.3"),
    ("DC", "0.9.2342.19200300.100.1.25"),
    ("L", "2.5.4.7"),
    ("O", "2.5.4.10"),
    ("OU", "2.5.4.11"),
    ("ST", "2.5.4.8"),
    ("STREET", "2.5.4.9"),
    ("UID", "0.9.2342.19200300.100.1.1"),
];
/// The tags of DER's string types.
const PRINTABLE_STRING: u8 = 0x13;
const IA5_STRING: u8 = 0x16;

/// Returns a subject as servers spell it. `None` if the text does not determine that.
pub(super) fn normalize(subject: &str) -> Option<String> {
    let mut names = split(subject, &[',', ';']);
    // OpenSSL prints `O = Lab, CN = app` for `CN=app,O=Lab`.
    if names.iter().all(|name| name.contains(" = ")) {
        names.reverse();
    }
    let name = |name| Some(split(name, &['+']).into_iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    Some(names.into_iter().map(name).collect::<Option<Vec<_>>>()?.join(","))
}

/// Splits at the separators that are neither quoted nor escaped.
fn split<'a>(text: &'a str, separators: &[char]) -> Vec<&'a str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_separator = |character| {
        let separates = !is_quoted && !is_escaped && separators.contains(&character);
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        separates
    };
    text.split(is_separator).collect()
}

fn attribute(text: &str) -> Option<String> {
    let (key, value) = text.split_once('=')?;
    let key = key.trim().to_ascii_uppercase();
    if value.starts_with('#') {
        return Some(format!("{}={}", key.trim_start_matches("OID."), value.trim_end()));
    }
    let value = unescape(value)?;
    match key.as_str() {
        key if NAMED.iter().any(|(name, _)| *name == key) => Some(format!("{key}={}", escape(&value))),
        "S" => Some(format!("ST={}", escape(&value))),
        "EMAILADDRESS" => encoded("1.2.840.113549.1.9.1", IA5_STRING, &value),
        "SERIALNUMBER" => encoded("2.5.4.5", PRINTABLE_STRING, &value),
        "DNQ" | "DNQUALIFIER" => encoded("2.5.4.46", PRINTABLE_STRING, &value),
        // Only the certificate shows the string type of other attributes.
        _ => None,
    }
}

/// Removes the spaces around a value, its quotes and its escapes.
fn unescape(value: &str) -> Option<String> {
    let value = value.trim_matches(' ');
    let mut rest = value.strip_prefix('"').map_or(Some(value), |quoted| quoted.strip_suffix('"'))?.as_bytes();
    let digit = |digit: &u8| char::from(*digit).to_digit(16);
    let mut bytes = Vec::new();
    loop {
        let (byte, behind) = match rest {
            [] => return String::from_utf8(bytes).ok(),
            // The escaped space was trimmed.
            [b'\\'] => (b' ', &[][..]),
            [b'\\', high, low, behind @ ..] if high.is_ascii_hexdigit() => {
                (u8::try_from(digit(high)? * 16 + digit(low)?).ok()?, behind)
            }
            [b'\\', byte, behind @ ..] | [byte, behind @ ..] => (*byte, behind),
        };
        bytes.push(byte);
        rest = behind;
    }
}

/// Escapes a value as Java does.
pub(crate) fn escape(value: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(BLANKS).len()..value.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (at, character) in value.char_indices() {
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped.replace('\0', "\\00")
}

/// Returns an attribute in DER, if its length fits into one byte.
fn encoded(oid: &str, tag: u8, value: &str) -> Option<String> {
    let len = i8::try_from(value.len()).ok()?;
    let digits: Vec<_> = value.bytes().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{oid}=#{tag:02x}{len:02x}{}", digits.concat()))
}
