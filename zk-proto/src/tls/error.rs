//! The error of a TLS configuration.

use std::{io, path::PathBuf};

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
