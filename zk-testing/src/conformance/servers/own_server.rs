//! [`OwnServer`], a server that belongs to one scenario, so the scenario may kill or pause it.

use std::net::SocketAddr;

use super::four_letter_words;
use crate::{TestServer, conformance::setting::ServerKind, ensemble, server::ReadOnly, test_server};

/// Settings of a server for one scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Settings {
    /// The same settings as the server that all scenarios share.
    Default,
    /// A tick of 100 ms, so that the server grants session timeouts of 200 ms.
    ShortTick,
    /// A super user, with the password `test`.
    SuperUser,
    /// Serves only clients that have authenticated by digest.
    DigestRequired,
    /// SASL with DIGEST-MD5, for `bob` with the password `secret`, and for a second user whose name
    /// and password contain special characters.
    Sasl,
    /// As `Sasl`, but serves only clients that have authenticated.
    SaslRequired,
    /// No TTL nodes.
    WithoutExtendedTypes,
    /// Enforced quotas.
    QuotasEnforced,
}

/// A dedicated server. It is in-memory or real, like the server that the scenario otherwise uses.
#[derive(Debug)]
pub enum OwnServer {
    /// An in-memory server.
    Memory(TestServer),
    /// A real server, as a child process.
    Real(Box<ensemble::Server>),
}

/// The digest of the password `test`.
pub(crate) const SUPER_DIGEST: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
/// A user name and a password with characters that need quoting, or are outside of ASCII.
pub(crate) const NON_ASCII_USER: &str = "günther";
pub(crate) const NON_ASCII_PASSWORD: &str = "x \"y\" \\z, a=b; пароль";
const USERS: [(&str, &str); 2] = [("bob", "secret"), (NON_ASCII_USER, NON_ASCII_PASSWORD)];

fn with_users(builder: test_server::Builder) -> test_server::Builder {
    USERS.into_iter().fold(builder, |builder, (user, password)| builder.sasl_user(user, password))
}

const SHORT_TICK: std::time::Duration = std::time::Duration::from_millis(100);

impl OwnServer {
    pub(in crate::conformance) fn start(kind: ServerKind, settings: Settings) -> Self {
        match kind {
            ServerKind::Memory(version) => {
                let builder = TestServer::builder().version(version);
                let builder = match settings {
                    Settings::Default => builder,
                    Settings::ShortTick => builder.tick_time(SHORT_TICK),
                    Settings::SuperUser => builder.super_digest(SUPER_DIGEST),
                    Settings::DigestRequired => builder.required_auth(["digest"]),
                    Settings::Sasl => with_users(builder),
                    Settings::SaslRequired => with_users(builder).required_sasl(),
                    Settings::WithoutExtendedTypes => builder.options(|options| options.extended_types = false),
                    Settings::QuotasEnforced => builder.options(|options| options.enforce_quota = true),
                };
                Self::Memory(builder.start().unwrap())
            }
            ServerKind::RealKeeper => panic!("the table must say that this scenario needs `OwnServer`"),
            ServerKind::Real => {
                let builder = ensemble::Builder::new();
                let builder = match settings {
                    Settings::Default => builder,
                    Settings::ShortTick => builder.tick_time(SHORT_TICK),
                    Settings::SuperUser => builder.super_digest(SUPER_DIGEST),
                    Settings::DigestRequired => {
                        builder.property("enforce.auth.enabled", "true").property("enforce.auth.schemes", "digest")
                    }
                    Settings::Sasl => builder.digest_md5(USERS),
                    Settings::SaslRequired => builder.digest_md5(USERS).required_sasl(),
                    Settings::WithoutExtendedTypes => builder.property("extendedTypesEnabled", "false"),
                    Settings::QuotasEnforced => builder.property("enforceQuota", "true"),
                };
                Self::Real(Box::new(builder.start().unwrap()))
            }
        }
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        match self {
            Self::Memory(server) => server.address(),
            Self::Real(server) => server.address(),
        }
    }

    /// Returns [`address`](Self::address) as a connect string.
    pub fn connect_string(&self) -> String {
        self.address().to_string()
    }

    /// Returns the metric `key` from the server's `mntr` output.
    pub fn monitored(&self, key: &str) -> i64 {
        four_letter_words::mntr_metric(self.address(), key)
    }

    /// Kills the server. It keeps all answered writes, and sessions do not expire while it is down.
    ///
    /// Meanwhile, an in-memory server closes new connections at once, where the host of a real
    /// server would refuse them.
    pub fn kill(&self) {
        match self {
            Self::Memory(server) => {
                server.refuse_connections(true);
                // Read-only mode stands in for the downtime, because entering it cuts all
                // connections and stops sessions from expiring.
                server.set_read_only(Some(ReadOnly::NoSessions));
                // The scenario may have paused the server, which must run to close connections.
                server.resume();
            }
            Self::Real(server) => server.kill().unwrap(),
        }
    }

    /// Shuts the server down, as an administrator would.
    pub fn stop(&self) {
        match self {
            Self::Memory(_) => self.kill(),
            Self::Real(server) => server.stop().unwrap(),
        }
    }

    /// Starts the server again with all its data. It serves clients when this returns.
    pub fn start_again(&self) {
        match self {
            Self::Memory(server) => {
                server.set_read_only(None);
                server.refuse_connections(false);
            }
            Self::Real(server) => server.start_again().unwrap(),
        }
    }

    /// Pauses the server. Its connections stay open and silent.
    pub fn pause(&self) {
        match self {
            Self::Memory(server) => server.pause(),
            Self::Real(server) => server.pause().unwrap(),
        }
    }

    /// Resumes a paused server.
    pub fn resume(&self) {
        match self {
            Self::Memory(server) => server.resume(),
            Self::Real(server) => server.resume().unwrap(),
        }
    }
}
