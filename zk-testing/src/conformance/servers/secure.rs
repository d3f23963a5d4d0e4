//! Servers that speak TLS.

use std::{fs, net::SocketAddr};

use tempfile::TempDir;
use zk_proto::tls::{Tls, TlsBuilder};

use crate::{
    Authority, Identity, TestServer,
    conformance::{TestContext, setting::ServerKind},
    ensemble,
    temp_dir::private_temp_dir,
};

/// Whether clients must show a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// The server does not ask for a certificate: `ssl.clientAuth=none`.
    Anybody,
    /// The server asks for a certificate, but accepts clients without one: `ssl.clientAuth=want`.
    Invited,
    /// The server requires a certificate that its authority has issued: `ssl.clientAuth=need`.
    Certified,
}

/// A server that speaks TLS, with the authority that issued its certificate. Dropping this ends the
/// server and deletes its files.
pub struct SecureServer {
    /// The authority that clients must trust.
    pub authority: Authority,
    /// The server's certificate.
    pub identity: Identity,
    kind: SecureKind,
    /// Holds the key files of a real server.
    _directory: TempDir,
}

enum SecureKind {
    Memory(TestServer),
    Real(Box<ensemble::Server>),
}

impl SecureServer {
    /// Starts an in-memory or a real server, as `context` requires. `certify` gets a new
    /// certificate authority, and returns the server's certificate and key.
    pub(crate) fn start(context: &TestContext, clients: Clients, certify: impl FnOnce(&Authority) -> Identity) -> Self {
        let directory = private_temp_dir().unwrap();
        let authority = Authority::new("the test's authority");
        let identity = certify(&authority);
        let kind = match context.kind() {
            ServerKind::Memory(version) => {
                let builder = TestServer::builder().version(version);
                let builder = match clients {
                    Clients::Anybody => builder.tls(&identity),
                    Clients::Invited => builder.tls_with_certificates(&identity, &authority.pem()),
                    Clients::Certified => builder.mutual_tls(&identity, &authority.pem()),
                };
                SecureKind::Memory(builder.start().unwrap())
            }
            ServerKind::RealKeeper => panic!("the table must say that this scenario needs `Tls`"),
            ServerKind::Real => {
                let keys = directory.path().join("keys.pem");
                let trusted = directory.path().join("trusted.pem");
                fs::write(&keys, identity.key_store()).unwrap();
                fs::write(&trusted, authority.pem()).unwrap();
                let client_auth = match clients {
                    Clients::Anybody => "none",
                    Clients::Invited => "want",
                    Clients::Certified => "need",
                };
                let builder = ensemble::Builder::new().tls(keys, trusted).property("ssl.clientAuth", client_auth);
                SecureKind::Real(Box::new(builder.start().unwrap()))
            }
        };
        Self { authority, identity, kind, _directory: directory }
    }

    /// Returns the address for TLS clients.
    pub fn address(&self) -> SocketAddr {
        match &self.kind {
            SecureKind::Memory(server) => server.address(),
            SecureKind::Real(server) => server.secure_address().expect("it was started with TLS"),
        }
    }

    /// Returns a TLS configuration builder that trusts this server.
    pub fn trusting(&self) -> TlsBuilder {
        Tls::builder().roots(self.authority.pem())
    }

    /// Returns a TLS configuration that trusts this server, and presents a certificate for `name`.
    pub fn trusting_as(&self, name: &str) -> Tls {
        let own = self.authority.issue([name]);
        self.trusting().identity(&own.certificates, &own.key).build().unwrap()
    }

    /// Returns whether this is a real server.
    pub fn is_real(&self) -> bool {
        matches!(self.kind, SecureKind::Real(_))
    }
}

// The fields clean up by themselves, but the released API includes this implementation.
impl Drop for SecureServer {
    fn drop(&mut self) {}
}
