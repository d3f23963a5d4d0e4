//! Maps a section of `jaas.conf` to a SASL login.

use std::{env, fmt::Display, path::MAIN_SEPARATOR_STR};

use super::jaas::{self, Module, OptionValue};
use crate::{
    credentials::Sasl,
    error::{SettingsError, display_name},
    file::{self, DefaultEncoding, Text},
    kerberos::KerberosLogin,
    value,
};

/// The modules that give ZooKeeper a user and a password, with which it uses DIGEST-MD5.
const DIGEST_MODULES: [&str; 3] = [
    "org.apache.zookeeper.server.auth.DigestLoginModule",
    "org.apache.kafka.common.security.plain.PlainLoginModule",
    "org.apache.kafka.common.security.scram.ScramLoginModule",
];
const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// Options that change neither the client's identity nor what it checks.
const IGNORED_OPTIONS: [&str; 9] = [
    "clearPass",
    "client",
    "debug",
    "doNotPrompt",
    "refreshKrb5Config",
    "renewTicket",
    "serviceName",
    "storeKey",
    "storePass",
];

impl Sasl {
    /// Parses a `jaas.conf`, and returns the login of a section, usually `Client`. To read it from
    /// a file, set [`Settings::jaas`](crate::Settings::jaas).
    ///
    /// | login module | options |
    /// |---|---|
    /// | ZooKeeper's `DigestLoginModule`, Kafka's `PlainLoginModule` and `ScramLoginModule` | `username`, `password` |
    /// | `Krb5LoginModule` | `principal`, `useKeyTab`, `keyTab`, `useTicketCache`, `ticketCache`; see [`KerberosLogin`] |
    ///
    /// `clearPass`, `client`, `debug`, `doNotPrompt`, `refreshKrb5Config`, `renewTicket`,
    /// `serviceName`, `storeKey`, `storePass` and a server's `user_…` have no effect. Values may
    /// contain `${user.home}`, `${user.name}`, `${user.dir}` and `${/}`.
    ///
    /// GSSAPI cannot renew the tickets in a cache, but the client can get new ones with a keytab.
    /// So `renewTGT=true` without a keytab causes a [warning](crate::Settings::warnings).
    ///
    /// # Errors
    ///
    /// When the file has a syntax error, the section is missing or has several modules, or a module
    /// or option is not listed above. The error names the line.
    pub fn from_jaas(contents: &[u8], section: &str) -> Result<Self, SettingsError> {
        parse("jaas.conf", contents, section, &mut Vec::new())
    }
}

/// Returns the login in `section` of a `jaas.conf`. `name` is the file's name in errors.
pub(crate) fn parse(
    name: &str,
    bytes: &[u8],
    section: &str,
    warnings: &mut Vec<SettingsError>,
) -> Result<Sasl, SettingsError> {
    let text = file::decode(name, bytes, DefaultEncoding::Utf8)?;
    let mut sections = jaas::parse(name, &text.contents)?;
    let mut modules = sections.remove(section).unwrap_or_default().into_iter();
    let Some(module) = modules.next() else {
        let reason = format!("it has no section {} with a login module", display_name(section));
        return Err(SettingsError::new(name, reason + "; jaas_section or zookeeper.sasl.clientconfig chooses another"));
    };
    if let Some(second) = modules.next() {
        let reason = "a second login module in one section is not supported";
        return Err(SettingsError::at_line(name, second.line, reason));
    }
    let mut options = Options { file: name, text: &text, module };
    let login = match options.module.class.as_str() {
        KERBEROS_MODULE => kerberos(&mut options, warnings)?,
        class if DIGEST_MODULES.contains(&class) => {
            Sasl::DigestMd5 { user: options.take_required("username")?, password: options.take_required("password")? }
        }
        _ => return Err(SettingsError::at_line(name, options.module.line, "this login module is not supported")),
    };
    // The login has taken the options that it uses. Any that remain must be safe to ignore.
    let is_ignored = |key: &str| IGNORED_OPTIONS.contains(&key) || key.starts_with("user_");
    // The message omits the key: after a misplaced quote, it is a part of a password.
    match options.module.options.iter().find(|(key, _)| !is_ignored(key)) {
        Some((_, value)) => Err(SettingsError::at_line(name, value.line, "an option is unknown or not supported")),
        None => Ok(login),
    }
}

/// Takes the options of a `Krb5LoginModule`, and returns their login.
fn kerberos(options: &mut Options<'_>, warnings: &mut Vec<SettingsError>) -> Result<Sasl, SettingsError> {
    // Each of these options may be absent, or have the one value that this client supports.
    for (key, supported) in [("isInitiator", true), ("tryFirstPass", false), ("useFirstPass", false)] {
        if options.take_boolean(key)? == Some(!supported) {
            return Err(options.error(key, format_args!("only {supported} is supported")));
        }
    }
    let uses_keytab = options.take_boolean("useKeyTab")? == Some(true);
    let uses_cache = options.take_boolean("useTicketCache")? == Some(true);
    let login = KerberosLogin {
        principal: options.take("principal")?,
        keytab: options.take("keyTab")?.as_deref().map(without_scheme),
        ticket_cache: options.take("ticketCache")?,
        // With both, the client falls back to the cache if it cannot open the keytab.
        is_keytab_optional: uses_keytab && uses_cache,
    };
    if login.keytab.is_some() && !uses_keytab {
        return Err(options.error("keyTab", "it needs useKeyTab=true"));
    }
    if login.ticket_cache.is_some() && !uses_cache {
        return Err(options.error("ticketCache", "it needs useTicketCache=true"));
    }
    if !uses_keytab && !uses_cache {
        let reason = "asking for a password is not supported: set useKeyTab=true or useTicketCache=true";
        return Err(options.error(KERBEROS_MODULE, reason));
    }
    if options.take_boolean("renewTGT")? == Some(true) && !uses_keytab {
        let reason = "this client cannot renew the tickets in a cache: use a keytab, or delete this option and let \
                      another program renew them, such as `kinit -R`";
        warnings.push(options.error("renewTGT", reason));
    }
    Ok(Sasl::Kerberos(login))
}

/// Strips the prefix `file:`. Java accepts it in upper or lower case, but the system's Kerberos
/// library accepts only `FILE:`.
fn without_scheme(keytab: &str) -> String {
    match keytab.split_once(':') {
        Some((scheme, path)) if scheme.eq_ignore_ascii_case("file") => path.into(),
        _ => keytab.into(),
    }
}

/// The options of a module that have not been taken yet.
struct Options<'a> {
    file: &'a str,
    text: &'a Text<'a>,
    module: Module,
}

impl Options<'_> {
    /// Removes an option, and returns its value with each `${name}` expanded.
    fn take(&mut self, key: &'static str) -> Result<Option<String>, SettingsError> {
        let Some(OptionValue { text: value, line }) = self.module.options.remove(key) else { return Ok(None) };
        self.text.require_readable(&value, line)?;
        let reason = "it has a ${…} that is not set: there are only user.home, user.name, user.dir and /";
        expand(&value).map(Some).ok_or_else(|| self.error(key, reason))
    }

    fn take_required(&mut self, key: &'static str) -> Result<String, SettingsError> {
        self.take(key)?.ok_or_else(|| self.error(key, "this option is missing"))
    }

    fn take_boolean(&mut self, key: &'static str) -> Result<Option<bool>, SettingsError> {
        self.take(key)?.as_deref().map(value::boolean).transpose().map_err(|reason| self.error(key, reason))
    }

    fn error(&self, key: &'static str, reason: impl Display) -> SettingsError {
        SettingsError::at_line(self.file, self.module.line, format_args!("{key}: {reason}"))
    }
}

/// Replaces `${name}` by a system property. `${{…}}`, and `${` without an end, stay as they are.
///
/// Returns `None` if a property is not set, or if the result outgrows the size limit of a file.
fn expand(mut rest: &str) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once("${") {
        let is_literal = after.starts_with('{');
        let Some((name, after)) = after.split_once(if is_literal { "}}" } else { "}" }) else { break };
        if is_literal {
            let literal_end = rest.len() - after.len();
            expanded.push_str(&rest[..literal_end]);
        } else {
            expanded.push_str(before);
            expanded.push_str(&system_property(name)?);
        }
        // Each replacement may be longer than its name.
        if expanded.len() > file::MAX_FILE_BYTES {
            return None;
        }
        rest = after;
    }
    Some(expanded + rest)
}

/// Returns the value that a JVM would have for one of the supported system properties.
fn system_property(name: &str) -> Option<String> {
    let variable = |unix, windows| env::var(if cfg!(windows) { windows } else { unix }).ok();
    match name {
        "/" | "file.separator" => Some(MAIN_SEPARATOR_STR.into()),
        "user.home" => variable("HOME", "USERPROFILE"),
        "user.name" => variable("USER", "USERNAME"),
        "user.dir" => env::current_dir().ok()?.into_os_string().into_string().ok(),
        _ => None,
    }
}
