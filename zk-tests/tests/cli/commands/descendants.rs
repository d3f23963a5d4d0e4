//! How `zk lock` and `zk elect` stop *workers*: processes that their child command has started.
//!
//! Tests take the lock away by deleting its node. `--grace` is the time that processes then have
//! between SIGTERM and SIGKILL.

#![cfg(target_os = "linux")]

use crate::prelude::*;

/// Writes a shell script that runs `start` and then waits for a line of input. Returns its path.
///
/// The word `WORKER` in `start` is replaced by a command that prints its process id and the lock's
/// node, and sleeps. The script exits on SIGTERM, but the worker ignores that signal.
fn job(name: &str, start: &str) -> String {
    let worker = r#"sh -c 'trap "" TERM INT; echo $$ $ZK_NODE; exec sleep 60'"#;
    temp_file(name, format!("{}\nread line\n", start.replace("WORKER", worker)).as_bytes())
}

/// Reads the process id and the lock node that a worker prints. Skips messages from `zk` itself.
fn worker_and_node(running: &mut Running) -> (String, String) {
    let line = std::iter::repeat_with(|| running.stdout_line()).find(|line| !line.starts_with("zk: ")).unwrap();
    let (worker, node) = line.trim_end().split_once(' ').unwrap();
    (worker.to_string(), node.to_string())
}

/// Returns whether the process with this id exists and is not a zombie (state `Z`).
fn is_running(process: &str) -> bool {
    fs::read_to_string(format!("/proc/{process}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn on_terminal(zk: &Zk, line: &str) -> Running {
    Running::of(terminal(&format!("{} -s {} {line}", crate::program(), zk.servers())))
}

#[test]
fn workers_have_ended_when_zk_reports_the_loss() {
    let (_server, zk) = in_memory();
    // In the foreground, as an orphan, and in a session of its own.
    for (index, start) in ["WORKER", "(WORKER &)", "setsid WORKER &"].into_iter().enumerate() {
        for (command, has_terminal) in [("lock", false), ("elect", false), ("lock", true)] {
            if has_terminal && skip::without_program("script") {
                continue;
            }
            let line = format!("{command} /a --grace 200ms -- sh {}", job(&format!("job-{index}"), start));
            let mut running = if has_terminal { on_terminal(&zk, &line) } else { zk.start(&line) };
            let (worker, node) = worker_and_node(&mut running);

            zk.ok(&format!("rm {node}"));

            assert_eq!(running.child.wait().unwrap().code(), Some(exit::LOCK_LOST), "{line}");
            assert!(!is_running(&worker), "{start} of {command}, terminal: {has_terminal}");
        }
    }
}

#[test]
fn a_worker_may_use_the_grace_period_after_its_parent_has_ended() {
    let (_server, zk) = in_memory();
    // On SIGTERM, the script exits at once, but its worker needs 0.3 s to print "saved".
    let worker =
        r#"sh -c 'trap "sleep 0.3; echo saved; exit" TERM; echo $$ $ZK_NODE; while sleep 0.1; do :; done'; true"#;
    let mut running =
        zk.start(&format!("--session-timeout 20s lock /a --grace 4s -- sh {}", temp_file("polite", worker.as_bytes())));
    let (_, node) = worker_and_node(&mut running);

    zk.ok(&format!("rm {node}"));

    assert_eq!(running.stdout_line(), "saved");
    assert_eq!(running.end().0.code(), Some(exit::LOCK_LOST));
}

#[test]
fn workers_have_ended_when_a_signal_releases_the_lock() {
    let (_server, zk) = in_memory();
    for wrapper in ["", "setsid -w "] {
        let mut running = zk.start(&format!("lock /a --grace 200ms -- {wrapper}sh {}", job("job-signal", "WORKER &")));
        let (worker, _) = worker_and_node(&mut running);

        running.signal("TERM");

        assert_eq!(running.child.wait().unwrap().code(), Some(128 + SIGTERM));
        assert!(!is_running(&worker), "{wrapper}");
    }
}

#[test]
fn workers_that_outlive_a_command_are_reported_and_ended_orphans_are_reaped() {
    let (_server, zk) = in_memory();
    let mut running = zk.start(&format!("lock /a -- sh {}", job("job-ends", "(WORKER &); (WORKER &)")));
    let (first, _) = worker_and_node(&mut running);
    let (second, _) = worker_and_node(&mut running);
    let kill = |process: &str| Command::new("sh").args(["-c", &format!("kill -9 {process}")]).status();
    kill(&first).unwrap();
    // The entry in `/proc` disappears only when the process has been reaped.
    wait_until(|| fs::metadata(format!("/proc/{first}")).is_err());

    running.stdin.take().unwrap().write_all(b"end\n").unwrap();

    assert_eq!(running.child.wait().unwrap().code(), Some(0));
    assert!(is_running(&second));
    kill(&second).unwrap();
    let (_, stderr) = running.end();
    assert!(stderr.contains("processes that it started run on"), "{stderr}");
}

#[test]
fn a_grace_period_that_outlasts_the_session_gets_a_warning() {
    let (_server, zk) = in_memory();
    for command in ["lock", "elect"] {
        let outcome = zk.run(&format!("--session-timeout 8s {command} /a --grace 3s -- true"));
        outcome.warns(&["--grace 3s is too long for the session timeout of 8s", "less than 2s"]);
    }
    zk.ok("--session-timeout 8s lock /a --grace 1s -- true");
    zk.ok("--session-timeout 8s lock /a --grace 3s --on-loss warn -- true");
}

#[test]
fn workers_have_ended_after_a_kill_of_the_command_and_after_a_second_signal() {
    let (_server, zk) = in_memory();
    let line = format!("lock /a --grace 500ms -- sh {}", job("job-killed", "echo $$; WORKER &"));
    for is_killed in [true, false] {
        let mut running = zk.start(&line);
        // The script first prints its own process id.
        let command = running.stdout_line();
        let (worker, _) = worker_and_node(&mut running);

        if is_killed {
            send_signal(&command, "KILL");
        } else {
            running.signal("TERM");
            wait_until(|| fs::metadata(format!("/proc/{command}")).is_err());
            running.signal("TERM");
        }

        assert!(!running.child.wait().unwrap().success());
        assert!(!is_running(&worker), "killed: {is_killed}");
    }
}

// The terminal sends Ctrl-Z to one process group, and lets only that group read.
#[test]
fn at_a_terminal_a_command_with_other_input_stays_in_the_foreground() {
    if skip::without_program("script") {
        return;
    }
    let (_server, zk) = in_memory();
    // Counts the distinct process groups (field 5 of `stat`) of the script and its parent, `zk`.
    let groups = "cut -d' ' -f5 /proc/$$/stat /proc/$PPID/stat | uniq | wc -l";
    let script = temp_file("prompt", format!("read answer </dev/tty; echo $answer in $({groups}) group").as_bytes());
    let mut running = on_terminal(&zk, &format!("lock /a -- sh {script} </dev/null"));

    running.stdin.as_mut().unwrap().write_all(b"yes\n").unwrap();

    let shown = std::io::read_to_string(running.stdout.take().unwrap()).unwrap();
    assert!(shown.contains("yes in 1 group"), "{shown}");
}
