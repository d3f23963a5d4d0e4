//! Limits the versions and cipher suites of TLS.

use std::sync::Arc;

use zk_proto::tls::{
    default_provider,
    rustls::{SupportedCipherSuite, crypto::CryptoProvider},
};

use super::build::unusable;
use crate::error::SettingsError;

/// Returns the default provider with only the allowed suites. That limits the versions too, because
/// rustls offers no version for which it has no suite.
pub(super) fn provider(
    versions: Option<&[String]>,
    suites: Option<&[String]>,
) -> Result<Arc<CryptoProvider>, SettingsError> {
    let mut provider = Arc::unwrap_or_clone(default_provider().map_err(unusable)?);
    if let Some(allowed) = versions {
        keep(
            &mut provider.cipher_suites,
            allowed,
            version_of,
            "versions (tls.versions, zookeeper.ssl.protocol or enabledProtocols)",
        )?;
    }
    if let Some(allowed) = suites {
        keep(
            &mut provider.cipher_suites,
            allowed,
            name_of,
            "cipher suites (tls.cipher_suites or zookeeper.ssl.ciphersuites)",
        )?;
    }
    Ok(Arc::new(provider))
}

fn keep(
    suites: &mut Vec<SupportedCipherSuite>,
    allowed: &[String],
    name: fn(&SupportedCipherSuite) -> String,
    setting: &str,
) -> Result<(), SettingsError> {
    let mut supported: Vec<_> = suites.iter().map(name).collect();
    supported.dedup();
    suites.retain(|suite| allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(&name(suite))));
    if suites.is_empty() {
        return Err(unusable(format_args!(
            "none of the {setting} is supported: allow one of {}",
            supported.join(", ")
        )));
    }
    Ok(())
}

fn version_of(suite: &SupportedCipherSuite) -> String {
    if suite.tls13().is_some() { "TLSv1.3" } else { "TLSv1.2" }.into()
}

/// Returns IANA's name, from which rustls differs for TLS 1.3.
fn name_of(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}
