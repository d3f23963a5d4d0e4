//! Settings from environment variables.

use zk_blocking::Wait;
use zk_settings::{Settings, SettingsError};
use zk_testing::TestServer;

use crate::support::{assert_error_contains, child_test_command, is_child_process, run, toml};

fn from_variables(variables: &[(&str, &str)]) -> Result<Settings, SettingsError> {
    Settings::from_variables(|wanted| variables.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value.into()))
}

#[test]
fn each_variable_sets_its_key() {
    struct Case {
        name: &'static str,
        value: &'static str,
        as_toml: &'static str,
    }
    for Case { name, value, as_toml } in [
        Case { name: "ZK_SERVERS", value: "a,b/c", as_toml: "servers = 'a,b/c'" },
        Case { name: "ZK_SERVERS", value: "", as_toml: "" },
        Case { name: "ZK_AUTH", value: "digest:a:b,c ", as_toml: "auth = 'digest:a:b,c '" },
        Case { name: "ZK_SASL", value: "kerberos:bob@A", as_toml: "sasl = 'kerberos:bob@A'" },
        Case { name: "ZK_DEFAULT_ACL", value: "auth::cdrwa", as_toml: "default_acl = 'auth::cdrwa'" },
        Case { name: "ZK_CONTAINER_ANCESTORS", value: "true", as_toml: "container_ancestors = true" },
        Case { name: "ZK_COMPATIBLE_WITH_3_4", value: "TRUE", as_toml: "compatible_with_3_4 = true" },
        Case { name: "ZK_SESSION_TIMEOUT", value: "20s\n", as_toml: "session_timeout = '20s'" },
        Case { name: "ZK_REQUEST_TIMEOUT", value: " 1m 30s", as_toml: "request_timeout = '90s'" },
        Case { name: "ZK_BALANCED_SERVERS", value: " 3 ", as_toml: "balanced_servers = 3" },
        Case { name: "ZK_JAAS", value: "a", as_toml: "jaas = 'a'" },
        Case { name: "ZK_CLIENT_CONFIG", value: "a", as_toml: "client_config = 'a'" },
        Case { name: "ZK_TLS", value: "True", as_toml: "tls.enabled = true" },
        Case { name: "ZK_TLS_CA", value: "a", as_toml: "tls.ca = 'a'" },
        Case { name: "ZK_TLS_CERT", value: "a", as_toml: "tls.cert = 'a'" },
        Case { name: "ZK_TLS_KEY", value: "a", as_toml: "tls.key = 'a'" },
        Case { name: "ZK_TLS_CRL", value: "a", as_toml: "tls.crl = 'a'" },
        Case { name: "ZK_TLS_NAME", value: "a", as_toml: "tls.name = 'a'" },
        Case { name: "ZK_TLS_KEY_STORE", value: "a", as_toml: "tls.key_store = 'a'" },
        Case { name: "ZK_TLS_KEY_ALIAS", value: "a", as_toml: "tls.key_alias = 'a'" },
        Case { name: "ZK_TLS_TRUST_STORE", value: "a", as_toml: "tls.trust_store = 'a'" },
        Case { name: "ZK_TLS_ACCEPT_COMMON_NAME", value: "true", as_toml: "tls.accept_common_name = true" },
        Case { name: "ZK_TLS_KEY_PASSWORD", value: "a", as_toml: "tls.key_password = 'a'" },
        Case { name: "ZK_TLS_KEY_STORE_PASSWORD_FILE", value: "a", as_toml: "tls.key_store_password.file = 'a'" },
        Case { name: "ZK_TLS_TRUST_STORE_PASSWORD", value: "a", as_toml: "tls.trust_store_password = 'a'" },
    ] {
        for end in ["", "\n", "\r\n"] {
            assert_eq!(from_variables(&[(name, &format!("{value}{end}"))]), Ok(toml(as_toml)), "{name}, {end:?}");
        }
    }
}

#[test]
fn an_invalid_variable_is_named() {
    for name in ["ZK_SERVERS", "ZK_AUTH", "ZK_SASL", "ZK_DEFAULT_ACL", "ZK_TLS"] {
        assert_eq!(from_variables(&[(name, "a b")]).unwrap_err().place(), name);
    }
    for (name, value) in [("ZK_AUTH", "digest:a:b\ndigest:c:d"), ("ZK_SASL", "digest-md5:a:b\rkerberos")] {
        assert_error_contains(from_variables(&[(name, value)]), &[name, "several lines"]);
    }
    assert_error_contains(from_variables(&[("ZK_AUTH", "digest:bob:")]), &["ZK_AUTH", "the password is empty"]);
    for name in ["ZK_SESSION_TIMEOUT", "ZK_REQUEST_TIMEOUT"] {
        assert_error_contains(from_variables(&[(name, "30000")]), &[name, "with a unit"]);
    }
    assert_error_contains(from_variables(&[("ZK_BALANCED_SERVERS", "0")]), &["ZK_BALANCED_SERVERS", "above zero"]);
    // A digest ACL takes a Base64 hash, not a password. The last two passwords only resemble a
    // hash: 28 characters without the final `=` of Base64, and 64 hexadecimal digits.
    for password in ["secret".into(), "Zz".repeat(14), "0a".repeat(32)] {
        let with_password = from_variables(&[("ZK_DEFAULT_ACL", &format!("digest:bob:{password}:cdrwa"))]).unwrap();
        assert_error_contains(with_password.resolve(), &["ZK_DEFAULT_ACL", "not a password"]);
    }
    assert_error_contains(
        from_variables(&[("ZK_TLS_KEY_PASSWORD", "a"), ("ZK_TLS_KEY_PASSWORD_FILE", "b")]),
        &["not both"],
    );
}

#[test]
fn each_adapter_reads_the_environment_and_misnamed_security_variables_are_refused() {
    let server = TestServer::builder().sasl_user("bob", "secret").required_sasl().start().unwrap();
    let mut process = child_test_command("environment::connects_with_each_adapter");
    process.env("ZK_SERVERS", server.connect_string()).env("ZK_SASL", "digest-md5:bob:secret");
    process.env("ZK_DEFAULT_ACL", "auth::cdrwa");

    // The client reads none of these, but has no reason to refuse them.
    let tolerated = [
        // Other tools have ACL variables of their own.
        "ZK_ACL",
        // Unrelated to security, although `ORACLE` contains `ACL`.
        "ZK_NODE",
        "ZK_ORACLE",
        // Docker sets this for a service named `zk-tls`.
        "ZK_TLS_ENV_LANG",
        // Tolerated because `ZK_SASL` is set: a script may have built that from this variable.
        "ZK_SASL_PASSWORD",
        // Kubernetes sets these for a service named `zk-tls`.
        "ZK_TLS_SERVICE_HOST",
        "ZK_TLS_SERVICE_PORT_A",
        "ZK_TLS_PORT_1_TCP",
    ];
    // These look like misnamed security settings. The client refuses them, because ignoring one
    // could leave it without the protection that the user intended.
    let unknown = [
        "ZK_AUTH_FILE",
        "ZK_CLIENT_SECURE",
        "ZK_DEFAULT_ACLS",
        "ZK_ENABLE_TLS",
        "ZK_JAAS_SECTION",
        "ZK_KEY_STORE",
        "ZK_SASL_FILE",
        "ZK_SSL_CA",
        "ZK_TLSCA",
        "ZK_TLS_KEYSTORE",
        "ZK_TRUST_STORE",
        "ZK_TSL",
        "ZK_USE_TLS",
    ];

    // Unknown variables that turn a feature off are tolerated too.
    process.env("ZK_SASL_CLIENT", "false").env("ZK_SSL_ENABLED", "False");
    run(process.envs(tolerated.map(|name| (name, "a"))));
    let refused = process.envs(unknown.map(|name| (name, "a"))).output().unwrap();

    // In the first run, each adapter created its node. The second run names all unknown variables.
    assert_eq!(server.children("/").unwrap(), ["async-std", "blocking", "tokio", "zookeeper"]);
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(message.contains(&format!(": {}: unknown variable: unset it", unknown.join(", "))), "{message}");
}

#[tokio::test]
#[ignore = "another test runs this with its own environment"]
async fn connects_with_each_adapter() {
    if !is_child_process() {
        return;
    }
    let blocking = zk_blocking::builder_from_env().unwrap().connect().wait().unwrap();
    blocking.create("/blocking", b"").wait().unwrap();
    let tokio = zk_tokio::builder_from_env().unwrap().connect().await.unwrap();
    tokio.create("/tokio", b"").await.unwrap();
    let async_std = zk_async_std::builder_from_env().unwrap().connect().await.unwrap();
    async_std.create("/async-std", b"").await.unwrap();
}

#[test]
fn an_empty_tls_variable_is_refused_if_credentials_would_be_sent_in_plain_text() {
    let outcome = |variables: &[(&str, &str)]| {
        let mut process = child_test_command("environment::prints_whether_there_is_a_builder");
        run(process.env("ZK_SERVERS", "zk").envs(variables.iter().copied()))
    };
    let password = ("ZK_AUTH", "digest:bob:secret");

    for name in ["ZK_TLS", "ZK_TLS_CA", "ZK_TLS_KEY_STORE"] {
        for empty in ["", "\n"] {
            let printed = outcome(&[password, (name, empty)]);
            assert!(printed.contains(&format!("{name}: it is empty")), "{printed}");
        }
    }
    let empty = ("ZK_TLS_CA", "");
    for variables in
        [&[empty][..], &[password, empty, ("ZK_TLS", "false")], &[password, empty, ("ZK_SERVERS", "tcp://zk")]]
    {
        let printed = outcome(variables);
        assert!(printed.contains("there is a builder"), "{printed}");
    }
}

#[test]
#[ignore = "another test runs this with its own environment"]
fn prints_whether_there_is_a_builder() {
    if !is_child_process() {
        return;
    }
    match zk_blocking::builder_from_env() {
        Ok(_) => println!("there is a builder"),
        Err(error) => println!("{error}"),
    }
}
