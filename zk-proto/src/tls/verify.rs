//! Verifies servers' certificates, with a few exceptions from the rules of webpki.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        VerifierBuilderError, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, CryptoProvider},
    pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::{common_name::CommonNames, error::is_authority_as_server, revocation::Revocations};

/// Verifies as webpki does, but can also trust a certificate directly, relax the name check, and
/// choose among several revocation lists of one CA.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) authorities: Arc<RootCertStore>,
    pub(super) revocations: Revocations,
    /// The standard verifier, with all CAs and revocation lists (CRLs). `None` without authorities.
    pub(super) webpki: Option<Arc<WebPkiServerVerifier>>,
    /// Pinned end-entity certificates, which are accepted regardless of their issuer.
    pub(super) pinned: Vec<CertificateDer<'static>>,
    pub(super) accepts_any_name: bool,
    /// If set, a certificate without a subject alternative name is matched by its common name.
    pub(super) common_names: Option<CommonNames>,
}

impl Verifier {
    pub(super) fn webpki_with_crls<'a>(
        &self,
        lists: impl IntoIterator<Item = &'a CertificateRevocationListDer<'static>>,
    ) -> Result<Arc<WebPkiServerVerifier>, VerifierBuilderError> {
        let builder = WebPkiServerVerifier::builder_with_provider(self.authorities.clone(), self.provider.clone());
        builder.with_crls(lists.into_iter().cloned()).build()
    }

    fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let webpki = self.webpki.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        // Fails if a certificate is revoked. Otherwise returns the CRLs that apply to this chain.
        let chain_crls = self.revocations.check(end_entity, intermediates, &self.provider)?;
        let verify =
            |webpki: &WebPkiServerVerifier| webpki.verify_server_cert(end_entity, intermediates, name, &[], now);
        // Never retry with no CRLs, because webpki would then skip the revocation check.
        let can_retry_with_fewer_crls = !chain_crls.is_empty() && chain_crls.len() < self.revocations.crls.len();
        let outcome = verify(webpki);
        if outcome.is_ok() || !can_retry_with_fewer_crls {
            return outcome;
        }
        // webpki may have picked the CRL of another key with the same issuer name. Retry with only
        // this chain's CRLs.
        let for_chain = self.webpki_with_crls(chain_crls).map_err(|error| Error::General(error.to_string()))?;
        verify(&for_chain)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = if self.pinned.contains(end_entity) {
            verify_pinned(end_entity, server_name, now)
        } else {
            self.verify_chain(end_entity, intermediates, server_name, now)
        };
        // The name is checked last, so everything else is valid if the error is about the name.
        let name_error = match verified {
            Err(error) if is_name_mismatch(&error) => error,
            outcome => return outcome,
        };
        if !self.accepts_any_name {
            let Some(common_names) = &self.common_names else { return Err(name_error) };
            common_names.verify(end_entity, intermediates, server_name, name_error)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn is_name_mismatch(error: &Error) -> bool {
    let Error::InvalidCertificate(reason) = error else { return false };
    matches!(reason, CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. })
}

/// Verifies the dates and the name of a certificate that needs no issuer.
fn verify_pinned(der: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<ServerCertVerified, Error> {
    let certificate = ParsedCertificate::try_from(der)?;
    // Verify against no roots, and see how far webpki gets. It checks the dates, then that this is
    // not a CA, then the purpose, then the issuer. So both errors below imply valid dates.
    match verify_server_cert_signed_by_trust_anchor(&certificate, &RootCertStore::empty(), &[], now, &[]) {
        Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {}
        // `openssl req -x509` marks all self-signed certificates as those of authorities.
        Err(Error::InvalidCertificate(CertificateError::Other(error))) if is_authority_as_server(&error) => {}
        outcome => outcome?,
    }
    verify_server_name(&certificate, name).map(|()| ServerCertVerified::assertion())
}
