//! `run_blocking` and `lead_blocking`. A `Cluster` makes their threads take turns with its tasks,
//! so these tests run in virtual time. The conformance suite has those with free threads.

mod closing;
mod explored;
mod guards;
mod leaders;

use std::fmt::Debug;

use tokio::{sync::oneshot, task::JoinHandle, time::timeout};
use zk_testing::tokio::Cluster;

use crate::{
    prelude::*,
    support::cluster::{MINUTE, sleep_secs},
};

/// Controls a closure that ignores `should_stop`, and runs until the test lets it return.
struct Gate {
    open: oneshot::Sender<()>,
    should_stop: oneshot::Receiver<bool>,
}

fn gated_work() -> (Gate, impl FnOnce(&Hold) + Send + 'static) {
    let (open, opened) = oneshot::channel();
    let (report, should_stop) = oneshot::channel();
    let work = move |hold: &Hold| {
        _ = hold.wait(opened);
        _ = report.send(hold.should_stop());
    };
    (Gate { open, should_stop }, work)
}

impl Gate {
    /// Lets the closure return, and gives the client a second to react. Returns the closure's last
    /// `should_stop`.
    async fn open(self) -> bool {
        self.open.send(()).expect("the closure is running");
        sleep_secs(1).await;
        self.should_stop.await.unwrap()
    }

    /// Asserts that `call` waits for the closure for six session timeouts and keeps `node`, and
    /// that both end once the closure has returned.
    async fn assert_delays<T>(self, cluster: &Cluster, node: &str, call: JoinHandle<T>) -> T {
        sleep_secs(60).await;
        assert!(!call.is_finished(), "the call has not waited for the closure");
        self.assert_keeps(cluster, node).await;
        assert!(call.is_finished(), "the call still waits");
        call.await.unwrap()
    }

    /// Asserts that `node` exists for six session timeouts, and is deleted once the closure has
    /// returned. The closure must have been told to stop.
    async fn assert_keeps(self, cluster: &Cluster, node: &str) {
        sleep_secs(60).await;
        assert!(cluster.get(node).is_some(), "{node} was deleted beside the closure");
        assert!(self.open().await, "the closure was not told to stop");
        assert!(cluster.get(node).is_none(), "{node} has outlived the closure");
    }
}

/// Polls a future for a second, and drops it.
async fn cancel(future: impl Future<Output: Debug>) {
    timeout(SECOND, future).await.expect_err("the future is pending");
}

/// Runs `event` a second after `future` has started. Returns the future's output, which must be
/// ready within another second.
async fn interrupt<T>(future: impl Future<Output = T>, event: impl Future) -> T {
    let event = async {
        sleep_secs(1).await;
        event.await;
    };
    zip(timeout(2 * SECOND, future), event).await.0.expect("the future returns at once")
}

/// Withholds the server's replies until `future` is ready. The server still hears from the client,
/// so the session survives.
async fn without_replies<T>(cluster: &Cluster, future: impl Future<Output = T>) -> T {
    cluster.delay_replies(MINUTE);
    let output = future.await;
    cluster.delay_replies(Duration::ZERO);
    cluster.cut_connections();
    output
}

async fn connect_with_close_timeout(cluster: &Cluster, limit: Duration) -> Client {
    let builder = Builder::new("cluster").unwrap().close_timeout(limit);
    cluster.connect_with(builder).await.unwrap()
}

async fn lock(client: &Client) -> LockGuard {
    Lock::new(client, "/a").unwrap().acquire().await.unwrap()
}

/// Returns a candidate that leads, and its term.
async fn leader(client: &Client) -> (Candidate, Term) {
    let candidate = LeaderLatch::new(client, "/election").unwrap().campaign();
    let term = candidate.gained().await.unwrap().clone();
    (candidate, term)
}
