//! Chooses the revocation lists that count (RFC 5280, section 5).
//!
//! The newest list of each authority's key and scope counts. webpki alone would use only the first
//! list under the authority's name.

use core::{cmp::Reverse, iter};
use std::collections::BTreeSet;

use rustls::{
    CertificateError, Error,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, CertificateRevocationListDer},
};

use super::{
    asn1::{Der, EXPLICIT_0, INTEGER, Malformed, SEQUENCE},
    certificate::{Certificate, bad_encoding},
};

/// The size of the largest file of lists. Those of large authorities have tens of megabytes.
pub(super) const MAX_FILE_BYTES: usize = 64 << 20;

/// Limits the signatures that a server can make the client verify. Java's limit is 10.
const MAX_INTERMEDIATES: usize = 32;

const CRL_NUMBER: &str = "2.5.29.20";
const ISSUING_DISTRIBUTION_POINT: &str = "2.5.29.28";

/// Revocation lists, and the roots that may have signed them.
#[derive(Debug)]
pub(super) struct Revocations {
    /// The newest first.
    pub(super) lists: Vec<CertificateRevocationListDer<'static>>,
    roots: Vec<CertificateDer<'static>>,
}

impl Revocations {
    pub(super) fn new(
        mut lists: Vec<CertificateRevocationListDer<'static>>,
        roots: Vec<CertificateDer<'static>>,
    ) -> Self {
        // webpki refuses a malformed list later. Of two equally new ones, the longer revokes more.
        lists.sort_by_cached_key(|der| Reverse((List::parse(der).ok().map(|list| list.issued), der.len())));
        Self { lists, roots }
    }

    /// Refuses a chain if a list that counts has one of its certificates. Returns those lists.
    pub(super) fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        provider: &CryptoProvider,
    ) -> Result<Vec<&CertificateRevocationListDer<'static>>, Error> {
        if self.lists.is_empty() {
            return Ok(Vec::new());
        }
        if intermediates.len() > MAX_INTERMEDIATES {
            return Err(Error::General(format!(
                "the server sends more than {MAX_INTERMEDIATES} intermediate certificates"
            )));
        }
        let chain = parse_all(iter::once(end_entity).chain(intermediates))?;
        let roots = parse_all(&self.roots)?;
        let mut counting = Vec::new();
        let mut seen = BTreeSet::new();
        for authority in roots.iter().chain(&chain[1..]) {
            let is_issued =
                |one: &&Certificate<'_>| one.issuer == authority.subject && one.is_signed_by(authority, provider);
            let serial_numbers: Vec<_> = chain.iter().filter(is_issued).map(|one| one.serial_number).collect();
            if serial_numbers.is_empty() {
                continue;
            }
            for der in &self.lists {
                let list = List::parse(der).map_err(bad_encoding)?;
                let group = (authority.subject, authority.public_key, list.scope);
                if list.issuer != authority.subject || seen.contains(&group) {
                    continue;
                }
                let algorithms = provider.signature_verification_algorithms.all;
                if !algorithms.iter().any(|one| *one.signature_alg_id() == *list.algorithm) {
                    return Err(Error::General("a revocation list has an unsupported signature algorithm".into()));
                }
                // A list need not name its key, so only the signature tells it.
                if !authority.has_signed(der, provider) {
                    continue;
                }
                if list.has_any(&serial_numbers).map_err(bad_encoding)? {
                    return Err(CertificateError::Revoked.into());
                }
                seen.insert(group);
                counting.push(der);
            }
        }
        Ok(counting)
    }
}

/// A revocation list, which is not verified.
struct List<'a> {
    algorithm: &'a [u8],
    issuer: &'a [u8],
    /// The time, and the number for lists of the same second, which sorts by its length first.
    issued: (Vec<u8>, usize, Vec<u8>),
    /// Which certificates the list is about, unless it is about all.
    scope: Option<&'a [u8]>,
    entries: Der<'a>,
}

impl<'a> List<'a> {
    fn parse(der: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Der(der).nested(SEQUENCE)?.nested(SEQUENCE)?;
        let _version = fields.optional(INTEGER)?;
        let algorithm = fields.value(SEQUENCE)?;
        let issuer = fields.value(SEQUENCE)?;
        let this_update = fields.time()?;
        // Optional in RFC 5280's syntax, but webpki requires it.
        let _next_update = fields.time()?;
        let entries = Der(fields.optional(SEQUENCE)?.unwrap_or_default());
        let extensions = fields.extensions(EXPLICIT_0)?;
        let number = extensions.extension(CRL_NUMBER)?.map_or(Ok(&[][..]), |mut number| number.value(INTEGER))?;
        let scope = extensions.extension(ISSUING_DISTRIBUTION_POINT)?.map(|scope| scope.0);
        Ok(Self { algorithm, issuer, issued: (this_update, number.len(), number.into()), scope, entries })
    }

    fn has_any(&self, serial_numbers: &[&[u8]]) -> Result<bool, Malformed> {
        let mut entries = self.entries;
        while !entries.is_empty() {
            if serial_numbers.contains(&entries.nested(SEQUENCE)?.value(INTEGER)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn parse_all<'a>(all: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> Result<Vec<Certificate<'a>>, Error> {
    all.into_iter().map(|der| Certificate::parse(der).map_err(bad_encoding)).collect()
}
