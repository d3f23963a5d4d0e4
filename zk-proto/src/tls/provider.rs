//! Chooses the cryptography provider.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

use super::TlsError;

/// Returns the provider of the process, or else the one that the features of rustls select. If they
/// select both, `tls-ring` decides. `zk-settings` narrows its cipher suites.
///
/// # Errors
///
/// [`TlsError::NoProvider`] when there is none, or no choice between the two.
#[doc(hidden)]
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
/// rustls shows its own choice only by functions that panic when there is none, and a crate cannot
/// ask for the features of another. But rustls has a module for each provider that it was built
/// with, and an import in an inner scope hides the stand-in of the same name.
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
