//! Clients that are dropped in any state leave nothing: no thread, no file descriptor, no session.
//! The conformance suite tests the cases that are not specific to the blocking client.

#![cfg(target_os = "linux")]

use std::fs;

use crate::{builder, connect, prelude::*};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Resources of the process that a client could leave behind.
#[derive(Debug, PartialEq, Eq)]
struct Resources {
    /// The names of the threads of clients.
    threads: Vec<String>,
    descriptors: usize,
    sessions: usize,
    connections: usize,
}

impl Resources {
    fn now(server: &TestServer) -> Self {
        let tasks = fs::read_dir("/proc/self/task").unwrap();
        // A thread may end during this loop.
        let names = tasks.filter_map(|task| fs::read_to_string(task.unwrap().path().join("comm")).ok());
        Self {
            threads: names.filter(|name| name.starts_with("zk-")).collect(),
            descriptors: fs::read_dir("/proc/self/fd").unwrap().count(),
            sessions: server.sessions().len(),
            connections: server.connections(),
        }
    }
}

/// Runs a function that creates clients and drops them, and waits until nothing of them is left.
fn assert_no_leak(what: &str, server: &TestServer, act: impl FnOnce()) {
    let before = Resources::now(server);
    assert_eq!(before.threads, [""; 0], "before {what}");
    assert_eq!(before.sessions, 0, "before {what}");
    act();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let left = Resources::now(server);
        if left == before {
            return;
        }
        assert!(Instant::now() < deadline, "after {what}: {left:?}, and before: {before:?}");
        thread::yield_now();
    }
}

#[test]
fn clients_that_are_dropped_leave_nothing() {
    // The test counts the resources of a whole process.
    if !crate::enter_own_process("dropped_leave_nothing", "true") {
        return;
    }
    let server = TestServer::start().unwrap();
    let servers = server.connect_string();

    assert_no_leak("an idle client", &server, || {
        let client = connect(&server);
        assert_eq!(Resources::now(&server).threads, ["zk-client\n"]);
        drop(client);
    });
    // The next two cases drop a client that callers drive: right after many waits, and during one.
    assert_no_leak("a client that was busy a moment ago", &server, || {
        let client = connect(&server);
        assert!((0..200).all(|_| client.exists("/").wait().is_ok()));
    });
    assert_no_leak("a client that is dropped inside `wait`", &server, || {
        let client = connect(&server);
        async move {
            client.exists("/").await.unwrap();
            drop(client);
        }
        .wait();
    });
    assert_no_leak("a client that is dropped by a background task", &server, || {
        let client = connect(&server);
        // A task of a second client drops this handle.
        let last = client.clone();
        let task_owner = connect(&server);
        task_owner.spawn(|_| async move { drop(last) });
        drop((client, task_owner));
    });
    assert_no_leak("a client that is dropped by a thread while another one waits", &server, || {
        let client = connect(&server);
        server.pause();
        thread::scope(|scope| {
            let other = client.clone();
            scope.spawn(move || other.exists("/").wait_timeout(Duration::from_millis(20)).unwrap_err());
            drop(client);
        });
        server.resume();
    });
    assert_no_leak("a client that is closed", &server, || connect(&server).close().wait().unwrap());
    assert_no_leak("a client whose session has expired", &server, || {
        let client = connect(&server);
        let mut states = client.states();
        server.expire_sessions();
        while !matches!(states.next().wait(), Some(State::Ended(_))) {}
    });
    assert_no_leak("a client that never had a server", &server, || {
        let nowhere = builder("127.0.0.1:1").connect_timeout(Duration::from_millis(50));
        nowhere.connect().wait().unwrap_err();
        drop(builder("127.0.0.1:1").connect_lazy());
    });
    assert_no_leak("a client that looks up a name", &server, || {
        drop(builder(&format!("localhost:{}", server.port())).connect_lazy());
        drop(builder("no-such-host.invalid").connect_lazy());
    });
    assert_no_leak("a client that is handed over", &server, || {
        // `detach` stops the client, but leaves its session open for another client to resume.
        let credentials = connect(&server).detach().unwrap();
        let resumed = builder(&servers).resume(credentials).connect().wait().unwrap();
        resumed.close().wait().unwrap();
    });
}
