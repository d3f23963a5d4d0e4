//! Looks up Java properties in ZooKeeper's or Kafka's spelling, and rejects security settings that
//! would otherwise be ignored: unknown, misspelled, or hidden in another property's value.

use std::{collections::BTreeMap, fmt::Display};

use super::properties::{self, Property};
use crate::error::{SettingsError, display_key};

/// ZooKeeper's names, and Kafka's for the same properties.
const KAFKA_ALIASES: [(&str, &str); 11] = [
    ("zookeeper.client.secure", "zookeeper.ssl.client.enable"),
    ("zookeeper.ssl.keyStore.location", "zookeeper.ssl.keystore.location"),
    ("zookeeper.ssl.keyStore.password", "zookeeper.ssl.keystore.password"),
    ("zookeeper.ssl.keyStore.type", "zookeeper.ssl.keystore.type"),
    ("zookeeper.ssl.trustStore.location", "zookeeper.ssl.truststore.location"),
    ("zookeeper.ssl.trustStore.password", "zookeeper.ssl.truststore.password"),
    ("zookeeper.ssl.trustStore.type", "zookeeper.ssl.truststore.type"),
    ("zookeeper.ssl.enabledProtocols", "zookeeper.ssl.enabled.protocols"),
    ("zookeeper.ssl.ciphersuites", "zookeeper.ssl.cipher.suites"),
    ("zookeeper.ssl.crl", "zookeeper.ssl.crl.enable"),
    ("zookeeper.ssl.ocsp", "zookeeper.ssl.ocsp.enable"),
];

/// TLS properties that only servers read.
const SERVER_ONLY: [&str; 4] = [
    "zookeeper.ssl.authProvider",
    "zookeeper.ssl.clientAuth",
    "zookeeper.ssl.clientHostnameVerification",
    "zookeeper.ssl.handshakeDetectionTimeoutMillis",
];

/// A key of ZooKeeper with one of these words is a security setting.
const SECURITY_WORDS: [&str; 13] = [
    "ssl",
    "tls",
    "sasl",
    "secur",
    "auth",
    "acl",
    "kerberos",
    "jaas",
    "keytab",
    "principal",
    "realm",
    "store",
    "password",
];

/// Security settings that the JVM reads, and those of `zoo.cfg`, which lack `zookeeper.`.
const SECURITY_PREFIXES: [&str; 5] =
    ["javax.net.ssl.", "java.security.", "ssl.keyStore.", "ssl.trustStore.", "client.secure"];

/// A key with up to this many wrong letters still counts as the one that was meant.
const MAX_TYPOS: u8 = 2;

/// Characters before a property that was commented out, or copied from a script.
const DECORATION: [char; 6] = ['#', '!', '"', '\'', ' ', '\t'];

/// The properties of a file that have not been taken yet.
pub(super) struct Keys<'a> {
    file: &'a str,
    remaining: BTreeMap<String, Property>,
}

impl<'a> Keys<'a> {
    /// Keeps the last value of each key, and trims both as ZooKeeper's `ZKConfig` does.
    pub(super) fn new(file: &'a str, properties: Vec<Property>) -> Result<Self, SettingsError> {
        if let Some(property) = properties.iter().find(|property| swallows_another(property)) {
            let reason = "a backslash at the end of a line joins the next property to this one: delete it";
            return Err(SettingsError::at_line(file, property.line, reason));
        }
        if let Some(property) = properties.iter().find(|property| contains_another(property)) {
            let reason =
                "the value contains another property: give that a line of its own, and end none by a backslash";
            return Err(SettingsError::at_line(file, property.line, reason));
        }
        let trim = |text: &str| text.trim_matches(|character| character <= ' ').to_owned();
        let entry = |old: Property| (trim(&old.key), Property { key: trim(&old.key), value: trim(&old.value), ..old });
        Ok(Self { file, remaining: properties.into_iter().map(entry).collect() })
    }

    pub(super) fn len(&self) -> usize {
        self.remaining.len()
    }

    /// Takes a property in either spelling, and parses it.
    pub(super) fn take<T, E: Display>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, SettingsError> {
        let kafka =
            KAFKA_ALIASES.iter().find(|(own, _)| *own == key).and_then(|(_, kafka)| self.remaining.remove(*kafka));
        let property = match (self.remaining.remove(key), kafka) {
            (Some(own), Some(kafka)) if own.value != kafka.value => {
                return Err(self.error(&kafka, format_args!("{key} in line {} has another value", own.line)));
            }
            (own, kafka) => own.or(kafka),
        };
        property.map(|property| parse(&property.value).map_err(|reason| self.error(&property, reason))).transpose()
    }

    /// Takes a text. An empty one counts as not set, as it does in Java.
    pub(super) fn text(&mut self, key: &str) -> Result<Option<String>, SettingsError> {
        Ok(self.take(key, str::parse::<String>)?.filter(|text| !text.is_empty()))
    }

    /// Fails if a security setting is left after the caller has taken all supported ones.
    pub(super) fn refuse_unsupported(&self) -> Result<(), SettingsError> {
        // `intended_key` repairs a stray blank: `zookeeper.client secure=true` has the key
        // `zookeeper.client`, but was meant as `zookeeper.client.secure`.
        let is_refused =
            |property: &&Property| is_security_setting(&property.key) || is_security_setting(&property.intended_key);
        match self.remaining.values().filter(is_refused).min_by_key(|property| property.line) {
            Some(property) => {
                let reason = "this security setting is unknown or not supported";
                Err(SettingsError::at_line(
                    self.file,
                    property.line,
                    format_args!("{}: {reason}", display_key(&property.key)),
                ))
            }
            None => Ok(()),
        }
    }

    /// Returns whether any key that is left is ZooKeeper's.
    pub(super) fn mention_zookeeper(&self) -> bool {
        self.remaining.keys().any(|key| key.starts_with("zookeeper."))
    }

    fn error(&self, property: &Property, reason: impl Display) -> SettingsError {
        SettingsError::at_line(self.file, property.line, format_args!("{}: {reason}", property.key))
    }
}

/// Returns whether a trailing backslash has joined another property to this one. This happens when
/// lines are copied from a `java` command. It could hide a security setting, or put a password into
/// a value that error messages show. If `property` belongs to another program, only a joined
/// security setting counts.
fn swallows_another(property: &Property) -> bool {
    property.continuations.iter().any(|line| {
        let Some(joined_key) = apparent_key(line) else { return false };
        is_client_key(&property.key) || is_security_setting(joined_key)
    })
}

/// Returns the key of a continuation line, if the line looks like a property of its own.
fn apparent_key(line: &str) -> Option<&str> {
    let line = line.trim_start_matches(DECORATION);
    let (key, value) = properties::split(line);
    let has_key_syntax = key.chars().all(|character| character.is_ascii_alphanumeric() || "._-".contains(character));
    if !has_key_syntax || value.is_empty() {
        return None;
    }
    if key.to_ascii_lowercase().contains("password") {
        return Some(key);
    }
    // `zk2.example.com:2181` looks like `key:value`, but just continues a server list.
    let is_server = line[key.len()..].starts_with(':') && value.starts_with(|first: char| first.is_ascii_digit());
    if key.contains('.') && !is_server { Some(key) } else { None }
}

/// Returns whether a property's value contains a security setting, which would be ignored, or a
/// possible secret, which error messages would reveal.
fn contains_another(property: &Property) -> bool {
    let would_show_password = may_appear_in_errors(property) && assigns_password(&property.value);
    value_is_security_setting(property) || would_show_password || has_further_assignment(property)
}

/// Error messages may quote the values of client properties, except for passwords.
fn may_appear_in_errors(property: &Property) -> bool {
    is_client_key(&property.key) && !property.key.to_ascii_lowercase().ends_with("password")
}

/// Detects `password=…`, `password: …` and `x.password …`.
fn assigns_password(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let has_separator = value.split("password").skip(1).any(|after| after.trim_start().starts_with(['=', ':']));
    has_separator || value.contains(".password ")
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
        let Some((key, _)) = word.trim_start_matches(DECORATION).split_once('=') else { return false };
        let may_show_secret = may_appear_in_errors(property) && key.starts_with("-D");
        let hides_setting = key.contains('.') && is_security_setting(key);
        may_show_secret || hides_setting
    })
}

fn is_client_key(key: &str) -> bool {
    ["zookeeper.", "java.", "jute."].iter().any(|prefix| key.starts_with(prefix))
}

/// Returns whether a text becomes `wanted` by inserting, deleting or replacing at most `edits`
/// bytes.
fn is_within_edit_distance(text: &[u8], wanted: &[u8], edits: u8) -> bool {
    let common = text.iter().zip(wanted).take_while(|(one, other)| one == other).count();
    let matches_after_edit = |(text_skip, wanted_skip): (usize, usize)| {
        text.get(common + text_skip..)
            .zip(wanted.get(common + wanted_skip..))
            .is_some_and(|(text, wanted)| is_within_edit_distance(text, wanted, edits - 1))
    };
    // An insertion, a deletion and a replacement, as the bytes to skip in `text` and in `wanted`.
    text == wanted || (edits > 0 && [(0, 1), (1, 0), (1, 1)].into_iter().any(matches_after_edit))
}

/// Returns whether a key is, or was meant to be, a security setting of a ZooKeeper client.
fn is_security_setting(key: &str) -> bool {
    if SERVER_ONLY.contains(&key) || key.starts_with("zookeeper.ssl.quorum.") {
        return false;
    }
    if SECURITY_PREFIXES.iter().any(|prefix| key.trim_start_matches("-D").starts_with(prefix)) {
        return true;
    }
    let key = key.trim_start_matches("-D").to_ascii_lowercase();
    let resembles = |text: &str, wanted: &str| is_within_edit_distance(text.as_bytes(), wanted.as_bytes(), MAX_TYPOS);
    if resembles(&key, "zookeeper.client.secure") || resembles(&key, "zookeeper.set.acl") {
        return true;
    }
    let has_security_word = |text: &str| SECURITY_WORDS.iter().any(|word| text.contains(word));
    if let Some((before, after)) = key.split_once("zookeeper") {
        // `authorizer.zookeeper.ssl.protocol` configures another client. Anything else before the
        // word, such as `-D`, a quote or an invisible character, is a mistake.
        let is_for_another_client = before.ends_with('.');
        return !is_for_another_client && has_security_word(after);
    }
    let Some((first_segment, rest)) = key.split_once('.') else { return false };
    resembles(first_segment, "zookeeper") && has_security_word(rest)
}
