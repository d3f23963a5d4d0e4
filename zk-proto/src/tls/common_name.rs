//! Checks a server's name against the common name of its certificate, as ZooKeeper's
//! `ZKHostnameVerifier` does.

use core::{iter, net::IpAddr};

use rustls::{
    CertificateError, Error, RootCertStore,
    pki_types::{CertificateDer, ServerName},
};

use super::{
    asn1::Malformed,
    certificate::{Certificate, bad_encoding},
};

/// The length of the longest DNS name. Error messages truncate a common name to this length.
const LONGEST_NAME: usize = 253;

/// Verifies the names of certificates without alternative names.
#[derive(Debug)]
pub(super) struct CommonNames {
    /// The subjects of the roots that have name constraints.
    constrained_roots: Vec<Vec<u8>>,
}

impl CommonNames {
    pub(super) fn new(roots: &RootCertStore) -> Self {
        let constrained = roots.roots.iter().filter(|root| root.name_constraints.is_some());
        Self { constrained_roots: constrained.map(|root| root.subject.to_vec()).collect() }
    }

    /// Matches `server` against the common name, after webpki has failed only with `name_error`.
    /// Returns that error if the certificate lists hosts as subject alternative names.
    pub(super) fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        name_error: Error,
    ) -> Result<(), Error> {
        let certificate = Certificate::parse(end_entity).map_err(bad_encoding)?;
        if certificate.has_alternative_host().map_err(bad_encoding)? {
            return Err(name_error);
        }
        // webpki applies constraints to alternative names only, so a common name would evade them.
        if self.is_constrained(iter::once(end_entity).chain(intermediates)).map_err(bad_encoding)? {
            return Err(Error::General(
                "the server's authority has name constraints, so its certificate needs a subject alternative name"
                    .into(),
            ));
        }
        let name = String::from_utf8_lossy(certificate.common_name().map_err(bad_encoding)?.unwrap_or_default());
        if matches_host(server, &name) {
            return Ok(());
        }
        let shown: String = name.chars().take(LONGEST_NAME).collect();
        let presented = vec![format!("the common name {shown:?}")];
        Err(CertificateError::NotValidForNameContext { expected: server.to_owned(), presented }.into())
    }

    /// Returns whether any authority that may have signed one of the certificates has constraints.
    fn is_constrained<'a>(&self, chain: impl Iterator<Item = &'a CertificateDer<'a>>) -> Result<bool, Malformed> {
        for der in chain {
            let certificate = Certificate::parse(der)?;
            if certificate.has_name_constraints()?
                || self.constrained_roots.iter().any(|root| root == certificate.issuer)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Compares case-insensitively. One `*` stands for any part of one label of a DNS name.
fn matches_host(server: &ServerName<'_>, common_name: &str) -> bool {
    let host = server.to_str().to_ascii_lowercase();
    if let Ok(address) = host.parse::<IpAddr>() {
        return common_name.parse() == Ok(address);
    }
    let pattern = common_name.to_ascii_lowercase();
    let Some((prefix, suffix)) = pattern.split_once('*') else { return host == pattern };
    host.strip_circumfix(prefix, suffix).is_some_and(|wildcard_part| !wildcard_part.contains('.'))
}
