//! `quorum_sync` is a transaction for the server, and a `sync` for the session and for injected
//! faults. The simulator tests what it guarantees on a lagging leader.

use std::{fmt::Debug, time::Duration};

use tokio::time::sleep;
use zk_proto::{
    Client, Error, ErrorKind,
    code::OpCode,
    recipes::{AtomicNumber, Barrier, Change, NodeCache, SharedMap, Utf8, delete_recursive, update},
    record::Acl,
};
use zk_testing::{TestServer, server::Version, tokio::Cluster};

async fn server_and_client() -> (Cluster, Client) {
    let server = Cluster::new();
    let client = server.connect().await.unwrap();
    (server, client)
}

async fn transactions_of<T, E: Debug>(server: &Cluster, call: impl IntoFuture<Output = Result<T, E>>) -> i64 {
    let before = server.zxid();
    call.await.unwrap();
    server.zxid().0 - before.0
}

/// Expects `write` to be declined, and returns any other error.
async fn declined<T: Debug>(write: impl Future<Output = Result<T, Error>>) -> Result<(), Error> {
    let error = write.await.unwrap_err();
    if *error.kind() == ErrorKind::Declined { Ok(()) } else { Err(error) }
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_server_logs_and_counts_it_as_one_multi() {
    for version in [Version::V3_4, Version::V3_5, Version::V3_9, Version::Keeper, Version::Keeper26] {
        let server = Cluster::from_builder(TestServer::builder().version(version)).unwrap();
        let client = server.connect().await.unwrap();

        assert_eq!(transactions_of(&server, client.quorum_sync()).await, 1, "{version:?}");

        assert_eq!(server.requests().get(&OpCode::Multi), Some(&1), "{version:?}");
        assert_eq!(server.requests().get(&OpCode::Sync), None, "{version:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn it_needs_neither_a_permission_nor_the_node_of_its_chroot() {
    let (server, client) = server_and_client().await;
    let unreadable: Vec<Acl> = vec!["world:anyone:a".parse().unwrap()];
    client.set_acl("/zookeeper", &unreadable).await.unwrap();

    assert_eq!(transactions_of(&server, client.chroot("/missing").unwrap().quorum_sync()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn it_is_resent_after_a_lost_reply() {
    let (server, client) = server_and_client().await;
    server.cut_after(OpCode::Sync);

    assert_eq!(transactions_of(&server, client.quorum_sync()).await, 2);

    assert_eq!(client.metrics().links_lost, 1);
}

#[tokio::test(start_paused = true)]
async fn its_loss_does_not_fail_a_write_in_the_send_queue() {
    let (server, client) = server_and_client().await;
    server.pause();
    let sync = client.quorum_sync().send();
    let _reads_that_fill_the_window: Vec<_> = (0..500).map(|_| client.get_data("/").send()).collect();
    let write = client.create("/a", b"").send();
    sleep(Duration::from_millis(10)).await;

    server.cut_connections();
    server.resume();

    sync.await.unwrap();
    write.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn it_leaves_a_fault_for_multi_to_the_transaction_of_the_test() {
    let (server, client) = server_and_client().await;
    server.cut_after(OpCode::Multi);

    client.quorum_sync().await.unwrap();

    assert_eq!(client.multi().create("/a", b"").await.map(drop), Err(ErrorKind::Lost.into()));
}

#[tokio::test(start_paused = true)]
async fn calls_that_promise_the_writes_of_other_clients_cost_one_transaction() {
    let (server, client) = server_and_client().await;
    let cache = NodeCache::new(&client, "/a").unwrap();
    let barrier = Barrier::new(&client, "/a").unwrap();
    let map = SharedMap::new(&client, "/a", Utf8).unwrap();

    assert_eq!(transactions_of(&server, cache.caught_up()).await, 1);
    assert_eq!(transactions_of(&server, barrier.wait()).await, 1);
    assert_eq!(transactions_of(&server, barrier.remove()).await, 1);
    assert_eq!(transactions_of(&server, map.remove("key")).await, 1);
    assert_eq!(transactions_of(&server, declined(update(&client, "/a", |_| Change::Delete))).await, 1);
    assert_eq!(transactions_of(&server, delete_recursive(&client, "/a")).await, 1);
}

#[tokio::test(start_paused = true)]
async fn other_reads_and_declined_updates_cost_none() {
    let (server, client) = server_and_client().await;
    let number = AtomicNumber::new(&client, "/a").unwrap();

    assert_eq!(transactions_of(&server, number.get()).await, 0);
    assert_eq!(transactions_of(&server, declined(number.compare_and_set(7, 8))).await, 0);
    assert_eq!(transactions_of(&server, Barrier::new(&client, "/a").unwrap().is_set()).await, 0);
    assert_eq!(transactions_of(&server, declined(update(&client, "/a", |_| Change::None))).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_passes_a_removed_barrier_without_another_transaction() {
    let (server, client) = server_and_client().await;
    let barrier = Barrier::new(&client, "/a").unwrap();
    barrier.set().await.unwrap();
    let waiter = tokio::spawn(async move { barrier.wait().await });
    sleep(Duration::from_secs(1)).await;

    let remove_and_pass = async {
        client.delete("/a").await?;
        waiter.await.unwrap()
    };

    assert_eq!(transactions_of(&server, remove_and_pass).await, 1);
}
