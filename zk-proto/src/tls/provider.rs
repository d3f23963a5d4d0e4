//! Chooses the cryptography provider of rustls.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

use super::TlsError;

/// Returns the process-wide default provider, or else the one that rustls was built with. If rustls
/// has both `ring` and `aws-lc-rs`, returns `ring` if our feature `tls-ring` is on.
///
/// Public because `zk-settings` starts from this provider when it restricts the cipher suites.
///
/// # Errors
///
/// [`TlsError::NoProvider`] when rustls has no provider, or has both and `tls-ring` is off.
pub fn default_provider() -> Result<Arc<CryptoProvider>, TlsError> {
    if let Some(provider) = CryptoProvider::get_default() {
        return Ok(provider.clone());
    }
    match compiled_in() {
        [Some(provider), None] | [None, Some(provider)] => Ok(Arc::new(provider)),
        [Some(ring), Some(_)] if cfg!(feature = "tls-ring") => Ok(Arc::new(ring)),
        _ => Err(TlsError::NoProvider),
    }
}

/// Returns `ring` and `aws-lc-rs`, if rustls was built with them.
///
/// A crate cannot test the features of another, and the rustls functions that reveal its provider
/// panic when there is none. So this relies on shadowing. The outer scope binds the names `ring`
/// and `aws_lc_rs` to a stub that returns `None`. The glob import in the inner scope shadows each
/// name with the real module, if rustls has that module.
#[allow(deprecated, reason = "`ring` lacks post-quantum algorithms, which its users accept")]
#[allow(dead_code, unused_imports, clippy::useless_conversion, reason = "it depends on the features of rustls")]
fn compiled_in() -> [Option<CryptoProvider>; 2] {
    mod missing {
        pub(super) fn default_provider() -> Option<super::CryptoProvider> {
            None
        }
    }
    use {missing as aws_lc_rs, missing as ring};
    {
        use rustls::crypto::*;
        [ring::default_provider().into(), aws_lc_rs::default_provider().into()]
    }
}
