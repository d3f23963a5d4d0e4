//! The fields of an X.509 certificate (RFC 5280) that rustls does not expose.
#![cfg_attr(not(feature = "tls-stores"), allow(dead_code, reason = "some items serve only key stores"))]

use der::{Decode, Tag, asn1::GeneralizedTime};
use rustls::{CertificateError, Error, crypto::CryptoProvider, pki_types::CertificateDer};

use super::asn1::{BIT_STRING, BOOLEAN, Der, EXPLICIT_0, INTEGER, Malformed, SEQUENCE, SET};

// Object identifiers.
const COMMON_NAME: &str = "2.5.4.3";
const SUBJECT_ALT_NAME: &str = "2.5.29.17";
const BASIC_CONSTRAINTS: &str = "2.5.29.19";
const NAME_CONSTRAINTS: &str = "2.5.29.30";

// Context-specific DER tags: `[2]` and `[7]` in a `GeneralName`, and `[3]` in a `TBSCertificate`.
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;
const EXTENSIONS: u8 = 0xA3;

/// A parsed, unverified certificate.
pub(super) struct Certificate<'a> {
    pub(super) serial_number: &'a [u8],
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    /// The subject's key with its algorithm, as DER.
    pub(super) key_info: &'a [u8],
    /// The contents of the bit string that is the subject's key.
    pub(super) public_key: &'a [u8],
    is_version_1: bool,
    extensions: Der<'a>,
    der: Der<'a>,
    validity: Der<'a>,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Der(der).enter(SEQUENCE)?.enter(SEQUENCE)?;
        let is_version_1 = fields.read_if(EXPLICIT_0)?.is_none();
        let serial_number = fields.read(INTEGER)?;
        let _algorithm = fields.read(SEQUENCE)?;
        let issuer = fields.read(SEQUENCE)?;
        let validity = fields.enter(SEQUENCE)?;
        let subject = fields.read(SEQUENCE)?;
        let key_info = fields.read_with_header()?;
        let mut key = Der(key_info).enter(SEQUENCE)?;
        let _key_algorithm = key.read(SEQUENCE)?;
        let public_key = key.read(BIT_STRING)?;
        let extensions = fields.extensions(EXTENSIONS)?;
        Ok(Self {
            serial_number,
            issuer,
            subject,
            key_info,
            public_key,
            is_version_1,
            extensions,
            der: Der(der),
            validity,
        })
    }

    /// Returns the end of the validity, as `YYYYMMDDHHMMSSZ`.
    pub(super) fn not_after(&self) -> Result<Vec<u8>, Malformed> {
        let mut times = self.validity;
        let _not_before = times.read_any()?;
        times.time()
    }

    /// Returns the end of the validity, in seconds since the Unix epoch.
    fn expiry(&self) -> Option<u64> {
        let time = self.not_after().ok()?;
        let header = [Tag::GeneralizedTime.octet(), u8::try_from(time.len()).ok()?];
        let time = GeneralizedTime::from_der(&[&header[..], &time].concat()).ok()?;
        Some(time.to_unix_duration().as_secs())
    }

    /// Returns whether this is a CA certificate: it has the extension CA:TRUE, or is of version 1,
    /// which has no extensions and so cannot mark a CA.
    pub(super) fn is_authority(&self) -> Result<bool, Malformed> {
        let Some(mut extension) = self.extensions.extension(BASIC_CONSTRAINTS)? else { return Ok(self.is_version_1) };
        Ok(extension.enter(SEQUENCE)?.read_if(BOOLEAN)?.is_some_and(|is_ca| is_ca != [0]))
    }

    pub(super) fn is_signed_by(&self, issuer: &Certificate<'_>, provider: &CryptoProvider) -> bool {
        issuer.has_signed(self.der.0, provider)
    }

    /// Returns whether this certificate's key has signed `der`, a certificate or revocation list.
    pub(super) fn has_signed(&self, der: &[u8], provider: &CryptoProvider) -> bool {
        let Ok(Signed { body, algorithm_id, signature }) = Signed::parse(der) else { return false };
        // A bit string begins with its number of unused bits.
        let [0, signature @ ..] = signature else { return false };
        let [0, key @ ..] = self.public_key else { return false };
        let mut algorithms = provider.signature_verification_algorithms.all.iter();
        algorithms.any(|algorithm| {
            *algorithm.signature_alg_id() == *algorithm_id && algorithm.verify_signature(key, body, signature).is_ok()
        })
    }

    /// Returns the last common name of the subject, which is the most specific one.
    pub(super) fn common_name(&self) -> Result<Option<&'a [u8]>, Malformed> {
        let mut parts = Der(self.subject);
        let mut name = None;
        while !parts.is_empty() {
            let mut attributes = parts.enter(SET)?;
            while !attributes.is_empty() {
                let (id, mut value) = attributes.sequence_with_oid()?;
                if id == COMMON_NAME {
                    name = Some(value.read_any()?);
                }
            }
        }
        Ok(name)
    }

    /// Returns whether a DNS name or an IP address is among the subject alternative names.
    pub(super) fn has_alternative_host(&self) -> Result<bool, Malformed> {
        let Some(mut extension) = self.extensions.extension(SUBJECT_ALT_NAME)? else { return Ok(false) };
        let mut names = extension.enter(SEQUENCE)?;
        while let Some(&tag) = names.0.first() {
            if matches!(tag, DNS_NAME | IP_ADDRESS) {
                return Ok(true);
            }
            names.read_any()?;
        }
        Ok(false)
    }

    /// Returns whether this authority may certify only certain names.
    pub(super) fn has_name_constraints(&self) -> Result<bool, Malformed> {
        Ok(self.extensions.extension(NAME_CONSTRAINTS)?.is_some())
    }
}

/// Returns the earliest expiry of the first certificate and of its issuers in `chain`, in seconds
/// since the Unix epoch.
///
/// A file may also contain unrelated certificates, or an issuer's old certificate beside its renewed
/// one. A server needs neither, so they do not count.
pub(super) fn chain_expiry(chain: &[CertificateDer<'_>]) -> Option<u64> {
    let (first, others) = chain.split_first()?;
    let mut others: Vec<_> = others.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
    let mut current = Certificate::parse(first).ok()?;
    let mut earliest = current.expiry()?;
    while current.issuer != current.subject {
        // Each certificate is used once, so authorities that certify each other end the loop too.
        let (issuers, rest): (Vec<_>, Vec<_>) = others.into_iter().partition(|other| other.subject == current.issuer);
        others = rest;
        let Some(issuer) = issuers.into_iter().max_by_key(Certificate::expiry) else { break };
        earliest = earliest.min(issuer.expiry().unwrap_or(earliest));
        current = issuer;
    }
    Some(earliest)
}

/// The outer structure of a certificate or revocation list.
struct Signed<'a> {
    body: &'a [u8],
    algorithm_id: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    fn parse(der: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Der(der).enter(SEQUENCE)?;
        Ok(Self {
            body: fields.read_with_header()?,
            algorithm_id: fields.read(SEQUENCE)?,
            signature: fields.read(BIT_STRING)?,
        })
    }
}

pub(super) fn bad_encoding(_: Malformed) -> Error {
    CertificateError::BadEncoding.into()
}
