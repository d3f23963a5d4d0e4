//! The TLS options of the command line.

use std::path::PathBuf;

use clap::Args;
use zk_settings::TlsSettings;

/// Options for TLS. Each also has an environment variable, which `zk-settings` reads.
#[derive(Args, Debug)]
#[command(next_help_heading = "TLS")]
pub(crate) struct TlsOptions {
    /// Use TLS for all servers without tcp://, and trust the platform's certificate authorities
    #[arg(long, global = true)]
    tls: bool,

    /// Use TLS, and trust the certificate authorities in this file (PEM)
    #[arg(long, global = true, value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// Use TLS, and trust the certificate authorities in this store (PKCS #12 or JKS). Its password
    /// is in ZK_TLS_TRUST_STORE_PASSWORD
    #[arg(long, global = true, value_name = "FILE")]
    tls_trust_store: Option<PathBuf>,

    /// Authenticate with the client certificate in this file (PEM, followed by intermediate
    /// certificates)
    #[arg(long, global = true, value_name = "FILE")]
    tls_cert: Option<PathBuf>,

    /// The private key of that certificate (PEM). If it is encrypted, its password is in
    /// ZK_TLS_KEY_PASSWORD
    #[arg(long, global = true, value_name = "FILE")]
    tls_key: Option<PathBuf>,

    /// Authenticate with the certificate and key in this store (PKCS #12 or JKS). Its password is
    /// in ZK_TLS_KEY_STORE_PASSWORD
    #[arg(long, global = true, value_name = "FILE")]
    tls_key_store: Option<PathBuf>,

    /// Which key of that store to use, if it has several
    #[arg(long, global = true, value_name = "ALIAS")]
    tls_key_alias: Option<String>,

    /// Refuse certificates that are revoked by the lists in this file (PEM)
    #[arg(long, global = true, value_name = "FILE")]
    tls_crl: Option<PathBuf>,

    /// Expect this name in the certificates of all servers, instead of their host names
    #[arg(long, global = true, value_name = "NAME")]
    tls_name: Option<String>,

    /// Check the common name of a server's certificate that has no alternative names, as Java does
    #[arg(long, global = true)]
    tls_accept_common_name: bool,
}

impl TlsOptions {
    /// Returns what the command line sets. An absent flag is `None`, so that it overrides nothing.
    pub(super) fn settings(&self) -> TlsSettings {
        let mut settings = TlsSettings::default();
        settings.enabled = self.tls.then_some(true);
        settings.ca.clone_from(&self.tls_ca);
        settings.trust_store.clone_from(&self.tls_trust_store);
        settings.cert.clone_from(&self.tls_cert);
        settings.key.clone_from(&self.tls_key);
        settings.key_store.clone_from(&self.tls_key_store);
        settings.key_alias.clone_from(&self.tls_key_alias);
        settings.crl.clone_from(&self.tls_crl);
        settings.name.clone_from(&self.tls_name);
        settings.accept_common_name = self.tls_accept_common_name.then_some(true);
        settings
    }
}
