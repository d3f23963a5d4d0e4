//! Secrets do not leak: the tests give a secret to every input that takes one, let everything fail
//! that can, and search everything that a program could print or trace.
//!
//! Each test collects debug output and error messages in a [`Printed`], and searches that for
//! pieces of the secret: as text, as a list of bytes, and in hexadecimal.
#![cfg(unix)]

use std::{
    fmt::Debug,
    sync::{Arc, Mutex, Once},
    time::Duration,
};

use bytes::Bytes;
use smol::block_on;
use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};
use zk_proto::{
    AuthInfo, ConnectString, Server, Servers, SessionId, SessionTicket, Zxid,
    acl::{Perms, digest_id},
    client::{Builder, Client, OnExpiry},
    code::AddWatchMode,
    recipes::Lock,
    record::Acl,
    sasl::{DigestMd5, Factory},
    tls::{KeyStore, Tls},
    wire::Secret,
};
use zk_settings::{Sasl, Settings, SettingsError};
use zk_testing::{Authority, TestServer};

use crate::embedding::smol_io::OnSmol;
use crate::secret_search::Printed;

const SECRET: &str = "swordfish-and-chips";

/// Replaces the placeholder `@` in a settings text.
fn insert_secret(template: &str) -> String {
    template.replace('@', SECRET)
}

/// Everything that any of the tests has traced.
static TRACED: Mutex<Printed> = Mutex::new(Printed { text: String::new() });

/// Adds the fields of all spans and events to [`TRACED`].
struct TraceCollector;

impl Subscriber for TraceCollector {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut TraceCollector);
    }

    fn new_span(&self, span: &span::Attributes<'_>) -> span::Id {
        span.record(&mut TraceCollector);
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, values: &span::Record<'_>) {
        values.record(&mut TraceCollector);
    }

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

impl Visit for TraceCollector {
    fn record_debug(&mut self, _: &Field, value: &dyn Debug) {
        TRACED.lock().unwrap().add_debug(value);
    }
}

fn collect_traces() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing::subscriber::set_global_default(TraceCollector).unwrap());
}

/// Asserts that neither the printed nor the traced text shows the secret.
#[track_caller]
fn assert_hidden(printed: &Printed, secret: &[u8]) {
    printed.assert_no_leak_of(secret);
    let traced = TRACED.lock().unwrap();
    // An empty trace would pass trivially. Every caller has connected, so the trace must show that.
    assert!(traced.text.contains("connect"), "nothing was traced: {}", traced.text);
    traced.assert_no_leak_of(secret);
}

/// Returns a builder whose client does not replace an expired session, so that its calls then fail.
fn builder(servers: &str) -> Builder<OnSmol> {
    collect_traces();
    let builder = Builder::new(servers).unwrap().with_runtime(OnSmol).on_expiry(OnExpiry::End);
    builder.connect_timeout(Duration::from_secs(60))
}

/// Prints a builder that cannot connect, and the error of its attempt.
fn print_failed_connect(printed: &mut Printed, builder: Builder<OnSmol>) {
    printed.add_debug(&builder);
    printed.add_expected_error(block_on(builder.fail_fast().connect()));
}

/// Makes every kind of call fail, the last one because the session has ended.
async fn print_failed_calls(printed: &mut Printed, server: &TestServer, client: &Client) {
    // A missing node, an invalid path, an existing node, an empty ACL, too much data, a failed
    // transaction, and a timeout.
    printed.add_expected_error(client.get_data("/none").await);
    printed.add_expected_error(client.get_data("none").await);
    printed.add_expected_error(client.create("/zookeeper", b"").await);
    printed.add_expected_error(client.create("/node", b"").acl(&[]).await);
    printed.add_expected_error(client.create("/node", vec![0; 2 << 20]).await);
    printed.add_expected_error(client.multi().check("/none", 1).await);
    printed.add_expected_error(client.get_data("/").timeout(Duration::ZERO).await);
    let (_, watcher) = client.exists("/node").watch().await.unwrap();
    printed.add_debug(&(client, client.state(), client.metrics(), client.session_ticket(), &watcher));

    server.cut_connections();
    client.connected().await.unwrap();
    server.expire_sessions();
    printed.add_expected_error(watcher.changed().await);
    printed.add_expected_error(client.get_data("/").await);
    printed.add_debug(&client);
}

#[test]
fn auth_credentials_do_not_leak() {
    let server = TestServer::start().unwrap();
    let mut printed = Printed::default();
    let known = AuthInfo::digest("bob", SECRET);
    let unknown = AuthInfo::new("unheard-of", SECRET.as_bytes());
    printed.add_debug(&(&known, &unknown));
    print_failed_connect(&mut printed, builder(&server.connect_string()).auth(unknown.clone()));

    block_on(async {
        let client = builder(&server.connect_string()).auth(known).connect().await.unwrap();
        print_failed_calls(&mut printed, &server, &client).await;
        let client = builder(&server.connect_string()).connect().await.unwrap();
        printed.add_expected_error(client.add_auth(unknown).await);
    });

    assert_hidden(&printed, SECRET.as_bytes());
}

#[test]
fn a_sasl_password_does_not_leak() {
    let mut printed = Printed::default();
    let login = Arc::new(DigestMd5::new("bob", SECRET));
    let without_sasl = TestServer::builder();
    let with_other_password = TestServer::builder().sasl_user("bob", "another password");
    for refusing in [without_sasl, with_other_password] {
        let server = refusing.start().unwrap();
        print_failed_connect(&mut printed, builder(&server.connect_string()).sasl(login.clone()));
    }
    let server = TestServer::builder().sasl_user("bob", SECRET).start().unwrap();
    block_on(async {
        let client = builder(&server.connect_string()).sasl(login.clone()).connect().await.unwrap();
        print_failed_calls(&mut printed, &server, &client).await;
    });
    drop(server);

    // Drive the mechanism directly with bad server tokens: an empty, a binary and a truncated
    // challenge, an unsupported `qop`, and a wrong and a missing server proof.
    let challenge = "realm=\"zk-sasl-md5\",nonce=\"0123456789\",charset=utf-8,algorithm=md5-sess,qop=\"auth\"";
    for server_tokens in [
        vec![""],
        vec!["\0\0"],
        vec![&challenge[..40]],
        vec![&challenge.replace("auth", "auth-conf")],
        vec![challenge, "rspauth=00000000000000000000000000000000"],
        vec![challenge, "no proof"],
    ] {
        let mut mechanism = login.start(&"zk1:2181".parse::<Server>().unwrap(), [7; 16]);
        printed.add_debug(&mechanism.step(None));
        let steps = server_tokens.iter().map(|token| mechanism.step(Some(Bytes::copy_from_slice(token.as_bytes()))));
        let steps: Vec<_> = steps.collect();
        assert!(format!("{steps:?}").contains("Fail"), "{server_tokens:?}: {steps:?}");
        printed.add_debug(&steps);
    }
    assert_hidden(&printed, SECRET.as_bytes());
}

#[test]
fn a_session_password_does_not_leak() {
    let server = TestServer::start().unwrap();
    let mut printed = Printed::default();
    let password = block_on(async {
        let client = builder(&server.connect_string()).connect().await.unwrap();
        let credentials = client.detach().unwrap();
        printed.add_debug(&credentials);
        let resumed = builder(&server.connect_string()).resume(credentials.clone()).connect().await.unwrap();
        assert_eq!(resumed.session(), Some(credentials.session));
        print_failed_calls(&mut printed, &server, &resumed).await;
        credentials.password
    });
    // The server has no such session, so resuming it fails.
    let credentials = SessionTicket {
        session: SessionId(7),
        password: Secret::from(SECRET),
        timeout: Duration::from_secs(4),
        last_zxid: Zxid(0),
    };
    print_failed_connect(&mut printed, builder(&server.connect_string()).resume(credentials));

    assert_hidden(&printed, SECRET.as_bytes());
    assert_hidden(&printed, password.as_bytes());
}

#[test]
fn credentials_in_json_do_not_leak() {
    let mut printed = Printed::default();
    for text in [
        format!("\"digest:bob:{SECRET}\""),
        format!("[\"{SECRET}\"]"),
        format!("{{\"scheme\": \"digest\", \"{SECRET}\": 1}}"),
        format!("{{\"scheme\": \"digest\", \"secret\": [\"{SECRET}\"]}}"),
        format!("{{\"scheme\": \"digest\", \"secret\": \"{SECRET}"),
    ] {
        printed.add_expected_error(serde_json::from_str::<AuthInfo>(&text));
    }
    printed.add_debug(&serde_json::from_str::<AuthInfo>(&format!("{{\"scheme\": \"x\", \"secret\": \"{SECRET}\"}}")));

    printed.assert_no_leak_of(SECRET.as_bytes());
}

#[test]
fn a_password_in_a_connect_string_does_not_leak() {
    let mut printed = Printed::default();
    for servers in ["{}@zk1", "bob:{}@zk1:2181/app", "zookeeper://bob:{}@zk1:2181,zk2:2181", "zk2,bob:{}@zk1:port"] {
        let servers = servers.replace("{}", SECRET);
        printed.add_expected_error(Builder::new(&servers));
        printed.add_expected_error(Builder::new(&servers).map_err(zk_proto::client::Error::from));
        printed.add_expected_error(serde_json::from_value::<ConnectString>(servers.into()));
    }

    printed.assert_no_leak_of(SECRET.as_bytes());
}

#[test]
fn a_private_key_does_not_leak() {
    struct Case<'a> {
        server: &'a TestServer,
        trusted: &'a Authority,
        presented: &'a zk_testing::Identity,
    }
    let authority = Authority::new("an authority");
    let identity = authority.issue(["localhost", "127.0.0.1"]);
    let client_identity = authority.issue(["a client"]);
    let trusting = |authority: &Authority| Tls::builder().roots(authority.pem());
    let mut printed = Printed::default();
    let plain = TestServer::start().unwrap();
    let secure = TestServer::builder().mutual_tls(&identity, &authority.pem()).start().unwrap();

    // Three failures: a server without TLS, an untrusted server, and a client certificate that does
    // not match the key.
    for Case { server, trusted, presented } in [
        Case { server: &plain, trusted: &authority, presented: &client_identity },
        Case { server: &secure, trusted: &Authority::new("another"), presented: &client_identity },
        Case { server: &secure, trusted: &authority, presented: &Authority::new("another").issue(["a client"]) },
    ] {
        let options = trusting(trusted).identity(&presented.certificates, &client_identity.key);
        printed.add_debug(&options);
        match options.build() {
            Ok(tls) => print_failed_connect(&mut printed, builder(&server.connect_string()).tls(tls)),
            Err(error) => printed.add_error(&error),
        }
    }
    let tls = trusting(&authority).identity(&client_identity.certificates, &client_identity.key).build().unwrap();
    block_on(async {
        let client = builder(&secure.connect_string()).tls(tls).connect().await.unwrap();
        print_failed_calls(&mut printed, &secure, &client).await;
    });

    // The Base64 text of the key, without its BEGIN and END lines.
    let key: String = client_identity.key.lines().filter(|line| !line.starts_with('-')).collect();
    assert_hidden(&printed, key.as_bytes());
}

#[test]
fn a_key_store_password_does_not_leak() {
    // `SECRET` is the password of these files.
    let file = crate::tls::support::fixture_path;
    let trusting = || Tls::builder().roots_file(file("root.pem"));
    let wrong = format!("{SECRET}!");
    let mut printed = Printed::default();

    for name in ["keytool.jks", "keytool-sha512.p12", "pkcs8-md5-des.key", "traditional-aes256.key", "missing"] {
        let store = || KeyStore::file(file(name));
        for options in [
            trusting().identity_store(store().password(&wrong)),
            trusting().identity_store(store().password(SECRET)).key_password(&wrong),
            // The password is given by mistake as the name of its file.
            trusting().identity_store(store().password_file(SECRET)),
            trusting().roots_store(store().password(&wrong)),
            trusting().identity_files(file("client.pem"), file(name)).key_password(&wrong),
        ] {
            printed.add_debug(&options);
            printed.add_expected_error(options.build());
        }
    }

    printed.assert_no_leak_of(SECRET.as_bytes());
}

#[test]
fn a_key_store_that_cannot_be_reloaded_is_traced_and_counted_without_its_password() {
    let file = crate::tls::support::fixture_path;
    let password_file = format!("{}/secrets-password-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&password_file, SECRET).unwrap();
    let authority = Authority::new("an authority");
    let client_roots = std::fs::read_to_string(file("root.pem")).unwrap();
    let server =
        TestServer::builder().mutual_tls(&authority.issue(["localhost", "127.0.0.1"]), &client_roots).start().unwrap();
    let store = KeyStore::file(file("keytool.jks")).password_file(&password_file);
    let tls = Tls::builder().roots(authority.pem()).identity_store(store).build().unwrap();

    // The client reloads changed TLS files when it connects. That fails with the new, wrong
    // password, so the client still uses the key that `build` has loaded.
    std::fs::write(&password_file, format!("new-{SECRET}")).unwrap();
    let client = block_on(builder(&server.connect_string()).tls(tls).connect()).unwrap();
    std::fs::remove_file(&password_file).unwrap();

    assert_eq!(client.metrics().tls_reload_failures, 1);
    let traced = TRACED.lock().unwrap().text.clone();
    assert!(traced.contains("could not reload the TLS files") && traced.contains("wrong password for"), "{traced}");
    let mut printed = Printed::default();
    printed.add_debug(&client);
    assert_hidden(&printed, SECRET.as_bytes());
}

#[test]
fn the_options_of_a_url_do_not_leak_from_a_connect_string() {
    let mut printed = Printed::default();
    let templates = [
        "a:2181/;password=@",
        "a:2181/app?user=bob&password=@",
        "a:2181;password=@",
        "a:2181/;store=file:///x;password=@",
        "a:2181/;password=@,b:2181",
        "jdbc:hive2://a:2181,b:2181/;password=@",
    ];

    for text in templates.map(insert_secret).into_iter().chain([format!("a:2181?password=x@{SECRET}")]) {
        printed.add_debug(&text.parse::<ConnectString>());
        printed.add_expected_error(text.parse::<Servers>());
        printed.add_expected_error(text.parse::<Server>());
    }

    printed.assert_no_leak_of(SECRET.as_bytes());
}

#[test]
fn the_options_in_a_chroot_do_not_leak_from_errors_or_logged_paths() {
    let server = TestServer::start().unwrap();
    let builder = builder(&(server.connect_string() + &insert_secret("/jdbc;password=@")));
    let mut printed = Printed::default();

    block_on(async {
        let client = builder.watcher_queue(2).connect().await.unwrap();
        printed.add_expected_error(client.create("/a", b"").await);
        client.create("/", b"").await.unwrap();
        let _unread = client.add_watch("/busy", AddWatchMode::Persistent).await.unwrap();
        for _ in 0..3 {
            client.create("/busy", b"").await.unwrap();
            client.delete("/busy").await.unwrap();
        }
        let lock = Lock::new(&client, "/lock").unwrap();
        let guard = lock.acquire().await.unwrap();
        printed.add_debug(&(&client, &lock, &guard));
        client.create("/denied", b"").acl(&Acl::read_only()).await.unwrap();
        printed.add_expected_error(Lock::new(&client, "/denied").unwrap().acquire().await);
    });

    assert_hidden(&printed, SECRET.as_bytes());
    let traced = TRACED.lock().unwrap().text.clone();
    for node in ["busy", "lock", "denied"] {
        assert!(traced.contains(&format!("/jdbc;…/{node}")), "{node}");
    }
}

impl Printed {
    /// Prints the settings or their error, and the result of making a builder from them.
    fn add_settings(&mut self, settings: Result<Settings, SettingsError>) {
        let mut defaults = Settings::default();
        defaults.servers = "zk1".parse().ok();
        self.add_debug(&settings);
        match settings.and_then(|settings| settings.or(defaults).builder()) {
            Ok(builder) => self.add_debug(&builder),
            Err(error) => self.add_error(&error),
        }
    }
}

/// Returns every variant of `text` that lacks one character, to provoke syntax errors, and then
/// `text` itself. The secret replaces `@` afterwards, so the secret is never damaged.
fn with_each_char_removed(text: &str) -> impl Iterator<Item = String> {
    let without = |(at, _)| [&text[..at], &text[at + 1..]].concat();
    text.char_indices().map(without).chain([text.into()]).map(|text| insert_secret(&text))
}

#[test]
fn secrets_in_toml_and_json_settings_do_not_leak() {
    let mut printed = Printed::default();
    let text =
        "auth = 'digest:bob:@'\nsasl = 'digest-md5:bob:@'\ntls = { key_password = '@', key_store_password.file = '@' }";
    for text in with_each_char_removed(text) {
        printed.add_debug(&Settings::from_toml(text.as_bytes()));
    }
    for key in ["auth", "sasl", "tls", "limits", "session_timeout", "read_only", "default_acl", "tls.key_password"] {
        for value in ["'@'", "['@']", "[['@']]", "@", "{ a = '@' }", "\"@\\q\""] {
            printed.add_settings(Settings::from_toml(insert_secret(&format!("{key} = {value}")).as_bytes()));
        }
        printed.add_debug(&serde_json::from_str::<Settings>(&format!("{{\"{key}\": \"{SECRET}\"}}")));
    }

    printed.assert_no_leak_of(SECRET.as_bytes());
}

#[test]
fn secrets_in_java_properties_do_not_leak() {
    let mut printed = Printed::default();
    for text in
        with_each_char_removed("zookeeper.ssl.keyStore.password=@\nzookeeper.ssl.truststore.password=a\\\n@\\u0041")
    {
        printed.add_settings(Settings::from_properties(text.as_bytes()));
    }
    // Each separator makes the password a part of the location, which an error might quote.
    for separator in [" ", " -D", " \\\n"] {
        let text = format!("zookeeper.ssl.trustStore.location=a{separator}zookeeper.ssl.trustStore.password={SECRET}");
        printed.add_settings(Settings::from_properties(format!("zookeeper.client.secure=true\n{text}").as_bytes()));
    }
    for key in
        ["client.secure", "ssl.keyStore.type", "ssl.key.password", "request.timeout", "ssl.keyStore.passwordPath"]
    {
        printed.add_settings(Settings::from_properties(format!("zookeeper.{key}={SECRET}").as_bytes()));
    }

    printed.assert_no_leak_of(SECRET.as_bytes());
}

#[test]
fn secrets_in_jaas_files_do_not_leak() {
    let mut printed = Printed::default();
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    for password in ["\"@\"", "@", "'@'", "\"${@}\"", "a @", "a;@", "\"a\"@\"\""] {
        for text in with_each_char_removed(&format!("Client {{ {module} username=bob\npassword={password}; }};")) {
            printed.add_debug(&Sasl::from_jaas(text.as_bytes(), "Client"));
        }
    }

    printed.assert_no_leak_of(SECRET.as_bytes());
}

#[test]
fn secrets_in_environment_variables_do_not_leak() {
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
        printed.add_settings(Settings::from_variables(|asked| (asked == name).then(|| insert_secret(value).into())));
    }

    printed.assert_no_leak_of(SECRET.as_bytes());
}

#[test]
fn the_password_hash_in_a_default_acl_does_not_leak() {
    let id = digest_id("bob", SECRET);
    let (_, hash) = id.split_once(':').unwrap();
    let mut printed = Printed::default();

    printed.add_debug(&builder("zk1").default_acl(&[Acl::digest(Perms::ALL, &id)]));

    assert!(printed.text.contains("DefaultAcl"), "{}", printed.text);
    printed.assert_no_leak_of(hash.as_bytes());
}
