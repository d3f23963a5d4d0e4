//! Passwords, and credentials in the notation of the `zk` command.

use std::{fmt, path::PathBuf, str::FromStr, sync::Arc};

use zk_proto::{
    AuthInfo,
    sasl::{DigestMd5, Factory},
};

use crate::{
    error::SettingsError,
    kerberos::{KerberosLogin, KerberosSettings},
    value,
};

/// The error for credentials with a line break. Accepting them would merge several lines into one
/// identity that no server knows.
const SEVERAL_LINES: &str = "expected one identity, but there are several lines";

/// The password of a key or a store. In a settings file: `"secret"`, or
/// `{ file = "/run/secrets/zookeeper" }`.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Password {
    /// The password itself.
    Text(String),
    /// A file that contains it. Final line breaks are not part of the password.
    File(PathBuf),
}

/// Hides the file name too, because a user may have put the password there by mistake.
impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text(_) => "Text(..)",
            Self::File(_) => "File(..)",
        })
    }
}

/// A SASL login. As text: `digest-md5:USER:PASSWORD`, `kerberos` or `kerberos:PRINCIPAL`.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sasl {
    /// DIGEST-MD5.
    DigestMd5 {
        /// The user's name.
        user: String,
        /// The password, which `Debug` does not show.
        password: String,
    },
    /// GSSAPI.
    Kerberos(KerberosLogin),
}

impl Sasl {
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str = "expected digest-md5:USER:PASSWORD or kerberos";
        let text = value::trim_line_breaks(text);
        if text.contains(['\r', '\n']) {
            return Err(SEVERAL_LINES);
        }
        match text.split_once(':').unwrap_or((text, "")) {
            ("digest-md5", rest) => {
                let (user, password) = rest.split_once(':').filter(|(user, _)| !user.is_empty()).ok_or(EXPECTED)?;
                Ok(Self::DigestMd5 { user: user.into(), password: password.into() })
            }
            ("kerberos", principal) => {
                let principal = (!principal.is_empty()).then(|| principal.into());
                Ok(Self::Kerberos(KerberosLogin { principal, ..KerberosLogin::default() }))
            }
            _ => Err(EXPECTED),
        }
    }

    /// Returns the factory that starts a SASL exchange on each new connection.
    pub(crate) fn factory(&self, kerberos: &KerberosSettings) -> Result<Arc<dyn Factory>, SettingsError> {
        match self {
            Self::DigestMd5 { user, password } => Ok(Arc::new(DigestMd5::new(user, password))),
            Self::Kerberos(login) => login.factory(kerberos),
        }
    }
}

impl FromStr for Sasl {
    type Err = SettingsError;

    fn from_str(text: &str) -> Result<Self, SettingsError> {
        Self::parse(text).map_err(|reason| SettingsError::new("sasl", reason))
    }
}

impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DigestMd5 { user, .. } => f.debug_struct("DigestMd5").field("user", user).finish_non_exhaustive(),
            Self::Kerberos(login) => login.fmt(f),
        }
    }
}

/// Parses credentials as `ZK_AUTH` has them: `SCHEME:SECRET`, such as `digest:user:password`. Drops
/// final line breaks; [`AuthInfo::new`] takes a secret as it is.
///
/// # Errors
///
/// When there is no scheme before the first colon, there are several lines, or a password of the
/// scheme `digest` is empty.
pub fn parse_auth(mut text: &[u8]) -> Result<AuthInfo, SettingsError> {
    while let [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    if text.contains(&b'\n') || text.contains(&b'\r') {
        return Err(SettingsError::new("auth", SEVERAL_LINES));
    }
    let Some((scheme, secret)) = split_scheme(text) else {
        return Err(SettingsError::new("auth", "expected SCHEME:SECRET, such as digest:user:password"));
    };
    // Servers accept any digest password. If a script expands `digest:user:$PASSWORD` with the
    // variable unset, anyone could guess the resulting identity.
    if scheme == "digest" && has_empty_password(secret) {
        return Err(SettingsError::new("auth", "the password is empty"));
    }
    Ok(AuthInfo::new(scheme, secret))
}

/// Splits `SCHEME:SECRET`. Returns `None` if the scheme is missing or malformed.
fn split_scheme(text: &[u8]) -> Option<(&str, &[u8])> {
    let (scheme, secret) = split_at_colon(text)?;
    let scheme = std::str::from_utf8(scheme).ok()?;
    let is_visible = |character: char| !character.is_whitespace() && !character.is_control();
    let is_valid = !scheme.is_empty() && scheme.chars().all(is_visible);
    is_valid.then_some((scheme, secret))
}

fn has_empty_password(digest_secret: &[u8]) -> bool {
    match split_at_colon(digest_secret) {
        Some((_user, password)) => password.is_empty(),
        None => digest_secret.is_empty(),
    }
}

fn split_at_colon(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = text.splitn(2, |byte| *byte == b':');
    Some((parts.next()?, parts.next()?))
}
