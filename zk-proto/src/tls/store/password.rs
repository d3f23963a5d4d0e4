//! The password of a store or a key.

use core::fmt;

use crate::tls::{
    TlsError,
    input::{Input, Snapshot},
};

/// The size of the largest password file.
const MAX_BYTES: usize = 4096;

/// A password or its file. Not even the name of the file is shown: it may be the password, given in
/// the wrong place.
#[derive(Clone)]
pub(in crate::tls) enum Password {
    Given(String),
    File(Input),
}

impl Password {
    /// Reads the file, if there is one. An error is in words that follow the name of the store or
    /// key.
    pub(in crate::tls) fn add_to(&self, files: &mut Snapshot) -> Result<(), String> {
        let Self::File(file) = self else { return Ok(()) };
        if let Err(TlsError::Unreadable { error, .. }) = files.add(file, MAX_BYTES) {
            return Err(format!("cannot read its password file: {error}"));
        }
        self.text(files).map(drop).ok_or_else(|| "its password file is neither UTF-8 nor UTF-16".into())
    }

    /// Returns the password. That is never `None` after [`add_to`](Self::add_to) has succeeded.
    pub(in crate::tls) fn text(&self, files: &Snapshot) -> Option<String> {
        let bytes = match self {
            Self::Given(password) => return Some(password.clone()),
            Self::File(file) => file.contents(files),
        };
        let utf_16 = |unit: fn([u8; 2]) -> u16| {
            let units = bytes.chunks(2).map(|pair| pair.try_into().ok().map(unit)).collect::<Option<Vec<_>>>()?;
            String::from_utf16(&units).ok()
        };
        let text = match bytes {
            [0xFF, 0xFE, ..] | [_, 0, ..] => utf_16(u16::from_le_bytes),
            [0xFE, 0xFF, ..] | [0, _, ..] => utf_16(u16::from_be_bytes),
            _ => String::from_utf8(bytes.into()).ok(),
        };
        let text = text.filter(|text| !text.contains('\0'))?;
        Some(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).into())
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}
