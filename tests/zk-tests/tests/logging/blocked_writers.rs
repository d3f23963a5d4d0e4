//! In real time, a separate thread calls the subscriber, so the client keeps working if that blocks.

use std::{
    sync::RwLock,
    thread,
    time::{Duration, Instant},
};

use tracing::Level;
use tracing_subscriber::fmt::{self, format::FmtSpan};
use zk_blocking::Wait;
use zk_testing::TestServer;
use zk_tokio::{
    Acl, Client,
    recipes::{Lock, Loss},
};

use crate::{Output, in_own_process};

const LIMIT: Duration = Duration::from_secs(60);

/// The subscriber blocks while a test holds this for writing.
static PIPE: RwLock<()> = RwLock::new(());

fn install_subscriber(level: Level) {
    let writer = || {
        drop(PIPE.read().unwrap());
        Output
    };
    fmt::fmt().with_ansi(false).with_max_level(level).with_span_events(FmtSpan::FULL).with_writer(writer).init();
}

#[track_caller]
fn wait_until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < LIMIT, "timed out");
        thread::sleep(Duration::from_millis(5));
    }
}

fn client_with_closed_node(server: &TestServer) -> Client {
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    client.create("/closed", b"").acl(&Acl::read_only()).wait().unwrap();
    client
}

fn cause_warning(client: &Client) {
    Lock::new(client, "/closed").unwrap().acquire().wait_timeout(LIMIT).unwrap_err();
}

#[test]
fn a_blocked_subscriber_costs_no_session_and_delays_no_loss() {
    in_own_process("blocked_writers::a_blocked_subscriber_costs_no_session_and_delays_no_loss", || {
        // At this level, the requests of the guards' tasks write lines too.
        install_subscriber(Level::DEBUG);
        let server = TestServer::start().unwrap();
        let servers = server.connect_string();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (driven, driver) = zk_tokio::builder(&servers).unwrap().build([1; 32]);
        runtime.spawn(zk_tokio::drive(driver));
        let clients = [
            driven,
            runtime.block_on(zk_tokio::connect(&servers)).unwrap(),
            runtime.block_on(zk_tokio::builder(&servers).unwrap().dedicated_thread().connect()).unwrap(),
            smol::block_on(zk_async_std::connect(&servers)).unwrap(),
            smol::block_on(zk_async_std::builder(&servers).unwrap().dedicated_thread().connect()).unwrap(),
            zk_blocking::connect(&servers).unwrap(),
        ];
        let acquire = |(number, client)| Lock::new(client, &format!("/{number}")).unwrap().acquire().wait().unwrap();
        let guards = Vec::from_iter(clients.iter().enumerate().map(acquire));
        let blocked = PIPE.write().unwrap();

        server.cut_connections();
        wait_until(|| clients.iter().all(|client| client.metrics().resumed > 0));
        wait_until(|| guards.iter().all(|guard| guard.status() == zk_tokio::recipes::LockStatus::Held));
        server.expire_sessions();

        for guard in &guards {
            let loss = async { Ok::<_, zk_tokio::Error>(guard.lost().await) }.wait_timeout(LIMIT).unwrap();
            assert_eq!(loss, Loss::SessionOver);
        }
        wait_until(|| clients.iter().all(|client| client.metrics().locks_lost == 1 && client.state().is_connected()));
        for client in &clients {
            client.close().wait_timeout(LIMIT).unwrap();
        }
        drop(blocked);
        let mut lines = Vec::new();
        wait_until(|| {
            lines.extend(Output::take_lines());
            lines.iter().filter(|line| line.contains("lock lost")).count() == clients.len()
        });
        let count =
            |event| lines.iter().filter(|line| line.contains("operation=getData") && line.contains(event)).count();
        assert!(count("zk::request: new") > 0 && count("zk::request: close") > 0, "{lines:#?}");
    });
}

#[test]
fn an_event_keeps_its_span_and_is_written_when_close_returns() {
    in_own_process("blocked_writers::an_event_keeps_its_span_and_is_written_when_close_returns", || {
        install_subscriber(Level::INFO);
        let server = TestServer::start().unwrap();
        let client = client_with_closed_node(&server);

        tracing::info_span!("handler").in_scope(|| cause_warning(&client));
        client.close().wait().unwrap();

        let lines = Output::take_lines();
        assert!(lines.iter().any(|line| line.contains("handler: zk::recipes: request refused")), "{lines:#?}");
        assert!(lines.iter().any(|line| line.contains("session closed")), "{lines:#?}");
    });
}

#[test]
fn events_beyond_the_limit_are_counted() {
    in_own_process("blocked_writers::events_beyond_the_limit_are_counted", || {
        const WARNINGS: usize = 10_100;
        install_subscriber(Level::WARN);
        let server = TestServer::start().unwrap();
        let client = client_with_closed_node(&server);
        let blocked = PIPE.write().unwrap();

        (0..WARNINGS).for_each(|_| cause_warning(&client));
        drop(blocked);

        let mut lines = Vec::new();
        wait_until(|| {
            lines.extend(Output::take_lines());
            lines.iter().any(|line| line.contains("skipped log events"))
        });
        assert!(lines.iter().filter(|line| line.contains("request refused")).count() < WARNINGS);
    });
}

#[test]
fn the_thread_passes_events_to_a_logger_without_a_subscriber() {
    in_own_process("blocked_writers::the_thread_passes_events_to_a_logger_without_a_subscriber", || {
        log::set_logger(&Output).unwrap();
        log::set_max_level(log::LevelFilter::Info);
        let server = TestServer::start().unwrap();
        let client = client_with_closed_node(&server);

        client.close().wait().unwrap();

        let lines = Output::take_lines();
        assert!(lines.iter().any(|line| line.contains("session closed")), "{lines:#?}");
    });
}

#[test]
fn a_holder_learns_of_a_loss_after_its_warning_is_written() {
    in_own_process("blocked_writers::a_holder_learns_of_a_loss_after_its_warning_is_written", || {
        let slow_writer = || {
            thread::sleep(Duration::from_millis(5));
            Output
        };
        fmt::fmt().with_ansi(false).with_max_level(Level::WARN).with_writer(slow_writer).init();
        let server = TestServer::start().unwrap();
        let client = zk_blocking::connect(&server.connect_string()).unwrap();
        // A loss waits only briefly, which may not be enough on a busy machine.
        wait_until(|| {
            let guard = Lock::new(&client, "/l").unwrap().acquire().wait().unwrap();
            let _deleting = client.delete(guard.path()).send();
            assert_eq!(guard.lost().wait(), Loss::Removed);
            let is_logged = Output::take_lines().iter().any(|line| line.contains(guard.path()));
            thread::sleep(Duration::from_millis(if is_logged { 0 } else { 1_100 }));
            is_logged
        });
    });
}
