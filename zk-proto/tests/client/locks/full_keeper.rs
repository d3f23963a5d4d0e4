//! ClickHouse Keeper over its memory limit.

use std::time::Duration;

use tokio::time::sleep;
use zk_proto::{
    Client, ErrorCode, ErrorKind,
    code::OpCode,
    recipes::{Lock, LockGuard, LockStatus, Loss},
};
use zk_testing::{TestServer, server::Version, tokio::Cluster};

const OUT_OF_MEMORY: ErrorKind = ErrorKind::Server(ErrorCode::Unknown(-10));

async fn holder_on_full_server(version: Version) -> (Cluster, Client, LockGuard) {
    let cluster = Cluster::from_builder(TestServer::builder().version(version)).unwrap();
    let client = cluster.connect().await.unwrap();
    client.create("/old", b"").ephemeral().await.unwrap();
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    cluster.set_over_memory_limit(true);
    (cluster, client, guard)
}

#[tokio::test(start_paused = true)]
async fn a_refusal_that_overtakes_a_reply_keeps_the_session_and_its_lock() {
    let (_cluster, client, guard) = holder_on_full_server(Version::Keeper26).await;
    let bytes_before = client.metrics().ephemeral_bytes;

    let deleted = client.delete("/old").send();
    let refusal = client.create("/new", b"").ephemeral().await.unwrap_err();

    assert_eq!(refusal, OUT_OF_MEMORY.into());
    assert!(refusal.to_string().contains("memory limit"), "{refusal}");
    assert_eq!(deleted.await, Ok(()));
    assert_eq!(guard.status(), LockStatus::Held);
    assert_eq!(client.metrics().dials, 1);
    assert_eq!(bytes_before - client.metrics().ephemeral_bytes, size_of::<i32>() + "/old".len());
}

#[tokio::test(start_paused = true)]
async fn only_heartbeats_keep_the_lock_of_a_client_whose_writes_are_refused() {
    let (cluster, client, guard) = holder_on_full_server(Version::Keeper26).await;
    for _ in 0..100 {
        assert_eq!(client.set_data("/old", b"x").await, Err(OUT_OF_MEMORY.into()));
        sleep(Duration::from_millis(300)).await;
    }
    assert_eq!(guard.status(), LockStatus::Held);

    // A server that is cut off from its leader answers no heartbeat, but still refuses writes.
    (0..10).for_each(|_| cluster.swallow_reply(OpCode::Ping));
    let valid_until = client.valid_until();
    while guard.status() == LockStatus::Held {
        assert_eq!(client.set_data("/old", b"x").await, Err(OUT_OF_MEMORY.into()));
        assert_eq!(client.valid_until(), valid_until);
        sleep(Duration::from_millis(300)).await;
    }

    assert_eq!(guard.lost().await, Loss::Presumed);
}

#[tokio::test(start_paused = true)]
async fn only_a_full_keeper_refuses_and_only_what_adds_data() {
    let (cluster, client, _guard) = holder_on_full_server(Version::Keeper26).await;

    assert_eq!(client.multi().set_data("/old", b"larger", None).delete("/old", None).await, Err(OUT_OF_MEMORY.into()));
    client.multi().delete("/old", None).await.unwrap();
    cluster.set_over_memory_limit(false);
    client.create("/new", b"").await.unwrap();

    let (_zookeeper, client, _guard) = holder_on_full_server(Version::V3_9).await;
    client.create("/new", b"").await.unwrap();
}
