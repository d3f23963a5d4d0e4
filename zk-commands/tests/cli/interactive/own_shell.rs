//! `zk shell`, and `zk complete`, which completes node paths for other shells.

use super::terminal_shell::TerminalShell;
use crate::prelude::*;

const PROMPT: &str = "/> ";
const CTRL_C: &str = "\x03";
#[cfg(unix)]
const BRACKETED_PASTE_OFF: &str = "\x1b[?2004l";

#[test]
fn all_lines_run_in_one_session() {
    on_each_server("shell", |zk| {
        // The first line ends with a `#` comment, which the shell must ignore.
        let lines = concat!(
            "create app # as a shell reads it\n", // prints /app
            "cd app\n",
            "pwd\n",                      // prints /app
            "create 'a b' 'two words'\n", // prints /app/a b
            "get 'a b'\n",                // prints the data
            "create -e me\n",             // prints /app/me
            "ephemerals .\n",             // prints the session id (0x…) and /app/me
            "cd ..\n",
            "ls -R\n", // prints all four paths
            "set -- app -x\n",
            "get /app\n", // prints -x
            "exit\n",
            "get /none\n", // would fail, but never runs
        );

        let outcome = zk.run_with_stdin("shell", lines);

        assert_eq!(outcome.code, Some(0), "{outcome}");
        // The session id differs from run to run, so compare the output before and after it.
        let (before, after) = outcome.stdout_text().split_once("0x").unwrap();
        assert_eq!(before, "/app\n/app\n/app/a b\ntwo words\n/app/me\n");
        assert!(after.ends_with(" /app/me\n/\n/app\n/app/a b\n/app/me\n-x"), "{after}");
        assert_eq!(outcome.stderr, "zk: /app/me is there until this shell ends\n");
        // The shell has ended, and so has the session of `/app/me`.
        assert_eq!(zk.ok("ls /app"), "a b\n");
    });
}

#[test]
fn the_shell_stops_at_the_first_failing_line() {
    let (server, zk) = in_memory();
    zk.run_with_stdin("shell", "create /a\nget /none\ncreate /b\n").exits_with(
        exit::NO_NODE,
        "/a\n",
        &["/none: no such node"],
    );
    assert!(server.get("/b").is_none());
    zk.run_with_stdin("shell", "cd /none").fails(exit::NO_NODE, &["/none"]);
    zk.run_with_stdin("shell", "shell").fails(exit::USAGE, &["standard input, line 1: the shell is already running"]);
    zk.run_with_stdin("shell", "get /a b").fails(exit::USAGE, &["unexpected argument"]);
    assert!(server.sessions().is_empty());
}

#[test]
fn a_line_may_name_another_server() {
    let (_one, zk) = in_memory();
    let (other, _) = in_memory();
    let lines = format!("create /a 1\n-s {} create /b 2\nls\n", other.connect_string());

    // Each `create` prints its path. `ls` runs on the first server again, so it does not list `b`.
    assert_eq!(zk.run_with_stdin("shell", lines).ok(), "/a\n/b\na\nzookeeper\n");

    assert!(other.get("/b").is_some());
}

#[test]
fn ctrl_c_ends_a_command_and_not_the_session() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    let mut shell = TerminalShell::zk_shell(&zk);
    shell.wait_for(PROMPT);
    shell.press("create -e /me\r");
    shell.wait_for("/me is there");
    shell.wait_for(PROMPT);
    shell.press("wait /never\r");
    wait_until("the watch is set", || !server.watches().is_empty());

    shell.press(CTRL_C);
    shell.wait_for("^C");
    shell.wait_for(PROMPT);
    assert!(server.get("/me").is_some());
    shell.press("create /after\r");
    shell.wait_for("\n/after\r\n");
    shell.wait_for(PROMPT);
    shell.exit();

    assert!(server.get("/after").is_some());
    assert!(server.get("/me").is_none());
}

#[test]
fn ctrl_c_ends_a_question() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create /a");
    let mut shell = TerminalShell::zk_shell(&zk);
    shell.wait_for(PROMPT);
    // This ACL lacks the admin permission, so the change could not be undone. `zk` asks first.
    shell.press("acl set /a world:anyone:r\r");
    shell.wait_for("(no in 30 s)");

    shell.press(CTRL_C);

    shell.wait_for(PROMPT);
    shell.exit();
    assert_eq!(*server.node("/a").unwrap().acl, *Acl::open());
}

#[test]
fn resizing_the_terminal_during_a_command_blocks_nothing() {
    if without_terminal() {
        return;
    }
    // Each resize sends SIGWINCH. If rustyline's handler stayed installed during a command, it
    // would block once its socket is full, so send far more signals than that has room for.
    // `sleep 0` spaces the signals out, because the kernel merges pending ones.
    let script = "for i in $(seq 1500); do kill -WINCH $PPID; sleep 0; done; echo resized";
    let script = temp_file("resize.sh", script.as_bytes());
    let (server, zk) = in_memory();
    let mut shell = TerminalShell::zk_shell(&zk);
    shell.wait_for(PROMPT);

    // `lock` runs the script as a child of `zk shell`, which is therefore its `$PPID`.
    shell.press(&format!("lock /lock -- sh {script}\rcreate /after\r"));

    shell.wait_for("resized");
    shell.wait_for("\n/after\r\n");
    shell.wait_for(PROMPT);
    shell.exit();
    assert!(server.children("/lock").unwrap_or_default().is_empty());
}

#[cfg(unix)]
#[test]
fn a_fatal_signal_at_the_prompt_restores_the_terminal() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    let pid_file = temp_file("prompt-pid", b"");
    // Unlike an interactive bash, `sh` does not repair the terminal.
    let script = format!(
        r#"modes=$(stty -g); sh -c 'echo $$ >{pid_file}; exec zk shell'; [ "$(stty -g)" = "$modes" ] && echo restored"#
    );
    let script = temp_file("prompt-signal.sh", script.as_bytes());
    for signal in ["TERM", "HUP"] {
        let mut shell = TerminalShell::start(&zk, &format!("sh {script}"));
        shell.wait_for(PROMPT);

        send_signal(fs::read_to_string(&pid_file).unwrap().trim(), signal);

        shell.wait_for(BRACKETED_PASTE_OFF);
        shell.wait_for("restored");
    }
}

#[test]
fn redirected_output_gets_only_the_results() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    let output = temp_file("shell-output", b"");
    let mut shell = TerminalShell::start(&zk, &format!("zk shell >{output}"));
    shell.wait_for(PROMPT);

    shell.press("create /a\r");
    shell.wait_for("create /a");
    shell.exit();

    assert_eq!(fs::read_to_string(output).unwrap(), "/a\n");
}

#[test]
fn a_pipe_gets_whole_lines_of_results_and_no_typed_keys() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    zk.ok("create /a stored");
    let output = temp_file("shell-tee", b"");
    // Under `setsid`, the terminal is only standard input, as under `su -c`.
    for wrapper in ["", "setsid -w"] {
        let mut shell = TerminalShell::start(&zk, &format!("sh -c '{wrapper} zk shell | tee {output}'"));
        shell.wait_for(PROMPT);

        shell.press("addauth digest app:hunter2\r");
        shell.wait_for("hunter2");
        shell.press("get /a\r");
        shell.wait_for("stored");
        shell.exit();

        assert_eq!(fs::read_to_string(&output).unwrap(), "stored\n", "{wrapper}");
    }
}

#[test]
fn an_interactive_shell_fails_when_its_pipe_is_closed() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    let script = br#"{ read -r _; zk shell; echo "exit code $?" >&2; } | { exec <&-; echo closed; }"#;
    let mut shell = TerminalShell::start(&zk, &format!("sh {}", temp_file("closed-pipe.sh", script)));
    shell.wait_for("closed");

    shell.press("\rpwd\r");

    shell.wait_for("exit code 1");
}

fn with_nodes_to_complete() -> (TestServer, Zk) {
    let (server, zk) = in_memory();
    for line in ["create /app", "create /apple", "create /app/10.0.0.1:9092", "create /b"] {
        zk.ok(line);
    }
    (server, zk)
}

#[test]
fn nodes_are_completed_in_other_shells() {
    let (server, zk) = with_nodes_to_complete();
    assert_eq!(zk.complete("zk get /ap").ok(), "/app\n/apple\n");
    // A variable or an unknown option could change how to connect, so nothing is completed.
    for unclear in ["zk $TLS get /ap", "zk get $TLS /ap", "zk get --unknown --tls /ap"] {
        assert_eq!(zk.complete(unclear).ok(), "", "{unclear}");
    }
    // Without TLS, completion sends no `--auth` credentials, so it cannot list a protected node.
    zk.ok("--auth digest:bob:secret acl set /b auth::cdrwa");
    zk.complete("zk --auth digest:bob:secret get /b/").fails(exit::NO_AUTH, &[]);
    // It does use the servers on the typed line.
    let unconfigured = Zk::without_server();
    let line = format!("zk -s {} --json get /app/", server.connect_string());
    assert_eq!(unconfigured.complete(&line).ok(), "/app/10.0.0.1:9092\n");
}

#[test]
fn the_bash_function_completes_nodes_and_commands() {
    let (server, zk) = with_nodes_to_complete();
    // Call the completion function `_zk_line` directly, with the variables that bash would set.
    // `compopt` fails outside a real completion, so a function that does nothing replaces it.
    let script = temp_file("completion.bash", zk.ok("completion bash").as_bytes());
    let program = crate::zk_binary();
    // `words` is `line` as bash would split it, without the program's name.
    let complete = |line: &str, words: &str| {
        let invocation = format!(
            r#"compopt() {{ :; }}
            COMP_LINE='{line}'
            COMP_POINT=${{#COMP_LINE}}
            COMP_WORDS=({program} {words})
            COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _zk_line {program} "${{COMP_WORDS[COMP_CWORD]}}" zk
            echo ${{COMPREPLY[@]}}"#
        );
        let mut bash = isolated_command("bash");
        bash.args(["-c", &format!("source {script}; {invocation}")]).env("ZK_SERVERS", server.connect_string());
        retry_completion(|| Outcome::of(bash.output().unwrap()).ok(), |words| !words.trim().is_empty())
    };
    assert_eq!(complete("zk get /ap", "get /ap"), "/app /apple\n");
    // Bash splits words at colons, and expects the last part.
    assert_eq!(complete("zk get /app/10.0.0.1:9", "get /app/10.0.0.1 : 9"), "9092\n");
    assert_eq!(complete("zk ex", "ex"), "export\n");
}
