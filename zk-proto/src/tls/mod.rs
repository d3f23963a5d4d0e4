//! TLS, as a state machine without IO.
//!
//! [`Secured`] wraps a [`Machine`](crate::Machine) and implements that trait itself, with
//! ciphertext on the outside. A client's [`Driver`](crate::client::Driver) already contains a
//! `Secured`, so adapters and your own event loops need no TLS code. If you drive a bare
//! [`Session`](crate::Session), wrap it yourself.
//!
//! ```no_run
//! # #[cfg(feature = "client")]
//! # fn example() -> Result<(), Box<dyn std::error::Error>> {
//! # use zk_proto::{client::Builder, tls::Tls};
//! let tls = Tls::builder()
//!     .roots_file("/etc/zookeeper/ca.pem")
//!     .identity_files("/etc/zookeeper/client.pem", "/etc/zookeeper/client.key")
//!     .build()?;
//! let builder = Builder::new("zk1:2281,zk2:2281/app")?.tls(tls);
//! # _ = builder;
//! # Ok(())
//! # }
//! ```
//!
//! # Which servers
//!
//! A client with a [`Tls`] uses TLS with every server except those marked `tcp://` in the connect
//! string, which is for ensembles that are migrating to TLS. A server marked `tls://` never gets
//! plain text: without a [`Tls`], the client does not connect, and the failure says why. Nothing is
//! negotiated in plain text, so an attacker cannot make a client give up TLS.
//!
//! # What is verified
//!
//! The client verifies the server's certificate against the given roots (or the platform's, with
//! the feature `tls-platform`). It also checks the dates, any revocation lists, and the name.
//!
//! The expected name is the host in the connect string, unless [`Tls::server_name`] overrides it.
//! An address is compared with the certificate's IP addresses. The common name counts only with
//! [`TlsBuilder::accept_common_name`]. The client sends the expected name as SNI, unless it has an
//! underscore, which Java servers refuse.
//!
//! ZooKeeper requires a client certificate by default (`ssl.clientAuth=need`), and gives the client
//! the id `x509:<subject>`.
//!
//! # Supported keys
//!
//! The supported key types are RSA, ECDSA on the curves P-256 and P-384, and Ed25519. With `ring`,
//! ECDSA signatures must use SHA-256 or SHA-384. The server's certificate must be X.509 version 3.
//! The client's certificate may also be version 1.
//!
//! # Key stores
//!
//! With the feature `tls-stores`, the builder reads the files that Java programs use: `KeyStore`
//! takes PKCS #12 and JKS, and `TlsBuilder::key_password` decrypts PEM keys.
//!
//! # Cryptography
//!
//! The application chooses the provider: by [`TlsBuilder::provider`], by its own [`ClientConfig`],
//! or for the process by [`install_default`]. So it can use `aws-lc-rs`, including the FIPS build,
//! which is a feature of rustls itself. If none was chosen, the client uses the one that rustls was
//! built with.
//!
//! [`ClientConfig`]: https://docs.rs/rustls/0.23/rustls/client/struct.ClientConfig.html
//! [`install_default`]: https://docs.rs/rustls/0.23/rustls/crypto/struct.CryptoProvider.html#method.install_default
//!
//! The feature `tls-ring` builds rustls with `ring`. An application that has rustls with its
//! default features needs only `tls`. With both `ring` and `aws-lc-rs`, its own
//! `ClientConfig::builder()` panics unless it has called `install_default`.
//!
//! # When a connection ends
//!
//! A connection that ends without TLS's `close_notify` is treated as any lost connection. Frames
//! contain their lengths, so a truncated one is never taken for complete. The time limits that
//! [`Machine::handle_input`](crate::Machine::handle_input) documents also cover the TLS handshake,
//! because the session considers a connection unopened until that handshake is complete.
//!
//! # TLS 1.2 and busy connections
//!
//! rustls sends at most 2²⁴ records with one AES-GCM key, which takes under five hours at 1,000
//! records a second. TLS 1.3 then changes the key. TLS 1.2 cannot, so rustls ends the connection.
//! The client reconnects and keeps its session, but a write in flight fails as
//! [`Lost`](crate::session::RequestError::Lost). To avoid that, enable TLS 1.3 on the servers.

mod asn1;
mod certificate;
mod channel;
mod common_name;
mod error;
mod identity;
pub(crate) mod input;
mod options;
mod pem;
pub(crate) mod provider;
mod reload;
mod revocation;
mod secured;
#[cfg(feature = "tls-stores")]
mod store;
mod subject_id;
mod verify;

use core::fmt;
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};

use self::{provider::default_provider, reload::Reloading};
use crate::Server;

pub use error::TlsError;
pub use options::TlsBuilder;
#[doc(no_inline)]
pub use rustls;
#[cfg(feature = "client")]
pub(crate) use secured::NOT_CONFIGURED;
pub use secured::Secured;
#[cfg(feature = "tls-stores")]
pub use store::KeyStore;
pub use subject_id::subject_id;

/// A TLS configuration. Cheap to clone.
///
/// Made by a [builder](Self::builder), from your own [`ClientConfig`], or from a [`Source`].
///
/// [`ClientConfig`]: https://docs.rs/rustls/0.23/rustls/client/struct.ClientConfig.html
#[derive(Clone)]
pub struct Tls {
    source: Arc<dyn Source>,
    server_name: Option<ServerName<'static>>,
    /// The same value as `source`, if a builder has made it.
    reloading: Option<Arc<Reloading>>,
}

/// Provides the TLS configuration of each connection. It is called for each connection, so
/// certificates may change while the program runs. A new client also calls it once, to learn whether
/// it has a certificate. An error then counts as one.
pub trait Source: Send + Sync {
    /// Returns the configuration of the next connection.
    ///
    /// # Errors
    ///
    /// When there is no valid configuration at the moment. The connection then fails, and the next
    /// one calls this again.
    fn config(&self) -> Result<Arc<ClientConfig>, TlsError>;
}

impl Source for Arc<ClientConfig> {
    fn config(&self) -> Result<Self, TlsError> {
        Ok(self.clone())
    }
}

impl Tls {
    /// Starts without trusted roots and without a client certificate.
    pub fn builder() -> TlsBuilder {
        TlsBuilder::default()
    }

    /// Takes the configuration from a source of your own.
    pub fn from_source(source: impl Source + 'static) -> Self {
        Self { source: Arc::new(source), server_name: None, reloading: None }
    }

    /// Expects this name in every server's certificate, instead of the name in the connect string.
    ///
    /// # Errors
    ///
    /// [`TlsError::BadName`] when the name is invalid.
    pub fn server_name(mut self, name: &str) -> Result<Self, TlsError> {
        self.server_name = Some(name_of(name)?);
        Ok(self)
    }

    /// Returns how often reloading the [builder](TlsBuilder)'s files has failed, so that the
    /// previous certificates stayed in use. Each unusable change counts once, at the next
    /// connection attempt or [`reload`](Self::reload).
    pub fn reload_failures(&self) -> u64 {
        self.reloading.as_ref().map_or(0, |reloading| reloading.failures())
    }

    /// Reads the [builder](TlsBuilder)'s files now, instead of at the next connection attempt.
    /// Later connections of all clones use the new contents. Open connections are not affected.
    ///
    /// This call blocks while it reads files and decrypts keys, so do not make it in an async task
    /// or in the thread that drives a client. It does nothing for a configuration without files,
    /// such as your own [`Source`].
    ///
    /// # Errors
    ///
    /// As for [`TlsBuilder::build`]. The previous certificates then stay in use. Every call fails
    /// for as long as the files are unusable.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.reloading.as_ref().map_or(Ok(()), |reloading| reloading.reload_now())
    }

    #[cfg(feature = "tracing")]
    pub(crate) fn set_log_thread(&self, thread: &'static crate::system::LogThread) {
        if let Some(reloading) = &self.reloading {
            _ = reloading.log_thread.set(thread);
        }
    }

    /// Returns whether the client has a certificate. A source that fails now may have one later.
    fn has_certificate(&self) -> bool {
        let config = self.reloading.as_ref().map_or_else(|| self.source.config(), |reloading| Ok(reloading.current()));
        config.map_or(true, |config| config.client_auth_cert_resolver.has_certs())
    }

    /// Returns when the client's certificate chain expires, in seconds since the Unix epoch.
    #[cfg(feature = "client")]
    pub(crate) fn certificate_expiry(&self) -> Option<u64> {
        self.reloading.as_ref()?.certificate_expiry()
    }

    /// Starts a TLS connection of your own to a server, outside of any session: to look at its
    /// certificates, or to ask a [four-letter word](crate::admin) at a port that expects TLS.
    ///
    /// # Errors
    ///
    /// When there is no configuration now, or the server's name cannot be in a certificate.
    pub fn connection(&self, server: &Server) -> Result<ClientConnection, TlsError> {
        let (config, name) = self.config_for(server)?;
        Ok(ClientConnection::new(config, name)?)
    }

    /// Returns the configuration of a new connection, and the name to expect.
    fn config_for(&self, server: &Server) -> Result<(Arc<ClientConfig>, ServerName<'static>), TlsError> {
        let mut config = self.source.config()?;
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => name_of(&server.host)?,
        };
        // Docker's host names may contain underscores. If SNI has such a name, a Java server ends
        // the handshake with "Illegal server name".
        if name.to_str().contains('_') {
            Arc::make_mut(&mut config).enable_sni = false;
        }
        Ok((config, name))
    }
}

/// Converts a host name or address to the name that its certificate must contain.
fn name_of(host: &str) -> Result<ServerName<'static>, TlsError> {
    // Certificates contain neither the zone of a link-local address nor the final dot of an
    // absolute name.
    let name = host.split('%').next().unwrap_or(host).trim_end_matches('.');
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::BadName { name: host.to_owned() })
}

impl From<Arc<ClientConfig>> for Tls {
    fn from(config: Arc<ClientConfig>) -> Self {
        Self::from_source(config)
    }
}

impl From<ClientConfig> for Tls {
    fn from(config: ClientConfig) -> Self {
        Self::from(Arc::new(config))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}
