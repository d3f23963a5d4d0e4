//! Every exit code, with its message.

use crate::prelude::*;

#[test]
fn a_wrong_command_line_exits_with_2() {
    let zk = Zk::without_server();
    for line in ["", "frobnicate", "get", "stat", "set /a", "set /a x -f y", "rm --version x /a", "--timeout 1y ls"] {
        zk.run(line).fails(2, &[]);
    }
    zk.run("set /a").fails(2, &["no data"]);
    zk.run("-s host:port ls").fails(2, &["bad connect string", "the port must be a number"]);
    zk.run("-s ssl://host ls").fails(2, &["bad connect string"]);
    zk.run("-s , ruok").fails(2, &["bad connect string"]);
}

#[test]
fn a_path_that_cannot_be_is_2() {
    let (_server, zk) = in_memory();
    for line in ["get a", "create /a//", "ls /a//b", "rm -r /../x", "tree x", "export x", "acl get x", "watch x"] {
        zk.run(line).fails(2, &["invalid path"]);
    }
}

#[test]
fn a_node_that_is_missing_is_3() {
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
            zk.run(line).fails(3, &["zk: /a", "(server 127.0.0.1:"]);
        }
    });
}

#[test]
fn a_conflict_is_4() {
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
            zk.run(line).fails(4, &["zk: /a"]);
        }
        zk.run("rm /a").fails(4, &["node has children (-r deletes them too)"]);
    });
}

#[test]
fn a_missing_permission_is_5() {
    on_each_server("permission", |zk| {
        zk.ok("create /a secret --acl digest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:cdrwa");
        for line in ["get /a", "set /a x", "create /a/b", "ls /a", "export /a"] {
            zk.run(line).fails(5, &["zk: /a", "permission missing"]);
        }
    });
}

#[test]
fn no_server_is_6_and_each_one_is_named_with_its_cause() {
    let ports = [ClosedPort::new(), ClosedPort::new()];
    let [first, second] = ports.each_ref().map(|port| port.address);
    let zk = Zk::on(format!("{first},{second}"));

    let said =
        ["no session within 300ms", &first.to_string(), &second.to_string(), "; cause: no server accepted connections"];
    zk.run("--timeout 300ms get /a").fails(6, &said);

    let mut running = Zk::on(format!("{first},{second}/app")).start("get /a");
    assert_eq!(running.note(), format!("zk: no session yet; trying {first}, {second} for 10s"));
}

#[test]
fn a_server_that_says_nothing_is_6() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let zk = Zk::on(silent.local_addr().unwrap().to_string());

    zk.run("--timeout 200ms get /a").fails(6, &["no session within 200ms"]);
    zk.run("--timeout 200ms ruok").fails(6, &["no answer in time"]);
}

#[test]
fn a_reply_that_does_not_come_is_6() {
    let (server, zk) = in_memory();
    server.swallow_reply(OpCode::SetData);
    zk.ok("create /a");

    zk.run("--timeout 300ms set /a x").fails(6, &["zk: /a", "no reply in time; the request may have been applied"]);

    assert_eq!(zk.ok("get /a"), "x");
}

#[test]
fn a_read_is_not_said_to_be_carried_out_perhaps() {
    let (server, zk) = in_memory();
    for (line, code) in [("get /", OpCode::GetData), ("ls -R /", OpCode::GetChildren2)] {
        server.swallow_reply(code);

        let outcome = zk.run(&format!("--timeout 300ms {line}"));

        assert_eq!(outcome.code, Some(6), "{outcome}");
        assert!(outcome.stderr.contains("no reply in time (server"), "{outcome}");
    }
}

#[test]
fn a_mistyped_option_is_no_data() {
    on_each_server("options", |zk| {
        zk.ok("create /x 1");
        for (line, option) in [
            ("create /members --ephemral", "--ephemral"),
            ("create /members --alc=world:anyone:r", "--alc"),
            ("create /members -x", "-x"),
            ("set /x --versoin=3", "--versoin"),
        ] {
            zk.run(line).fails(2, &["unexpected argument", option]);
        }
        zk.run_with("multi", "set /x --versoin=3").fails(2, &["line 1: unexpected argument '--versoin'"]);
        assert_eq!((zk.ok("ls"), zk.ok("get /x")), ("x\n".into(), "1".into()));

        zk.ok("set /x -- --versoin=3");
        assert_eq!(zk.ok("get /x"), "--versoin=3");
        zk.ok("set /x -5");
        assert_eq!(zk.ok("get /x"), "-5");
    });
}

#[test]
fn everything_else_is_1() {
    on_each_server("else", |zk| {
        let large = file("two-megabytes", &vec![b'x'; 2 << 20]);
        zk.run(&format!("create /a -f {large}")).fails(1, &["two-megabytes: too large", "the limit is"]);
        zk.run("create /a -f /no/such/file").fails(1, &["zk: /no/such/file", "No such file"]);
    });
}

#[test]
fn an_error_in_json_is_json_too() {
    let (_server, zk) = in_memory();

    let outcome = zk.run("--json get /a");

    assert_eq!(outcome.code, Some(3));
    let error = &values(&outcome.stderr)[0];
    assert_eq!((error["error"].as_str(), error["subject"].as_str()), (Some("no such node"), Some("/a")));
    assert_eq!(error["exit"], 3);
    assert!(error["server"].as_str().unwrap().starts_with("127.0.0.1:"));
}

#[test]
fn an_option_goes_before_the_environment() {
    let (server, _) = in_memory();
    let elsewhere = Zk::without_server();

    assert_eq!(elsewhere.ok(&format!("-s {} ls /", server.connect_string())), "zookeeper\n");
    assert_eq!(elsewhere.ok(&format!("ls / --servers {}", server.connect_string())), "zookeeper\n");
}

#[test]
fn a_web_server_is_called_that() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let zk = Zk::on(listener.local_addr().unwrap().to_string());
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            _ = stream.read(&mut [0; 1024]);
            _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });

    zk.run("--timeout 2s ls /").fails(6, &["the answer is HTTP", "did not answer in ZooKeeper's protocol"]);
}

#[test]
fn a_timeout_during_an_outage_names_its_cause() {
    let (server, zk) = in_memory();
    server.swallow_reply(OpCode::GetData);
    let outcome = thread::scope(|scope| {
        let reading = scope.spawn(|| zk.run("--timeout 3s get /"));
        wait_until(|| server.requests().contains_key(&OpCode::GetData));
        server.refuse_connections(true);
        server.cut_connections();
        reading.join().unwrap()
    });

    outcome.fails(6, &["no reply in time (connection lost: "]);
}
