//! A semaphore's maximum that operators type, or change while an older version still runs.

use tokio::time::sleep;
use zk_proto::client::ErrorKind;
use zk_proto::recipes::{Count, Maximum, Semaphore, SharedCount};
use zk_testing::tokio::Cluster;

use crate::support::{
    cluster::{MINUTE, SECOND},
    fleet::connect,
};

#[tokio::test(start_paused = true)]
async fn a_maximum_that_was_typed_as_text_grants_no_lease() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    client.create("/max", b"").await.unwrap();
    let semaphore = Semaphore::new(&client, "/downloads", Maximum::Node("/max".into())).unwrap();

    for text in ["100\n", "1000", "10\r\n", " 10 ", "four"] {
        client.set_data("/max", text).await.unwrap();

        let error = semaphore.acquire().await.unwrap_err();
        let ErrorKind::NotAValue(reason) = error.kind() else { panic!("{text:?}: {error}") };
        assert!(reason.starts_with("the 4 bytes in /max are not a count"), "{text:?}: {error}");
    }
    // The last byte of this count, 55, is the digit 7.
    client.set_data("/max", b"\0\0\0\x37").await.unwrap();
    assert!(semaphore.acquire().await.is_ok());
}

/// New processes hold 10 of 20 leases. Returns whether they get another one, after an old process
/// has asked for a lease.
async fn is_lease_granted_behind_an_old_process(cluster: &Cluster, old: Maximum, new: Maximum) -> bool {
    let old = Semaphore::new(&connect(cluster).await, "/downloads", old).unwrap();
    let new = Semaphore::new(&connect(cluster).await, "/downloads", new).unwrap();
    let _held = new.acquire_many(10).await.unwrap();
    tokio::spawn(async move { _ = old.acquire().await });
    sleep(SECOND).await;
    new.acquire_within(MINUTE).or_none().await.unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn a_smaller_fixed_maximum_blocks_other_processes_and_a_maximum_in_a_node_does_not() {
    assert!(!is_lease_granted_behind_an_old_process(&Cluster::new(), 3.into(), 20.into()).await);

    let cluster = Cluster::new();
    let count = SharedCount::new(&connect(&cluster).await, "/max", Count).unwrap();
    for max in [3, 20] {
        count.set(&max).await.unwrap();
    }
    let max = Maximum::Node("/max".into());
    assert!(is_lease_granted_behind_an_old_process(&cluster, max.clone(), max).await);
}
