//! What `acl set` checks before it writes, and what it outlasts.

use super::*;

#[test]
fn a_script_is_warned_of_each_risk_and_goes_on() {
    on_each_server("acl-risks", |zk| {
        zk.ok("create -p /t/open");
        for name in ["a", "b", "c", "d"] {
            zk.ok(&format!("{BOB} create /t/{name} key --acl auth::cdrwa"));
        }
        let set = |line: &str| zk.run(&format!("{BOB} acl set {line}"));

        set("/t/d auth::cdrwa,world:anyone:r").warns(&["/t/d is protected"]);
        set("-R /t auth::cdrwa,world:anyone:r").warns(&["/t/a is protected", "2 other nodes"]);
        assert_eq!(zk.ok("get /t/c"), "key");
        set("-R /t auth::cdrwa,world:anyone:r").ok();
        set(&format!("-R /t {}", owned_by("bob"))).ok();
        set("-R / auth::cdrwa").warns(&["the whole tree"]);
        set(&format!("-R /t {}", owned_by("eve"))).warns(&["need to undo it"]);
        assert_eq!(zk.ok(&format!("{EVE} get /t/c")), "key");
    });
}

#[test]
fn a_terminal_is_asked_once_before_any_change() {
    if skip::without_program("script") {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create /a --acl world:anyone:a");
    for (answer, list) in [("n\n", "world:anyone:a"), ("y\n", "world:anyone:r")] {
        let shown = typed(&zk.command(&["acl", "set", "/a", "world:anyone:r"]), answer);

        assert!(shown.contains("/a is protected") && shown.contains("undo it. Go on?"), "{shown}");
        assert_eq!(list_of(&server, "/a"), [list]);
    }
}

#[test]
fn the_server_decides_which_list_is_valid_and_which_locks_out() {
    let (_server, zk) = strict_server();
    zk.ok("create /a");

    zk.run("acl set -R /a auth::cdrwa").fails(1, &["no credentials", "nothing was changed"]);
    zk.ok("acl set /a ip:127.0.0.1:a");
    zk.ok(&format!("{SUPER} acl set /a {}", owned_by("bob")));
}

#[test]
fn a_tree_that_may_be_administered_but_not_read_is_repaired() {
    on_each_server("acl-repair", |zk| {
        zk.run_with("shell", "create -p /t/a/b/c\ncreate /t/d\nacl set -R /t world:anyone:a").ok();
        // This list would leave the children out of reach.
        zk.run(&format!("acl set -R /t {}", owned_by("eve"))).fails(5, &["0 nodes have the new list"]);

        let outcome = zk.run("--json acl set -R /t world:anyone:cdrwa");

        assert_eq!(values(outcome.text())[0]["set"], 5);
        assert!(notes(outcome).contains("cannot be checked, as those below /t"));
        assert_eq!(zk.ok("find /t --acl world:anyone:cdrwa").lines().count(), 5);
    });
}

#[test]
fn a_lost_connection_does_not_end_a_change_of_lists() {
    let bob = owned_by("bob");
    for (option, list, code, nodes) in [
        ("-R", "world:anyone:ra", 0, 3),
        ("-R", "world:anyone:r", 0, 3),
        ("--version 0", "world:anyone:ra", 0, 1),
        ("-R", bob.as_str(), 0, 3),
        // The command cannot see whether the lost write was applied.
        ("--version 0", bob.as_str(), 6, 1),
    ] {
        let (server, zk) = in_memory();
        zk.ok("create -p /a/b/c");
        server.cut_after(OpCode::SetAcl);

        let outcome = zk.run(&format!("acl set {option} /a {list}"));

        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert_eq!(server.dump("/a").iter().filter(|node| list_of(&server, &node.path) == [list]).count(), nodes);
    }
}

#[test]
fn a_node_whose_reply_was_lost_does_not_count_as_skipped() {
    let bob = owned_by("bob");
    for (old, new, code, set, said) in [
        ("world:anyone:cdrwa", format!("{bob},world:anyone:r"), 0, 1, ""),
        // The node is unreadable before and afterwards.
        ("world:anyone:a", bob.clone(), 6, 0, "0 nodes have the new list; 1 more may have it"),
    ] {
        let (server, zk) = in_memory();
        zk.ok(&format!("create /a --acl {old}"));
        server.cut_after(OpCode::SetAcl);

        let outcome = zk.run(&format!("--json acl set -R /a {new}"));

        assert_eq!(list_of(&server, "/a").join(","), new);
        assert_eq!((outcome.code, &values(outcome.text())[0]["set"]), (Some(code), &json!(set)), "{outcome}");
        assert!(outcome.stderr.contains(said) && !outcome.stderr.contains("skipped"), "{outcome}");
    }
}

#[test]
fn many_lists_in_flight_at_a_lost_connection_are_all_counted() {
    let (server, zk) = in_memory();
    let children = Vec::from_iter((0..300).map(|number| format!("create /a/{number}\n")));
    zk.run_with("multi", format!("create /a\n{}", children.concat())).ok();
    server.cut_after(OpCode::SetAcl);

    let outcome = zk.run(&format!("--json acl set -R /a {} world:anyone:r", owned_by("bob")));

    assert_eq!((outcome.code, &values(outcome.text())[0]["set"]), (Some(0), &json!(301)), "{outcome}");
}
