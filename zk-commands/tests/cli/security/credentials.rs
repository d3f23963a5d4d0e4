//! Options and commands that depend on how the server is configured: TLS, SASL, digest ids, the
//! size limit for nodes, and `reconfig`, which needs a super user.

use crate::prelude::*;

#[test]
fn tls_uses_the_given_files() {
    let authority = Authority::new("an authority");
    let identity = authority.issue(["127.0.0.1"]);
    let own = authority.issue(["a client"]);
    let server = TestServer::builder().mutual_tls(&identity, &authority.pem()).start().unwrap();
    let ca = temp_file("ca.pem", authority.pem().as_bytes());
    let cert = temp_file("own.pem", own.certificates.as_bytes());
    let key = temp_file("own.key", own.key.as_bytes());
    let zk = Zk::on(server.connect_string());
    let secure = format!("--tls-ca {ca} --tls-cert {cert} --tls-key {key}");

    zk.ok(&format!("{secure} create /a secret"));
    let mut by_environment = zk.command(&["get", "/a"]);
    by_environment.env("ZK_TLS_CA", &ca).env("ZK_TLS_CERT", &cert).env("ZK_TLS_KEY", &key);
    assert_eq!(by_environment.output().unwrap().stdout, b"secret");

    // `zk lock` sets `ZK_TLS` for the program that it runs, so that a nested `zk` uses TLS too.
    assert_eq!(
        zk.run(&format!("{secure} lock /l -- printenv ZK_TLS")).stdout_text(),
        "true\n",
        "the child command must get ZK_TLS"
    );

    let by_scheme = Zk::on(format!("tls://{}", server.connect_string()));
    assert_eq!(by_scheme.ok(&format!("{secure} get /a")), "secret");
    // `tls://` needs the TLS options.
    by_scheme.times_out("get /a", exit::CONNECTION, &["not configured for it"]);
    by_scheme.run("ruok").fails(exit::USAGE, &["plain-text port", "tls://127.0.0.1"]);
}

#[test]
fn an_untrusted_server_gets_no_request() {
    let authority = Authority::new("an authority");
    let server = TestServer::builder().tls(&authority.issue(["elsewhere"])).start().unwrap();
    let zk = Zk::on(server.connect_string());
    let trusted = temp_file("trusted.pem", authority.pem().as_bytes());
    let other = temp_file("other.pem", Authority::new("another").pem().as_bytes());
    let empty_crl = temp_file("none.crl", b"");

    zk.times_out(&format!("--tls-ca {trusted} ls"), exit::CONNECTION, &["not valid for name"]);
    zk.times_out(&format!("--tls-ca {other} ls"), exit::CONNECTION, &["UnknownIssuer"]);
    assert_eq!(zk.ok(&format!("--tls-ca {trusted} --tls-name elsewhere ls /")), "zookeeper\n");
    // Unusable settings fail before connecting: a missing file, a file that contains no revocation
    // list, and a certificate without its key.
    zk.run("--tls-ca /no/such/file ls").fails(exit::USAGE, &["zk: TLS: cannot read /no/such/file"]);
    zk.run(&format!("--tls-ca {trusted} --tls-crl {empty_crl} ls")).fails(exit::USAGE, &["zk: TLS: ", "none.crl"]);
    zk.run(&format!("--tls-cert {trusted} ls")).fails(exit::USAGE, &["--tls-key"]);
}

#[test]
fn sasl_authenticates_and_its_errors_hide_the_password() {
    let server = TestServer::builder().sasl_user("bob", "hunter2").start().unwrap();
    let zk = Zk::on(server.connect_string());

    assert!(zk.ok("--sasl digest-md5:bob:hunter2 whoami").contains("sasl: bob\n"));
    let output = zk.command(&["whoami"]).env("ZK_SASL", "digest-md5:bob:hunter2").output().unwrap();
    assert!(String::from_utf8(output.stdout).unwrap().contains("sasl: bob\n"));

    let refused = zk.run("--sasl digest-md5:bob:hunter3 whoami");
    assert!(!refused.stderr.contains("hunter3"), "{refused}");
    refused.fails(exit::NO_AUTH, &["authentication"]);
    for wrong in ["hunter2", "digest-md5:hunter2", "digest-md5::hunter2", "plain:bob:hunter2"] {
        let refused = zk.run(&format!("--sasl {wrong} whoami"));
        assert!(!refused.stderr.contains("hunter2"), "{refused}");
        refused.fails(exit::USAGE, &["zk: --sasl: expected digest-md5:USER:PASSWORD or kerberos"]);
    }
}

#[test]
fn digest_prints_the_id_for_a_password() {
    let zk = Zk::without_server();
    let id = zk_blocking::acl::digest_id("bob", "hunter2") + "\n";

    assert_eq!(zk.ok("digest bob:hunter2"), id);
    assert_eq!(zk.run_with_stdin("digest -", "bob:hunter2\n").ok(), id);
    // A digest ACL needs a Base64 hash, so `zk` refuses what looks like a plain password. That
    // includes 64 hex digits, although they would also parse as the Base64 of a SHA-384 hash.
    zk.run(&format!("create /b --acl digest:bob:{}:r", "0a".repeat(32))).fails(exit::USAGE, &["not a password"]);
    zk.run("digest bob").fails(exit::USAGE, &["expected USER:PASSWORD"]);
    zk.run("digest bob:").fails(exit::USAGE, &["expected USER:PASSWORD"]);
}

#[test]
fn a_large_node_needs_a_larger_max_size() {
    let server = TestServer::builder().jute_max_buffer(8 << 20).start().unwrap();
    let zk = Zk::on(server.connect_string());
    let large = vec![b'x'; 5 << 20];
    let file = temp_file("five-megabytes", &large);

    zk.run(&format!("create /a -f {file}")).fails(exit::ERROR, &["the limit is"]);
    zk.ok(&format!("--max-size 6M create /a -f {file}"));

    assert!(zk.run("--max-size 6M get /a").stdout == large);
}

#[test]
fn reconfig_reports_wrong_flags_and_missing_rights() {
    let (_server, zk) = in_memory();
    zk.run("reconfig").fails(exit::USAGE, &["--join"]);
    zk.run("reconfig --leave 1 --members x").fails(exit::USAGE, &["cannot be used with"]);
    let outcome = zk.run("reconfig --leave 1");
    // These flags are valid, so the refusal comes from the server. Its exact code does not matter.
    assert_ne!(outcome.code, Some(0), "{outcome}");
    assert_ne!(outcome.code, Some(exit::USAGE), "{outcome}");
    assert!(outcome.stderr.contains("/zookeeper/config"), "{outcome}");
}

#[test]
fn digest_refuses_several_lines_without_printing_them() {
    let outcome = Zk::without_server().run_with_stdin("digest -", "bob:hunter2\neve:hunter3\n");

    assert!(!outcome.stderr.contains("hunter"), "{outcome}");
    outcome.fails(exit::USAGE, &["expected one line"]);
}
