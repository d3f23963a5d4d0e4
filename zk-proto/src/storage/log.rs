//! Transaction logs: `log.*` in a server's data folder.
//!
//! After the file header, each record has an Adler-32 checksum (8 bytes), a length (4), the
//! transaction, and an end mark (1). Preallocated zeros follow the last record.

use bytes::{Buf, BytesMut};

use super::{LIMIT_BYTES, StorageError, StorageErrorKind, records::FileHeader, txn::LogRecord};
use crate::wire::{Decoder, Jute};

const MAGIC: i32 = i32::from_be_bytes(*b"ZKLG");

/// The version in the file header of logs and snapshots, in every release from 3.0 to 3.9.
const FORMAT_VERSION: i32 = 2;

/// The length of a record's prefix: a checksum and a length.
const PREFIX_BYTES: usize = 12;

/// The byte after each record.
const END_MARK: u8 = b'B';

/// Decodes a transaction log, in pieces of any size. See the [module](super).
#[derive(Debug, Default)]
pub struct LogDecoder {
    offset: u64,
    state: LogState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LogState {
    #[default]
    Header,
    Records,
    /// Servers preallocate space for further records, filled with zeros.
    Padding,
}

/// An item of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogItem {
    /// A transaction.
    Record(LogRecord),
    /// A record that cannot be decoded. Decoding continues with the next record, unless the error
    /// is [`EndMark`](StorageErrorKind::EndMark). That error ends the log: a crash has left the
    /// last record incomplete, and servers ignore it.
    Damaged(StorageError),
}

impl LogDecoder {
    /// Creates a decoder, which starts at the first byte of a file.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of decoded bytes.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Takes the next item from the front of `input`. Returns `None` when that needs more input.
    ///
    /// # Errors
    ///
    /// When this is not a log, or the beginning of the next record cannot be found. `input` then
    /// stays as it is.
    pub fn decode(&mut self, input: &mut BytesMut) -> Result<Option<LogItem>, StorageError> {
        if self.state == LogState::Header {
            if !take_header(input, MAGIC, "transaction log")? {
                return Ok(None);
            }
            self.offset += FileHeader::MIN_BYTES as u64;
            self.state = LogState::Records;
        }
        if self.state == LogState::Records
            && let Some(item) = self.take_record(input)?
        {
            return Ok(Some(item));
        }
        if self.state == LogState::Padding {
            self.take_padding(input)?;
        }
        Ok(None)
    }

    /// Checks the end of the file. `rest` contains the bytes that `decode` has not taken.
    ///
    /// # Errors
    ///
    /// When the file ends inside its header or a record. That can happen when the server was killed
    /// or has crashed. Servers drop such a record, and have not confirmed it to any client.
    pub fn finish(&self, rest: &[u8]) -> Result<(), StorageError> {
        let inside = match self.state {
            LogState::Header => "header",
            LogState::Records | LogState::Padding if rest.iter().all(|byte| *byte == 0) => return Ok(()),
            LogState::Records | LogState::Padding => "record",
        };
        Err(self.error(StorageErrorKind::Truncated { inside }))
    }

    /// Takes one record. Returns `None` if that needs more input, or if the records have ended. At
    /// their end, enters `LogState::Padding`.
    fn take_record(&mut self, input: &mut BytesMut) -> Result<Option<LogItem>, StorageError> {
        let Some(mut prefix) = input.get(..PREFIX_BYTES) else { return Ok(None) };
        let checksum = prefix.get_i64();
        let claimed_len = prefix.get_i32();
        let start = self.offset;
        let damaged = |kind| Ok(Some(LogItem::Damaged(StorageError { offset: start, kind })));
        if claimed_len == 0 {
            self.state = LogState::Padding;
            if checksum == 0 {
                return Ok(None);
            }
            // The server wrote a checksum, but stopped before it wrote the length.
            input.advance(PREFIX_BYTES);
            self.offset += PREFIX_BYTES as u64;
            return damaged(StorageErrorKind::EndMark);
        }
        let len = usize::try_from(claimed_len).ok().filter(|len| *len <= LIMIT_BYTES);
        let len = len.ok_or_else(|| self.error(StorageErrorKind::Length { of: "record", length: claimed_len }))?;
        let total = PREFIX_BYTES + len + size_of_val(&END_MARK);
        if input.len() < total {
            return Ok(None);
        }
        let mut bytes = input.split_to(total).freeze();
        self.offset += total as u64;
        bytes.advance(PREFIX_BYTES);
        if bytes.last() != Some(&END_MARK) {
            // For servers, the log ends here.
            self.state = LogState::Padding;
            return damaged(StorageErrorKind::EndMark);
        }
        bytes.truncate(len);
        if i64::from(adler2::adler32_slice(&bytes)) != checksum {
            return damaged(StorageErrorKind::Checksum);
        }
        match LogRecord::decode(start, bytes) {
            Ok(record) => Ok(Some(LogItem::Record(record))),
            Err(error) => damaged(error.into()),
        }
    }

    /// Skips zeros. Any other byte after the end of the log is an error.
    fn take_padding(&mut self, input: &mut BytesMut) -> Result<(), StorageError> {
        let zeros = input.iter().position(|byte| *byte != 0).unwrap_or(input.len());
        self.offset += zeros as u64;
        input.advance(zeros);
        if input.is_empty() { Ok(()) } else { Err(self.error(StorageErrorKind::BehindEnd)) }
    }

    fn error(&self, kind: StorageErrorKind) -> StorageError {
        StorageError { offset: self.offset, kind }
    }
}

/// Takes the header of a file. Returns false when that needs more input.
pub(super) fn take_header(input: &mut BytesMut, magic: i32, expected: &'static str) -> Result<bool, StorageError> {
    let error = |kind| StorageError { offset: 0, kind };
    let known = magic.to_be_bytes();
    // Compare as much of the magic number as has arrived.
    let has_magic = known.iter().zip(input.iter()).all(|(known, found)| known == found);
    if !has_magic {
        return Err(error(StorageErrorKind::Magic { expected }));
    }
    if input.len() < FileHeader::MIN_BYTES {
        return Ok(false);
    }
    let header = Decoder::new(input.split_to(FileHeader::MIN_BYTES).freeze()).get::<FileHeader>();
    match header.map_err(|problem| error(problem.into()))?.version {
        FORMAT_VERSION => Ok(true),
        version => Err(error(StorageErrorKind::Version(version))),
    }
}
