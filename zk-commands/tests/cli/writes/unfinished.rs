//! The messages and exit codes of `zk` commands that end early.
//!
//! For example, a signal or an outage can stop `zk rm -r /a` after its first delete. The command
//! must then say that the rest of `/a` may be left.

use std::{
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::mpsc,
};

use super::*;

fn create_tree(zk: &Zk, children: usize) {
    let lines = (0..children).map(|number| format!("create /a/{number:03} x\n"));
    zk.run_with_stdin("multi", "create /a\n".to_owned() + &lines.collect::<String>()).ok();
}

#[test]
fn recursive_acl_set_skips_a_node_that_it_may_not_change() {
    let (_server, zk) = in_memory();
    create_tree(&zk, 400);
    // This ACL lacks `ADMIN`, so it cannot be changed again. The other 400 nodes can be changed:
    // `/a` and 399 children.
    zk.set_irreversible_acl("/a/001", "world:anyone:r");

    let outcome = zk.run(&format!("{AUTH_AS_BOB} acl set -R /a auth::cdrwa"));

    outcome.fails(exit::NO_AUTH, &["/a/001: permission missing", "400 nodes have the new ACL; 1 were skipped"]);
    // No node has kept its original, open ACL.
    assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} find /a --acl world:anyone:w")), "");
}

/// A command whose first write was applied, but whose reply a proxy withholds.
struct StalledCommand {
    running: Running,
    /// Dropping this makes the server unreachable.
    outage_trigger: mpsc::Sender<()>,
    _proxy: zk_testing::ensemble::Proxy,
}

fn stall_after_first_write(line: &str, timeout: &str) -> StalledCommand {
    let (server, zk) = in_memory();
    create_tree(&zk, 30);
    let before = server.dump("/");
    // The proxy sends `outage_trigger` through this channel once the first write is applied.
    let (first_write_sender, first_write) = mpsc::channel();
    let proxy = proxy_with_reply_hook(server.address(), move |_| {
        if server.dump("/") == before {
            return ReplyAction::Forward;
        }
        // The first write is applied. Hold its reply until the test drops `outage_trigger`.
        let (outage_trigger, trigger_dropped) = mpsc::channel::<()>();
        first_write_sender.send(outage_trigger).unwrap();
        _ = trigger_dropped.recv();
        ReplyAction::DisconnectPermanently
    });
    let mut command = Zk::on(proxy.connect_string()).external_command("env");
    // Under `nohup`, `zk` would inherit an ignored SIGHUP, so `env` resets that signal.
    command.args(cfg!(target_os = "linux").then_some("--default-signal=HUP"));
    command.args(["zk", "--timeout", timeout]).args(line.split(' '));
    let running = Running::of(command);
    let outage_trigger = first_write.recv_timeout(Duration::from_secs(60)).expect("the command writes");
    StalledCommand { running, outage_trigger, _proxy: proxy }
}

fn assert_signal_is_reported(line: &str, message: &str) {
    for (name, number) in [("HUP", SIGHUP), ("TERM", SIGTERM)] {
        let mut stalled = stall_after_first_write(line, "60s");

        stalled.running.signal(name);
        // Wait until `zk` has reacted to the signal, so that the outage cannot end it first.
        let first_message = stalled.running.stderr_line();
        drop(stalled.outage_trigger);

        let Exited { status, stderr: rest } = stalled.running.wait_for_exit();
        let stderr = first_message + &rest;
        assert!(stderr.contains(message), "{line}, {name}: {stderr}");
        assert_eq!(status.signal(), Some(number), "{line}");
    }
}

fn assert_outage_is_reported(line: &str, message: &str) {
    let stalled = stall_after_first_write(line, OUTAGE_TIMEOUT);

    drop(stalled.outage_trigger);

    let Exited { status, stderr } = stalled.running.wait_for_exit();
    assert!(stderr.contains(message), "{line}: {stderr}");
    assert_eq!(status.code(), Some(exit::CONNECTION), "{line}");
}

#[test]
fn a_command_stopped_by_a_signal_or_an_outage_reports_what_is_unfinished() {
    let backup = temp_file("unfinished.json", br#"[{"path":"/"},{"path":"/child"}]"#);
    for (line, message) in [
        (&*format!("import /b {backup}"), "a second run with --overwrite finishes"),
        // The size limit keeps the move from fitting into one atomic transaction.
        ("--max-size 1k mv /a /b", "the move is unfinished"),
        // `zk` gets no reply, so it counts no node as written. The tree has `/a` and 30 children.
        ("cp -r /a /b", "0 nodes were written before, and up to 31 were not"),
        ("rm -r /a", "the rest of /a may be left"),
        ("rm /a/000 /a/001", "up to 2 were not"),
        // "Their old ones" are the ACLs of the remaining nodes.
        ("acl set -R /a world:anyone:ra", "may still have their old ones"),
    ] {
        assert_signal_is_reported(line, message);
        assert_outage_is_reported(line, message);
    }
}

#[test]
fn a_command_under_nohup_outlasts_its_terminal() {
    let (_server, zk) = in_memory();
    let mut command = zk.external_command("nohup");
    command.args(["zk", "create", "-e", "/a"]);
    let mut running = Running::of(command);
    assert_eq!(running.stdout_line(), "/a");

    // `create -e` keeps running to hold its node. If SIGTERM ends it, it has survived SIGHUP.
    running.signal("HUP");
    running.signal("TERM");

    assert_eq!(running.wait_for_exit().status.signal(), Some(SIGTERM));
}

#[test]
fn a_closed_stdout_does_not_change_the_exit_code() {
    let (_server, zk) = in_memory();
    create_tree(&zk, 1);
    let closed = ClosedPort::new();
    let with_one_down = format!("-s {},{}", zk.servers(), closed.address);
    for (line, code) in [
        ("diff /a /a/000", exit::CONFLICT),
        (&format!("{with_one_down} doctor"), exit::PROBLEMS_FOUND),
        (&format!("{with_one_down} srvr"), exit::CONNECTION),
    ] {
        // The reading end is dropped at once, so every write to standard output fails.
        let (output, _) = UnixStream::pair().unwrap();

        let ended = zk.command(&line.split(' ').collect::<Vec<_>>()).stdout(OwnedFd::from(output)).output().unwrap();

        assert_eq!(ended.status.code(), Some(code), "{line}");
    }
}

#[test]
fn an_interrupted_export_prints_no_more_nodes_than_it_says() {
    let (server, zk) = in_memory();
    let lines = (0..300).map(|number| format!("create /a/{number} {}\n", "x".repeat(2000)));
    zk.run_with_stdin("multi", "create /a\n".to_owned() + &lines.collect::<String>()).ok();
    let mut running = zk.start("export /a");
    // Read about 200 of the 300 nodes, one per line. The other 100 or so, of 2 kB each, do not fit
    // into the pipe, so the export cannot finish.
    let before = std::iter::repeat_with(|| running.stdout_line()).take(200).collect::<String>();
    // With the server paused, `zk` waits a while for its session to close after it has reported
    // the interruption. It must print no further nodes in that time.
    server.pause();

    running.signal("TERM");

    let message = running.stderr_line();
    let printed = before + &std::io::read_to_string(running.stdout.take().unwrap()).unwrap();
    // The first number in the message is an upper bound on the nodes that were printed.
    let reported_max: usize = message.split(' ').find_map(|word| word.parse().ok()).unwrap();
    let nodes = printed.matches("\"path\"").count();
    assert!(nodes <= reported_max, "{nodes} nodes: {message}");
}
