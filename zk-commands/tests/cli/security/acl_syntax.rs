//! ACLs in `zk`: the syntaxes that it accepts and prints, and Kafka's default ACL.

use crate::prelude::*;

#[test]
fn every_command_accepts_every_acl_syntax() {
    const ACL: &str = "ip:10.0.0.1:r\nworld:anyone:cdrwa\n";
    let directory = temp_file("listed", b"") + ".d";
    fs::create_dir_all(&directory).unwrap();
    on_each_server("list-forms", |zk| {
        // One entry per line, entries separated by commas, and the output of zkCli's `getAcl`.
        for acl in [ACL, "ip:10.0.0.1:r, world:anyone:cdrwa", "'ip,'10.0.0.1\n: r\n'world,'anyone\n: cdrwa"] {
            zk.run_words(&["create", "/a", "--acl", acl]).ok();
            zk.run_words(&["upload", &directory, "/b", "--acl", acl]).ok();
            zk.ok("create -p /c/d");
            zk.run_words(&["acl", "set", "-R", "/c", acl]).ok();

            assert_eq!(zk.ok("acl get /c/d"), ACL);
            assert_eq!(zk.run_words(&["find", "/", "--acl", acl]).ok(), "/a\n/b\n/c\n/c/d\n");
            zk.ok("rm -r /a /b /c");
        }
    });
}

#[test]
fn an_id_keeps_its_commas_in_a_command_of_zkcli() {
    let (_server, zk) = in_memory();
    let entry = format!("digest:{}:r", zk_blocking::acl::digest_id("CN=a, O=b", "pw"));

    // The ACL is `digest:CN=a, O=b:HASH:r,world:anyone:ra,`. The first comma is part of the user
    // name, and the second separates the entries. `setAcl` ignores the last, as zkCli does.
    zk.run_with_stdin("shell", format!("create /a\nsetAcl /a '{entry},world:anyone:ra,'")).ok();

    assert_eq!(zk.ok("acl get /a"), format!("{entry}\nworld:anyone:ra\n"));
}

#[test]
fn the_error_for_a_mistyped_acl_hides_its_password() {
    let zk = Zk::without_server();
    // The password is `§§`, so any `§` in the message is a leak.
    // In `create /a data`, the ACL follows the data without `--acl`, as it does in zkCli.
    for command in ["acl set /a", "create /a --acl", "create /a data", "upload . /a --acl", "find / --acl"] {
        // The mistakes, in order: no permissions, the unknown permission `x`, a space in place of a
        // comma, a trailing comma, and no entry at all.
        for acl in ["digest:bob:§§", "digest:bob:§§:rx", "auth:bob:§§:cdrwa world:anyone:r", "auth:bob:§§:r,", ""]
        {
            let outcome = zk.run_words(&command.split(' ').chain([acl]).collect::<Vec<_>>());

            assert!(outcome.code == Some(exit::USAGE) && !outcome.stderr.contains('§'), "{command} {acl}: {outcome}");
        }
    }
}

#[test]
fn kafkas_default_acl_keeps_secrets_and_protected_subtrees_unreadable() {
    // With this property, new nodes are readable by all, unless they are below a path where Kafka
    // stores secrets (`/config/users`) or below an unreadable parent (`/vault`).
    let kafka = format!("--auth digest:kafka:pw --client-config {}", temp_file("broker", b"zookeeper.set.acl=true"));
    on_each_server("kafka-secrets", |zk| {
        zk.ok("create -p /config/users");
        zk.ok("create /config/topics");
        zk.ok(&format!("{kafka} create /vault --acl auth::cdrwa"));
        for (parent, code) in [("/config/users", exit::NO_AUTH), ("/vault", exit::NO_AUTH), ("/config/topics", 0)] {
            zk.ok(&format!("{kafka} create -p {parent}/a/key"));
            zk.run_with_stdin(&format!("{kafka} multi"), format!("create {parent}/b\ncreate {parent}/b/key")).ok();
            zk.run_with_stdin(&format!("{kafka} import {parent}/c"), r#"[{"path":"/"},{"path":"/key"}]"#).ok();

            // Read without Kafka's credentials.
            for node in ["a", "a/key", "b/key", "c/key"] {
                assert_eq!(zk.run(&format!("get {parent}/{node}")).code, Some(code), "{parent}/{node}");
            }
        }
    });
}

#[test]
fn a_password_may_have_a_comma() {
    let (_server, zk) = in_memory();

    zk.ok("--auth digest:bob:p,w create /a --acl auth:bob:p,w:cdrwa,world:anyone:ra");

    let id = zk_blocking::acl::digest_id("bob", "p,w");
    assert_eq!(zk.ok("acl get /a"), format!("digest:{id}:cdrwa\nworld:anyone:ra\n"));
}

#[test]
fn an_x509_subject_is_normalized_in_arguments_but_not_in_imports() {
    let server = TestServer::builder().options(|options| options.certificates = true).start().unwrap();
    let zk = Zk::on(server.connect_string());
    // A server compares subjects as text, in Java's spelling, which has no space after a comma. So
    // `zk` corrects what a user types. An import restores stored ACLs, and keeps them as they are.
    let typed = "x509:CN=app, O=Lab:w";

    zk.run_words(&["create", "/a", "--acl", typed, "--acl", "world:anyone:r"]).ok();
    zk.run_with_stdin("import /b", json!([{ "path": "/", "acl": [typed, "world:anyone:r"] }]).to_string()).ok();

    assert_eq!(zk.ok("acl get /a"), "x509:CN=app,O=Lab:w\nworld:anyone:r\n");
    assert_eq!(zk.ok("acl get /b"), format!("{typed}\nworld:anyone:r\n"));
    // `find` looks for both spellings.
    assert_eq!(zk.run_words(&["find", "/", "--acl", typed]).ok(), "/a\n/b\n");
    // Java writes a rare attribute such as `GIVENNAME` as the hex digits of its DER encoding. `zk`
    // cannot know that encoding without the certificate, so it refuses instead of correcting.
    let with_rare_attribute = zk.run_words(&["create", "/c", "--acl", "x509:GIVENNAME=Jo, CN=app:r"]);
    with_rare_attribute.fails(exit::USAGE, &["matches no client"]);
}

#[test]
fn a_stored_entry_that_looks_like_two_is_found_and_shown_as_one() {
    /// A single entry, whose id is `kafka:cdrwa,world:anyone`.
    const MERGED: &str = "sasl:kafka:cdrwa,world:anyone:w";
    let server = TestServer::builder().sasl_user("kafka", "pw").start().unwrap();
    let zk = Zk::on(server.connect_string());
    zk.run_with_stdin("import /a", json!([{ "path": "/", "acl": [MERGED, "world:anyone:r"] }]).to_string()).ok();

    let shown = zk.run("acl get /a");
    zk.run_words(&["create", "/copy", "--acl", shown.stdout_text()]).ok();

    // `acl get` succeeds with a warning, and prints that entry in zkCli's unambiguous syntax.
    shown.exits_with(0, "'sasl,'kafka:cdrwa%2Cworld:anyone\n: w\nworld:anyone:r\n", &["inside its id"]);
    assert_eq!(server.node("/copy").unwrap().acl, server.node("/a").unwrap().acl);
    assert_eq!(zk.ok(&format!("find / --acl {MERGED}")), "/a\n/copy\n");
}

#[test]
fn recursive_acl_get_prints_acls_and_reports_unreadable_nodes() {
    on_each_server("lists-of-tree", |zk| {
        zk.ok("create /t");
        zk.ok("create /t/a --acl ip:10.0.0.1:w,world:anyone:r");
        let readable = "/t world:anyone:cdrwa\n/t/a ip:10.0.0.1:w,world:anyone:r\n";
        assert_eq!(zk.ok("acl get -R /t"), readable);
        assert_eq!(zk.json("acl get -R /t")[1], zk.json("acl get /t/a")[0]);
        zk.run("acl get -R /none").fails(exit::NO_NODE, &[]);

        zk.run_with_stdin(
            "shell",
            "create -p /t/b/hidden\nacl set /t/b world:anyone:a\ncreate /t/c --acl world:anyone:w",
        )
        .ok();

        // Reading an ACL needs `r` or `a`, and listing children needs `r`. So the ACL of `/t/b` is
        // printed, but its child is left out. `/t/c` grants neither permission.
        let message = ["/t/b: permission missing", "below it are left out", "/t/c: permission missing"];
        zk.run("acl get -R /t").exits_with(exit::NO_AUTH, &format!("{readable}/t/b world:anyone:a\n"), &message);
    });
}
