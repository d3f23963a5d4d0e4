//! Edge cases of `ConfigReleases`, which publishes several settings as one *release*.
//!
//! Publishing the settings `a` and `b` at `/config` creates `/config/releases/<name>` with these
//! two children. The *pointer*, `/config/current`, then names that release. `follow` returns a
//! subscriber, which reads the pointer and loads the release.

use std::assert_matches;

use tokio::time::{sleep, timeout};
use zk_proto::{
    Acl, AuthInfo, Bytes, ErrorCode, ErrorKind,
    code::OpCode,
    recipes::{ConfigReleases, RawSettings, Settings, SharedValue, Utf8},
};

use crate::support::{
    cluster::{MINUTE, SECOND},
    edge_cases::{cluster_and_two_clients, connect_with_open_nodes},
    test_env::run,
};

#[tokio::test(start_paused = true)]
async fn an_unreadable_value_reports_no_auth() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    let operator = connect_with_open_nodes(&cluster).await;
    operator.add_auth(AuthInfo::digest("operator", "password")).await.unwrap();
    operator.create("/config", b"").await.unwrap();
    operator.create("/config/current", b"").acl(&Acl::creator_all()).await.unwrap();

    let value = SharedValue::new(&client, "/config/current", Utf8).unwrap();
    let subscriber = ConfigReleases::new(&client, "/config", RawSettings).unwrap().follow().unwrap();

    let refused = Ok(Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
    assert_eq!(timeout(SECOND, value.synced()).await.map(|view| view.map(drop)), refused);
    assert_eq!(timeout(SECOND, subscriber.synced()).await.map(|view| view.map(drop)), refused);

    // Now the pointer is readable, but the release that it names is not.
    let releases = |client| ConfigReleases::new(client, "/open-pointer", RawSettings).unwrap();
    let name = releases(&operator).publish(&settings()).await.unwrap();
    operator.set_acl(&format!("/open-pointer/releases/{name}"), &Acl::creator_all()).await.unwrap();
    let subscriber = releases(&client).follow().unwrap();
    assert_eq!(timeout(SECOND, subscriber.synced()).await.map(|view| view.map(drop)), refused);
    // A reconnect must not clear the error.
    cluster.cut_connections();
    sleep(MINUTE).await;
    assert_eq!(timeout(SECOND, subscriber.synced()).await.map(|view| view.map(drop)), refused);
}

fn settings() -> Settings {
    Settings::from(["a", "b", "c"].map(|key| (key.to_string(), Bytes::from(key))))
}

/// A publisher that loses the race for the pointer must retry with the release that it has already
/// written, instead of writing all settings again.
#[tokio::test(start_paused = true)]
async fn publishers_that_race_write_a_large_release_once_each() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    // With some latency, the publishers overlap, and conflict when they set the pointer.
    cluster.delay_replies(SECOND / 100);
    // A release is large if it needs several transactions, which `batch(1)` forces for our three
    // settings. It is then written before the pointer is set, so a publisher that loses the race
    // can reuse it. `keep(100)` prevents the deletion of old releases.
    let releases = ConfigReleases::new(&client, "/config", RawSettings).unwrap().batch(1).keep(100);
    let mut publishers = tokio::task::JoinSet::new();
    for releases in std::iter::repeat_n(releases, 10) {
        publishers.spawn(async move { releases.publish(&settings()).await });
    }

    assert!(publishers.join_all().await.iter().all(Result::is_ok));

    let parent_stat = cluster.get("/config/releases").unwrap().1;
    assert_eq!(parent_stat.num_children, 10);
    // Ten child changes in all: no release was deleted and written again.
    assert_eq!(parent_stat.cversion, 10);
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_accepts_a_rejected_release_once_it_is_complete() {
    let (_cluster, client, operator) = cluster_and_two_clients().await;
    let releases = ConfigReleases::new(&client, "/config", RawSettings).unwrap();
    let name = releases.publish(&settings()).await.unwrap();
    let setting = format!("/config/releases/{name}/b");
    // The pointer now names an incomplete release, which subscribers reject.
    operator.delete(&setting).await.unwrap();
    let subscriber = releases.follow().unwrap();
    assert_matches!(subscriber.synced().await.unwrap_err().kind(), ErrorKind::NotAValue(_));

    operator.create(&setting, b"b").await.unwrap();
    // The pointer does not change. Allow ample time for the subscriber to notice the repair.
    sleep(MINUTE).await;

    assert_eq!(subscriber.current().unwrap().value(), Some(&settings()));
}

/// Subscribers would reject a release that lacks a setting.
#[tokio::test(start_paused = true)]
async fn a_damaged_release_cannot_be_made_current() {
    let (_cluster, client, operator) = cluster_and_two_clients().await;
    let releases = ConfigReleases::new(&client, "/config", RawSettings).unwrap();
    let old = releases.publish(&settings()).await.unwrap();
    // A second release becomes current, so switching to `old` would be a rollback.
    releases.publish(&settings()).await.unwrap();
    operator.delete(&format!("/config/releases/{old}/b")).await.unwrap();

    assert_eq!(releases.switch_to(&old).await, Err(ErrorKind::Declined.into()));
}

#[tokio::test(start_paused = true)]
async fn publish_retries_in_a_new_session_after_an_expiry() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    // This recipe's root is `/`, so its pointer is `/current`. The pointer names no release yet.
    client.create("/current", b"").await.unwrap();
    let releases = ConfigReleases::new(&client, "/", RawSettings).unwrap();

    cluster.expire_before(OpCode::Multi);
    releases.publish(&settings()).await.unwrap();
}

#[test]
fn a_view_is_stale_while_releases_are_deleted_faster_than_they_are_read() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.other_client, "/config", RawSettings).unwrap().keep(1);
        let first = releases.publish(&settings()).await.unwrap();
        let subscriber = ConfigReleases::new(&env.client, "/config", RawSettings).unwrap().follow().unwrap();
        subscriber.synced().await.unwrap();
        env.limit_replies_per_second(10);

        let mut last = first.clone();
        for _ in 0..100 {
            last = releases.publish(&settings()).await.unwrap();
            releases.prune().await.unwrap();
            env.sleep_ms(20).await;
        }

        let view = subscriber.current().unwrap();
        assert_eq!((view.name(), view.is_stale()), (Some(&*first), true));
        let view = subscriber.caught_up().await.unwrap();
        assert_eq!((view.name(), view.is_stale()), (Some(&*last), false));
    });
}
