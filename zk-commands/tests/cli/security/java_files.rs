//! The Java client's files, key stores and encrypted keys.

use crate::prelude::*;

/// The start of a JAAS entry for DIGEST-MD5.
pub(super) const DIGEST_LOGIN_MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

pub(super) fn run_with_env(zk: &Zk, line: &str, variables: &[(&str, &str)]) -> Outcome {
    let words: Vec<_> = line.split_whitespace().collect();
    Outcome::of(zk.command(&words).envs(variables.iter().copied()).output().unwrap())
}

/// Encrypts `pem` with an `openssl` command and the password `hunter2`. Returns the file's path.
fn write_encrypted_file(name: &str, pem: &str, command: &str) -> String {
    let input = temp_file(&format!("{name}.plain"), pem.as_bytes());
    let mut openssl = Command::new("openssl");
    let output = openssl.args(command.split(' ')).args(["-in", &input, "-passout", "pass:hunter2"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    temp_file(name, &output.stdout)
}

#[test]
fn options_override_variables_which_override_properties() {
    let server = TestServer::builder().sasl_user("bob", "hunter2").sasl_user("ann", "hunter3").start().unwrap();
    // Bob's login is in the JAAS section `Other`, which the property `clientconfig` selects.
    let jaas =
        temp_file("bob.jaas", format!("Other {{ {DIGEST_LOGIN_MODULE} username=bob password=hunter2; }};").as_bytes());
    let properties = format!(
        "zookeeper.connect={}\nzookeeper.sasl.clientconfig=Other\njute.maxbuffer=200\nzookeeper.set.acl=true",
        server.connect_string()
    );
    let config = temp_file("kafka.properties", properties.as_bytes());

    // With an empty `ZK_SERVERS`, the servers come from `zookeeper.connect`.
    let zk = Zk::on("");
    let config_and_jaas = format!("--client-config {config} --jaas {jaas}");
    let ann_variables = [("ZK_SASL", "digest-md5:ann:hunter3"), ("ZK_CLIENT_CONFIG", &config)];
    let whoami =
        |options: &str, variables: &[(&str, &str)]| run_with_env(&zk, &format!("{options} whoami"), variables).ok();

    // `--jaas` (bob) overrides `ZK_SASL` (ann). Without the option, the variables apply.
    assert!(whoami(&config_and_jaas, &ann_variables).contains("sasl: bob\n"));
    assert!(whoami("", &ann_variables).contains("sasl: ann\n"));
    assert!(whoami("", &[("ZK_JAAS", &jaas), ("ZK_CLIENT_CONFIG", &config)]).contains("sasl: bob\n"));
    assert!(whoami(&config_and_jaas, &[("ZK_SASL", "invalid")]).contains("sasl: bob\n"));
    assert!(zk.run_with_stdin(&format!("{config_and_jaas} shell"), "whoami\n").ok().contains("sasl: bob\n"));

    // `jute.maxbuffer` applies, unless `--max-size` overrides it.
    let create = format!("create /a {}", "x".repeat(300));
    zk.run(&format!("{config_and_jaas} {create}")).fails(exit::ERROR, &["the limit is"]);
    zk.ok(&format!("{config_and_jaas} --max-size 1k {create}"));
    // This ACL comes from `zookeeper.set.acl=true`.
    assert_eq!(zk.ok(&format!("{config_and_jaas} acl get /a")), "sasl:bob:cdrwa\nworld:anyone:r\n");

    // `ZK_SERVERS` overrides the file of another variable, but must agree with that of an option.
    let elsewhere = Zk::without_server();
    run_with_env(&elsewhere, "--timeout 100ms ls", &ann_variables).fails(exit::CONNECTION, &[]);
    elsewhere.run(&format!("{config_and_jaas} ls")).fails(exit::USAGE, &["ZK_SERVERS differs"]);
    Zk::on(format!("{}/app", server.connect_string()))
        .run(&format!("{config_and_jaas} ls"))
        .fails(exit::USAGE, &["-s"]);
    elsewhere.ok(&format!("{config_and_jaas} -s {} ls", server.connect_string()));
    Zk::on(format!("{}/", server.connect_string())).ok(&format!("{config_and_jaas} ls"));
}

/// `zk` must never dial its default address here, where a real server may listen. So each command
/// fails earlier, at a missing `--tls-ca` file. A run with the test's own listener proves that first.
#[test]
fn neither_a_file_without_servers_nor_an_empty_variable_selects_the_default_address() {
    // This option ends `zk` before it connects, even if it had chosen the default address.
    const STOP: &str = "--tls-ca /no/such/authority.pem";
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let own = listener.local_addr().unwrap();
    let server = TestServer::start().unwrap();
    let file = |name, contents: String| temp_file(&format!("{name}.properties"), contents.as_bytes());
    let correct = file("correct", format!("zookeeper.connect={own}"));
    let misspelled = file("misspelled", format!("zookeeper.conect={own}"));
    let of_shell = file("of-shell", format!("zookeeper.connect={}", server.connect_string()));
    let zk = Zk::on("");
    let ways: [&dyn Fn(&str) -> Outcome; 4] = [
        &|file| zk.run(&format!("--client-config {file} {STOP} ls /")),
        &|file| zk.run(&format!("--client-config {file} {STOP} doctor")),
        &|file| run_with_env(&zk, &format!("{STOP} lock /l -- true"), &[("ZK_CLIENT_CONFIG", file)]),
        // The line's file replaces the shell's.
        &|file| {
            let line = format!("ls / --client-config {file} {STOP}");
            zk.run_with_stdin(&format!("--client-config {of_shell} shell"), line)
        },
    ];
    for run in ways {
        let outcome = run(&correct);
        assert!(outcome.stderr.contains("authority.pem") && !outcome.stderr.contains("warning"), "{outcome}");
        assert!(listener.accept().is_err(), "zk has dialed: {outcome}");

        let outcome = run(&misspelled);

        outcome.fails(exit::USAGE, &["the properties file has no zookeeper.connect"]);
    }
    zk.run(&format!("{STOP} ls /")).fails(exit::USAGE, &["ZK_SERVERS is empty"]);
}

#[test]
fn a_properties_file_needs_no_servers_if_another_source_names_them() {
    let (server, zk) = in_memory();
    let config = temp_file("no-servers.properties", b"zookeeper.session.timeout.ms=9000");

    zk.ok(&format!("--client-config {config} ls /"));
    Zk::without_server().ok(&format!("-s {} --client-config {config} ls /", server.connect_string()));
    zk.run_with_stdin("shell", format!("ls / --client-config {config}")).ok();
    // This command uses no server.
    Zk::on("").ok(&format!("--client-config {config} digest bob:pw"));
}

#[test]
fn an_unsupported_setting_is_named_before_any_connection() {
    let zk = Zk::without_server();
    let config = temp_file("ocsp.properties", b"zookeeper.client.secure=true\r\nzookeeper.ssl.ocsp=true\r\n");
    let jaas = temp_file("ldap.jaas", b"Client { a.LdapModule required password=hunter2; };");

    zk.run(&format!("--client-config {config} ls"))
        .fails(exit::USAGE, &["ocsp.properties, line 2: zookeeper.ssl.ocsp: "]);
    zk.run(&format!("--jaas {jaas} ls")).fails(exit::USAGE, &["ldap.jaas, line 1: this login module"]);
    zk.run("--client-config /no/such/file ruok").fails(exit::USAGE, &["/no/such/file: cannot read it"]);
}

#[test]
fn passwords_of_stores_and_keys_come_from_variables_and_files() {
    if without_openssl() {
        return;
    }
    let authority = Authority::new("an authority");
    let own = authority.issue(["a client"]);
    let server = TestServer::builder().mutual_tls(&authority.issue(["127.0.0.1"]), &authority.pem()).start().unwrap();
    let zk = Zk::on(server.connect_string());
    let ca = temp_file("stores-ca.pem", authority.pem().as_bytes());
    let cert = temp_file("stores.pem", own.certificates.as_bytes());
    let store = write_encrypted_file("own.p12", &own.key_store(), "pkcs12 -export -iter 10");
    let key = write_encrypted_file("own-encrypted.key", &own.key, "pkcs8 -topk8 -iter 10");
    let password = temp_file("password.txt", b"hunter2\r\n");
    let by_store = format!("--tls-trust-store {ca} --tls-key-store {store} ls /");
    let by_key = format!("--tls-ca {ca} --tls-cert {cert} --tls-key {key} ls /");

    for (line, name) in [(&by_store, "ZK_TLS_KEY_STORE_PASSWORD"), (&by_key, "ZK_TLS_KEY_PASSWORD")] {
        assert_eq!(run_with_env(&zk, line, &[(name, "hunter2")]).ok(), "zookeeper\n");
        assert_eq!(run_with_env(&zk, line, &[(&format!("{name}_FILE"), &password)]).ok(), "zookeeper\n");
        // `hunter3` is first a wrong password, and then a password mistaken for a file name.
        // Neither error may print it.
        for name in [name, &format!("{name}_FILE")] {
            let refused = run_with_env(&zk, line, &[(name, "hunter3")]);
            assert!(!refused.stderr.contains("hunter3"), "{refused}");
            assert!(!refused.stderr.contains("not expanded"), "{refused}");
            refused.fails(exit::USAGE, &["zk: TLS: ", "password"]);
        }
        let unexpanded = run_with_env(&zk, line, &[(name, "${hunter3}")]);
        assert!(!unexpanded.stderr.contains("hunter3"), "{unexpanded}");
        unexpanded.fails(exit::USAGE, &["wrong password", "variables are not expanded"]);
    }
    // The files `a` and `b` do not exist, so the command can succeed only if `--tls-key-store`
    // overrides `ZK_TLS_CERT` and `ZK_TLS_KEY`.
    let replaced = [("ZK_TLS_CERT", "a"), ("ZK_TLS_KEY", "b"), ("ZK_TLS_KEY_STORE_PASSWORD", "hunter2")];
    assert_eq!(run_with_env(&zk, &by_store, &replaced).ok(), "zookeeper\n");
}

#[test]
#[cfg(feature = "kerberos")]
#[ignore = "it starts a key server and a real server; .ci/nightly kerberos runs it"]
fn kerberos_uses_the_keytab_or_the_cache_of_jaas() {
    use zk_testing::ensemble::{Builder, Kdc};

    let kdc = Kdc::start().unwrap();
    ["bob", "ann", "zk/localhost"].iter().for_each(|name| kdc.add(name, Duration::from_hours(1)).unwrap());
    let keytab = kdc.keytab("all.keytab", &["ann", "bob", "zk/localhost"]).unwrap();
    let server = Builder::new().kerberos(&kdc, "zk/localhost", &keytab).required_sasl().start().unwrap();

    // Put a ticket for ann into a cache. Bob will log in with the keytab instead.
    let cache = kdc.directory().join("cache").display().to_string();
    let kinit =
        Command::new("kinit").args(["-c", &cache, "-k", "-t"]).arg(&keytab).arg("ann").envs(kdc.environment()).status();
    assert!(kinit.unwrap().success());

    let jaas = |name, options: String| {
        let section = format!("Client {{ com.sun.security.auth.module.Krb5LoginModule required {options}; }};");
        temp_file(name, section.as_bytes())
    };
    let by_keytab = jaas("keytab.jaas", format!("useKeyTab=true keyTab={keytab:?} principal=\"bob@EXAMPLE.COM\""));
    let by_cache = jaas("cache.jaas", format!("useTicketCache=true ticketCache={cache:?}"));

    let zk = Zk::on(format!("localhost:{}", server.port()));
    let krb5_conf = kdc.configuration().display().to_string();
    let run_with_kerberos = |jaas: &str, properties: &str, default_cache: &str, command: &str| {
        let config = temp_file("kerberos.properties", properties.as_bytes());
        run_with_env(
            &zk,
            &format!("--jaas {jaas} --client-config {config} {command}"),
            &[("KRB5_CONFIG", &krb5_conf), ("KRB5CCNAME", default_cache)],
        )
    };
    let service_name_property = "zookeeper.sasl.client.username=zk";

    // Three ways to name the server's principal.
    for properties in [
        service_name_property,
        "zookeeper.server.principal=zk/localhost",
        &format!("{service_name_property}\nzookeeper.server.realm=EXAMPLE.COM"),
    ] {
        // The JAAS file wins over `KRB5CCNAME`, whether that cache has ann's ticket or is empty.
        assert!(run_with_kerberos(&by_keytab, properties, &cache, "whoami").ok().contains("bob@EXAMPLE.COM"));
        assert!(run_with_kerberos(&by_cache, properties, "MEMORY:empty", "whoami").ok().contains("ann@EXAMPLE.COM"));
    }
    // The default service name, `zookeeper`, does not match the server's principal.
    run_with_kerberos(&by_keytab, "zookeeper.sasl.client=true", &cache, "whoami")
        .fails(exit::NO_AUTH, &["zookeeper@localhost"]);
    // `zk lock` runs `printenv` as a child process. The keytab login is only for `zk` itself, so
    // the child must still see the user's own ticket cache.
    let child = run_with_kerberos(&by_keytab, service_name_property, &cache, "lock /a -- printenv KRB5CCNAME");
    assert_eq!(child.ok().trim(), cache);
}

#[test]
fn variables_set_the_timeouts_unless_options_override_them() {
    let (server, zk) = in_memory();
    let requested = |options: &str, value: &str| {
        let mut command = zk.command(&Vec::from_iter(format!("{options} create -e /me").split_whitespace()));
        command.env("ZK_SESSION_TIMEOUT", value);
        let mut holder = Running::of(command);
        holder.stdout_line();
        let timeout = server.sessions()[0].timeout_ms;
        holder.close_stdin();
        holder.wait_for_exit();
        timeout
    };

    assert_eq!(requested("", "7s"), 7000);
    assert_eq!(requested("--session-timeout 6s", "invalid"), 6000);
    run_with_env(&zk, "ls /", &[("ZK_REQUEST_TIMEOUT", "5000")]).fails(exit::USAGE, &["ZK_REQUEST_TIMEOUT", "unit"]);
}

#[test]
fn a_command_without_a_server_ignores_the_settings_of_a_client() {
    let zk = Zk::without_server();
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/data/missing-acl");
    let lines = [
        "digest bob:pw".into(),
        "help get".into(),
        "completion bash".into(),
        "x509 /none".into(),
        format!("log {files}/log.1"),
        format!("snapshot {files}/snapshot.2"),
    ];
    for line in lines {
        let expected = zk.run(&line).to_string();
        for variable in [("ZK_SESSION_TIMEOUT", "30000"), ("ZK_REQUEST_TIMEOUT", "5000"), ("ZK_JAAS", "/none.conf")] {
            assert_eq!(run_with_env(&zk, &line, &[variable]).to_string(), expected, "{variable:?}");
        }
    }
}
