//! Commands on a server that refuses requests with `ThrottledOp`, as an overloaded one with
//! `throttled_op_wait_time` does.

pub(crate) mod proxy;

use std::{
    cell::Cell,
    sync::atomic::{AtomicBool, Ordering},
};

use self::proxy::{Request, Throttle};
use crate::prelude::*;

/// `/a` and `/b` differ in data, ACLs, nodes and counters. To change the children of `/b/closed`,
/// `zk` must first give itself the permission.
const TREES: &str = "\
create /a
create /a/changed new --acl ip:127.0.0.1:cdrwa
create -p /a/closed/added
acl set /a/closed ip:127.0.0.1:ra
create -p -s /a/queue/
rm /a/queue/0000000000
create /b
create /b/changed old --acl ip:127.0.0.1:rwa
create /b/closed --acl ip:127.0.0.1:ra
create /b/queue
create /b/removed";

fn server_with_trees() -> (TestServer, Zk) {
    let (server, zk) = in_memory();
    zk.run_with_stdin("shell", TREES).ok();
    (server, zk)
}

/// Describes all nodes, without times and zxids. Versions show a write that was applied twice.
fn nodes(server: &TestServer) -> Vec<String> {
    let describe = |NodeInfo { path, data, acl, stat, .. }| {
        format!("{path} {data:?} {acl:?} {:?}", [stat.version, stat.cversion, stat.aversion])
    };
    server.dump("/").into_iter().map(describe).collect()
}

/// Throttles each read of a node, `addWatch` and `setACL` twice before it passes.
fn twice(request: &Request<'_>) -> bool {
    matches!(request.op, OpCode::Exists | OpCode::GetData | OpCode::GetAcl | OpCode::AddWatch | OpCode::SetAcl)
        && !request.attempt.is_multiple_of(3)
}

/// Asserts that a command succeeds under `rule`, and has the same effect as without throttling.
#[track_caller]
fn assert_same_effect(rule: fn(&Request<'_>) -> bool, line: &str, input: &str) {
    let (idle, zk) = server_with_trees();
    let (busy, _) = server_with_trees();
    let throttle = Throttle::start(&busy, rule);
    let expected = zk.run_with_stdin(line, input);

    let outcome = throttle.zk.run_with_stdin(line, input);

    outcome.exits_with(0, expected.stdout_text(), &[]);
    assert_eq!(nodes(&busy), nodes(&idle), "{line}");
    assert!(throttle.count() > 0, "{line}");
}

#[test]
fn reading_commands_print_the_same() {
    let (server, zk) = server_with_trees();
    for (line, code) in [
        ("get /a/changed", 0),
        ("ls -l /a", 0),
        ("acl get -R /a", 0),
        ("export --acl --counters /a", 0),
        ("diff /a /b", exit::CONFLICT),
    ] {
        let throttle = Throttle::start(&server, twice);

        throttle.zk.run(line).exits_with(code, zk.run(line).stdout_text(), &[]);

        assert!(throttle.count() > 0, "{line}");
    }
}

#[test]
fn copies_and_moves_are_complete() {
    for line in ["cp -r /a /c", "cp -r --overwrite --yes /a /b", "mirror --delete --yes /a /b", "mv /b /c"] {
        assert_same_effect(twice, line, "");
    }
}

#[test]
fn an_import_overwrites_all_nodes() {
    let (_server, zk) = server_with_trees();

    assert_same_effect(twice, "import --overwrite --yes /b", zk.run("export --acl --counters /a").stdout_text());
}

#[test]
fn new_nodes_below_a_private_one_stay_private() {
    let kafka = temp_file("throttled-kafka", b"zookeeper.set.acl=true\n");

    assert_same_effect(twice, "import --overwrite /a/changed", r#"[{"path":"/"},{"path":"/new"}]"#);
    assert_same_effect(twice, &format!("--auth digest:bob:pw --client-config {kafka} create /a/changed/new"), "");
}

#[test]
fn acl_commands_change_each_node_once() {
    for line in ["acl set -R /a ip:127.0.0.1:rwa", "acl add -R /a ip:127.0.0.2:r", "acl remove -R /b ip:127.0.0.1:w"] {
        assert_same_effect(twice, line, "");
    }
}

#[test]
fn counters_advance_by_exactly_their_steps() {
    let each_multi_once = |request: &Request<'_>| request.op == OpCode::Multi && request.attempt == 1;

    assert_same_effect(each_multi_once, "import /c", r#"[{"path":"/","counter":7}]"#);
}

#[test]
fn transactions_and_permission_trials_are_resent_more_than_a_few_times() {
    let five_times = |request: &Request<'_>| {
        matches!(request.op, OpCode::Multi | OpCode::Sync) && !request.attempt.is_multiple_of(6)
    };

    assert_same_effect(five_times, "mv /a/changed /c", "");
    assert_same_effect(five_times, "acl set -R /a ip:127.0.0.1:rwa", "");
}

#[test]
fn a_resent_move_detects_a_change_after_its_first_attempt() {
    let (server, other) = server_with_trees();
    let latest_ops = Cell::new([OpCode::Ping; 3]);
    let throttle = Throttle::start(&server, move |request| {
        let [_, second_last, last] = latest_ops.get();
        if request.op == OpCode::Ping {
            return false;
        }
        latest_ops.set([second_last, last, request.op]);
        // Unlike a permission trial, the move's transaction directly follows the check of its node.
        let is_throttled = latest_ops.get() == [OpCode::Sync, OpCode::Exists, OpCode::Multi];
        if is_throttled {
            // The transaction cannot check the version of an ACL.
            other.ok("acl add /a/changed ip:127.0.0.3:r");
        }
        is_throttled
    });

    throttle.zk.run("mv /a/changed /c").fails(exit::CONFLICT, &["nothing was changed"]);

    assert_eq!(throttle.count(), 1);
    assert!(server.node("/a/changed").is_some() && server.node("/c").is_none());
}

#[test]
fn a_standby_gets_changes_deletions_and_counters() {
    let (server, zk) = server_with_trees();
    let throttle = Throttle::start(&server, twice);
    let mut mirror = throttle.zk.start("mirror /a /b --delete --follow --yes");
    mirror.wait_for_stderr("following");

    // The mirror never sees the queue's item, so only the counter shows that it existed.
    zk.run_with_stdin("multi", "set /a new\ndelete /a/changed\ncreate /a/queue/item\ndelete /a/queue/item").ok();

    wait_until("the copy is equal", || zk.run("diff /a /b").code == Some(0));
    assert_eq!(zk.ok("create --sequential /b/queue/"), "/b/queue/0000000002\n");
}

#[test]
fn a_resent_acl_edit_keeps_the_edit_of_another_client() {
    let (server, other) = server_with_trees();
    let throttle = Throttle::start(&server, move |request| {
        let is_throttled = request.op == OpCode::SetAcl && request.has_path_prefix("/a/queue") && request.attempt == 1;
        if is_throttled {
            other.ok("acl add /a/queue ip:127.0.0.3:r");
        }
        is_throttled
    });

    throttle.zk.run("acl add -R /a ip:127.0.0.2:r").warns(&[]);

    assert_eq!(throttle.zk.ok("acl get /a/queue"), "world:anyone:cdrwa\nip:127.0.0.3:r\nip:127.0.0.2:r\n");
}

#[test]
fn a_single_read_gives_up_after_four_attempts() {
    let (server, _) = server_with_trees();
    let throttle = Throttle::start(&server, |request| request.has_path_prefix("/a"));

    throttle.zk.run("get /a").fails(exit::ERROR, &["throttled"]);

    assert_eq!(throttle.count(), 4);
}

/// Throttles every read of an ACL below `/a`.
fn without_end(request: &Request<'_>) -> bool {
    request.op == OpCode::GetAcl && request.has_path_prefix("/a/")
}

#[test]
#[ignore = "nightly"]
fn lasting_throttling_ends_a_mirror_at_the_first_node_and_before_any_change() {
    let (server, _) = server_with_trees();
    let before = nodes(&server);
    let throttle = Throttle::start(&server, without_end);

    let outcome = throttle.zk.run("--timeout 10s mirror --delete /a /b");

    assert_eq!(outcome.stderr.lines().filter(|line| line.contains("throttled")).count(), 1, "{outcome}");
    outcome.fails(exit::ERROR, &["/a/changed"]);
    assert_eq!(nodes(&server), before);
}

#[test]
#[cfg(unix)]
fn a_signal_ends_the_resends() {
    let (server, _) = server_with_trees();
    let throttle = Throttle::start(&server, without_end);
    let export = throttle.zk.start("--timeout 1h export --acl /a");
    wait_until("the command resends", || throttle.count() > 20);

    export.signal("TERM");

    wait_until("the session is closed", || server.sessions().is_empty());
    assert_eq!(export.wait_for_exit().status.signal(), Some(SIGTERM));
}

#[test]
fn wait_resends_throttled_reads() {
    let (server, _) = server_with_trees();
    for line in ["wait /a", "wait /a/changed --data new", "wait /missing --gone"] {
        let throttle = Throttle::start(&server, twice);

        throttle.zk.ok(line);

        assert_eq!(throttle.count(), 2, "{line}");
    }
}

#[test]
fn a_wait_knows_the_state_again_after_brief_throttling() {
    let (server, _) = server_with_trees();
    let throttle = Throttle::start(&server, twice);

    throttle.zk.times_out("wait /missing", exit::TIMED_OUT, &["the node does not exist"]);
}

#[test]
fn a_wait_that_stays_throttled_claims_nothing_about_the_node() {
    let (server, _) = server_with_trees();
    let throttle = Throttle::start(&server, |request| request.op == OpCode::Exists);

    throttle.zk.times_out("wait /a", exit::TIMED_OUT, &["unknown after TIMEOUT: the server throttles the reads"]);
}

#[test]
#[ignore = "nightly"]
fn lasting_throttling_ends_a_wait_without_a_timeout() {
    let (server, _) = server_with_trees();
    let throttle = Throttle::start(&server, |request| request.op == OpCode::Exists);

    throttle.zk.run("wait /a").fails(exit::ERROR, &["throttled"]);

    assert!(throttle.count() > 1);
}

#[test]
fn watch_warns_of_lasting_throttling_and_keeps_resending() {
    let (server, _) = server_with_trees();
    for op in [OpCode::AddWatch, OpCode::GetData] {
        let is_overloaded = Arc::new(AtomicBool::new(true));
        let shared = Arc::clone(&is_overloaded);
        let throttle = Throttle::start(&server, move |request| request.op == op && shared.load(Ordering::Acquire));
        let mut watch = with_growing_timeout(|timeout| {
            let mut watch = throttle.zk.start(&format!("--timeout {timeout} watch --initial --data -n 1 /b/removed"));
            let mut lines = std::iter::repeat_with(|| watch.stderr_line()).take_while(|line| !line.is_empty());
            let has_warned = lines.any(|line| line.starts_with("zk: warning: /b/removed: the server throttles"));
            has_warned.then_some(watch)
        });

        is_overloaded.store(false, Ordering::Release);

        assert_eq!(watch.stdout_line(), "Resync /b/removed");
        assert!(watch.wait_for_exit().status.success());
    }
}

#[test]
fn watch_does_not_warn_of_brief_throttling() {
    let (server, _) = server_with_trees();
    let throttle = Throttle::start(&server, twice);

    let outcome = throttle.zk.run("--timeout 1h watch --initial --data -n 1 /a/changed");

    assert_eq!(outcome.stderr, "zk: watching /a/changed\n");
    outcome.exits_with(0, "Resync /a/changed\nnew\n", &[]);
}
