//! Merges the sources of client settings.
//!
//! Command-line options override environment variables, which override the Java client's files
//! (`--client-config`, `--jaas`).
//!
//! A line in `zk shell` can have its own options, which override all of these. For example, in a
//! shell started with `-s a:2181`, the line `ls -s b:2181 /` connects to `b`. If the line has a
//! `--client-config` file, that file ranks directly below the line's options.
//!
//! Throughout this file, `x.or(y)` prefers the settings of `x`.

use zk_settings::Settings;

use super::{Options, credentials, env_variable};
use crate::{failure::Failure, note::warn_once};

impl Options {
    /// Completes the parsed options. Reads `--auth-file`, and the Java client's files if an option
    /// or environment variable names any.
    pub(crate) fn load(mut self) -> Result<Self, Failure> {
        let mut from_command_line = self.command_line_settings()?;
        if self.is_shell_line_with_client_config() {
            from_command_line = self.add_client_config_of_shell_line(from_command_line)?;
        }
        // `option_settings` collects what overrides the environment. For a shell line, it already
        // holds the shell's options.
        self.option_settings = from_command_line.or(self.option_settings);
        // Java's files may be pipes, which can be read only once.
        if self.cached_settings.is_none() && self.has_java_files() {
            self.cached_settings = Some(self.merge_all_sources()?);
        }
        Ok(self)
    }

    /// Completes a line's settings from its `--client-config` file. The file is read now, because
    /// it must override the shell's options, unlike a file that `merge_all_sources` reads.
    fn add_client_config_of_shell_line(&mut self, line: Settings) -> Result<Settings, Failure> {
        // A file with `zookeeper.ssl.*` keys is normally refused unless some source turns TLS on or
        // off. Skip that check, because the shell's options and the variables are not merged yet.
        let skips_tls_check = true;
        let line = line.over_client_config(skips_tls_check)?;
        // `Options::servers` looks at this field first, so the file's servers must be here to
        // override the shell's and `ZK_SERVERS`.
        if self.servers.is_none() {
            self.servers = line.servers.as_ref().map(ToString::to_string);
        }
        // The line's file replaces the shell's, so `merge_all_sources` must not read that one.
        self.option_settings.client_config = None;
        Ok(line)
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
        let mut options = options.load()?;
        // This follows `load`, which may find servers in the line's `--client-config`.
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
        // A shell line's own file is only in `self.client_config`, and a file that it inherits is
        // only in `option_settings`.
        self.option_settings.jaas.is_some()
            || self.client_config.is_some()
            || self.option_settings.client_config.is_some()
            || env_variable("ZK_JAAS").or_else(|| env_variable("ZK_CLIENT_CONFIG")).is_some()
    }

    fn is_shell_line_with_client_config(&self) -> bool {
        // `has_own_session` is false for the options of the process. `inherit_from` sets it for
        // every line with `--client-config`, so it tells the two apart.
        self.has_own_session && self.client_config.is_some()
    }

    /// Merges options, environment variables and Java's files, in this order of priority.
    fn merge_all_sources(&self) -> Result<Settings, Failure> {
        // `from_variables` fails on an invalid value, so hide the variables that an option
        // overrides. Hide `ZK_SERVERS` too, because each command reports invalid servers itself.
        let is_skipped = |name: &str| name == "ZK_SERVERS" || self.overrides_variable(name);
        let mut variables = Settings::from_variables(|name| if is_skipped(name) { None } else { env_variable(name) })?;
        variables.servers = env_variable("ZK_SERVERS").and_then(|servers| servers.to_str()?.parse().ok());
        // `resolve` reads the Java client's files, which fill in what is still unset.
        let settings = self.option_settings.clone().or(variables).resolve()?.check_unknown_variables(is_skipped)?;
        settings.warnings().iter().for_each(warn_once);
        Ok(settings)
    }

    fn overrides_variable(&self, name: &str) -> bool {
        let has_sasl = self.option_settings.sasl.is_some() || self.option_settings.jaas.is_some();
        (name == "ZK_CLIENT_CONFIG" && self.is_shell_line_with_client_config())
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
