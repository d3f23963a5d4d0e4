//! Reads settings files up to a size limit, and decodes them.

use std::{path::Path, time::Duration};

use encoding_rs::{Encoding, UTF_8, mem::decode_latin1};
use zk_proto::internal;

use crate::error::{SettingsError, display_name};

/// The largest file or text that is read: 1 MiB.
pub const MAX_FILE_BYTES: usize = 1 << 20;

/// The message for bytes that do not decode. Not part of the API.
pub const NOT_TEXT: &str = "this is neither UTF-8 nor UTF-16 with a byte-order mark: save the file as UTF-8";

/// How long [`read`] waits for a file that is a pipe, if the caller gives no timeout.
const PIPE_TIMEOUT: Duration = Duration::from_secs(10);

/// The encoding of a text that has no byte-order mark.
#[derive(Clone, Copy)]
pub(crate) enum DefaultEncoding {
    Latin1,
    Utf8,
}

/// Returns the name of a file for messages.
pub(crate) fn name_of(path: &Path) -> String {
    let name = path.to_string_lossy();
    // Users often set a variable to a file's contents instead of its name. Do not print such a
    // value, because it may contain passwords.
    if name.contains(['\n', '=', '{']) && !path.exists() {
        return "the text given as the name of a file".into();
    }
    display_name(&name)
}

/// Reads a file, and returns its name for messages and its contents. An oversized file is cut off
/// one byte past the limit, so that [`decode`] refuses it.
pub(crate) fn read(path: &Path, timeout: Option<Duration>) -> Result<(String, Vec<u8>), SettingsError> {
    let name = name_of(path);
    match internal::read_file(path, MAX_FILE_BYTES, timeout.unwrap_or(PIPE_TIMEOUT)) {
        Ok(bytes) => Ok((name, bytes)),
        Err(error) => Err(SettingsError::new(name, format_args!("cannot read it: {error}"))),
    }
}

/// A decoded file.
pub(crate) struct Text<'a> {
    name: &'a str,
    /// Its lines end with LF. U+FFFD replaces bytes that do not decode.
    pub(crate) contents: String,
    has_bad_bytes: bool,
}

impl Text<'_> {
    /// Fails if `part` of the contents, which begins in `line`, has bytes that did not decode.
    pub(crate) fn require_readable(&self, part: &str, line: usize) -> Result<(), SettingsError> {
        if self.has_bad_bytes && part.contains(char::REPLACEMENT_CHARACTER) {
            return Err(SettingsError::at_line(self.name, line, NOT_TEXT));
        }
        Ok(())
    }
}

/// Decodes a text. The caller decides in which parts it accepts bytes that do not decode.
pub(crate) fn decode<'a>(
    name: &'a str,
    bytes: &[u8],
    default_encoding: DefaultEncoding,
) -> Result<Text<'a>, SettingsError> {
    if bytes.len() > MAX_FILE_BYTES {
        return Err(SettingsError::new(name, format_args!("it is larger than the limit of {MAX_FILE_BYTES} bytes")));
    }
    let (text, _, has_bad_bytes) = match default_encoding {
        DefaultEncoding::Latin1 if Encoding::for_bom(bytes).is_none() => (decode_latin1(bytes), UTF_8, false),
        DefaultEncoding::Latin1 | DefaultEncoding::Utf8 => UTF_8.decode(bytes),
    };
    let contents = text.replace("\r\n", "\n").replace('\r', "\n");
    // Binary files and other encodings have NULs, which decode without an error.
    match contents.lines().position(|line| line.contains('\0')) {
        Some(index) => Err(SettingsError::at_line(name, index + 1, NOT_TEXT)),
        None => Ok(Text { name, contents, has_bad_bytes }),
    }
}
