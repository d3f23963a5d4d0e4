//! The checks of `zk acl set` before it writes, and how it handles a lost connection.
//!
//! The command warns if the change has one of three risks:
//!
//! * It *opens* a protected node: all clients gain a permission, as with `world:anyone:r`.
//! * It covers the whole tree, with `-R /`.
//! * It locks the caller out, by removing the `ADMIN` permission (`a`) needed to undo the change.

use super::*;

#[test]
fn without_a_terminal_each_risk_needs_the_yes_option() {
    on_each_server("acl-risks", |zk| {
        zk.ok("create -p /t/open");
        for name in ["a", "b", "c", "d"] {
            zk.ok(&format!("{AUTH_AS_BOB} create /t/{name} key --acl auth::cdrwa"));
        }
        let set = |line: &str| zk.run(&format!("{AUTH_AS_BOB} acl set {line}"));

        let assert_needs_yes = |line: &str, risks: &[&str]| {
            let acls = || zk.ok(&format!("{AUTH_AS_BOB} acl get -R /t"));
            let before = acls();
            set(line).fails(exit::USAGE, &[risks, &["--yes", "nothing was changed"]].concat());
            assert_eq!(acls(), before);
            set(&format!("--yes {line}")).warns(risks);
        };

        // `/t/d` is opened first, so the "2 other nodes" are `/t/b` and `/t/c`.
        assert_needs_yes("/t/d auth::cdrwa,world:anyone:r", &["/t/d is protected"]);
        assert_needs_yes("-R /t auth::cdrwa,world:anyone:r", &["/t/a is protected", "2 other nodes"]);
        assert_eq!(zk.ok("get /t/c"), "key");
        // There is no risk in opening nodes that are already open, or in protecting them again.
        set("-R /t auth::cdrwa,world:anyone:r").ok();
        set(&format!("-R /t {}", full_access_for("bob"))).ok();
        assert_needs_yes(&format!("-R /t {}", full_access_for("eve")), &["need to undo it"]);
        assert_eq!(zk.ok(&format!("{AUTH_AS_EVE} get /t/c")), "key");
    });
}

#[test]
fn on_a_terminal_the_user_is_asked_once_before_any_change() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    // The change has two risks: all clients gain `READ`, and the caller loses `ADMIN`. One question
    // covers both.
    zk.ok("create /a --acl ip:127.0.0.1:a");
    for (answer, acl) in [("n\n", "ip:127.0.0.1:a"), ("y\n", "world:anyone:r")] {
        let shown = type_into(&zk.command(&["acl", "set", "/a", "world:anyone:r"]), answer);

        assert!(shown.contains("/a is protected") && shown.contains("undo it. Go on?"), "{shown}");
        assert_eq!(acl_of(&server, "/a"), [acl]);
    }
}

/// The text of an ACL does not show whether it matches the caller. So `zk` first tries it out on
/// the server, in transactions that change nothing.
#[test]
fn the_server_decides_whether_an_acl_is_valid_or_locks_the_caller_out() {
    let (_server, zk) = server_with_super_user_and_quotas();
    zk.ok("create /a");

    // `auth` stands for the caller's credentials. There are none, so the server refuses the ACL.
    zk.run("acl set -R /a auth::cdrwa").fails(exit::ERROR, &["no credentials", "nothing was changed"]);
    // No warning of a lock-out: the server sees the caller at this address.
    zk.ok("acl set /a ip:127.0.0.1:a");
    // No warning either: the ACL names only bob, but ACLs do not restrict the super user.
    zk.ok(&format!("{AUTH_AS_SUPER} acl set /a {}", full_access_for("bob")));
}

#[test]
fn a_caller_with_only_admin_can_make_a_tree_readable_again() {
    on_each_server("acl-repair", |zk| {
        zk.run_with_stdin("shell", "create -p /t/a/b/c\ncreate /t/d\nacl set -R /t world:anyone:a").ok();
        // The caller now lacks `READ`. An ACL for eve would not let it list the children either, so
        // nothing is changed.
        zk.run(&format!("acl set --yes -R /t {}", full_access_for("eve")))
            .fails(exit::NO_AUTH, &["0 nodes have the new ACL"]);

        // This ACL grants `READ`, so `zk` can set a node and then list its children. It reaches all
        // five nodes that way.
        let outcome = zk.run("--json --yes acl set -R /t world:anyone:cdrwa");

        assert_eq!(json_lines(outcome.stdout_text())[0]["set"], 5);
        // Before the change, `zk` could not see below `/t`. So it warns that it may open nodes
        // whose old ACLs it has not checked.
        assert!(stderr_of_success(outcome).contains("cannot be checked, as those below /t"));
        assert_eq!(zk.ok("find /t --acl world:anyone:cdrwa").lines().count(), 5);
    });
}

/// After a lost reply, `zk` resends the `setACL`. If the first request was applied, the second may
/// fail with `NoAuth` or `BadVersion`. `zk` then reads the ACL to see whether it was set.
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
        // The caller keeps `ADMIN`, so the resent write succeeds.
        Case { option: "-R", acl: "world:anyone:ra", code: 0, changed_nodes: 3 },
        // The resent write fails with `NoAuth`, but `zk` can read the new ACL.
        Case { option: "-R", acl: "world:anyone:r", code: 0, changed_nodes: 3 },
        // The resent write fails with `BadVersion`, but `zk` can read the new ACL.
        Case { option: "--version 0", acl: "world:anyone:ra", code: 0, changed_nodes: 1 },
        // The new ACL locks the anonymous caller out. With `-R`, `zk` could read the node before
        // the write and cannot now, which shows that the write was applied. It still reaches all
        // three nodes, because it sets children before their parents.
        Case { option: "-R", acl: bob.as_str(), code: 0, changed_nodes: 3 },
        // The same lock-out, but without an earlier read to compare with: the outcome is unknown.
        Case { option: "--version 0", acl: bob.as_str(), code: exit::CONNECTION, changed_nodes: 1 },
    ] {
        let (server, zk) = in_memory();
        zk.ok("create -p /a/b/c");
        server.cut_after(OpCode::SetAcl);

        let outcome = zk.run(&format!("acl set --yes {option} /a {acl}"));

        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert_eq!(server.dump("/a").iter().filter(|node| acl_of(&server, &node.path) == [acl]).count(), changed_nodes);
    }
}

/// `-R` reports a node as skipped if it may not set its ACL. Here, the resent write gets `NoAuth`
/// only because the first one was applied and has removed the caller's `ADMIN`.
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
        // The node stays readable, so `zk` sees that it has the new ACL.
        Case {
            old: "world:anyone:cdrwa",
            new: format!("{bob},world:anyone:r"),
            code: 0,
            reported_as_set: 1,
            message: "",
        },
        // The caller lacks `READ` both before and after the write, so a refused read proves
        // nothing. The node counts as in doubt.
        Case {
            old: "world:anyone:a",
            new: bob.clone(),
            code: exit::CONNECTION,
            reported_as_set: 0,
            message: "0 nodes have the new ACL; 1 more may have it",
        },
    ] {
        let (server, zk) = in_memory();
        zk.ok(&format!("create /a --acl {old}"));
        server.cut_after(OpCode::SetAcl);

        let outcome = zk.run(&format!("--json --yes acl set -R /a {new}"));

        assert_eq!(acl_of(&server, "/a").join(","), new);
        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert_eq!(json_lines(outcome.stdout_text())[0]["set"], json!(reported_as_set), "{outcome}");
        assert!(outcome.stderr.contains(message) && !outcome.stderr.contains("skipped"), "{outcome}");
    }
}

#[test]
fn writes_in_flight_at_a_disconnect_are_all_counted() {
    let (server, zk) = in_memory();
    // Enough children that many `setACL` requests are in flight at once.
    let children = Vec::from_iter((0..300).map(|number| format!("create /a/{number}\n")));
    zk.run_with_stdin("multi", format!("create /a\n{}", children.concat())).ok();
    server.cut_after(OpCode::SetAcl);

    // This ACL removes the caller's `ADMIN`, so an applied write fails when it is resent. It keeps
    // `READ`, so `zk` can still confirm the write for `/a` and each of its 300 children.
    let outcome = zk.run(&format!("--json --yes acl set -R /a {} world:anyone:r", full_access_for("bob")));

    assert_eq!(outcome.code, Some(0), "{outcome}");
    assert_eq!(json_lines(outcome.stdout_text())[0]["set"], json!(301), "{outcome}");
}

#[test]
fn a_write_is_resent_after_each_lost_reply_but_only_three_times() {
    for (lost_replies, code) in [(3, 0), (4, exit::CONNECTION)] {
        let (server, zk) = in_memory();
        zk.ok("create /a");
        let mut writes = 0;
        let proxy = proxy_with_reply_hook(server.address(), move |op| {
            writes += usize::from(op == OpCode::SetAcl);
            if op == OpCode::SetAcl && writes <= lost_replies { ReplyAction::Disconnect } else { ReplyAction::Forward }
        });

        let outcome = Zk::on(proxy.connect_string()).run("acl set /a world:anyone:ra");

        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert_eq!(server.requests()[&OpCode::SetAcl], 4);
    }
}

/// The new ACL grants `READ`, so a refused read is no evidence that the node has it.
#[test]
fn a_lost_write_stays_in_doubt_if_another_client_makes_the_node_unreadable() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    let mut other_client = Some(zk);
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        let Some(zk) = other_client.take_if(|_| op == OpCode::SetAcl) else { return ReplyAction::Forward };
        zk.set_irreversible_acl("/a", "world:anyone:c");
        ReplyAction::Disconnect
    });

    let outcome = Zk::on(proxy.connect_string()).run("acl set -R /a world:anyone:ra");

    outcome.fails(exit::CONNECTION, &["0 nodes have the new ACL; 1 more may have it"]);
}
