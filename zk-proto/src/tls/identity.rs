//! Finds the certificate and the private key that belong together.

use core::iter;

use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};

use super::{certificate::Certificate, ec_key::BareEcKey, pem};

/// Why there is no such pair.
pub(super) enum Mismatch {
    /// The keys are the reason.
    Key(String),
    /// The certificates are the reason.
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
    let mut refused = None;
    for stored in &keys {
        let bare = BareEcKey::new(stored);
        let completed = bare.iter().flat_map(|bare| chain.iter().filter_map(|certificate| bare.complete(certificate)));
        let load = |key| provider.key_provider.load_private_key(key).ok();
        let Some(signer) = iter::once(stored.clone_key()).chain(completed).find_map(load) else {
            // A bare key on a common curve fails because no certificate has its public key.
            if bare.is_none() || pem::rare_kind(stored).is_some() {
                refused.get_or_insert_with(|| unsupported(stored));
            }
            continue;
        };
        // Some providers cannot tell the public key.
        let public_key = signer.public_key();
        let is_own =
            |certificate: &Certificate<'_>| public_key.as_deref().is_none_or(|key| key == certificate.key_info);
        if let Some(index) = parsed.iter().position(|certificate| certificate.as_ref().is_some_and(is_own)) {
            chain[..=index].rotate_right(1);
            return Ok(CertifiedKey::new(chain, signer));
        }
    }
    Err(match (refused, parsed.iter().position(Option::is_none)) {
        (Some(reason), _) => Mismatch::Key(reason),
        (None, Some(index)) => Mismatch::Certificates(format!("certificate number {} is damaged", index + 1)),
        (None, None) => Mismatch::Certificates("the private key matches none of the certificates".into()),
    })
}

fn unsupported(key: &PrivateKeyDer<'_>) -> String {
    let what = match pem::rare_kind(key) {
        Some(kind) => format!("private keys of the type {kind} are not supported"),
        None => "the private key is damaged, or its type is not supported".to_owned(),
    };
    format!("{what}: use RSA of 2048 to 4096 bits, ECDSA on the curve P-256 or P-384, or Ed25519")
}
