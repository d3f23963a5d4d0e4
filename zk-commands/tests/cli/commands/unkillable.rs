//! `zk lock` and `zk elect` with processes that they may not signal, as under `sudo`. strace makes
//! each `kill` of `zk` fail. `descendants` explains workers and job scripts.

#![cfg(target_os = "linux")]

use super::{
    descendants::{is_running, read_worker_pid_and_lock_node, write_job_script},
    killed_zk::watchdog_of,
};
use crate::prelude::*;

const KEEPS_NODE: &str = "keeping its node until it ends";

/// The options of strace. `-b execve` keeps it from waiting for the command.
pub(super) const FORBID_KILL: &str = "-f -b execve -o /dev/null -e trace=kill -e inject=kill:error=EPERM";

/// A running `zk`, and the process ids of its job. Dropping it kills the worker.
struct Job {
    running: Running,
    zk: String,
    worker: String,
    node: String,
}

impl Job {
    /// Returns `None` if the test must be skipped.
    fn start(zk: &Zk, name: &str, subcommand: &str, start: &str) -> Option<Self> {
        if skip::without_program("strace") {
            return None;
        }
        let mut command = zk.external_command("strace");
        command.args(FORBID_KILL.split(' ')).arg(crate::zk_binary()).args(subcommand.split(' '));
        command.args(["/a", "--grace", "200ms", "--", "sh"]);
        command.arg(write_job_script(name, &format!("echo $PPID; {start}")));
        let mut running = Running::of(command);
        let zk = running.stdout_line();
        let (worker, node) = read_worker_pid_and_lock_node(&mut running);
        // strace does not follow the watchdog, which could thus kill what `zk` cannot.
        send_signal(watchdog_of(&zk).unwrap(), "KILL");
        Some(Self { running, zk, worker, node })
    }

    fn exit_code(&mut self) -> Option<i32> {
        self.running.child.wait().unwrap().code()
    }

    /// Asserts that `zk` excludes a second candidate until the worker ends, and then exits.
    fn assert_node_stays_until_worker_ends(mut self, server: &TestServer, zk: &Zk, code: i32) {
        self.running.wait_for_stderr(KEEPS_NODE);

        zk.run("elect /a --wait 2s -- echo second").fails(exit::TIMED_OUT, &["not elected in time"]);
        send_signal(&self.worker, "KILL");

        assert_eq!(self.exit_code(), Some(code));
        assert!(server.get(&self.node).is_none());
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if is_running(&self.worker) {
            // The worker may end at any moment.
            try_send_signal(&self.worker, "KILL");
        }
    }
}

/// A script that crashes when its input ends.
const SCRIPT_ENDS_BY_SIGNAL: &str = "WORKER & read line; kill -TERM $$";

#[test]
fn zk_fails_if_it_may_not_signal_the_command() {
    let (_server, zk) = in_memory();
    let Some(mut job) = Job::start(&zk, "job-forbidden", "lock", "exec WORKER") else { return };

    zk.ok(&format!("rm --yes {}", job.node));

    assert_eq!(job.exit_code(), Some(exit::ZK_FAILED));
    job.running.wait_for_stderr("cannot be killed, and run on");
}

#[test]
fn a_surviving_node_stays_until_a_command_that_cannot_be_killed_has_ended() {
    let (server, zk) = in_memory();
    let Some(job) = Job::start(&zk, "job-kept", "elect --on-suspend now", "exec WORKER") else { return };

    server.restart();

    job.assert_node_stays_until_worker_ends(&server, &zk, exit::ZK_FAILED);
}

#[test]
fn a_surviving_node_stays_until_the_worker_of_an_ended_script_has_ended() {
    let (server, zk) = in_memory();
    let Some(mut job) = Job::start(&zk, "job-script", "elect --on-suspend now", "WORKER &") else { return };

    server.restart();
    job.running.wait_for_stderr("telling the command to end");
    job.running.close_stdin();

    job.assert_node_stays_until_worker_ends(&server, &zk, exit::ZK_FAILED);
}

#[test]
fn after_a_crash_the_node_stays_until_the_worker_has_ended() {
    let (server, zk) = in_memory();
    let Some(mut job) = Job::start(&zk, "job-deploy", "elect", SCRIPT_ENDS_BY_SIGNAL) else { return };

    job.running.close_stdin();

    job.assert_node_stays_until_worker_ends(&server, &zk, 128 + SIGTERM);
}

#[test]
fn after_a_stop_the_node_stays_until_the_worker_has_ended() {
    let (server, zk) = in_memory();
    let Some(mut job) = Job::start(&zk, "job-stop", "elect", SCRIPT_ENDS_BY_SIGNAL) else { return };

    send_signal(&job.zk, "TERM");
    job.running.close_stdin();

    job.running.wait_for_stderr("waiting for the command's processes to stop");
    assert!(server.get(&job.node).is_some());
    send_signal(&job.worker, "KILL");
    assert_eq!(job.exit_code(), Some(128 + SIGTERM));
}

#[test]
fn a_second_signal_ends_the_wait_for_a_worker() {
    let (server, zk) = in_memory();
    let Some(mut job) = Job::start(&zk, "job-second", "lock", SCRIPT_ENDS_BY_SIGNAL) else { return };
    job.running.close_stdin();
    job.running.wait_for_stderr(KEEPS_NODE);

    // Different signals cannot merge into one.
    send_signal(&job.zk, "TERM");
    send_signal(&job.zk, "INT");

    assert_eq!(job.exit_code(), Some(128 + SIGTERM));
    assert!(is_running(&job.worker));
    assert!(server.get(&job.node).is_none());
}

#[test]
fn zk_gives_up_on_a_worker_after_a_session_timeout_without_an_answer() {
    let (server, zk) = in_memory();
    let subcommand = "--session-timeout 4s --timeout 5s lock";
    let Some(mut job) = Job::start(&zk, "job-outage", subcommand, "WORKER; true") else { return };

    drop(server);

    assert_eq!(job.exit_code(), Some(exit::ZK_FAILED));
    assert!(is_running(&job.worker));
}
