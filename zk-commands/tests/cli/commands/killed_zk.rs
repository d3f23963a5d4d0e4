//! What happens to the processes of a command when `zk lock` or `zk elect` is itself killed or
//! paused. The tests use the workers of `descendants.rs`.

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

/// Returns the id of the watchdog of the `zk` with this id.
pub(super) fn watchdog_of(zk: &str) -> Option<String> {
    let children = fs::read_to_string(format!("/proc/{zk}/task/{zk}/children")).unwrap();
    let is_watchdog =
        |id: &&str| fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|line| line.ends_with(b"command watchdog\0"));
    children.split_whitespace().find(is_watchdog).map(String::from)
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

    /// Kills `zk`, and waits until its watchdog, if any, has done its work.
    fn kill_zk(&self) {
        let watchdog = watchdog_of(&self.zk);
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
    let starts = [
        "WORKER",
        "(env -i WORKER &)",
        "(timeout 60 WORKER &)",
        "env -i timeout 60 WORKER",
        "setsid -w WORKER",
        "(setsid WORKER &)",
    ];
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
    let watchdog = watchdog_of(&job.zk).unwrap();
    wait_until("the watchdog waits", || is_asleep(&watchdog));

    for signal in ["HUP", "INT", "QUIT", "TERM", "USR1", "USR2"] {
        send_signal(&watchdog, signal);
    }

    job.assert_worker_dies_with_zk();
}

#[test]
fn an_allowed_daemon_survives_zk() {
    let (_server, zk) = in_memory();
    let line = format!("zk lock /a --allow-daemons -- {}", script("daemon", "(setsid WORKER &)"));
    let job = Job::of(start_without_terminal(&zk, &line));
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
fn the_worker_of_a_command_that_has_exited_dies_with_zk() {
    let (_server, zk) = in_memory();
    let line = format!("zk lock /a -- {}", script("exited", "(env -i setsid WORKER &)"));
    let mut job = Job::of(start_without_terminal(&zk, &line));
    job.running.close_stdin();
    job.running.wait_for_stderr("keeping the lock");

    job.assert_worker_dies_with_zk();
}

#[test]
fn workers_have_ended_before_the_session_of_a_paused_zk_expires() {
    let (_server, zk) = in_memory();
    let jobs = [("lock", "/a"), ("elect", "/b")].map(|(command, path)| {
        let line = format!("zk --session-timeout 4s {command} {path} -- {}", script(command, "WORKER"));
        (Job::of(start_without_terminal(&zk, &line)), command, path)
    });
    // The watchdog leaves a command alone for as long as `zk` works.
    thread::sleep(Duration::from_secs(5));
    assert!(jobs.iter().all(|(job, ..)| is_running(&job.worker)));

    jobs.iter().for_each(|(job, ..)| send_signal(&job.zk, "STOP"));

    for (mut job, command, path) in jobs {
        let mut next_holder = zk.start(&format!("{command} {path} -- echo next"));
        assert_eq!(next_holder.stdout_line(), "next");
        assert!(!is_running(&job.worker), "{command}");
        send_signal(&job.zk, "CONT");
        assert_eq!(job.running.child.wait().unwrap().code(), Some(exit::LOCK_LOST), "{command}");
    }
}

/// Returns the dynamic loader of `zk`, or `None` if the test must be skipped.
fn dynamic_loader() -> Option<String> {
    if skip::without_program("ldd") {
        return None;
    }
    let libraries = String::from_utf8(Command::new("ldd").arg(crate::zk_binary()).output().unwrap().stdout).unwrap();
    libraries.split_whitespace().find(|word| word.starts_with('/') && word.contains("/ld-")).map(String::from)
}

#[test]
fn workers_die_with_a_zk_that_runs_through_the_dynamic_loader() {
    let Some(loader) = dynamic_loader() else { return };
    let (_server, zk) = in_memory();
    for (index, options) in ["", "--library-path /none"].into_iter().enumerate() {
        let line = format!("{loader} {options} {} lock /{index} -- {}", crate::zk_binary(), script("loader", "WORKER"));

        Job::of(start_without_terminal(&zk, &line)).assert_worker_dies_with_zk();
    }
}

#[test]
fn no_command_runs_without_its_watchdog_unless_a_loss_only_warns() {
    let Some(loader) = dynamic_loader() else { return };
    let (server, zk) = in_memory();
    let mut holder = zk.start_words(&["lock", "/a", "--", "sh", "-c", "echo held; read line"]);
    holder.stdout_line();
    let link = temp_folder("deleted-zk").join("zk");
    std::os::unix::fs::symlink(crate::zk_binary(), &link).unwrap();
    let [mut refused, mut warning] = ["kill", "warn"].map(|on_loss| {
        start_without_terminal(&zk, &format!("{loader} {} lock /a --on-loss {on_loss} -- echo ran", link.display()))
    });
    wait_until("both wait", || server.children("/a").unwrap().len() == 3);

    fs::remove_file(link).unwrap();
    holder.close_stdin();

    assert_eq!([refused.stdout_line(), warning.stdout_line()], ["", "ran"]);
    let Exited { status, stderr } = refused.wait_for_exit();
    assert!(status.code() == Some(exit::ZK_FAILED) && stderr.contains("its watchdog has failed"), "{stderr}");
}

#[test]
fn the_allowed_worker_of_a_command_that_has_exited_survives_zk() {
    let (_server, zk) = in_memory();
    let line = format!("zk lock /a --allow-daemons -- {}", script("ended", "WORKER &"));
    let mut job = Job::of(start_without_terminal(&zk, &line));
    let watchdog = watchdog_of(&job.zk).unwrap();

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
