//! Reads DER values one after the other, without copying them.

use der::{Reader, SliceReader, asn1::AnyRef, oid::ObjectIdentifier};

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// The tag `[0]` around another value.
pub(super) const EXPLICIT_0: u8 = 0xA0;

/// Stands in for an OID that the `der` crate cannot represent.
pub(super) const UNREADABLE_OID: &str = "?";

/// A cursor over the unread values.
#[derive(Clone, Copy)]
pub(super) struct Der<'a>(pub(super) &'a [u8]);

/// The bytes are not DER, or not the expected value.
pub(super) struct Malformed;

impl<'a> Der<'a> {
    pub(super) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Reads the next value, whatever its tag, and returns its contents.
    pub(super) fn read_any(&mut self) -> Result<&'a [u8], Malformed> {
        let mut reader = SliceReader::new(self.0).map_err(|_| Malformed)?;
        let value: AnyRef<'a> = reader.decode().map_err(|_| Malformed)?;
        self.0 = reader.read_slice(reader.remaining_len()).map_err(|_| Malformed)?;
        Ok(value.value())
    }

    pub(super) fn read_if(&mut self, tag: u8) -> Result<Option<&'a [u8]>, Malformed> {
        if self.0.first() == Some(&tag) { self.read_any().map(Some) } else { Ok(None) }
    }

    /// Reads the next value, which must have this tag.
    pub(super) fn read(&mut self, tag: u8) -> Result<&'a [u8], Malformed> {
        self.read_if(tag)?.ok_or(Malformed)
    }

    /// Reads a constructed value, such as a `SEQUENCE`, and returns a reader of its contents.
    pub(super) fn enter(&mut self, tag: u8) -> Result<Self, Malformed> {
        self.read(tag).map(Self)
    }

    pub(super) fn read_with_header(&mut self) -> Result<&'a [u8], Malformed> {
        let start = self.0;
        self.read_any()?;
        Ok(&start[..start.len() - self.0.len()])
    }

    /// Reads a time, and returns `YYYYMMDDHHMMSSZ`, which sorts by time (RFC 5280, 4.1.2.5).
    pub(super) fn time(&mut self) -> Result<Vec<u8>, Malformed> {
        // A `UTCTime` has a two-digit year, from 1950 to 2049. A `GeneralizedTime` has four digits.
        match self.read_if(UTC_TIME)? {
            Some(short @ [b'5'..=b'9', ..]) => Ok([b"19", short].concat()),
            Some(short) => Ok([b"20", short].concat()),
            None => self.read_any().map(Vec::from),
        }
    }

    /// Skips to the optional field with this tag, and returns the extensions in it. The result is
    /// empty if there is no such field.
    pub(super) fn extensions(mut self, tag: u8) -> Result<Self, Malformed> {
        while !self.is_empty() {
            if let Some(field) = self.read_if(tag)? {
                return Self(field).enter(SEQUENCE);
            }
            self.read_any()?;
        }
        Ok(Self(&[]))
    }

    /// Finds an extension among those of a certificate or a revocation list, and returns its value.
    pub(super) fn extension(mut self, wanted: &str) -> Result<Option<Self>, Malformed> {
        while !self.is_empty() {
            let (id, mut fields) = self.sequence_with_oid()?;
            if id == wanted {
                let _is_critical = fields.read_if(BOOLEAN)?;
                return fields.enter(OCTET_STRING).map(Some);
            }
        }
        Ok(None)
    }

    /// Reads a sequence that begins with an object identifier. Returns the identifier, such as
    /// `2.5.4.3`, and the rest of the sequence.
    pub(super) fn sequence_with_oid(&mut self) -> Result<(String, Self), Malformed> {
        let mut fields = self.enter(SEQUENCE)?;
        // The `der` crate cannot represent every private OID. No caller looks for such an OID.
        let id =
            ObjectIdentifier::from_bytes(fields.read(OID)?).map_or_else(|_| UNREADABLE_OID.into(), |id| id.to_string());
        Ok((id, fields))
    }
}
