//! Merges the sources of client settings.
//!
//! Command-line options override environment variables, which override the Java client's files
//! (`--client-config`, `--jaas`). In `zk shell`, a line's options override those of the shell.

use zk_settings::Settings;

use super::{Options, credentials, env_variable};
use crate::{failure::Failure, note::warn_once};

impl Options {
    /// Completes the parsed options. Reads `--auth-file`, and the Java client's files if an option
    /// or environment variable names any.
    pub(crate) fn load(mut self) -> Result<Self, Failure> {
        let mut own = self.command_line_settings()?;
        if self.is_shell_line_with_client_config() {
            // Read the line's `--client-config` now, so that it overrides the shell's options and
            // the variables. With `is_tls_decided`, the file may have `zookeeper.ssl.*` keys
            // without saying whether TLS is on.
            let is_tls_decided = true;
            own = own.over_client_config(is_tls_decided)?;
            self.servers = self.servers.or(own.servers.as_ref().map(ToString::to_string));
            self.option_settings.client_config = None;
        }
        // A shell line's own settings override those that it has inherited from the shell.
        self.option_settings = own.or(self.option_settings);
        if self.cached_settings.is_none() && self.has_java_files() {
            self.cached_settings = Some(self.merge_all_sources()?);
        }
        Ok(self)
    }

    /// Completes the options of a shell line, `self`, with those that `zk shell` was started with.
    pub(crate) fn inherit_from(self, shell: &Self) -> Result<Self, Failure> {
        let has_credentials =
            !self.auth.is_empty() || self.auth_file.is_some() || self.sasl.is_some() || self.jaas.is_some();
        let has_own_settings =
            has_credentials || self.client_config.is_some() || self.tls_options.settings().is_enabled();
        let mut option_settings = shell.option_settings.clone();
        if has_credentials {
            option_settings.auth.clear();
            option_settings.sasl = None;
            option_settings.jaas = None;
        }
        let options = Self {
            has_own_session: has_own_settings
                || self.servers.is_some()
                || (self.container_ancestors && !shell.container_ancestors),
            container_ancestors: self.container_ancestors || shell.container_ancestors,
            option_settings,
            cached_settings: if has_own_settings { None } else { shell.cached_settings.clone() },
            json: self.json || shell.json,
            timeout: self.timeout.or(shell.timeout),
            session_timeout: shell.session_timeout,
            max_size: self.max_size.or(shell.max_size),
            small_nodes: self.small_nodes.or(shell.small_nodes),
            yes: self.yes || shell.yes,
            read_only: self.read_only || shell.read_only,
            ..self
        };
        let mut options = options.load()?;
        options.servers = options.servers.or_else(|| shell.servers.clone());
        Ok(options)
    }

    fn command_line_settings(&self) -> Result<Settings, Failure> {
        let mut settings = Settings::default();
        // Needed only to check `tcp://` servers against the TLS settings. A command reports invalid
        // servers itself.
        settings.servers = self.servers.as_ref().and_then(|servers| servers.parse().ok());
        settings.auth = credentials::of_options(self)?;
        settings.sasl = self.sasl.as_deref().map(credentials::sasl).transpose()?;
        settings.jaas.clone_from(&self.jaas);
        settings.client_config.clone_from(&self.client_config);
        settings.tls = self.tls_options.settings();
        settings.connect_timeout = self.timeout;
        Ok(settings)
    }

    /// Returns whether an option or environment variable names a file of the Java client.
    fn has_java_files(&self) -> bool {
        self.option_settings.jaas.is_some()
            || self.client_config.is_some()
            || self.option_settings.client_config.is_some()
            || env_variable("ZK_JAAS").or_else(|| env_variable("ZK_CLIENT_CONFIG")).is_some()
    }

    /// Returns whether these are the options of a shell line with its own `--client-config`.
    fn is_shell_line_with_client_config(&self) -> bool {
        self.has_own_session && self.client_config.is_some()
    }

    /// Merges options, environment variables and Java's files, in this order of priority.
    fn merge_all_sources(&self) -> Result<Settings, Failure> {
        let has_sasl = self.option_settings.sasl.is_some() || self.option_settings.jaas.is_some();
        // Skip variables that an option overrides, so that an invalid value in them is no error.
        // `ZK_SERVERS` is parsed leniently below: a command reports invalid servers itself.
        let is_skipped = |name: &str| {
            name == "ZK_SERVERS"
                || (name == "ZK_CLIENT_CONFIG" && self.is_shell_line_with_client_config())
                || (name.starts_with("ZK_SASL") && has_sasl)
                || (name.starts_with("ZK_AUTH") && !self.option_settings.auth.is_empty())
        };
        let mut variables = Settings::from_variables(|name| if is_skipped(name) { None } else { env_variable(name) })?;
        variables.servers = env_variable("ZK_SERVERS").and_then(|servers| servers.to_str()?.parse().ok());
        // `resolve` reads the Java client's files, which fill in what is still unset.
        let settings = self.option_settings.clone().or(variables).resolve()?.check_unknown_variables(is_skipped)?;
        settings.warnings().iter().for_each(warn_once);
        Ok(settings)
    }

    /// Like `merge_all_sources`, but uses the cached result if there is one.
    pub(super) fn merged_settings(&self) -> Result<Settings, Failure> {
        match &self.cached_settings {
            Some(settings) => Ok(settings.clone()),
            None => self.merge_all_sources(),
        }
    }
}
