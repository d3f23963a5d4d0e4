//! The error type of all settings sources, and helpers that make names safe to print.

use std::{error::Error, fmt};

/// The most characters of a key or a path that a message repeats.
const MAX_NAME_CHARS: usize = 200;

/// Why settings are unusable: where, and what is wrong there. It never contains a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct SettingsError {
    place: String,
    reason: String,
}

impl SettingsError {
    pub(crate) fn new(place: impl fmt::Display, reason: impl fmt::Display) -> Self {
        Self { place: place.to_string(), reason: reason.to_string() }
    }

    pub(crate) fn at_line(file: &str, line: usize, reason: impl fmt::Display) -> Self {
        Self::new(format_args!("{file}, line {line}"), reason)
    }

    /// Returns the variable, the setting, or the file and line.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Returns what is wrong.
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

impl fmt::Display for SettingsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.reason)
    }
}

/// Prints the message, because that is what an error from `main` shows.
impl fmt::Debug for SettingsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error for SettingsError {}

/// Escapes what is invisible or would control a terminal.
pub(crate) fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        match character {
            // These are printable, but `escape_debug` would escape them.
            '"' | '\'' | '\\' => escaped.push(character),
            _ => escaped.extend(character.escape_debug()),
        }
    }
    escaped
}

/// Prepares a name for a message: escaped, and of a limited length.
pub(crate) fn display_name(name: &str) -> String {
    match name.char_indices().nth(MAX_NAME_CHARS) {
        Some((end, _)) => escaped(&name[..end]) + "…",
        None => escaped(name),
    }
}

/// Prepares an unknown key of a TOML file for a message, without anything after the word
/// "password". If the separator is missing or mistyped, as in `password-secret`, the key contains
/// the value.
#[cfg(feature = "toml")]
pub(crate) fn display_key(key: &str) -> String {
    const WORD: &str = "password";
    match key.to_ascii_lowercase().find(WORD).map(|start| start + WORD.len()) {
        Some(end) if end < key.len() => display_name(&key[..end]) + "…",
        _ => display_name(key),
    }
}
