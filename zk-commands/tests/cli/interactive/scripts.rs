//! Scripts for `zk shell`: error handling, and compatibility with scripts for zkCli.

use crate::prelude::*;

// An unset variable leaves an empty path or a double slash, as in `"$NODE"` or `/app/$NAME/`.
#[test]
fn an_empty_path_or_a_double_slash_is_refused() {
    let (server, zk) = in_memory();
    zk.ok("create -p /app/a/b");
    for line in
        ["rm -r \"\"", "rm -rf ''", "deleteall ''", "rm -r /app//", "rm -r a//", "set '' x", "cd ''", "cp -r a ''"]
    {
        let outcome = zk.run_with_stdin("shell", format!("cd /app\n{line}\n"));

        outcome.fails(exit::USAGE, &["line 2: ", "invalid path"]);
    }
    assert_eq!(zk.ok("ls -R /app"), "/app\n/app/a\n/app/a/b\n");
    assert_eq!(server.node("/app").unwrap().stat.version, 0);
}

// `/topics/` may be `/topics/$NAME` with an unset variable.
#[test]
fn destructive_commands_refuse_a_final_slash_or_dots_in_scripts() {
    let (server, zk) = in_memory();
    zk.ok("create -p /topics/a");
    zk.ok("create /other");
    let before = server.dump("/");
    let lines = [
        "rm -r /other /topics/",
        "mv /topics/ /new",
        "mirror /other /topics/",
        "cp --overwrite /other /topics/",
        "import --overwrite /topics/ -",
        "upload --overwrite . /topics/",
        "acl set -R /topics/ world:anyone:r",
    ];

    for line in lines {
        zk.run(line).fails(exit::USAGE, &["/topics/: ", "final slash"]);
    }
    for line in ["deleteall /topics/", "rmr /topics/a/..", "cd /topics\nrm -r ./", "cd /topics\nrm -r ."] {
        zk.run_with_stdin("shell", line).fails(exit::USAGE, &["final slash"]);
    }
    assert_eq!(server.dump("/"), before);
}

#[test]
fn on_a_terminal_a_final_slash_needs_confirmation() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create -p /topics/a");
    zk.ok("create /other");
    let before = server.dump("/");

    assert!(type_into(&zk.command(&["rm", "-r", "/topics/"]), "\n").contains("means all of /topics. Go on?"));
    assert_eq!(server.dump("/"), before);

    type_into(&zk.command(&["rm", "-r", "/topics/"]), "y\n");
    assert!(server.get("/topics").is_none());
}

#[test]
fn piped_lines_run_as_they_arrive_and_child_programs_cannot_consume_them() {
    let (_server, zk) = in_memory();
    let mut shell = zk.start("shell");
    let mut input = shell.stdin.take().unwrap();

    // The second line's `\r\n` arrives in two writes, and counts as one line end. `cat` must not
    // consume the rest of the script.
    for (line, printed) in
        [("ls\nlock /a -- sh -c 'cat; echo ended'\r", "zookeeper"), ("\n", "ended"), ("create /b\n", "/b")]
    {
        input.write_all(line.as_bytes()).unwrap();
        assert_eq!(shell.stdout_line(), printed);
    }

    input.write_all(b"get /none\n").unwrap();
    assert!(shell.wait_for_exit().stderr.contains("line 4: /none"));
}

#[test]
fn data_may_begin_with_a_hash() {
    let (_server, zk) = in_memory();

    // `#ff0000` and `#0f0` are data, because they stand where the command expects it. A lone `#`
    // there begins a comment, and so does `#green` after the data.
    zk.run_with_stdin("shell", "#colours\ncreate /c #ff0000\ncreate /d # none\ncreate /e\nset /e #0f0 #green\n").ok();
    zk.run_with_stdin("multi", "create /f #00f\n").ok();

    assert_eq!(["/c", "/d", "/e", "/f"].map(|path| zk.ok(&format!("get {path}"))), ["#ff0000", "", "#0f0", "#00f"]);
}

#[test]
fn lines_may_end_in_lf_or_crlf() {
    for end in ["\n", "\r\n"] {
        let (_server, zk) = in_memory();
        let script = ["# nodes", "create /a 1", "", "create /b 2", "get /none", ""].join(end);

        zk.run_with_stdin("shell", script).exits_with(exit::NO_NODE, "/a\n/b\n", &["line 5: /none"]);
        zk.run_with_stdin("multi", ["# more", "set /a 3", "set /b 4"].join(end)).ok();

        assert_eq!(zk.ok("get /a") + &zk.ok("get /b"), "34");
    }
}

#[test]
fn each_kind_of_failure_names_its_line() {
    struct Case<'a> {
        line: &'a str,
        code: i32,
        message: &'a str,
    }
    let (server, zk) = in_memory();
    zk.ok("create /a 1");
    zk.ok("create /b 2");
    let with_server = format!("/none: no such node (server {})", server.connect_string());
    for Case { line, code, message } in [
        Case { line: "get /none", code: exit::NO_NODE, message: with_server.as_str() },
        Case { line: "rm /a /b", code: exit::USAGE, message: "in the shell, rm takes one path" },
        Case {
            line: "deleteall /none",
            code: exit::NO_NODE,
            message: "/none: no such node; deleteall runs as \"zk rm\"",
        },
        Case { line: "deleteall", code: exit::USAGE, message: "usage: deleteall PATH" },
        Case { line: "gett /a", code: exit::USAGE, message: "unrecognized subcommand 'gett'; tip: " },
        Case { line: "get /a --colour", code: exit::USAGE, message: "unexpected argument '--colour'" },
        Case { line: "set /a 'open", code: exit::USAGE, message: "a quote is not closed" },
        Case { line: "connect other:2181", code: exit::USAGE, message: "a shell has one session" },
        Case { line: "multi -", code: exit::USAGE, message: "a line of a script cannot read standard input" },
        Case { line: "create /c -", code: exit::USAGE, message: "a line of a script cannot read standard input" },
        Case {
            line: "create -e --auth digest:a:b /c",
            code: exit::USAGE,
            message: "the options of this line need another session",
        },
        // These two only set an exit code: the nodes differ, and `false` exits with 1.
        Case { line: "diff /a /b", code: exit::CONFLICT, message: "the command ended with exit code 4" },
        Case { line: "lock /lock -- false", code: 1, message: "the command ended with exit code 1" },
    ] {
        let outcome = zk.run_with_stdin("shell", format!("pwd\n\n{line}\ncreate /after\n"));

        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert!(outcome.stderr.contains(&format!("zk: standard input, line 3: {message}")), "{outcome}");
    }
    assert!(server.get("/after").is_none());

    let error = json_lines(&zk.run_with_stdin("--json shell", "sync\nget /none").stderr).remove(0);
    assert_eq!(error["line"], 2);
    assert_eq!(error["subject"], "/none");
}

#[test]
fn a_script_continues_after_lock_and_with_keep_going_after_a_failure() {
    let (_server, zk) = in_memory();
    assert_eq!(zk.run_with_stdin("shell", "lock /lock -- true\ncreate /a\n").ok(), "/a\n");

    let outcome = zk.run_with_stdin("shell --keep-going", "create /a\nget /none\ncreate /b\n");

    // The script runs to its end, and exits with the code of its first failure: `/a` exists.
    outcome.exits_with(exit::CONFLICT, "/b\n", &["line 1: /a", "line 2: /none"]);
    // After a failed `cd` or `connect`, later paths would name the wrong nodes. So the script ends
    // despite `--keep-going`, and `/b` survives.
    zk.run_with_stdin("shell --keep-going", "cd /none\nrm b\n").fails(exit::NO_NODE, &[]);
    zk.run_with_stdin("shell --keep-going", "connect other\nrm /b\n").fails(exit::USAGE, &[]);
    zk.ok("stat /b");
}

#[test]
fn data_is_not_taken_for_help() {
    let (_server, zk) = in_memory();
    // `-host` begins with `-h`, but must not print the help and succeed. The error advises putting
    // such data after `--`.
    zk.run("set /a -host").fails(exit::USAGE, &["after --"]);
    zk.run_with_stdin("shell", "set /a -host\n").fails(exit::USAGE, &["after --"]);
}

/// Runs the lines as one indented script, and asserts that it prints the given outputs in order.
#[track_caller]
fn assert_script_prints(zk: &Zk, lines_and_outputs: &[(&str, &str)]) {
    let lines: Vec<_> = lines_and_outputs.iter().map(|(line, _)| format!("    {line}")).collect();
    let expected: String = lines_and_outputs.iter().map(|(_, output)| *output).collect();
    assert_eq!(zk.run_with_stdin("shell", lines.join("\n")).ok(), expected);
}

#[test]
fn a_script_for_zkcli_runs() {
    on_each_server("zkcli", |zk| {
        let run = |script: &str| zk.run_with_stdin("shell", script);
        let script = [
            // As in zkCli, a quote inside a word is an ordinary character.
            (r#"addauth digest bob:se"cret"#, ""),
            (r#"create /app {"a":1} auth::cdrwa,world:anyone:r"#, "/app\n"),
            (r#"create -s /app/n- "two words" world:anyone:cdrwa"#, "/app/n-0000000000\n"),
            ("create -c /box", "/box\n"),
            // The expected version follows `-v` or, in the older syntax, the data.
            ("set -v 0 /app two", ""),
            ("set /app three 1", ""),
            // `-b` takes Base64. `/wA=` encodes the bytes ff 00, which `get -x` prints below.
            ("set -b /app/n-0000000000 /wA=", ""),
            ("setAcl -R /box world:anyone:cdra,ip:10.0.0.1:w", ""),
            ("getAcl /box", "world:anyone:cdra\nip:10.0.0.1:w\n"),
            ("get -x /app/n-0000000000", "ff00\n"),
            ("getAllChildrenNumber /app", "1\n"),
            ("delete -v 1 /app/n-0000000000", ""),
            ("create /box/a", "/box/a\n"),
            ("deleteall /box", ""),
            ("ls /", "app\n"),
            ("quit", ""),
            ("create /never", ""),
        ];
        assert_script_prints(zk, &script);

        let stat = zk.ok("stat /app");
        // `-s` adds the stat. `/app` has no children any more, so `ls` prints nothing else.
        assert_eq!(run("get -s /app").ok(), format!("three\n{stat}"));
        assert_eq!(run("ls -s /app").ok(), stat);
        // Only bob may write `/app`, and each script has a new session, without his credentials.
        run("set /app x").fails(exit::NO_AUTH, &["/app"]);
        // With his credentials, these fail only because the versions are wrong.
        run("addauth digest bob:se\"cret\nset -v 0 /app x").fails(exit::CONFLICT, &["line 2: /app"]);
        run("addauth digest bob:se\"cret\nsetAcl -v 7 /app world:anyone:r").fails(exit::CONFLICT, &["line 2: /app"]);
        run("create /open x ''").fails(exit::USAGE, &["the ACL is empty"]);
        assert_eq!(run("create /json {\"a\":1}\nget /json").ok(), "/json\n{\"a\":1}");
    });
}

#[test]
fn zkclis_watches_quotas_and_sessions_work() {
    let (_server, zk) = in_memory();
    let run = |script: &str| zk.run_with_stdin("shell", script);

    let watching = [
        ("create /a 1", "/a\n"),
        // `-w` sets a one-shot watch, so only the first change is reported.
        ("get -w /a", "1\n"),
        ("set /a 2", "NodeDataChanged /a\n"),
        ("set /a 3", ""),
        ("ls -w /a", ""),
        ("create /a/b", "/a/b\nNodeChildrenChanged /a\n"),
        // This watch is recursive, and lasts until it is removed.
        ("addWatch /a", ""),
        ("delete /a/b", "NodeDeleted /a/b\n"),
        ("removewatches /a", ""),
        ("set /a 4", ""),
    ];
    assert_script_prints(&zk, &watching);

    // `-n` is the soft limit on nodes, and `-B` the hard limit on bytes. `delquota -n` removes only
    // the former, and a plain `delquota` removes the whole quota.
    let limited = run("setquota -n 5 /a\nsetquota -B 90 /a\ndelquota -n /a\nlistquota /a\ndelquota /a").ok();
    assert_eq!(limited, "nodes 1, limit none, hard limit none\nbytes 1, limit none, hard limit 90\n");
    zk.run("quota /a").fails(exit::NO_NODE, &["there is no quota"]);

    // `create` and `getEphemerals` each print `/me`. After `close`, `get` has no session.
    run("create -e /me\ngetEphemerals\nclose\nget /a").exits_with(
        exit::CONNECTION,
        "/me\n/me\n",
        &["line 4: /a: session"],
    );
}

#[test]
fn zkclis_persistent_watch_reports_a_gap_and_continues() {
    let (server, zk) = in_memory();
    let mut shell = zk.start("shell");
    shell.stdin.as_mut().unwrap().write_all(b"addWatch /a\ncreate /ready\nwait /reconnected\ncreate /a\n").unwrap();
    assert_eq!(shell.stdout_line(), "/ready");

    server.cut_connections();
    zk.ok("create /reconnected");

    assert_eq!([(); 3].map(|()| shell.stdout_line()), ["Resync /a", "/a", "NodeCreated /a"]);
}

#[test]
fn dash_s_with_an_address_selects_servers() {
    let (_one, zk) = in_memory();
    let (other, elsewhere) = in_memory();
    elsewhere.ok("create /b there");
    // In zkCli, `-s` asks for the stat. If an address follows, `zk` takes it as the server.
    let script = format!("get -s {0} /b\nset -s {0} /b 1\nls -s {0}\n", other.connect_string());
    assert_eq!(zk.run_with_stdin("shell", script).ok(), "there\nb\nzookeeper\n");
}

#[test]
fn addauth_errors_hide_the_secret() {
    let (_server, zk) = in_memory();
    for line in ["addauth digest bob:swordfish more", "addauth bob:swordfish", "addauth digest'bob:swordfish"] {
        let outcome = zk.run_with_stdin("shell", line);
        assert!(outcome.code != Some(0) && !outcome.stderr.contains("swordfish"), "{outcome}");
    }
}

// Later lines may rely on the node, and a new session does not bring it back. So the script must
// end even with `--keep-going`.
#[test]
fn a_script_ends_when_the_session_of_its_ephemeral_node_has_expired() {
    let (server, zk) = in_memory();
    let mut shell = zk.start("shell --keep-going");
    let mut input = shell.stdin.take().unwrap();
    input.write_all(b"create -e /me\npwd\n").unwrap();
    assert_eq!([shell.stdout_line(), shell.stdout_line()], ["/me", "/"]);

    server.expire_sessions();
    wait_until("the shell has a new session", || !server.sessions().is_empty());
    input.write_all(b"create /after\n").unwrap();

    let Exited { status, stderr } = shell.wait_for_exit();
    assert!(
        status.code() == Some(exit::CONNECTION) && stderr.contains("line 3: /me: the session has ended"),
        "{stderr}"
    );
    assert!(server.get("/after").is_none());
}

#[test]
fn data_gets_a_line_end_only_before_the_output_of_another_command() {
    let (_server, zk) = in_memory();
    zk.run_with_stdin("shell", "create /a 7\ncreate /a/1\n").ok();
    zk.run_with_stdin("create /line -", "x\n").ok();
    for (script, printed) in [
        ("get /a\nsync\nquit", "7"),
        ("get /a\nsync\nls /a", "7\n1\n"),
        // `/a/1` has no data, which gives an empty line. `/line` already ends with a line end.
        ("get /a\nget /a/1\nget /line\nget /a", "7\n\nx\n7"),
        // 37 is the character `7` in hexadecimal.
        ("get /a\nget -x /a\npwd", "7\n37\n/\n"),
        ("get /a\nlock /l -- echo 1", "7\n1\n"),
    ] {
        assert_eq!(zk.run_with_stdin("shell", script).ok(), printed, "{script}");
    }
}

#[test]
fn a_script_fails_if_a_closed_output_makes_it_skip_commands() {
    let (server, zk) = in_memory();
    // More than a pipe holds, so `get` cannot finish before the pipe is closed.
    zk.run_with_stdin("create /large -", vec![b'x'; 500_000]).ok();
    for (rest, code) in [("create /after\n", exit::ERROR), ("\n \n", 0)] {
        let mut shell = zk.start("shell");
        drop(shell.stdout.take());

        shell.stdin.as_mut().unwrap().write_all(format!("get /large\n{rest}").as_bytes()).unwrap();
        shell.close_stdin();

        let Exited { status, stderr } = shell.wait_for_exit();
        assert_eq!(status.code(), Some(code), "{stderr}");
        assert_eq!(stderr.contains("the later lines were not run"), code != 0, "{stderr}");
        assert!(server.get("/after").is_none());
    }
}
