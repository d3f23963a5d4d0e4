//! Reads settings from the `ZK_*` environment variables, which the `zk` command also uses.

use std::{env, ffi::OsString, fmt::Display, path::PathBuf};

use zk_proto::record::Acl;

use crate::{
    credentials::{Password, Sasl, parse_auth},
    error::SettingsError,
    settings::Settings,
    tls::TlsSettings,
    value,
};

impl Settings {
    /// Reads the environment. Final line breaks are not part of a value, and an empty variable
    /// counts as not set. But [`builder`](Self::builder) refuses an empty TLS variable if there are
    /// credentials, and no setting turns TLS on or off.
    ///
    /// | variable | setting |
    /// |---|---|
    /// | `ZK_SERVERS`, `ZK_AUTH`, `ZK_SASL`, `ZK_JAAS`, `ZK_CLIENT_CONFIG` | `servers`, `auth`, `sasl`, `jaas`, `client_config` |
    /// | `ZK_DEFAULT_ACL`, `ZK_CONTAINER_ANCESTORS` | `default_acl`, `container_ancestors` |
    /// | `ZK_SESSION_TIMEOUT`, `ZK_REQUEST_TIMEOUT` | `session_timeout`, `request_timeout`; they need a unit, as in `20s` |
    /// | `ZK_BALANCED_SERVERS` | `balanced_servers` |
    /// | `ZK_COMPATIBLE_WITH_3_4` | `compatible_with_3_4` |
    /// | `ZK_TLS` | `tls.enabled` |
    /// | `ZK_TLS_CA`, `ZK_TLS_CERT`, `ZK_TLS_KEY`, `ZK_TLS_CRL`, `ZK_TLS_NAME` | `tls.ca` and so on |
    /// | `ZK_TLS_KEY_STORE`, `ZK_TLS_KEY_ALIAS`, `ZK_TLS_TRUST_STORE`, `ZK_TLS_ACCEPT_COMMON_NAME` | `tls.key_store` and so on |
    /// | `ZK_TLS_KEY_PASSWORD`, `ZK_TLS_KEY_STORE_PASSWORD`, `ZK_TLS_TRUST_STORE_PASSWORD` | the passwords; with `_FILE` appended, their files |
    ///
    /// # Errors
    ///
    /// Fails if an unknown variable looks like a security setting, because a misspelled name could
    /// leave TLS off. The error lists all such names, separated by commas. A name looks like a
    /// security setting if it begins with `ZK_` and has a *security word*: a word that begins with
    /// `TLS`, `TSL`, `MTLS`, `SSL`, `SECUR`, `KEYSTORE`, `KEY_STORE`, `TRUSTSTORE`, `TRUST_STORE`,
    /// `AUTH`, `SASL`, `JAAS`, `KERBEROS`, `ACL` or `CLIENT_CONFIG`. The following variables are
    /// ignored without an error:
    ///
    /// * variables that turn something off with `false`, `0`, `no`, `off` or `none`, such as
    ///   `ZK_SSL=false` (unless the name has `DISABLE`, `NO`, `SKIP` or `WITHOUT`, because
    ///   `ZK_TLS_DISABLED=false` asks for TLS);
    /// * what Kubernetes and Docker set for a service, such as `ZK_TLS_SERVICE_HOST`,
    ///   `ZK_TLS_PORT` and `ZK_TLS_ENV_LANG`;
    /// * variables from which a script may have built `ZK_AUTH` or `ZK_SASL`, such as
    ///   `ZK_SASL_PASSWORD` when `ZK_SASL` is set too.
    ///
    /// These cause only a [warning](Self::warnings):
    ///
    /// * names whose security words all begin with `ACL` or `AUTHOR`, such as `ZK_ACL` or
    ///   `ZK_AUTHORIZATION`, because other programs use such names (but an unknown name with
    ///   `DEFAULT_ACL` is still an error);
    /// * an unknown switch for something that is enabled anyway, such as `ZK_USE_TLS=true` when
    ///   `ZK_TLS_CA` is set.
    ///
    /// Also fails if a value is invalid. The error names the variable.
    pub fn from_env() -> Result<Self, SettingsError> {
        // The closure exempts no variable from the check.
        Self::from_variables(|name| env::var_os(name))?.check_unknown_variables(|_| false)
    }

    /// Reads the variables of [`from_env`](Self::from_env) through a function, for example to give
    /// them a prefix.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid. The error names the variable.
    pub fn from_variables(look_up: impl Fn(&str) -> Option<OsString>) -> Result<Self, SettingsError> {
        let variables = Variables(&look_up);
        let auth = variables.raw("ZK_AUTH").map(|text| parse_auth(text.as_encoded_bytes())).transpose();
        Ok(Self {
            servers: variables.parsed("ZK_SERVERS", str::parse)?,
            balanced_servers: variables.parsed("ZK_BALANCED_SERVERS", value::count)?,
            session_timeout: variables.parsed("ZK_SESSION_TIMEOUT", value::duration)?,
            request_timeout: variables.parsed("ZK_REQUEST_TIMEOUT", value::duration)?,
            auth: auth.map_err(|error| SettingsError::new("ZK_AUTH", error.reason()))?.into_iter().collect(),
            default_acl: variables.parsed("ZK_DEFAULT_ACL", Acl::parse_list)?,
            container_ancestors: variables.parsed("ZK_CONTAINER_ANCESTORS", value::boolean)?,
            compatible_with_3_4: variables.parsed("ZK_COMPATIBLE_WITH_3_4", value::boolean)?,
            sasl: variables.parsed("ZK_SASL", Sasl::parse)?,
            jaas: variables.path("ZK_JAAS"),
            client_config: variables.path("ZK_CLIENT_CONFIG"),
            tls: TlsSettings {
                enabled: variables.parsed("ZK_TLS", value::boolean)?,
                ca: variables.path("ZK_TLS_CA"),
                trust_store: variables.path("ZK_TLS_TRUST_STORE"),
                trust_store_password: variables.password("ZK_TLS_TRUST_STORE_PASSWORD")?,
                cert: variables.path("ZK_TLS_CERT"),
                key: variables.path("ZK_TLS_KEY"),
                key_password: variables.password("ZK_TLS_KEY_PASSWORD")?,
                key_store: variables.path("ZK_TLS_KEY_STORE"),
                key_store_password: variables.password("ZK_TLS_KEY_STORE_PASSWORD")?,
                key_alias: variables.text("ZK_TLS_KEY_ALIAS")?,
                crl: variables.path("ZK_TLS_CRL"),
                name: variables.text("ZK_TLS_NAME")?,
                accept_common_name: variables.parsed("ZK_TLS_ACCEPT_COMMON_NAME", value::boolean)?,
                ..TlsSettings::default()
            },
            ..Self::default()
        })
    }
}

/// Typed access to variables, through a function that looks them up by name.
struct Variables<'a>(&'a dyn Fn(&str) -> Option<OsString>);

impl Variables<'_> {
    /// Returns a value without its final line breaks, or `None` if it is unset or empty. A value
    /// that is not UTF-8 is returned unchanged.
    fn raw(&self, name: &str) -> Option<OsString> {
        let raw = self.0(name)?;
        let trimmed = match raw.to_str() {
            Some(text) => OsString::from(value::trim_line_breaks(text)),
            None => raw,
        };
        if trimmed.is_empty() { None } else { Some(trimmed) }
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        self.raw(name).map(PathBuf::from)
    }

    fn text(&self, name: &str) -> Result<Option<String>, SettingsError> {
        let text = self.raw(name).map(OsString::into_string).transpose();
        text.map_err(|_| SettingsError::new(name, "this is not UTF-8 text"))
    }

    fn parsed<T, E: Display>(&self, name: &str, parse: fn(&str) -> Result<T, E>) -> Result<Option<T>, SettingsError> {
        self.text(name)?.as_deref().map(parse).transpose().map_err(|reason| SettingsError::new(name, reason))
    }

    /// Reads a password from the variable `name`, or its file name from `<name>_FILE`.
    fn password(&self, name: &str) -> Result<Option<Password>, SettingsError> {
        match (self.text(name)?, self.path(&format!("{name}_FILE"))) {
            (Some(_), Some(_)) => {
                Err(SettingsError::new(name, format_args!("set either this or {name}_FILE, not both")))
            }
            (Some(text), None) => Ok(Some(Password::Text(text))),
            (None, Some(file)) => Ok(Some(Password::File(file))),
            (None, None) => Ok(None),
        }
    }
}
