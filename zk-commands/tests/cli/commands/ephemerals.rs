//! `zk create -e`, which keeps running so that its ephemeral node stays. Other commands close their
//! session at once.
//!
//! A bare `stderr_line()` skips its note "zk: /a is there until …".

use std::{
    io::{BufRead, BufReader},
    net::Shutdown,
    os::{fd::OwnedFd, unix::net::UnixStream},
};

use crate::prelude::*;

#[test]
fn an_ephemeral_node_lives_until_standard_input_ends() {
    on_each_server("ephemeral", |zk| {
        let mut holder = zk.start("create -e /a data");
        assert_eq!(holder.stdout_line(), "/a");
        assert_eq!(holder.stderr_line(), "zk: /a is there until standard input ends, or Ctrl-C");
        assert_eq!(zk.ok("get /a"), "data");
        let owner = zk.json("stat /a")[0]["stat"]["ephemeralOwner"].as_str().unwrap().to_string();
        assert_ne!(owner, "0x0");
        assert_eq!(zk.ok("ephemerals"), format!("{owner} /a\n"));
        assert_eq!(zk.ok(&format!("ephemerals --session {owner}")), format!("{owner} /a\n"));
        assert_eq!(zk.ok("ephemerals --session 0x1"), "");
        zk.run("ephemerals --session me").fails(exit::USAGE, &["a session id"]);

        holder.close_stdin();

        assert_eq!(holder.wait_for_exit().status.code(), Some(0));
        zk.run("get /a").fails(exit::NO_NODE, &[]);
    });
}

#[test]
fn a_signal_deletes_the_node_at_once() {
    for (name, number) in [("INT", SIGINT), ("TERM", SIGTERM)] {
        on_each_server("interrupt", |zk| {
            let mut holder = zk.start("create -e --sequential /a-");
            assert_eq!(holder.stdout_line(), "/a-0000000000");
            holder.stderr_line();

            holder.signal(name);

            let Exited { status, stderr: rest } = holder.wait_for_exit();
            assert_eq!(status.signal(), Some(number));
            assert_eq!(rest, "");
            zk.run("get /a-0000000000").fails(exit::NO_NODE, &[]);
        });
    }
}

#[test]
fn with_data_from_stdin_the_node_stays_until_a_signal() {
    let (server, zk) = in_memory();
    let mut holder = zk.start("create -e /a -");
    Write::write_all(holder.stdin.as_mut().unwrap(), b"from input").unwrap();
    holder.close_stdin();

    assert_eq!(holder.stdout_line(), "/a");
    assert_eq!(holder.stderr_line(), "zk: /a is there until Ctrl-C");
    assert_eq!(zk.ok("get /a"), "from input");
    holder.signal("INT");
    holder.wait_for_exit();

    assert!(server.get("/a").is_none());
    assert!(server.sessions().is_empty());
}

#[test]
fn in_the_background_the_node_stays_until_the_command_is_ended() {
    let (server, zk) = in_memory();
    // Shells, systemd and cron give background commands an input that is empty, closed, or a
    // regular file. `$0` is `/etc/passwd` below, but any regular file would do.
    for input in ["< /dev/null", "<&-", "--allow-empty < $0"] {
        let script = format!("'{}' create -e /a {input}", crate::zk_binary());
        let mut command = isolated_command("sh");
        command.args(["-c", &format!("exec {script}"), "/etc/passwd"]).env("ZK_SERVERS", server.connect_string());
        let mut holder = Running::of(command);
        assert_eq!(holder.stdout_line(), "/a", "{input}");
        assert_eq!(holder.stderr_line(), "zk: /a is there until Ctrl-C", "{input}");

        // Let some time pass. If the holder read its input, it would reach the end and exit.
        zk.ok("ls /");
        assert!(server.get("/a").is_some(), "{input}");
        holder.signal("TERM");

        assert_eq!(holder.wait_for_exit().status.signal(), Some(SIGTERM), "{input}");
        assert!(server.get("/a").is_none(), "{input}");
    }
}

/// Linux polls a closed socket as macOS polls a closed pipe: as readable, even without data.
#[test]
fn a_closed_input_counts_as_open_only_while_it_has_unread_data() {
    let (_server, zk) = in_memory();
    for (path, unread, until) in [("/a", "", "Ctrl-C"), ("/b", "line\n", "standard input ends, or Ctrl-C")] {
        let (input, mut writer) = UnixStream::pair().unwrap();
        writer.write_all(unread.as_bytes()).unwrap();
        // A child process that another test is just starting may still have a copy of `writer`.
        writer.shutdown(Shutdown::Both).unwrap();
        drop(writer);
        let mut command = zk.command(&["--json", "create", "-e", path]);
        let mut holder =
            command.stdin(OwnedFd::from(input)).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();

        let note = BufReader::new(holder.stderr.take().unwrap()).lines().next();
        holder.kill().unwrap();
        holder.wait().unwrap();

        assert_eq!(note.unwrap().unwrap(), format!("zk: {path} is there until {until}"));
    }
}

#[test]
fn an_expired_session_exits_with_6() {
    let (server, zk) = in_memory();
    let mut holder = zk.start("create -e /a");
    assert_eq!(holder.stdout_line(), "/a");
    holder.stderr_line();

    server.expire_sessions();

    let Exited { status, stderr: notes } = holder.wait_for_exit();
    assert_eq!(status.code(), Some(exit::CONNECTION));
    assert!(notes.contains("/a: the session has ended (expired), and the node is gone (session lost: "), "{notes}");
}

#[test]
fn a_lost_connection_is_reported_and_the_node_stays() {
    let (server, zk) = in_memory();
    let mut holder = zk.start("create -e /a");
    holder.stdout_line();
    holder.stderr_line();

    server.cut_connections();

    assert!(
        holder
            .stderr_line()
            .starts_with("zk: cut off from the server (connection closed or refused), /a is there until")
    );
    let again = holder.stderr_line();
    assert!(again.starts_with("zk: connected again, /a is there (connection lost: the server "), "{again}");
    assert!(server.get("/a").is_some());
}

#[test]
fn an_outage_beyond_the_session_timeout_is_reported_before_any_server_answers() {
    let (server, zk) = in_memory();
    let mut holder = zk.start("--session-timeout 4s create -e /a");
    holder.stdout_line();

    server.refuse_connections(true);
    server.cut_connections();

    holder.wait_for_stderr("still cut off, /a may be gone");
}

#[test]
fn every_command_closes_its_session() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    zk.run("get /none").fails(exit::NO_NODE, &[]);
    zk.ok("ls -R /");

    assert!(server.sessions().is_empty());
}
