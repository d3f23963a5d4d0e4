//! Loops that would starve the driver or a timer if they never yielded. Each runs on one thread.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use zk_testing::TestServer;
use zk_tokio::{AddWatchMode, OnExpiry, recipes::Lock};

use super::{BACKLOG, TIMEOUT, cache_with_backlog, server_and_client};

/// Ends a loop that does not yield, so that its test fails instead of hanging.
const MAX_RETRIES: usize = 10_000_000;

#[tokio::test]
async fn close_completes_beside_a_worker_that_retries_without_a_pause() {
    let (_server, client) = server_and_client().await;
    let lock = Lock::new(&client, "/lock").unwrap();
    let _held = lock.acquire().await.unwrap();
    let worker = tokio::spawn(async move {
        for _ in 0..MAX_RETRIES {
            lock.acquire().await.unwrap_err();
        }
    });

    client.close().await.unwrap();

    worker.abort();
    assert!(worker.await.unwrap_err().is_cancelled());
}

#[tokio::test]
async fn a_session_is_renewed_beside_a_loop_on_an_ended_watcher() {
    let (server, client) = server_and_client().await;
    let expired = client.session().unwrap();
    let mut watcher = client.add_watch("/", AddWatchMode::Persistent).await.unwrap();
    let listener = tokio::spawn(async move {
        for _ in 0..MAX_RETRIES {
            watcher.changed().await.unwrap_err();
        }
    });
    let mut states = client.states();

    server.expire_session(expired);
    let renewed = async {
        while !client.state().is_connected() || client.session() == Some(expired) {
            states.next().await.unwrap();
        }
    };
    timeout(TIMEOUT, renewed).await.unwrap();

    listener.abort();
    assert!(listener.await.unwrap_err().is_cancelled());
}

#[tokio::test]
async fn replies_and_timers_arrive_while_a_task_works_through_a_backlog() {
    let (_server, client) = server_and_client().await;
    let cache = cache_with_backlog(&client).await;
    let worker = tokio::spawn(async move {
        for _ in 0..MAX_RETRIES / BACKLOG {
            let mut events = cache.events();
            for _ in 0..BACKLOG {
                events.next().await.unwrap();
            }
        }
    });

    client.sync("/").await.unwrap();
    sleep(Duration::from_millis(1)).await;

    worker.abort();
    assert!(worker.await.unwrap_err().is_cancelled());
}

#[tokio::test]
async fn the_pause_ends_a_retry_loop_although_a_final_expiry_is_transient() {
    let server = TestServer::start().unwrap();
    let builder = zk_tokio::builder(&server.connect_string()).unwrap();
    let client = builder.on_expiry(OnExpiry::End).connect().await.unwrap();
    let mut states = client.states();

    server.expire_sessions();
    while states.next().await.is_some() {}

    assert!(client.get_data("/").await.unwrap_err().is_transient());
    assert!(client.sleep(TIMEOUT).await.is_err());
}
