//! Looks up Java properties in ZooKeeper's or Kafka's spelling, and rejects security settings that
//! would otherwise be ignored: unknown, misspelled, or hidden in another property's value.

use std::{collections::BTreeMap, fmt::Display};

use super::{joined, properties::Property, security_keys::is_security_setting};
use crate::{error::SettingsError, file::Text};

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

/// The properties of a file that have not been taken yet.
pub(super) struct Keys<'a> {
    file: &'a str,
    text: &'a Text<'a>,
    remaining: BTreeMap<String, Property>,
}

impl<'a> Keys<'a> {
    /// Keeps the last value of each key. Trims keys and values, as ZooKeeper's `ZKConfig` does.
    pub(super) fn new(file: &'a str, text: &'a Text<'a>, properties: Vec<Property>) -> Result<Self, SettingsError> {
        if let Some(property) = properties.iter().find(|property| is_own_key_in_disguise(&property.key)) {
            let reason = "the key is not ASCII: remove invisible characters, and save the whole file in one encoding";
            return Err(SettingsError::at_line(file, property.line, reason));
        }
        joined::refuse_joined_properties(file, &properties)?;
        let trim = |text: &str| text.trim_matches(|character| character <= ' ').to_owned();
        let mut remaining = BTreeMap::new();
        for mut property in properties {
            property.key = trim(&property.key);
            property.value = trim(&property.value);
            remaining.insert(property.key.clone(), property);
        }
        Ok(Self { file, text, remaining })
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
        let alias = KAFKA_ALIASES.iter().find(|(name, _)| *name == key);
        let kafka = alias.and_then(|(_, alias)| self.remaining.remove(*alias));
        let zookeeper = self.remaining.remove(key);
        if let (Some(zookeeper), Some(kafka)) = (&zookeeper, &kafka)
            && zookeeper.value != kafka.value
        {
            return Err(self.error(kafka, format_args!("{key} in line {} has another value", zookeeper.line)));
        }
        let Some(property) = zookeeper.or(kafka) else { return Ok(None) };
        self.text.require_readable(&property.value, property.line)?;
        parse(&property.value).map(Some).map_err(|reason| self.error(&property, reason))
    }

    /// Takes a text. An empty one counts as not set, as it does in Java.
    pub(super) fn take_text(&mut self, key: &str) -> Result<Option<String>, SettingsError> {
        Ok(self.take(key, str::parse::<String>)?.filter(|text| !text.is_empty()))
    }

    /// Fails if a security setting is left after the caller has taken all supported ones.
    pub(super) fn refuse_remaining_security_keys(&self) -> Result<(), SettingsError> {
        // `intended_key` repairs a stray blank: `zookeeper.client secure=true` has the key
        // `zookeeper.client`, but was meant as `zookeeper.client.secure`.
        let is_refused =
            |property: &&Property| is_security_setting(&property.key) || is_security_setting(&property.intended_key);
        match self.remaining.values().filter(is_refused).min_by_key(|property| property.line) {
            Some(property) => {
                // The message omits the key: after a typo in a password's line, it holds the
                // password.
                let reason = "this security setting is unknown or not supported";
                Err(SettingsError::at_line(self.file, property.line, reason))
            }
            None => Ok(()),
        }
    }

    /// Returns whether any key that is left is ZooKeeper's.
    pub(super) fn has_zookeeper_key(&self) -> bool {
        self.remaining.keys().any(|key| key.starts_with("zookeeper."))
    }

    fn error(&self, property: &Property, reason: impl Display) -> SettingsError {
        SettingsError::at_line(self.file, property.line, format_args!("{}: {reason}", property.key))
    }
}

/// Returns whether a key would be the client's without its characters beyond ASCII, such as a
/// byte-order mark in the middle of a file. The keys of other programs may have any character.
fn is_own_key_in_disguise(key: &str) -> bool {
    let visible = key.replace(|character: char| !character.is_ascii(), "");
    !key.is_ascii() && (joined::configures_zookeeper_client(&visible) || is_security_setting(&visible))
}
