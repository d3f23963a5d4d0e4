//! Every security setting in each pair of layers: lines of the shell, options, variables and Java's
//! properties.

use super::java_files::{DIGEST, run};
use crate::prelude::*;

/// A setting as options, as variables and as properties; empty where a layer does not have it.
type Setting = [String; 3];

fn setting(option: &str, variable: &str, property: &str, value: &str) -> Setting {
    [option, variable, property].map(|text| text.replace('@', value))
}

/// Runs `whoami` with `higher` over `lower` in each pair of layers that has them.
fn in_each_pair(zk: &Zk, name: &str, higher: &Setting, lower: &Setting) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for (high, low) in [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)] {
        let mut layers = [""; 4];
        layers[high] = &higher[high.saturating_sub(1)];
        layers[low] = &lower[low.saturating_sub(1)];
        if layers[high].is_empty() || layers[low].is_empty() {
            continue;
        }
        let [line, options, variables, properties] = layers;
        let variables: Vec<_> = variables.split(' ').filter_map(|pair| pair.split_once('=')).collect();
        let config = file(&format!("{name}.properties"), format!("zookeeper.sync.time.ms=1\n{properties}").as_bytes());
        let script = file(&format!("{name}.script"), format!("whoami {line}").as_bytes());
        let words = format!("{options} --client-config {config} {}", if high == 0 { "shell" } else { "whoami" });
        let mut command = zk.command(&words.split_whitespace().collect::<Vec<_>>());
        let output = command.envs(variables).stdin(fs::File::open(script).unwrap()).output().unwrap();
        outcomes.push(Outcome::of(output));
    }
    assert!(!outcomes.is_empty(), "{higher:?} over {lower:?}");
    outcomes
}

#[test]
fn only_the_identity_of_the_higher_layer_reaches_the_server() {
    let server = TestServer::builder().sasl_user("high", "p").sasl_user("low", "p").start().unwrap();
    let zk = Zk::on(server.connect_string());
    let auth = |user: &str| setting("--auth digest:@:p", "ZK_AUTH=digest:@:p", "", user);
    let auth_file = |user| setting("--auth-file @", "", "", &file(user, format!("digest:{user}:p").as_bytes()));
    let sasl = |user| setting("--sasl digest-md5:@:p", "ZK_SASL=digest-md5:@:p", "", user);
    let jaas = |user| {
        let text = format!("Client {{ {DIGEST} username={user} password=p; }};");
        let path = file(&format!("{user}.jaas"), text.as_bytes());
        setting("--jaas @", "ZK_JAAS=@", "java.security.auth.login.config=@", &path)
    };

    for (higher, lower) in [
        (auth("high"), auth("low")),
        (auth_file("high"), auth("low")),
        (auth("high"), auth_file("low")),
        (sasl("high"), sasl("low")),
        (sasl("high"), jaas("low")),
        (jaas("high"), sasl("low")),
        (jaas("high"), jaas("low")),
        (jaas("high"), setting("", "", "zookeeper.sasl.client=false", "")),
    ] {
        for outcome in in_each_pair(&zk, "identity", &higher, &lower) {
            let ids = outcome.ok();
            assert!(ids.contains(": high\n") && !ids.contains("low"), "{higher:?} over {lower:?}: {ids}");
        }
    }
}

#[test]
fn each_setting_of_tls_takes_effect_over_a_lower_layer_that_works() {
    let authority = Authority::new("an authority");
    let server = TestServer::builder().tls(&authority.issue(["127.0.0.1"])).start().unwrap();
    let secure = Zk::on(server.connect_string());
    let (_plain_server, plain) = in_memory();
    let ca = file("layers-ca.pem", authority.pem().as_bytes());
    let own = file("layers-own.pem", authority.issue(["a client"]).key_store().as_bytes());
    let list = file("layers.crl", authority.revoke([]).as_bytes());
    let trusting = "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location=@";
    let working = [
        format!("--tls-ca {ca} --tls-crl {list} --tls-key-store {own} --tls-name 127.0.0.1"),
        format!("ZK_TLS_CA={ca} ZK_TLS_CRL={list} ZK_TLS_CERT={own} ZK_TLS_KEY={own} ZK_TLS_NAME=127.0.0.1"),
        format!("{}\nzookeeper.ssl.keyStore.location={own}", trusting.replace('@', &ca)),
    ];
    // No option turns TLS off, so there it is only missing.
    let off = setting("--read-only", "ZK_TLS=false", "zookeeper.client.secure=false", "");

    // Each names a missing file, or an invalid name, which is an error only if it is in effect.
    for (option, variable) in [
        ("--tls-ca @", "ZK_TLS_CA=@"),
        ("--tls-trust-store @", "ZK_TLS_TRUST_STORE=@"),
        ("--tls-cert @ --tls-key @", "ZK_TLS_CERT=@ ZK_TLS_KEY=@"),
        ("--tls-key-store @", "ZK_TLS_KEY_STORE=@"),
        ("--tls-crl @", "ZK_TLS_CRL=@"),
        ("--tls-name @", "ZK_TLS_NAME=@"),
    ] {
        let higher = setting(option, variable, "", "/no/such");
        for outcome in in_each_pair(&secure, "tls", &higher, &working) {
            outcome.fails(2, &["TLS: ", "/no/such"]);
        }
        for outcome in in_each_pair(&plain, "tls", &higher, &off) {
            outcome.fails(2, &["TLS: "]);
        }
    }
    let marked = format!("tcp://{}", plain.servers());
    run(&plain, &format!("--tls-ca {ca} whoami"), &[("ZK_SERVERS", &marked)]).fails(2, &["to no server"]);
    run(&plain, &format!("--tls-ca {ca} -s {marked} whoami"), &[]).ok();
    let script = format!("whoami --tls-ca {ca}\n");
    assert!(plain.run_with(&format!("-s {marked} shell"), script).to_string().contains("to no server"));
    let config = file("secure.properties", trusting.replace('@', "/no/such").as_bytes());
    let script = file("secure.script", format!("whoami --client-config {config}").as_bytes());
    let mut shell = plain.command(&["shell"]);
    let output = shell.env("ZK_TLS", "false").stdin(fs::File::open(script).unwrap()).output().unwrap();
    Outcome::of(output).fails(2, &["TLS: ", "/no/such"]);
    let same = [("ZK_TLS", "false"), ("ZK_TLS_CA", "/no/such")];
    run(&plain, "--tls-ca /no/such whoami", &same).fails(2, &["/no/such"]);
    let shell = secure.run_with(&format!("{} shell", working[0]), "whoami --tls-name 127.0.0.1\n");
    assert!(shell.ok().contains("ip: "), "the line keeps the authority of the shell");

    let any_name = format!("{}\nzookeeper.ssl.hostnameVerification=false", trusting.replace('@', &ca));
    let config = file("any-name.properties", any_name.as_bytes());
    for (option, variable) in [("--tls-name other", ""), ("", "other")] {
        let line = format!("--client-config {config} {option} doctor");
        let outcome = run(&secure, &line, &[("ZK_TLS_NAME", variable)]);
        assert!(outcome.code == Some(6) && outcome.text().contains("not valid for name"), "{outcome}");
    }
}

#[test]
fn properties_on_a_line_of_the_shell_replace_its_options() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /staging/app");
    let staging = file("staging.properties", format!("zookeeper.connect={}/staging", zk.servers()).as_bytes());
    let secure = file("line-secure.properties", b"zookeeper.client.secure=true");

    assert_eq!(zk.run_with("shell", format!("ls / --client-config {staging}\n")).ok(), "app\n");
    let marked = zk.run_with(&format!("-s tcp://{} shell", zk.servers()), format!("whoami --client-config {secure}\n"));
    marked.fails(2, &["to no server"]);
}

#[test]
fn a_setting_that_cannot_take_effect_is_named_before_any_connection() {
    let zk = Zk::without_server();
    let config = file("sasl-on.properties", b"zookeeper.sasl.client=true");

    for name in ["ZK_TLS_TRUSTSTORE", "ZK_SSL", "ZK_AUTH_FILE", "ZK_SASL_PASSWORD"] {
        run(&zk, "ls", &[(name, "a")]).fails(2, &[&format!("zk: {name}: unknown variable")]);
    }
    run(&zk, "ls", &[("ZK_TLS_DISABLED", "false")]).fails(2, &["ZK_TLS_DISABLED: unknown variable"]);
    let misplaced = zk.command(&["--auth-file", "digest:a:b\ndigest:c:d", "ls"]).output().unwrap();
    Outcome::of(misplaced).fails(2, &["--auth-file: expected the name of a file"]);
    zk.run(&format!("--client-config {} ls", file("blank", b""))).fails(2, &["it has no settings"]);
    run(&zk, "--auth a:b ls", &[("ZK_AUTH_FILE", "a"), ("ZK_TLSCA", "a")]).fails(2, &["ZK_TLSCA"]);
    zk.run(&format!("--client-config {config} ls")).fails(2, &["zookeeper.sasl.client is set, but no jaas.conf"]);
    zk.run(&format!("--auth-file {} ls", file("no-auth", b"# none\n"))).fails(2, &["no credentials in "]);
}

#[test]
fn variables_of_kubernetes_and_of_scripts_change_nothing() {
    let (_server, zk) = in_memory();
    let variables =
        [("ZK_AUTH", "digest:bob:hunter2\n"), ("ZK_DEFAULT_ACL", "auth::cdrwa"), ("ZK_TLS_PORT", "tcp://a")];

    run(&zk, "create /a secret", &variables).ok();

    zk.run("get /a").fails(5, &[]);
    assert_eq!(run(&zk, "--auth digest:bob:hunter2 get /a", &[("ZK_AUTH_FILE", "a")]).ok(), "secret");
}

#[test]
fn a_setting_that_loses_no_protection_causes_one_warning() {
    let (_server, zk) = in_memory();
    for (options, name, value) in [
        ("", "ZK_ACL", "a"),
        ("", "ZK_AUTHORIZER", "a"),
        ("--auth digest:a:b", "ZK_ENABLE_AUTH", "yes"),
        ("", "ZK_CLIENT_CONFIG", "/dev/null"),
    ] {
        let outcome = run(&zk, &format!("{options} lock /a -- true"), &[(name, value)]);

        assert_eq!((outcome.code, outcome.stderr.matches("zk: warning: ").count()), (Some(0), 1), "{name}: {outcome}");
    }
    run(&zk, "ls", &[("ZK_USE_TLS", "0")]).ok();
    run(&zk, "ls", &[("ZK_ENABLE_AUTH", "yes")]).fails(2, &["unknown variable"]);
}
