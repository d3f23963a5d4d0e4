//! Blocking work in a process that cannot start a thread.

use std::{env, process::Command};

use tokio::time::timeout;
use zk_proto::{
    client::ErrorKind,
    recipes::{LeaderLatch, Lock, LockStatus, Loss, MultiLock, Semaphore, WorkQueue},
};
use zk_testing::tokio::Cluster;

use crate::support::cluster::SECOND;

/// No address space has room for a stack of this size.
const HUGE_STACK: &str = "1152921504606846976";

/// Returns true in a process that cannot start a thread. Otherwise runs the test `name` in one.
fn enter_process_without_threads(name: &str) -> bool {
    if env::var("RUST_MIN_STACK").is_ok_and(|size| size == HUGE_STACK) {
        return true;
    }
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--test-threads=1", "--exact", &format!("locks::no_thread::{name}")]);
    let output = command.env("RUST_MIN_STACK", HUGE_STACK).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("1 passed"), "{report}");
    false
}

#[tokio::test(start_paused = true)]
async fn run_blocking_fails_and_leaves_the_guard_usable() {
    if !enter_process_without_threads("run_blocking_fails_and_leaves_the_guard_usable") {
        return;
    }
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let guards = MultiLock::new(&client, ["/a", "/b"]).unwrap().acquire().await.unwrap();
    let lease = Semaphore::new(&client, "/semaphore", 1).unwrap().acquire().await.unwrap();
    let queue = WorkQueue::new(&client, "/work").unwrap();
    queue.put(b"job").await.unwrap();
    let delivery = queue.take().await.unwrap();

    let results = [
        guard.run_blocking(|_| ()).await,
        guards.run_blocking(|_| ()).await,
        lease.run_blocking(|_| ()).await,
        delivery.run_blocking(|_| ()).await,
    ];

    assert_eq!(results, [Err(Loss::NoThread); 4]);
    assert_eq!(guard.status(), LockStatus::Held);
    timeout(SECOND, guard.release()).await.unwrap().unwrap();
    assert_eq!(cluster.children("/lock"), None);
    timeout(SECOND, client.close()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn lead_blocking_fails_and_gives_up_the_term() {
    if !enter_process_without_threads("lead_blocking_fails_and_gives_up_the_term") {
        return;
    }
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    _ = candidate.gained().await.unwrap();
    let rival = LeaderLatch::new(&cluster.connect().await.unwrap(), "/election").unwrap().campaign();

    let error = candidate.lead_blocking(|_, _| ()).await.unwrap_err();

    assert!(matches!(error.kind(), ErrorKind::NoThread(_)) && error.is_transient(), "{error}");
    _ = timeout(SECOND, rival.gained()).await.unwrap().unwrap();
    timeout(SECOND, client.close()).await.unwrap().unwrap();
}
