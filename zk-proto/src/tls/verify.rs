//! Verifies servers' certificates, with a few exceptions from the rules of webpki.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::{common_name::CommonNames, explain::is_authority_as_server};

/// Verifies as webpki does, except as the fields say.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) webpki: Arc<WebPkiServerVerifier>,
    /// Certificates that a server may present itself, whoever has signed them.
    pub(super) trusted: Vec<CertificateDer<'static>>,
    /// Whether to accept any name.
    pub(super) takes_any_name: bool,
    /// Set if the common name counts where a certificate has no alternative name.
    pub(super) common_names: Option<CommonNames>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = if self.trusted.contains(end_entity) {
            verify_trusted(end_entity, server_name, now)
        } else {
            self.webpki.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
        };
        // The name is checked last, so everything else is valid if the error is about the name.
        let Err(
            refusal @ Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ),
        ) = verified
        else {
            return verified;
        };
        if !self.takes_any_name {
            let Some(common_names) = &self.common_names else { return Err(refusal) };
            common_names.verify(end_entity, intermediates, server_name, refusal)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

/// Verifies the dates and the name of a certificate that needs no issuer.
fn verify_trusted(der: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<ServerCertVerified, Error> {
    let certificate = ParsedCertificate::try_from(der)?;
    // webpki checks the dates, then that this is no authority, then the purpose, then the issuer.
    match verify_server_cert_signed_by_trust_anchor(&certificate, &RootCertStore::empty(), &[], now, &[]) {
        Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {}
        // `openssl req -x509` marks all self-signed certificates as those of authorities.
        Err(Error::InvalidCertificate(CertificateError::Other(error))) if is_authority_as_server(&error) => {}
        outcome => outcome?,
    }
    verify_server_name(&certificate, name).map(|()| ServerCertVerified::assertion())
}
