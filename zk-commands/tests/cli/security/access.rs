//! Credentials and ACLs.

use crate::prelude::*;

const AUTH_AS_BOB: &str = "--auth digest:bob:hunter2";

#[test]
fn credentials_come_from_an_option_or_from_the_environment() {
    on_each_server("auth", |zk| {
        zk.ok(&format!("{AUTH_AS_BOB} create /a secret --acl auth::cdrwa"));

        zk.run("get /a").fails(exit::NO_AUTH, &["permission missing"]);
        assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} get /a")), "secret");
        assert_eq!(zk.ok(&format!("get /a --auth digest:alice:x {AUTH_AS_BOB}")), "secret");
        let from_environment = zk.command(&["get", "/a"]).env("ZK_AUTH", "digest:bob:hunter2").output().unwrap();
        assert_eq!(from_environment.stdout, b"secret");
        let lines = temp_file("auth", b"digest:alice:x\r\n\ndigest:bob:hunter2\n");
        assert_eq!(zk.ok(&format!("get /a --auth-file {lines}")), "secret");
    });
}

#[test]
fn secrets_are_never_shown() {
    let (_server, zk) = in_memory();
    for arguments in [
        &["--auth", "hunter2hunter2", "ls"][..],
        &["--auth", ":hunter2hunter2", "ls"],
        &["--auth", "digest:bob:hunter2hunter2", "get", "/none"],
        &["--auth", "digest:bob:hunter2hunter2", "frobnicate"],
        &["--auth", "hunter2hunter2:x", "ls"],
        &["--auth-file", "digest:bob:hunter2hunter2", "ls"],
        &["-s", "bob:hunter2hunter2@localhost:1", "ls"],
        &["--help"],
    ] {
        let output = zk.command(arguments).env("ZK_AUTH", "digest:alice:hunter2hunter2").output().unwrap();
        let printed = [output.stdout, output.stderr].concat();
        assert!(!String::from_utf8(printed).unwrap().contains("hunter2"), "{arguments:?}");
    }
    // Some build systems set `ZK_TLS_KEY` to the key itself instead of the name of its file.
    for arguments in [&["--help"][..], &["ls"], &["--tls-name", "x", "ls"]] {
        let key = "-----BEGIN PRIVATE KEY-----\\nhunter2hunter2\\n-----END PRIVATE KEY-----";
        let output = zk.command(arguments).env("ZK_TLS_KEY", key).env("ZK_TLS_CERT", key).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!printed.is_empty() && !printed.contains("hunter2"), "{arguments:?}: {printed}");
    }
    zk.run("--auth hunter2 ls").fails(exit::USAGE, &["zk: --auth: expected SCHEME:SECRET"]);
    let lines = temp_file("bad-auth", b"hunter2");
    zk.run(&format!("--auth-file {lines} ls")).fails(exit::USAGE, &["zk: --auth-file: expected SCHEME:SECRET"]);
    zk.run("--auth-file /no/such/file ls").fails(exit::ERROR, &["zk: /no/such/file"]);
}

#[test]
fn rejected_credentials_exit_with_no_auth() {
    let (_server, zk) = in_memory();

    zk.run("--auth nonsense:x get /").fails(exit::NO_AUTH, &["authentication failed"]);
}

#[test]
fn whoami_prints_the_identities_of_the_connection() {
    on_each_server("whoami", |zk| {
        let text = zk.ok(&format!("{AUTH_AS_BOB} whoami"));
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, ["digest: bob", "ip: 127.0.0.1"]);
        let bob = json!({ "scheme": "digest", "user": "bob" });
        assert!(zk.json(&format!("{AUTH_AS_BOB} whoami")).contains(&bob));
    });
}

#[test]
fn acls_are_read_and_replaced() {
    on_each_server("acl", |zk| {
        zk.ok("create /a");
        assert_eq!(zk.ok("acl get /a"), "world:anyone:cdrwa\n");

        zk.ok("acl set --version 0 /a world:anyone:ra digest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:cdrwa");

        assert_eq!(zk.ok("acl get /a"), "world:anyone:ra\ndigest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:cdrwa\n");
        let json = &zk.json("acl get /a")[0];
        assert_eq!(json["acl"], json!(["world:anyone:ra", "digest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:cdrwa"]));
        assert_eq!(json["aversion"], 1);
        zk.run("acl set /a world:anyone").fails(exit::USAGE, &["SCHEME:ID:PERMISSIONS"]);
        zk.run("acl set /a").fails(exit::USAGE, &[]);
    });
}

#[test]
fn recursive_acl_set_works_when_new_acl_denies_read() {
    on_each_server("acl-tree", |zk| {
        zk.ok("create -p /a/b/c");
        zk.ok("create -p /a/d");

        // Listing children needs `READ`, so `zk` must list each node before it sets this ACL.
        let summary = &zk.json("acl set -R /a world:anyone:a")[0];

        assert_eq!(summary["set"], 4, "the ACLs of `a`, `b`, `c` and `d` were set");
        zk.run("ls /a").fails(exit::NO_AUTH, &["/a"]);
        // `ADMIN` is enough to read an ACL.
        assert_eq!(zk.ok("acl get /a/b/c"), "world:anyone:a\n");
    });
}

#[test]
fn a_misplaced_or_incomplete_acl_entry_is_reported() {
    let (_server, zk) = in_memory();

    // The first entry is taken for the path. It contains a password, so the error must not quote
    // it.
    let without_path = zk.run("acl set auth:bob:hunter2:cdrwa world:anyone:r");

    assert!(!without_path.stderr.contains("hunter2"));
    without_path.fails(exit::USAGE, &["the path is missing"]);
    // The id between the two colons is missing.
    zk.run("create /a --acl sasl::cdrwa").fails(exit::USAGE, &["is empty"]);
    // `--acl` needs commas between entries. After a space, the second entry becomes the node's
    // data, and `zk` warns of that.
    assert!(zk.run("create /a --acl world:anyone:r ip:10.0.0.1:w").stderr.contains("looks like an entry"));
}

#[test]
fn a_dry_run_prints_no_password() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");

    for format in ["", "--json "] {
        let line = "--auth digest:bob:hunter2 acl set --dry-run /a auth:bob:hunter2:cdrwa";
        let outcome = zk.run(&format!("{format}{line}"));

        assert!(outcome.stdout_text().contains("auth:bob:***:cdrwa"), "{outcome}");
        assert!(!outcome.to_string().contains("hunter2"), "{outcome}");
    }
}
