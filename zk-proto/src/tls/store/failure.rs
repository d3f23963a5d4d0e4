//! Why a store or a key cannot be opened.

use der::{ErrorKind, oid::ObjectIdentifier};

use crate::tls::TlsError;

// Unsupported algorithms that a message calls by name.
const SCRYPT: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.11591.4.11");
const PBMAC1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.5.14");
const PBE_SHA_1_RC4_128: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1.1");
const PBE_SHA_1_RC4_40: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.1.2");

/// Each message is printed after the name of the store or key, to which "it" refers.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("wrong password")]
    WrongPassword,
    #[error("it needs a password, and none was given")]
    NoPassword,
    #[error("it is damaged or truncated")]
    Damaged,
    #[error("{0} is not supported: write the file again with the defaults of a current `keytool` or `openssl`")]
    Unsupported(String),
    #[error("it asks for more than {0} iterations of key derivation")]
    TooManyIterations(u32),
    #[error("it contains no trusted certificate: add one by `keytool -importcert`")]
    NoRoots,
    #[error("it contains no private key; is it a trust store?")]
    NoKey,
    #[error("it contains no private key with the alias {0:?}; `keytool -list` shows the aliases")]
    NoSuchAlias(String),
    #[error("it contains {0} private keys: choose one by its alias, which `keytool -list` shows")]
    SeveralKeys(usize),
}

impl Failure {
    /// Names an unsupported algorithm by its object identifier.
    pub(super) fn unsupported(id: ObjectIdentifier) -> Self {
        Self::Unsupported(match id {
            SCRYPT => "scrypt".into(),
            PBMAC1 => "PBMAC1".into(),
            PBE_SHA_1_RC4_128 | PBE_SHA_1_RC4_40 => "RC4".into(),
            id => format!("the algorithm {id}"),
        })
    }

    /// Turns `WrongPassword` into `NoPassword` if the user gave none.
    pub(super) fn or_missing_password(self, password: Option<&str>) -> Self {
        match self {
            Self::WrongPassword if password.is_none() => Self::NoPassword,
            failure => failure,
        }
    }

    pub(super) fn into_tls_error(self, place: String) -> TlsError {
        match self {
            Self::WrongPassword => TlsError::WrongPassword { place },
            failure => TlsError::BadStore { place, reason: failure.to_string() },
        }
    }
}

impl From<der::Error> for Failure {
    fn from(error: der::Error) -> Self {
        match error.kind() {
            ErrorKind::OidUnknown { oid } => Self::unsupported(oid),
            _ => Self::Damaged,
        }
    }
}

impl From<bytes::TryGetError> for Failure {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Damaged
    }
}
