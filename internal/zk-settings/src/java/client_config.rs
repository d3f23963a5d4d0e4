//! Maps the properties of the Java client and of Kafka to [`Settings`].

use std::{path::PathBuf, time::Duration};

use encoding_rs::{Encoding, UTF_8};
use zk_proto::{ConnectString, ConnectStringErrorReason, record::Acl};

use super::{joined::CLIENT_PREFIXES, keys::Keys, properties};
use crate::{
    credentials::Password,
    error::SettingsError,
    file::{self, DefaultEncoding},
    kerberos::KerberosSettings,
    limits::LimitSettings,
    settings::Settings,
    tls::TlsSettings,
    value,
};

impl Settings {
    /// Parses the properties that `zkCli.sh -client-configuration` or Kafka reads. To read them
    /// from a file, set [`client_config`](Self::client_config).
    ///
    /// The syntax is that of `java.util.Properties`: ISO 8859-1 with `\uXXXX`, unless there is a
    /// byte-order mark. Kafka's spelling of a key works too, such as `zookeeper.ssl.client.enable`.
    ///
    /// | property | setting |
    /// |---|---|
    /// | `zookeeper.client.secure` | `tls.enabled` |
    /// | `zookeeper.ssl.keyStore.` and `trustStore.` with `location`, `password`, `passwordPath`, `type` | the key store and the trust store: JKS, PKCS12 or PEM |
    /// | `zookeeper.ssl.hostnameVerification`, `endpoint.identification.algorithm` | whether names are checked |
    /// | `zookeeper.ssl.protocol`, `enabledProtocols`, `ciphersuites` | `tls.versions`, `tls.cipher_suites` |
    /// | `zookeeper.sasl.client`, `zookeeper.sasl.clientconfig`, `java.security.auth.login.config` | `jaas_enabled`, `jaas_section`, `jaas` |
    /// | `zookeeper.sasl.client.username`, `canonicalize.hostname`; `zookeeper.server.principal`, `realm` | `kerberos` |
    /// | `jute.maxbuffer`, `zookeeper.max.in.flight.requests` | `limits.send_frame_bytes`, `limits.in_flight_requests` |
    /// | `zookeeper.connect` | `servers` |
    /// | `zookeeper.request.timeout`, `session.timeout.ms`, `connection.timeout.ms` | the timeouts |
    /// | `zookeeper.set.acl` | `default_acl`: all permissions for the creator, and read permission for all clients. As in Kafka, only the creator may read `/config/users`, `/config/brokers`, `/delegation_token/tokens` and their descendants, under any chroot. Neither a program's `acl_rule` nor its `default_acl` overrides that. `false` lets a client with credentials create open nodes; without the key, it needs a `default_acl` |
    ///
    /// Java accepts a certificate that has the host name only in its common name. So a trust store
    /// also sets `tls.accept_common_name`, unless settings of higher precedence replace that store.
    ///
    /// Without `enabledProtocols`, the client uses only the TLS version that `protocol` names;
    /// `TLS` allows all. Java's client also uses only that version, up to 3.9.5. Later releases
    /// ignore `protocol` (ZOOKEEPER-4912), so they can reach a server that this client cannot. In
    /// that case, remove the key or set `enabledProtocols`.
    ///
    /// Other keys have no effect, unless they are security settings of a ZooKeeper client.
    ///
    /// # Errors
    ///
    /// Fails, with the line in the error, for:
    ///
    /// * a security setting that is misspelled or not supported, such as `zookeeper.ssl.ocsp=true`,
    ///   `zookeeper.ssl.crl=true`, `zookeeper.fips-mode=true` or a store of the type BCFKS;
    /// * an unknown key that looks like a security setting: it begins with `zookeeper` (allowing
    ///   for two typos) and contains a word such as `ssl` or `sasl`;
    /// * such a key with a space in it, which Java would ignore;
    /// * a key of the client with a character beyond ASCII, such as an invisible one;
    /// * a boolean other than `true` and `false`, which Java would read as false;
    /// * two spellings of one key with different values;
    /// * a property that ends up in another's value, because they share a line or a trailing
    ///   backslash joins their lines.
    ///
    /// Also fails if TLS is configured but neither turned on nor off, because Java would silently
    /// use plain text. A file that has properties, but none for ZooKeeper, is an error too.
    pub fn from_properties(contents: &[u8]) -> Result<Self, SettingsError> {
        Ok(parse("the properties", contents, false)?.unwrap_or_default())
    }
}

/// Parses properties, or returns `None` if there are none. `name` labels the file in errors.
/// `is_tls_decided` is true if another source, such as the environment, turns TLS on or off.
pub(crate) fn parse(name: &str, bytes: &[u8], is_tls_decided: bool) -> Result<Option<Settings>, SettingsError> {
    let text = file::decode(name, bytes, DefaultEncoding::Latin1)?;
    refuse_ascii_in_utf_16(name, bytes)?;
    let mut keys = Keys::new(name, &text, properties::parse(name, &text.contents)?)?;
    let total_keys = keys.len();
    if total_keys == 0 {
        return Ok(None);
    }
    let settings = take_settings(&mut keys)?;
    refuse_unsupported_switches(&mut keys)?;
    keys.refuse_remaining_security_keys()?;
    // Reading a property removes it from `keys`.
    let no_key_was_used = keys.len() == total_keys;
    if no_key_was_used && !keys.has_zookeeper_key() {
        return Err(SettingsError::new(
            name,
            "it has no property of a ZooKeeper client, such as zookeeper.client.secure",
        ));
    }
    // Without an explicit `enabled`, `is_enabled` is true if other TLS settings are present.
    let is_tls_only_implied = settings.tls.enabled.is_none() && settings.tls.is_enabled();
    if is_tls_only_implied && !is_tls_decided {
        let reason = "zookeeper.ssl.* has no effect without zookeeper.client.secure: set that to true, or to false";
        return Err(SettingsError::new(name, reason));
    }
    Ok(Some(settings))
}

/// Fails if another program has appended one of the client's keys to a file in UTF-16. Those bytes
/// decode as Chinese characters, so the setting would pass for another program's.
fn refuse_ascii_in_utf_16(name: &str, bytes: &[u8]) -> Result<(), SettingsError> {
    let Some((utf_16, _)) = Encoding::for_bom(bytes).filter(|(encoding, _)| *encoding != UTF_8) else { return Ok(()) };
    let begins_key =
        |start: &usize| CLIENT_PREFIXES.iter().any(|prefix| bytes[*start..].starts_with(prefix.as_bytes()));
    let Some(start) = (0..bytes.len()).find(begins_key) else { return Ok(()) };
    let line = 1 + utf_16.decode(&bytes[..start]).0.matches('\n').count();
    Err(SettingsError::at_line(
        name,
        line,
        "this line is not in UTF-16, unlike the earlier ones: save the file as UTF-8",
    ))
}

/// Removes the supported properties from `keys`, and converts them.
fn take_settings(keys: &mut Keys<'_>) -> Result<Settings, SettingsError> {
    let set_acl = keys.take("zookeeper.set.acl", value::boolean)?;
    let sets_acl = set_acl == Some(true);
    Ok(Settings {
        servers: keys.take("zookeeper.connect", connect_string)?,
        session_timeout: keys.take("zookeeper.session.timeout.ms", milliseconds)?.flatten(),
        connect_timeout: keys.take("zookeeper.connection.timeout.ms", milliseconds)?.flatten(),
        request_timeout: keys.take("zookeeper.request.timeout", milliseconds)?.flatten(),
        default_acl: sets_acl.then(Acl::creator_all_others_read),
        is_kafka_acl: sets_acl,
        allows_open_nodes: set_acl == Some(false),
        jaas: keys.take_text("java.security.auth.login.config")?.map(PathBuf::from),
        jaas_section: keys.take_text("zookeeper.sasl.clientconfig")?,
        jaas_enabled: keys.take("zookeeper.sasl.client", value::boolean)?,
        kerberos: KerberosSettings {
            service: keys.take_text("zookeeper.sasl.client.username")?,
            server_principal: keys.take_text("zookeeper.server.principal")?,
            server_realm: keys.take_text("zookeeper.server.realm")?,
            canonicalize_host: keys.take("zookeeper.sasl.client.canonicalize.hostname", value::boolean)?,
        },
        limits: LimitSettings {
            send_frame_bytes: keys.take("jute.maxbuffer", java_integer)?,
            in_flight_requests: keys.take("zookeeper.max.in.flight.requests", value::count)?,
            ..LimitSettings::default()
        },
        tls: take_tls(keys)?,
        ..Settings::default()
    })
}

fn take_tls(keys: &mut Keys<'_>) -> Result<TlsSettings, SettingsError> {
    let (key_store, key_store_password) = take_store(keys, "zookeeper.ssl.keyStore")?;
    let (trust_store, trust_store_password) = take_store(keys, "zookeeper.ssl.trustStore")?;
    // `TLS` stands for all versions.
    let protocol = keys.take_text("zookeeper.ssl.protocol")?.filter(|protocol| !protocol.eq_ignore_ascii_case("TLS"));
    let versions = keys.take_text("zookeeper.ssl.enabledProtocols")?.or(protocol);
    // Accept and ignore `sslProvider`. It chooses between Java's own TLS and OpenSSL, which does
    // not change how certificates are checked.
    keys.take_text("zookeeper.ssl.sslProvider")?;
    Ok(TlsSettings {
        enabled: keys.take("zookeeper.client.secure", value::boolean)?,
        accept_common_name: trust_store.is_some().then_some(true),
        // Records that `accept_common_name` was set only because of this trust store, so that it is
        // unset again if another source replaces the store.
        is_common_name_implied: trust_store.is_some(),
        trust_store,
        trust_store_password,
        key_store,
        key_store_password,
        dangerous_without_name_check: take_hostname_verification(keys)?.map(|checks| !checks),
        versions: versions.as_deref().map(value::list),
        cipher_suites: keys.take_text("zookeeper.ssl.ciphersuites")?.as_deref().map(value::list),
        ..TlsSettings::default()
    })
}

/// Takes the location and password of a key store or trust store. `passwordPath` overrides
/// `password`.
fn take_store(keys: &mut Keys<'_>, prefix: &str) -> Result<(Option<PathBuf>, Option<Password>), SettingsError> {
    // The type is only validated. The client detects it from the store's contents.
    keys.take(&format!("{prefix}.type"), |name| match name.to_ascii_uppercase().as_str() {
        "" | "JKS" | "PKCS12" | "PEM" => Ok(()),
        _ => Err("only JKS, PKCS12 and PEM are supported"),
    })?;
    let location = keys.take_text(&format!("{prefix}.location"))?.map(PathBuf::from);
    let text = keys.take_text(&format!("{prefix}.password"))?.map(Password::Text);
    let file = keys.take_text(&format!("{prefix}.passwordPath"))?.map(|path| Password::File(path.into()));
    Ok((location, file.or(text)))
}

/// Takes ZooKeeper's and Kafka's switches for host name verification, which must agree. Returns
/// `None` if neither is set.
fn take_hostname_verification(keys: &mut Keys<'_>) -> Result<Option<bool>, SettingsError> {
    let zookeeper = keys.take("zookeeper.ssl.hostnameVerification", value::boolean)?;
    let kafka = keys.take("zookeeper.ssl.endpoint.identification.algorithm", |algorithm| {
        let checks = match algorithm.to_ascii_uppercase().as_str() {
            "HTTPS" => true,
            "" => false,
            _ => return Err("expected HTTPS, or nothing to check no names"),
        };
        match zookeeper {
            Some(zookeeper_checks) if zookeeper_checks != checks => {
                Err("zookeeper.ssl.hostnameVerification says the opposite")
            }
            _ => Ok(checks),
        }
    })?;
    Ok(zookeeper.or(kafka))
}

/// Refuses the switches for what this client cannot do, unless they are off.
fn refuse_unsupported_switches(keys: &mut Keys<'_>) -> Result<(), SettingsError> {
    for (key, reason) in [
        (
            "zookeeper.ssl.crl",
            "fetching revocation lists is not supported: name a file of them by tls.crl or ZK_TLS_CRL",
        ),
        ("zookeeper.ssl.ocsp", "OCSP is not supported"),
        ("zookeeper.ssl.allowReverseDnsLookup", "reverse lookups are not supported: set tls.name or ZK_TLS_NAME"),
        ("zookeeper.sasl.client.allowReverseDnsLookup", "this is not supported: krb5.conf decides it, by rdns"),
        ("zookeeper.fips-mode", "FIPS mode is not supported"),
    ] {
        keys.take(key, |text| if value::boolean(text)? { Err(reason) } else { Ok(()) })?;
    }
    Ok(())
}

/// Parses a connect string. The error does not quote it: after a lost line break, it contains the
/// next property, which may be a password.
fn connect_string(text: &str) -> Result<ConnectString, String> {
    text.parse::<ConnectString>().map_err(|error| match error.reason() {
        ConnectStringErrorReason::BadChroot(error) => format!("bad chroot: {}", error.reason()),
        reason => reason.to_string(),
    })
}

/// Parses a timeout. Zero means that there is none.
fn milliseconds(text: &str) -> Result<Option<Duration>, &'static str> {
    match text.parse().map_err(|_| "expected a number of milliseconds")? {
        0 => Ok(None),
        count => value::checked_duration(Duration::from_millis(count)).map(Some),
    }
}

/// Parses a positive number as Java's `Integer.decode` does.
fn java_integer(text: &str) -> Result<usize, &'static str> {
    let text = text.trim_prefix('+');
    let (digits, radix) = match ["0x", "0X", "#"].iter().find_map(|prefix| text.strip_prefix(prefix)) {
        Some(digits) => (digits, 16),
        None if text.starts_with('0') => (text, 8),
        None => (text, 10),
    };
    // `from_str_radix` would accept a sign after the prefix, as in `0x+1`. Java does not.
    let has_misplaced_sign = digits.starts_with('+');
    let number = i32::from_str_radix(digits, radix).ok().filter(|number| *number > 0 && !has_misplaced_sign);
    number.and_then(|number| usize::try_from(number).ok()).ok_or("expected a number of bytes from 1 to 2147483647")
}
