//! Settings from TOML and JSON, how sources combine, and their effect on the client.

use std::{assert_matches, time::Duration};

use zk_blocking::{Acl, AuthInfo, State, Wait, acl::Perms};
use zk_settings::{MAX_FILE_BYTES, Password, Sasl, Settings};
use zk_testing::TestServer;

use crate::support::{Directory, assert_error_contains, connect, encoding_variants, toml};

const EXAMPLE: &str = r#"servers = "zk1:2281,zk2:2281/app"
session_timeout = "20s"
auth = "digest:bob:secret"
[limits]
send_frame_bytes = "4MiB"
[tls]
key_store = "bob.p12"
key_store_password = { file = "password" }
"#;

#[test]
fn settings_apply_to_the_client() {
    let server = TestServer::builder().sasl_user("bob", "a:b").start().unwrap();
    let settings = toml(&format!(
        r#"
        servers = ["{}"]
        session_timeout = "7s"
        sasl = "digest-md5:bob:a:b"
        auth = ["digest:ann:secret"]
        default_acl = ["sasl:bob:cdrwa", "world:anyone:r"]
        limits.send_frame_bytes = "1k"
        "#,
        server.connect_string()
    ));

    let client = connect(&settings).unwrap();

    assert_matches!(client.state(), State::Connected { timeout, .. } if timeout == Duration::from_secs(7));
    client.create("/a", b"").wait().unwrap();
    assert_eq!(client.get_acl("/a").wait().unwrap().0, [Acl::sasl(Perms::ALL, "bob"), Acl::anyone(Perms::READ)]);
    let ids = format!("{:?}", client.who_am_i().wait().unwrap());
    assert!(ids.contains("bob") && ids.contains("ann"), "{ids}");
    // With its header, this request exceeds `send_frame_bytes`.
    assert!(client.create("/b", vec![0; 1024]).wait().is_err());
}

#[test]
fn a_request_has_the_timeout_of_the_settings() {
    let server = TestServer::start().unwrap();
    let client = connect(&toml(&format!("servers = '{}'\nrequest_timeout = '20ms'", server.connect_string()))).unwrap();

    server.pause();

    let error = client.get_data("/").wait().unwrap_err();
    assert_matches!(error.kind(), zk_blocking::ErrorKind::TimedOut { .. }, "{error}");
}

#[test]
fn times_and_sizes_have_units() {
    for (text, ms) in [("10s", 10_000), ("500ms", 500), ("1.5s", 1_500), ("1m 30s", 90_000), (" 2 min ", 120_000)] {
        assert_eq!(toml(&format!("give_up_after = '{text}'")).give_up_after, Some(Duration::from_millis(ms)), "{text}");
    }
    for (text, bytes) in [("1000", 1000), ("'10k'", 10_240), ("'4 MiB'", 4 << 20), ("'1gb'", 1 << 30)] {
        assert_eq!(toml(&format!("limits.backlog_bytes = {text}")).limits.build().backlog_bytes, bytes, "{text}");
    }
}

#[test]
fn late_write_wait_is_inherited_from_lower_settings() {
    let layered = toml("").or(toml("late_write_wait = '22s'"));
    assert_eq!(layered.late_write_wait, Some(Duration::from_secs(22)));
}

#[test]
fn the_reply_size_limit_grows_with_the_request_size_limit() {
    assert_eq!(toml("limits.send_frame_bytes = '100M'").limits.build().receive_frame_bytes, 100 << 20);
}

#[test]
fn an_error_names_the_problem_and_its_line() {
    for (line, message) in [
        ("sesion_timeout = '1s'", "unknown key `sesion_timeout`"),
        ("tls.keystore = 'a'", "unknown key `keystore`"),
        ("limits.watch = 1", "unknown key `watch`"),
        ("kerberos.realm = 'A'", "unknown key `realm`"),
        (r#""\u001b[2J" = 1"#, r"unknown key `\u{1b}[2J`"),
        ("session_timeout = 30000", "a time with a unit"),
        ("session_timeout = '0s'", "greater than zero"),
        // A capital `M` means months.
        ("session_timeout = '5M'", "write m for minutes"),
        ("session_timeout = '25days'", "limit of 24 days"),
        ("limits.send_frame_bytes = '2G'", "less than 2 GiB"),
        ("limits.send_frame_bytes = '1i'", "a number of bytes"),
        ("limits.send_frame_bytes = '15e-1'", "a number of bytes"),
        ("session_timeout = '18446744073709551615s 1000ms'", "too long"),
        ("limits.watches = -1", "above zero"),
        ("read_only = 'yes'", "true or false"),
        ("tls = true", "a table"),
        ("tls.key_password = 1234", "in quotes"),
        ("auth = 'bob'", "SCHEME:SECRET"),
        ("sasl = 'plain:a:b'", "digest-md5:USER:PASSWORD"),
        // An empty ACL is invalid. Only the line number is checked here, not the wording.
        ("default_acl = []", ""),
        ("servers = 'zk1:port'", "port"),
        ("servers = zk1", "quoted"),
    ] {
        assert_error_contains(
            Settings::from_toml(format!("# A comment.\n{line}\n").as_bytes()),
            &["line 2: ", message],
        );
    }
}

#[test]
fn other_formats_give_the_same_settings() {
    let json = serde_json::json!({
        "servers": ["zk1:2281", "zk2:2281/app"], "session_timeout": "20s", "auth": ["digest:bob:secret"],
        "sasl": null, "limits": { "send_frame_bytes": 4 << 20 },
        "tls": { "key_store": "bob.p12", "key_store_password": { "file": "password" } },
    });

    assert_eq!(serde_json::from_value::<Settings>(json).unwrap(), toml(EXAMPLE));
    assert!(serde_json::from_str::<Settings>(r#"{"server": "a"}"#).unwrap_err().to_string().contains("`server`"));
}

#[test]
fn encoding_and_line_endings_do_not_matter() {
    for contents in encoding_variants(EXAMPLE) {
        assert_eq!(Settings::from_toml(&contents), Ok(toml(EXAMPLE)), "{contents:?}");
    }
    assert_error_contains(Settings::from_toml(b"\njaas = 'caf\xe9'"), &["line 2", "save the file as UTF-8"]);
    assert_error_contains(Settings::from_toml(b"# caf\xe9"), &["line 1", "save the file as UTF-8"]);
    // These are the first bytes of a JKS key store, as if the user had named the wrong file.
    assert_error_contains(Settings::from_toml(b"\xfe\xed\xfe\xed\0\0\0\x02"), &["neither UTF-8 nor UTF-16"]);
}

#[test]
fn a_file_has_a_size_limit() {
    let directory = Directory::new("limit");
    let setting = "servers = 'a'";
    let largest = format!("{setting}{}", "#".repeat(MAX_FILE_BYTES - setting.len()));
    let larger = format!("{largest}#");

    assert_eq!(Settings::from_file(directory.write("a.toml", largest)), Ok(toml(setting)));
    assert_error_contains(Settings::from_file(directory.write("b.toml", larger)), &["b.toml: ", "1048576 bytes"]);
    assert_error_contains(Settings::from_file(directory.path.join("c.toml")), &["c.toml: cannot read it"]);
}

#[test]
fn deep_nesting_is_an_error_and_not_a_stack_overflow() {
    assert_error_contains(Settings::from_toml(format!("auth = {}", "[".repeat(100_000)).as_bytes()), &["line 1"]);
}

#[test]
fn a_final_line_break_is_not_part_of_a_secret() {
    for (key, secret) in [("auth", "digest:a:b"), ("sasl", "digest-md5:a:b"), ("tls.key_password", "b")] {
        let ending_with = |end: &str| toml(&format!("{key} = \"{secret}{end}\""));
        for end in [r"\n", r"\r\n", r"\n\n"] {
            assert_eq!(ending_with(end), ending_with(""), "{key}");
        }
    }
}

#[test]
fn higher_settings_replace_lower_ones_and_their_alternatives() {
    let lower = toml(
        "servers = 'a'\nclose_timeout = '1s'\nauth = 'ip:1'\njaas = 'jaas.conf'
         tls = { enabled = false, trust_store = 'ca.jks', cert = 'a.pem', key = 'a.key', key_store_password = 'p' }",
    );
    let higher = toml("servers = 'b'\nauth = 'ip:2'\nsasl = 'kerberos'\ntls = { ca = 'ca.pem', key_store = 'b.p12' }");

    // `sasl` replaces `jaas`, `ca` replaces `trust_store`, and `key_store` replaces `cert` and
    // `key`.
    let both = higher.or(lower);

    assert_eq!(both.servers, "b".parse().ok());
    assert_eq!(both.close_timeout, Some(Duration::from_secs(1)));
    assert_eq!(both.auth, [AuthInfo::new("ip", b"2")]);
    assert_matches!(both, Settings { sasl: Some(Sasl::Kerberos(_)), jaas: None, .. });
    // Setting `ca` or `key_store` implies TLS, so `higher` also overrides `enabled = false`.
    assert_eq!(
        both.tls,
        toml("tls = { enabled = true, ca = 'ca.pem', key_store = 'b.p12', key_store_password = 'p' }").tls
    );
}

#[test]
fn the_java_files_fill_in_what_is_not_set() {
    let directory = Directory::new("java");
    let properties = "zookeeper.connect=a\nzookeeper.session.timeout.ms=18000\nzookeeper.sasl.clientconfig=Other
        zookeeper.ssl.keyStore.location=a.jks\nzookeeper.ssl.keyStore.password=old";
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let mut settings = toml("servers = 'b'\ntls = { enabled = true, key_store_password = 'new' }");
    settings.client_config = Some(directory.write("client.properties", properties));
    // The properties name the JAAS section `Other`, so they are an error until there is a JAAS
    // file.
    assert_error_contains(settings.clone().resolve(), &["zookeeper.sasl.clientconfig", "no jaas.conf"]);
    settings.jaas = Some(directory.write("jaas.conf", format!("Other {{ {module} username=bob password=secret; }};")));

    let resolved = settings.clone().resolve().unwrap();

    assert_eq!(resolved.servers, "b".parse().ok());
    assert_eq!(resolved.session_timeout, Some(Duration::from_secs(18)));
    assert_eq!(resolved.sasl, "digest-md5:bob:secret".parse().ok());
    assert_eq!(resolved.tls.key_store, Some("a.jks".into()));
    assert_eq!(resolved.tls.key_store_password, Some(Password::Text("new".into())));
    assert_eq!(resolved.clone().resolve(), Ok(resolved));
}

#[test]
fn builder_fails_for_incomplete_or_conflicting_settings() {
    for (text, message) in [
        ("", "ZK_SERVERS"),
        ("servers = 'a'\nsasl = 'kerberos'\njaas = 'a'", "not both"),
        ("servers = 'a'\ntls.cert = 'a'", "needs its key"),
        ("servers = 'a'\ntls.key = 'a'", "needs its certificate"),
        ("servers = 'a'\ntls = { cert = 'a', key = 'a', key_store = 'a' }", "not both"),
        ("servers = 'a'\ntls = { cert = 'a', key = 'a', key_alias = 'a' }", "key_alias needs a key store"),
        ("servers = 'a'\ntls = { name = 'a', dangerous_without_name_check = true }", "tls.name or tls.dangerous"),
    ] {
        assert_error_contains(toml(text).builder(), &[message]);
    }
}
