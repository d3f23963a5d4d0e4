//! `wait`, and commands that `watch` runs.

use std::os::unix::process::ExitStatusExt;

use serde_json::Value;

use crate::support::{in_memory, on_each_server};

#[test]
fn waiting_ends_when_a_node_comes_changes_or_goes() {
    on_each_server("wait", |zk| {
        let (there, done) = (zk.start("wait /a"), zk.start("--json wait /a --data done"));
        zk.ok("create /a begun");
        assert!(there.end().0.success());
        zk.ok("set /a done");
        let mut done = done;
        let value: Value = serde_json::from_str(&done.line()).unwrap();
        assert_eq!((&value["path"], &value["stat"]["version"]), (&"/a".into(), &1.into()));
        assert!(done.end().0.success());

        let gone = zk.start("wait /a --gone");
        zk.ok("rm /a");
        assert!(gone.end().0.success());
        zk.ok("wait /a --gone");
    });
}

#[test]
fn waiting_for_too_long_is_124() {
    let (_server, zk) = in_memory();
    zk.ok("create /a x");

    zk.run("wait /b --timeout 200ms").fails(124, &["zk: /b: the node does not exist after 200ms"]);
    zk.run("wait /a --gone --timeout 200ms").fails(124, &["the node still exists"]);
    zk.run("wait /a --data y --timeout 200ms").fails(124, &["the node does not have this data"]);
}

#[test]
fn waiting_goes_on_in_the_next_session() {
    let (server, zk) = in_memory();
    let waiting = zk.start("wait /a");
    crate::support::wait_until(|| !server.watches().is_empty());

    server.expire_sessions();
    crate::support::wait_until(|| !server.watches().is_empty());
    zk.ok("create /a");

    assert!(waiting.end().0.success());
}

#[test]
fn a_command_is_run_for_each_event() {
    on_each_server("watch-command", |zk| {
        zk.ok("create /a");
        let script = "echo $ZK_EVENT $ZK_PATH; test $ZK_EVENT = NodeDeleted";
        let mut watching = zk.start_words(&["watch", "/a", "-n", "2", "--", "sh", "-c", script]);
        assert_eq!(watching.note(), "zk: watching /a");

        zk.ok("set /a x");
        assert_eq!(watching.line(), "NodeDataChanged /a");
        assert_eq!(watching.note(), "zk: /a: the command failed with exit code 1");
        zk.ok("rm /a");
        assert_eq!(watching.line(), "NodeDeleted /a");
        assert!(watching.end().0.success());
    });
}

#[test]
fn a_command_that_is_interrupted_ends_the_watch() {
    let (_server, zk) = in_memory();
    let mut watching = zk.start_words(&["watch", "/a", "--", "sh", "-c", "echo begun; exec sleep 60"]);
    watching.note();
    zk.ok("create /a");
    assert_eq!(watching.line(), "begun");

    watching.signal("INT");

    let (status, _) = watching.end();
    assert!(status.code() == Some(130) || status.signal() == Some(2), "{status}");
}
