//! Secrets in settings: in their right places, in wrong ones, and in damaged files.

use zk_settings::{Sasl, Settings, SettingsError};

use crate::{search::Printed, secrets::SECRET};

/// Prints settings, or why there are none, and what making a builder of them gives.
fn print(printed: &mut Printed, settings: Result<Settings, SettingsError>) {
    let mut defaults = Settings::default();
    defaults.servers = "zk1".parse().ok();
    printed.value(&settings);
    match settings.and_then(|settings| settings.or(defaults).builder()) {
        Ok(builder) => printed.value(&builder),
        Err(error) => printed.error(&error),
    }
}

/// Returns a text with the secret for `@`, and all texts in which one character is missing.
fn damaged(text: &str) -> impl Iterator<Item = String> {
    let without = |(at, _)| [&text[..at], &text[at + 1..]].concat();
    text.char_indices().map(without).chain([text.into()]).map(|text| text.replace('@', SECRET))
}

#[test]
fn in_toml_and_json() {
    let mut printed = Printed::default();
    let text =
        "auth = 'digest:bob:@'\nsasl = 'digest-md5:bob:@'\ntls = { key_password = '@', key_store_password.file = '@' }";
    for text in damaged(text) {
        printed.value(&Settings::from_toml(text.as_bytes()));
    }
    for key in ["auth", "sasl", "tls", "limits", "session_timeout", "read_only", "default_acl", "tls.key_password"] {
        for value in ["'@'", "['@']", "[['@']]", "@", "{ a = '@' }", "\"@\\q\""] {
            print(&mut printed, Settings::from_toml(format!("{key} = {value}").replace('@', SECRET).as_bytes()));
        }
        printed.value(&serde_json::from_str::<Settings>(&format!("{{\"{key}\": \"{SECRET}\"}}")));
    }

    printed.assert_without(SECRET.as_bytes());
}

#[test]
fn in_properties() {
    let mut printed = Printed::default();
    for text in damaged("zookeeper.ssl.keyStore.password=@\nzookeeper.ssl.truststore.password=a\\\n@\\u0041") {
        print(&mut printed, Settings::from_properties(text.as_bytes()));
    }
    for joint in [" ", " -D", " \\\n"] {
        let text = format!("zookeeper.ssl.trustStore.location=a{joint}zookeeper.ssl.trustStore.password={SECRET}");
        print(&mut printed, Settings::from_properties(format!("zookeeper.client.secure=true\n{text}").as_bytes()));
    }
    for key in
        ["client.secure", "ssl.keyStore.type", "ssl.key.password", "request.timeout", "ssl.keyStore.passwordPath"]
    {
        print(&mut printed, Settings::from_properties(format!("zookeeper.{key}={SECRET}").as_bytes()));
    }

    printed.assert_without(SECRET.as_bytes());
}

#[test]
fn in_jaas() {
    let mut printed = Printed::default();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    for password in ["\"@\"", "@", "'@'", "\"${@}\"", "a @", "a;@", "\"a\"@\"\""] {
        for text in damaged(&format!("Client {{ {module} username=bob\npassword={password}; }};")) {
            printed.value(&Sasl::from_jaas(text.as_bytes(), "Client"));
        }
    }

    printed.assert_without(SECRET.as_bytes());
}

#[test]
fn in_variables() {
    let mut printed = Printed::default();
    for (name, value) in [
        ("ZK_AUTH", "@"),
        ("ZK_AUTH", "digest:bob:@"),
        ("ZK_SASL", "digest-md5:@"),
        ("ZK_SASL", "digest-md5:bob:@"),
        ("ZK_TLS", "@"),
        ("ZK_TLS_KEY", "-----BEGIN PRIVATE KEY-----@"),
        ("ZK_TLS_KEY_STORE_PASSWORD", "@"),
        ("ZK_TLS_KEY_PASSWORD_FILE", "@"),
        ("ZK_JAAS", "Client { a required password=@; };"),
        ("ZK_CLIENT_CONFIG", "zookeeper.ssl.keyStore.password=@"),
    ] {
        print(
            &mut printed,
            Settings::from_variables(|asked| (asked == name).then(|| value.replace('@', SECRET).into())),
        );
    }

    printed.assert_without(SECRET.as_bytes());
}
