//! Basic tests of the blocking adapter: waits with timeouts, watch events, large replies,
//! connectors, and its independence of async runtimes.

use std::{assert_matches, env, io, net::TcpStream, process::Command};

use zk_blocking::{Connector, WatchEnd};

use crate::{prelude::*, server_and_client, wait_or_panic};

#[test]
fn a_limited_wait_returns_the_next_event_and_the_watch_outlasts_the_limit() {
    let server = TestServer::start().unwrap();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let mut watcher = wait_or_panic(client.add_watch("/a", AddWatchMode::Persistent)).unwrap();

    assert_eq!(watcher.recv().wait_or_none(Duration::from_millis(20)), None);
    wait_or_panic(client.create("/a", b"")).unwrap();

    let event = watcher.recv().wait_timeout(Duration::from_secs(10)).unwrap();
    assert_eq!(event.kind, WatchedEventKind::NodeCreated);
    assert_eq!(&event.path[..], "/a");
    assert_eq!(watcher.recv().wait_or_none(Duration::ZERO), None);
}

#[test]
fn a_thread_receives_all_events_and_then_the_end_of_the_watch() {
    let (_server, client) = server_and_client();
    let mut tree = wait_or_panic(client.add_watch("/", AddWatchMode::PersistentRecursive)).unwrap();

    let received = thread::scope(|scope| {
        let received = scope.spawn(|| [(); 4].map(|()| wait_or_panic(tree.recv())));
        for path in ["/a", "/b", "/c"] {
            wait_or_panic(client.create(path, b"")).unwrap();
        }
        wait_or_panic(client.close()).unwrap();
        received.join().unwrap()
    });

    let (last, events) = received.split_last().unwrap();
    let paths: Vec<_> = events.iter().map(|event| event.as_ref().unwrap().path.to_string()).collect();
    assert_eq!(paths, ["/a", "/b", "/c"]);
    assert_eq!(*last, Err(ErrorKind::Watch(WatchEnd::Session(End::Closed)).into()));
}

#[test]
fn large_data_round_trips() {
    let (_server, client) = server_and_client();
    let data: Vec<u8> = (0..1_000_000_u32).map(|index| index.to_le_bytes()[index as usize % 4]).collect();
    wait_or_panic(client.create("/large", &data)).unwrap();

    // After several requests in a row, this thread reads the replies itself. The background thread
    // reads the replies to the pipelined requests below. The exact counts do not matter.
    for _ in 0..20 {
        assert!(
            wait_or_panic(client.get_data("/large")).unwrap().0 == data,
            "the data read differs from the data written"
        );
    }
    let reads = [(); 8].map(|()| client.get_data("/large").send());
    for read in reads {
        assert!(wait_or_panic(read).unwrap().0 == data, "the data read differs from the data written");
    }
}

#[test]
fn a_child_list_of_four_megabytes_is_received() {
    let (_server, client) = server_and_client();
    wait_or_panic(client.create("/list", b"")).unwrap();
    let name = "n".repeat(200);
    // Just under 4 MiB. Each name also has a 10-digit sequence number and a 4-byte length.
    let children = 4_100_000 / (name.len() + 10 + 4);
    let created: Vec<_> =
        (0..children).map(|_| client.create(&format!("/list/{name}"), b"").sequential().send()).collect();
    created.into_iter().for_each(|created| drop(wait_or_panic(created).unwrap()));

    for _ in 0..3 {
        assert_eq!(wait_or_panic(client.get_children("/list")).unwrap().0.len(), children);
    }
}

#[test]
fn a_timed_out_write_is_an_error_that_says_it_may_have_been_applied() {
    let (server, client) = server_and_client();
    server.pause();

    let error = client.create("/a", b"").wait_timeout(Duration::from_millis(30)).unwrap_err();

    assert_eq!(error, ErrorKind::TimedOut { sent: Sent::Perhaps }.into());
    assert!(!error.is_certainly_not_applied());
    server.resume();
}

type TestResult = Result<(), Box<dyn std::error::Error>>;

#[test]
fn a_connector_gets_names_unresolved() -> TestResult {
    let server = TestServer::start()?;
    let address = server.connect_string();
    let connector = Connector::new(move |host, port| {
        assert_eq!(host, "zk1.not-known-here");
        assert_eq!(port, 2181);
        TcpStream::connect(&address)
    });

    let client = zk_blocking::builder("zk1.not-known-here")?.with_runtime(connector).connect().wait()?;

    client.create("/a", b"1").wait()?;
    assert_eq!(client.get_data("/a").wait()?.0, "1");
    Ok(())
}

#[test]
fn connect_error_includes_the_connector_error() -> TestResult {
    let connector = Connector::new(|_, _| Err(io::Error::other("the proxy says no")));
    let builder = zk_blocking::builder("zk1.not-known-here")?.fail_fast();

    let refused = builder.with_runtime(connector).connect().wait().unwrap_err();

    assert_matches!(refused.kind(), ErrorKind::Connect(_));
    assert!(refused.to_string().contains("the proxy says no"), "{refused}");
    Ok(())
}

#[test]
fn a_panic_of_the_connector_fails_the_attempt_at_once() -> TestResult {
    let connector = Connector::new(|_, _| panic!("deliberate panic of a connector"));
    let builder = zk_blocking::builder("zk1.not-known-here")?.link_timeout(Duration::from_hours(1)).fail_fast();

    let error = wait_or_panic(builder.with_runtime(connector).connect()).unwrap_err();

    assert!(error.to_string().contains("has panicked"), "{error}");
    Ok(())
}

#[test]
fn there_is_no_async_runtime_among_the_dependencies() {
    let cargo = env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let tree = Command::new(cargo)
        .args(["tree", "--edges=normal", "--prefix=none", "--format={p}", "--offline", "--manifest-path"])
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"))
        .output()
        .unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));

    let tree = String::from_utf8(tree.stdout).unwrap();
    let names: Vec<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();

    assert!(names.contains(&"zk-blocking") && names.contains(&"mio"), "{names:?}");
    for runtime in ["tokio", "async-std", "smol", "async-executor", "async-io", "async-global-executor", "glommio"] {
        assert!(!names.contains(&runtime), "{runtime} is among {names:?}");
    }
}
