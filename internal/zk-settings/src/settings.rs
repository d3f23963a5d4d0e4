//! The settings of a client, how sources combine, and the builder that they make.
//!
//! Sources are stacked as layers: in `a.or(b)`, `a` is the higher layer and takes precedence.

use std::{
    fmt,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::Deserialize;
use zk_proto::{AuthInfo, ConnectString, Security, client::Builder, internal::lacks_hash, record::Acl};

use crate::{
    acl::is_secret_of_kafka, credentials::Sasl, error::SettingsError, field, file, java, kerberos::KerberosSettings,
    limits::LimitSettings, tls::TlsSettings,
};

/// The settings of a client. What is not set keeps the default of [`Builder`].
///
/// The keys in a file are the names of the fields, and an unknown key is an error. A time needs a
/// unit: `"10s"`, `"500ms"`, `"1m 30s"`. This type can be a field of a program's own configuration.
///
/// ```toml
/// servers = "zk1:2281,zk2:2281,zk3:2281/orders"
/// session_timeout = "20s"
/// default_acl = "auth::cdrwa,world:anyone:r"
/// jaas = "/etc/zookeeper/jaas.conf"
///
/// [limits]
/// send_frame_bytes = "4MiB"
///
/// [tls]
/// ca = "/etc/zookeeper/ca.pem"
/// key_store = "/etc/zookeeper/orders.p12"
/// key_store_password = { file = "/run/secrets/orders" }
/// ```
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// The servers and the chroot: a connect string, or a list of servers. Required.
    #[serde(deserialize_with = "field::servers")]
    pub servers: Option<ConnectString>,
    /// See [`Builder::balanced_servers`].
    #[serde(deserialize_with = "field::count")]
    pub balanced_servers: Option<usize>,
    /// See [`Builder::session_timeout`].
    #[serde(deserialize_with = "field::duration")]
    pub session_timeout: Option<Duration>,
    /// See [`Builder::connect_timeout`].
    #[serde(deserialize_with = "field::duration")]
    pub connect_timeout: Option<Duration>,
    /// See [`Builder::request_timeout`].
    #[serde(deserialize_with = "field::duration")]
    pub request_timeout: Option<Duration>,
    /// See [`Builder::close_timeout`].
    #[serde(deserialize_with = "field::duration")]
    pub close_timeout: Option<Duration>,
    /// See [`Builder::give_up_after`].
    #[serde(deserialize_with = "field::duration")]
    pub give_up_after: Option<Duration>,
    /// See [`Builder::late_write_wait`].
    #[serde(deserialize_with = "field::duration")]
    pub late_write_wait: Option<Duration>,
    /// See [`Builder::fail_fast`].
    #[serde(deserialize_with = "field::boolean")]
    pub fail_fast: Option<bool>,
    /// See [`Builder::read_only`].
    #[serde(deserialize_with = "field::boolean")]
    pub read_only: Option<bool>,
    /// See [`Builder::compatible_with_3_4`].
    #[serde(deserialize_with = "field::boolean")]
    pub compatible_with_3_4: Option<bool>,
    /// Whether recipes create the missing ancestors of their path as containers, for generated
    /// paths such as `/orders/ID/lock`. See [`Builder::container_ancestors`].
    #[serde(deserialize_with = "field::boolean")]
    pub container_ancestors: Option<bool>,
    /// See [`Builder::default_acl`]. Entries are `SCHEME:ID:PERMISSIONS`, in a list or separated by
    /// commas.
    #[serde(deserialize_with = "field::acl")]
    pub default_acl: Option<Vec<Acl>>,
    /// Credentials, such as `"digest:user:password"`: one, or a list. [`Builder::auth`] adds to
    /// them.
    #[serde(deserialize_with = "field::auth")]
    pub auth: Vec<AuthInfo>,
    /// The SASL login.
    #[serde(deserialize_with = "field::sasl")]
    pub sasl: Option<Sasl>,
    /// A `jaas.conf` with the SASL login, instead of `sasl`. See [`Sasl::from_jaas`].
    #[serde(deserialize_with = "field::path")]
    pub jaas: Option<PathBuf>,
    /// The section of `jaas`. Default `Client`.
    #[serde(deserialize_with = "field::text")]
    pub jaas_section: Option<String>,
    /// Whether to use `jaas`. Default yes.
    ///
    /// Setting this to `true`, or setting `jaas_section` or `kerberos`, asks for SASL. It is then
    /// an error if neither `sasl` nor `jaas` gives a login. Set `false` if the program passes the
    /// login to [`Builder::sasl`].
    #[serde(deserialize_with = "field::boolean")]
    pub jaas_enabled: Option<bool>,
    /// A file with the Java client's properties, for what is not set here. See
    /// [`from_properties`](Self::from_properties).
    #[serde(deserialize_with = "field::path")]
    pub client_config: Option<PathBuf>,
    /// The servers' principal for Kerberos.
    #[serde(deserialize_with = "field::table")]
    pub kerberos: KerberosSettings,
    /// Limits on memory and queues.
    #[serde(deserialize_with = "field::table")]
    pub limits: LimitSettings,
    /// TLS.
    #[serde(deserialize_with = "field::table")]
    pub tls: TlsSettings,
    /// Whether a layer turns TLS on, but inherits servers that are all marked `tcp://` (plain text)
    /// from a lower layer. No connection would use TLS, so `builder` fails.
    ///
    /// `tcp://` in the same layer as TLS, or in a higher one, is a deliberate choice and no error.
    /// The merged settings look the same in both cases, so `or` records the difference here.
    #[serde(skip)]
    pub(crate) has_tls_conflict: bool,
    /// The name of a TLS variable that is set, but empty.
    #[serde(skip)]
    pub(crate) empty_tls_variable: Option<String>,
    /// Whether `default_acl` comes from `zookeeper.set.acl`.
    #[serde(skip)]
    pub(crate) is_kafka_acl: bool,
    /// The value of `zookeeper.connect`, even if a higher layer overrides it.
    #[serde(skip)]
    pub(crate) java_servers: Option<ConnectString>,
    /// Whether new nodes are open if there is no `default_acl`, even for a client with credentials.
    /// `zookeeper.set.acl=false` says so. It is no `default_acl`, which would replace that of a
    /// lower layer, and turn off the checks of `zk` for open nodes below protected ones.
    #[doc(hidden)]
    #[serde(skip)]
    pub allows_open_nodes: bool,
    #[serde(skip)]
    pub(crate) warnings: Vec<SettingsError>,
}

impl Settings {
    /// Takes what these settings do not set from `lower`.
    ///
    /// Some settings exclude each other. If `self` sets one side of a row below, it also overrides
    /// the other side in `lower`. For example, `sasl` in `self` discards `jaas` in `lower`.
    ///
    /// | setting | alternative or opposite |
    /// |---|---|
    /// | `sasl` | `jaas` |
    /// | `tls.ca` | `tls.trust_store` |
    /// | `tls.cert`, `tls.key` | `tls.key_store`, `tls.key_alias` |
    /// | `tls.name` | `tls.dangerous_without_name_check = true` |
    /// | what turns [TLS](TlsSettings::enabled) on | `tls.enabled = false` |
    /// | `jaas`, `jaas_section`, `kerberos` | `jaas_enabled = false` |
    ///
    /// `auth` is replaced as a whole. `kerberos.service` replaces a lower `server_principal`, and
    /// `server_realm` replaces the realm in that principal. If `self` turns TLS on, but the servers
    /// come from `lower` and are all marked `tcp://`, [`builder`](Self::builder) fails.
    #[must_use]
    pub fn or(self, mut lower: Self) -> Self {
        self.unset_sasl_conflicts_in(&mut lower);
        let lower_servers_bypass_tls =
            lower.has_tls_conflict || (self.tls.is_enabled() && lower.has_only_plain_servers());
        let inherits_servers = self.servers.is_none();
        Self {
            has_tls_conflict: self.has_tls_conflict || (inherits_servers && lower_servers_bypass_tls),
            empty_tls_variable: self.empty_tls_variable.or(lower.empty_tls_variable),
            servers: self.servers.or(lower.servers),
            balanced_servers: self.balanced_servers.or(lower.balanced_servers),
            session_timeout: self.session_timeout.or(lower.session_timeout),
            connect_timeout: self.connect_timeout.or(lower.connect_timeout),
            request_timeout: self.request_timeout.or(lower.request_timeout),
            close_timeout: self.close_timeout.or(lower.close_timeout),
            give_up_after: self.give_up_after.or(lower.give_up_after),
            late_write_wait: self.late_write_wait.or(lower.late_write_wait),
            fail_fast: self.fail_fast.or(lower.fail_fast),
            read_only: self.read_only.or(lower.read_only),
            compatible_with_3_4: self.compatible_with_3_4.or(lower.compatible_with_3_4),
            container_ancestors: self.container_ancestors.or(lower.container_ancestors),
            is_kafka_acl: if self.default_acl.is_some() { self.is_kafka_acl } else { lower.is_kafka_acl },
            java_servers: self.java_servers.or(lower.java_servers),
            default_acl: self.default_acl.or(lower.default_acl),
            allows_open_nodes: self.allows_open_nodes || lower.allows_open_nodes,
            auth: if self.auth.is_empty() { lower.auth } else { self.auth },
            sasl: self.sasl.or(lower.sasl),
            jaas: self.jaas.or(lower.jaas),
            jaas_section: self.jaas_section.or(lower.jaas_section),
            jaas_enabled: self.jaas_enabled.or(lower.jaas_enabled),
            client_config: self.client_config.or(lower.client_config),
            kerberos: self.kerberos.or(lower.kerberos),
            limits: self.limits.or(lower.limits),
            tls: self.tls.or(lower.tls),
            warnings: [self.warnings, lower.warnings].concat(),
        }
    }

    /// Unsets the SASL settings of `lower` that would defeat those of this layer.
    fn unset_sasl_conflicts_in(&self, lower: &mut Self) {
        // This layer's login replaces a lower `jaas`, because `resolve` refuses `sasl` and `jaas`
        // together.
        if self.sasl.is_some() || self.jaas.is_some() {
            lower.jaas = None;
        }
        // This layer wants the login from a `jaas.conf`, even if it names only the section.
        if self.jaas.is_some() || self.jaas_section.is_some() {
            lower.sasl = None;
        }
        // This layer asks for SASL, so a lower `jaas_enabled = false` must not turn it off.
        if self.jaas.is_some() || self.setting_that_needs_login().is_some() {
            lower.jaas_enabled = None;
        }
    }

    /// Returns warnings about ignored input, such as another program's variable. Input is ignored
    /// only if no protection depends on it. [`resolve`](Self::resolve) adds the warnings of the
    /// files that it reads. With the feature `tracing`, [`builder`](Self::builder) logs them all
    /// under `zk::settings`.
    pub fn warnings(&self) -> &[SettingsError] {
        &self.warnings
    }

    /// Returns whether the default ACL comes from Kafka's `zookeeper.set.acl`. That ACL is
    /// world-readable, so nodes with Kafka's secrets need another. Public for the `zk` command.
    #[doc(hidden)]
    pub fn has_acl_of_kafka(&self) -> bool {
        // `default_acl` is public, so the program may have replaced it since the flag was set.
        self.is_kafka_acl && self.default_acl == Some(Acl::creator_all_others_read())
    }

    /// Returns the servers that the Java client's properties name. Public for the `zk` command.
    #[doc(hidden)]
    pub fn servers_of_client_config(&self) -> Option<&ConnectString> {
        self.java_servers.as_ref()
    }

    pub(crate) fn has_only_plain_servers(&self) -> bool {
        self.servers.as_ref().is_some_and(|all| all.servers.iter().all(|server| server.security == Security::Plain))
    }

    /// Finds a setting that is set and needs a SASL login. Returns its name and that of its Java
    /// property, for an error message.
    fn setting_that_needs_login(&self) -> Option<&'static str> {
        let KerberosSettings { service, server_principal, server_realm, canonicalize_host } = &self.kerberos;
        let settings = [
            (self.jaas_section.is_some(), "jaas_section or zookeeper.sasl.clientconfig"),
            (self.jaas_enabled == Some(true), "jaas_enabled or zookeeper.sasl.client"),
            (service.is_some(), "kerberos.service or zookeeper.sasl.client.username"),
            (server_principal.is_some(), "kerberos.server_principal or zookeeper.server.principal"),
            (server_realm.is_some(), "kerberos.server_realm or zookeeper.server.realm"),
            (canonicalize_host.is_some(), "kerberos.canonicalize_host or zookeeper.sasl.client.canonicalize.hostname"),
        ];
        settings.into_iter().find_map(|(is_set, name)| is_set.then_some(name))
    }

    /// Reads the files `client_config` and `jaas`, and returns settings that have their contents
    /// instead of their names. [`builder`](Self::builder) does this itself; call it to see the
    /// settings in effect. A file may be a pipe, so `connect_timeout` limits the wait for it.
    ///
    /// # Errors
    ///
    /// When a file is unusable, or the settings for SASL contradict each other or lack a login.
    pub fn resolve(mut self) -> Result<Self, SettingsError> {
        let is_tls_decided = self.tls.enabled_or_implied().is_some();
        self = self.over_client_config(is_tls_decided)?;
        if self.default_acl.iter().flatten().any(lacks_hash) {
            let reason = "an entry of the scheme digest needs USER:HASH, not a password: \"zk digest\" prints that id";
            return Err(SettingsError::new("default_acl (ZK_DEFAULT_ACL)", reason));
        }
        self.resolve_login()?;
        Ok(self)
    }

    /// Replaces `jaas` and `jaas_section` by the login that they name.
    fn resolve_login(&mut self) -> Result<(), SettingsError> {
        let needs_login = self.setting_that_needs_login();
        let section = self.jaas_section.take();
        let jaas = self.jaas.take();
        if jaas.is_some() && self.sasl.is_some() {
            return Err(SettingsError::new("SASL", "set either sasl (ZK_SASL) or jaas (ZK_JAAS), not both"));
        }
        if self.sasl.is_some() || self.jaas_enabled == Some(false) {
            return Ok(());
        }
        if let Some(path) = jaas {
            let (name, bytes) = file::read(&path, self.connect_timeout)?;
            let section = section.as_deref().unwrap_or("Client");
            self.sasl = Some(java::login::parse(&name, &bytes, section, &mut self.warnings)?);
        } else if let Some(setting) = needs_login {
            let advice = "set jaas or ZK_JAAS, or turn SASL off by jaas_enabled or zookeeper.sasl.client";
            return Err(SettingsError::new("SASL", format_args!("{setting} is set, but no jaas.conf: {advice}")));
        }
        Ok(())
    }

    /// Reads `client_config`, and takes from it what these settings do not set. Public for the `zk`
    /// command.
    ///
    /// `is_tls_decided` says whether a higher layer already turns TLS on or off. If none does, a
    /// file that configures TLS without turning it on or off is an error.
    #[doc(hidden)]
    pub fn over_client_config(mut self, is_tls_decided: bool) -> Result<Self, SettingsError> {
        let Some(path) = self.client_config.take() else { return Ok(self) };
        let (name, bytes) = file::read(&path, self.connect_timeout)?;
        let from_java = match java::client_config::parse(&name, &bytes, is_tls_decided)? {
            Some(settings) => settings,
            None => Self::from_file_without_settings(&path, &bytes)?,
        };
        Ok(self.or(Self { java_servers: from_java.servers.clone(), ..from_java }))
    }

    /// Handles a file that sets nothing. `/dev/null`, or a file with some text such as a comment,
    /// counts as deliberate and only causes a warning. A blank file is an error, because the
    /// program that wrote it may have failed.
    pub(crate) fn from_file_without_settings(path: &Path, bytes: &[u8]) -> Result<Self, SettingsError> {
        let name = file::name_of(path);
        if bytes.iter().any(u8::is_ascii_graphic) || path == Path::new("/dev/null") {
            return Ok(Self { warnings: vec![SettingsError::new(name, "it has no settings")], ..Self::default() });
        }
        let reason = "it has no settings: its writer has failed, or it is a pipe that was read before; if it is \
                      empty on purpose, put a comment into it";
        Err(SettingsError::new(name, reason))
    }

    /// Reads the files that these settings name, and returns a builder without a runtime.
    ///
    /// # Errors
    ///
    /// When there are no servers, a file is unusable, settings contradict each other, or one needs
    /// a feature that this build does not have.
    pub fn builder(&self) -> Result<Builder, SettingsError> {
        let settings = self.clone().resolve()?;
        #[cfg(feature = "tracing")]
        for warning in &settings.warnings {
            zk_proto::internal::log_or_skip(|| tracing::warn!(target: "zk::settings", "{warning}"));
        }
        // Check that the conflict still exists. After `or` recorded it, a higher layer or the
        // program may have turned TLS off, or replaced the servers.
        if settings.has_tls_conflict && settings.tls.is_enabled() && settings.has_only_plain_servers() {
            let reason = "it applies to no server, because servers, ZK_SERVERS or zookeeper.connect of a lower \
                          layer marks all as tcp://: delete that, or set the servers in the layer that turns TLS on";
            return Err(SettingsError::new("TLS", reason));
        }
        settings.check_empty_tls_variable()?;
        let servers = settings.servers.clone().ok_or_else(|| {
            SettingsError::new("servers", "none are set: set ZK_SERVERS, or `servers` in the file of settings")
        })?;
        let mut builder = Builder::from_config(servers.into()).limits(settings.limits.build());
        builder = settings.apply_client_options(builder);
        #[cfg(feature = "tls")]
        if let Some(tls) = settings.tls.build_with_pipe_timeout(settings.connect_timeout)? {
            builder = builder.tls(tls);
        }
        #[cfg(not(feature = "tls"))]
        if settings.tls.is_enabled() {
            let reason = "this program was built without it: enable the feature `tls-ring`, or `tls` if it has rustls";
            return Err(SettingsError::new("TLS", reason));
        }
        if let Some(sasl) = &settings.sasl {
            builder = builder.sasl(sasl.factory(&settings.kerberos)?);
        }
        Ok(builder)
    }

    fn apply_client_options(&self, mut builder: Builder) -> Builder {
        if let Some(count) = self.balanced_servers {
            builder = builder.balanced_servers(count);
        }
        if let Some(duration) = self.session_timeout {
            builder = builder.session_timeout(duration);
        }
        if let Some(duration) = self.connect_timeout {
            builder = builder.connect_timeout(duration);
        }
        if let Some(duration) = self.request_timeout {
            builder = builder.request_timeout(duration);
        }
        if let Some(duration) = self.close_timeout {
            builder = builder.close_timeout(duration);
        }
        if let Some(duration) = self.give_up_after {
            builder = builder.give_up_after(duration);
        }
        if let Some(duration) = self.late_write_wait {
            builder = builder.late_write_wait(duration);
        }
        for auth in &self.auth {
            builder = builder.auth(auth.clone());
        }
        if self.fail_fast == Some(true) {
            builder = builder.fail_fast();
        }
        if self.read_only == Some(true) {
            builder = builder.read_only();
        }
        if self.compatible_with_3_4 == Some(true) {
            builder = builder.compatible_with_3_4();
        }
        if self.container_ancestors == Some(true) {
            builder = builder.container_ancestors();
        }
        if let Some(acl) = &self.default_acl {
            builder = builder.default_acl(acl);
        } else if self.allows_open_nodes {
            builder = builder.default_acl(&Acl::open());
        }
        if self.has_acl_of_kafka() {
            // Kafka's paths may reach into the chroot, which a rule does not see.
            let root = self.servers.as_ref().map(|servers| servers.root.clone()).unwrap_or_default();
            builder = builder.acl_rule(move |path| is_secret_of_kafka(&root.to_server(path)).then(Acl::creator_all));
        }
        builder
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("servers", &self.servers)
            .field("balanced_servers", &self.balanced_servers)
            .field("session_timeout", &self.session_timeout)
            .field("connect_timeout", &self.connect_timeout)
            .field("request_timeout", &self.request_timeout)
            .field("close_timeout", &self.close_timeout)
            .field("give_up_after", &self.give_up_after)
            .field("late_write_wait", &self.late_write_wait)
            .field("fail_fast", &self.fail_fast)
            .field("read_only", &self.read_only)
            .field("compatible_with_3_4", &self.compatible_with_3_4)
            .field("container_ancestors", &self.container_ancestors)
            // Show only the count, because a `digest` entry has a password's hash, or by mistake
            // the password itself.
            .field("default_acl_entries", &self.default_acl.as_ref().map(Vec::len))
            .field("auth", &self.auth)
            .field("sasl", &self.sasl)
            .field("jaas", &self.jaas.as_deref().map(file::name_of))
            .field("jaas_section", &self.jaas_section)
            .field("jaas_enabled", &self.jaas_enabled)
            .field("client_config", &self.client_config.as_deref().map(file::name_of))
            .field("kerberos", &self.kerberos)
            .field("limits", &self.limits)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}
