//! The exit codes 1 to 6 with their messages, and how `zk` interprets its options.

use crate::prelude::*;

#[test]
fn a_wrong_command_line_exits_with_2() {
    let zk = Zk::without_server();
    for line in ["", "frobnicate", "get", "stat", "set /a", "set /a x -f y", "rm --version x /a", "--timeout 1x ls"] {
        zk.run(line).fails(exit::USAGE, &[]);
    }
    zk.run("set /a").fails(exit::USAGE, &["no data"]);
    zk.run("-s host:port ls").fails(exit::USAGE, &["bad connect string", "the port must be a number"]);
    zk.run("-s ssl://host ls").fails(exit::USAGE, &["bad connect string"]);
    zk.run("-s , ruok").fails(exit::USAGE, &["bad connect string"]);
}

#[test]
fn an_invalid_path_exits_with_2() {
    let (_server, zk) = in_memory();
    for line in ["get a", "create /a//", "ls /a//b", "rm -r /../x", "tree x", "export x", "acl get x", "watch x"] {
        zk.run(line).fails(exit::USAGE, &["invalid path"]);
    }
}

#[test]
fn a_node_that_is_missing_exits_with_3() {
    on_each_server("missing", |zk| {
        for line in [
            "get /a",
            "set /a x",
            "stat /a",
            "rm /a",
            "rm -r /a",
            "ls /a",
            "ls -R /a",
            "tree /a",
            "export /a",
            "acl get /a",
            "acl set /a world:anyone:r",
            "acl set -R /a world:anyone:r",
            "create /a/b",
            "cp /a /b",
            "cp -r /a /b",
            "ephemerals /a",
        ] {
            zk.run(line).fails(exit::NO_NODE, &["zk: /a", "(server 127.0.0.1:"]);
        }
    });
}

#[test]
fn a_conflict_exits_with_4() {
    on_each_server("conflict", |zk| {
        zk.ok("create /a");
        zk.ok("create /a/b");
        for line in [
            "create /a",
            "set --version 7 /a x",
            "rm --version 7 /a/b",
            "rm /a",
            "acl set --version 7 /a world:anyone:r",
        ] {
            zk.run(line).fails(exit::CONFLICT, &["zk: /a"]);
        }
        zk.run("rm /a").fails(exit::CONFLICT, &["node has children (-r deletes them too)"]);
    });
}

#[test]
fn a_missing_permission_exits_with_5() {
    on_each_server("permission", |zk| {
        zk.ok("create /a secret --acl digest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:cdrwa");
        for line in ["get /a", "set /a x", "create /a/b", "ls /a", "export /a"] {
            zk.run(line).fails(exit::NO_AUTH, &["zk: /a", "permission missing"]);
        }
    });
}

#[test]
fn a_missing_permission_is_named_with_the_node_that_must_grant_it() {
    on_each_server("named-permission", |zk| {
        zk.ok("create -p /a/child");
        zk.ok("create /hidden --acl world:anyone:w");
        zk.set_irreversible_acl("/a", "world:anyone:r");
        for (line, input, needs) in [
            ("get /hidden", "", "READ on this node"),
            ("set /a x", "", "WRITE on this node"),
            ("set --create /a x", "", "WRITE on this node"),
            ("set --create /a/b x", "", "CREATE on its parent"),
            ("create -p /a/b/c", "", "CREATE on its nearest existing ancestor"),
            ("rm /a/child", "", "DELETE on its parent"),
            ("rm -r /a/child", "", "DELETE on its parent"),
            ("acl set /a world:anyone:ra", "", "ADMIN on this node"),
            ("acl set /hidden world:anyone:ra", "", "ADMIN on this node"),
            ("acl set --dry-run /a world:anyone:ra", "", "ADMIN on this node"),
            ("acl add /a world:anyone:w", "", "ADMIN on this node"),
            ("multi", "check /a\ndelete /a/child", "DELETE on its parent"),
            ("import /a/b", r#"[{"path":"/"}]"#, "CREATE on this node"),
            ("mv /a/child /a/b", "", "CREATE and DELETE on this node"),
        ] {
            zk.run_with_stdin(line, input).fails(exit::NO_AUTH, &[&format!("(needs {needs}; --auth")]);
        }
    });
}

#[test]
fn unreachable_servers_exit_with_6_and_are_named_with_the_cause() {
    let ports = [ClosedPort::new(), ClosedPort::new()];
    let [first, second] = ports.each_ref().map(|port| port.address);
    let zk = Zk::on(format!("{first},{second}"));

    let message = [
        "no session within TIMEOUT",
        &first.to_string(),
        &second.to_string(),
        "; cause: no server accepted connections",
    ];
    zk.times_out("get /a", exit::CONNECTION, &message);

    // While it still tries, `zk` names the servers (without the chroot) and its default timeout.
    let mut running = Zk::on(format!("{first},{second}/app")).start("get /a");
    assert_eq!(running.unfiltered_stderr_line(), format!("zk: no session yet; trying {first}, {second} for 10s"));
}

#[test]
fn a_standalone_server_among_several_exits_with_6() {
    if skip::without_server() {
        return;
    }
    let port = zk_testing::ensemble::shared().port();
    let zk = Zk::on(format!("127.0.0.1:{port},localhost:{port}"));
    zk.times_out("ls /", exit::CONNECTION, &["the server is standalone", "list it alone"]);
}

#[test]
fn a_silent_server_exits_with_6() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let zk = Zk::on(silent.local_addr().unwrap().to_string());

    zk.times_out("get /a", exit::CONNECTION, &["no session within TIMEOUT"]);
    zk.times_out("ruok", exit::CONNECTION, &["no answer in time"]);
}

#[test]
fn a_request_timeout_exits_with_6() {
    let (_server, zk, outcome) = with_growing_timeout(|timeout| {
        let (server, zk) = in_memory();
        zk.ok("create /a");
        server.swallow_reply(OpCode::SetData);
        let outcome = zk.run(&format!("--timeout {timeout} set /a x"));
        server.requests().contains_key(&OpCode::SetData).then_some((server, zk, outcome))
    });

    outcome.fails(exit::CONNECTION, &["zk: /a", "no reply in time; the request may have been applied"]);

    assert_eq!(zk.ok("get /a"), "x");
}

#[test]
fn a_timed_out_read_is_not_reported_as_possibly_applied() {
    for (line, op) in [("get /", OpCode::GetData), ("ls -R /", OpCode::GetChildren2)] {
        let outcome = with_growing_timeout(|timeout| {
            let (server, zk) = in_memory();
            server.swallow_reply(op);
            let outcome = zk.run(&format!("--timeout {timeout} {line}"));
            server.requests().contains_key(&op).then_some(outcome)
        });

        assert_eq!(outcome.code, Some(exit::CONNECTION), "{outcome}");
        // For a write, "; the request may have been applied" would come before the parenthesis.
        assert!(outcome.stderr.contains("no reply in time (server"), "{outcome}");
    }
}

#[test]
fn a_mistyped_option_is_not_taken_as_data() {
    on_each_server("options", |zk| {
        zk.ok("create /x 1");
        for (line, option) in [
            ("create /members --ephemral", "--ephemral"),
            ("create /members --alc=world:anyone:r", "--alc"),
            ("create /members -x", "-x"),
            ("set /x --versoin=3", "--versoin"),
        ] {
            zk.run(line).fails(exit::USAGE, &["unexpected argument", option]);
        }
        zk.run_with_stdin("multi", "set /x --versoin=3")
            .fails(exit::USAGE, &["line 1: unexpected argument '--versoin'"]);
        assert_eq!(zk.ok("ls"), "x\n");
        assert_eq!(zk.ok("get /x"), "1");

        // Data may begin with a dash if it follows `--`, or if it is a negative number.
        zk.ok("set /x -- --versoin=3");
        assert_eq!(zk.ok("get /x"), "--versoin=3");
        zk.ok("set /x -5");
        assert_eq!(zk.ok("get /x"), "-5");
    });
}

#[test]
fn everything_else_exits_with_1() {
    on_each_server("else", |zk| {
        let large = temp_file("two-megabytes", &vec![b'x'; 2 << 20]);
        zk.run(&format!("create /a -f {large}")).fails(exit::ERROR, &["two-megabytes: too large", "the limit is"]);
        zk.run("create /a -f /no/such/file").fails(exit::ERROR, &["zk: /no/such/file", "No such file"]);
    });
}

#[test]
fn the_json_option_also_formats_errors() {
    let (_server, zk) = in_memory();

    let outcome = zk.run("--json get /a");

    assert_eq!(outcome.code, Some(exit::NO_NODE));
    let error = &json_lines(&outcome.stderr)[0];
    assert_eq!(error["error"].as_str(), Some("no such node"));
    assert_eq!(error["subject"].as_str(), Some("/a"));
    assert_eq!(error["exit"], exit::NO_NODE);
    assert!(error["server"].as_str().unwrap().starts_with("127.0.0.1:"));
}

#[test]
fn an_option_overrides_the_environment() {
    let (server, _) = in_memory();
    // This sets `ZK_SERVERS` to a closed port, so the commands succeed only if the option wins.
    let elsewhere = Zk::without_server();

    assert_eq!(elsewhere.ok(&format!("-s {} ls /", server.connect_string())), "zookeeper\n");
    assert_eq!(elsewhere.ok(&format!("ls / --servers {}", server.connect_string())), "zookeeper\n");
}

#[test]
fn the_error_identifies_an_http_server() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let zk = Zk::on(listener.local_addr().unwrap().to_string());
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            _ = stream.read(&mut [0; 1024]);
            _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });

    zk.times_out("ls /", exit::CONNECTION, &["the answer is HTTP", "did not answer in ZooKeeper's protocol"]);
}

#[test]
fn a_timeout_during_an_outage_names_its_cause() {
    let outcome = with_growing_timeout(|timeout| {
        let (server, zk) = in_memory();
        server.swallow_reply(OpCode::GetData);
        let outcome = thread::scope(|scope| {
            let reading = scope.spawn(|| zk.run(&format!("--timeout {timeout} get /")));
            wait_until("the read has arrived, or zk has given up", || {
                server.requests().contains_key(&OpCode::GetData) || reading.is_finished()
            });
            server.refuse_connections(true);
            server.cut_connections();
            reading.join().unwrap()
        });
        println!("{outcome}");
        outcome.stderr.contains("no reply in time (connection lost").then_some(outcome)
    });

    // The disconnect does not fail the read: `zk` waits to resend it, until the timeout passes.
    outcome.fails(exit::CONNECTION, &["no reply in time (connection lost: "]);
}

#[test]
fn a_message_shortens_the_input_that_it_quotes_and_keeps_its_reason() {
    let (_server, zk) = in_memory();
    let long = "ä".repeat(10_000);
    for (line, input, reason, max_chars) in [
        ("shell", "set /a LONG\"", "has quotes in it", 400),
        ("multi", "set /a LONG\"", "has quotes in it", 400),
        ("shell", "set /a b LONG", "unexpected argument", 400),
        ("multi", "LONG", "unrecognized subcommand", 400),
        ("rm -", "/LONG", "no such node", 4200),
        ("--json import /a", r#"[{"path":"/","LONG":1}]"#, "expected one of", 4200),
        ("log --time-zone LONG .", "", "expected a name", 4200),
    ] {
        let stderr = zk.run_with_stdin(&line.replace("LONG", &long), input.replace("LONG", &long)).stderr;

        assert!(stderr.contains(reason) && stderr.contains("bytes omitted"), "{stderr}");
        assert!(stderr.chars().count() < max_chars, "{stderr}");
    }
}

#[test]
fn an_unsupported_operation_gets_its_own_advice() {
    for version in [Version::V3_4, Version::Keeper] {
        let server = TestServer::builder().version(version).start().unwrap();
        let zk = Zk::on(server.connect_string());

        for (line, advice) in [
            ("whoami", "needs ZooKeeper 3.7"),
            ("watch -R /", "the client refuses recursive watches"),
            ("create --container /a", "containers need"),
            ("create --ttl 5s /a", "`extendedTypesEnabled`"),
            ("reconfig --leave 1", "needs an ensemble"),
        ] {
            let outcome = zk.run(line);
            assert_eq!(outcome.stderr.contains("TTL"), line.contains("--ttl"), "{outcome}");
            outcome.fails(exit::ERROR, &[advice]);
        }
        for line in ["getEphemerals /", "getAllChildrenNumber /", "addWatch /"] {
            zk.run_with_stdin("shell", line).fails(exit::ERROR, &["ZooKeeper 3.6"]);
        }
        zk.run_with_stdin("multi", "create --container /a").fails(exit::ERROR, &["containers and TTL nodes need"]);
    }
}
