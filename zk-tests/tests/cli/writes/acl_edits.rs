//! `zk acl add` and `zk acl remove`, and the warning of `zk acl set -R` that names them.

use super::*;

fn id_of(user: &str) -> String {
    format!("digest:{}", digest_id(user, "pw"))
}

#[test]
fn only_the_named_permissions_of_the_named_identity_change() {
    on_each_server("acl-edit", |zk| {
        let [bob, eve, ann] = ["bob", "eve", "ann"].map(id_of);
        let as_bob = |line: &str| zk.ok(&format!("{AUTH_AS_BOB} {line}"));
        let changed = |line: &str| json_lines(&as_bob(&format!("--json acl {line}")))[0]["set"].clone();
        as_bob(&format!("create /t --acl {bob}:cdrwa,{eve}:r"));
        as_bob(&format!("create /t/key --acl {bob}:cdrwa"));

        assert_eq!(changed(&format!("add -R /t {ann}:rw")), 2);
        assert_eq!(changed(&format!("add -R /t {ann}:r")), 0);
        assert_eq!(changed(&format!("add /t {eve}:w")), 1);
        assert_eq!(as_bob("acl get -R /t"), format!("/t {bob}:cdrwa,{eve}:rw,{ann}:rw\n/t/key {bob}:cdrwa,{ann}:rw\n"));

        assert_eq!(changed(&format!("remove -R /t {ann}:w {eve}:cdrwa")), 2);
        assert_eq!(changed(&format!("remove -R /t {ann}:w {eve}:cdrwa")), 0);
        assert_eq!(as_bob("acl get -R /t"), format!("/t {bob}:cdrwa,{ann}:r\n/t/key {bob}:cdrwa,{ann}:r\n"));
    });
}

#[test]
fn an_identity_loses_a_permission_in_all_of_its_entries() {
    let (server, zk) = in_memory();
    zk.ok("create /a --acl world:anyone:ra,ip:10.0.0.1:rw,ip:10.0.0.1:cw");

    zk.ok("acl add /a ip:10.0.0.1:c");
    assert_eq!(server.node("/a").unwrap().stat.aversion, 0);
    zk.ok("acl remove /a ip:10.0.0.1:w");

    assert_eq!(acl_of(&server, "/a"), ["world:anyone:ra", "ip:10.0.0.1:r", "ip:10.0.0.1:c"]);
}

#[test]
fn auth_stands_for_the_credentials_of_the_command() {
    let (server, zk) = in_memory();
    zk.ok(&format!("{AUTH_AS_BOB} create /a --acl auth::cdrwa"));

    for _ in 0..2 {
        zk.ok(&format!("{AUTH_AS_BOB} {AUTH_AS_EVE} acl add /a auth::cdrwa"));
        assert_eq!(acl_of(&server, "/a"), [full_access_for("bob"), full_access_for("eve")]);
        assert_eq!(server.node("/a").unwrap().stat.aversion, 1);
    }
    zk.run(&format!("{AUTH_AS_BOB} acl remove /a auth::cdrwa")).warns(&["need to undo it"]);
    assert_eq!(acl_of(&server, "/a"), [full_access_for("eve")]);

    zk.run("acl add / auth::r").fails(exit::ERROR, &["no credentials", "nothing was changed"]);
    zk.run_with_stdin("shell", "addauth digest eve:pw\nacl add / auth::r").fails(exit::ERROR, &["which ids"]);
}

#[test]
fn an_empty_result_and_invalid_entries_change_nothing() {
    let (server, zk) = in_memory();
    zk.ok("create /a --acl world:anyone:cdrwa,ip:127.0.0.1:cdrwa");
    zk.ok("create /a/b");

    for option in ["", "--dry-run"] {
        zk.run(&format!("acl remove -R {option} /a world:anyone:cdrwa"))
            .fails(exit::USAGE, &["/a/b", "would grant no permission", "nothing was changed"]);
    }
    for command in ["add", "remove"] {
        zk.run(&format!("acl {command} /a world:anyone:")).fails(exit::USAGE, &["names no permission"]);
        zk.run(&format!("acl {command} /a digest:bob:pw:r")).fails(exit::USAGE, &["not a password"]);
        zk.run(&format!("acl {command} /a ip:nowhere:r")).fails(exit::ERROR, &["invalid ACL"]);
        zk.run(&format!("acl {command} -R /a/ world:anyone:r")).fails(exit::USAGE, &[]);
        zk.run(&format!("acl {command} -R /none world:anyone:r")).fails(exit::NO_NODE, &[]);
    }
    assert!(server.dump("/a").iter().all(|node| node.stat.aversion == 0));
}

#[test]
fn a_node_with_masked_hashes_is_reported_and_skipped() {
    on_each_server("acl-masked", |zk| {
        let acl = format!("{},world:anyone:r", full_access_for("bob"));
        zk.ok("create /t");
        zk.ok(&format!("{AUTH_AS_BOB} create /t/b --acl {acl}"));

        // The masked ACL seems not to contain bob's id, but that must not count as success.
        for option in ["", "-n"] {
            zk.run(&format!("acl remove {option} /t/b {}", full_access_for("bob"))).fails(exit::NO_AUTH, &["/t/b"]);
        }
        zk.run(&format!("acl add -R /t {}:r", id_of("eve")))
            .fails(exit::NO_AUTH, &["/t/b", "1 nodes have the new ACL", "1 were skipped"]);

        assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} acl get -R /t/b")), format!("/t/b {acl}\n"));
    });
}

#[test]
fn a_dry_run_prints_the_risks_and_the_changes() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok("create /a/b --acl ip:127.0.0.1:ra");

    zk.run("acl add -Rn /a world:anyone:r").exits_with(
        0,
        "~ /a/b acl ip:127.0.0.1:ra -> ip:127.0.0.1:ra,world:anyone:r\n",
        &["/a/b is protected"],
    );
    zk.run("acl remove -n /a/b ip:127.0.0.1:a").exits_with(
        0,
        "~ /a/b acl ip:127.0.0.1:ra -> ip:127.0.0.1:r\n",
        &["need to undo it"],
    );
    assert_eq!(acl_of(&server, "/a/b"), ["ip:127.0.0.1:ra"]);
}

#[test]
fn on_a_terminal_a_lockout_needs_confirmation() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create /a");
    for (answer, acl) in [("n\n", "world:anyone:cdrwa"), ("y\n", "world:anyone:cdrw")] {
        let shown = type_into(&zk.command(&["acl", "remove", "/a", "world:anyone:a"]), answer);

        assert!(shown.contains("undo it. Go on?"), "{shown}");
        assert_eq!(acl_of(&server, "/a"), [acl]);
    }
}

#[test]
fn revoking_and_granting_read_reaches_the_whole_tree() {
    on_each_server("acl-edit-read", |zk| {
        zk.ok("create -p /t/a/b/c");

        assert_eq!(zk.json("acl remove -R /t world:anyone:r")[0]["set"], 4);
        zk.run("acl remove -R /t world:anyone:w").fails(exit::NO_AUTH, &["the nodes below it are left out"]);
        zk.run("acl add -R /t world:anyone:rw").warns(&["cannot be checked, as those below /t"]);

        assert_eq!(zk.ok("find /t --acl world:anyone:cdrwa").lines().count(), 4);
    });
}

#[test]
fn a_concurrent_change_of_the_acl_is_kept() {
    for option in ["", "-R"] {
        let (server, zk) = in_memory();
        zk.ok("create /a");
        // Another client adds an entry after each of the first five reads of the ACL.
        let mut addresses = 1..=5;
        let proxy = proxy_with_reply_hook(server.address(), move |op| {
            if let Some(number) = (op == OpCode::GetAcl).then(|| addresses.next()).flatten() {
                zk.ok(&format!("acl add /a ip:10.0.0.{number}:r"));
            }
            ReplyAction::Forward
        });

        Zk::on(proxy.address().to_string()).ok(&format!("acl add {option} /a ip:10.0.0.6:r"));

        let added = Vec::from_iter((1..=6).map(|number| format!("ip:10.0.0.{number}:r")));
        assert_eq!(acl_of(&server, "/a")[1..], added);
    }
}

#[test]
fn after_a_lost_reply_the_acl_shows_whether_the_edit_was_applied() {
    for option in ["", "-R"] {
        let (server, zk) = in_memory();
        zk.ok("create /a");

        server.cut_after(OpCode::SetAcl);
        assert_eq!(zk.json(&format!("acl remove {option} /a world:anyone:w"))[0]["set"], 1);
        assert_eq!(server.node("/a").unwrap().stat.aversion, 1);

        // This edit makes the ACL unreadable.
        server.cut_after(OpCode::SetAcl);
        zk.run(&format!("acl remove {option} /a world:anyone:ra")).fails(exit::CONNECTION, &["/a"]);
    }
}

#[test]
fn acl_set_warns_if_it_replaces_acls_that_differ() {
    let (_server, zk) = in_memory();
    zk.ok("create /t --acl world:anyone:cdrwa,ip:10.0.0.1:r");
    zk.ok("create /t/reordered --acl ip:10.0.0.1:r,world:anyone:cdrwa");
    // The command cannot replace this ACL, so it does not count.
    zk.ok("create /t/foreign --acl world:anyone:r");
    let skipping = zk.run("acl set -Rn /t ip:127.0.0.1:cdrwa");
    assert!(skipping.code == Some(exit::NO_AUTH) && !skipping.stderr.contains("differ"), "{skipping}");
    zk.ok("rm /t/foreign");
    zk.ok("create /t/other");

    zk.run("acl set -R /t ip:127.0.0.1:cdrwa").warns(&["those of /t and /t/other", "zk acl add", "zk acl remove"]);
    zk.ok("acl set -R /t ip:127.0.0.1:cdrwa");
}

#[cfg(unix)]
#[test]
fn the_warning_of_acl_set_follows_the_result() {
    let (_server, zk) = in_memory();
    zk.ok("create /t");
    zk.ok("create /t/a --acl ip:127.0.0.1:ra");

    let joined = zk.run_in_bash("zk --json acl set -R /t ip:127.0.0.1:cdrwa 2>&1").ok();

    let (result, warning) = joined.split_once('\n').unwrap();
    assert_eq!(json_lines(result)[0]["set"], 2);
    assert!(warning.starts_with("zk: warning: -R replaces"), "{joined}");
}
