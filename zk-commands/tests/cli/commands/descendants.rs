//! How `zk lock` and `zk elect` stop *workers*: processes that their child command has started.
//!
//! Tests take the lock away by deleting its node. `--grace` is the time that processes then have
//! between SIGTERM and SIGKILL.
//!
//! The program `script` provides a terminal. Cases that need one are skipped if it is missing.

#![cfg(target_os = "linux")]

use crate::prelude::*;

/// Writes a shell script that runs `start` and then waits for a line of input. Returns its path.
///
/// The word `WORKER` in `start` is replaced by a command that prints its process id and the lock's
/// node, and sleeps. The script exits on SIGTERM, but the worker ignores that signal.
pub(super) fn write_job_script(name: &str, start: &str) -> String {
    let worker = r#"sh -c 'trap "" TERM INT; echo $$ $ZK_NODE; exec sleep 60'"#;
    temp_file(name, format!("{}\nread line\n", start.replace("WORKER", worker)).as_bytes())
}

/// Reads the process id and the lock node that a worker prints. Skips messages from `zk` itself.
pub(super) fn read_worker_pid_and_lock_node(running: &mut Running) -> (String, String) {
    let line = std::iter::repeat_with(|| running.stdout_line()).find(|line| !line.starts_with("zk: ")).unwrap();
    let (worker, node) = line.trim_end().split_once(' ').unwrap();
    (worker.to_string(), node.to_string())
}

/// Returns whether the process with this id exists and is not a zombie (state `Z`).
pub(super) fn is_running(process: &str) -> bool {
    fs::read_to_string(format!("/proc/{process}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

pub(super) fn is_reaped(process: &str) -> bool {
    fs::metadata(format!("/proc/{process}")).is_err()
}

pub(super) fn start_on_terminal(zk: &Zk, line: &str) -> Running {
    Running::of(terminal_command(&format!("{} -s {} {line}", crate::zk_binary(), zk.servers())))
}

fn assert_lock_loss_ends_worker(zk: &Zk, mut running: Running) {
    let (worker, node) = read_worker_pid_and_lock_node(&mut running);

    zk.ok(&format!("rm --yes {node}"));

    assert_eq!(running.child.wait().unwrap().code(), Some(exit::LOCK_LOST));
    assert!(!is_running(&worker));
}

#[test]
fn workers_have_ended_when_zk_reports_the_loss() {
    let (_server, zk) = in_memory();
    for (name, start) in [
        ("job-foreground", "WORKER"),
        ("job-orphan", "(WORKER &)"),
        ("job-own-session", "setsid WORKER &"),
        ("job-daemon", "(setsid WORKER &)"),
    ] {
        let arguments = format!("/a --grace 200ms -- sh {}", write_job_script(name, start));
        assert_lock_loss_ends_worker(&zk, zk.start(&format!("lock {arguments}")));
        assert_lock_loss_ends_worker(&zk, zk.start(&format!("elect {arguments}")));
        if !without_terminal() {
            println!("{name} on a terminal");
            assert_lock_loss_ends_worker(&zk, start_on_terminal(&zk, &format!("lock {arguments}")));
        }
    }
}

#[test]
fn at_a_terminal_the_workers_of_a_command_in_its_own_session_have_ended_too() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    for start in ["WORKER", "(WORKER &)"] {
        let line = format!("lock /a --grace 200ms -- setsid -w sh {}", write_job_script("job-setsid", start));
        assert_lock_loss_ends_worker(&zk, start_on_terminal(&zk, &line));
    }
}

#[test]
fn a_worker_may_use_the_grace_period_after_its_parent_has_ended() {
    let (_server, zk) = in_memory();
    // On SIGTERM, the script exits at once, but its worker needs 0.3 s to print "saved". The final
    // `true` keeps the script's shell from replacing itself with the worker.
    let worker =
        r#"sh -c 'trap "sleep 0.3; echo saved; exit" TERM; echo $$ $ZK_NODE; while sleep 0.1; do :; done'; true"#;
    // The grace period must be less than a quarter of the session timeout, or `zk` warns.
    let mut running =
        zk.start(&format!("--session-timeout 20s lock /a --grace 4s -- sh {}", temp_file("polite", worker.as_bytes())));
    let (_, node) = read_worker_pid_and_lock_node(&mut running);

    zk.ok(&format!("rm --yes {node}"));

    assert_eq!(running.stdout_line(), "saved");
    assert_eq!(running.wait_for_exit().status.code(), Some(exit::LOCK_LOST));
}

#[test]
fn a_grace_period_that_outlasts_the_session_is_refused() {
    let (_server, zk) = in_memory();
    // `zk` reports a loss early enough for the grace period to end before the session can expire.
    // It sets aside at most a quarter of the session timeout for that, here 2 s.
    for command in ["lock", "elect"] {
        let outcome = zk.run(&format!("--session-timeout 8s {command} /a --grace 3s -- echo ran"));
        outcome.fails(exit::ZK_FAILED, &["--grace 3s needs a --session-timeout above 12s", "granted 8s"]);
    }
    zk.ok("--session-timeout 8s lock /a --grace 1s -- true");
    zk.ok("--session-timeout 13s lock /a --grace 3s -- true");
    // The default shrinks with the timeout.
    zk.ok("--session-timeout 4s lock /a -- true");
    // With `--on-loss warn`, `zk` does not stop the command on a loss, so no limit applies.
    zk.ok("--session-timeout 8s lock /a --grace 3s --on-loss warn -- true");
}

#[test]
fn workers_have_ended_after_a_kill_of_the_command() {
    let (_server, zk) = in_memory();
    let mut running =
        zk.start(&format!("lock /a --grace 500ms -- sh {}", write_job_script("job-killed", "echo $$; WORKER &")));
    let script_pid = running.stdout_line();
    let (worker, _) = read_worker_pid_and_lock_node(&mut running);

    send_signal(&script_pid, "KILL");

    assert_eq!(running.child.wait().unwrap().code(), Some(128 + 9));
    assert!(!is_running(&worker));
}

// The command must share the process group of `zk`, because only the foreground group gets Ctrl-Z
// and may read from the terminal.
#[test]
fn at_a_terminal_a_command_with_redirected_stdin_stays_in_the_foreground() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    // Counts the distinct process groups (field 5 of `stat`) of the script and its parent, `zk`.
    let groups = "cut -d' ' -f5 /proc/$$/stat /proc/$PPID/stat | uniq | wc -l";
    let script = temp_file("prompt", format!("read answer </dev/tty; echo $answer in $({groups}) group").as_bytes());
    let mut running = start_on_terminal(&zk, &format!("lock /a -- sh {script} </dev/null"));

    running.stdin.as_mut().unwrap().write_all(b"yes\n").unwrap();

    let shown = std::io::read_to_string(running.stdout.take().unwrap()).unwrap();
    assert!(shown.contains("yes in 1 group"), "{shown}");
}

/// Whether `ps` works where `/proc` is hidden. It does on macOS.
#[derive(Clone, Copy)]
pub(super) enum Ps {
    Works,
    Fails,
}

/// Returns a command line that runs `zk` in a mount namespace without `/proc`, or `None` if this
/// system does not allow that.
pub(super) fn without_procfs(zk: &Zk, name: &str, ps: Ps, line: &str) -> Option<String> {
    let hide = "mount -t tmpfs none /proc";
    if without_namespaces(&["-rm", "sh", "-c", hide]) || without_terminal() || skip::without_program("ps") {
        return None;
    }
    let ps = match ps {
        Ps::Works => r#"exec unshare -m sh -c 'umount /proc && exec /bin/ps "$@"' - "$@""#,
        Ps::Fails => "exit 1",
    };
    let folder = temp_folder(&format!("{name}-bin"));
    let folder = folder.display();
    // On macOS, a program can find its own file. On Linux, it needs this link.
    let link = r#"mkdir /proc/self && ln -s "$1" /proc/self/exe"#;
    let script = format!(
        "cat >{folder}/ps <<'END'\n#!/bin/sh\n{ps}\nEND\nchmod +x {folder}/ps\n\
         {hide} && {link} && PATH={folder}:$PATH exec \"$@\"\n"
    );
    let script = temp_file(&format!("{name}-setup"), script.as_bytes());
    Some(format!("unshare -rm sh {script} {} -s {} {line}", crate::zk_binary(), zk.servers()))
}

#[test]
fn without_procfs_workers_at_a_terminal_have_ended_when_zk_reports_the_loss() {
    let (_server, zk) = in_memory();
    // The terminal's hangup must not end the worker in place of `zk`.
    for start in ["trap '' HUP; WORKER", "setsid WORKER &"] {
        let line = format!("lock /a --grace 200ms -- sh {}", write_job_script("job-ps", start));
        let Some(line) = without_procfs(&zk, "ps", Ps::Works, &line) else { return };

        assert_lock_loss_ends_worker(&zk, Running::of(terminal_command(&line)));
    }
}

#[test]
fn without_procfs_an_orphan_in_the_commands_own_group_is_ended() {
    let (_server, zk) = in_memory();
    let line = format!("lock /a --grace 200ms -- sh {}", write_job_script("job-group", "(WORKER &)"));
    let Some(line) = without_procfs(&zk, "group", Ps::Works, &line) else { return };
    let mut without_terminal = zk.external_command("setsid");
    without_terminal.args(["-w", "sh", "-c", &line]);

    assert_lock_loss_ends_worker(&zk, Running::of(without_terminal));
}

#[test]
fn the_procfs_of_another_pid_namespace_is_not_used() {
    let unshare = ["-rpf", "--kill-child", "setsid", "sh", "-c"];
    if without_namespaces(&[&unshare[..], &["true"]].concat()) {
        return;
    }
    let (_server, zk) = in_memory();
    let worker = r#"sh -c 'trap "" TERM; echo $$ $ZK_NODE; sleep 20; echo survived' &"#;
    let lock = format!("zk lock /a --grace 200ms -- sh {}", write_job_script("job-foreign", worker));
    // `cat` keeps the namespace alive for as long as the worker runs. `exec` makes `zk` PID 1.
    for (line, code) in [(format!("{lock} | cat; true"), 0), (format!("exec {lock}"), exit::LOCK_LOST)] {
        let mut command = zk.external_command("unshare");
        command.args(unshare).arg(line);
        let mut running = Running::of(command);
        let (_, node) = read_worker_pid_and_lock_node(&mut running);

        zk.ok(&format!("rm --yes {node}"));

        assert_eq!(std::io::read_to_string(running.stdout.take().unwrap()).unwrap(), "");
        assert_eq!(running.child.wait().unwrap().code(), Some(code));
    }
}

/// Types Ctrl-C once the worker runs. Returns the terminal, and the worker's process id.
fn press_ctrl_c(line: &str) -> (Running, String) {
    let mut running = Running::of(terminal_command(line));
    let (worker, _) = read_worker_pid_and_lock_node(&mut running);
    running.stdin.as_mut().unwrap().write_all(b"\x03").unwrap();
    (running, worker)
}

#[test]
fn without_procfs_ctrl_c_releases_the_lock_only_after_an_orphan_has_ended() {
    let (server, zk) = in_memory();
    let line = format!("lock /a --grace 200ms -- sh {}", write_job_script("job-ctrl-c", "trap '' HUP; (WORKER &)"));
    let Some(line) = without_procfs(&zk, "ctrl-c", Ps::Works, &line) else { return };

    let (mut running, worker) = press_ctrl_c(&line);

    let shown = running.stdout_line();
    assert!(shown.contains(&format!("waiting for the command's processes to stop: {worker}")), "{shown}");
    assert_eq!(server.children("/a").unwrap().len(), 1);
    send_signal(worker, "KILL");
    assert_eq!(running.child.wait().unwrap().code(), Some(128 + SIGINT));
}

#[test]
fn without_procfs_an_orphan_in_a_shared_group_only_causes_a_warning() {
    let (_server, zk) = in_memory();
    let line = format!("lock /a --grace 200ms -- sh {}", write_job_script("job-shared", "trap '' HUP; (WORKER &)"));
    let Some(line) = without_procfs(&zk, "shared", Ps::Works, &line) else { return };
    // This script shares the group of `zk`, so the orphan could be its own.
    let script = temp_file("shares-group", format!("trap : INT; {line}; true").as_bytes());

    let (mut running, worker) = press_ctrl_c(&format!("sh {script}"));

    running.child.wait().unwrap();
    let shown = std::io::read_to_string(running.stdout.take().unwrap()).unwrap();
    assert!(is_running(&worker), "{shown}");
    send_signal(worker, "KILL");
    assert!(shown.contains("processes that the command may have started run on"), "{shown}");
}

#[test]
fn a_command_that_the_terminal_stops_in_its_own_group_causes_a_note() {
    let (server, zk) = in_memory();
    // On Linux, a command has its own group only without a terminal. So it sends itself the signals
    // with which a terminal stops a background group. SIGSTOP must cause no note.
    let script = "echo $$; read line; kill -STOP $$; kill -TTIN 0; kill -TTOU 0; echo continued";
    let mut command = zk.external_command("setsid");
    command.args(["-w", "zk", "--json", "lock", "/a", "--", "sh", "-c", script]);
    let mut running = Running::of(command);
    let script = running.stdout_line();
    running.close_stdin();
    wait_until("the script is stopped", || {
        fs::read_to_string(format!("/proc/{script}/stat")).unwrap().contains(") T ")
    });

    for _ in ["TTIN", "TTOU"] {
        send_signal(&script, "CONT");
        running.wait_for_stderr("the command is stopped, because it cannot use the terminal");
    }
    send_signal(&script, "CONT");

    assert_eq!(running.stdout_line(), "continued");
    let Exited { status, stderr } = running.wait_for_exit();
    assert_eq!((status.code(), &*stderr), (Some(0), ""));
    assert!(server.sessions().is_empty());
}

#[test]
fn zk_fails_if_it_cannot_list_the_workers() {
    let (_server, zk) = in_memory();
    let line = format!("elect /a --again -- sh {}", write_job_script("job-unlisted", "trap '' HUP; WORKER"));
    let Some(line) = without_procfs(&zk, "unlisted", Ps::Fails, &line) else { return };
    let mut running = Running::of(terminal_command(&line));
    let (worker, node) = read_worker_pid_and_lock_node(&mut running);

    zk.ok(&format!("rm --yes {node}"));

    assert_eq!(running.child.wait().unwrap().code(), Some(exit::ZK_FAILED));
    send_signal(worker, "KILL");
    let shown = std::io::read_to_string(running.stdout.take().unwrap()).unwrap();
    assert!(shown.contains("cannot be listed, and may run on"), "{shown}");
}
