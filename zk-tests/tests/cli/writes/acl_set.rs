//! The checks of `acl set` before it writes, and how it handles a lost connection.
//!
//! The command warns of three risks: it opens a protected node to all clients, it covers the whole
//! tree, or the caller loses the permission to undo it.
//!
//! `zk.ok(line)` runs the `zk` binary, asserts success, and returns its output.

use super::*;

#[test]
fn without_a_terminal_each_risk_is_only_a_warning() {
    on_each_server("acl-risks", |zk| {
        zk.ok("create -p /t/open");
        for name in ["a", "b", "c", "d"] {
            zk.ok(&format!("{AUTH_AS_BOB} create /t/{name} key --acl auth::cdrwa"));
        }
        let set = |line: &str| zk.run(&format!("{AUTH_AS_BOB} acl set {line}"));

        // Opening protected nodes warns, but only while they are still protected.
        set("/t/d auth::cdrwa,world:anyone:r").warns(&["/t/d is protected"]);
        set("-R /t auth::cdrwa,world:anyone:r").warns(&["/t/a is protected", "2 other nodes"]);
        assert_eq!(zk.ok("get /t/c"), "key");
        set("-R /t auth::cdrwa,world:anyone:r").ok();
        set(&format!("-R /t {}", full_access_for("bob"))).ok();
        // The other two risks: the whole tree, and bob locking himself out.
        set("-R / auth::cdrwa").warns(&["the whole tree"]);
        set(&format!("-R /t {}", full_access_for("eve"))).warns(&["need to undo it"]);
        assert_eq!(zk.ok(&format!("{AUTH_AS_EVE} get /t/c")), "key");
    });
}

#[test]
fn a_terminal_is_asked_once_before_any_change() {
    if skip::without_program("script") {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create /a --acl world:anyone:a");
    for (answer, acl) in [("n\n", "world:anyone:a"), ("y\n", "world:anyone:r")] {
        let shown = type_into(&zk.command(&["acl", "set", "/a", "world:anyone:r"]), answer);

        assert!(shown.contains("/a is protected") && shown.contains("undo it. Go on?"), "{shown}");
        assert_eq!(acl_of(&server, "/a"), [acl]);
    }
}

#[test]
fn the_server_decides_whether_an_acl_is_valid_or_locks_the_caller_out() {
    let (_server, zk) = server_with_super_user_and_quotas();
    zk.ok("create /a");

    zk.run("acl set -R /a auth::cdrwa").fails(exit::ERROR, &["no credentials", "nothing was changed"]);
    zk.ok("acl set /a ip:127.0.0.1:a");
    zk.ok(&format!("{AUTH_AS_SUPER} acl set /a {}", full_access_for("bob")));
}

#[test]
fn a_tree_that_may_be_administered_but_not_read_is_repaired() {
    on_each_server("acl-repair", |zk| {
        zk.run_with_stdin("shell", "create -p /t/a/b/c\ncreate /t/d\nacl set -R /t world:anyone:a").ok();
        // With this ACL the caller still could not list the children, so nothing is changed.
        zk.run(&format!("acl set -R /t {}", full_access_for("eve")))
            .fails(exit::NO_AUTH, &["0 nodes have the new list"]);

        let outcome = zk.run("--json acl set -R /t world:anyone:cdrwa");

        assert_eq!(json_lines(outcome.stdout_text())[0]["set"], 5);
        assert!(stderr_of_success(outcome).contains("cannot be checked, as those below /t"));
        assert_eq!(zk.ok("find /t --acl world:anyone:cdrwa").lines().count(), 5);
    });
}

#[test]
fn acl_set_continues_after_a_disconnect() {
    struct Case<'a> {
        option: &'a str,
        acl: &'a str,
        code: i32,
        changed_nodes: usize,
    }
    let bob = full_access_for("bob");
    for Case { option, acl, code, changed_nodes } in [
        Case { option: "-R", acl: "world:anyone:ra", code: 0, changed_nodes: 3 },
        Case { option: "-R", acl: "world:anyone:r", code: 0, changed_nodes: 3 },
        Case { option: "--version 0", acl: "world:anyone:ra", code: 0, changed_nodes: 1 },
        Case { option: "-R", acl: bob.as_str(), code: 0, changed_nodes: 3 },
        // The new ACL locks the caller out, so `zk` cannot check whether its write was applied.
        Case { option: "--version 0", acl: bob.as_str(), code: exit::CONNECTION, changed_nodes: 1 },
    ] {
        let (server, zk) = in_memory();
        zk.ok("create -p /a/b/c");
        // The server applies the first `setACL`, and closes the connection instead of replying.
        server.cut_after(OpCode::SetAcl);

        let outcome = zk.run(&format!("acl set {option} /a {acl}"));

        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert_eq!(server.dump("/a").iter().filter(|node| acl_of(&server, &node.path) == [acl]).count(), changed_nodes);
    }
}

#[test]
fn a_node_whose_reply_was_lost_does_not_count_as_skipped() {
    struct Case {
        old: &'static str,
        new: String,
        code: i32,
        reported_as_set: usize,
        message: &'static str,
    }
    let bob = full_access_for("bob");
    for Case { old, new, code, reported_as_set, message } in [
        Case {
            old: "world:anyone:cdrwa",
            new: format!("{bob},world:anyone:r"),
            code: 0,
            reported_as_set: 1,
            message: "",
        },
        // The node is unreadable before and afterwards.
        Case {
            old: "world:anyone:a",
            new: bob.clone(),
            code: exit::CONNECTION,
            reported_as_set: 0,
            message: "0 nodes have the new list; 1 more may have it",
        },
    ] {
        let (server, zk) = in_memory();
        zk.ok(&format!("create /a --acl {old}"));
        server.cut_after(OpCode::SetAcl);

        let outcome = zk.run(&format!("--json acl set -R /a {new}"));

        assert_eq!(acl_of(&server, "/a").join(","), new);
        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert_eq!(json_lines(outcome.stdout_text())[0]["set"], json!(reported_as_set), "{outcome}");
        assert!(outcome.stderr.contains(message) && !outcome.stderr.contains("skipped"), "{outcome}");
    }
}

#[test]
fn writes_in_flight_at_a_disconnect_are_all_counted() {
    let (server, zk) = in_memory();
    let children = Vec::from_iter((0..300).map(|number| format!("create /a/{number}\n")));
    zk.run_with_stdin("multi", format!("create /a\n{}", children.concat())).ok();
    server.cut_after(OpCode::SetAcl);

    let outcome = zk.run(&format!("--json acl set -R /a {} world:anyone:r", full_access_for("bob")));

    assert_eq!(outcome.code, Some(0), "{outcome}");
    assert_eq!(json_lines(outcome.stdout_text())[0]["set"], json!(301), "{outcome}");
}
