//! SASL, ids of users, and commands that need a super user.

use zk_testing::TestServer;

use crate::support::{Zk, in_memory};

#[test]
fn one_authenticates_by_sasl() {
    let server = TestServer::builder().sasl_user("bob", "hunter2").start().unwrap();
    let zk = Zk::on(server.connect_string());

    assert!(zk.ok("--sasl digest-md5:bob:hunter2 whoami").contains("sasl: bob\n"));
    let output = zk.command(&["whoami"]).env("ZK_SASL", "digest-md5:bob:hunter2").output().unwrap();
    assert!(String::from_utf8(output.stdout).unwrap().contains("sasl: bob\n"));

    let refused = zk.run("--sasl digest-md5:bob:hunter3 whoami");
    assert!(!refused.stderr.contains("hunter3"), "{refused}");
    refused.fails(5, &["authentication"]);
    for wrong in ["hunter2", "digest-md5:hunter2", "digest-md5::hunter2", "plain:bob:hunter2"] {
        let refused = zk.run(&format!("--sasl {wrong} whoami"));
        assert!(!refused.stderr.contains("hunter2"), "{refused}");
        refused.fails(2, &["zk: --sasl: expected digest-md5:USER:PASSWORD or kerberos"]);
    }
}

#[test]
fn an_id_is_that_of_the_password() {
    let (_server, zk) = in_memory();
    let id = zk.ok("digest bob:hunter2");
    assert_eq!(zk.run_with("digest -", "bob:hunter2\n").ok(), id);

    zk.ok(&format!("create /a secret --acl digest:{}:r", id.trim()));

    assert_eq!(zk.ok("--auth digest:bob:hunter2 get /a"), "secret");
    zk.run("get /a").fails(5, &[]);
    zk.run("digest bob").fails(2, &["expected USER:PASSWORD"]);
}

#[test]
fn large_nodes_take_a_larger_limit() {
    let server = TestServer::builder().jute_max_buffer(8 << 20).start().unwrap();
    let zk = Zk::on(server.connect_string());
    let large = vec![b'x'; 5 << 20];
    let file = crate::support::file("five-megabytes", &large);

    zk.run(&format!("create /a -f {file}")).fails(1, &["the limit is"]);
    zk.ok(&format!("--max-size 6M create /a -f {file}"));

    assert!(zk.run("--max-size 6M get /a").stdout == large);
}

#[test]
fn reconfig_reports_wrong_flags_and_missing_rights() {
    let (_server, zk) = in_memory();
    zk.run("reconfig").fails(2, &["--join"]);
    zk.run("reconfig --leave 1 --members x").fails(2, &["cannot be used with"]);
    let outcome = zk.run("reconfig --leave 1");
    assert!(!outcome.code.is_some_and(|code| code == 0 || code == 2), "{outcome}");
    assert!(outcome.stderr.contains("/zookeeper/config"), "{outcome}");
}
