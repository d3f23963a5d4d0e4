//! Settings that operators type, roll back, or change while an older version still runs.

use std::assert_matches;

use tokio::time::sleep;
use zk_proto::{
    ErrorKind,
    recipes::{AtomicNumber, ConfigReleases, Count, NumberLayout, RawSettings, Settings, SharedCount},
};
use zk_testing::tokio::Cluster;

use crate::support::{cluster::SECOND, fleet::connect};

#[tokio::test(start_paused = true)]
async fn binary_numbers_cannot_tell_text() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    client.create("/count", b"1000").await.unwrap();
    client.create("/number", b"10000000").await.unwrap();

    let count = SharedCount::new(&client, "/count", Count).unwrap();
    let number = AtomicNumber::new(&client, "/number").unwrap();

    assert_eq!(count.synced().await.unwrap().value(), Some(&825_241_648));
    assert_eq!(number.get().await.unwrap() / 10_i64.pow(17), 35);
    assert_eq!(number.layout(NumberLayout::Decimal).get().await.unwrap(), 10_000_000);
}

#[tokio::test(start_paused = true)]
async fn any_number_of_bad_releases_can_be_rolled_back() {
    let cluster = Cluster::new();
    let releases = ConfigReleases::new(&connect(&cluster).await, "/config", RawSettings).unwrap().keep(2);
    let publish = async || releases.publish(&Settings::new()).await.unwrap();
    let good = publish().await;

    for _ in 0..5 {
        publish().await;
        releases.prune().await.unwrap();
        assert_eq!(releases.switch_to(&good).await, Ok(()));
        assert!(releases.list().await.unwrap().len() <= 3);
    }

    // The release is deleted once it is neither the current nor the previous one.
    let newest = [publish().await, publish().await];
    releases.prune().await.unwrap();
    assert_eq!(releases.list().await.unwrap(), newest);
}

#[cfg(feature = "json")]
#[tokio::test(start_paused = true)]
async fn an_update_keeps_unknown_json_fields_whether_or_not_the_type_collects_them() {
    use serde::{Deserialize, Serialize};
    use zk_proto::recipes::{Json, SharedValue};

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
    collecting.update(|old| old.map(|old| Collecting { rate: 2, ..old })).await.unwrap();
    assert_eq!(stored().await, r#"{"rate":2,"blocked":["shop"]}"#);

    let plain = SharedValue::new(&client, "/limits", Json::<Plain>::new()).unwrap();
    plain.update(|old| old.map(|old| Plain { rate: old.rate + 1 })).await.unwrap();
    assert_eq!(stored().await, r#"{"rate":3,"blocked":["shop"]}"#);
}

#[tokio::test(start_paused = true)]
async fn an_update_leaves_a_value_that_it_cannot_decode() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let count = SharedCount::new(&client, "/count", Count).unwrap();
    count.set(&1).await.unwrap();
    sleep(SECOND).await;
    client.set_data("/count", b"a newer format").await.unwrap();
    sleep(SECOND).await;
    assert_eq!(count.current().unwrap().value(), Some(&1));
    assert!(count.current().unwrap().rejected().is_some());

    let updated = count.update(|count| count.map(|count| count + 1)).await;

    assert_matches!(&updated, Err(error) if matches!(error.kind(), ErrorKind::NotAValue(_)));
    assert_eq!(client.get_data("/count").await.unwrap().0, "a newer format");
}
