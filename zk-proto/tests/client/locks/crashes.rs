//! Waiters of semaphores and members of double barriers that crash or restart.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zk_proto::{
    Client,
    client::Builder,
    recipes::{DoubleBarrier, Semaphore},
};
use zk_testing::tokio::Cluster;

use crate::support::{
    cluster::{MINUTE, SECOND},
    fleet::{SESSION_TIMEOUT, connect, crash},
};

/// Lets a process wait for the only lease, and stops it. Returns how long the lease then stays
/// unused although another process waits for it.
async fn semaphore_idle_time(session_timeout: Duration, stop: impl AsyncFn(&Client)) -> Duration {
    let cluster = Cluster::new();
    let semaphore = |client: &Client| Semaphore::new(client, "/downloads", 1).unwrap();
    let healthy = semaphore(&connect(&cluster).await);
    let lease = healthy.acquire().await.unwrap();
    let builder = Builder::new("zk").unwrap().session_timeout(session_timeout);
    let client = cluster.connect_with(builder).await.unwrap();
    let waiter = semaphore(&client);
    tokio::spawn(async move { _ = waiter.acquire().await });
    sleep(SECOND / 10).await;

    stop(&client).await;
    let start = Instant::now();
    lease.release().await.unwrap();
    let _lease = healthy.acquire().await.unwrap();
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_killed_waiter_idles_a_semaphore_until_its_session_expires_and_a_closed_one_does_not() {
    for timeout in [SESSION_TIMEOUT, 4 * SECOND] {
        let idle = semaphore_idle_time(timeout, async |client| crash(client)).await;
        assert!(idle.abs_diff(timeout) < SECOND, "{idle:?}");
    }
    assert!(semaphore_idle_time(SESSION_TIMEOUT, async |client| client.close().await.unwrap()).await < SECOND);
}

/// Starts a process that enters a barrier for three, and stays inside.
fn enter_in_background(client: &Client, path: &str) {
    let barrier = DoubleBarrier::new(client, path, 3).unwrap();
    tokio::spawn(async move {
        let _inside = barrier.enter().await;
        std::future::pending::<()>().await;
    });
}

async fn is_admitted(client: &Client, path: &str) -> bool {
    DoubleBarrier::new(client, path, 3).unwrap().enter_within(MINUTE).or_none().await.unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn a_restarted_member_counts_once() {
    let cluster = Cluster::new();
    enter_in_background(&connect(&cluster).await, "/step");
    // The node of each earlier process is still there when the next one arrives.
    for _ in 0..3 {
        let client = connect(&cluster).await;
        enter_in_background(&client, "/step");
        sleep(SECOND).await;
        crash(&client);
    }
    let restarted = connect(&cluster).await;

    // The third member has not started.
    assert!(!is_admitted(&restarted, "/step").await);

    enter_in_background(&connect(&cluster).await, "/step");
    assert!(is_admitted(&restarted, "/step").await);
}

#[tokio::test(start_paused = true)]
async fn the_node_of_a_crashed_member_does_not_delay_the_opening() {
    let cluster = Cluster::new();
    let crashed = connect(&cluster).await;
    enter_in_background(&crashed, "/step");
    sleep(SECOND).await;
    crash(&crashed);
    for _ in 0..2 {
        enter_in_background(&connect(&cluster).await, "/step");
        sleep(SECOND).await;
    }
    let start = Instant::now();

    assert!(is_admitted(&connect(&cluster).await, "/step").await);

    assert!(start.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn after_all_members_have_crashed_inside_one_enters_alone_unless_the_path_is_new() {
    for (path, enters_alone) in [("/run-1", true), ("/run-2", false)] {
        let cluster = Cluster::new();
        let clients = [connect(&cluster).await, connect(&cluster).await, connect(&cluster).await];
        clients.iter().for_each(|client| enter_in_background(client, "/run-1"));
        sleep(SECOND).await;

        clients.iter().for_each(crash);

        assert_eq!(is_admitted(&connect(&cluster).await, path).await, enters_alone);
    }
}
