//! Merges the sources of client settings.
//!
//! Command-line options override environment variables, which override the Java client's files
//! (`--client-config`, `--jaas`).
//!
//! A line in `zk shell` can have its own options, which override all of these. For example, in a
//! shell started with `-s a:2181`, the line `ls -s b:2181 /` connects to `b`. If the line has a
//! `--client-config` file, that file ranks directly below the line's options.
//!
//! [`Options`] hold the settings in three stages:
//!
//! 1. clap's fields, such as `servers` and `client_config`, have the parsed options.
//! 2. `option_settings` has the options as `Settings`. For a shell line, it includes the line's
//!    file and the shell's options.
//! 3. `merge_all_sources` adds the variables and Java's files. If there are such files, the result
//!    is kept in `cached_settings`.
//!
//! Throughout this file, `x.or(y)` prefers the settings of `x`.

use zk_settings::Settings;

use super::{Options, credentials, env_variable};
use crate::{failure::Failure, note::warn_once};

impl Options {
    /// Completes the options of the process, right after parsing. Reads `--auth-file`, and the Java
    /// client's files if an option or environment variable names any.
    pub(crate) fn load(self) -> Result<Self, Failure> {
        let from_command_line = self.command_line_settings()?;
        self.load_with(from_command_line)
    }

    /// Completes the options of a shell line, `self`, with those that `zk shell` was started with.
    pub(crate) fn inherit_from(self, shell: &Self) -> Result<Self, Failure> {
        let has_credentials =
            !self.auth.is_empty() || self.auth_file.is_some() || self.sasl.is_some() || self.jaas.is_some();
        let has_own_settings =
            has_credentials || self.client_config.is_some() || self.tls_options.settings().is_enabled();
        let mut option_settings = shell.option_settings.clone();
        if has_credentials {
            // The line's credentials replace all of the shell's, even those of another kind.
            option_settings.auth.clear();
            option_settings.sasl = None;
            option_settings.jaas = None;
        }
        // `--container-ancestors` is fixed when a client is built, like servers and credentials. So
        // a line that changes any of these cannot use the shell's session.
        let turns_on_containers = self.container_ancestors && !shell.container_ancestors;
        let options = Self {
            has_line_client_config: self.client_config.is_some(),
            has_own_session: has_own_settings || self.servers.is_some() || turns_on_containers,
            container_ancestors: self.container_ancestors || shell.container_ancestors,
            option_settings,
            cached_settings: if has_own_settings { None } else { shell.cached_settings.clone() },
            json: self.json || shell.json,
            timeout: self.timeout.or(shell.timeout),
            // As the shell's help says, a line's `--session-timeout` is ignored.
            session_timeout: shell.session_timeout,
            max_size: self.max_size.or(shell.max_size),
            small_nodes: self.small_nodes.or(shell.small_nodes),
            yes: self.yes || shell.yes,
            read_only: self.read_only || shell.read_only,
            ..self
        };
        let mut options = options.load_shell_line()?;
        // Only now is it known whether the line's `--client-config` has servers.
        options.servers = options.servers.or_else(|| shell.servers.clone());
        Ok(options)
    }

    /// Like [`load`](Self::load), but first reads the line's own `--client-config`. That file must
    /// override the shell's options, unlike a file that `merge_all_sources` reads.
    fn load_shell_line(mut self) -> Result<Self, Failure> {
        let mut from_line = self.command_line_settings()?;
        if self.has_line_client_config {
            // A file with `zookeeper.ssl.*` keys is refused unless some source turns TLS on or off.
            // The shell's options and the variables are not merged yet, so assume that one does.
            let is_tls_decided = true;
            from_line = from_line.over_client_config(is_tls_decided)?;
            // `Options::servers` prefers this field to `ZK_SERVERS`.
            if self.servers.is_none() {
                self.servers = from_line.servers.as_ref().map(ToString::to_string);
            }
            // The line's file replaces the shell's.
            self.option_settings.client_config = None;
        }
        self.load_with(from_line)
    }

    /// Puts `own` above the inherited `option_settings`, and reads the Java client's files.
    fn load_with(mut self, own: Settings) -> Result<Self, Failure> {
        self.option_settings = own.or(self.option_settings);
        // Java's files may be pipes, which can be read only once.
        if self.cached_settings.is_none() && self.has_java_files() {
            self.cached_settings = Some(self.merge_all_sources()?);
        }
        Ok(self)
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
            || self.has_line_client_config
            || self.option_settings.client_config.is_some()
            || env_variable("ZK_JAAS").or_else(|| env_variable("ZK_CLIENT_CONFIG")).is_some()
    }

    /// Merges options, environment variables and Java's files, in this order of priority.
    fn merge_all_sources(&self) -> Result<Settings, Failure> {
        // `from_variables` fails on an invalid value, so hide the variables that an option
        // overrides. Hide `ZK_SERVERS` too, because each command reports invalid servers itself.
        let is_skipped = |name: &str| name == "ZK_SERVERS" || self.overrides_variable(name);
        let mut variables = Settings::from_variables(|name| if is_skipped(name) { None } else { env_variable(name) })?;
        // The check for TLS with `tcp://` servers still needs them, if they are valid.
        variables.servers = env_variable("ZK_SERVERS").and_then(|servers| servers.to_str()?.parse().ok());
        // `resolve` reads the Java client's files, which fill in what is still unset.
        let settings = self.option_settings.clone().or(variables).resolve()?.check_unknown_variables(is_skipped)?;
        settings.warnings().iter().for_each(warn_once);
        Ok(settings)
    }

    fn overrides_variable(&self, name: &str) -> bool {
        let has_sasl = self.option_settings.sasl.is_some() || self.option_settings.jaas.is_some();
        (name == "ZK_CLIENT_CONFIG" && self.has_line_client_config)
            || (name.starts_with("ZK_SASL") && has_sasl)
            || (name.starts_with("ZK_AUTH") && !self.option_settings.auth.is_empty())
    }

    pub(super) fn merged_settings(&self) -> Result<Settings, Failure> {
        match &self.cached_settings {
            Some(settings) => Ok(settings.clone()),
            None => self.merge_all_sources(),
        }
    }
}
