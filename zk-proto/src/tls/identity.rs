//! Finds the certificate and the private key that belong together.

use core::iter;

use der::{Encode, Tag, TagNumber, asn1::AnyRef};
use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};

use super::{
    asn1::{Der, EXPLICIT_0, INTEGER, OCTET_STRING, SEQUENCE},
    certificate::Certificate,
    pem,
};

/// Why no private key could be paired with a certificate.
pub(super) enum Mismatch {
    /// A key is damaged or unsupported.
    Key(String),
    /// A certificate is damaged, or none matches a key.
    Certificates(String),
}

/// Finds the first key that belongs to one of the certificates, and puts that certificate first.
/// Files contain them in any order.
///
/// This compares the keys itself, because rustls refuses certificates of version 1, which Java's
/// servers accept.
pub(super) fn pair(
    mut chain: Vec<CertificateDer<'static>>,
    keys: Vec<PrivateKeyDer<'static>>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, Mismatch> {
    let parsed: Vec<_> = chain.iter().map(|der| Certificate::parse(der).ok()).collect();
    let mut key_error = None;
    for stored in &keys {
        // An EC key without its public key is *bare*, and the provider may refuse it. So also try
        // it with the public key of each certificate.
        let bare = BareEcKey::new(stored);
        let completed = bare.iter().flat_map(|bare| chain.iter().filter_map(|certificate| bare.complete(certificate)));
        let load = |key| provider.key_provider.load_private_key(key).ok();
        let Some(signer) = iter::once(stored.clone_key()).chain(completed).find_map(load) else {
            // Do not blame a bare key on a supported curve. It has failed only because no
            // certificate has its public key, which is reported below.
            if bare.is_none() || pem::uncommon_key_type(stored).is_some() {
                key_error.get_or_insert_with(|| unsupported(stored));
            }
            continue;
        };
        // Some providers cannot tell the public key. The first readable certificate is used then.
        let public_key = signer.public_key();
        let matches_key =
            |certificate: &Certificate<'_>| public_key.as_deref().is_none_or(|key| key == certificate.key_info);
        if let Some(index) = parsed.iter().position(|certificate| certificate.as_ref().is_some_and(matches_key)) {
            chain[..=index].rotate_right(1);
            return Ok(CertifiedKey::new(chain, signer));
        }
    }
    Err(match (key_error, parsed.iter().position(Option::is_none)) {
        (Some(reason), _) => Mismatch::Key(reason),
        (None, Some(index)) => Mismatch::Certificates(format!("certificate number {} is damaged", index + 1)),
        (None, None) => Mismatch::Certificates("the private key matches none of the certificates".into()),
    })
}

fn unsupported(key: &PrivateKeyDer<'_>) -> String {
    let what = match pem::uncommon_key_type(key) {
        Some(kind) => format!("private keys of the type {kind} are not supported"),
        None => "the private key is damaged, or its type is not supported".to_owned(),
    };
    format!("{what}: use RSA of 2048 to 4096 bits, ECDSA on the curve P-256 or P-384, or Ed25519")
}

const EC_PUBLIC_KEY: &str = "1.2.840.10045.2.1";

/// The fields of an `ECPrivateKey` without a public key. That is optional (RFC 5915): Java leaves
/// it out, and `ring` requires it.
struct BareEcKey<'a>(&'a [u8]);

impl<'a> BareEcKey<'a> {
    /// Returns `None` for any other key.
    fn new(key: &'a PrivateKeyDer<'_>) -> Option<Self> {
        let mut sec1 = match key {
            PrivateKeyDer::Sec1(key) => Der(key.secret_sec1_der()),
            PrivateKeyDer::Pkcs8(key) => {
                let mut fields = Der(key.secret_pkcs8_der()).nested(SEQUENCE).ok()?;
                let _version = fields.value(INTEGER).ok()?;
                fields.sequence_with_oid().ok().filter(|(algorithm, _)| algorithm == EC_PUBLIC_KEY)?;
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
    fn complete(&self, certificate: &[u8]) -> Option<PrivateKeyDer<'static>> {
        let bits = encode(Tag::BitString, Certificate::parse(certificate).ok()?.public_key)?;
        let public_key = encode(Tag::ContextSpecific { constructed: true, number: TagNumber::N1 }, &bits)?;
        Some(PrivateKeyDer::Sec1(encode(Tag::Sequence, &[self.0, &public_key].concat())?.into()))
    }
}

fn encode(tag: Tag, contents: &[u8]) -> Option<Vec<u8>> {
    AnyRef::new(tag, contents).and_then(|value| value.to_der()).ok()
}
