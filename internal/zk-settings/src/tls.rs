//! The `[tls]` table of a settings file, and the TLS configuration that is built from it.

use std::{fmt, path::PathBuf};
#[cfg(feature = "tls")]
use std::{fmt::Display, sync::Arc, time::Duration};

use serde::Deserialize;
#[cfg(feature = "tls")]
use zk_proto::{
    internal::default_provider,
    tls::{
        Tls, TlsBuilder, TlsError,
        rustls::{SupportedCipherSuite, crypto::CryptoProvider},
    },
};

#[cfg(feature = "tls")]
use crate::error::SettingsError;
use crate::{credentials::Password, field};

/// Settings for TLS. Stores and encrypted keys need the feature `tls-stores`.
///
/// PEM text may be given instead of the name of a PEM file. A password whose key or store is not
/// set has no effect.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TlsSettings {
    /// Whether to use TLS with every server that is not marked `tcp://`. By default, setting any
    /// other field turns TLS on; passwords and flags set to `false` do not count. Without `ca` and
    /// `trust_store`, the client trusts the platform's authorities, which needs the feature
    /// `tls-platform`.
    #[serde(deserialize_with = "field::boolean")]
    pub enabled: Option<bool>,
    /// The authorities to trust, in PEM.
    #[serde(deserialize_with = "field::path")]
    pub ca: Option<PathBuf>,
    /// The authorities to trust, in PKCS #12, JKS or PEM.
    #[serde(deserialize_with = "field::path")]
    pub trust_store: Option<PathBuf>,
    /// The password of `trust_store`.
    #[serde(deserialize_with = "field::password")]
    pub trust_store_password: Option<Password>,
    /// The client's certificate, followed by intermediate ones, in PEM.
    #[serde(deserialize_with = "field::path")]
    pub cert: Option<PathBuf>,
    /// The private key of `cert`, in PEM.
    #[serde(deserialize_with = "field::path")]
    pub key: Option<PathBuf>,
    /// The password of `key`, or of the key in `key_store` if it differs from the store's password.
    #[serde(deserialize_with = "field::password")]
    pub key_password: Option<Password>,
    /// The client's certificate and key in PKCS #12, JKS or PEM, instead of `cert` and `key`.
    #[serde(deserialize_with = "field::path")]
    pub key_store: Option<PathBuf>,
    /// The password of `key_store`.
    #[serde(deserialize_with = "field::password")]
    pub key_store_password: Option<Password>,
    /// Which key of `key_store` to use, if it has several.
    #[serde(deserialize_with = "field::text")]
    pub key_alias: Option<String>,
    /// Certificate revocation lists, in PEM. Of several lists with the same issuer key and scope,
    /// the newest applies, even after it has expired.
    #[serde(deserialize_with = "field::path")]
    pub crl: Option<PathBuf>,
    /// The name to expect in the certificates of all servers, instead of their host names.
    #[serde(deserialize_with = "field::text")]
    pub name: Option<String>,
    /// Whether to check the common name of a certificate that has no alternative names.
    #[serde(deserialize_with = "field::boolean")]
    pub accept_common_name: Option<bool>,
    /// Whether to accept a trusted certificate for any name. **Dangerous**: the holder of any
    /// certificate of a trusted authority can impersonate the server. Cannot be combined with
    /// `name`.
    #[serde(deserialize_with = "field::boolean")]
    pub dangerous_without_name_check: Option<bool>,
    /// The allowed TLS versions. This client supports `TLSv1.2` and `TLSv1.3`.
    #[serde(deserialize_with = "field::names")]
    pub versions: Option<Vec<String>>,
    /// The allowed cipher suites, by IANA's names, such as `TLS_AES_256_GCM_SHA384`. The client
    /// ignores unsupported suites, but must support at least one.
    #[serde(deserialize_with = "field::names")]
    pub cipher_suites: Option<Vec<String>>,
    /// Whether `accept_common_name` is on only because the trust store comes from a Java properties
    /// file: the Java client accepts common names. If another source replaces that trust store,
    /// `accept_common_name` is unset with it.
    #[serde(skip)]
    pub(crate) is_common_name_implied: bool,
}

impl TlsSettings {
    /// Returns whether these settings turn TLS on.
    pub fn is_enabled(&self) -> bool {
        self.enabled_or_implied().unwrap_or(false)
    }

    /// Returns whether these settings turn TLS on or off, or `None` if they do neither.
    pub(crate) fn enabled_or_implied(&self) -> Option<bool> {
        let files = [&self.ca, &self.trust_store, &self.cert, &self.key, &self.key_store, &self.crl];
        let needs_tls = files.iter().any(|file| file.is_some())
            || self.name.is_some()
            || self.key_alias.is_some()
            || self.versions.is_some()
            || self.cipher_suites.is_some()
            || self.accept_common_name == Some(true)
            || self.dangerous_without_name_check == Some(true);
        self.enabled.or(needs_tls.then_some(true))
    }

    /// Takes unset fields from `lower`, except those that conflict with a field of `self`.
    pub(crate) fn or(self, mut lower: Self) -> Self {
        // A setting of `self` that implies TLS, such as `ca`, overrides `enabled = false` in
        // `lower`. From `lower`, only the explicit flag is needed, because its other settings still
        // imply TLS after the merge.
        let enabled = self.enabled_or_implied().or(lower.enabled);
        self.unset_conflicts_in(&mut lower);
        Self {
            enabled,
            ca: self.ca.or(lower.ca),
            trust_store: self.trust_store.or(lower.trust_store),
            trust_store_password: self.trust_store_password.or(lower.trust_store_password),
            cert: self.cert.or(lower.cert),
            key: self.key.or(lower.key),
            key_password: self.key_password.or(lower.key_password),
            key_store: self.key_store.or(lower.key_store),
            key_store_password: self.key_store_password.or(lower.key_store_password),
            key_alias: self.key_alias.or(lower.key_alias),
            crl: self.crl.or(lower.crl),
            name: self.name.or(lower.name),
            accept_common_name: self.accept_common_name.or(lower.accept_common_name),
            dangerous_without_name_check: self.dangerous_without_name_check.or(lower.dangerous_without_name_check),
            versions: self.versions.or(lower.versions),
            cipher_suites: self.cipher_suites.or(lower.cipher_suites),
            is_common_name_implied: self.is_common_name_implied || lower.is_common_name_implied,
        }
    }

    fn unset_conflicts_in(&self, lower: &mut Self) {
        // The trusted authorities come from one source only.
        if self.ca.is_some() || self.trust_store.is_some() {
            lower.ca = None;
            lower.trust_store = None;
            if lower.is_common_name_implied {
                lower.is_common_name_implied = false;
                lower.accept_common_name = None;
            }
        }
        // If `self` sets `accept_common_name`, the merged value is not the one that `lower`
        // implied.
        if self.accept_common_name.is_some() {
            lower.is_common_name_implied = false;
        }
        // `key_password` also applies to a key in a store. If a store replaces the PEM key of
        // `lower`, that key's password must not be tried on the store's key.
        if self.key_store.is_some() && lower.key.is_some() {
            lower.key_password = None;
        }
        // The client's identity is either a key store, or `cert` and `key`. An alias names a key in
        // a store, so setting one also chooses the store.
        if self.key_store.is_some() || self.key_alias.is_some() {
            lower.cert = None;
            lower.key = None;
            lower.key_alias = None;
        }
        if self.cert.is_some() || self.key.is_some() {
            lower.key_store = None;
            lower.key_alias = None;
        }
        // Configuring the name check conflicts with turning it off.
        if self.name.is_some() || self.accept_common_name.is_some() {
            lower.dangerous_without_name_check = None;
        }
        if self.dangerous_without_name_check == Some(true) {
            lower.name = None;
        }
    }
}

#[cfg(feature = "tls")]
impl TlsSettings {
    /// Reads the files, and returns the configuration, or `None` if TLS is off.
    ///
    /// # Errors
    ///
    /// When a file is unusable, settings contradict each other, or one needs a missing feature.
    pub fn build(&self) -> Result<Option<Tls>, SettingsError> {
        self.build_with_pipe_timeout(None)
    }

    /// Like [`build`](Self::build), but waits at most `timeout` for a file that is a pipe.
    pub(crate) fn build_with_pipe_timeout(&self, timeout: Option<Duration>) -> Result<Option<Tls>, SettingsError> {
        if !self.is_enabled() {
            return Ok(None);
        }
        self.check_consistent()?;
        let mut builder = Tls::builder();
        if let Some(timeout) = timeout {
            builder = builder.pipe_timeout(timeout);
        }
        builder = self.with_stores(builder)?;
        if let Some(path) = &self.ca {
            builder = builder.roots_file(path);
        }
        builder = self.with_identity_files(builder)?;
        if let Some(path) = &self.crl {
            builder = builder.revocations_file(path);
        }
        if self.accept_common_name == Some(true) {
            builder = builder.accept_common_name();
        }
        if self.dangerous_without_name_check == Some(true) {
            builder = builder.dangerous_without_name_check();
        }
        if self.versions.is_some() || self.cipher_suites.is_some() {
            builder = builder.provider(restricted_provider(self.versions.as_deref(), self.cipher_suites.as_deref())?);
        }
        let tls = builder.build().map_err(|error| self.explain(&error))?;
        match &self.name {
            Some(name) => tls.server_name(name).map(Some).map_err(tls_error),
            None => Ok(Some(tls)),
        }
    }

    /// Converts an error, and adds a hint if a refused password was meant as a variable.
    fn explain(&self, error: &TlsError) -> SettingsError {
        let TlsError::WrongPassword { place } = error else { return tls_error(error) };
        let passwords = [
            (&self.trust_store, &self.trust_store_password),
            (&self.key_store, &self.key_store_password),
            (&self.key_store, &self.key_password),
            (&self.key, &self.key_password),
        ];
        let is_variable = passwords.into_iter().any(|pair| match pair {
            (Some(file), Some(Password::Text(text))) => {
                place.contains(&*file.to_string_lossy()) && text.starts_with("${") && text.ends_with('}')
            }
            _ => false,
        });
        let hint = if is_variable { ": it has the form ${NAME}, but variables are not expanded" } else { "" };
        tls_error(format_args!("{error}{hint}"))
    }

    fn check_consistent(&self) -> Result<(), SettingsError> {
        if self.key_alias.is_some() && self.key_store.is_none() {
            return Err(tls_error(
                "key_alias needs a key store: set tls.key_store, ZK_TLS_KEY_STORE or --tls-key-store",
            ));
        }
        if self.name.is_some() && self.dangerous_without_name_check == Some(true) {
            return Err(tls_error("set either tls.name or tls.dangerous_without_name_check, not both"));
        }
        Ok(())
    }

    fn with_identity_files(&self, builder: TlsBuilder) -> Result<TlsBuilder, SettingsError> {
        match (&self.cert, &self.key, &self.key_store) {
            (None, None, _) => Ok(builder),
            (Some(cert), Some(key), None) => Ok(builder.identity_files(cert, key)),
            (_, _, Some(_)) => Err(tls_error("set either a key store, or a certificate and a key, not both")),
            (Some(_), None, None) => {
                Err(tls_error("a certificate needs its key: set tls.key, ZK_TLS_KEY or --tls-key"))
            }
            (None, Some(_), None) => {
                Err(tls_error("a key needs its certificate: set tls.cert, ZK_TLS_CERT or --tls-cert"))
            }
        }
    }

    /// Adds the trust store, the key store and the key's password to `builder`.
    #[cfg(feature = "tls-stores")]
    fn with_stores(&self, mut builder: TlsBuilder) -> Result<TlsBuilder, SettingsError> {
        use zk_proto::tls::KeyStore;

        let store = |path, password: &Option<Password>| match password {
            None => KeyStore::file(path),
            Some(Password::Text(text)) => KeyStore::file(path).password(text),
            Some(Password::File(file)) => KeyStore::file(path).password_file(file),
        };
        if let Some(path) = &self.trust_store {
            builder = builder.roots_store(store(path, &self.trust_store_password));
        }
        if let Some(path) = &self.key_store {
            let mut identity = store(path, &self.key_store_password);
            if let Some(alias) = &self.key_alias {
                identity = identity.alias(alias);
            }
            builder = builder.identity_store(identity);
        }
        // A password without a key has no effect.
        if self.key.is_none() && self.key_store.is_none() {
            return Ok(builder);
        }
        match &self.key_password {
            None => Ok(builder),
            Some(Password::Text(text)) => Ok(builder.key_password(text)),
            Some(Password::File(path)) => Ok(builder.key_password_file(path)),
        }
    }

    /// Fails if a setting needs the feature `tls-stores`, which this build lacks.
    #[cfg(not(feature = "tls-stores"))]
    fn with_stores(&self, builder: TlsBuilder) -> Result<TlsBuilder, SettingsError> {
        let needs_feature = |setting| Err(tls_error(format_args!("{setting} needs the feature `tls-stores`")));
        match self {
            Self { trust_store: Some(_), .. } => needs_feature("a trust store"),
            Self { key_store: Some(_), .. } => needs_feature("a key store"),
            Self { key: Some(_), key_password: Some(_), .. } => needs_feature("the password of a key"),
            _ => Ok(builder),
        }
    }
}

/// Leaves out the files, because the text of a key may be given instead of a file name.
impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSettings")
            .field("enabled", &self.is_enabled())
            .field("name", &self.name)
            .field("accept_common_name", &self.accept_common_name)
            .field("dangerous_without_name_check", &self.dangerous_without_name_check)
            .field("versions", &self.versions)
            .field("cipher_suites", &self.cipher_suites)
            .finish_non_exhaustive()
    }
}

/// Returns the default provider with only the allowed suites. That limits the versions too, because
/// rustls offers no version for which it has no suite.
#[cfg(feature = "tls")]
fn restricted_provider(
    versions: Option<&[String]>,
    suites: Option<&[String]>,
) -> Result<Arc<CryptoProvider>, SettingsError> {
    let mut provider = Arc::unwrap_or_clone(default_provider().map_err(tls_error)?);
    if let Some(allowed) = versions {
        retain_allowed(
            &mut provider.cipher_suites,
            allowed,
            version_of,
            "versions (tls.versions, zookeeper.ssl.protocol or enabledProtocols)",
        )?;
    }
    if let Some(allowed) = suites {
        retain_allowed(
            &mut provider.cipher_suites,
            allowed,
            iana_name,
            "cipher suites (tls.cipher_suites or zookeeper.ssl.ciphersuites)",
        )?;
    }
    Ok(Arc::new(provider))
}

/// Keeps the suites that `name` maps to an entry of `allowed`: a TLS version or a suite name. Fails
/// if none is left, with a message about `setting`.
#[cfg(feature = "tls")]
fn retain_allowed(
    suites: &mut Vec<SupportedCipherSuite>,
    allowed: &[String],
    name: fn(&SupportedCipherSuite) -> String,
    setting: &str,
) -> Result<(), SettingsError> {
    let mut supported: Vec<_> = suites.iter().map(name).collect();
    supported.dedup();
    suites.retain(|suite| allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(&name(suite))));
    if suites.is_empty() {
        return Err(tls_error(format_args!(
            "none of the {setting} is supported: allow one of {}",
            supported.join(", ")
        )));
    }
    Ok(())
}

#[cfg(feature = "tls")]
fn version_of(suite: &SupportedCipherSuite) -> String {
    if suite.tls13().is_some() { "TLSv1.3" } else { "TLSv1.2" }.into()
}

/// Returns the suite's IANA name. rustls writes `TLS13_AES_…` where IANA has `TLS_AES_…`.
#[cfg(feature = "tls")]
fn iana_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

#[cfg(feature = "tls")]
fn tls_error(reason: impl Display) -> SettingsError {
    SettingsError::new("TLS", reason)
}
