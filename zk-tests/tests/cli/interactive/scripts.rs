//! Scripts for `shell`: their mistakes, and those that were written for zkCli.

use crate::prelude::*;

#[test]
fn a_path_with_an_unset_variable_is_not_the_current_node_or_a_parent() {
    let (server, zk) = in_memory();
    zk.ok("create -p /app/a/b");
    for line in
        ["rm -r \"\"", "rm -rf ''", "deleteall ''", "rm -r /app//", "rm -r a//", "set '' x", "cd ''", "cp -r a ''"]
    {
        let outcome = zk.run_with("shell", format!("cd /app\n{line}\n"));

        outcome.fails(2, &["line 2: ", "invalid path"]);
    }
    assert_eq!(zk.ok("ls -R /app"), "/app\n/app/a\n/app/a/b\n");
    assert_eq!(server.get("/app").unwrap().1.version, 0);
}

#[test]
fn a_script_deletes_or_replaces_no_tree_by_a_final_slash_or_dots() {
    let (server, zk) = in_memory();
    zk.ok("create -p /topics/a");
    zk.ok("create /other");
    let before = server.dump("/");
    let own = ["rm -r /other /topics/", "mv /topics/ /new", "mirror /other /topics/", "cp --overwrite /other /topics/"];
    let more = ["import --overwrite /topics/ -", "upload --overwrite . /topics/", "acl set -R /topics/ world:anyone:r"];

    for line in own.iter().chain(&more) {
        zk.run(line).fails(2, &["/topics/: ", "final slash"]);
    }
    for line in ["deleteall /topics/", "rmr /topics/a/..", "cd /topics\nrm -r ./", "cd /topics\nrm -r ."] {
        zk.run_with("shell", line).fails(2, &["final slash"]);
    }
    zk.run_with("rm -r -", "/topics/\n").fails(2, &["final slash"]);
    assert_eq!(server.dump("/"), before);

    if skip::without_program("script") {
        return;
    }
    assert!(typed(&zk.command(&["rm", "-r", "/topics/"]), "\n").contains("means all of /topics. Go on?"));
    assert_eq!(server.dump("/"), before);

    typed(&zk.command(&["rm", "-r", "/topics/"]), "y\n");
    assert!(server.get("/topics").is_none());
}

#[test]
fn each_line_of_a_pipe_runs_as_it_arrives_and_no_command_takes_the_next() {
    let (_server, zk) = in_memory();
    let mut shell = zk.start("shell");
    let mut input = shell.stdin.take().unwrap();

    for (line, printed) in
        [("ls\r", "zookeeper"), ("\nlock /a -- sh -c 'cat; echo ended'\n", "ended"), ("create /b\n", "/b")]
    {
        input.write_all(line.as_bytes()).unwrap();
        assert_eq!(shell.line(), printed);
    }

    input.write_all(b"get /none\n").unwrap();
    assert!(shell.end().1.contains("line 4: /none"));
}

#[test]
fn data_may_begin_with_a_hash() {
    let (_server, zk) = in_memory();

    zk.run_with("shell", "#colours\ncreate /c #ff0000\ncreate /d # none\ncreate /e\nset /e #0f0 #green\n").ok();
    zk.run_with("multi", "create /f #00f\n").ok();

    assert_eq!(["/c", "/d", "/e", "/f"].map(|path| zk.ok(&format!("get {path}"))), ["#ff0000", "", "#0f0", "#00f"]);
}

#[test]
fn lines_may_end_in_any_way() {
    for end in ["\n", "\r\n", "\r"] {
        let (_server, zk) = in_memory();
        let script = ["# nodes", "create /a 1", "", "create /b 2", "get /none", ""].join(end);

        zk.run_with("shell", script).fails_with_output(3, "/a\n/b\n", &["line 5: /none"]);
        zk.run_with("multi", ["# more", "set /a 3", "set /b 4"].join(end)).ok();

        assert_eq!(zk.ok("get /a") + &zk.ok("get /b"), "34");
    }
}

#[test]
fn each_kind_of_failure_names_its_line() {
    let (server, zk) = in_memory();
    zk.ok("create /a 1");
    zk.ok("create /b 2");
    let with_server = format!("/none: no such node (server {})", server.connect_string());
    for (line, code, said) in [
        ("get /none", 3, with_server.as_str()),
        ("rm /none /nothing", 3, "/none: no such node"),
        ("deleteall /none", 3, "/none: no such node; deleteall runs as \"zk rm\""),
        ("deleteall", 2, "usage: deleteall PATH"),
        ("gett /a", 2, "unrecognized subcommand 'gett'; tip: "),
        ("get /a --colour", 2, "unexpected argument '--colour'"),
        ("set /a 'open", 2, "a quote is not closed"),
        ("connect other:2181", 2, "a shell has one session"),
        ("multi -", 2, "a line of a script cannot read standard input"),
        ("create /c -", 2, "a line of a script cannot read standard input"),
        ("create -e --auth digest:a:b /c", 2, "the options of this line need another session"),
        ("diff /a /b", 4, "the command ended with exit code 4"),
        ("lock /lock -- false", 1, "the command ended with exit code 1"),
    ] {
        let outcome = zk.run_with("shell", format!("pwd\n\n{line}\ncreate /after\n"));

        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert!(outcome.stderr.contains(&format!("zk: standard input, line 3: {said}")), "{outcome}");
    }
    assert!(server.get("/after").is_none());
    let error = values(&zk.run_with("--json shell", "sync\nget /none").stderr).remove(0);
    assert_eq!((&error["line"], &error["subject"]), (&2.into(), &"/none".into()));
}

#[test]
fn a_script_continues_after_a_lock_and_after_failures_if_wanted() {
    let (_server, zk) = in_memory();
    assert_eq!(zk.run_with("shell", "lock /lock -- true\ncreate /a\n").ok(), "/a\n");

    let outcome = zk.run_with("shell --keep-going", "create /a\nget /none\ncreate /b\n");

    outcome.fails_with_output(4, "/b\n", &["line 1: /a", "line 2: /none"]);
    zk.run_with("shell --keep-going", "cd /none\nrm b\n").fails(3, &[]);
    zk.run_with("shell --keep-going", "connect other\nrm /b\n").fails(2, &[]);
    zk.ok("stat /b");
}

#[test]
fn data_is_not_taken_for_help() {
    let (_server, zk) = in_memory();
    zk.run("set /a -host").fails(2, &["after --"]);
    zk.run_with("shell", "set /a -host\n").fails(2, &["after --"]);
}

#[test]
fn a_script_for_zkcli_runs() {
    on_each_server("zkcli", |zk| {
        let run = |script: &str| zk.run_with("shell", script);
        let script = r#"
            addauth digest bob:se"cret
            create /app {"a":1} auth::cdrwa,world:anyone:r
            create -s /app/n- "two words" world:anyone:cdrwa
            create -c /box
            set -v 0 /app two
            set /app three 1
            set -b /app/n-0000000000 /wA=
            setAcl -R /box world:anyone:cdra,ip:10.0.0.1:w
            getAcl /box
            get -x /app/n-0000000000
            getAllChildrenNumber /app
            delete -v 1 /app/n-0000000000
            create /box/a
            deleteall /box
            ls /
            quit
            create /never
        "#;

        let expected = "/app\n/app/n-0000000000\n/box\nworld:anyone:cdra\nip:10.0.0.1:w\nff00\n1\n/box/a\napp\n";
        assert_eq!(run(script).ok(), expected);

        let stat = zk.ok("stat /app");
        assert_eq!(run("get -s /app").ok(), format!("three\n{stat}"));
        assert_eq!(run("ls -s /app").ok(), stat);
        run("set /app x").fails(5, &["/app"]);
        run("addauth digest bob:se\"cret\nset -v 0 /app x").fails(4, &["line 2: /app"]);
        run("addauth digest bob:se\"cret\nsetAcl -v 7 /app world:anyone:r").fails(4, &["line 2: /app"]);
        run("create /open x ''").fails(2, &["the access control list is empty"]);
        assert_eq!(run("create /json {\"a\":1}\nget /json").ok(), "/json\n{\"a\":1}");
    });
}

#[test]
fn zkclis_watches_quotas_and_sessions_work() {
    let (_server, zk) = in_memory();
    let run = |script: &str| zk.run_with("shell", script);

    let watching = "create /a 1\nget -w /a\nset /a 2\nset /a 3\nls -w /a\ncreate /a/b\n\
                    addWatch /a\ndelete /a/b\nremovewatches /a\nset /a 4";
    assert_eq!(run(watching).ok(), "/a\n1\nNodeDataChanged /a\n/a/b\nNodeChildrenChanged /a\nNodeDeleted /a/b\n");
    let limited = run("setquota -n 5 /a\nsetquota -B 90 /a\ndelquota -n /a\nlistquota /a\ndelquota /a").ok();
    assert_eq!(limited, "nodes 1, limit none, hard limit none\nbytes 1, limit none, hard limit 90\n");
    zk.run("quota /a").fails(3, &["there is no quota"]);
    run("create -e /me\ngetEphemerals\nclose\nget /a").fails_with_output(6, "/me\n/me\n", &["line 4: /a: session"]);
}

#[test]
fn a_short_s_with_servers_keeps_its_meaning_and_no_message_has_a_secret() {
    let (_one, zk) = in_memory();
    let (other, elsewhere) = in_memory();
    elsewhere.ok("create /b there");
    let script = format!("get -s {0} /b\nset -s {0} /b 1\nls -s {0}\n", other.connect_string());
    assert_eq!(zk.run_with("shell", script).ok(), "there\nb\nzookeeper\n");

    for line in ["addauth digest bob:swordfish more", "addauth bob:swordfish", "addauth digest'bob:swordfish"] {
        let outcome = zk.run_with("shell", line);
        assert!(outcome.code != Some(0) && !outcome.stderr.contains("swordfish"), "{outcome}");
    }
}

#[test]
fn a_script_ends_when_the_session_of_its_ephemeral_node_has_expired() {
    let (server, zk) = in_memory();
    let mut shell = zk.start("shell --keep-going");
    let mut input = shell.stdin.take().unwrap();
    input.write_all(b"create -e /me\npwd\n").unwrap();
    assert_eq!([shell.line(), shell.line()], ["/me", "/"]);

    server.expire_sessions();
    wait_until(|| !server.sessions().is_empty());
    input.write_all(b"create /after\n").unwrap();

    let (status, said) = shell.end();
    assert!(status.code() == Some(6) && said.contains("line 3: /me: the session has ended"), "{said}");
    assert!(server.get("/after").is_none());
}

#[test]
fn data_gets_a_line_end_only_before_the_output_of_another_command() {
    let (_server, zk) = in_memory();
    zk.run_with("shell", "create /a 7\ncreate /a/1\n").ok();
    zk.run_with("create /line -", "x\n").ok();
    for (script, printed) in [
        ("get /a\nsync\nquit", "7"),
        ("get /a\nsync\nls /a", "7\n1\n"),
        ("get /a\nget /a/1\nget /line\nget /a", "7\n\nx\n7"),
        ("get /a\nget -x /a\npwd", "7\n37\n/\n"),
        ("get /a\nlock /l -- echo 1", "7\n1\n"),
    ] {
        assert_eq!(zk.run_with("shell", script).ok(), printed, "{script}");
    }
}
