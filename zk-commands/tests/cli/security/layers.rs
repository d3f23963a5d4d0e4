//! Tests which security setting wins if `zk` gets several. For example, `--auth` overrides
//! `ZK_AUTH`. Each source of settings is a *layer*. From highest to lowest:
//!
//! 1. A line of `zk shell`, including a properties file that the line names.
//! 2. The options of the process.
//! 3. Environment variables.
//! 4. Java properties (`--client-config`).
//!
//! The last tests cover settings that `zk` cannot use. Such a setting is an error if ignoring it
//! could weaken security, and causes at most a warning otherwise.

use super::java_files::{DIGEST_LOGIN_MODULE, run_with_env};
use crate::prelude::*;

// The layers, as indexes into the result of `Setting::by_layer`.
const SHELL_LINE: usize = 0;
const OPTIONS: usize = 1;
const VARIABLES: usize = 2;
const PROPERTIES: usize = 3;

/// Part of the error for TLS that is turned on while all addresses are `tcp://`.
const TLS_APPLIES_TO_NO_SERVER: &str = "to no server";

/// A setting as options, as variables and as properties; empty where a layer does not have it.
#[derive(Debug, Default)]
struct Setting {
    options: String,
    variables: String,
    properties: String,
}

impl Setting {
    /// Returns the text for each layer, highest first. A line of the shell takes options too.
    fn by_layer(&self) -> [&str; 4] {
        [&self.options, &self.options, &self.variables, &self.properties]
    }
}

/// Makes a setting from three templates. `value` replaces the word `VALUE` in each.
fn setting(option: &str, variable: &str, property: &str, value: &str) -> Setting {
    Setting {
        options: option.replace("VALUE", value),
        variables: variable.replace("VALUE", value),
        properties: property.replace("VALUE", value),
    }
}

/// Runs `whoami` once for each pair of layers, with `higher` in the higher one and `lower` in the
/// other. Skips a pair if a setting has no form for its layer. `name` names the temporary files.
fn whoami_for_each_layer_pair(zk: &Zk, name: &str, higher: &Setting, lower: &Setting) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for (high, low) in [
        (SHELL_LINE, OPTIONS),
        (SHELL_LINE, VARIABLES),
        (SHELL_LINE, PROPERTIES),
        (OPTIONS, VARIABLES),
        (OPTIONS, PROPERTIES),
        (VARIABLES, PROPERTIES),
    ] {
        let mut layers = [""; 4];
        layers[high] = higher.by_layer()[high];
        layers[low] = lower.by_layer()[low];
        if layers[high].is_empty() || layers[low].is_empty() {
            continue;
        }
        outcomes.push(whoami(zk, name, layers));
    }
    assert!(!outcomes.is_empty(), "{higher:?} over {lower:?}");
    outcomes
}

/// Runs `whoami` with the given text in each layer, through `zk shell` if the shell line has any.
fn whoami(zk: &Zk, name: &str, layers: [&str; 4]) -> Outcome {
    let [line, options, variables, properties] = layers;
    let variables: Vec<_> = variables.split(' ').filter_map(|pair| pair.split_once('=')).collect();
    // `zk` refuses a file without settings, so the file always has an unrelated property.
    let config = temp_file(&format!("{name}.properties"), format!("zookeeper.sync.time.ms=1\n{properties}").as_bytes());
    let script = temp_file(&format!("{name}.script"), format!("whoami {line}").as_bytes());
    let subcommand = if line.is_empty() { "whoami" } else { "shell" };
    let words = format!("{options} --client-config {config} {subcommand}");
    let mut command = zk.command(&words.split_whitespace().collect::<Vec<_>>());
    let output = command.envs(variables).stdin(fs::File::open(script).unwrap()).output().unwrap();
    Outcome::of(output)
}

#[test]
fn only_the_identity_of_the_higher_layer_reaches_the_server() {
    let server = TestServer::builder().sasl_user("high", "p").sasl_user("low", "p").start().unwrap();
    let zk = Zk::on(server.connect_string());
    // Each closure makes a setting that logs in as `user`, by another mechanism.
    let auth = |user: &str| setting("--auth digest:VALUE:p", "ZK_AUTH=digest:VALUE:p", "", user);
    let auth_file =
        |user| setting("--auth-file VALUE", "", "", &temp_file(user, format!("digest:{user}:p").as_bytes()));
    let sasl = |user| setting("--sasl digest-md5:VALUE:p", "ZK_SASL=digest-md5:VALUE:p", "", user);
    let jaas = |user| {
        let text = format!("Client {{ {DIGEST_LOGIN_MODULE} username={user} password=p; }};");
        let path = temp_file(&format!("{user}.jaas"), text.as_bytes());
        setting("--jaas VALUE", "ZK_JAAS=VALUE", "java.security.auth.login.config=VALUE", &path)
    };
    let sasl_off = Setting { properties: "zookeeper.sasl.client=false".into(), ..Setting::default() };

    for (higher, lower) in [
        (auth("high"), auth("low")),
        (auth_file("high"), auth("low")),
        (auth("high"), auth_file("low")),
        (sasl("high"), sasl("low")),
        (sasl("high"), jaas("low")),
        (jaas("high"), sasl("low")),
        (jaas("high"), jaas("low")),
        (jaas("high"), sasl_off),
    ] {
        for outcome in whoami_for_each_layer_pair(&zk, "identity", &higher, &lower) {
            let ids = outcome.ok();
            assert!(ids.contains(": high\n") && !ids.contains("low"), "{higher:?} over {lower:?}: {ids}");
        }
    }
}

/// Java properties that turn TLS on, and trust the file `VALUE`.
const TRUST_STORE_PROPERTIES: &str = "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location=VALUE";

struct TlsServer {
    _server: TestServer,
    zk: Zk,
    ca_file: String,
    /// A complete TLS configuration with which `zk` can connect to this server.
    working_setting: Setting,
}

/// `name` names the temporary files.
fn start_tls_server(name: &str) -> TlsServer {
    let authority = Authority::new("an authority");
    let server = TestServer::builder().tls(&authority.issue(["127.0.0.1"])).start().unwrap();
    let zk = Zk::on(server.connect_string());
    let ca = temp_file(&format!("{name}-ca.pem"), authority.pem().as_bytes());
    let keys = temp_file(&format!("{name}-own.pem"), authority.issue(["a client"]).key_store().as_bytes());
    let crl = temp_file(&format!("{name}.crl"), authority.revoke([]).as_bytes());
    let working_setting = Setting {
        options: format!("--tls-ca {ca} --tls-crl {crl} --tls-key-store {keys} --tls-name 127.0.0.1"),
        variables: format!(
            "ZK_TLS_CA={ca} ZK_TLS_CRL={crl} ZK_TLS_CERT={keys} ZK_TLS_KEY={keys} ZK_TLS_NAME=127.0.0.1"
        ),
        properties: format!("{}\nzookeeper.ssl.keyStore.location={keys}", TRUST_STORE_PROPERTIES.replace("VALUE", &ca)),
    };
    TlsServer { _server: server, zk, ca_file: ca, working_setting }
}

#[test]
fn each_tls_setting_overrides_lower_layers() {
    let tls = start_tls_server("layers");
    let (_server, plain) = in_memory();
    // No option turns TLS off: at that layer, "off" means that no TLS option is given. But
    // `whoami_for_each_layer_pair` would skip an empty layer, so `options` holds the unrelated
    // `--read-only` as a placeholder.
    let tls_off = Setting {
        options: "--read-only".into(),
        variables: "ZK_TLS=false".into(),
        properties: "zookeeper.client.secure=false".into(),
    };

    // `/no/such` is neither a file nor a valid host name. So an error proves that the higher layer
    // has overridden the lower one, which would work.
    for (option, variable) in [
        ("--tls-ca VALUE", "ZK_TLS_CA=VALUE"),
        ("--tls-trust-store VALUE", "ZK_TLS_TRUST_STORE=VALUE"),
        ("--tls-cert VALUE --tls-key VALUE", "ZK_TLS_CERT=VALUE ZK_TLS_KEY=VALUE"),
        ("--tls-key-store VALUE", "ZK_TLS_KEY_STORE=VALUE"),
        ("--tls-crl VALUE", "ZK_TLS_CRL=VALUE"),
        ("--tls-name VALUE", "ZK_TLS_NAME=VALUE"),
    ] {
        let higher = setting(option, variable, "", "/no/such");
        for outcome in whoami_for_each_layer_pair(&tls.zk, "tls", &higher, &tls.working_setting) {
            outcome.fails(exit::USAGE, &["TLS: ", "/no/such"]);
        }
        // A TLS setting must not be ignored just because a lower layer has TLS off. If it were,
        // `whoami` would succeed on this plain-text server.
        for outcome in whoami_for_each_layer_pair(&plain, "tls", &higher, &tls_off) {
            outcome.fails(exit::USAGE, &["TLS: "]);
        }
    }
}

#[test]
fn a_tcp_address_conflicts_only_with_tls_from_a_higher_layer() {
    let (_server, plain) = in_memory();
    let ca = temp_file("tcp-scheme-ca.pem", Authority::new("an authority").pem().as_bytes());
    // A `tcp://` address never uses TLS. That is an error if a higher layer asks for TLS, but not
    // if the address and the TLS option are in the same layer.
    let with_tcp_scheme = format!("tcp://{}", plain.servers());
    // An option asks for TLS, above the address in a variable.
    run_with_env(&plain, &format!("--tls-ca {ca} whoami"), &[("ZK_SERVERS", &with_tcp_scheme)])
        .fails(exit::USAGE, &[TLS_APPLIES_TO_NO_SERVER]);
    // Both are options.
    run_with_env(&plain, &format!("--tls-ca {ca} -s {with_tcp_scheme} whoami"), &[]).ok();
    // A shell line asks for TLS, above the address in an option.
    let script = format!("whoami --tls-ca {ca}\n");
    let shell = plain.run_with_stdin(&format!("-s {with_tcp_scheme} shell"), script);
    assert!(shell.to_string().contains(TLS_APPLIES_TO_NO_SERVER));
}

#[test]
fn properties_on_a_shell_line_override_a_variable_that_turns_tls_off() {
    let (_server, plain) = in_memory();
    let config = temp_file("secure.properties", TRUST_STORE_PROPERTIES.replace("VALUE", "/no/such").as_bytes());
    let script = temp_file("secure.script", format!("whoami --client-config {config}").as_bytes());
    let mut shell = plain.command(&["shell"]);
    let output = shell.env("ZK_TLS", "false").stdin(fs::File::open(script).unwrap()).output().unwrap();
    Outcome::of(output).fails(exit::USAGE, &["TLS: ", "/no/such"]);
}

#[test]
fn a_tls_option_turns_tls_on_although_a_variable_names_the_same_file() {
    let (_server, plain) = in_memory();
    // The option changes no value, but it must still count as a request for TLS from a higher layer
    // than `ZK_TLS`. The error shows that `zk` has tried to read the file.
    let variables = [("ZK_TLS", "false"), ("ZK_TLS_CA", "/no/such")];
    run_with_env(&plain, "--tls-ca /no/such whoami", &variables).fails(exit::USAGE, &["/no/such"]);
}

#[test]
fn a_tls_option_on_a_shell_line_keeps_the_other_tls_options() {
    let tls = start_tls_server("shell-line");
    let shell =
        tls.zk.run_with_stdin(&format!("{} shell", tls.working_setting.options), "whoami --tls-name 127.0.0.1\n");
    // Every connection has an `ip` identity, so this output shows that the TLS handshake succeeded.
    assert!(shell.ok().contains("ip: "), "the line must inherit the shell's --tls-ca");
}

#[test]
fn an_explicit_tls_name_is_verified_although_properties_turn_verification_off() {
    let tls = start_tls_server("explicit-name");
    let any_name =
        format!("{}\nzookeeper.ssl.hostnameVerification=false", TRUST_STORE_PROPERTIES.replace("VALUE", &tls.ca_file));
    let config = temp_file("any-name.properties", any_name.as_bytes());
    // The wrong name comes first from the option, then from the variable. Empty means unset.
    for (option, variable) in [("--tls-name other", ""), ("", "other")] {
        let line = format!("--client-config {config} {option} doctor");
        let outcome = run_with_env(&tls.zk, &line, &[("ZK_TLS_NAME", variable)]);
        assert!(
            outcome.code == Some(exit::CONNECTION) && outcome.stdout_text().contains("not valid for name"),
            "{outcome}"
        );
    }
}

#[test]
fn properties_on_a_line_of_the_shell_replace_its_options() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /staging/app");
    let staging = temp_file("staging.properties", format!("zookeeper.connect={}/staging", zk.servers()).as_bytes());
    let secure = temp_file("line-secure.properties", b"zookeeper.client.secure=true");

    // The shell starts with the server's address without a chroot. The line's file adds one.
    assert_eq!(zk.run_with_stdin("shell", format!("ls / --client-config {staging}\n")).ok(), "app\n");
    // The line's file turns TLS on, in a higher layer than the shell's `tcp://` address.
    let with_tcp_scheme =
        zk.run_with_stdin(&format!("-s tcp://{} shell", zk.servers()), format!("whoami --client-config {secure}\n"));
    with_tcp_scheme.fails(exit::USAGE, &[TLS_APPLIES_TO_NO_SERVER]);
}

#[test]
fn an_unknown_security_variable_is_named_before_any_connection() {
    let zk = Zk::without_server();

    // `zk` reads none of these variables, but each looks like a misspelled security setting.
    for name in ["ZK_TLS_TRUSTSTORE", "ZK_SSL", "ZK_AUTH_FILE", "ZK_SASL_PASSWORD"] {
        run_with_env(&zk, "ls", &[(name, "a")]).fails(exit::USAGE, &[&format!("zk: {name}: unknown variable")]);
    }
    // "Not disabled" asks for TLS, so ignoring this variable could weaken security too.
    run_with_env(&zk, "ls", &[("ZK_TLS_DISABLED", "false")]).fails(exit::USAGE, &["ZK_TLS_DISABLED: unknown variable"]);
    // Both variables are unknown. `ZK_AUTH_FILE` is harmless here, because `--auth` would override
    // it anyway. `ZK_TLSCA` is about TLS, so it is still an error.
    run_with_env(&zk, "--auth a:b ls", &[("ZK_AUTH_FILE", "a"), ("ZK_TLSCA", "a")]).fails(exit::USAGE, &["ZK_TLSCA"]);
}

#[test]
fn an_unknown_variable_is_ignored_if_it_turns_security_off() {
    let (_server, zk) = in_memory();

    run_with_env(&zk, "ls", &[("ZK_USE_TLS", "0")]).ok();
    // In contrast, this one asks for authentication, and there are no credentials.
    run_with_env(&zk, "ls", &[("ZK_ENABLE_AUTH", "yes")]).fails(exit::USAGE, &["unknown variable"]);
}

#[test]
fn a_setting_that_cannot_take_effect_is_named_before_any_connection() {
    let zk = Zk::without_server();

    // The option gets the contents of a file instead of its name.
    let misplaced = zk.command(&["--auth-file", "digest:a:b\ndigest:c:d", "ls"]).output().unwrap();
    Outcome::of(misplaced).fails(exit::USAGE, &["--auth-file: expected the name of a file"]);
    // The program that wrote a blank file may have failed, so settings may be missing.
    zk.run(&format!("--client-config {} ls", temp_file("blank", b""))).fails(exit::USAGE, &["it has no settings"]);
    // These two ask for authentication, but provide no credentials.
    let config = temp_file("sasl-on.properties", b"zookeeper.sasl.client=true");
    zk.run(&format!("--client-config {config} ls"))
        .fails(exit::USAGE, &["zookeeper.sasl.client is set, but no jaas.conf"]);
    zk.run(&format!("--auth-file {} ls", temp_file("no-auth", b"# none\n")))
        .fails(exit::USAGE, &["no credentials in "]);
}

#[test]
fn a_trailing_newline_and_kubernetes_service_variables_are_ignored() {
    let (_server, zk) = in_memory();
    let variables = [
        // A script that reads the value from a file may leave a newline at its end.
        ("ZK_AUTH", "digest:bob:hunter2\n"),
        // Only the creator may read the node, so the reads below show which password was used.
        ("ZK_DEFAULT_ACL", "auth::cdrwa"),
        // This looks like a misspelled TLS setting. But Kubernetes sets it for any service named
        // `zk-tls`, so it must not be an error.
        ("ZK_TLS_PORT", "tcp://a"),
    ];

    run_with_env(&zk, "create /a secret", &variables).ok();

    zk.run("get /a").fails(exit::NO_AUTH, &[]);
    // The password works without the newline. `ZK_AUTH_FILE` is an unknown variable, but causes no
    // error because `--auth` overrides it.
    assert_eq!(run_with_env(&zk, "--auth digest:bob:hunter2 get /a", &[("ZK_AUTH_FILE", "a")]).ok(), "secret");
}

#[test]
fn an_ignored_but_harmless_setting_causes_one_warning() {
    struct Case<'a> {
        options: &'a str,
        name: &'static str,
        value: &'static str,
    }
    let (_server, zk) = in_memory();
    for Case { options, name, value } in [
        // These two names probably belong to another program.
        Case { options: "", name: "ZK_ACL", value: "a" },
        Case { options: "", name: "ZK_AUTHORIZER", value: "a" },
        // This asks for authentication, which `--auth-file` already provides.
        Case {
            options: &format!("--auth-file {}", temp_file("redundant-auth", b"digest:a:b")),
            name: "ZK_ENABLE_AUTH",
            value: "yes",
        },
        // Unlike a blank file, `/dev/null` is empty on purpose.
        Case { options: "", name: "ZK_CLIENT_CONFIG", value: "/dev/null" },
    ] {
        let outcome = run_with_env(&zk, &format!("{options} lock /a -- true"), &[(name, value)]);

        assert_eq!(outcome.code, Some(0), "{name}: {outcome}");
        assert_eq!(outcome.stderr.matches("zk: warning: ").count(), 1, "{name}: {outcome}");
    }
}

#[test]
fn the_number_of_balanced_servers_must_be_above_zero() {
    let (_server, zk) = in_memory();
    let zero = [("ZK_BALANCED_SERVERS", "0")];

    zk.run("--balanced-servers 0 ls /").fails(exit::USAGE, &["--balanced-servers", "above zero"]);
    run_with_env(&zk, "ls /", &zero).fails(exit::USAGE, &["ZK_BALANCED_SERVERS", "above zero"]);
    run_with_env(&zk, "lock --balanced-servers 3 /lock -- true", &zero).ok();
}
