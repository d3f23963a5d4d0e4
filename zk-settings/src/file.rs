//! Reads settings files up to a size limit, and decodes them from UTF-8, UTF-16 or Latin-1.

use std::{path::Path, time::Duration};

use zk_proto::{Utf16, system};

use crate::error::{SettingsError, display_name};

/// The largest file or text that is read: 1 MiB.
pub const MAX_FILE_BYTES: usize = 1 << 20;

/// How long [`read`] waits for a file that is a pipe, if the caller gives no timeout.
const PIPE_TIMEOUT: Duration = Duration::from_secs(10);

/// The encoding of a text that is not UTF-16 and has no byte-order mark.
#[derive(Clone, Copy)]
pub(crate) enum DefaultEncoding {
    Latin1,
    /// Invalid bytes become U+FFFD, so that they do no harm in a comment.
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
    match system::read_file(path, MAX_FILE_BYTES, timeout.unwrap_or(PIPE_TIMEOUT)) {
        Ok(bytes) => Ok((name, bytes)),
        Err(error) => Err(SettingsError::new(name, format_args!("cannot read it: {error}"))),
    }
}

/// Decodes a text, and ends all its lines with LF.
pub(crate) fn decode(name: &str, bytes: &[u8], default_encoding: DefaultEncoding) -> Result<String, SettingsError> {
    if bytes.len() > MAX_FILE_BYTES {
        return Err(SettingsError::new(name, format_args!("it is larger than the limit of {MAX_FILE_BYTES} bytes")));
    }
    let text = match Utf16::detect(bytes) {
        Some(encoding) => encoding.decode(bytes),
        None => Some(decode_8_bit(bytes, default_encoding)),
    };
    match text {
        // Almost any bytes decode, so a NUL serves as the sign of a binary file.
        Some(text) if !text.contains('\0') => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
        _ => Err(SettingsError::new(name, "it is not a text in UTF-8, UTF-16 or ISO 8859-1")),
    }
}

fn decode_8_bit(bytes: &[u8], default_encoding: DefaultEncoding) -> String {
    const UTF8_BYTE_ORDER_MARK: &[u8] = &[0xef, 0xbb, 0xbf];
    if let Some(text) = bytes.strip_prefix(UTF8_BYTE_ORDER_MARK) {
        return String::from_utf8_lossy(text).into_owned();
    }
    match default_encoding {
        DefaultEncoding::Utf8 => String::from_utf8_lossy(bytes).into_owned(),
        DefaultEncoding::Latin1 => bytes.iter().copied().map(char::from).collect(),
    }
}
