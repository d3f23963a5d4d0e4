//! Tests `zk lock` and `zk elect`, which run a command while they hold a lock or leadership.
//!
//! Most commands here are shell scripts that print a line and then wait for input. A test reads
//! that line to know that the lock is held, and closes standard input to end the script.
//!
//! `--grace` is the time that a command gets to end after `zk` has told it to, before it is killed.

use crate::prelude::*;

/// A command that prints its node, and runs until its standard input ends.
const WAITS_FOR_STDIN: &str = "echo $ZK_NODE; read line; exit 7";
/// Like `WAITS_FOR_STDIN`, but prints "signalled" and exits on SIGTERM or SIGINT.
const EXITS_ON_SIGNAL: &str = "trap 'echo signalled; exit 9' TERM INT; echo $ZK_NODE; read line; exit 7";
/// Like `WAITS_FOR_STDIN`, but ignores SIGTERM.
const IGNORES_SIGTERM: &str = "trap '' TERM; echo $ZK_NODE; read line; exit 7";

// The exit codes of these scripts.
const STDIN_ENDED: i32 = 7;
const SIGNAL_HANDLED: i32 = 9;

/// Starts `zk <line> -- sh -c <script>`.
fn start_script(zk: &Zk, line: &str, script: &str) -> Running {
    let mut words: Vec<&str> = line.split_whitespace().collect();
    words.extend(["--", "sh", "-c", script]);
    zk.start_words(&words)
}

/// As [`start_script`], even if the tests have inherited ignored signals, as under `nohup`.
#[cfg(target_os = "linux")]
fn start_script_with_default_signals(zk: &Zk, line: &str, script: &str) -> Running {
    let mut command = zk.external_command("env");
    command.args(["--default-signal", "zk"]).args(line.split_whitespace()).args(["--", "sh", "-c", script]);
    Running::of(command)
}

/// The exit code of a process, and the output that the test had not read yet.
#[derive(Debug, PartialEq)]
struct Ended {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

fn wait_with_output(mut running: Running) -> Ended {
    let mut stdout = String::new();
    // Standard output ends only when the command's own children have ended too.
    running.stdout.take().unwrap().read_to_string(&mut stdout).unwrap();
    let Exited { status, stderr } = running.wait_for_exit();
    Ended { code: status.code(), stdout, stderr }
}

#[test]
fn a_command_runs_under_the_lock_and_its_exit_code_is_passed_on() {
    on_each_server("lock", |zk| {
        let mut running =
            start_script(zk, "lock /locks/a --id me", "echo $ZK_PATH $ZK_FENCING_TOKEN $ZK_NODE; read line; exit 7");
        let line = running.stdout_line();
        let [path, token, node] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        assert_eq!(path, "/locks/a");
        assert!(node.starts_with("/locks/a/_c_") && node.contains("-lock-"), "{node}");
        // The fencing token is the node's creation zxid, which `stat` prints in hexadecimal.
        let created = &zk.json(&format!("stat {node}"))[0]["stat"]["czxid"];
        assert_eq!(created.as_str().unwrap(), format!("{:#x}", token.parse::<u64>().unwrap()));
        assert_eq!(zk.ok(&format!("get {node}")), "me");

        running.close_stdin();

        assert_eq!(
            wait_with_output(running),
            Ended { code: Some(STDIN_ENDED), stdout: String::new(), stderr: String::new() }
        );
        // The lock's parent is a container, which the server may have deleted by now.
        assert_eq!(zk.run("ls /locks/a").stdout_text(), "");
    });
}

#[test]
fn the_command_can_ask_the_same_servers_and_check_that_it_holds_the_lock() {
    let (server, zk) = in_memory();
    zk.ok("create /guarded old");
    // The inner `zk` finds the server through `ZK_SERVERS`, which the outer one sets.
    let script = format!("printf 'check %s\\nset /guarded new\\n' $ZK_NODE | '{}' multi -", crate::zk_binary());

    let outcome = zk.run_words(&["lock", "/locks/a", "--", "sh", "-c", &script]);

    assert_eq!(outcome.code, Some(0), "{outcome}");
    assert_eq!(outcome.stderr, "", "{outcome}");
    assert_eq!(zk.ok("get /guarded"), "new");
    assert!(server.sessions().is_empty());
}

#[test]
fn without_the_lock_the_command_is_not_run_and_zk_exits_with_124() {
    let (_server, zk) = in_memory();
    let mut holder = start_script(&zk, "lock /locks/a", WAITS_FOR_STDIN);
    holder.stdout_line();

    for (option, message) in [("--try", "another client holds the lock"), ("--wait 50ms", "not acquired in time")] {
        let mut words = vec!["lock", "/locks/a"];
        words.extend(option.split(' '));
        words.extend(["--", "echo", "run"]);
        zk.run_words(&words).fails(exit::TIMED_OUT, &["/locks/a", message]);
    }
    assert_eq!(zk.ok("ls /locks/a").lines().count(), 1);

    holder.close_stdin();
    assert_eq!(wait_with_output(holder).code, Some(STDIN_ENDED));
    // The lock is free now, so `--try` succeeds, even with kazoo's naming scheme for lock nodes.
    assert_eq!(zk.ok("lock /locks/a --try --layout kazoo -- echo run"), "run\n");
}

#[test]
fn a_command_is_ended_when_its_node_is_deleted() {
    on_each_server("lock-lost", |zk| {
        // Without a trap for SIGTERM, "signalled" proves that `--signal int` took effect.
        let exits_on_sigint = &*EXITS_ON_SIGNAL.replace("TERM ", "");
        for (line, script, cause) in [
            ("lock /a", EXITS_ON_SIGNAL, "another client has deleted its node"),
            ("lock /b --signal int", exits_on_sigint, "another client has deleted its node"),
            ("elect /c", EXITS_ON_SIGNAL, "another client has deleted the node"),
        ] {
            let mut running = start_script(zk, line, script);
            let node = running.stdout_line();

            zk.ok(&format!("rm --yes {node}"));

            let Ended { code, stdout, stderr } = wait_with_output(running);
            assert_eq!(code, Some(exit::LOCK_LOST), "{stderr}");
            assert_eq!(stdout, "signalled\n", "{stderr}");
            let expected = format!("{cause}; telling the command to end");
            assert!(stderr.contains(&expected), "{stderr}");
        }
    });
}

#[test]
fn a_command_that_does_not_end_is_killed_with_its_children() {
    let (server, zk) = in_memory();
    // If `sleep` survived, it would keep standard output open, and `wait_with_output` would hang.
    let script = format!("sleep 1000 & {IGNORES_SIGTERM}");
    let mut running = start_script(&zk, "lock /locks/a --grace 100ms", &script);
    running.stdout_line();

    server.expire_sessions();

    let Ended { code, stdout, stderr } = wait_with_output(running);
    assert_eq!(code, Some(exit::LOCK_LOST), "{stderr}");
    assert_eq!(stdout, "", "{stderr}");
    assert!(stderr.contains("the session has ended; telling the command to end"), "{stderr}");
    assert!(stderr.contains("has not ended; killing it"), "{stderr}");
}

#[test]
#[ignore = "nightly"]
fn the_grace_period_ends_before_the_session_may_expire() {
    let (server, zk) = in_memory();
    let mut holders = ["lock /a", "elect /b"]
        .map(|line| start_script(&zk, &format!("--session-timeout 40s {line} --grace 8s"), EXITS_ON_SIGNAL));
    holders.iter_mut().for_each(|running| _ = running.stdout_line());

    server.pause();
    let paused = std::time::Instant::now();

    assert_eq!(holders.each_mut().map(|running| running.stdout_line()), ["signalled"; 2]);
    // Without replies, `zk` trusts the lock for three quarters of the session timeout: 30 s. The
    // command needs its 8 s of `--grace` before that, so the signal is due within 22 s. Allow 2 s
    // of delay.
    assert!(paused.elapsed() < Duration::from_secs(24), "the signal came too late for the grace period");
}

#[test]
#[ignore = "nightly"]
fn commands_end_when_a_changed_password_ends_the_client() {
    let write_jaas_file = |password| {
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
        temp_file("rotated-jaas.conf", format!("Server {{ {module} required user_app=\"{password}\"; }};").as_bytes())
    };
    let server = zk_testing::ensemble::Builder::new()
        .system_property("java.security.auth.login.config", write_jaas_file("first"))
        .property("authProvider.1", "org.apache.zookeeper.server.auth.SASLAuthenticationProvider")
        .max_session_timeout(Duration::from_mins(10));
    let server = server.start().unwrap();
    let zk = Zk::on(server.connect_string());
    // Only the refused password may end the commands. The long session timeout and
    // `--on-suspend expired` keep the restart itself from doing so.
    let holders = ["lock /lock", "elect /election --again --on-suspend expired"].map(|line| {
        let mut command = zk.command(&["--session-timeout", "600s"]);
        command.args(line.split(' ')).args(["--", "sh", "-c", EXITS_ON_SIGNAL]).env("ZK_SASL", "digest-md5:app:first");
        let mut running = Running::of(command);
        running.stdout_line();
        running
    });

    server.stop().unwrap();
    write_jaas_file("second");
    server.start_again().unwrap();

    // `lock` reports its lost lock. `elect --again` treats a loss as normal and campaigns again,
    // which fails because the client has ended.
    for (running, code) in holders.into_iter().zip([exit::LOCK_LOST, exit::ZK_FAILED]) {
        let Ended { code: found, stdout, stderr } = wait_with_output(running);
        assert_eq!(found, Some(code), "{stderr}");
        assert_eq!(stdout, "signalled\n", "{stderr}");
    }
}

#[test]
fn on_loss_warn_lets_the_command_continue() {
    let (_server, zk) = in_memory();
    let mut running = start_script(&zk, "lock /locks/a --on-loss warn", WAITS_FOR_STDIN);
    let node = running.stdout_line();

    zk.ok(&format!("rm --yes {node}"));

    assert!(running.stderr_line().ends_with("another client has deleted its node; the command continues"));
    running.close_stdin();
    assert_eq!(wait_with_output(running).code, Some(STDIN_ENDED));
}

/// A lock is *presumed lost* after a disconnect so long that the session may have expired. If the
/// session survives after all, the node must keep other clients out while the command runs.
#[test]
fn a_command_that_runs_on_after_a_presumed_loss_keeps_its_node() {
    let (server, zk) = in_memory();
    let mut running = start_script(&zk, "--session-timeout 8s lock /a --grace 1900ms --on-loss warn", WAITS_FOR_STDIN);
    let node = running.stdout_line();

    server.refuse_connections(true);
    server.cut_connections();
    while !running.stderr_line().ends_with("the command continues") {}
    // A restart resets the session's expiry timer, so the session survives the outage.
    server.restart();
    server.refuse_connections(false);

    // A second client waits for a whole session timeout, and still does not get the lock.
    assert_eq!(wait_with_output(start_script(&zk, "lock /a --wait 8s", "true")).code, Some(exit::TIMED_OUT));
    assert!(server.get(&node).is_some());
    running.close_stdin();
    assert_eq!(wait_with_output(running).code, Some(STDIN_ENDED));
}

#[test]
fn a_lost_connection_is_reported_and_the_command_runs_on() {
    let (server, zk) = in_memory();
    let mut running = start_script(&zk, "lock /locks/a", WAITS_FOR_STDIN);
    running.stdout_line();

    server.cut_connections();

    assert_eq!(running.stderr_line(), "zk: /locks/a: connection lost; the lock is held as long as the session lives");
    let again = running.stderr_line();
    let expected = "zk: /locks/a: connected again, the lock is still held (connection lost: the server ";
    assert!(again.starts_with(expected), "{again}");
    running.close_stdin();
    assert_eq!(
        wait_with_output(running),
        Ended { code: Some(STDIN_ENDED), stdout: String::new(), stderr: String::new() }
    );
}

#[test]
fn signals_are_forwarded_to_the_command_and_its_children() {
    for line in ["lock /one", "elect /one"] {
        for signal in ["TERM", "INT"] {
            let (server, zk) = in_memory();

            assert_signal_reaches_the_command(&zk, line, signal);
            assert_sigterm_reaches_a_background_job(&zk, line);

            assert!(server.sessions().is_empty());
        }
    }
}

fn assert_signal_reaches_the_command(zk: &Zk, line: &str, signal: &str) {
    let mut running = start_script(zk, line, EXITS_ON_SIGNAL);
    running.stdout_line();

    running.signal(signal);

    let Ended { code, stdout, stderr } = wait_with_output(running);
    assert_eq!(code, Some(SIGNAL_HANDLED), "{line}: {stderr}");
    assert_eq!(stdout, "signalled\n", "{line}: {stderr}");
}

/// There is no such check for SIGINT, because background jobs of `sh` ignore it.
fn assert_sigterm_reaches_a_background_job(zk: &Zk, line: &str) {
    let mut running = start_script(zk, line, "sleep 1000 & echo $ZK_NODE; exec sleep 1000");
    running.stdout_line();

    running.signal("TERM");

    // If the background `sleep` survived, it would keep standard output open, and this would hang.
    assert_eq!(wait_with_output(running).code, Some(128 + SIGTERM), "{line}");
}

#[test]
#[cfg(target_os = "linux")]
fn other_signals_reach_only_the_command_which_keeps_its_lock() {
    let (server, zk) = in_memory();
    // A signal to the whole group would end `cat`, and with it the script.
    let script = "for name in HUP QUIT USR1 USR2; do trap \"echo $name\" $name; done; exec 3<&0; cat <&3 & \
                  echo ready; while kill -0 $! 2>/dev/null; do wait $!; done; exit 7";
    for line in ["lock /a", "elect /b"] {
        let mut running = start_script_with_default_signals(&zk, line, script);
        assert_eq!(running.stdout_line(), "ready");

        for name in ["HUP", "QUIT", "USR1", "USR2"] {
            running.signal(name);
            assert_eq!(running.stdout_line(), name);
        }

        assert_eq!(server.children(&line[line.len() - 2..]).unwrap().len(), 1);
        running.close_stdin();
        assert_eq!(running.wait_for_exit().status.code(), Some(7));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_command_does_not_outlive_zk() {
    let (_server, zk) = in_memory();
    for (line, signal) in [("lock /a", "HUP"), ("lock /b", "USR1"), ("lock /c", "KILL"), ("elect /d", "KILL")] {
        let mut running = start_script_with_default_signals(&zk, line, "echo $$; exec sleep 600");
        let command = running.stdout_line();

        running.signal(signal);

        wait_until("the command has ended", || !super::descendants::is_running(&command));
    }
}

#[test]
fn a_command_that_cannot_start_is_reported_without_the_server() {
    let (_server, zk) = in_memory();

    let outcome = zk.run("lock /a -- no-such-program");

    assert!(!outcome.stderr.contains("server"), "{outcome}");
    outcome.fails(exit::NOT_FOUND, &["no-such-program"]);
}

#[test]
#[cfg(target_os = "linux")]
fn the_message_says_what_a_script_lacks() {
    let (_server, zk) = in_memory();
    for (index, (contents, code, advice)) in [
        ("echo ran", exit::NOT_EXECUTABLE, "a first line such as #!/bin/sh"),
        (r"#!/bin/sh\r\necho ran", exit::NOT_FOUND, "check its #! line and its line ends"),
    ]
    .into_iter()
    .enumerate()
    {
        let script = temp_folder("bad-scripts").join(index.to_string());
        let script = script.display();
        zk.run_in_bash(&format!("printf '{contents}' >{script} && chmod +x {script}")).ok();

        for line in ["lock /a", "elect /b", "watch --initial /c"] {
            zk.run(&format!("{line} -- {script}")).fails(code, &[advice]);
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn without_a_terminal_a_reload_ends_no_waiting_zk() {
    let (server, zk) = in_memory();
    let mut holder = start_script(&zk, "lock /a", WAITS_FOR_STDIN);
    holder.stdout_line();
    let mut waiting = ["lock /a", "elect /a --layout curator-selector", "watch /w"].map(|line| {
        let mut command = zk.external_command("setsid");
        command.args(["env", "--default-signal", "zk"]).args(line.split(' ')).args(["--", "echo", "ran"]);
        Running::of(command)
    });
    wait_until("all are contenders", || server.children("/a").unwrap().len() == 3);
    waiting[2].wait_for_stderr("watching");

    for signal in ["HUP", "USR1", "USR2"] {
        waiting.iter().for_each(|running| running.signal(signal));
    }

    zk.ok("create /w");
    holder.close_stdin();
    assert_eq!(waiting.each_mut().map(Running::stdout_line), ["ran"; 3]);
}

#[test]
fn at_a_terminal_a_hangup_ends_a_waiting_zk() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    let script = format!("echo $$; exec env --default-signal {} -s {} watch /w", crate::zk_binary(), zk.servers());
    let mut terminal = Running::of(terminal_command(&format!("sh {}", temp_file("hangup", script.as_bytes()))));
    let id = terminal.stdout_line();
    wait_until("the watch is set", || !server.watches().is_empty());

    send_signal(id.trim_end(), "HUP");

    assert_eq!(terminal.wait_for_exit().status.code(), Some(128 + SIGHUP));
}

#[test]
fn a_wait_for_leadership_that_ends_in_an_outage_is_a_failure_of_zk() {
    let (server, zk) = in_memory();
    let mut leader = start_script(&zk, "elect /a", "echo leading; exec cat");
    leader.stdout_line();
    let waiting = start_script(&zk, "elect /a --wait 4s", "echo second");
    wait_until("both have joined", || server.children("/a").unwrap().len() == 2);

    drop(server);

    let Exited { status, stderr } = waiting.wait_for_exit();
    assert!(status.code() == Some(exit::ZK_FAILED) && stderr.contains("unknown who leads"), "{stderr}");
}

#[test]
fn a_signal_ends_a_waiting_zk_without_running_the_command() {
    let (server, zk) = in_memory();
    let mut holder = start_script(&zk, "lock /locks/a", WAITS_FOR_STDIN);
    holder.stdout_line();
    // With the layout `curator-selector`, a candidate names its node as a lock does. So it queues
    // behind the holder too.
    for line in ["lock /locks/a", "elect /locks/a --layout curator-selector"] {
        let mut waiting = start_script(&zk, line, "echo run");
        wait_until("both are contenders", || server.children("/locks/a").is_some_and(|children| children.len() == 2));

        waiting.signal("TERM");

        let mut stdout = String::new();
        waiting.stdout.take().unwrap().read_to_string(&mut stdout).unwrap();
        let Exited { status, stderr } = waiting.wait_for_exit();
        assert_eq!(status.signal(), Some(SIGTERM), "{line}");
        assert_eq!(stdout, "", "{line}");
        assert_eq!(stderr, "", "{line}");
        assert_eq!(server.children("/locks/a").unwrap().len(), 1, "{line}");
    }
}

#[test]
fn commands_that_cannot_be_run_and_failures_of_zk_have_their_own_exit_codes() {
    let (server, zk) = in_memory();
    let silent = TcpListener::bind("localhost:0").unwrap();
    let nowhere = Zk::on(silent.local_addr().unwrap().to_string());
    for command in ["lock", "elect"] {
        let outcome = zk.run(&format!("{command} /a -- /none/such"));
        assert_eq!(outcome.code, Some(exit::NOT_FOUND), "{outcome}");
        assert_eq!(zk.run(&format!("{command} /a -- /")).code, Some(exit::NOT_EXECUTABLE));
        nowhere
            .run(&format!("--timeout 200ms {command} /a -- echo run"))
            .fails(exit::ZK_FAILED, &["no session within 200ms"]);
        zk.run(&format!("{command} a -- echo run")).fails(exit::USAGE, &["invalid path"]);
        zk.run(&format!("{command} /a")).fails(exit::USAGE, &["COMMAND"]);
        zk.ok("create --acl world:anyone:r /closed");
        zk.run(&format!("{command} /closed -- echo run"))
            .fails(exit::ZK_FAILED, &["/closed", "permission missing", "CREATE and READ"]);
        zk.ok("rm /closed");
    }
    assert!(server.sessions().is_empty());
}

#[test]
fn leaders_run_their_commands_one_after_the_other() {
    on_each_server("elect", |zk| {
        let mut first = start_script(zk, "elect /elections/a --id one", WAITS_FOR_STDIN);
        let node = first.stdout_line();
        assert!(node.starts_with("/elections/a/_c_") && node.contains("-latch-"), "{node}");
        assert_eq!(zk.ok(&format!("get {node}")), "one");
        let mut second = start_script(zk, "elect /elections/a --id two", WAITS_FOR_STDIN);
        wait_until("both are candidates", || zk.ok("ls /elections/a").lines().count() == 2);
        zk.run("elect /elections/a --wait 50ms -- echo run")
            .fails(exit::TIMED_OUT, &["/elections/a", "not elected in time"]);

        first.close_stdin();

        assert_eq!(wait_with_output(first).code, Some(STDIN_ENDED));
        assert_eq!(zk.ok(&format!("get {}", second.stdout_line())), "two");
        second.close_stdin();
        assert_eq!(wait_with_output(second).code, Some(STDIN_ENDED));
    });
}

#[test]
fn an_elected_command_runs_in_each_term_until_it_fails() {
    let (server, zk) = in_memory();
    // Creates a persistent parent. The election would create a container, and the sequence numbers
    // would restart if the server deleted that between two terms.
    zk.ok("create -p /elections/a");
    let mut running = start_script(&zk, "elect /elections/a --again", EXITS_ON_SIGNAL);
    // The script exits with 9 after each lost term. That does not count as a failure, because `zk`
    // has told it to end.
    let first = running.stdout_line();
    zk.ok(&format!("rm --yes {first}"));
    assert_eq!(running.stdout_line(), "signalled");
    let second = running.stdout_line();
    server.expire_sessions();
    assert_eq!(running.stdout_line(), "signalled");
    let third = running.stdout_line();
    let numbers = [first, second, third].map(|node| node.rsplit('-').next().unwrap().to_owned());
    assert_eq!(numbers, ["0000000000", "0000000001", "0000000002"]);

    running.close_stdin();

    assert_eq!(wait_with_output(running).code, Some(STDIN_ENDED), "a command that fails is not run again");
    assert!(server.sessions().is_empty());
}

#[test]
fn the_holder_and_the_waiters_of_a_lock_are_shown() {
    on_each_server("lock-show", |zk| {
        zk.run("lock --show /locks/a").warns(&["no such node"]);
        let mut holder = zk.start_words(&["lock", "/locks/a", "--", "sh", "-c", "echo held; read line"]);
        assert_eq!(holder.stdout_line(), "held");
        let waiter = zk.start("lock /locks/a --id me -- true");
        wait_until("both are contenders", || zk.ok("lock --show /locks/a").lines().count() == 2);

        let shown = zk.json("lock --show /locks/a");

        assert_eq!(shown[0]["role"], "holds");
        assert_eq!(shown[1]["role"], "waits");
        let id = shown[0]["id"].as_str().unwrap();
        // The default id is `<host>:<process id>`.
        assert!(id.ends_with(&format!(":{}", holder.child.id())), "{id}");
        assert!(id.len() > 4, "too short for a host and a process id: {id}");
        assert_eq!(shown[1]["id"], "me");
        // "20" is the beginning of the year.
        assert!(zk.ok("lock --show /locks/a").starts_with("holds since 20"));
        holder.close_stdin();
        // `read` fails at the end of its input, and `zk` passes that exit code on.
        assert_eq!(holder.wait_for_exit().status.code(), Some(1));
        assert!(waiter.wait_for_exit().status.success());
    });
}

#[test]
fn a_full_pipe_on_standard_error_does_not_delay_the_signal() {
    let (server, zk) = in_memory();
    // `cat` fills the standard error pipe, which `zk` shares and the test never reads. Writing the
    // message about the lost lock therefore blocks, but `zk` must still signal the command.
    let fill = "(cat /dev/zero >&3 & sleep 0.2; kill $!) 3>&2 2>/dev/null";
    let mut running = start_script(&zk, "lock /a", &format!("{fill}; {EXITS_ON_SIGNAL}"));
    running.stdout_line();

    server.expire_sessions();

    assert_eq!(running.stdout_line(), "signalled");
}

#[test]
fn a_lock_that_was_lost_while_zk_was_stopped_is_reported_although_the_command_has_ended() {
    let (server, zk) = in_memory();
    // `zk` warns if `--grace` is a quarter of the session timeout or more, so keep it short.
    let mut running = start_script(&zk, "--session-timeout 4s lock /a --grace 100ms", WAITS_FOR_STDIN);
    running.stdout_line();

    running.signal("STOP");
    running.close_stdin();
    wait_until("the session has expired", || server.sessions().is_empty());
    running.signal("CONT");

    assert_eq!(wait_with_output(running).code, Some(exit::LOCK_LOST));
}

/// A script that prints "begun", and exits with 0 on SIGTERM.
const SUCCEEDS_ON_SIGTERM: &[u8] = b"trap 'exit 0' TERM; echo begun; sleep 60 & wait";

#[track_caller]
fn assert_nothing_runs_after_sigterm(mut running: Running, exit_code: i32) {
    assert_eq!(running.stdout_line(), "begun");

    running.signal("TERM");

    // An empty line means that the output has ended.
    assert_eq!(running.stdout_line(), "");
    assert_eq!(running.wait_for_exit().status.code(), Some(exit_code));
}

#[test]
fn elect_again_ends_after_a_signal_that_the_command_has_handled() {
    let (_server, zk) = in_memory();
    let script = temp_file("graceful-elect", SUCCEEDS_ON_SIGTERM);

    // `elect` passes on the exit code of its command, which is 0 here.
    assert_nothing_runs_after_sigterm(zk.start(&format!("elect /a --again -- sh {script}")), 0);
}

#[test]
fn watch_ends_after_a_signal_that_the_command_has_handled() {
    let (server, zk) = in_memory();
    let script = temp_file("graceful-watch", SUCCEEDS_ON_SIGTERM);
    let watch = zk.start(&format!("watch /w -- sh {script}"));
    wait_until("the watch is set", || !server.watches().is_empty());
    zk.ok("create /w");

    // Unlike `elect`, `watch` reports the signal that interrupted it, as 128 plus its number.
    assert_nothing_runs_after_sigterm(watch, 128 + SIGTERM);
}

#[test]
fn the_shell_ends_after_a_signal_that_the_command_has_handled() {
    let (_server, zk) = in_memory();
    let script = temp_file("graceful-shell", SUCCEEDS_ON_SIGTERM);
    let mut shell = zk.start("shell --keep-going");
    let input = format!("lock /a -- sh {script}\ncreate /after\n");
    shell.stdin.as_mut().unwrap().write_all(input.as_bytes()).unwrap();

    // The shell skips `create /after`. It reports the signal, because its script is unfinished.
    assert_nothing_runs_after_sigterm(shell, 128 + SIGTERM);
}

#[test]
fn the_exit_code_is_known_although_the_parent_ignores_sigchld() {
    let (_server, zk) = in_memory();

    zk.run_in_bash("trap '' CHLD; exec zk lock /a -- false").fails(1, &[]);
}

#[test]
fn ancestors_of_a_lock_are_containers_only_on_request() {
    let (server, zk) = in_memory();

    zk.ok("lock /orders/1/lock -- true");
    zk.ok("lock --container-ancestors /orders/2/lock -- true");
    zk.run_with_stdin("shell", "lock --container-ancestors /orders/3/lock -- true").ok();
    zk.run_in_bash("ZK_CONTAINER_ANCESTORS=true zk lock /orders/4/lock -- true").ok();

    // The server deletes empty containers, so only the persistent `/orders/1` remains.
    wait_until("the containers are deleted", || server.children("/orders").unwrap() == ["1"]);
}

#[test]
fn only_writes_of_3_4_are_sent_on_request() {
    let (server, zk) = in_memory();

    zk.ok("lock --compatible-with-3-4 /a -- true");
    zk.run_with_stdin("shell", "lock --compatible-with-3-4 /b -- true").ok();
    zk.run_with_stdin("--compatible-with-3-4 shell", "lock /c -- true").ok();
    zk.run_in_bash("ZK_COMPATIBLE_WITH_3_4=true zk lock /d -- true").ok();
    let container = zk.run("--compatible-with-3-4 create --container /e");
    let diagnosis = zk.run("--compatible-with-3-4 doctor");

    container.fails(exit::ERROR, &["compatible_with_3_4"]);
    // The doctor must not take the missing creation time of its node for the leader's clock.
    assert!(!String::from_utf8_lossy(&diagnosis.stdout).contains("the leader"), "{diagnosis}");
    let requests = server.requests();
    assert!(requests.contains_key(&OpCode::Create));
    assert!(!requests.contains_key(&OpCode::Create2) && !requests.contains_key(&OpCode::CreateContainer));
}

#[test]
fn on_suspend_now_ends_the_command_while_the_session_still_lives() {
    let (server, zk) = in_memory();
    let mut running = start_script(&zk, "elect /a --on-suspend now", EXITS_ON_SIGNAL);
    running.stdout_line();

    server.refuse_connections(true);
    server.cut_connections();
    assert_eq!(running.stdout_line(), "signalled");
    server.refuse_connections(false);

    let Ended { code, stderr, .. } = wait_with_output(running);
    assert_eq!(code, Some(exit::LOCK_LOST), "{stderr}");
    assert!(stderr.contains("leadership lost: the connection is lost; telling the command to end"), "{stderr}");
}

/// Candidates of other libraries ignore a node with another name, and would lead at the same time.
#[test]
fn a_candidate_names_its_node_as_the_chosen_library_does() {
    let (_server, zk) = in_memory();
    for (layout, marker) in [("curator-selector", "-lock-"), ("kazoo", "__lock__")] {
        let outcome = zk.run_words(&["elect", "/a", "--layout", layout, "--", "sh", "-c", "echo $ZK_NODE"]);

        assert_eq!(outcome.code, Some(0), "{outcome}");
        assert!(outcome.stdout_text().contains(marker), "{outcome}");
    }
}

#[test]
fn a_lock_names_its_node_as_the_chosen_library_does() {
    let (_server, zk) = in_memory();
    for (layout, pattern) in [
        ("curator", "/a/_c_????????-????-????-????-????????????-lock-*"),
        ("kazoo", "/a/????????????????????????????????__lock__*"),
        ("go", "/a/_c_????????????????????????????????-lock-*"),
    ] {
        let script = format!("case $ZK_NODE in {pattern}) echo matches ;; *) echo $ZK_NODE ;; esac");

        let outcome = zk.run_words(&["lock", "/a", "--layout", layout, "--", "sh", "-c", &script]);

        outcome.exits_with(0, "matches\n", &[]);
    }
}
