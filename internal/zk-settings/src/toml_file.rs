//! Settings in TOML.

use std::path::Path;

use crate::{
    error::{SettingsError, display_key, escaped},
    file::{self, DefaultEncoding},
    settings::Settings,
};

impl Settings {
    /// Reads a file in TOML.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, is too large or is blank. Also fails on a syntax error, an
    /// unknown key or an invalid value, and then names the line.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, SettingsError> {
        let (name, bytes) = file::read(path.as_ref(), None)?;
        let settings = parse(&name, &bytes)?;
        // A file that sets nothing causes a warning, or an error if it is blank.
        if settings == Self::default() { Self::from_file_without_settings(path.as_ref(), &bytes) } else { Ok(settings) }
    }

    /// Parses the contents of a file in TOML.
    ///
    /// # Errors
    ///
    /// As [`from_file`](Self::from_file), except that the contents may be empty.
    pub fn from_toml(contents: &[u8]) -> Result<Self, SettingsError> {
        parse("the settings", contents)
    }
}

fn parse(name: &str, bytes: &[u8]) -> Result<Settings, SettingsError> {
    let text = file::decode(name, bytes, DefaultEncoding::Utf8)?;
    // TOML requires UTF-8 even in comments.
    (1..).zip(text.contents.lines()).try_for_each(|(number, line)| text.require_readable(line, number))?;
    let text = text.contents;
    let error_at = |offset, reason: &str| {
        let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        SettingsError::at_line(name, line, reason)
    };
    // The error's `Display` would quote the line, which may have a password.
    toml::from_str(&text).map_err(|error| error_at(error.span().map_or(0, |span| span.start), &reason(error.message())))
}

/// Makes a message of the parser safe to show.
fn reason(message: &str) -> String {
    match message.strip_prefix("unknown field `").and_then(|rest| rest.rsplit_once("`, expected ")) {
        Some((key, known)) => format!("unknown key `{}`, expected {known}", display_key(key)),
        None => escaped(message),
    }
}
