//! Settings that operators type, roll back, or change while an older version still runs.

use tokio::time::sleep;
use zk_testing::tokio::Cluster;
use zk_tokio::{
    Error,
    recipes::{
        AtomicNumber, ConfigReleases, Count, Maximum, NumberLayout, Outcome, RawSettings, Semaphore, SemaphoreError,
        Settings, SharedCount,
    },
};

use super::{MINUTE, SECOND, connect};

#[tokio::test(start_paused = true)]
async fn a_maximum_that_was_typed_as_text_grants_no_lease() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    client.create("/max", b"").await.unwrap();
    let semaphore = Semaphore::new(&client, "/downloads", Maximum::Node("/max".into())).unwrap();

    for text in ["100\n", "1000", "10\r\n", " 10 ", "four"] {
        client.set_data("/max", text).await.unwrap();

        let error = semaphore.acquire().await.unwrap_err();
        assert_eq!(error, SemaphoreError::NotACount { path: "/max".into(), length: 4 }, "{text:?}");
    }
    // The last byte of this count, 55, is the digit 7.
    client.set_data("/max", b"\0\0\0\x37").await.unwrap();
    assert!(semaphore.acquire().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn binary_numbers_cannot_tell_text() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    client.create("/count", b"1000").await.unwrap();
    client.create("/number", b"10000000").await.unwrap();

    let count = SharedCount::new(&client, "/count", Count).unwrap();
    let number = AtomicNumber::new(&client, "/number").unwrap();

    assert_eq!(count.ready().await.unwrap().value(), Some(&825_241_648));
    assert_eq!(number.get().await.unwrap() / 10_i64.pow(17), 35);
    assert_eq!(number.layout(NumberLayout::Decimal).get().await.unwrap(), 10_000_000);
}

#[tokio::test(start_paused = true)]
async fn any_number_of_bad_releases_can_be_rolled_back() {
    let cluster = Cluster::new();
    let releases = ConfigReleases::new(&connect(&cluster).await, "/config", RawSettings).unwrap().keep(2);
    let publish = async || releases.publish(&Settings::new()).await.unwrap().applied().unwrap();
    let good = publish().await;

    for _ in 0..5 {
        publish().await;
        releases.prune().await.unwrap();
        assert_eq!(releases.switch_to(&good).await, Ok(Outcome::Applied(())));
        assert!(releases.list().await.unwrap().len() <= 3);
    }

    // The release is deleted once it is neither the current nor the previous one.
    let newest = [publish().await, publish().await];
    releases.prune().await.unwrap();
    assert_eq!(releases.list().await.unwrap(), newest);
}

#[cfg(feature = "json")]
#[tokio::test(start_paused = true)]
async fn an_update_keeps_unknown_json_fields_only_if_the_type_collects_them() {
    use serde::{Deserialize, Serialize};
    use zk_tokio::recipes::{Json, SharedValue};

    #[derive(Deserialize, Serialize)]
    struct Plain {
        rate: u32,
    }

    #[derive(Deserialize, Serialize)]
    struct Collecting {
        rate: u32,
        #[serde(flatten)]
        unknown: serde_json::Map<String, serde_json::Value>,
    }

    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    client.create("/limits", br#"{"rate":1,"blocked":["shop"]}"#).await.unwrap();
    let stored = async || client.get_data("/limits").await.unwrap().0;

    let collecting = SharedValue::new(&client, "/limits", Json::<Collecting>::new()).unwrap();
    _ = collecting.update(|old| old.map(|old| Collecting { rate: 2, ..old })).await.unwrap();
    assert_eq!(stored().await, r#"{"rate":2,"blocked":["shop"]}"#);

    let plain = SharedValue::new(&client, "/limits", Json::<Plain>::new()).unwrap();
    _ = plain.update(|old| old.map(|old| Plain { rate: old.rate + 1 })).await.unwrap();
    assert_eq!(stored().await, r#"{"rate":3}"#);
}

#[tokio::test(start_paused = true)]
async fn an_update_leaves_a_value_that_it_cannot_decode() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let count = SharedCount::new(&client, "/count", Count).unwrap();
    assert!(count.set(&1).await.unwrap().applied().is_some());
    sleep(SECOND).await;
    client.set_data("/count", b"a newer format").await.unwrap();
    sleep(SECOND).await;
    assert_eq!(count.current().value(), Some(&1));
    assert!(count.current().rejected().is_some());

    let updated = count.update(|count| count.map(|count| count + 1)).await;

    assert!(matches!(updated, Err(Error::NotAValue(_))), "{updated:?}");
    assert_eq!(client.get_data("/count").await.unwrap().0, "a newer format");
}

/// New processes hold 10 of 20 leases. Returns whether they get another one, after an old process
/// has asked for a lease.
async fn is_lease_granted_behind_an_old_process(cluster: &Cluster, old: Maximum, new: Maximum) -> bool {
    let old = Semaphore::new(&connect(cluster).await, "/downloads", old).unwrap();
    let new = Semaphore::new(&connect(cluster).await, "/downloads", new).unwrap();
    let _held = new.acquire_many(10).await.unwrap();
    tokio::spawn(async move { _ = old.acquire().await });
    sleep(SECOND).await;
    new.acquire_timeout(MINUTE).await.unwrap().is_some()
}

#[tokio::test(start_paused = true)]
async fn a_smaller_fixed_maximum_blocks_other_processes_and_a_maximum_in_a_node_does_not() {
    assert!(!is_lease_granted_behind_an_old_process(&Cluster::new(), 3.into(), 20.into()).await);

    let cluster = Cluster::new();
    let count = SharedCount::new(&connect(&cluster).await, "/max", Count).unwrap();
    for max in [3, 20] {
        assert!(count.set(&max).await.unwrap().applied().is_some());
    }
    let max = Maximum::Node("/max".into());
    assert!(is_lease_granted_behind_an_old_process(&cluster, max.clone(), max).await);
}
