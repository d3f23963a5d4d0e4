//! Tests that are specific to async-std. The conformance suite covers what all runtimes share.

mod connector;
mod quickstart;
mod smol_executor;
#[cfg(all(unix, feature = "signal"))]
mod stop_signal;

use std::{
    assert_matches, env,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use async_std::{
    net::TcpStream,
    task::{block_on, sleep, spawn},
};
use zk_async_std::{
    Connector, End, ErrorKind, OnExpiry,
    recipes::{Lock, LockStatus},
};
use zk_testing::TestServer;

#[test]
fn a_client_keeps_its_session_and_lock_while_all_workers_are_blocked() {
    const SESSION_TIMEOUT: Duration = Duration::from_secs(4);
    const IS_CHILD: &str = "ZK_TEST_OWN_WORKERS";
    // async-std's workers are global, and blocking them would stall the clients of other tests. So
    // this test reruns itself in a child process.
    if env::var_os(IS_CHILD).is_none() {
        let mut child = Command::new(env::current_exe().unwrap());
        let output = child.arg("while_all_workers_are_blocked").env(IS_CHILD, "1").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        return;
    }
    // A session timeout is at least two ticks, so a short timeout needs a short tick.
    let server = TestServer::builder().tick_time(Duration::from_millis(100)).start().unwrap();
    let builder = || zk_async_std::builder(&server.connect_string()).unwrap().session_timeout(SESSION_TIMEOUT);
    block_on(async {
        let connector = Connector::new(|host: String, port| async move { TcpStream::connect((&*host, port)).await });
        let default = builder().connect().await.unwrap();
        let through_connector = builder().with_runtime(connector).connect().await.unwrap();
        let dedicated = builder().dedicated_thread().connect().await.unwrap();
        let (driven, driver) = builder().build([2; 32]);
        spawn(zk_async_std::drive(driver));
        let mut holders = Vec::new();
        for (number, client) in [&default, &through_connector, &dedicated, &driven].into_iter().enumerate() {
            let guard = Lock::new(client, &format!("/lock-{number}")).unwrap().acquire().await.unwrap();
            holders.push((client, client.session(), guard));
        }
        // The core's `drive` has no standby.
        let (without_standby, driver) = builder().on_expiry(OnExpiry::End).build([1; 32]);
        let io = zk_async_std::AsyncStdIo::new();
        spawn(zk_async_std::embedding::drive(driver.with_clock(move || zk_async_std::embedding::Io::now(&io)), io));
        without_standby.connected().await.unwrap();

        // Blocks every worker thread of async-std for twice the session timeout. There are far more
        // tasks than workers, so that none stays free. All tasks end at the same instant.
        let end = Instant::now() + 2 * SESSION_TIMEOUT;
        let block = move || thread::sleep(end.saturating_duration_since(Instant::now()));
        let workers = thread::available_parallelism().map_or(1, usize::from);
        let tasks: Vec<_> = (0..10 * workers).map(|_| spawn(async move { block() })).collect();
        while !(default.metrics().on_standby && through_connector.metrics().on_standby) {
            assert!(Instant::now() < end, "the standby has not taken over");
            thread::sleep(Duration::from_millis(10));
        }
        // The standby also serves calls.
        default.sync("/").await.unwrap();
        assert!(default.metrics().on_standby);
        for task in tasks {
            task.await;
        }

        for (client, session, guard) in holders {
            while client.metrics().on_standby {
                sleep(Duration::from_millis(10)).await;
            }
            client.sync("/").await.unwrap();
            assert_eq!((client.session(), client.last_loss()), (session, None));
            assert_eq!(guard.status(), LockStatus::Held);
        }
        let error = without_standby.sync("/").await.unwrap_err();
        assert_matches!(error.kind(), ErrorKind::Ended { end: End::Expired, .. }, "{error}");
    });
}
