//! `watch` and `wait`.
//!
//! A bare `stderr_line()` after `zk.start` waits for "zk: watching …", which means that the watch
//! is set.

use crate::prelude::*;

#[test]
fn watch_prints_one_line_per_event_until_interrupted() {
    on_each_server("watch", |zk| {
        let mut watch = zk.start("watch /a");
        assert_eq!(watch.stderr_line(), "zk: watching /a");

        for line in ["create /a", "set /a x", "create /a/b", "set /a/b x", "rm -r /a"] {
            zk.ok(line);
        }

        // Without `-R`, setting the child's data causes no event. `rm -r` causes the last two.
        for event in ["NodeCreated", "NodeDataChanged", "NodeChildrenChanged", "NodeChildrenChanged", "NodeDeleted"] {
            assert_eq!(watch.stdout_line(), format!("{event} /a"));
        }
        watch.signal("INT");
        assert_eq!(watch.wait_for_exit().status.signal(), Some(SIGINT));
    });
}

#[test]
fn a_recursive_watch_reports_every_change_below() {
    on_each_server("watch-all", |zk| {
        let mut watch = zk.start("watch -R -n 4 /");
        watch.stderr_line();

        for line in ["create /a", "create /a/b", "set /a/b x", "rm /a/b"] {
            zk.ok(line);
        }

        for event in ["NodeCreated /a", "NodeCreated /a/b", "NodeDataChanged /a/b", "NodeDeleted /a/b"] {
            assert_eq!(watch.stdout_line(), event);
        }
        assert_eq!(watch.wait_for_exit().status.code(), Some(0));
    });
}

#[test]
fn events_in_json_name_their_transaction() {
    let (server, zk) = in_memory();
    let mut watch = zk.start("--json watch -n 1 /a");
    watch.stderr_line();

    zk.ok("create /a");

    let event = json_lines(&watch.stdout_line()).remove(0);
    let created = server.node("/a").unwrap().stat.czxid.to_string();
    assert_eq!(event, json!({ "event": "NodeCreated", "path": "/a", "zxid": created }));
}

#[test]
fn watch_reports_a_disconnect_and_an_expiry_and_continues() {
    let (server, zk) = in_memory();
    let mut watch = zk.start("watch /a");
    watch.stderr_line();

    // After a reconnect, `Resync` says that events may have been missed.
    server.cut_connections();
    assert_eq!(watch.stdout_line(), "Resync /a");
    zk.ok("create /a");
    assert_eq!(watch.stdout_line(), "NodeCreated /a");

    server.expire_sessions();
    assert_eq!(watch.stderr_line(), "zk: watching /a");
    zk.ok("rm /a");
    assert_eq!([watch.stdout_line(), watch.stdout_line()], ["SessionExpired /a", "NodeDeleted /a"]);
}

#[test]
fn with_data_each_event_is_followed_by_the_data_of_its_node() {
    on_each_server("watch-data", |zk| {
        let mut watch = zk.start("watch -R --data /a");
        watch.stderr_line();

        for (line, printed) in [
            ("create /a one", &["NodeCreated /a", "one"][..]),
            ("create /a/b", &["NodeCreated /a/b", ""]),
            ("rm /a/b", &["NodeDeleted /a/b"]),
            ("set /a \x1b[2J", &["NodeDataChanged /a", "\x1b[2J"]),
        ] {
            zk.ok(line);

            assert_eq!(Vec::from_iter(printed.iter().map(|_| watch.stdout_line())), printed);
        }
    });
}

#[test]
fn with_data_an_event_in_json_has_the_fields_of_get() {
    let (_server, zk) = in_memory();
    let mut watch = zk.start("--json watch --data /a");
    watch.stderr_line();

    zk.run_with_stdin("create /a -", &b"\xff"[..]).ok();
    let created = json_lines(&watch.stdout_line()).remove(0);
    let mut expected = zk.json("get /a").remove(0);
    zk.ok("rm /a");
    let deleted = json_lines(&watch.stdout_line()).remove(0);

    expected["event"] = "NodeCreated".into();
    expected["zxid"] = expected["stat"]["czxid"].clone();
    assert_eq!(created, expected);
    assert_eq!(deleted, json!({ "event": "NodeDeleted", "path": "/a", "zxid": deleted["zxid"] }));
    zk.run("watch --data /a -- true").fails(exit::USAGE, &["--data"]);
}

#[test]
fn with_data_a_burst_of_changes_ends_on_the_latest_value() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    let mut watch = zk.start("watch --data -n 50 /a");
    watch.stderr_line();

    zk.run_with_stdin("shell", String::from_iter((1..=50).map(|value| format!("set /a {value}\n")))).ok();

    let lines = Vec::from_iter((0..100).map(|_| watch.stdout_line()));
    assert_eq!(lines[98..], ["NodeDataChanged /a", "50"]);
}

#[test]
fn with_data_the_events_that_have_arrived_share_a_read_and_keep_to_the_count() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    let mut watch = zk.start("watch --data -n 150 /a");
    watch.stderr_line();

    zk.run_with_stdin("multi", "set /a x\n".repeat(200)).ok();

    let printed = std::io::read_to_string(watch.stdout.take().unwrap()).unwrap();
    assert_eq!(printed, "NodeDataChanged /a\nx\n".repeat(150));
    // One read checks the permission. All events have arrived before the reply to the second.
    assert!(server.requests()[&OpCode::GetData] <= 3, "{:?}", server.requests());
}

#[test]
fn with_data_a_burst_on_many_nodes_keeps_its_order() {
    let (_server, zk) = in_memory();
    let mut watch = zk.start("watch -R --data /");
    watch.stderr_line();

    let recreate = |number| format!("create /{number}\ndelete /{number}\ncreate /{number} {number}\n");
    zk.run_with_stdin("multi", String::from_iter((0..100).map(recreate))).ok();

    for number in 0..100 {
        let created = format!("NodeCreated /{number}\n{number}");
        let printed = [(); 5].map(|()| watch.stdout_line()).join("\n");
        assert_eq!(printed, format!("{created}\nNodeDeleted /{number}\n{created}"));
    }
}

#[test]
fn with_data_a_gap_that_ends_a_burst_is_printed() {
    // More nodes than `zk` reads at once, so that events still wait when the first read is lost.
    const NODES: usize = 50;
    let (server, zk) = in_memory();
    let mut watch = zk.start("watch -R --data /a");
    watch.stderr_line();
    zk.ok("create /a top");
    assert_eq!([watch.stdout_line(), watch.stdout_line()], ["NodeCreated /a", "top"]);
    server.cut_after(OpCode::GetData);

    zk.run_with_stdin("multi", "create -s /a/n x\n".repeat(NODES)).ok();

    let mut lines = std::iter::repeat_with(|| watch.stdout_line()).take(2 * NODES + 1);
    assert!(lines.any(|line| line == "Resync /a"));
}

#[test]
fn with_data_a_lost_read_is_repeated() {
    let (server, zk) = in_memory();
    let mut watch = zk.start("watch --data /a");
    watch.stderr_line();
    server.cut_after(OpCode::GetData);

    zk.ok("create /a one");

    assert_eq!([(); 4].map(|()| watch.stdout_line()), ["NodeCreated /a", "one", "Resync /a", "one"]);
}

#[test]
fn with_data_the_changes_that_a_tree_had_during_a_gap_are_printed() {
    let (server, zk) = in_memory();
    zk.ok("create /a top");
    zk.ok("create /a/b old");
    let mut watch = zk.start("watch -R --data /a");
    watch.stderr_line();

    watch.signal("STOP");
    server.expire_sessions();
    zk.ok("set /a/b new");
    watch.signal("CONT");

    let mut lines = std::iter::repeat_with(|| watch.stdout_line()).take_while(|line| !line.is_empty());
    assert!(lines.any(|line| line == "SessionExpired /a"));
    assert_eq!(Vec::from_iter(lines.take(3)), ["top", "SessionExpired /a/b", "new"]);
}

#[test]
fn with_data_a_terminal_gets_escaped_data() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    thread::scope(|scope| {
        let watch = scope.spawn(|| zk.on_terminal("watch --data -n 1 /a"));
        wait_until("the watch is set", || !server.watches().is_empty());

        zk.ok("create /a \x1b[2J");

        let shown = watch.join().unwrap().ok();
        assert!(shown.ends_with("NodeCreated /a\r\n\\u{1b}[2J\r\n"), "{shown:?}");
    });
}

#[test]
fn a_watch_ends_quietly_when_its_output_is_closed() {
    let (_server, zk) = in_memory();
    let mut watch = zk.start("watch /a");
    watch.stderr_line();
    drop(watch.stdout.take());

    zk.ok("create /a");

    let Exited { status, stderr: rest } = watch.wait_for_exit();
    assert_eq!(status.code(), Some(0));
    assert_eq!(rest, "");
}

#[test]
fn a_watch_ends_without_an_event_when_its_pipe_loses_its_reader() {
    let (server, zk) = in_memory();
    for line in ["watch /a", "watch -R --data /a"] {
        let mut watch = zk.start(line);
        watch.wait_for_stderr("watching");

        drop(watch.stdout.take());

        wait_until("the session has ended", || server.sessions().is_empty());
        let Exited { status, stderr } = watch.wait_for_exit();
        assert_eq!((status.code(), &*stderr), (Some(0), ""));
    }
}

#[test]
fn a_watch_with_a_count_or_a_command_outlasts_the_reader_of_its_pipe() {
    let (server, zk) = in_memory();
    let [mut counting, _with_command, plain] = ["watch -n 1 /a", "watch /a -- zk rm /a", "watch /a"].map(|line| {
        let mut watch = zk.start(line);
        watch.wait_for_stderr("watching");
        drop(watch.stdout.take());
        watch
    });

    plain.wait_for_exit();

    assert!(counting.child.try_wait().unwrap().is_none());
    zk.ok("create /a");
    assert!(counting.wait_for_exit().status.success());
    wait_until("the node is deleted", || server.node("/a").is_none());
}

#[test]
fn wait_ends_when_a_node_is_created_changed_or_deleted() {
    on_each_server("wait", |zk| {
        let until_created = zk.start("wait /a");
        let mut until_done = zk.start("--json wait /a --data done");
        zk.ok("create /a begun");
        assert!(until_created.wait_for_exit().status.success());
        zk.ok("set /a done");
        let value: Value = serde_json::from_str(&until_done.stdout_line()).unwrap();
        assert_eq!(value["path"], "/a");
        assert_eq!(value["stat"]["version"], 1);
        assert!(until_done.wait_for_exit().status.success());

        let gone = zk.start("wait /a --gone");
        zk.ok("rm /a");
        assert!(gone.wait_for_exit().status.success());
        zk.ok("wait /a --gone");
    });
}

#[test]
fn a_wait_that_times_out_exits_with_124() {
    let (_server, zk) = in_memory();
    zk.ok("create /a x");

    zk.times_out("wait /b", exit::TIMED_OUT, &["zk: /b: the node does not exist after TIMEOUT"]);
    zk.times_out("wait /a --gone", exit::TIMED_OUT, &["the node still exists"]);
    zk.times_out("wait /a --data y", exit::TIMED_OUT, &["the node does not have this data"]);
}

/// Starts a `wait`, and calls `disturb` once its watch is set. Asserts that it times out with an
/// unknown state, for this cause.
#[track_caller]
fn assert_state_is_unknown(arguments: &str, cause: &str, disturb: impl Fn(&TestServer, &Zk)) {
    let stderr = with_growing_timeout(|timeout| {
        let server = TestServer::builder().max_session_timeout(Duration::from_mins(2)).start().unwrap();
        let zk = Zk::on(server.connect_string());
        zk.ok("create /a x");
        // With this session timeout, no heartbeat reveals a lost reply before the time is up.
        let mut waiting = zk.start(&format!("--session-timeout 2m --timeout {timeout} wait {arguments}"));
        wait_until("the watch is set", || !server.watches().is_empty() || waiting.child.try_wait().unwrap().is_some());

        disturb(&server, &zk);

        let Exited { status, stderr } = waiting.wait_for_exit();
        println!("{status}: {stderr}");
        let is_unknown = stderr.contains(&format!("the state of the node is unknown after {timeout}: {cause}"));
        (status.code() == Some(exit::TIMED_OUT) && is_unknown).then_some(stderr)
    });
    assert!(!stderr.contains("still exists") && !stderr.contains("the node does not"), "{stderr}");
}

#[test]
fn a_wait_that_is_cut_off_claims_nothing_about_the_node() {
    for arguments in ["/b", "/a --gone", "/a --data y"] {
        assert_state_is_unknown(arguments, "there is no connection", |server, _| {
            server.refuse_connections(true);
            server.cut_connections();
        });
    }
}

#[test]
fn a_wait_whose_read_after_an_event_has_no_reply_claims_nothing_about_the_node() {
    assert_state_is_unknown("/a --data y", "no reply in time", |server, zk| {
        server.swallow_reply(OpCode::GetData);
        zk.ok("set /a y");
    });
}

#[test]
fn wait_continues_after_a_session_expiry() {
    let (server, zk) = in_memory();
    let waiting = zk.start("wait /a");
    wait_until("the watch is set", || !server.watches().is_empty());

    server.expire_sessions();
    wait_until("the watch is set again", || !server.watches().is_empty());
    zk.ok("create /a");

    assert!(waiting.wait_for_exit().status.success());
}

#[test]
#[cfg(unix)]
fn a_command_is_run_for_each_event_until_it_fails() {
    on_each_server("watch-command", |zk| {
        zk.ok("create /a");
        let script = "echo $ZK_EVENT $ZK_PATH; test $ZK_EVENT = NodeDataChanged || exit 9";
        let mut watching = zk.start_words(&["watch", "/a", "--", "sh", "-c", script]);
        assert_eq!(watching.stderr_line(), "zk: watching /a");

        zk.ok("set /a x");
        assert_eq!(watching.stdout_line(), "NodeDataChanged /a");
        zk.ok("rm /a");
        assert_eq!(watching.stdout_line(), "NodeDeleted /a");

        let Exited { status, stderr } = watching.wait_for_exit();
        assert_eq!((status.code(), &*stderr), (Some(9), "zk: /a: the command failed with exit code 9\n"));
    });
}

#[test]
fn a_command_that_is_interrupted_ends_the_watch() {
    let (_server, zk) = in_memory();
    let mut watching = zk.start_words(&["watch", "/a", "--", "sh", "-c", "echo begun; exec sleep 60"]);
    watching.stderr_line();
    zk.ok("create /a");
    assert_eq!(watching.stdout_line(), "begun");

    watching.signal("INT");

    let status = watching.wait_for_exit().status;
    // A shell reports both of these endings as the status 130.
    assert!(status.code() == Some(128 + SIGINT) || status.signal() == Some(SIGINT), "{status}");
}

#[test]
fn after_an_expiry_the_watch_is_set_before_the_command_runs() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    // On `SessionExpired` the script changes the node. That causes `NodeDataChanged` only if `zk`
    // has set the new watch before it runs the script.
    let script = "echo $ZK_EVENT; test $ZK_EVENT != SessionExpired || zk set /a x";
    let mut watching = zk.start_words(&["watch", "/a", "--", "sh", "-c", script]);
    watching.stderr_line();

    server.expire_sessions();
    assert_eq!(watching.stdout_line(), "SessionExpired");
    wait_until("the node is written and watched", || {
        server.node("/a").unwrap().stat.version == 1 && !server.watches().is_empty()
    });
    zk.ok("rm /a");

    assert_eq!(watching.stdout_line(), "NodeDataChanged");
    assert_eq!(watching.stdout_line(), "NodeDeleted");
}

const UNREADABLE: &str = "lack the permission to read this node";

#[test]
fn a_watch_of_an_unreadable_node_fails() {
    on_each_server("watch-unreadable", |zk| {
        zk.ok("create /t");
        zk.ok("--auth digest:bob:pw create /t/secret --acl auth::cdrwa");
        // `ADMIN` lets a client read the ACL, but events need `READ`.
        zk.ok("create /administered --acl world:anyone:a");
        for arguments in ["/t/secret", "-R /t/secret", "/administered"] {
            zk.run(&format!("watch {arguments}")).fails(exit::NO_AUTH, &["needs READ"]);
        }
        // The rest of a tree still has events.
        zk.start("watch -R /t")
            .wait_for_stderr(&format!("zk: warning: /t/secret: your credentials (\"zk whoami\") {UNREADABLE}"));
        // As in zkCli, `addWatch` is recursive by default.
        zk.run_with_stdin("shell", "addWatch /t").warns(&["/t/secret: ", UNREADABLE]);
        // Bob may read the node, so he gets no warning.
        zk.run_with_stdin("--auth digest:bob:pw shell", "addWatch /t\naddWatch -m PERSISTENT /t/secret").ok();
    });
}

#[test]
fn a_node_that_is_unreadable_for_a_time_causes_a_warning_and_then_a_resync() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    let mut watch = zk.start("watch /a");
    watch.stderr_line();
    // Once the command has seen this change, its initial permission check is over.
    zk.ok("set /a x");
    watch.stdout_line();

    zk.ok("--auth digest:bob:pw acl set /a auth::cdrwa");

    // An ACL change causes no event. The command notices it because it checks the node again after
    // 8 s without events.
    assert!(watch.stderr_line().contains(UNREADABLE));
    zk.ok("--auth digest:bob:pw set /a withheld");
    zk.run("--auth digest:bob:pw acl set --yes /a world:anyone:cdrwa").warns(&["/a is protected"]);
    assert_eq!(watch.stdout_line(), "Resync /a");
}

#[test]
fn a_recursive_watch_does_not_scan_a_large_tree_for_unreadable_nodes() {
    let (server, zk) = in_memory();
    // `watch -R` looks for unreadable nodes only in trees with at most 1,000 descendants.
    let creates = String::from_iter((0..1_001).map(|number| format!("create /t/{number}\n")));
    zk.run_with_stdin("shell", format!("create /t\n{creates}")).ok();
    let mut watch = zk.start("watch -R /t");
    watch.stderr_line();

    zk.ok("set /t/0 x");

    assert_eq!(watch.stdout_line(), "NodeDataChanged /t/0");
    // The largest reply was too small for 1,001 names, so `zk` never listed the children of `/t`.
    assert!(server.peaks().reply_bytes < 1_000, "{:?}", server.peaks());
}
