//! Behaviour that is specific to the blocking adapter, tested on in-memory servers.
//!
//! A heartbeat would hide a lost wake-up. So sessions have long timeouts, and every test must end
//! before the next heartbeat.
//!
//! A thread that waits for the only outstanding reply *drives* the client: it does the socket IO in
//! place of the background thread. The background thread checks periodically whether the caller has
//! stopped driving, and then takes over again.

mod leaks;
mod limits;
mod lost_connections;
mod mio_driver;
mod nested;
mod prelude;
mod quickstart;
mod sharing;
mod slow_connects;
mod smoke;
#[cfg(all(unix, feature = "signal"))]
mod stop_signal;
mod system_calls;

use std::{
    sync::Arc,
    task::Wake,
    time::{Duration, Instant},
};

use zk_blocking::{Backoff, Builder, Client, Wait};
use zk_testing::TestServer;

/// The timeout of every wait: at most the heartbeat interval.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The time between heartbeats is a quarter of this.
const SESSION_TIMEOUT: Duration = Duration::from_secs(60);

fn builder(servers: &str) -> Builder {
    let backoff = Backoff { initial: Duration::from_millis(10), max: Duration::from_millis(100) };
    zk_blocking::builder(servers).unwrap().backoff(backoff).session_timeout(SESSION_TIMEOUT)
}

fn connect(server: &TestServer) -> Client {
    wait_or_panic(builder(&server.connect_string()).connect()).unwrap()
}

fn server_and_client() -> (TestServer, Client) {
    let server = TestServer::start().unwrap();
    let client = connect(&server);
    (server, client)
}

/// Makes requests one by one. After enough of them, this thread drives the client.
fn make_serial_requests(client: &Client, times: usize) {
    for _ in 0..times {
        wait_or_panic(client.exists("/")).unwrap();
    }
}

struct PanickingWaker;

impl Wake for PanickingWaker {
    fn wake(self: Arc<Self>) {
        panic!("deliberate panic of PanickingWaker");
    }
}

/// Waits for a future, and panics after [`TIMEOUT`].
#[track_caller]
fn wait_or_panic<F: IntoFuture>(future: F) -> F::Output {
    future.wait_or_none(TIMEOUT).expect("timed out")
}

/// Polls `condition` until it holds, and panics after [`TIMEOUT`].
#[track_caller]
fn eventually(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        // Inspecting the server delays its thread, so sleep to let it make progress.
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Reruns the test whose name contains `test` in a child process, after the shell command
/// `prepare`.
///
/// Returns true in the child, which then runs the test's body. Returns false in the parent, after
/// asserting that the child has passed.
#[cfg(unix)]
fn enter_own_process(test: &str, prepare: &str) -> bool {
    const CHILD: &str = "ZK_TEST_OWN_PROCESS";
    if std::env::var_os(CHILD).is_some() {
        return true;
    }
    let mut child = std::process::Command::new("sh");
    child.args(["-c", &format!("{prepare} && exec \"$0\" {test}")]).arg(std::env::current_exe().unwrap());
    let output = child.env(CHILD, "1").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    false
}
