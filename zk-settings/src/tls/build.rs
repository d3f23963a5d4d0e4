//! Makes a TLS configuration from settings.

use std::{fmt::Display, sync::Arc, time::Duration};

use zk_proto::tls::{
    Tls, TlsBuilder, default_provider,
    rustls::{SupportedCipherSuite, crypto::CryptoProvider},
};

use super::TlsSettings;
use crate::error::SettingsError;

fn tls_error(reason: impl Display) -> SettingsError {
    SettingsError::new("TLS", reason)
}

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
        let tls = builder.build().map_err(tls_error)?;
        match &self.name {
            Some(name) => tls.server_name(name).map(Some).map_err(tls_error),
            None => Ok(Some(tls)),
        }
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

        use crate::credentials::Password;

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

/// Returns the default provider with only the allowed suites. That limits the versions too, because
/// rustls offers no version for which it has no suite.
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

fn version_of(suite: &SupportedCipherSuite) -> String {
    if suite.tls13().is_some() { "TLSv1.3" } else { "TLSv1.2" }.into()
}

/// Returns the suite's IANA name. rustls writes `TLS13_AES_…` where IANA has `TLS_AES_…`.
fn iana_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}
