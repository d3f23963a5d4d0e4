//! The order of revocation lists (RFC 5280, section 5).

use core::cmp::Reverse;

use rustls::pki_types::CertificateRevocationListDer;

use super::asn1::{Der, EXPLICIT_0, INTEGER, Malformed, SEQUENCE};

/// The size of the largest file of lists. Those of large authorities have tens of megabytes.
pub(super) const MAX_FILE_BYTES: usize = 64 << 20;

const CRL_NUMBER: &str = "2.5.29.20";

/// Puts the newest lists first, because webpki uses only the first list of an authority.
pub(super) fn sort(lists: &mut [CertificateRevocationListDer<'_>]) {
    // webpki refuses a malformed list later. Of two equally new ones, the longer revokes more.
    lists.sort_by_cached_key(|list| Reverse((issued(list).ok(), list.len())));
}

/// Returns when a list was issued, and its number for lists of the same second. A number sorts by
/// its length, and then by its bytes.
fn issued(list: &[u8]) -> Result<(Vec<u8>, usize, Vec<u8>), Malformed> {
    let mut fields = Der(list).nested(SEQUENCE)?.nested(SEQUENCE)?;
    let _version = fields.optional(INTEGER)?;
    let _algorithm = fields.value(SEQUENCE)?;
    let _issuer = fields.value(SEQUENCE)?;
    let this_update = fields.time()?;
    let number = fields.extensions(EXPLICIT_0)?.extension(CRL_NUMBER)?;
    let number = number.map_or(Ok(&[][..]), |mut number| number.value(INTEGER))?;
    Ok((this_update, number.len(), number.into()))
}
