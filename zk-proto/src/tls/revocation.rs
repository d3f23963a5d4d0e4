//! Checks certificate chains against certificate revocation lists (CRLs; RFC 5280, section 5).
//!
//! A CRL's scope (its issuing distribution point) says which of a CA's certificates it covers.
//! For each CA key and scope, only the newest CRL is effective. webpki alone would use only
//! the first CRL under the CA's name.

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

/// The size limit of a CRL file. The CRLs of large CAs have tens of megabytes.
pub(super) const MAX_FILE_BYTES: usize = 64 << 20;

/// Limits the signatures that a server can make the client verify. Java's limit is 10.
const MAX_INTERMEDIATES: usize = 32;

const CRL_NUMBER: &str = "2.5.29.20";
const ISSUING_DISTRIBUTION_POINT: &str = "2.5.29.28";

/// Revocation lists, and the roots that may have signed them.
#[derive(Debug)]
pub(super) struct Revocations {
    /// The newest first.
    pub(super) crls: Vec<CertificateRevocationListDer<'static>>,
    roots: Vec<CertificateDer<'static>>,
}

impl Revocations {
    pub(super) fn new(
        mut crls: Vec<CertificateRevocationListDer<'static>>,
        roots: Vec<CertificateDer<'static>>,
    ) -> Self {
        // Sort newest first. Of two equally new CRLs, the longer comes first, as it revokes more. A
        // malformed CRL sorts last, and webpki refuses it later.
        crls.sort_by_cached_key(|der| Reverse((Crl::parse(der).ok().map(|crl| crl.issued), der.len())));
        Self { crls, roots }
    }

    /// Fails if an effective CRL revokes a certificate of the chain. Otherwise returns the chain's
    /// effective CRLs, with which the caller can retry if webpki has picked a wrong one.
    pub(super) fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        provider: &CryptoProvider,
    ) -> Result<Vec<&CertificateRevocationListDer<'static>>, Error> {
        if self.crls.is_empty() {
            return Ok(Vec::new());
        }
        if intermediates.len() > MAX_INTERMEDIATES {
            return Err(Error::General(format!(
                "the server sends more than {MAX_INTERMEDIATES} intermediate certificates"
            )));
        }
        let chain = parse_all(iter::once(end_entity).chain(intermediates))?;
        let roots = parse_all(&self.roots)?;
        let mut effective_crls = Vec::new();
        // CRLs are sorted newest first, so only the first for each CA key and scope counts.
        let mut checked_scopes = BTreeSet::new();
        // Any root or intermediate may be an issuer. `chain[0]` is the server's own certificate.
        for authority in roots.iter().chain(&chain[1..]) {
            let serial_numbers = serials_issued_by(authority, &chain, provider);
            if serial_numbers.is_empty() {
                continue;
            }
            for der in &self.crls {
                let crl = Crl::parse(der).map_err(bad_encoding)?;
                let ca_scope = (authority.subject, authority.public_key, crl.scope);
                if crl.issuer != authority.subject || checked_scopes.contains(&ca_scope) {
                    continue;
                }
                // `has_signed` is false for an unsupported algorithm. Fail here, so that such a CRL
                // is not silently skipped.
                if !crl.has_supported_algorithm(provider) {
                    return Err(Error::General("a revocation list has an unsupported signature algorithm".into()));
                }
                // A CRL need not identify its signing key, so verify the signature to find out.
                if !authority.has_signed(der, provider) {
                    continue;
                }
                if crl.revokes_any(&serial_numbers).map_err(bad_encoding)? {
                    return Err(CertificateError::Revoked.into());
                }
                checked_scopes.insert(ca_scope);
                effective_crls.push(der);
            }
        }
        Ok(effective_crls)
    }
}

/// Orders CRLs by their time, and within one second by their CRL number.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct IssueOrder {
    /// As `YYYYMMDDHHMMSSZ`, which sorts by time.
    this_update: Vec<u8>,
    /// Compared before `number`, so that the big-endian bytes sort numerically.
    number_len: usize,
    number: Vec<u8>,
}

/// A parsed CRL whose signature has not been verified.
struct Crl<'a> {
    algorithm: &'a [u8],
    issuer: &'a [u8],
    issued: IssueOrder,
    /// The issuing distribution point. `None` if the CRL covers all of the CA's certificates.
    scope: Option<&'a [u8]>,
    entries: Der<'a>,
}

impl<'a> Crl<'a> {
    fn parse(der: &'a [u8]) -> Result<Self, Malformed> {
        // Enters the `CertificateList` and its `TBSCertList`. Each call below consumes one field.
        let mut fields = Der(der).enter(SEQUENCE)?.enter(SEQUENCE)?;
        let _version = fields.read_if(INTEGER)?;
        let algorithm = fields.read(SEQUENCE)?;
        let issuer = fields.read(SEQUENCE)?;
        let this_update = fields.time()?;
        // Optional in RFC 5280's syntax, but webpki requires it.
        let _next_update = fields.time()?;
        let entries = Der(fields.read_if(SEQUENCE)?.unwrap_or_default());
        let extensions = fields.extensions(EXPLICIT_0)?;
        let number: &[u8] = match extensions.extension(CRL_NUMBER)? {
            Some(mut extension) => extension.read(INTEGER)?,
            None => &[],
        };
        let scope = extensions.extension(ISSUING_DISTRIBUTION_POINT)?.map(|scope| scope.0);
        let issued = IssueOrder { this_update, number_len: number.len(), number: number.into() };
        Ok(Self { algorithm, issuer, issued, scope, entries })
    }

    fn has_supported_algorithm(&self, provider: &CryptoProvider) -> bool {
        let algorithms = provider.signature_verification_algorithms.all;
        algorithms.iter().any(|candidate| *candidate.signature_alg_id() == *self.algorithm)
    }

    fn revokes_any(&self, serial_numbers: &[&[u8]]) -> Result<bool, Malformed> {
        let mut entries = self.entries;
        while !entries.is_empty() {
            if serial_numbers.contains(&entries.enter(SEQUENCE)?.read(INTEGER)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn serials_issued_by<'a>(
    authority: &Certificate<'_>,
    chain: &[Certificate<'a>],
    provider: &CryptoProvider,
) -> Vec<&'a [u8]> {
    chain
        .iter()
        .filter(|cert| cert.issuer == authority.subject && cert.is_signed_by(authority, provider))
        .map(|cert| cert.serial_number)
        .collect()
}

fn parse_all<'a>(all: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> Result<Vec<Certificate<'a>>, Error> {
    all.into_iter().map(|der| Certificate::parse(der).map_err(bad_encoding)).collect()
}
