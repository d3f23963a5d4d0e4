//! Clients in plain threads, on servers in memory: behaviour of this adapter alone.
//!
//! A heartbeat would hide a lost wake-up. So sessions have long timeouts, and every test must end
//! before the next heartbeat.

mod in_a_loop;
mod leaving;
mod limits;
mod lost;
mod nested;
mod sharing;
mod smoke;
mod system_calls;

use std::{
    future::IntoFuture,
    time::{Duration, Instant},
};

use zk_blocking::{Backoff, Client, Wait};
use zk_testing::TestServer;

/// The limit for everything: less than the time to the next heartbeat, which would wake all
/// threads.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The time between heartbeats is a quarter of this.
const SESSION_TIMEOUT: Duration = Duration::from_secs(60);

fn connect(server: &TestServer) -> Client {
    let backoff = Backoff { initial: Duration::from_millis(10), max: Duration::from_millis(100) };
    let builder = zk_blocking::builder(&server.connect_string()).unwrap().backoff(backoff);
    soon(builder.session_timeout(SESSION_TIMEOUT).connect()).unwrap()
}

/// Waits for a future that must end soon.
#[track_caller]
fn soon<F: IntoFuture>(future: F) -> F::Output {
    future.wait_timeout(TIMEOUT).expect("it comes soon")
}

/// Waits for a condition that only the server shows.
#[track_caller]
fn eventually(is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < deadline, "it comes soon");
        // Inspecting the server delays its thread, which must make progress.
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Returns whether this process is only for the calling test. If it is not, runs the test in one
/// that is, after a command of the shell.
#[cfg(unix)]
fn is_own_process(test: &str, prepare: &str) -> bool {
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
