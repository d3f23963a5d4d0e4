//! Parsing settings in any format either succeeds, or fails with a message that is safe to print. A
//! password that is escaped for a Java properties or JAAS file is read back unchanged.
//!
//! The first input byte selects the format. The rest is the text.

use std::fmt::Debug;

use serde::de::DeserializeOwned;
use zk_settings::{KerberosSettings, LimitSettings, Password, Sasl, Settings, SettingsError, TlsSettings, parse_auth};

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&choice, text)) = data.split_first() else { return };
    match choice % 6 {
        0 => assert_printable_error(Settings::from_toml(text)),
        1 => assert_printable_error(Settings::from_properties(text)),
        2 => assert_printable_error(Sasl::from_jaas(text, "Client")),
        3 => check_variables(&String::from_utf8_lossy(text)),
        4 => {
            parse_json::<Settings>(text);
            parse_json::<KerberosSettings>(text);
            parse_json::<LimitSettings>(text);
            parse_json::<TlsSettings>(text);
        }
        _ => check_password_roundtrip(&String::from_utf8_lossy(text)),
    }
}

fn assert_printable_error(result: Result<impl Debug, SettingsError>) {
    let Err(error) = result else { return };
    assert!(!error.reason().is_empty() && !error.to_string().contains(char::is_control), "{:?}", error.to_string());
}

/// Treats the lines of `text` as environment variables, `NAME=value`. Also parses the whole text as
/// a SASL setting, and as credentials.
fn check_variables(text: &str) {
    let value_of = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    assert_printable_error(Settings::from_variables(|name| value_of(name).map(Into::into)));
    assert_printable_error(text.parse::<Sasl>());
    assert_printable_error(parse_auth(text.as_bytes()));
}

/// Checks only that parsing does not panic.
fn parse_json<T: DeserializeOwned>(text: &[u8]) {
    _ = serde_json::from_slice::<T>(text);
}

fn check_password_roundtrip(text: &str) {
    // The `a` and `z` keep a parser from trimming whitespace at the password's ends. In a JAAS
    // file, `$` may begin a variable, and the parser takes U+FFFD as a sign of invalid UTF-8, so
    // both are removed.
    let password = format!("a{}z", text.replace(['$', char::REPLACEMENT_CHARACTER], ""));

    // Properties: each UTF-16 unit becomes a `\uXXXX` escape on a continuation line of its own.
    let escaped: Vec<_> = password.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
    let properties = format!("zookeeper.ssl.keyStore.password={}", escaped.join("\\\n "));
    if properties.len() > zk_settings::MAX_FILE_BYTES {
        return;
    }
    let read = Settings::from_properties(properties.as_bytes()).map(|settings| settings.tls.key_store_password);
    assert_eq!(read, Ok(Some(Password::Text(password.clone()))));

    // JAAS: quotes, backslashes and control characters become octal escapes.
    let escape = |character| match character {
        '"' | '\\' | '\0'..' ' => format!("\\{:03o}", u32::from(character)),
        _ => String::from(character),
    };
    let escaped: String = password.chars().map(escape).collect();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    let jaas = format!("Client {{ {module} required username=a password=\"{escaped}\"; }};");
    assert_eq!(Sasl::from_jaas(jaas.as_bytes(), "Client"), Ok(Sasl::DigestMd5 { user: "a".into(), password }));
}
