//! Updates, numbers, releases and trees: what a call reports is what the server has.

use std::num::NonZeroU32;

use smol::future::zip;
use zk_proto::{
    recipes::{
        AtomicNumber, BulkWrites, Change, ConfigReleases, Effect, IdAllocator, Outcome, RawSettings, Reason,
        RetryPolicy, Settings, SharedMap, SharedValue, Transaction, TreeWalk, Utf8, WriteBatcher, delete_recursive,
        ensure_path, transact, update,
    },
    request::Op,
};

use super::{each_request::refuse_each_request, world::Scene};

impl Scene {
    /// Checks that a write was applied, or that its reply was lost.
    fn expect_applied<T>(&self, outcome: Outcome<T>) {
        let outcome = outcome.map(|_| ());
        assert!(
            outcome == Outcome::Applied(()) || outcome == Outcome::Unknown && self.has_lost_a_reply(),
            "{outcome:?}"
        );
    }
}

pub(crate) fn settings(value: &'static str) -> Settings {
    ["a", "b"].into_iter().map(|key| (key.to_string(), value.into())).collect()
}

#[test]
fn an_update() {
    refuse_each_request(async |scene| {
        for change in [Change::set("first"), Change::set("second"), Change::Delete] {
            scene.expect_applied(scene.call(async || update(&scene.client, "/a/b", |_| change.clone()).await).await);
            assert_eq!(scene.data("/a/b").map_or(Change::Delete, Change::Set), change);
        }
        let declined = scene.call(async || update(&scene.client, "/a/b", |_| Change::None).await).await;
        assert_eq!(declined, Outcome::NotApplied(Reason::Declined));
    });
}

#[test]
fn a_number_that_counts_exactly_once() {
    refuse_each_request(async |scene| {
        let number = AtomicNumber::new(&scene.client, "/a").unwrap().effect(Effect::ExactlyOnce);
        let theirs = AtomicNumber::new(&scene.other, "/a").unwrap();
        for count in 1..=2 {
            let outcome = scene.call(async || number.add(1).await).await;
            if outcome == Outcome::Unknown && theirs.get().await == Ok(count - 1) {
                assert!(number.add(1).await.unwrap().applied().is_some());
            }
            scene.expect_applied(outcome);
        }
        assert_eq!(scene.call(async || number.get().await).await, 2);
        let mut ids = IdAllocator::new(number, NonZeroU32::MIN);
        assert!(scene.call(async || ids.take().await).await >= 2);
    });
}

#[test]
fn additions_that_share_a_write() {
    refuse_each_request(async |scene| {
        let number = AtomicNumber::new(&scene.client, "/a").unwrap();
        let add = async |delta| scene.call(async || number.add(delta).await).await;

        let (one, two) = zip(add(1), add(2)).await;

        let total = AtomicNumber::new(&scene.other, "/a").unwrap().get().await.unwrap();
        for (delta, outcome) in [(1, one), (2, two)] {
            assert!(outcome.applied().is_none_or(|counted| counted.after - counted.before == delta));
            assert!(total & delta != 0 || outcome == Outcome::Unknown, "{total}, {outcome:?}");
            scene.expect_applied(outcome);
        }
        assert!(total == 3 || total == 0, "{total}");
    });
}

#[test]
fn a_transaction() {
    refuse_each_request(async |scene| {
        scene.other.create("/from", b"job").await.unwrap();
        let move_job = async |nodes: &mut Transaction| {
            assert_eq!(nodes.read("/missing/too").await?, None);
            let job = nodes.read("/from").await?.expect("it is moved once");
            nodes.write("/to", job)?;
            nodes.delete("/from")
        };
        scene.expect_applied(scene.call(async || transact(&scene.client, RetryPolicy::never(), move_job).await).await);

        let read = async |nodes: &mut Transaction| Ok((nodes.read("/from").await?, nodes.read("/to").await?));
        let found = scene.call(async || transact(&scene.client, RetryPolicy::never(), read).await).await;
        assert_eq!(found, Outcome::Applied((None, Some("job".into()))));
    });
}

#[test]
fn writes_of_a_shared_value_and_a_shared_map() {
    refuse_each_request(async |scene| {
        let value = SharedValue::new(&scene.client, "/value", Utf8).unwrap();
        scene.expect_applied(scene.call(async || value.set_if_missing(&"first".into()).await).await);
        let map = SharedMap::new(&scene.client, "/map", Utf8).unwrap();
        scene.expect_applied(scene.call(async || map.set("a/b", &"first".into()).await).await);
        assert_eq!([scene.data("/value").unwrap(), scene.data("/map/a/b").unwrap()], ["first"; 2]);
        scene.expect_applied(scene.call(async || map.remove("a/b").await).await);
        assert_eq!(scene.data("/map/a/b"), None);
    });
}

async fn releases(scene: Scene, batch: usize) {
    let ours = ConfigReleases::new(&scene.client, "/a", RawSettings).unwrap().batch(batch).keep(1);
    let theirs = ConfigReleases::new(&scene.other, "/a", RawSettings).unwrap().follow().unwrap();
    for value in ["first", "second"] {
        let outcome = scene.call(async || ours.publish(&settings(value)).await).await;
        if outcome == Outcome::Unknown {
            ours.prune().await.unwrap();
        }
        scene.expect_applied(outcome);
        scene.settle().await;
        assert_eq!(theirs.current().value(), Some(&settings(value)));
        assert_eq!(scene.children("/a/releases").len(), 1, "neither an old release nor a draft is left");
    }
    let names = scene.call(async || ours.list().await).await;
    scene.expect_applied(scene.call(async || ours.switch_to(&names[0]).await).await);
}

#[test]
fn small_releases() {
    refuse_each_request(|scene| releases(scene, 10));
}

#[test]
fn releases_of_several_transactions() {
    refuse_each_request(|scene| releases(scene, 1));
}

#[test]
fn a_tree_that_is_created_walked_and_deleted() {
    refuse_each_request(async |scene| {
        scene.call(async || ensure_path(&scene.client, "/a/b", None).await).await;
        let walk = async || {
            let (mut walk, mut paths) = (TreeWalk::new(&scene.client, "/a")?, Vec::new());
            while let Some(walked) = walk.next().await {
                let walked = walked?;
                walked.node?;
                paths.push(walked.path);
            }
            Ok::<_, zk_proto::client::Error>(paths)
        };
        assert_eq!(scene.call(walk).await, ["/a", "/a/b"]);
        scene.call(async || delete_recursive(&scene.client, "/a").await).await;
        assert_eq!(scene.data("/a"), None);
    });
}

#[test]
fn bulk_writes() {
    refuse_each_request(async |scene| {
        let paths = ["/a", "/b", "/c"];
        let mut writes = BulkWrites::new(&scene.client, paths.map(|path| Op::create(path, b"")));
        for path in paths {
            let result = writes.next().await.unwrap().result;
            if result.as_ref().is_err_and(|error| !error.is_certainly_not_applied()) {
                assert!(scene.has_lost_a_reply());
            } else {
                assert_eq!(scene.unless_refused(result).is_some(), scene.data(path).is_some(), "{path}");
            }
        }
    });
}

#[test]
fn batched_writes() {
    refuse_each_request(async |scene| {
        let batcher = WriteBatcher::new(&scene.client);
        let write = async |path: &str| {
            let result = batcher.write(Op::create(path, b"")).await;
            if result.as_ref().is_err_and(|error| !error.is_certainly_not_applied()) {
                assert!(scene.has_lost_a_reply());
            } else {
                assert_eq!(scene.unless_refused(result).is_some(), scene.data(path).is_some(), "{path}");
            }
        };
        let fail = async { assert!(batcher.write(Op::delete("/missing", None)).await.is_err()) };
        zip(zip(write("/a"), write("/b")), zip(fail, write("/c"))).await;
        write("/d").await;
    });
}
