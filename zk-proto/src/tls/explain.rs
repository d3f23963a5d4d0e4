//! Adds advice to the errors of rustls.

use core::fmt;

use rustls::{AlertDescription, CertificateError, Error, OtherError};

/// Prints an error of a handshake, with advice if there is any.
pub(super) struct Explained<'a>(pub(super) &'a Error);

impl fmt::Display for Explained<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)?;
        match advice(self.0) {
            Some(advice) => write!(f, " ({advice})"),
            None => Ok(()),
        }
    }
}

/// Returns advice about an error.
fn advice(error: &Error) -> Option<&'static str> {
    match error {
        Error::InvalidCertificate(error) => match error {
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => Some(
                "it has no subject alternative name, and the common name is ignored: the server needs a certificate with its \
                name as subject alternative name, or the client must accept common names (`accept_common_name`)",
            ),
            CertificateError::UnknownIssuer => Some(
                "no trusted root has signed the server's certificate: trust the root of its authority, with \
                CA:TRUE, or, without revocation lists, the certificate itself",
            ),
            CertificateError::UnknownRevocationStatus => {
                Some("the revocation lists have none of an authority in the server's chain: add its list")
            }
            CertificateError::Other(error) if is_authority_as_server(error) => Some(
                "the server uses the certificate of an authority: trust that very certificate, without revocation lists, or \
                give the server a certificate with CA:FALSE",
            ),
            // rustls has no variant for this error either.
            CertificateError::Other(error) if error.0.to_string() == "UnsupportedCertVersion" => Some(
                "the certificate is of version 1, which cannot contain names: issue the server a new one by \
                `openssl x509 -req -extfile FILE`, with the line `subjectAltName=DNS:HOST` in that file",
            ),
            _ => None,
        },
        Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired => Some("the server requires a client certificate"),
            AlertDescription::UnknownCA => Some("the server does not trust the issuer of the client certificate"),
            AlertDescription::HandshakeFailure => Some(
                "the server and this client have no cipher or type of certificate in common (all support RSA, and ECDSA on the \
                curves P-256 and P-384), or the server requires a client certificate",
            ),
            _ => None,
        },
        _ => None,
    }
}

/// Returns whether a server has presented a certificate with CA:TRUE. rustls has no variant for
/// this error of webpki, which is not a direct dependency.
pub(super) fn is_authority_as_server(error: &OtherError) -> bool {
    error.0.to_string() == "CaUsedAsEndEntity"
}
