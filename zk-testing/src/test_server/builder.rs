//! Settings for a test server.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

#[cfg(feature = "tls")]
use super::tls::ClientAuth;
use super::{TestServer, snapshot};
use crate::server::{Options, Order, ReadOnly, Server, Version};

/// Settings for a [`TestServer`].
///
/// ```
/// use std::time::Duration;
/// use zk_testing::TestServer;
/// use zk_testing::server::Version;
///
/// # fn main() -> std::io::Result<()> {
/// let server = TestServer::builder()
///     .version(Version::V3_8)
///     .tick_time(Duration::from_millis(100))
///     .super_digest("super:D/InIHSb7yEEbrWz8b9l71RjZJU=")
///     .start()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Builder {
    address: SocketAddr,
    options: Options,
    seed: u64,
    snapshot: Option<PathBuf>,
    #[cfg(feature = "tls")]
    tls: Option<(crate::Identity, Option<ClientAuth>)>,
}

impl Builder {
    /// Makes the default settings: those of [`Options`], on a free port of the loopback interface.
    pub fn new() -> Self {
        Self {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            options: Options::default(),
            seed: 0,
            snapshot: None,
            #[cfg(feature = "tls")]
            tls: None,
        }
    }

    /// Sets the port; 0 for a free one.
    pub fn port(mut self, port: u16) -> Self {
        self.address.set_port(port);
        self
    }

    /// Sets address and port. The server is not hardened against attacks, so do not expose it to an
    /// untrusted network.
    pub fn address(mut self, address: SocketAddr) -> Self {
        self.address = address;
        self
    }

    /// Sets the ZooKeeper release whose behaviour the server imitates.
    pub fn version(mut self, version: Version) -> Self {
        self.options.version = version;
        self
    }

    /// Sets the server's unit of time. Sessions expire at multiples of it.
    pub fn tick_time(mut self, tick: Duration) -> Self {
        self.options.tick_time = tick;
        self
    }

    /// Sets the shortest session timeout that is granted; two ticks if not called.
    pub fn min_session_timeout(mut self, timeout: Duration) -> Self {
        self.options.min_session_timeout = Some(timeout);
        self
    }

    /// Sets the longest session timeout that is granted; a minute if not called.
    pub fn max_session_timeout(mut self, timeout: Duration) -> Self {
        self.options.max_session_timeout = Some(timeout);
        self
    }

    /// Sets the longest request, in bytes, not counting its length field.
    pub fn jute_max_buffer(mut self, bytes: usize) -> Self {
        self.options.jute_max_buffer = bytes;
        self
    }

    /// Sets the super user, as `user:` and the Base64 of the SHA-1 of `user:password`.
    ///
    /// `super:D/InIHSb7yEEbrWz8b9l71RjZJU=` is for the password `test`.
    pub fn super_digest(mut self, digest: &str) -> Self {
        self.options.super_digest = Some(digest.to_owned());
        self
    }

    /// Adds a user for SASL with DIGEST-MD5. Without any, the server does not support SASL.
    pub fn sasl_user(mut self, user: &str, password: &str) -> Self {
        self.options.sasl_users.add(user, password);
        self
    }

    /// Serves only connections that have authenticated by SASL, as with
    /// `sessionRequireClientSASLAuth`.
    pub fn required_sasl(self) -> Self {
        self.required_auth(["sasl"])
    }

    /// Serves only connections that have authenticated by one of these schemes, as with
    /// `enforce.auth.enabled`.
    pub fn required_auth<'a>(mut self, schemes: impl IntoIterator<Item = &'a str>) -> Self {
        self.options.required_auth = schemes.into_iter().map(str::to_owned).collect();
        self
    }

    /// Imitates a server that is cut off from its ensemble, so that it serves read-only clients.
    pub fn read_only(mut self, read_only: ReadOnly) -> Self {
        self.options.read_only = Some(read_only);
        self
    }

    /// Makes the server shuffle child lists and other unordered results. The order differs in each
    /// reply, and depends only on `seed`.
    pub fn shuffled(mut self, seed: u64) -> Self {
        self.options.order = Order::Shuffled;
        self.seed = seed;
        self
    }

    /// Begins with the tree in a snapshot of a real server, `snapshot.*` in its data folder, so
    /// that a test can run on production's nodes.
    ///
    /// The snapshot contains ephemeral nodes too, which are deleted when the timeouts of their
    /// sessions have passed. Every client that reaches the server can read the data, as far as the
    /// access control lists of the nodes allow.
    ///
    /// If the snapshot is compressed (`.gz`, `.snappy`), unpack it first:
    /// `zk snapshot FILE --unpack > plain`.
    pub fn snapshot(mut self, file: impl Into<PathBuf>) -> Self {
        self.snapshot = Some(file.into());
        self
    }

    /// Serves only TLS, with this certificate.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, identity: &crate::Identity) -> Self {
        self.tls = Some((identity.clone(), None));
        self
    }

    /// Serves only TLS, and requires client certificates, as with `ssl.clientAuth=need`. `clients`
    /// is the PEM text of the authorities that may issue them. A certificate's subject becomes the
    /// client's id in the ACL scheme `x509`.
    #[cfg(feature = "tls")]
    pub fn mutual_tls(self, identity: &crate::Identity, clients: &str) -> Self {
        self.verified_tls(identity, ClientAuth { pem: clients.to_owned(), is_required: true })
    }

    /// Serves only TLS, and asks its clients for a certificate without requiring one, as with
    /// `ssl.clientAuth=want`. A certificate has the same effect as with
    /// [`mutual_tls`](Self::mutual_tls). The server refuses a certificate from an authority that is
    /// not in `clients`.
    #[cfg(feature = "tls")]
    pub fn tls_with_certificates(self, identity: &crate::Identity, clients: &str) -> Self {
        self.verified_tls(identity, ClientAuth { pem: clients.to_owned(), is_required: false })
    }

    #[cfg(feature = "tls")]
    fn verified_tls(mut self, identity: &crate::Identity, clients: ClientAuth) -> Self {
        // Lets client certificates count as ids of the scheme `x509`.
        self.options.certificates = true;
        self.tls = Some((identity.clone(), Some(clients)));
        self
    }

    /// Changes any of the [`Options`]. `start` overwrites two of them: the wall clock, and the port
    /// that the four-letter word `conf` shows.
    pub fn options(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(&mut self.options);
        self
    }

    /// Starts the server.
    ///
    /// # Errors
    ///
    /// When the address is taken, when the operating system cannot open a port or start a thread,
    /// or when the [snapshot](Self::snapshot) cannot be read or is damaged.
    pub fn start(mut self) -> io::Result<TestServer> {
        // Read both clocks together, so that the server's wall clock agrees with the system's.
        let started = Instant::now();
        self.options.wall_clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let server = self.server()?;
        #[cfg(feature = "tls")]
        if let Some((identity, clients)) = self.tls {
            let acceptor = super::tls::TlsAcceptor::new(&identity, clients.as_ref())?;
            let server = TestServer::serve(server, started, self.address)?;
            // Enabling TLS after the start is safe: the caller does not have the server yet, so no
            // client knows of it.
            server.with_state(|state| state.tls = Some(acceptor));
            return Ok(server);
        }
        TestServer::serve(server, started, self.address)
    }

    /// Makes the in-memory server, without a port.
    pub(crate) fn server(&self) -> io::Result<Server> {
        let mut server = Server::new(self.options.clone(), self.seed);
        if let Some(file) = &self.snapshot {
            server.restore(&snapshot::read(file)?);
        }
        Ok(server)
    }
}

impl Default for Builder {
    fn default() -> Self {
        Self::new()
    }
}
