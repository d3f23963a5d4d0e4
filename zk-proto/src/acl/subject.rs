//! Converts a certificate's subject to the exact spelling that ZooKeeper compares in `x509` ACLs.
//!
//! # The problem
//!
//! One subject has many spellings. `keytool` prints `CN=app, O=Lab`, and OpenSSL up to 3.1 prints
//! the same subject as `O = Lab, CN = app`. The server's `X509AuthenticationProvider` accepts any
//! spelling in an ACL. But to authorize a client, it compares the ACL's text with the output of
//! Java's `X500Principal::getName`, which is `CN=app,O=Lab`. With any other spelling, the ACL entry
//! matches no client.
//!
//! # The approach
//!
//! [`normalize`] splits a subject into its `key=value` attributes, decodes each value, and writes
//! the attributes again in Java's variant of RFC 2253. It gives up if Java's spelling depends on
//! information that only the certificate contains.

use alloc::{format, string::String, vec::Vec};

/// The attributes that Java writes by name, as pairs of name and OID. Java writes every other
/// attribute as its OID, `=#`, and the hex digits of its DER encoding.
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
/// The DER tag of `PrintableString`.
const PRINTABLE_STRING: u8 = 0x13;
/// The DER tag of `IA5String`.
const IA5_STRING: u8 = 0x16;

/// Returns `subject` in Java's spelling, or `None` if the text is malformed or does not determine
/// that spelling.
pub(super) fn normalize(subject: &str) -> Option<String> {
    // A subject is a list of relative distinguished names, separated by `,` or `;`.
    let mut names = split(subject, &[',', ';']);
    // OpenSSL lists the names in the reverse of Java's order. Up to 3.1, its output can be
    // recognized by the spaces around each `=`: it prints `O = Lab, CN = app` for `CN=app,O=Lab`.
    if names.iter().all(|name| name.contains(" = ")) {
        names.reverse();
    }
    // One name can consist of several attributes, joined by `+`, as in `OU=a+OU=b`.
    let mut normalized = Vec::new();
    for name in names {
        let attributes: Vec<String> = split(name, &['+']).into_iter().map(attribute).collect::<Option<_>>()?;
        normalized.push(attributes.join("+"));
    }
    Some(normalized.join(","))
}

/// Splits `text` at each separator that is neither inside double quotes nor escaped by a backslash.
fn split<'a>(text: &'a str, separators: &[char]) -> Vec<&'a str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_separator = |character: char| {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            _ => return !is_quoted && separators.contains(&character),
        }
        false
    };
    text.split(is_separator).collect()
}

/// Returns one `key=value` attribute in Java's spelling: `cn = app` becomes `CN=app`. Returns
/// `None` if the attribute is malformed or its encoding is unknown.
fn attribute(text: &str) -> Option<String> {
    let (key, value) = text.split_once('=')?;
    let key = key.trim().to_ascii_uppercase();
    // The value is already DER in hex. Java writes its OID without the optional `OID.` prefix.
    if value.starts_with('#') {
        return Some(format!("{}={}", key.trim_start_matches("OID."), value.trim_end()));
    }
    let value = unescape(value)?;
    match key.as_str() {
        key if NAMED.iter().any(|(name, _)| *name == key) => Some(format!("{key}={}", escape(&value))),
        // Another name for the state or province.
        "S" => Some(format!("ST={}", escape(&value))),
        // Java writes these attributes in DER. Each has a fixed string type, so the text is enough
        // to encode it.
        "EMAILADDRESS" => der_attribute("1.2.840.113549.1.9.1", IA5_STRING, &value),
        "SERIALNUMBER" => der_attribute("2.5.4.5", PRINTABLE_STRING, &value),
        "DNQ" | "DNQUALIFIER" => der_attribute("2.5.4.46", PRINTABLE_STRING, &value),
        // Java writes all other attributes in DER too, but only the certificate shows which string
        // type they use.
        _ => None,
    }
}

/// Decodes an attribute's value: trims spaces, removes enclosing quotes, and resolves backslash
/// escapes. For example, `"a,b"`, `a\,b` and `a\2Cb` all become `a,b`.
///
/// Returns `None` for a missing closing quote, an invalid hex escape, or invalid UTF-8.
fn unescape(value: &str) -> Option<String> {
    let value = value.trim_matches(' ');
    let mut rest = match value.strip_prefix('"') {
        Some(quoted) => quoted.strip_suffix('"')?.as_bytes(),
        None => value.as_bytes(),
    };
    let digit = |digit: &u8| char::from(*digit).to_digit(16);
    let mut bytes = Vec::new();
    loop {
        let (byte, after) = match rest {
            [] => return String::from_utf8(bytes).ok(),
            // The value ended with an escaped space, of which trimming has left only the backslash.
            [b'\\'] => (b' ', &[][..]),
            // A backslash and two hex digits stand for one byte.
            [b'\\', high, low, after @ ..] if high.is_ascii_hexdigit() => {
                (u8::try_from(digit(high)? * 16 + digit(low)?).ok()?, after)
            }
            // Any other byte, escaped or not, stands for itself.
            [b'\\', byte, after @ ..] | [byte, after @ ..] => (*byte, after),
        };
        bytes.push(byte);
        rest = after;
    }
}

/// Escapes an attribute's value as Java does: `a,b` becomes `a\,b`.
///
/// Puts a backslash before each special character, and before each leading or trailing space or
/// carriage return. Writes NUL as `\00`.
pub(crate) fn escape(value: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let text_start = value.len() - value.trim_start_matches(BLANKS).len();
    let text_end = value.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (at, character) in value.char_indices() {
        let is_outer_blank = at < text_start || at >= text_end;
        if ",=+<>#;\"\\".contains(character) || is_outer_blank {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped.replace('\0', "\\00")
}

/// Formats an attribute as `oid=#` followed by the value's DER encoding in hex: tag, length, bytes.
/// For example, the serial number `42` becomes `2.5.4.5=#13023432`.
///
/// Returns `None` for a value of more than 127 bytes, whose length needs more than one byte in DER.
fn der_attribute(oid: &str, tag: u8, value: &str) -> Option<String> {
    let len = i8::try_from(value.len()).ok()?;
    let digits: Vec<_> = value.bytes().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{oid}=#{tag:02x}{len:02x}{}", digits.concat()))
}
