//! What happens to the processes of a command when `zk lock` or `zk elect` is itself killed. The
//! tests use the workers of `descendants.rs`.

#![cfg(target_os = "linux")]

use super::descendants::{Ps, is_running, without_procfs, write_job_script};
use crate::prelude::*;

/// A command that runs, with the process ids of `zk` and of its worker.
struct Job {
    running: Running,
    zk: String,
    worker: String,
}

/// Returns the words for a command that prints the process id of `zk`, and then runs `start`. The
/// hangup of a terminal must not end its processes in place of `zk`.
fn script(name: &str, start: &str) -> String {
    format!("sh {}", write_job_script(name, &format!("trap '' HUP; echo $PPID; {start}")))
}

fn is_asleep(process: &str) -> bool {
    fs::read_to_string(format!("/proc/{process}/stat")).unwrap().contains(") S ")
}

impl Job {
    fn of(mut running: Running) -> Self {
        let mut next_id = || {
            let line = std::iter::repeat_with(|| running.stdout_line()).find(|line| !line.starts_with("zk: "));
            line.unwrap().split_whitespace().next().unwrap().to_string()
        };
        let zk = next_id();
        let worker = next_id();
        // Until then, `zk` may not have told its watchdog about the command.
        wait_until("zk waits for the command", || is_asleep(&zk));
        Self { running, zk, worker }
    }

    fn watchdog(&self) -> Option<String> {
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.zk)).unwrap();
        let is_watchdog =
            |id: &&str| fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|line| line == b"command watchdog\0");
        children.split_whitespace().find(is_watchdog).map(String::from)
    }

    /// Kills `zk`, and waits until its watchdog, if any, has done its work.
    fn kill_zk(&self) {
        let watchdog = self.watchdog();
        send_signal(&self.zk, "KILL");
        wait_until("zk has ended", || !is_running(&self.zk) && !watchdog.as_deref().is_some_and(is_running));
    }

    fn assert_worker_dies_with_zk(&self) {
        self.kill_zk();
        wait_until("the worker has ended", || !is_running(&self.worker));
    }

    fn assert_worker_runs_and_kill_it(&self) {
        // The worker may not have reached its `sleep`, but a suspended or killed one never does.
        let stat = format!("/proc/{}/stat", self.worker);
        wait_until("the worker sleeps", || fs::read_to_string(&stat).unwrap().contains("(sleep) S "));
        send_signal(&self.worker, "KILL");
    }
}

/// Runs a line without a controlling terminal, so that its command gets its own process group.
fn start_without_terminal(zk: &Zk, line: &str) -> Running {
    let mut command = zk.external_command("setsid");
    command.args(["-w", "sh", "-c", &format!("exec {line}")]);
    Running::of(command)
}

#[test]
fn workers_die_with_zk() {
    let (_server, zk) = in_memory();
    // `env -i` removes the variables of `zk`, and `timeout` starts another process group.
    let starts =
        ["WORKER", "(env -i WORKER &)", "(timeout 60 WORKER &)", "env -i timeout 60 WORKER", "setsid -w WORKER"];
    for (index, start) in starts.into_iter().enumerate() {
        for command in ["lock", "elect"] {
            println!("{command}: {start}");
            let line = format!("zk {command} /{command}-{index} -- {}", script("killed", start));
            Job::of(start_without_terminal(&zk, &line)).assert_worker_dies_with_zk();
        }
    }
}

#[test]
fn at_a_terminal_workers_die_with_zk_but_the_other_processes_of_its_group_do_not() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    for (index, start) in ["env -i WORKER", "(WORKER &)", "setsid -w WORKER"].into_iter().enumerate() {
        let lock = format!("{} -s {} lock /{index} -- {}", crate::zk_binary(), zk.servers(), script("tty", start));
        let caller = temp_file("caller", format!("{lock} 2>&1; read line; echo the caller runs").as_bytes());
        let mut job = Job::of(Running::of(terminal_command(&format!("sh {caller}"))));

        job.assert_worker_dies_with_zk();

        job.running.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        let shown = std::io::read_to_string(job.running.stdout.take().unwrap()).unwrap();
        assert!(shown.contains("the caller runs"), "{shown}");
    }
}

// `timeout -s KILL` kills the whole group.
#[test]
fn workers_die_with_the_process_group_of_zk() {
    let (_server, zk) = in_memory();
    let job = Job::of(start_without_terminal(&zk, &format!("zk lock /a -- {}", script("group", "WORKER"))));

    send_signal(format!("-{}", job.zk), "KILL");

    wait_until("the worker has ended", || !is_running(&job.worker));
}

#[test]
fn the_workers_of_a_nested_lock_die_with_the_outer_zk() {
    let (_server, zk) = in_memory();
    let worker = format!("sh {}", write_job_script("inner", "WORKER"));
    for (index, way) in ["exec", "command"].into_iter().enumerate() {
        let inner = format!("{way} zk lock /inner-{index} -- {worker}");
        let line = format!("zk lock /outer-{index} -- {}", script("outer", &inner));
        Job::of(start_without_terminal(&zk, &line)).assert_worker_dies_with_zk();
    }
}

#[test]
fn a_signal_to_all_processes_of_zk_does_not_end_the_watchdog() {
    let (_server, zk) = in_memory();
    let job = Job::of(start_without_terminal(&zk, &format!("zk lock /a -- {}", script("signals", "WORKER"))));
    let watchdog = job.watchdog().unwrap();
    wait_until("the watchdog waits", || is_asleep(&watchdog));

    for signal in ["HUP", "INT", "QUIT", "TERM", "USR1", "USR2"] {
        send_signal(&watchdog, signal);
    }

    job.assert_worker_dies_with_zk();
}

#[test]
fn a_daemon_survives_zk() {
    let (_server, zk) = in_memory();
    let job = Job::of(start_without_terminal(&zk, &format!("zk lock /a -- {}", script("daemon", "(setsid WORKER &)"))));
    let stat = format!("/proc/{}/stat", job.worker);
    wait_until("zk has adopted it", || fs::read_to_string(&stat).unwrap().contains(&format!(") S {} ", job.zk)));

    job.kill_zk();

    job.assert_worker_runs_and_kill_it();
}

#[test]
fn with_on_loss_warn_workers_survive_zk() {
    let (_server, zk) = in_memory();
    let line = format!("zk lock /a --on-loss warn -- {}", script("warn", "WORKER"));
    let job = Job::of(start_without_terminal(&zk, &line));

    job.kill_zk();

    job.assert_worker_runs_and_kill_it();
}

#[test]
fn the_worker_of_a_command_that_has_ended_survives_zk() {
    let (_server, zk) = in_memory();
    let mut job = Job::of(start_without_terminal(&zk, &format!("zk lock /a -- {}", script("ended", "WORKER &"))));
    let watchdog = job.watchdog().unwrap();

    job.running.stdin.take().unwrap().write_all(b"end\n").unwrap();

    assert_eq!(job.running.child.wait().unwrap().code(), Some(0));
    assert!(!is_running(&watchdog));
    job.assert_worker_runs_and_kill_it();
}

#[test]
fn without_procfs_workers_die_with_zk() {
    let (_server, zk) = in_memory();
    let line = |path: &str, start: &str| {
        without_procfs(&zk, "killed", Ps::Works, &format!("lock {path} -- {}", script("killed-ps", start)))
    };
    let Some(orphan) = line("/a", "(WORKER &)") else { return };
    Job::of(start_without_terminal(&zk, &orphan)).assert_worker_dies_with_zk();

    let unlisted =
        without_procfs(&zk, "killed-unlisted", Ps::Fails, &format!("lock /c -- {}", script("unlisted", "WORKER")));
    Job::of(start_without_terminal(&zk, &unlisted.unwrap())).assert_worker_dies_with_zk();

    let child = line("/b", "WORKER").unwrap();
    let caller = temp_file("caller-ps", format!("{child}; read line").as_bytes());
    Job::of(Running::of(terminal_command(&format!("sh {caller}")))).assert_worker_dies_with_zk();
}
