//! Finds the certificates on which this client's connections depend, and when they expire.

use std::time::Duration;

use x509_cert::{
    Certificate, TbsCertificate,
    der::Decode,
    ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier},
};
use zk_proto::tls::{KeyStore, Tls, TlsBuilder, rustls::pki_types::CertificateDer};
use zk_settings::{Password, TlsSettings};

use crate::failure::Failure;

/// The certificates in the client's files and stores.
#[derive(Debug, Default)]
pub(crate) struct ClientCertificates {
    /// The client's own certificate, followed by intermediate ones.
    chain: Vec<TbsCertificate>,
    /// Empty if the client trusts the platform's authorities.
    roots: Vec<TbsCertificate>,
}

/// A certificate of the client's configuration.
pub(super) struct Expiring {
    /// Names the certificate, as the subject of a sentence.
    pub(super) description: String,
    /// As Unix time.
    pub(super) expiry: Duration,
}

impl ClientCertificates {
    pub(crate) fn read(settings: &TlsSettings) -> Result<Self, Failure> {
        if !settings.is_enabled() {
            return Ok(Self::default());
        }
        let builder = builder_with_certificates(settings);
        let (chain, roots) = builder.read_chain_and_roots().map_err(|error| Failure::usage(error).about("TLS"))?;
        Ok(Self { chain: parse(&chain), roots: parse(&roots) })
    }

    /// Returns the client's chain, and the trusted CAs that have issued a certificate of that chain
    /// or of `server_certificates`. A bundle may contain many other CAs, whose expiry is harmless.
    pub(super) fn in_use<'a>(&'a self, server_certificates: impl Iterator<Item = &'a TbsCertificate>) -> Vec<Expiring> {
        let chain = self.needed_chain();
        let mut in_use = Vec::new();
        for (index, certificate) in chain.iter().enumerate() {
            let description = match index {
                0 => "the certificate of this client".to_owned(),
                _ => format!("the certificate {} in the chain of this client", certificate.subject),
            };
            in_use.push(Expiring { description, expiry: expiry_of(certificate) });
        }
        let mut authorities = Vec::new();
        for certificate in server_certificates.chain(chain.iter().copied()) {
            // If a bundle has both the old and the renewed certificate of a CA, the latter counts.
            let issuer =
                self.roots.iter().filter(|root| has_issued(root, certificate)).max_by_key(|root| expiry_of(root));
            // A pinned certificate is its own issuer, and is reported as the server's.
            let Some(issuer) = issuer.filter(|issuer| *issuer != certificate) else { continue };
            if !authorities.contains(&issuer) && !chain.contains(&issuer) {
                authorities.push(issuer);
                let description = format!("the trusted CA {}", issuer.subject);
                in_use.push(Expiring { description, expiry: expiry_of(issuer) });
            }
        }
        in_use
    }

    /// Returns the client's certificate and its issuers. Its file may also contain unrelated
    /// certificates, or an issuer's old certificate beside the renewed one.
    fn needed_chain(&self) -> Vec<&TbsCertificate> {
        let mut needed = Vec::from_iter(self.chain.first());
        while let Some(&last) = needed.last().filter(|last| last.issuer != last.subject) {
            let issuers = self.chain.iter().filter(|other| has_issued(other, last) && !needed.contains(other));
            let Some(issuer) = issuers.max_by_key(|issuer| expiry_of(issuer)) else { break };
            needed.push(issuer);
        }
        needed
    }
}

/// Parses certificates, and skips those that it cannot parse.
pub(super) fn parse(certificates: &[CertificateDer<'_>]) -> Vec<TbsCertificate> {
    certificates.iter().filter_map(|der| Some(Certificate::from_der(der).ok()?.tbs_certificate)).collect()
}

/// Returns when a certificate expires, as Unix time.
pub(super) fn expiry_of(certificate: &TbsCertificate) -> Duration {
    certificate.validity.not_after.to_unix_duration()
}

/// Compares the names, and the key ids if both certificates have one: a new CA may reuse a name.
fn has_issued(authority: &TbsCertificate, certificate: &TbsCertificate) -> bool {
    let own_key = authority.get::<SubjectKeyIdentifier>().ok().flatten().map(|(_, id)| id.0);
    let issuer_key = certificate.get::<AuthorityKeyIdentifier>().ok().flatten().and_then(|(_, id)| id.key_identifier);
    authority.subject == certificate.issuer && own_key.zip(issuer_key).is_none_or(|(own, issuer)| own == issuer)
}

/// Returns a builder with the identity and the roots of `settings`, which must be consistent.
fn builder_with_certificates(settings: &TlsSettings) -> TlsBuilder {
    let store = |path, password: &Option<Password>| match password {
        Some(Password::Text(text)) => KeyStore::file(path).password(text),
        Some(Password::File(file)) => KeyStore::file(path).password_file(file),
        _ => KeyStore::file(path),
    };
    let mut builder = Tls::builder();
    if let Some(path) = &settings.ca {
        builder = builder.roots_file(path);
    }
    if let Some(path) = &settings.trust_store {
        builder = builder.roots_store(store(path, &settings.trust_store_password));
    }
    if let (Some(cert), Some(key)) = (&settings.cert, &settings.key) {
        builder = builder.identity_files(cert, key);
    }
    if let Some(path) = &settings.key_store {
        let mut identity = store(path, &settings.key_store_password);
        if let Some(alias) = &settings.key_alias {
            identity = identity.alias(alias);
        }
        builder = builder.identity_store(identity);
    }
    match &settings.key_password {
        _ if settings.key.is_none() && settings.key_store.is_none() => builder,
        Some(Password::Text(text)) => builder.key_password(text),
        Some(Password::File(path)) => builder.key_password_file(path),
        _ => builder,
    }
}
