//! Kerberos: the client's login, and the servers' principal.

use std::sync::Arc;

use serde::Deserialize;
use zk_proto::sasl::Factory;

use crate::{error::SettingsError, field};

/// A Kerberos login. It needs this crate's feature `kerberos`.
///
/// Tickets from a keytab are kept in memory, separate from the user's own tickets, unless
/// `ticket_cache` is set too. If a `jaas.conf` has `useTicketCache=true` and its `keyTab` cannot be
/// opened, the client uses the ticket cache.
///
/// Heimdal 7 and Apple's GSS take the keytab and the ticket cache only from environment variables.
/// With these libraries, connecting fails unless the variables name the same files as this login.
/// The error says what to set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KerberosLogin {
    /// The client's principal. Default: that of the ticket cache, or the first one in the keytab.
    pub principal: Option<String>,
    /// The keytab. Default: the one that the system's GSSAPI library selects.
    pub keytab: Option<String>,
    /// The ticket cache. Default: the one that the system's GSSAPI library selects.
    pub ticket_cache: Option<String>,
    /// Whether the user's tickets replace a keytab that cannot be opened.
    pub(crate) is_keytab_optional: bool,
}

/// The principal of the servers: the section `kerberos` of the settings. Default: `zookeeper/HOST`,
/// where the system's library finds the host's canonical name and its realm as `krb5.conf` says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct KerberosSettings {
    /// The first part of the principal, instead of `zookeeper`.
    #[serde(deserialize_with = "field::text")]
    pub service: Option<String>,
    /// The whole principal, for all servers.
    #[serde(deserialize_with = "field::text")]
    pub server_principal: Option<String>,
    /// The realm of the servers. If set, `HOST` is the name in the connect string, not the
    /// canonical name.
    #[serde(deserialize_with = "field::text")]
    pub server_realm: Option<String>,
    /// True is the same as unset. If false, `HOST` is the name in the connect string, and the
    /// servers' realm defaults to the client's.
    #[serde(deserialize_with = "field::boolean")]
    pub canonicalize_host: Option<bool>,
}

impl KerberosSettings {
    pub(crate) fn or(self, mut lower: Self) -> Self {
        // In the merged settings, `server_principal` (`service/host@REALM`) wins over `service`.
        // Drop the lower principal, so that the higher `service` takes effect.
        if self.service.is_some() {
            lower.server_principal = None;
        }
        // Likewise, cut off its `@REALM`, so that the higher `server_realm` takes effect.
        if let (Some(_), Some(principal)) = (&self.server_realm, &mut lower.server_principal) {
            principal.truncate(principal.rfind('@').unwrap_or(principal.len()));
        }
        Self {
            service: self.service.or(lower.service),
            server_principal: self.server_principal.or(lower.server_principal),
            server_realm: self.server_realm.or(lower.server_realm),
            canonicalize_host: self.canonicalize_host.or(lower.canonicalize_host),
        }
    }
}

impl KerberosLogin {
    #[cfg(feature = "kerberos")]
    #[expect(clippy::unnecessary_wraps, reason = "it fails without the feature")]
    pub(crate) fn factory(&self, servers: &KerberosSettings) -> Result<Arc<dyn Factory>, SettingsError> {
        Ok(Arc::new(with_library::Kerberos::new(self, servers)))
    }

    #[cfg(not(feature = "kerberos"))]
    pub(crate) fn factory(&self, _: &KerberosSettings) -> Result<Arc<dyn Factory>, SettingsError> {
        Err(SettingsError::new(
            "Kerberos",
            "this program was built without it: enable the feature `kerberos` of zk-settings",
        ))
    }
}

#[cfg(feature = "kerberos")]
mod with_library {
    use std::fs::{self, File};

    use zk_gssapi::Gssapi;
    use zk_proto::{
        Bytes, Server,
        sasl::{Factory, Mechanism, SaslFailure, Step, Work},
    };

    use super::{KerberosLogin, KerberosSettings};
    use crate::error::display_name;

    /// Starts GSSAPI exchanges, and derives each server's principal as the Java client does.
    #[derive(Debug)]
    pub(super) struct Kerberos {
        gssapi: Gssapi,
        servers: KerberosSettings,
        client_realm: Option<String>,
        /// Why an optional keytab could not be opened. If set, the login uses the user's tickets.
        keytab_error: Option<String>,
    }

    impl Kerberos {
        pub(super) fn new(login: &KerberosLogin, servers: &KerberosSettings) -> Self {
            let principal = login.principal.as_deref();
            let keytab_error = optional_keytab_error(login);
            let mut gssapi = Gssapi::new();
            if let Some(principal) = principal {
                gssapi = gssapi.principal(principal);
            }
            if let Some(service) = servers.service.as_deref() {
                gssapi = gssapi.service(service);
            }
            if let (Some(keytab), None) = (&login.keytab, &keytab_error) {
                gssapi = gssapi.keytab(keytab);
            }
            if let Some(cache) = &login.ticket_cache {
                gssapi = gssapi.ticket_cache(cache);
            }
            let client_realm = principal.and_then(|name| name.rsplit_once('@')).map(|(_, realm)| realm.into());
            Self { gssapi, servers: servers.clone(), client_realm, keytab_error }
        }

        /// Returns the server's principal, or `None` to leave it to the library.
        fn principal_of(&self, server: &Server) -> Option<String> {
            let KerberosSettings { service, server_principal, server_realm, canonicalize_host } = &self.servers;
            let keeps_host_name = server_realm.is_some() || *canonicalize_host == Some(false);
            let name = match server_principal {
                Some(principal) => principal.clone(),
                None if keeps_host_name => format!("{}/{}", service.as_deref().unwrap_or("zookeeper"), server.host),
                None => return None,
            };
            match server_realm.as_ref().or(self.client_realm.as_ref()) {
                Some(realm) if !name.contains('@') => Some(format!("{name}@{realm}")),
                _ => Some(name),
            }
        }
    }

    impl Factory for Kerberos {
        fn start(&self, server: &Server, nonce: [u8; 16]) -> Box<dyn Mechanism> {
            let mechanism = match self.principal_of(server) {
                Some(principal) => self.gssapi.clone().service_principal(&principal).start(server, nonce),
                None => self.gssapi.start(server, nonce),
            };
            match self.keytab_error.clone() {
                Some(keytab_error) => Box::new(WithoutKeytab { mechanism, keytab_error }),
                None => mechanism,
            }
        }
    }

    /// Tries to open an optional keytab, and returns the error message if that fails.
    ///
    /// A login that names a ticket cache needs no such check: the library then reads the keytab
    /// only when it needs new tickets.
    fn optional_keytab_error(login: &KerberosLogin) -> Option<String> {
        if !login.is_keytab_optional || login.ticket_cache.is_some() {
            return None;
        }
        let keytab = login.keytab.as_ref()?;
        let error = match fs::metadata(keytab) {
            Ok(metadata) if metadata.is_file() => match File::open(keytab) {
                Ok(_) => return None,
                Err(error) => error,
            },
            // It may be a pipe, and opening a pipe would block.
            Ok(_) => return None,
            Err(error) => error,
        };
        Some(format!("cannot read the keytab {}: {error}", display_name(keytab)))
    }

    /// An exchange with the user's tickets instead of the keytab. Its failure names the keytab too.
    struct WithoutKeytab {
        mechanism: Box<dyn Mechanism>,
        keytab_error: String,
    }

    impl Mechanism for WithoutKeytab {
        fn step(&mut self, token: Option<Bytes>) -> Step {
            // GSSAPI does all its work in the future from `deferred`, so no failure appears here.
            self.mechanism.step(token)
        }

        fn retry_after_refusal(&mut self) -> bool {
            self.mechanism.retry_after_refusal()
        }

        fn deferred(&mut self) -> Option<Work> {
            let work = self.mechanism.deferred()?;
            let keytab_error = self.keytab_error.clone();
            Some(Box::pin(async move {
                match work.await {
                    Step::Fail(SaslFailure(text)) => Step::Fail(SaslFailure(format!("{text}; {keytab_error}"))),
                    step => step,
                }
            }))
        }
    }
}
