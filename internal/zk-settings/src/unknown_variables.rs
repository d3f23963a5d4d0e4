//! Distinguishes a misnamed security setting in the environment from another program's variable.
//!
//! Ignoring a typo such as `ZK_TLSCA` would leave the client unprotected, so it is an error.

use std::{cell::RefCell, env};

use crate::{
    error::{SettingsError, display_name},
    settings::Settings,
    value,
};

/// A `ZK_` variable whose name contains one of these looks like a security setting.
const SECURITY_WORDS: [&str; 15] = [
    "_ACL",
    "_AUTH",
    "_CLIENT_CONFIG",
    "_JAAS",
    "_KERBEROS",
    "_KEYSTORE",
    "_KEY_STORE",
    "_MTLS",
    "_SASL",
    "_SECUR",
    "_SSL",
    "_TLS",
    "_TRUSTSTORE",
    "_TRUST_STORE",
    "_TSL",
];

/// In a name with one of these words, `false` turns security on: `ZK_TLS_DISABLED=false`.
const NEGATIONS: [&str; 4] = ["_DISABLE", "_NO_", "_SKIP", "_WITHOUT"];

/// Filler words in a variable's name. Without them, `ZK_CLIENT_USE_TLS` just says `TLS`.
const NEUTRAL_WORDS: [&str; 5] = ["ZK", "CLIENT", "ENABLE", "ENABLED", "USE"];

impl Settings {
    /// Fails if an unknown variable looks like a security setting. Only warns if the variable seems
    /// to be another program's, or turns on what these settings already enable.
    ///
    /// Public for the `zk` command: `is_replaced` returns true for a variable that one of its
    /// options overrides, and such a variable is not checked.
    #[doc(hidden)]
    pub fn check_unknown_variables(mut self, is_replaced: impl Fn(&str) -> bool) -> Result<Self, SettingsError> {
        let known = known_variables()?;
        let present = non_empty_variables();
        let is_empty = |name: &str| env::var(name).is_ok_and(|text| value::trim_line_breaks(text.as_str()).is_empty());
        self.empty_tls_variable = known.iter().find(|name| name.starts_with("ZK_TLS") && is_empty(name)).cloned();
        let mut refused = Vec::new();
        for name in &present {
            if known.contains(name) || is_replaced(name) || !is_security_setting(name, &present) {
                continue;
            }
            if belongs_to_another_program(name) || self.is_redundant_switch(name) {
                self.warnings.push(ignored_variable_warning(name));
            } else {
                refused.push(display_name(name));
            }
        }
        if refused.is_empty() {
            return Ok(self);
        }
        let reason = format!("unknown variable: unset it, or use one of {}", known.join(", "));
        Err(SettingsError::new(refused.join(", "), reason))
    }

    /// Fails if credentials would be sent in plain text, perhaps only because a script has left a
    /// TLS variable empty. Call it on resolved settings, because any layer may decide about TLS.
    pub(crate) fn check_empty_tls_variable(&self) -> Result<(), SettingsError> {
        let has_credentials = self.sasl.is_some() || !self.auth.is_empty();
        let is_undecided = self.tls.enabled_or_implied().is_none() && !self.has_only_plain_servers();
        match &self.empty_tls_variable {
            Some(name) if has_credentials && is_undecided => Err(SettingsError::new(
                name,
                "it is empty, so the credentials would be sent without TLS: give it a value, unset it, or set \
                 ZK_TLS=false",
            )),
            _ => Ok(()),
        }
    }

    /// Returns whether a variable only enables something that these settings already enable. For
    /// example, `ZK_USE_SSL=true` is redundant if TLS is on.
    fn is_redundant_switch(&self, name: &str) -> bool {
        let has_login = self.sasl.is_some() || self.jaas.is_some();
        let asks_for_nothing_new = |word| match word {
            "TLS" | "TSL" | "SSL" | "SECURE" => self.tls.is_enabled(),
            "SASL" => has_login,
            "AUTH" => has_login || !self.auth.is_empty(),
            _ => NEUTRAL_WORDS.contains(&word),
        };
        has_value(name, &["true", "1", "yes", "on"]) && name.split('_').all(asks_for_nothing_new)
    }
}

/// Returns the names of all variables that `Settings` reads.
fn known_variables() -> Result<Vec<String>, SettingsError> {
    let names = RefCell::new(Vec::new());
    // When no variable is set, `from_variables` looks up each one.
    Settings::from_variables(|name| {
        names.borrow_mut().push(name.to_owned());
        None
    })?;
    Ok(names.into_inner())
}

fn non_empty_variables() -> Vec<String> {
    env::vars_os().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name.to_string_lossy().into_owned()).collect()
}

fn ignored_variable_warning(name: &str) -> SettingsError {
    let advice = if name.contains("_ACL") { "; ZK_DEFAULT_ACL sets the ACL of new nodes" } else { "" };
    SettingsError::new(display_name(name), format_args!("unknown variable, ignored{advice}"))
}

/// Returns whether the variable `name` is set to one of `values`, ignoring case.
fn has_value(name: &str, values: &[&str]) -> bool {
    env::var(name).is_ok_and(|text| values.iter().any(|value| text.trim().eq_ignore_ascii_case(value)))
}

/// Returns whether a name is only about ACLs or authorization, for which tools and servers have
/// variables of their own.
fn belongs_to_another_program(name: &str) -> bool {
    // Such a name is probably a misspelling of this client's own `ZK_DEFAULT_ACL`.
    if name.contains("_DEFAULT_ACL") {
        return false;
    }
    // Remove the words for ACLs and authorization, and see whether a security word remains: none
    // does in `ZK_ACL_MODE`, but one does in `ZK_TLS_ACL`. `_AUTHOR` is the start of
    // `_AUTHORIZATION`, which would otherwise match `_AUTH`.
    let rest = name.replace("_ACL", "").replace("_AUTHOR", "");
    !SECURITY_WORDS.iter().any(|word| rest.contains(word))
}

/// Returns whether an unknown variable asks for protection. `present` names all non-empty
/// variables.
fn is_security_setting(name: &str, present: &[String]) -> bool {
    let has_any = |words: &[&str]| words.iter().any(|word| name.contains(word));
    if !name.starts_with("ZK_") || !has_any(&SECURITY_WORDS) {
        return false;
    }
    let is_off = has_value(name, &["false", "0", "no", "off", "none"]) && !has_any(&NEGATIONS);
    !is_off && !is_container_variable(name) && !is_part_of_credentials(name, present)
}

/// Kubernetes and Docker set these for a service `zk-tls`: `ZK_TLS_SERVICE_HOST`,
/// `ZK_TLS_PORT_2281_TCP_ADDR`, `ZK_TLS_ENV_LANG` and the like.
fn is_container_variable(name: &str) -> bool {
    name.ends_with("_SERVICE_HOST") || name.split('_').any(|word| matches!(word, "PORT" | "ENV"))
}

/// A script may build `ZK_SASL` from parts such as `ZK_SASL_PASSWORD`, so the parts are harmless if
/// `ZK_SASL` is set too. `ZK_SASL_FILE` is not a part: it names a file of credentials, which the
/// client would not read.
fn is_part_of_credentials(name: &str, present: &[String]) -> bool {
    let mut credentials = present.iter().filter(|variable| matches!(variable.as_str(), "ZK_AUTH" | "ZK_SASL"));
    !name.ends_with("_FILE") && credentials.any(|variable| name.starts_with(variable.as_str()))
}
