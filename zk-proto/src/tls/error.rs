//! The error of a TLS configuration, and advice on the errors of rustls.

use core::fmt;
use std::{io, path::PathBuf};

use rustls::{AlertDescription, CertificateError, OtherError};

/// Why a TLS configuration is unusable.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// A text does not contain the expected PEM objects.
    #[error("{place}: {reason}")]
    BadPem {
        /// The file, or the kind of text that was given.
        place: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A key store is damaged, is not supported, or lacks what is needed.
    #[error("{place}: {reason}")]
    BadStore {
        /// The file, or the kind of store that was given.
        place: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The password of a key store or of a private key is wrong. The formats cannot tell that from
    /// damage to the protected bytes.
    #[error("wrong password for {place}")]
    WrongPassword {
        /// The key store, or the private key in a file.
        place: String,
    },
    /// There are no trusted roots.
    #[error("no trusted roots: add the certificate of the authority, or enable the feature `tls-platform`")]
    NoRoots,
    /// rustls was built with no cryptography provider or with two, and the program has chosen none.
    #[error(
        "no cryptography provider is chosen: call `install_default` of a `rustls::crypto::CryptoProvider` first. If the \
        program has no provider, enable the feature `tls-ring`; beside aws-lc-rs that makes two, with which rustls's own \
        builders panic unless one is installed"
    )]
    NoProvider,
    /// The options contradict each other.
    #[error("{0}")]
    Contradiction(&'static str),
    /// A server has a name that no certificate can contain.
    #[error("{name:?} is neither a DNS name nor an address, so no certificate can contain it")]
    BadName {
        /// The name.
        name: String,
    },
    /// rustls refuses the configuration.
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
    /// An error of a [`Source`](super::Source).
    #[error(transparent)]
    Other(Box<dyn core::error::Error + Send + Sync>),
}

/// Displays an error, and how to fix it if that is known.
pub(super) fn with_advice(error: &rustls::Error) -> impl fmt::Display {
    fmt::from_fn(move |f| match advice(error) {
        Some(advice) => write!(f, "{error} ({advice})"),
        None => write!(f, "{error}"),
    })
}

fn advice(error: &rustls::Error) -> Option<&'static str> {
    match error {
        rustls::Error::InvalidCertificate(error) => match error {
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
            // rustls has no variant for this webpki error, so compare its text.
            CertificateError::Other(error) if error.0.to_string() == "UnsupportedCertVersion" => Some(
                "the certificate is of version 1, which cannot contain names: issue the server a new one by \
                `openssl x509 -req -extfile FILE`, with the line `subjectAltName=DNS:HOST` in that file",
            ),
            _ => None,
        },
        rustls::Error::AlertReceived(alert) => match alert {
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

/// Returns whether a server has presented a CA certificate as its own. This compares text, because
/// rustls has no variant for the error, and webpki is not a direct dependency.
pub(super) fn is_authority_as_server(error: &OtherError) -> bool {
    error.0.to_string() == "CaUsedAsEndEntity"
}
