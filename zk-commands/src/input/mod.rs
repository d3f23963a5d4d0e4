//! Reads text from files and standard input.
//!
//! Editors and shells save text as UTF-8 with a byte-order mark, or as UTF-16, and end lines by CR
//! LF or CR. [`Source`] reads all of these. Data of nodes is read elsewhere, unchanged.
//!
//! The modules below parse particular inputs: data, paths and command lines.

pub(crate) mod data;
pub(crate) mod file;
pub(crate) mod gzip;
pub(crate) mod node_path;
pub(crate) mod question;
pub(crate) mod version;
pub(crate) mod words;

use std::{
    fmt,
    io::{self, BufRead, BufReader, Cursor, IsTerminal, Read},
    iter,
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
};

use flate2::read::MultiGzDecoder;
use zk_proto::{Limits, Utf16};

use self::file::Limit;
use crate::{
    failure::{About, Exit, Failure},
    options::Options,
    platform,
};

/// The size limit for a text that is read into memory, and for each line of a streamed text.
pub(crate) const TEXT: Limit = Limit::new(256 << 20, "for a text that is read as a whole");

/// Returns the maximum request size, which also bounds a node's data.
pub(crate) fn node_limit(options: &Options) -> Limit {
    Limit::new(options.max_size().unwrap_or(Limits::default().send_frame_bytes), "for a request (--max-size)")
}

/// Whether `zk shell` reads a script from standard input.
static IS_SCRIPT: AtomicBool = AtomicBool::new(false);

/// Reserves standard input for the script of `zk shell`. Programs that the script runs find it
/// empty.
pub(crate) fn take_script() -> io::Result<impl Read> {
    IS_SCRIPT.store(true, Ordering::Relaxed);
    platform::take_standard_input()
}

/// Returns standard input. Fails while `zk shell` reads a script from it, because the script's next
/// lines would be mistaken for data.
fn standard_input() -> Result<io::Stdin, Failure> {
    if IS_SCRIPT.load(Ordering::Relaxed) {
        return Err(Failure::usage("a line of a script cannot read standard input: name a file"));
    }
    Ok(io::stdin())
}

/// A file, or standard input.
#[derive(Clone, Debug)]
pub(crate) struct Source(Option<PathBuf>);

impl Source {
    /// Creates a source. `None` and "-" mean standard input.
    pub(crate) fn new(file: Option<PathBuf>) -> Self {
        Self(file.filter(|file| file.as_os_str() != "-"))
    }

    /// Opens the source, to read it as UTF-8. Decompresses gzip.
    pub(crate) fn open(&self) -> Result<Input<Box<dyn Read>>, Failure> {
        match &self.0 {
            Some(path) => self.decode(file::open(path).about(self)?),
            None => self.decode(standard_input()?),
        }
    }

    /// Like [`open`](Self::open), if the caller has opened the source.
    pub(crate) fn decode(&self, raw: impl Read + 'static) -> Result<Input<Box<dyn Read>>, Failure> {
        let mut raw = BufReader::new(raw);
        let mut start = Vec::new();
        raw.by_ref().take(2).read_to_end(&mut start).about(self)?;
        let is_gzip = start == gzip::GZIP_MAGIC;
        let whole = Cursor::new(start).chain(raw);
        let text: Box<dyn Read> =
            if is_gzip { Box::new(BufReader::new(MultiGzDecoder::new(whole))) } else { Box::new(whole) };
        Input::new(text).about(self)
    }

    /// Reads the whole text, and returns its lines without their line ends, with their numbers.
    pub(crate) fn lines(&self) -> Result<impl Iterator<Item = Result<(usize, String), Failure>>, Failure> {
        Ok(self.arriving_lines(Cursor::new(TEXT.read(self.open()?).about(self)?)))
    }

    /// Like [`lines`](Self::lines), but returns each line of the opened source as soon as it
    /// arrives.
    pub(crate) fn arriving_lines(&self, text: impl Read) -> impl Iterator<Item = Result<(usize, String), Failure>> {
        let lines = (1..).zip(split_lines(BufReader::new(text)));
        lines.map(|(number, bytes)| match decode_line(bytes) {
            Ok(line) => Ok((number, line)),
            Err(failure) => Err(failure.about(self.line(number))),
        })
    }

    /// Describes a line of the source, for messages.
    pub(crate) fn line(&self, number: usize) -> String {
        format!("{self}, line {number}")
    }

    /// Returns whether the source is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.0.is_none() && io::stdin().is_terminal()
    }
}

fn decode_line(bytes: io::Result<Vec<u8>>) -> Result<String, Failure> {
    let message = "this is neither UTF-8 nor UTF-16: save the file as UTF-8";
    String::from_utf8(bytes?).map_err(|_| Failure::new(Exit::Usage, message))
}

/// Splits a text at LF, CR LF and CR. Reads nothing beyond the end of the line that it returns.
fn split_lines(mut text: impl BufRead) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    let mut last_terminator = None;
    let mut next = move || {
        // If the previous line ended with CR LF, its LF is still unread.
        if last_terminator == Some(b'\r') && text.fill_buf()?.starts_with(b"\n") {
            text.consume(1);
        }
        let mut line = Vec::new();
        loop {
            let arrived = text.fill_buf()?;
            if arrived.is_empty() {
                return Ok(if line.is_empty() { None } else { Some(line) });
            }
            let len = arrived.iter().position(|byte| matches!(byte, b'\r' | b'\n')).unwrap_or(arrived.len());
            line.extend_from_slice(&arrived[..len]);
            TEXT.check(line.len())?;
            last_terminator = arrived.get(len).copied();
            text.consume(len);
            if last_terminator.is_some() {
                text.consume(1);
                return Ok(Some(line));
            }
        }
    };
    iter::from_fn(move || next().transpose())
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(path) => write!(f, "{}", path.display()),
            None => f.write_str("standard input"),
        }
    }
}

/// Converts UTF-8 or UTF-16 to UTF-8 without a byte-order mark. Leaves other bytes unchanged.
pub(crate) struct Input<R> {
    raw: R,
    utf_16: Option<Utf16>,
    /// Converted text, and how many of its bytes were read.
    decoded: Vec<u8>,
    read_position: usize,
    /// The first half of a surrogate pair, whose second half was not read yet.
    high_surrogate: Option<u16>,
    /// The first byte of a code unit, whose second byte was not read yet.
    odd_byte: Option<u8>,
}

impl<R: Read> Input<R> {
    /// Reads the first bytes, and detects the encoding.
    fn new(mut raw: R) -> io::Result<Self> {
        let mut start = Vec::new();
        raw.by_ref().take(2).read_to_end(&mut start)?;
        // Read more only if a longer byte-order mark is possible, because a pipe may block.
        // The mark of UTF-8 begins with 0xef, and those of UTF-32 with 0 or 0xff.
        if matches!(start[..], [0 | 0xef | 0xff, _]) {
            raw.by_ref().take(2).read_to_end(&mut start)?;
        }
        let utf_16 = Utf16::detect(&start);
        let bom_bytes = match start[..] {
            [0xff, 0xfe, 0, 0] | [0, 0, 0xfe, 0xff] => {
                return Err(io::Error::other("this is UTF-32: save the file as UTF-8"));
            }
            [0xef, 0xbb, 0xbf, ..] => 3,
            _ => utf_16.map_or(0, |encoding| encoding.mark_bytes),
        };
        let mut input =
            Self { raw, utf_16, decoded: Vec::new(), read_position: 0, high_surrogate: None, odd_byte: None };
        input.decode(&start[bom_bytes..]);
        Ok(input)
    }

    /// Converts `bytes` to UTF-8, and appends them to `decoded`.
    fn decode(&mut self, bytes: &[u8]) {
        // `unit_of` joins two bytes in the detected byte order. UTF-8 needs no conversion.
        let Some(Utf16 { unit: unit_of, .. }) = self.utf_16 else { return self.decoded.extend_from_slice(bytes) };
        for byte in bytes {
            let Some(first) = self.odd_byte.take() else {
                self.odd_byte = Some(*byte);
                continue;
            };
            self.push_code_unit(unit_of([first, *byte]));
        }
    }

    /// Appends a UTF-16 code unit to `decoded`. A high surrogate waits for the rest of its pair.
    fn push_code_unit(&mut self, unit: u16) {
        let is_high_surrogate = matches!(unit, 0xd800..=0xdbff);
        if is_high_surrogate && self.high_surrogate.is_none() {
            self.high_surrogate = Some(unit);
            return;
        }
        let units = self.high_surrogate.take().into_iter().chain([unit]);
        for character in char::decode_utf16(units) {
            let character = character.unwrap_or(char::REPLACEMENT_CHARACTER);
            self.decoded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
}

impl<R: Read> Read for Input<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read_position == self.decoded.len() {
            if self.utf_16.is_none() {
                // No conversion is needed. `decoded` only held the bytes that `new` examined.
                self.decoded = Vec::new();
                self.read_position = 0;
                return self.raw.read(buffer);
            }
            self.decoded.clear();
            self.read_position = 0;
            let mut raw = [0; 4096];
            let count = self.raw.read(&mut raw)?;
            if count == 0 {
                if self.odd_byte.is_some() || self.high_surrogate.is_some() {
                    return Err(io::Error::other("the text in UTF-16 ends in the middle of a character"));
                }
                return Ok(0);
            }
            self.decode(&raw[..count]);
        }
        let count = buffer.len().min(self.decoded.len() - self.read_position);
        buffer[..count].copy_from_slice(&self.decoded[self.read_position..][..count]);
        self.read_position += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Vec<u8> {
        let mut text = Vec::new();
        Input::new(bytes).unwrap().read_to_end(&mut text).unwrap();
        text
    }

    #[test]
    fn text_is_the_same_in_every_encoding() {
        for text in ["", "a", "ab", "größe\r\n😀 and more\n"] {
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [
                text.as_bytes().to_vec(),
                [b"\xef\xbb\xbf", text.as_bytes()].concat(),
                [b"\xff\xfe", &little[..]].concat(),
                [b"\xfe\xff", &big[..]].concat(),
                little,
                big,
            ] {
                assert_eq!(read(&bytes), text.as_bytes(), "{bytes:?}");
            }
        }
    }

    #[test]
    fn utf_32_is_refused() {
        assert!(Input::new(&b"\xff\xfe\0\0a\0\0\0"[..]).is_err());
    }

    #[test]
    fn binary_data_passes_unchanged_and_truncated_utf_16_is_an_error() {
        assert_eq!(read(b"caf\xe9\xff"), b"caf\xe9\xff");
        // Cut inside a code unit, and inside a surrogate pair.
        for cut in [&b"\xff\xfea\0b"[..], b"\xff\xfea\0\x3d\xd8"] {
            assert!(Input::new(cut).unwrap().read_to_end(&mut Vec::new()).is_err());
        }
    }
}
