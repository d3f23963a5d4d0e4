//! Refuses a Java properties file in which one property has ended up in another one's value:
//!
//! ```text
//! zookeeper.request.timeout=5000 \
//! zookeeper.client.secure=true
//! ```
//!
//! The backslash joins both lines, so TLS would stay off. A password that is joined in this way
//! could appear in an error message about the first property.
//!
//! The client's keys all contain a dot. The checks use that to tell a key from an ordinary word.

use super::{
    properties::{self, Property},
    security_keys::is_security_setting,
};
use crate::error::SettingsError;

/// How the keys of a ZooKeeper client begin.
pub(super) const CLIENT_PREFIXES: [&str; 3] = ["zookeeper.", "java.", "jute."];

/// Characters before a property that was commented out, or copied from a script.
const LEADING_PUNCTUATION: [char; 6] = ['#', '!', '"', '\'', ' ', '\t'];

pub(super) fn refuse_joined_properties(file: &str, properties: &[Property]) -> Result<(), SettingsError> {
    if let Some(property) = properties.iter().find(|property| continues_into_next_property(property)) {
        let reason = "a backslash at the end of a line joins the next property to this one: delete it";
        return Err(SettingsError::at_line(file, property.line, reason));
    }
    if let Some(property) = properties.iter().find(|property| has_property_in_value(property)) {
        let reason = "the value contains another property: give that a line of its own, and end none by a backslash";
        return Err(SettingsError::at_line(file, property.line, reason));
    }
    Ok(())
}

/// Detects a stray trailing backslash, as in lines copied from a `java` command.
///
/// The file may also configure other programs. If `property` belongs to one of them, this returns
/// `true` only if the joined line is a security setting.
fn continues_into_next_property(property: &Property) -> bool {
    property.continuations.iter().any(|line| {
        let Some(joined_key) = apparent_key(line) else { return false };
        configures_zookeeper_client(&property.key) || is_security_setting(joined_key)
    })
}

/// Returns the key of a continuation line, if the line looks like a property of its own.
fn apparent_key(line: &str) -> Option<&str> {
    let line = line.trim_start_matches(LEADING_PUNCTUATION);
    let (key, value) = properties::split(line);
    let has_key_syntax = key.chars().all(|character| character.is_ascii_alphanumeric() || "._-".contains(character));
    if !has_key_syntax || value.is_empty() {
        return None;
    }
    // A password must not reach an error message, so its key counts even without a dot.
    if key.to_ascii_lowercase().contains("password") {
        return Some(key);
    }
    // `zk2.example.com:2181` looks like `key:value`, but just continues a server list.
    let is_server = line[key.len()..].starts_with(':') && value.starts_with(|first: char| first.is_ascii_digit());
    if key.contains('.') && !is_server { Some(key) } else { None }
}

fn has_property_in_value(property: &Property) -> bool {
    let would_show_password = may_appear_in_errors(property) && assigns_password(&property.value);
    value_is_security_setting(property) || would_show_password || has_further_assignment(property)
}

/// Error messages may quote the values of client properties, except for passwords.
fn may_appear_in_errors(property: &Property) -> bool {
    configures_zookeeper_client(&property.key) && !property.key.to_ascii_lowercase().ends_with("password")
}

/// Detects `password=…`, `password: …` and `x.password …`. Also detects the key of a store's
/// password with any separator, unless a path has it as the name of a file.
fn assigns_password(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let has_separator = value.split("password").skip(1).any(|after| after.trim_start().starts_with(['=', ':']));
    let has_store_key = ["zookeeper.ssl.keystore.", "zookeeper.ssl.truststore."].iter().any(|key| {
        let Some((before, after)) = value.split_once(key) else { return false };
        let is_file_name = (before.is_empty() || before.ends_with(['/', '\\'])) && !after.contains(['=', ' ']);
        !is_file_name
    });
    has_separator || has_store_key || value.contains(".password ")
}

/// Detects `export key = value`, which parses as the key `export` with the setting as its value.
fn value_is_security_setting(property: &Property) -> bool {
    if property.key.contains('.') {
        return false;
    }
    let (key, value) = properties::split(&property.value);
    key.contains('.') && is_security_setting(key) && !value.is_empty()
}

/// Detects several properties on one line, as in `a=1 -Dzookeeper.client.secure=true`.
fn has_further_assignment(property: &Property) -> bool {
    property.raw_value.split_whitespace().any(|word| {
        let Some((key, _)) = word.trim_start_matches(LEADING_PUNCTUATION).split_once('=') else { return false };
        // Any `-D` option may carry a password.
        let may_show_secret = may_appear_in_errors(property) && key.starts_with("-D");
        let hides_setting = key.contains('.') && is_security_setting(key);
        may_show_secret || hides_setting
    })
}

pub(super) fn configures_zookeeper_client(key: &str) -> bool {
    CLIENT_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}
