//! `zk lock` and `zk elect` with processes that outlive their command, after its exit or a stop.
//! `descendants` explains workers and job scripts.

#![cfg(target_os = "linux")]

use super::descendants::{is_reaped, is_running, read_worker_pid_and_lock_node, start_on_terminal, write_job_script};
use crate::prelude::*;

/// A background job, an orphan without the variables of `zk`, and a daemon.
const BACKGROUND_STARTS: [&str; 3] = ["WORKER &", "(env -i ZK_NODE=$ZK_NODE WORKER &)", "(setsid WORKER &)"];

/// Starts `zk LINE`, and lets its command exit with 1 once the worker runs. Also returns the
/// worker's id, and the lock's node.
fn start_and_let_exit(zk: &Zk, name: &str, line: &str, start: &str) -> (Running, String, String) {
    let mut running = zk.start(&format!("{line} --grace 200ms -- sh {}", write_job_script(name, start)));
    let (worker, node) = read_worker_pid_and_lock_node(&mut running);
    running.close_stdin();
    (running, worker, node)
}

fn exit_code(running: &mut Running) -> Option<i32> {
    running.child.wait().unwrap().code()
}

#[test]
fn a_lock_lasts_until_the_last_worker_has_ended() {
    let (server, zk) = in_memory();
    for start in BACKGROUND_STARTS {
        let (mut running, worker, node) = start_and_let_exit(&zk, "awaited", "lock /a", start);

        running.wait_for_stderr(&format!("keeping the lock for its processes: {worker} (sleep); --allow-daemons"));
        zk.run("lock --try /a -- true").fails(exit::TIMED_OUT, &[]);
        send_signal(&worker, "KILL");

        assert_eq!(exit_code(&mut running), Some(1), "{start}");
        assert!(server.get(&node).is_none());
    }
}

#[test]
fn a_daemon_that_starts_as_the_command_exits_is_awaited() {
    let (_server, zk) = in_memory();
    for round in 0..10 {
        let script =
            format!("zk lock /a -- setsid -f setsid -f sh -c 'sleep 0.05; echo first' 2>/dev/null; echo {round}");

        assert_eq!(zk.run_in_bash(&script).ok(), format!("first\n{round}\n"));
    }
}

#[test]
fn elect_ends_the_workers_of_a_command_that_has_exited() {
    let (_server, zk) = in_memory();
    for start in BACKGROUND_STARTS {
        let (mut running, worker, _) = start_and_let_exit(&zk, "ended", "elect /a", start);

        running.wait_for_stderr(&format!("telling its processes to end: {worker} (sleep); --allow-daemons"));

        assert_eq!(exit_code(&mut running), Some(1), "{start}");
        assert!(!is_running(&worker), "{start}");
    }
}

#[test]
fn a_process_that_writes_the_log_of_the_command_may_finish() {
    let (_server, zk) = in_memory();
    for command in ["lock", "elect"] {
        let script = "exec > >(sleep 0.1; cat); echo logged";

        zk.run_words(&[command, "/a", "--", "bash", "-c", script]).exits_with(0, "logged\n", &[]);
    }
}

#[test]
fn allowed_daemons_outlive_the_lock() {
    let (server, zk) = in_memory();
    for line in ["lock /a --allow-daemons", "elect /b --allow-daemons"] {
        for start in BACKGROUND_STARTS {
            let (mut running, worker, node) = start_and_let_exit(&zk, "allowed", line, start);

            assert_eq!(exit_code(&mut running), Some(1), "{line}: {start}");
            assert!(is_running(&worker) && server.get(&node).is_none(), "{line}: {start}");
            send_signal(&worker, "KILL");
        }
    }
}

#[test]
fn a_loss_ends_the_wait_for_a_worker() {
    let (_server, zk) = in_memory();
    let (mut running, worker, node) = start_and_let_exit(&zk, "lost", "lock /a", "(setsid WORKER &)");
    running.wait_for_stderr("keeping the lock");

    zk.ok(&format!("rm --yes {node}"));

    assert_eq!(exit_code(&mut running), Some(exit::LOCK_LOST));
    assert!(!is_running(&worker));
}

#[test]
fn a_stop_reaches_the_workers_of_a_command_that_has_exited() {
    let (_server, zk) = in_memory();
    for (signal, number) in [("TERM", SIGTERM), ("INT", SIGINT)] {
        let mut running = zk.start_words(&["lock", "/a", "--", "sh", "-c", "sleep 60 & setsid -f sleep 60"]);
        running.wait_for_stderr("keeping the lock");

        running.signal(signal);

        // Standard output ends when both workers have.
        assert_eq!(running.stdout_line(), "");
        assert_eq!(exit_code(&mut running), Some(128 + number));
    }
}

#[test]
fn sigint_also_ends_background_jobs_which_ignore_it() {
    let (_server, zk) = in_memory();
    let mut running = zk.start_words(&["lock", "/a", "--", "sh", "-c", "sleep 600 & echo $!; read line"]);
    let worker = running.stdout_line();

    running.signal("INT");

    assert_eq!(exit_code(&mut running), Some(128 + SIGINT));
    assert!(!is_running(&worker));
}

#[test]
fn orphans_are_reaped_before_and_after_the_exit_of_the_command() {
    let (_server, zk) = in_memory();
    let script = write_job_script("reaped", "(WORKER &); (WORKER &); (WORKER &)");
    let mut running = zk.start(&format!("lock /a -- sh {script}"));
    let [first, second, third] = [(); 3].map(|()| read_worker_pid_and_lock_node(&mut running).0);
    let assert_is_reaped = |worker: &str| {
        send_signal(worker, "KILL");
        wait_until("the process is reaped", || is_reaped(worker));
    };

    assert_is_reaped(&first);
    running.close_stdin();
    running.wait_for_stderr("keeping the lock");
    assert_is_reaped(&third);
    assert_is_reaped(&second);

    assert_eq!(exit_code(&mut running), Some(1));
}

/// A start script whose service prints the id of `zk`. After SIGTERM, it needs far more than the
/// `--grace`, and a second SIGTERM would end it.
fn start_script_of_draining_service(name: &str, start: &str) -> String {
    let service = "trap 'trap - TERM; sleep 1.5 && echo drained; exit' TERM; echo $ZK; while :; do sleep 0.1; done";
    let service = format!("sh {}", temp_file(&format!("{name}-service"), service.as_bytes()));
    temp_file(name, format!("export ZK=$PPID; {}; read line", start.replace("SERVICE", &service)).as_bytes())
}

#[track_caller]
fn assert_service_drains_under_the_lock(server: &TestServer, mut running: Running) {
    let mut next_line = |is_wanted: fn(&str) -> bool| {
        let mut lines = std::iter::repeat_with(|| running.stdout_line()).take_while(|line| !line.is_empty());
        lines.find(|line| is_wanted(line.trim_end())).unwrap()
    };
    let zk = next_line(|line| line.parse::<u32>().is_ok());

    send_signal(zk.trim_end(), "TERM");

    thread::sleep(Duration::from_millis(500));
    assert_eq!(server.children("/a").unwrap().len(), 1);
    next_line(|line| line == "drained");
    assert_eq!(exit_code(&mut running), Some(128 + SIGTERM));
}

#[test]
fn a_stop_has_no_time_limit() {
    let (server, zk) = in_memory();
    for (command, start) in [("lock", "SERVICE"), ("elect", "SERVICE"), ("elect", "(setsid SERVICE &)")] {
        let line = format!("{command} /a --grace 100ms -- sh {}", start_script_of_draining_service("drain", start));
        assert_service_drains_under_the_lock(&server, zk.start(&line));
    }
}

#[test]
fn at_a_terminal_a_stop_has_no_time_limit() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    for start in ["SERVICE", "(SERVICE &)"] {
        let line = format!("elect /a --grace 100ms -- sh {}", start_script_of_draining_service("drain-tty", start));
        assert_service_drains_under_the_lock(&server, start_on_terminal(&zk, &line));
    }
}

#[test]
fn further_signals_keep_the_lock_and_a_loss_limits_a_stop() {
    let (server, zk) = in_memory();
    // `setsid -w` runs the script in a new Unix session, and so in another process group.
    for wrapper in ["", "setsid -w "] {
        let script = write_job_script("stubborn", "WORKER &");
        let mut running = zk.start(&format!("lock /a --grace 200ms -- {wrapper}sh {script}"));
        let (worker, node) = read_worker_pid_and_lock_node(&mut running);
        running.signal("TERM");
        running.wait_for_stderr(&format!("waiting for the command's processes to stop: {worker} (sleep)"));

        running.signal("TERM");
        zk.run("lock /a --wait 500ms -- true").fails(exit::TIMED_OUT, &[]);
        assert!(is_running(&worker) && server.get(&node).is_some(), "{wrapper}");
        zk.ok(&format!("rm --yes {node}"));

        assert_eq!(exit_code(&mut running), Some(exit::LOCK_LOST));
        assert!(!is_running(&worker), "{wrapper}");
    }
}

// systemd signals all processes of a service, so the script can die before `zk` gets its signal.
#[test]
fn a_stop_lifts_the_time_limit_of_a_crash() {
    let (_server, zk) = in_memory();
    let mut running = zk.start(&format!("elect /a -- sh {}", write_job_script("crashed", "echo $$; WORKER &")));
    let script = running.stdout_line();
    let (worker, _) = read_worker_pid_and_lock_node(&mut running);

    send_signal(&script, "TERM");
    wait_until("the script is reaped", || is_reaped(&script));
    running.signal("TERM");

    zk.run("elect /a --wait 3s -- true").fails(exit::TIMED_OUT, &[]);
    send_signal(&worker, "KILL");
    assert_eq!(exit_code(&mut running), Some(128 + SIGTERM));
}
