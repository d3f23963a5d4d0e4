//! Completes private keys on elliptic curves.
//!
//! The public key is optional in them (RFC 5915). Java leaves it out, and `ring` requires it.

use der::{Encode, Tag, TagNumber, asn1::AnyRef};
use rustls::pki_types::PrivateKeyDer;

use super::{
    asn1::{Der, EXPLICIT_0, INTEGER, OCTET_STRING, SEQUENCE},
    certificate::Certificate,
};

const EC_PUBLIC_KEY: &str = "1.2.840.10045.2.1";

/// The fields of an `ECPrivateKey` without a public key.
pub(super) struct BareEcKey<'a>(&'a [u8]);

impl<'a> BareEcKey<'a> {
    /// Returns `None` for any other key.
    pub(super) fn new(key: &'a PrivateKeyDer<'_>) -> Option<Self> {
        let mut sec1 = match key {
            PrivateKeyDer::Sec1(key) => Der(key.secret_sec1_der()),
            PrivateKeyDer::Pkcs8(key) => {
                let mut fields = Der(key.secret_pkcs8_der()).nested(SEQUENCE).ok()?;
                let _version = fields.value(INTEGER).ok()?;
                fields.identified().ok().filter(|(algorithm, _)| algorithm == EC_PUBLIC_KEY)?;
                fields.nested(OCTET_STRING).ok()?
            }
            _ => return None,
        };
        let fields = sec1.value(SEQUENCE).ok()?;
        let mut rest = Der(fields);
        let _version = rest.value(INTEGER).ok()?;
        let _secret = rest.value(OCTET_STRING).ok()?;
        let _curve = rest.optional(EXPLICIT_0).ok()?;
        rest.is_empty().then_some(Self(fields))
    }

    /// Adds the public key of a certificate. The provider checks that the two belong together when
    /// it loads the result.
    pub(super) fn complete(&self, certificate: &[u8]) -> Option<PrivateKeyDer<'static>> {
        let bits = encode(Tag::BitString, Certificate::parse(certificate).ok()?.public_key)?;
        let public_key = encode(Tag::ContextSpecific { constructed: true, number: TagNumber::N1 }, &bits)?;
        Some(PrivateKeyDer::Sec1(encode(Tag::Sequence, &[self.0, &public_key].concat())?.into()))
    }
}

fn encode(tag: Tag, contents: &[u8]) -> Option<Vec<u8>> {
    AnyRef::new(tag, contents).and_then(|value| value.to_der()).ok()
}
