//! The client keeps working if its subscriber panics.

use std::{
    assert_matches,
    io::{self, BufRead, BufReader},
    panic::catch_unwind,
    process::{self, Stdio},
};

use tracing::Level;
use tracing_subscriber::fmt::{self, format::FmtSpan};
use zk_testing::tokio::Cluster;
use zk_tokio::{
    Acl, ErrorCode, ErrorKind,
    recipes::{LeaderLatch, Lock, Loss, SharedValue, Utf8},
};

use crate::{Output, child, in_own_process, in_virtual_time, is_child};

/// Causes events and spans in calls, in background tasks, in the driver and in destructors.
async fn work_through_faults() {
    let cluster = Cluster::new();
    cluster.connect_with(zk_proto::client::Builder::new("cluster/app;option").unwrap()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create("/closed", b"").acl(&Acl::read_only()).await.unwrap();
    let refusal = Lock::new(&client, "/closed").unwrap().acquire().await.unwrap_err();
    assert_eq!(refusal.code(), Some(ErrorCode::NoAuth));

    let (_, watcher) = client.exists("/value").watch().await.unwrap();
    client.create("/value", b"\xff").await.unwrap();
    watcher.changed().await.unwrap();
    let value = SharedValue::new(&client, "/value", Utf8).unwrap();
    assert_matches!(value.synced().await.unwrap_err().kind(), ErrorKind::NotAValue(_));

    let lock = Lock::new(&client, "/lock").unwrap();
    let guard = lock.acquire().await.unwrap();
    client.delete(guard.path()).await.unwrap();
    assert_eq!(guard.lost().await, Loss::Removed);
    let guard = lock.acquire().await.unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    let first_term = candidate.gained().await.unwrap();

    cluster.expire_sessions();

    assert_eq!(guard.lost().await, Loss::SessionOver);
    assert_ne!(*candidate.gained().await.unwrap(), *first_term);
    client.set_data("/value", b"new").await.unwrap();
    assert_eq!(value.caught_up().await.unwrap().value().map(String::as_str), Some("new"));
    assert_eq!(client.metrics().locks_lost, 2);
    client.close().await.unwrap();
}

#[test]
fn the_client_survives_a_panic_at_every_event_and_span() {
    in_own_process("broken_writers::the_client_survives_a_panic_at_every_event_and_span", || {
        let broken_writer = || -> Output { panic!("the log is broken") };
        fmt::fmt().with_max_level(Level::TRACE).with_span_events(FmtSpan::FULL).with_writer(broken_writer).init();

        in_virtual_time(work_through_faults());
    });
}

#[test]
fn the_client_survives_a_panic_when_a_span_closes() {
    in_own_process("broken_writers::the_client_survives_a_panic_when_a_span_closes", || {
        let broken_writer = || -> Output { panic!("the log is broken") };
        fmt::fmt().with_max_level(Level::TRACE).with_span_events(FmtSpan::CLOSE).with_writer(broken_writer).init();

        in_virtual_time(work_through_faults());
    });
}

/// As in `program 2>&1 | collector`, after the collector has exited.
#[test]
fn the_client_survives_closed_output_pipes() {
    if is_child() {
        fmt::fmt().init();
        println!("ready");
        io::stdin().read_line(&mut String::new()).unwrap();
        let result = catch_unwind(|| in_virtual_time(work_through_faults()));
        // The test runner could not print its result.
        process::exit(result.is_err().into());
    }
    let mut command = child("broken_writers::the_client_survives_closed_output_pipes");
    let mut program = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let is_ready = BufReader::new(program.stdout.take().unwrap()).lines().any(|line| line.unwrap().ends_with("ready"));
    drop(program.stderr.take());

    // This first closes the program's input, which lets it begin.
    let status = program.wait().unwrap();

    assert!(is_ready && status.success(), "{status}");
}
