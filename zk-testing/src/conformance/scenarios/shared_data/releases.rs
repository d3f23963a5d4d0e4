//! Conformance scenarios for [`ConfigReleases`], which publishes a set of settings atomically, as a
//! *release*.
//!
//! Each release is a node below `releases`, with a child for each setting. The node `current`, the
//! *pointer*, names the release that subscribers see. While a release is incomplete, its publisher
//! keeps an ephemeral marker below `writing`.

use bytes::Bytes;
use zk_proto::{
    client::{Client, ErrorKind},
    code::CreateMode,
    recipes::{ConfigReleases, FollowedRelease, RawSettings, ReleaseCodec, ReleaseView, Settings},
};

use crate::conformance::{
    TestContext, assert_not_applied, losing_replies, wait_for_snapshot, wait_until, with_timeout,
};

async fn wait_for_release<T: Send + Sync + 'static>(
    subscriber: &FollowedRelease<T>,
    is_met: impl FnMut(&ReleaseView<T>) -> bool,
) -> ReleaseView<T> {
    // Only `current` has the last good value if the data is rejected.
    _ = with_timeout(subscriber.synced()).await;
    let loaded = subscriber.current().unwrap();
    wait_for_snapshot(loaded, async |view| subscriber.changed(view).await.unwrap(), is_met).await
}

fn raw_releases(client: &Client, path: &str) -> ConfigReleases<RawSettings> {
    ConfigReleases::new(client, path, RawSettings).unwrap()
}

/// Returns `count` settings, named `db/0`, `db/1` and so on, which all have the value `data`.
fn settings(count: usize, data: &str) -> Settings {
    (0..count).map(|index| (format!("db/{index}"), Bytes::copy_from_slice(data.as_bytes()))).collect()
}

async fn publish<C: ReleaseCodec>(releases: &ConfigReleases<C>, value: &C::Value) -> String {
    with_timeout(releases.publish(value)).await.unwrap()
}

async fn child_count(client: &Client, path: &str) -> usize {
    client.exists(path).await.unwrap().map_or(0, |stat| usize::try_from(stat.num_children).unwrap())
}

pub async fn all_followers_see_a_release_as_a_whole(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let publisher = raw_releases(&one, "/config");
    let subscriber = raw_releases(&two, "/config").follow().unwrap();
    assert!(with_timeout(subscriber.synced()).await.unwrap().value().is_none());

    // None of these keys is a valid node name, so the recipe must escape them.
    let unusual_keys =
        Settings::from([("a/b".into(), "1".into()), ("..".into(), "2".into()), (String::new(), Bytes::new())]);
    let first = publish(&publisher, &unusual_keys).await;
    let view = wait_for_release(&subscriber, |view| view.name() == Some(&first)).await;
    assert_eq!(view.value(), Some(&unusual_keys));

    let second = publish(&publisher, &settings(3, "x")).await;
    let view = wait_for_release(&subscriber, |view| view.name() == Some(&second)).await;
    assert_eq!(view.value(), Some(&settings(3, "x")));
    assert!(first < second, "a later release must have a higher name");
    let empty = publish(&publisher, &Settings::new()).await;
    let view = wait_for_release(&subscriber, |view| view.name() == Some(&empty)).await;
    assert_eq!(view.value(), Some(&Settings::new()));
    assert_eq!(with_timeout(publisher.list()).await.unwrap(), [first, second, empty]);
}

pub async fn a_large_release_becomes_current_when_it_is_complete(context: TestContext) {
    let client = context.client().await;
    let releases = raw_releases(&client, "/config");
    let subscriber = releases.follow().unwrap();
    publish(&releases, &settings(1, "small")).await;
    wait_for_release(&subscriber, |view| view.value().is_some()).await;

    // More nodes and more bytes than fit in one transaction.
    let mut large = settings(300, "large");
    large.extend([("one".into(), vec![1; 700_000].into()), ("two".into(), vec![2; 700_000].into())]);
    publish(&releases, &large).await;
    // The very first view that differs from the small release must have all of the large one.
    let view = wait_for_release(&subscriber, |view| view.value() != Some(&settings(1, "small"))).await;
    assert!(view.value() == Some(&large), "the release is complete");
    assert_eq!(child_count(&client, "/config/writing").await, 0);
}

pub async fn switching_makes_an_earlier_release_current_again(context: TestContext) {
    let client = context.client().await;
    let releases = raw_releases(&client, "/config");
    let subscriber = releases.follow().unwrap();
    let old = publish(&releases, &settings(2, "old")).await;
    let new = publish(&releases, &settings(2, "new")).await;
    let view = wait_for_release(&subscriber, |view| view.name() == Some(&new)).await;

    // `switch_after` requires that the pointer is unchanged since `view`, so it succeeds only once.
    with_timeout(releases.switch_after(&view, &old)).await.unwrap();
    let back = wait_for_release(&subscriber, |view| view.name() == Some(&old)).await;
    assert_eq!(back.value(), Some(&settings(2, "old")));
    assert_not_applied(with_timeout(releases.switch_after(&view, &new)).await, ErrorKind::Declined);
    with_timeout(releases.switch_to(&new)).await.unwrap();
    wait_for_release(&subscriber, |view| view.name() == Some(&new)).await;

    // A malformed name, and a well-formed one (number and unique id) that was never published.
    for missing in ["nothing", "0000000099-0123456789abcdef0123456789abcdef"] {
        assert_not_applied(with_timeout(releases.switch_to(missing)).await, ErrorKind::Declined);
    }
}

pub async fn old_releases_are_deleted_but_not_the_current_one(context: TestContext) {
    let client = context.client().await;
    let releases = raw_releases(&client, "/config").keep(100);
    let mut names = Vec::new();
    for number in 0..5 {
        names.push(publish(&releases, &settings(2, &number.to_string())).await);
    }
    client.create("/config/releases/notes", b"somebody else's").await.unwrap();
    with_timeout(releases.switch_to(&names[0])).await.unwrap();

    // Keeps the two newest releases, the current one, and `notes`, which is not a release. `prune`
    // returns how many it has deleted: here `names[1]` and `names[2]`.
    assert_eq!(with_timeout(releases.clone().keep(2).prune()).await.unwrap(), 2);
    assert_eq!(with_timeout(releases.list()).await.unwrap(), [&*names[0], &*names[3], &*names[4]]);
    assert_eq!(child_count(&client, "/config/releases").await, 4);

    // Publishing prunes too, but in the background, so the test polls for the result.
    let last = publish(&releases.clone().keep(1), &settings(1, "last")).await;
    with_timeout(async {
        while releases.list().await.unwrap() != [last.clone()] {
            client.sleep(std::time::Duration::from_millis(5)).await.unwrap();
        }
    })
    .await;
}

pub async fn an_incomplete_release_is_not_deleted_while_its_writer_is_connected(context: TestContext) {
    let client = context.client().await;
    let writer = context.client().await;
    let releases = raw_releases(&client, "/config");
    publish(&releases, &settings(1, "a")).await;
    // Imitates a publisher that has written half of a release. The data of a release's node is its
    // state, which is `writing` until it is complete.
    let name = "0000000002-0123456789abcdef0123456789abcdef";
    let release = format!("/config/releases/{name}");
    let marker = format!("/config/writing/{name}");
    writer.create("/config/writing", b"").await.unwrap();
    writer.create(&marker, b"").mode(CreateMode::Ephemeral).await.unwrap();
    writer.create(&release, b"writing").await.unwrap();
    writer.create(&format!("{release}/half"), b"1").await.unwrap();

    assert_eq!(with_timeout(releases.prune()).await.unwrap(), 0);
    assert_not_applied(with_timeout(releases.switch_to(name)).await, ErrorKind::Declined);
    assert!(client.exists(&release).await.unwrap().is_some());

    // Closing the session deletes the ephemeral marker, so the release now counts as abandoned.
    with_timeout(writer.close()).await.unwrap();
    assert_eq!(with_timeout(releases.prune()).await.unwrap(), 1);
    assert!(client.exists(&release).await.unwrap().is_none());
}

/// If the pointer names no intact release, a subscriber reports that in `rejected`, and keeps its
/// last good settings. The next valid release clears the error.
pub async fn a_pointer_to_a_missing_release_is_rejected_and_the_last_one_stays(context: TestContext) {
    let client = context.client().await;
    let releases = raw_releases(&client, "/config");
    let subscriber = releases.follow().unwrap();
    let name = publish(&releases, &settings(3, "a")).await;
    let whole = wait_for_release(&subscriber, |view| view.value().is_some()).await;

    // `set_by` is the zxid of the pointer's last write. When it changes, the subscriber has seen
    // the new bad value.
    let mut view = whole.clone();
    for bad in ["", "nonsense", "0000000099-0123456789abcdef0123456789abcdef"] {
        client.set_data("/config/current", bad).await.unwrap();
        view = wait_for_release(&subscriber, |now| now.rejected().is_some() && now.set_by() != view.set_by()).await;
        assert_eq!(view.name(), Some(&*name), "{bad}");
        assert_eq!(view.value(), Some(&settings(3, "a")), "{bad}");
    }
    // An operator deletes the setting `db/1` by hand, and points `current` at the damaged release.
    // The trailing newline, as from `echo`, is ignored. The subscriber notices the damage because
    // the release's node records the number of settings and their checksum.
    client.delete(&format!("/config/releases/{name}/db%2F1")).await.unwrap();
    client.set_data("/config/current", format!("{name}\n")).await.unwrap();
    let damaged = wait_for_release(&subscriber, |now| now.rejected().is_some() && now.set_by() != view.set_by()).await;
    assert_eq!(damaged.value(), Some(&settings(3, "a")));

    publish(&releases, &settings(1, "b")).await;
    let view = wait_for_release(&subscriber, |view| view.rejected().is_none()).await;
    assert_eq!(view.value(), Some(&settings(1, "b")));
}

/// Clones of a subscriber share its watch, which must last until the last clone is dropped.
pub async fn a_dropped_follower_keeps_no_watch(context: TestContext) {
    let client = context.client().await;
    let session = client.session().unwrap();
    let releases = raw_releases(&client, "/config");
    let subscriber = releases.follow().unwrap();
    with_timeout(subscriber.synced()).await.unwrap();
    let clone = subscriber.clone();
    drop(subscriber);
    publish(&releases, &settings(1, "a")).await;
    wait_for_release(&clone, |view| view.value().is_some()).await;

    drop(clone);
    wait_until(|| context.watched_paths(session).is_empty()).await;
}

pub async fn whichever_reply_is_lost_a_release_is_published_once(context: TestContext) {
    losing_replies(&context, async |client, path, _| {
        // `batch(2)` puts two settings in each transaction, so the large release takes several.
        let releases = raw_releases(&client, &path).batch(2);
        let subscriber = releases.follow().unwrap();
        let small = publish(&releases, &settings(1, "small")).await;
        let large = publish(&releases, &settings(5, "large")).await;
        let view = wait_for_release(&subscriber, |view| view.name() == Some(&large)).await;
        assert_eq!(view.value(), Some(&settings(5, "large")));
        with_timeout(releases.switch_to(&small)).await.unwrap();
        let view = wait_for_release(&subscriber, |view| view.name() == Some(&small)).await;
        assert_eq!(view.value(), Some(&settings(1, "small")));

        // No release was published twice or left incomplete.
        assert_eq!(with_timeout(releases.list()).await.unwrap(), [small.clone(), large]);
        assert_eq!(
            with_timeout(releases.clone().keep(1).prune()).await.unwrap(),
            0,
            "the newest and the current one stay"
        );
        assert_eq!(child_count(&client, &format!("{path}/releases")).await, 2);
    })
    .await;
}
