//! The standby's log, its metrics, and tests that pause the clock.

use std::{
    future::poll_fn,
    io::{self, Write},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use zk_testing::TestServer;
use zk_tokio::{Builder, Connector, End, OnExpiry};

const LIMIT: Duration = Duration::from_secs(60);

fn builder(server: &TestServer) -> Builder {
    zk_tokio::builder(&server.connect_string()).unwrap().session_timeout(Duration::from_secs(4))
}

fn block_until(condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < LIMIT, "timed out");
        thread::sleep(Duration::from_millis(5));
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<String>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(feature = "tracing")]
#[tokio::test]
async fn the_events_of_a_takeover_reach_the_subscriber_of_the_blocked_thread() {
    // With a single subscriber, `tracing` turns off an event that another test's thread reaches
    // first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let log = Log::default();
    let writer = log.clone();
    let _default =
        tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(move || writer.clone()).finish());
    let server = TestServer::start().unwrap();
    let client = builder(&server).connect().await.unwrap();

    block_until(|| client.metrics().on_standby);
    server.cut_connections();
    block_until(|| client.metrics().resumed == 1);

    block_until(|| log.0.lock().unwrap().contains("zk: connection lost"));
    assert!(client.metrics().standby_takeovers > 0);
}

#[tokio::test]
async fn a_connector_has_a_standby_and_follows_a_clock_that_is_paused_later() {
    let server = TestServer::start().unwrap();
    let connector = Connector::new(|host, port| TcpStream::connect((host, port)));
    let client = builder(&server).with_runtime(connector).connect().await.unwrap();
    block_until(|| client.metrics().on_standby);
    let heartbeats = client.metrics().heartbeats.count();
    block_until(|| client.metrics().heartbeats.count() > heartbeats);
    while client.metrics().on_standby {
        sleep(Duration::from_millis(5)).await;
    }

    tokio::time::pause();

    timeout(Duration::from_millis(200), client.sleep(Duration::from_millis(100))).await.unwrap().unwrap();
}

#[tokio::test]
async fn an_idle_client_is_not_polled_between_its_heartbeats_but_gets_its_takeover() {
    let server = TestServer::start().unwrap();
    let (client, driver) = builder(&server).build([1; 32]);
    let polls = Arc::new(AtomicUsize::new(0));
    let (counter, mut driving) = (polls.clone(), Box::pin(zk_tokio::drive(driver)));
    tokio::spawn(poll_fn(move |cx| {
        counter.fetch_add(1, SeqCst);
        driving.as_mut().poll(cx)
    }));
    let next_heartbeat = async || {
        let heartbeats = client.metrics().heartbeats.count();
        while client.metrics().heartbeats.count() == heartbeats {
            sleep(Duration::from_millis(5)).await;
        }
    };

    // On a busy machine, a late reply may cause a probe. So one quiet gap is enough.
    let quiet_gap = async {
        loop {
            next_heartbeat().await;
            sleep(Duration::from_millis(50)).await;
            let before = polls.load(SeqCst);
            // Longer than the interval of probes.
            sleep(Duration::from_millis(700)).await;
            if polls.load(SeqCst) == before {
                break;
            }
        }
    };
    timeout(LIMIT, quiet_gap).await.unwrap();

    let heartbeats = client.metrics().heartbeats.count();
    block_until(|| client.metrics().heartbeats.count() > heartbeats + 4);
    assert!(client.metrics().on_standby);
    assert_eq!(client.metrics().expired, 0);
}

#[tokio::test]
async fn drive_returns_the_end_that_the_standby_has_seen() {
    let server = TestServer::start().unwrap();
    let (client, driver) = builder(&server).on_expiry(OnExpiry::End).build([1; 32]);
    let driving = tokio::spawn(zk_tokio::drive(driver));
    client.connected().await.unwrap();

    block_until(|| client.metrics().on_standby);
    server.expire_sessions();
    block_until(|| client.metrics().expired == 1);

    assert_eq!(timeout(LIMIT, driving).await.unwrap().unwrap(), End::Expired);
}

#[tokio::test]
async fn drive_can_move_to_another_task() {
    let server = TestServer::start().unwrap();
    let (client, driver) = builder(&server).build([1; 32]);
    let mut driving = Box::pin(zk_tokio::drive(driver));
    tokio::select! {
        end = &mut driving => panic!("{end}"),
        connected = client.connected() => connected.unwrap(),
    }

    let driving = tokio::spawn(driving);

    timeout(LIMIT, client.exists("/")).await.unwrap().unwrap();
    drop(client);
    assert_eq!(timeout(LIMIT, driving).await.unwrap().unwrap(), End::Closed);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_thread_ends_with_the_last_client_even_while_the_runtime_is_blocked() {
    use std::{env, fs, process::Command};
    const IS_CHILD: &str = "ZK_TEST_OWN_STANDBY";
    // The clients of other tests share the thread, so this test reruns itself in a child process.
    if env::var_os(IS_CHILD).is_none() {
        let mut child = Command::new(env::current_exe().unwrap());
        let output = child.arg("the_thread_ends_with_the_last_client").env(IS_CHILD, "1").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        return;
    }
    let has_standby = || {
        let mut threads = fs::read_dir("/proc/self/task").unwrap().flatten();
        threads.any(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "zk-standby\n"))
    };
    let server = TestServer::start().unwrap();
    let client = builder(&server).connect().await.unwrap();
    block_until(has_standby);

    drop(client);

    block_until(|| server.sessions().is_empty() && !has_standby());
}
