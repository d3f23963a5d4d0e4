//! `zk` as the first process of a container: PID 1 of a PID namespace. The kernel discards each
//! signal for which that process has no handler, and kills all other processes when it exits.

#![cfg(target_os = "linux")]

use super::{descendants::write_job_script, unkillable::FORBID_KILL};
use crate::prelude::*;

const UNSHARE: [&str; 3] = ["-rpf", "--mount-proc", "--kill-child"];

fn without_containers() -> bool {
    without_namespaces(&[&UNSHARE[..], &["true"]].concat())
}

/// Runs a program as PID 1. `unshare` exits with the code of that program.
fn start_container(zk: &Zk, line: &str) -> Running {
    let mut command = zk.external_command("unshare");
    // `setsid` detaches the container from the terminal of the test run.
    command.args(UNSHARE).arg("setsid").args(line.split(' '));
    Running::of(command)
}

/// Returns the id that PID 1 has outside its namespace.
fn first_process(container: &Running) -> Option<String> {
    let id = container.child.id();
    let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
    children.split_whitespace().next().map(str::to_owned)
}

fn handles_sigterm(process: &str) -> bool {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
    u64::from_str_radix(mask.trim(), 16).unwrap() & (1 << (SIGTERM - 1)) != 0
}

/// Sends a signal to PID 1, and asserts that it exits with the code for that signal. A crash would
/// give another code.
#[track_caller]
fn assert_signal_ends(mut container: Running, name: &str, number: i32) -> Running {
    wait_until("zk handles signals", || first_process(&container).is_some_and(|process| handles_sigterm(&process)));
    send_signal(first_process(&container).unwrap(), name);
    assert_eq!(container.child.wait().unwrap().code(), Some(128 + number));
    container
}

#[test]
fn a_signal_ends_a_contender_and_deletes_its_node() {
    if without_containers() {
        return;
    }
    let (server, zk) = in_memory();
    for command in ["lock", "elect"] {
        let mut holder = zk.start_words(&[command, &format!("/{command}"), "--", "sh", "-c", "echo; read line"]);
        holder.stdout_line();
        let contenders = || server.node(&format!("/{command}")).unwrap().stat.num_children;
        for (name, number) in [("TERM", SIGTERM), ("INT", SIGINT)] {
            let container = start_container(&zk, &format!("zk {command} /{command} -- echo ran"));
            wait_until("both are contenders", || contenders() == 2);

            let mut container = assert_signal_ends(container, name, number);

            assert_eq!(container.stdout_line(), "");
            assert_eq!(contenders(), 1);
        }
    }
}

#[test]
fn sigterm_ends_each_command_that_waits_in_a_session() {
    if without_containers() {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create /a");
    for (line, note) in
        [("watch /a", "watching"), ("create -e /b", "is there until"), ("mirror --follow /a /c", "following")]
    {
        let mut container = start_container(&zk, &format!("zk {line}"));
        container.wait_for_stderr(note);

        assert_signal_ends(container, "TERM", SIGTERM);

        assert!(server.get("/b").is_none(), "{line}");
    }
    // These print nothing while they wait.
    for line in ["wait /none", "wait --gone /a"] {
        let reads = || server.requests().get(&OpCode::Exists).copied();
        let before = reads();
        let container = start_container(&zk, &format!("zk {line}"));
        wait_until("zk has sent a read", || reads() > before);

        assert_signal_ends(container, "TERM", SIGTERM);
    }
    let mut shell = start_container(&zk, "zk shell");
    writeln!(shell.stdin.as_mut().unwrap(), "create -e /b").unwrap();
    shell.wait_for_stderr("is there until");

    assert_signal_ends(shell, "TERM", SIGTERM);

    assert!(server.get("/b").is_none());
}

#[test]
fn sigterm_ends_each_command_that_waits_for_a_server() {
    if without_containers() {
        return;
    }
    for line in ["lock /a -- echo ran", "elect /a -- echo ran", "get /a", "wait /a", "shell", "srvr", "doctor"] {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let zk = Zk::on(silent.local_addr().unwrap().to_string());
        let container = start_container(&zk, &format!("zk --timeout 60s {line}"));
        let _connection = silent.accept().unwrap();

        let mut container = assert_signal_ends(container, "TERM", SIGTERM);

        assert_eq!(container.stdout_line(), "", "{line}");
    }
}

#[test]
fn sigterm_ends_each_command_that_waits_for_its_input() {
    if without_containers() {
        return;
    }
    let (_server, zk) = in_memory();
    for line in ["set /a -", "create /a -", "multi -", "import /a -", "rm -", "x509 -", "--auth-file /dev/stdin ls /"] {
        println!("{line}");
        assert_signal_ends(start_container(&zk, &format!("zk {line}")), "TERM", SIGTERM);
    }
}

#[test]
fn sigterm_is_forwarded_to_a_running_command() {
    if without_containers() {
        return;
    }
    let (server, zk) = in_memory();
    let script = temp_file("job-container", b"trap 'echo signalled; exit 9' TERM; echo $ZK_NODE; read line");
    let mut container = start_container(&zk, &format!("zk elect --again /a -- sh {script}"));
    let node = container.stdout_line();

    send_signal(first_process(&container).unwrap(), "TERM");

    assert_eq!(container.stdout_line(), "signalled");
    assert_eq!(container.wait_for_exit().status.code(), Some(9));
    assert!(server.get(&node).is_none());
}

#[test]
fn zk_exits_and_leaves_its_node_if_it_cannot_kill_a_worker() {
    if without_containers() || skip::without_program("strace") {
        return;
    }
    let (server, zk) = in_memory();
    let script = write_job_script("job-container-unkillable", "WORKER & read line; kill -TERM $$");
    // With `-D`, strace runs beside `zk`, which stays PID 1. It does not follow the watchdog, so
    // the session timeout keeps that from killing the worker.
    let mut container = start_container(
        &zk,
        &format!("strace -D {FORBID_KILL} zk --session-timeout 40s lock /a --grace 200ms -- sh {script}"),
    );
    let node = container.stdout_line().split_once(' ').unwrap().1.to_owned();

    container.close_stdin();

    let Exited { status, stderr } = container.wait_for_exit();
    assert_eq!(status.code(), Some(128 + SIGTERM), "{stderr}");
    assert!(stderr.contains("cannot be killed, and run on") && !stderr.contains("keeping its node"), "{stderr}");
    assert!(server.get(&node).is_some());
}
