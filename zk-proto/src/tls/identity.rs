//! Finds the certificate and the private key that belong together.
//!
//! Java writes EC keys without their public half, as RFC 5915 allows, but `ring` requires it. Such
//! a [`PartialEcKey`] is completed from the certificate.

use std::sync::Arc;

use der::{Encode, Tag, TagNumber, asn1::AnyRef};
use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::{CertifiedKey, SigningKey},
};

use super::{
    asn1::{Der, EXPLICIT_0, INTEGER, OCTET_STRING, SEQUENCE},
    certificate::Certificate,
    pem,
};

/// Why no private key could be paired with a certificate.
pub(super) enum PairError {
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
pub(super) fn pair_with_key(
    mut chain: Vec<CertificateDer<'static>>,
    keys: Vec<PrivateKeyDer<'static>>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, PairError> {
    let parsed: Vec<_> = chain.iter().map(|der| Certificate::parse(der).ok()).collect();
    let mut key_error = None;
    for stored in &keys {
        let Some(signer) = load_key(stored, &chain, provider) else {
            // A partial key on a supported curve fails to load if its certificate is missing.
            // Report that as a certificate error, below.
            let lacks_certificate = PartialEcKey::new(stored).is_some() && pem::uncommon_key_type(stored).is_none();
            if !lacks_certificate {
                key_error.get_or_insert_with(|| describe_bad_key(stored));
            }
            continue;
        };
        if let Some(index) = find_certificate(&parsed, signer.as_ref()) {
            chain[..=index].rotate_right(1);
            return Ok(CertifiedKey::new(chain, signer));
        }
    }
    if let Some(reason) = key_error {
        return Err(PairError::Key(reason));
    }
    if let Some(index) = parsed.iter().position(Option::is_none) {
        return Err(PairError::Certificates(format!("certificate number {} is damaged", index + 1)));
    }
    Err(PairError::Certificates("the private key matches none of the certificates".into()))
}

/// Loads a private key. If the provider refuses a `PartialEcKey`, retries with the public key of
/// each certificate added.
fn load_key(
    key: &PrivateKeyDer<'_>,
    chain: &[CertificateDer<'_>],
    provider: &CryptoProvider,
) -> Option<Arc<dyn SigningKey>> {
    let load = |key| provider.key_provider.load_private_key(key).ok();
    if let Some(signer) = load(key.clone_key()) {
        return Some(signer);
    }
    let partial = PartialEcKey::new(key)?;
    chain.iter().filter_map(|certificate| partial.with_public_key_of(certificate)).find_map(load)
}

/// Returns the index of the certificate with the signer's public key. In `certificates`, `None`
/// stands for a damaged one.
fn find_certificate(certificates: &[Option<Certificate<'_>>], signer: &dyn SigningKey) -> Option<usize> {
    let Some(public_key) = signer.public_key() else {
        // Some providers cannot tell the public key. Use the first readable certificate.
        return certificates.iter().position(Option::is_some);
    };
    let public_key: &[u8] = &public_key;
    certificates.iter().position(|parsed| matches!(parsed, Some(certificate) if public_key == certificate.key_info))
}

fn describe_bad_key(key: &PrivateKeyDer<'_>) -> String {
    let what = match pem::uncommon_key_type(key) {
        Some(kind) => format!("private keys of the type {kind} are not supported"),
        None => "the private key is damaged, or its type is not supported".to_owned(),
    };
    format!("{what}: use RSA of 2048 to 4096 bits, ECDSA on the curve P-256 or P-384, or Ed25519")
}

const EC_PUBLIC_KEY: &str = "1.2.840.10045.2.1";

/// The fields of an `ECPrivateKey` without a public key.
struct PartialEcKey<'a>(&'a [u8]);

impl<'a> PartialEcKey<'a> {
    /// Returns `None` unless `key` is an EC key without its public half.
    fn new(key: &'a PrivateKeyDer<'_>) -> Option<Self> {
        let mut sec1 = match key {
            PrivateKeyDer::Sec1(key) => Der(key.secret_sec1_der()),
            PrivateKeyDer::Pkcs8(key) => {
                let mut fields = Der(key.secret_pkcs8_der()).enter(SEQUENCE).ok()?;
                let _version = fields.read(INTEGER).ok()?;
                let (algorithm, _) = fields.sequence_with_oid().ok()?;
                if algorithm != EC_PUBLIC_KEY {
                    return None;
                }
                fields.enter(OCTET_STRING).ok()?
            }
            _ => return None,
        };
        let fields = sec1.read(SEQUENCE).ok()?;
        let mut rest = Der(fields);
        let _version = rest.read(INTEGER).ok()?;
        let _secret = rest.read(OCTET_STRING).ok()?;
        let _curve = rest.read_if(EXPLICIT_0).ok()?;
        // The public key would be the next field.
        rest.is_empty().then_some(Self(fields))
    }

    /// Completes the key. The provider refuses the result if the two halves do not match.
    fn with_public_key_of(&self, certificate: &[u8]) -> Option<PrivateKeyDer<'static>> {
        let bits = encode(Tag::BitString, Certificate::parse(certificate).ok()?.public_key)?;
        let public_key = encode(Tag::ContextSpecific { constructed: true, number: TagNumber::N1 }, &bits)?;
        Some(PrivateKeyDer::Sec1(encode(Tag::Sequence, &[self.0, &public_key].concat())?.into()))
    }
}

fn encode(tag: Tag, contents: &[u8]) -> Option<Vec<u8>> {
    AnyRef::new(tag, contents).and_then(|value| value.to_der()).ok()
}
