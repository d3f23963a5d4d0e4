//! The properties of the Java client and of Kafka.

use zk_settings::{Password, Settings, SettingsError};

use crate::support::{assert_error_contains, encoding_variants, toml};

/// TLS settings with the keys of ZooKeeper's Java client.
const ZOOKEEPER: &str = "zookeeper.client.secure=true
zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty
zookeeper.ssl.keyStore.location=/etc/a.p12
zookeeper.ssl.keyStore.password=one
zookeeper.ssl.keyStore.type=PKCS12
zookeeper.ssl.trustStore.location=/etc/b.jks
zookeeper.ssl.trustStore.password=two
zookeeper.ssl.trustStore.type=jks
zookeeper.ssl.hostnameVerification=false
zookeeper.ssl.protocol=TLSv1.2
zookeeper.ssl.enabledProtocols=TLSv1.3, TLSv1.2
zookeeper.ssl.ciphersuites=A,B
zookeeper.ssl.crl=false
zookeeper.ssl.ocsp=false
";

/// The same settings with Kafka's keys, after some broker settings that a client ignores.
const KAFKA: &str = "broker.id=1
ssl.keystore.location=/etc/of-the-listener.jks
authorizer.zookeeper.ssl.protocol=TLSv1
zookeeper.sync.time.ms=2000
zookeeper.ssl.client.enable=true
zookeeper.ssl.keystore.location=/etc/a.p12
zookeeper.ssl.keystore.password=one
zookeeper.ssl.keystore.type=PKCS12
zookeeper.ssl.truststore.location=/etc/b.jks
zookeeper.ssl.truststore.password=two
zookeeper.ssl.truststore.type=JKS
zookeeper.ssl.endpoint.identification.algorithm=
zookeeper.ssl.enabled.protocols=TLSv1.3,TLSv1.2
zookeeper.ssl.cipher.suites=A,B
zookeeper.ssl.crl.enable=false
zookeeper.ssl.ocsp.enable=false
";

/// The equivalent of `ZOOKEEPER` and `KAFKA` in TOML.
const AS_TOML: &str = "[tls]
enabled = true
key_store = '/etc/a.p12'
key_store_password = 'one'
trust_store = '/etc/b.jks'
trust_store_password = 'two'
accept_common_name = true
dangerous_without_name_check = true
versions = ['TLSv1.3', 'TLSv1.2']
cipher_suites = 'A,B'
";

fn parse_properties(text: &str) -> Result<Settings, SettingsError> {
    Settings::from_properties(text.as_bytes())
}

/// Clears a private flag that would make `parsed` differ from the same settings in TOML.
///
/// The flag records that a Java trust store implied `accept_common_name`. Overriding that setting
/// with the value that it already has clears the flag.
fn comparable_with_toml(parsed: Settings) -> Settings {
    assert_eq!([parsed.tls.accept_common_name, parsed.tls.dangerous_without_name_check], [Some(true); 2]);
    // Overriding `accept_common_name` unsets `dangerous_without_name_check`, so set both.
    toml("tls = { accept_common_name = true, dangerous_without_name_check = true }").or(parsed)
}

#[test]
fn zookeeper_and_kafka_keys_give_the_same_settings_in_any_encoding() {
    for contents in [ZOOKEEPER, KAFKA].into_iter().flat_map(encoding_variants) {
        let parsed = Settings::from_properties(&contents).unwrap();
        assert_eq!(comparable_with_toml(parsed), toml(AS_TOML), "{contents:?}");
    }
}

#[test]
fn each_property_sets_its_key() {
    for (properties, meaning) in [
        ("", ""),
        ("zookeeper.connect=a:1,b:2/kafka", "servers = 'a:1,b:2/kafka'"),
        ("zookeeper.session.timeout.ms=18000", "session_timeout = '18s'"),
        ("zookeeper.connection.timeout.ms=6000", "connect_timeout = '6s'"),
        ("zookeeper.request.timeout=250", "request_timeout = '250ms'"),
        // Zero means no timeout.
        ("zookeeper.request.timeout=0", ""),
        ("zookeeper.max.in.flight.requests=10", "limits.in_flight_requests = 10"),
        // Java accepts decimal, hexadecimal and octal numbers.
        ("jute.maxbuffer=4194304", "limits.send_frame_bytes = '4M'"),
        ("jute.maxbuffer=0x400000", "limits.send_frame_bytes = '4M'"),
        ("jute.maxbuffer=020000000", "limits.send_frame_bytes = '4M'"),
        ("zookeeper.sasl.client=FALSE", "jaas_enabled = false"),
        ("zookeeper.sasl.clientconfig=Other", "jaas_section = 'Other'"),
        ("java.security.auth.login.config=a", "jaas = 'a'"),
        ("zookeeper.sasl.client.username=zk", "kerberos.service = 'zk'"),
        ("zookeeper.sasl.client.canonicalize.hostname=false", "kerberos.canonicalize_host = false"),
        ("zookeeper.server.principal=zk/a", "kerberos.server_principal = 'zk/a'"),
        ("zookeeper.server.realm=A", "kerberos.server_realm = 'A'"),
        // A password file takes precedence over a password.
        (
            "zookeeper.ssl.keyStore.passwordPath=a\nzookeeper.ssl.keyStore.password=b",
            "tls.key_store_password.file = 'a'",
        ),
        (
            "zookeeper.client.secure=false\nzookeeper.ssl.protocol=TLSv1.3",
            "tls = { enabled = false, versions = 'TLSv1.3' }",
        ),
        // These set nothing: `TLS` means all versions, and the other two keys are only for servers.
        ("zookeeper.ssl.protocol=TLS\nzookeeper.ssl.quorum.ocsp=true\nzookeeper.ssl.clientAuth=need", ""),
    ] {
        assert_eq!(parse_properties(properties), Ok(toml(meaning)), "{properties}");
    }
}

#[test]
fn the_syntax_is_that_of_java() {
    let key = b"zookeeper.ssl.keyStore.password";
    // Each case has the text after the key, and the password that it must give.
    for (rest, password) in [
        // Only the first `:` or `=` is a separator.
        (&b" : = a"[..], "= a"),
        // White space is a separator too, and the value is trimmed.
        (b"\ta b  ", "a b"),
        // A comment can begin only at the start of a line.
        (b"=a # no comment", "a # no comment"),
        // A trailing backslash appends the next line without its indentation, even if that line
        // looks like a comment.
        (b"=a\\\n   b\\\r\n\t#c", "ab#c"),
        // An escaped backslash does not continue the line.
        (b"=a\\\\\nother=b", "a\\"),
        // A backslash at the end of the file is dropped.
        (b"=a\\", "a"),
        // The unknown escape `\d` gives `d`, and the `\n` of `\new` gives a newline.
        (b"=C:\\dir\\new", "C:dir\new"),
        // `\u` gives a UTF-16 unit, and the raw byte 0xe4 is read as Latin-1.
        (b"=\\u00e4\\uD83D\\ude00\xe4", "ä😀ä"),
        // Quotes are a part of the value.
        (b"=\"a\"", "\"a\""),
        // A backslash does not continue a comment, so the third line is a property. Its `\w` gives
        // `w`, so it repeats the key, and the last value wins.
        (b"=a\n! comment \\\nzookeeper.ssl.keyStore.pass\\word=b", "b"),
    ] {
        let settings = Settings::from_properties(&[key, rest].concat()).unwrap();
        assert_eq!(settings.tls.key_store_password, Some(Password::Text(password.into())), "{}", rest.escape_ascii());
    }
    // The `\u` of `\users` begins an invalid Unicode escape.
    assert_error_contains(
        parse_properties("\nzookeeper.ssl.keyStore.location=C:\\users"),
        &["line 2", r"write a backslash as \\"],
    );
}

#[test]
fn a_security_setting_is_never_ignored() {
    for (key, value) in [
        // Unsupported or invalid.
        ("zookeeper.ssl.ocsp", "true"),
        ("zookeeper.ssl.crl.enable", "true"),
        ("zookeeper.fips-mode", "true"),
        ("zookeeper.ssl.allowReverseDnsLookup", "true"),
        ("zookeeper.ssl.keyStore.type", "BCFKS"),
        ("zookeeper.ssl.endpoint.identification.algorithm", "LDAPS"),
        ("zookeeper.ssl.hostnameVerification", "yes"),
        ("zookeeper.sasl.client", "true # comment"),
        // Contradicts `zookeeper.client.secure=true`, which the loop puts before each case.
        ("zookeeper.ssl.client.enable", "false"),
        // Not a Java integer.
        ("jute.maxbuffer", "4M"),
    ] {
        assert_error_contains(
            parse_properties(&format!("zookeeper.client.secure=true\n{key}={value}")),
            &[&format!("line 2: {key}: ")],
        );
    }
    for (key, value) in [
        // Misspelled or unknown keys.
        ("zookeeper.ssl.context.supplier.class", "a.B"),
        ("zookeeper.ssl.keyStore.locaton", "a"),
        ("zookeeper.sasl.mechanism", "PLAIN"),
        ("zookeper.client.secure", "true"),
        ("zookeeper.client.scure", "true"),
        ("zookeeper.set.alc", "true"),
        ("zokeeper.ssl.protocol", "TLSv1.3"),
        ("ZooKeeper.Client.Secure", "true"),
        ("-Dzookeeper.client.secure", "true"),
        ("ssl.trustStore.location", "a"),
        // Settings of the JVM.
        ("javax.net.ssl.trustStore", "a"),
        ("java.security.krb5.conf", "a"),
    ] {
        assert_error_contains(
            parse_properties(&format!("zookeeper.client.secure=true\n{key}={value}")),
            &["line 2: this security setting is unknown"],
        );
    }
    assert_error_contains(parse_properties("\\u200bzookeeper.client.secure=true"), &["line 1: ", "not ASCII"]);
    // Java would ignore this trust store and connect in plain text, because TLS is not enabled.
    assert_error_contains(
        parse_properties("zookeeper.ssl.trustStore.location=a"),
        &["without zookeeper.client.secure"],
    );
}

#[test]
fn a_security_key_with_a_stray_blank_is_refused() {
    // A blank ends a key, so Java would read the unknown key `zookeeper.client`, and leave TLS off.
    assert_error_contains(parse_properties("zookeeper.client secure=true"), &["line 1: this security setting"]);
    for rest in [".client secure true", ".client.sec ure true # on", " set\tacl\ttrue ", ".server realm A"] {
        assert_error_contains(parse_properties(&format!("zookeeper{rest}")), &["line 1: this security setting"]);
    }
    // These values contain "secure", but the lines do not spell a security key, even without their
    // blanks.
    for line in ["zookeeper.server secure ", "zookeeper.log.dir /mnt/secure disk/logs"] {
        assert!(parse_properties(line).is_ok(), "the value was mistaken for a part of the key: {line}");
    }
}

#[test]
fn a_jaas_file_is_refused() {
    assert_error_contains(parse_properties("Client {\n};"), &["no property of a ZooKeeper client"]);
}

#[test]
fn a_backslash_that_joins_two_properties_is_refused() {
    // A backslash at the end of `first` would make `next` part of its value. The error must not
    // quote that value, because it may contain a password, here `secret`.
    for (first, next) in [
        ("zookeeper.ssl.trustStore.location=a ", "zookeeper.ssl.trustStore.password=secret"),
        ("zookeeper.ssl.trustStore.location=a", "  -Dzookeeper.ssl.trustStore.password : secret"),
        ("zookeeper.ssl.trustStore.location=a", "zookeeper.ssl.trustStore.password:1secret"),
        ("zookeeper.connect=a:1 ", "#zookeeper.ssl.keyStore.password=secret"),
        ("zookeeper.connect=a:1 ", "\"-Dzookeeper.ssl.keyStore.password=secret\""),
        ("zookeeper.ssl.trustStore.location=a", "# zookeeper.ssl.trustStore.password: secret"),
        ("zookeeper.sasl.clientconfig=a", "db.token=secret"),
        ("java.security.auth.login.config=a", "password secret"),
        ("zookeeper.clientCnxnSocket=a", "zookeeper.client.secure=true"),
        ("broker.id=1", "zookeeper.set.acl=true"),
    ] {
        let error = parse_properties(&format!("\n{first}\\\n{next}\n")).unwrap_err().to_string();
        assert!(error.contains("line 2: a backslash") && !error.contains("secret"), "{next}: {error}");
    }
}

#[test]
fn two_properties_on_one_line_are_refused() {
    for line in [
        "zookeeper.connect=a:1 -Dzookeeper.ssl.keyStore.password=secret",
        "zookeeper.connect=a:1 '-Ddb.token=secret'",
        "zookeeper.ssl.trustStore.location=a#zookeeper.ssl.trustStore.password : secret",
        "zookeeper.ssl.trustStore.location=a zookeeper.ssl.trustStore.password secret",
        "zookeeper.ssl.trustStore.password=secret zookeeper.client.secure=true",
        "zookeeper.clientCnxnSocket=a -Dzookeeper.client.secure=true",
        "-Da=b -Dzookeeper.client.secure=true",
        // In shell or YAML syntax, `export` or `-` becomes the key, and the property its value.
        "export zookeeper.client.secure = true",
        "- zookeeper.client.secure: true",
    ] {
        let error = parse_properties(line).unwrap_err().to_string();
        assert!(error.contains("line 1: the value contains another") && !error.contains("secret"), "{line}: {error}");
    }
}

#[test]
fn a_value_that_only_resembles_a_second_property_is_accepted() {
    // Each text means the same as without continuation lines.
    for text in [
        "zookeeper.ssl.keyStore.password=my password: -Da=b",
        "zookeeper.connect=a:1,\\\n zookeeper.tls.example.com:2281,\\\n 10.0.0.1:2281",
        "zookeeper.client.secure=true\nzookeeper.ssl.enabledProtocols=\\\n TLSv1.2, TLSv1.3",
        "zookeeper.ssl.keyStore.password=\\\n c2VjcmV0cw==",
        "zookeeper.connect=a\nsasl.jaas.config=a.Module required \\\n oauth.id=\"a\" \\\n password=\"b\";",
    ] {
        assert_eq!(parse_properties(text), Ok(parse_properties(&text.replace("\\\n ", "")).unwrap()), "{text}");
    }
}

#[test]
fn kafkas_default_acl_is_world_readable_except_for_secrets() {
    use zk_blocking::{Acl, Wait};
    let server = zk_testing::TestServer::start().unwrap();
    let connection = toml(&format!("servers = '{}/kafka'\nauth = 'digest:kafka:pw'", server.connect_string()));
    let client = crate::support::connect(&connection.or(parse_properties("zookeeper.set.acl=true").unwrap())).unwrap();
    zk_blocking::recipes::ensure_path(&client, "/", None).wait().unwrap();

    // The first entry gives the creator all permissions. The rest applies to other clients.
    let acl_after_creator_entry = |path: &str| {
        client.create(path, b"").parents().wait().unwrap();
        let (acl, _) = client.get_acl(path).wait().unwrap();
        acl[1..].to_vec()
    };

    for secret_path in ["/config/users/a", "/config/brokers/1", "/delegation_token/tokens"] {
        assert!(acl_after_creator_entry(secret_path).is_empty(), "{secret_path}");
    }
    // A topic that happens to be named `users` is not a secret.
    assert_eq!(acl_after_creator_entry("/config/topics/users"), Acl::read_only());
}

#[test]
fn kafkas_secrets_stay_private_whatever_defaults_the_program_sets() {
    use zk_blocking::{Acl, Builder, Wait};
    let is_secret_readable = |configure: fn(Builder) -> Builder| {
        let server = zk_testing::TestServer::start().unwrap();
        let connection = toml(&format!("servers = '{}'\nauth = 'digest:kafka:pw'", server.connect_string()));
        let settings = connection.or(parse_properties("zookeeper.set.acl=true").unwrap());
        let client = configure(zk_blocking::builder_from_settings(&settings).unwrap()).connect().wait().unwrap();
        client.create("/config/users/a", b"").parents().wait().unwrap();
        let stranger = zk_blocking::connect(&server.connect_string()).unwrap();
        stranger.get_data("/config/users/a").wait().is_ok()
    };

    assert!(!is_secret_readable(|builder| builder.acl_rule(|path| (path == "/services").then(Acl::open))));
    assert!(!is_secret_readable(|builder| builder.default_acl(&Acl::open())));
    assert!(!is_secret_readable(|builder| builder.acl_rule(|_| Some(Acl::open()))));
    assert!(!is_secret_readable(|builder| builder.default_acl(&Acl::open()).acl_rule(|_| None)));
}

#[test]
fn kafkas_secrets_stay_private_if_the_chroot_is_a_part_of_their_path() {
    use zk_blocking::Wait;
    let server = zk_testing::TestServer::start().unwrap();
    let stranger = zk_blocking::connect(&server.connect_string()).unwrap();
    stranger.create("/config", b"").wait().unwrap();
    let connection = toml(&format!("servers = '{}/config'\nauth = 'digest:kafka:pw'", server.connect_string()));
    let client = crate::support::connect(&connection.or(parse_properties("zookeeper.set.acl=true").unwrap())).unwrap();

    client.multi().create("/users", b"").create("/topics", b"").wait().unwrap();

    assert_eq!(["/config/users", "/config/topics"].map(|path| stranger.get_data(path).wait().is_ok()), [false, true]);
}

#[test]
fn a_file_that_is_not_in_one_known_encoding_is_refused_with_its_line() {
    let utf_16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let (first, second) = ("zookeeper.session.timeout.ms=9000\r\n", "zookeeper.set.acl=true\r\n");
    let marked = format!("\u{feff}{first}");

    for (contents, parts) in [
        ([utf_16(&marked), second.into()].concat(), ["line 2", "not in UTF-16"]),
        ([utf_16("\u{feff}# A comment."), second.into()].concat(), ["line 1", "not in UTF-16"]),
        ([utf_16(&marked), second.trim_end().into(), b"\n".into()].concat(), ["line 2", "save the file as UTF-8"]),
        ([first.into(), utf_16(second)].concat(), ["line 2", "save the file as UTF-8"]),
        (
            [marked.as_bytes(), b"zookeeper.ssl.keyStore.password=gr\xf6\xdfe"].concat(),
            ["line 2", "save the file as UTF-8"],
        ),
        (utf_16(first), ["line 1", "byte-order mark"]),
    ] {
        assert_error_contains(Settings::from_properties(&contents), &parts);
    }
}

#[test]
fn what_the_client_does_not_use_may_have_any_bytes() {
    let own = "zookeeper.connect=zk1:2181\n";
    let utf_16 = Vec::from_iter(format!("\u{feff}größe=1\n配置\n{own}").encode_utf16().flat_map(u16::to_le_bytes));

    for contents in [
        format!("größe=1\n配置.名前=値\n{own}").into_bytes(),
        [b"gr\xf6\xdfe=1\n", own.as_bytes()].concat(),
        [b"\xef\xbb\xbf# caf\xe9\ncaf\xe9=caf\xe9\n", own.as_bytes()].concat(),
        utf_16,
    ] {
        assert_eq!(Settings::from_properties(&contents), parse_properties(own), "{contents:?}");
    }
}

#[test]
fn a_key_of_the_client_with_a_character_beyond_ascii_is_refused() {
    for line in [
        "\u{feff}zookeeper.connect=a",
        "zookeeper.connect\u{a0}=a",
        "zookeeper.set.acl\u{a0}true",
        "\u{200b}jute.maxbuffer=1",
        // With two Cyrillic letters.
        "z\u{43e}\u{43e}keeper.client.secure=true",
    ] {
        let contents = format!("zookeeper.session.timeout.ms=9000\n{line}");

        assert_error_contains(Settings::from_properties(contents.as_bytes()), &["line 2: ", "not ASCII"]);
    }
}
