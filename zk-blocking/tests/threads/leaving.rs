//! Clients that are dropped in any state leave nothing: no thread, no file descriptor, no session.
//! The conformance suite has the states that all adapters share.

#![cfg(target_os = "linux")]

use std::fs;

use crate::{builder, connect, prelude::*};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Resources of the process that a client could leave behind.
#[derive(Debug, PartialEq, Eq)]
struct Left {
    /// The names of the threads of clients.
    threads: Vec<String>,
    descriptors: usize,
    sessions: usize,
    connections: usize,
}

impl Left {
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
fn leaves_nothing(what: &str, server: &TestServer, act: impl FnOnce()) {
    let before = Left::now(server);
    assert_eq!((&before.threads[..], before.sessions), (&[][..], 0), "before {what}");
    act();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let left = Left::now(server);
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
    if !crate::is_own_process("dropped_leave_nothing", "true") {
        return;
    }
    let server = TestServer::start().unwrap();
    let servers = server.connect_string();

    leaves_nothing("an idle client", &server, || {
        let client = connect(&server);
        assert_eq!(Left::now(&server).threads, ["zk-client\n"]);
        drop(client);
    });
    leaves_nothing("a client that was busy a moment ago", &server, || {
        let client = connect(&server);
        assert!((0..200).all(|_| client.exists("/").wait().is_ok()));
    });
    leaves_nothing("a client that is dropped by a future that is waited for", &server, || {
        let client = connect(&server);
        async move {
            client.exists("/").await.unwrap();
            drop(client);
        }
        .wait();
    });
    leaves_nothing("a client that is dropped by its own work in the background", &server, || {
        let client = connect(&server);
        let last = client.clone();
        let kept = connect(&server);
        kept.spawn(|_| async move { drop(last) });
        drop((client, kept));
    });
    leaves_nothing("a client that is dropped by a thread while another one waits", &server, || {
        let client = connect(&server);
        server.pause();
        thread::scope(|scope| {
            let other = client.clone();
            scope.spawn(move || other.exists("/").wait_timeout(Duration::from_millis(20)).unwrap_err());
            drop(client);
        });
        server.resume();
    });
    leaves_nothing("a client that is closed", &server, || connect(&server).close().wait());
    leaves_nothing("a client whose session has expired", &server, || {
        let client = connect(&server);
        let mut states = client.states();
        server.expire_sessions();
        while !matches!(states.next().wait(), Some(State::Ended(_))) {}
    });
    leaves_nothing("a client that never had a server", &server, || {
        let nowhere = builder("127.0.0.1:1").connect_timeout(Duration::from_millis(50));
        nowhere.connect().wait().unwrap_err();
        drop(builder("127.0.0.1:1").connect_lazy());
    });
    leaves_nothing("a client that looks up a name", &server, || {
        drop(builder(&format!("localhost:{}", server.port())).connect_lazy());
        drop(builder("no-such-host.invalid").connect_lazy());
    });
    leaves_nothing("a client that is handed over", &server, || {
        let credentials = connect(&server).detach().unwrap();
        let heir = builder(&servers).resume(credentials).connect().wait().unwrap();
        heir.close().wait();
    });
}
