//! Scripts for updates, numbers, releases and trees: what a call reports is what the server has.

use super::each_request::{each_fault, each_refusal};
use crate::prelude::*;

impl Scene {
    /// Checks that a write was applied, or that its reply was lost.
    fn expect_applied<T>(&self, outcome: Outcome<T>) {
        let outcome = outcome.map(|_| ());
        assert!(outcome == Outcome::Applied(()) || outcome == Outcome::Unknown && self.is_in_doubt(), "{outcome:?}");
    }

    /// As `expect_applied`, and lets a write land that a stalled server has made unknown.
    async fn expect_landed<T>(&self, outcome: Outcome<T>) {
        if matches!(outcome, Outcome::Unknown) && self.has_stalled() {
            self.settle().await;
        }
        self.expect_applied(outcome);
    }

    /// Checks that a node exists if and only if its create has succeeded, unless that is in doubt.
    fn expect_created<T>(&self, path: &str, result: Result<T, Error>) {
        if result.as_ref().is_err_and(|error| !error.is_certainly_not_applied()) {
            assert!(self.is_in_doubt());
        } else {
            assert_eq!(self.tolerate(result).is_some(), self.data(path).is_some(), "{path}");
        }
    }
}

pub(crate) fn settings(value: &'static str) -> Settings {
    ["a", "b"].into_iter().map(|key| (key.to_string(), value.into())).collect()
}

#[test]
fn an_update() {
    each_refusal(async |scene| {
        for change in [Change::set("first"), Change::set("second"), Change::Delete] {
            scene
                .expect_landed(scene.call(async || update(&scene.client, "/a/b", |_| change.clone()).await).await)
                .await;
            assert_eq!(scene.data("/a/b").map_or(Change::Delete, Change::Set), change);
        }
        let declined = scene.call(async || update(&scene.client, "/a/b", |_| Change::None).await).await;
        assert_eq!(declined, Outcome::NotApplied(Reason::Declined));
    });
}

#[test]
fn additions_that_share_a_write() {
    each_refusal(async |scene| {
        let number = AtomicNumber::new(&scene.client, "/a").unwrap();
        let add = async |delta| scene.call(async || number.add(delta).await).await;

        let (one, two) = zip(add(1), add(2)).await;

        let total = scene.call(async || number.get().await).await;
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
    each_refusal(async |scene| {
        scene.other.create("/from", b"job").await.unwrap();
        let move_job = async |nodes: &mut Transaction| {
            assert_eq!(nodes.read("/missing/too").await?, None);
            let job = nodes.read("/from").await?.expect("it is moved once");
            nodes.write("/to", job)?;
            nodes.delete("/from")
        };
        scene
            .expect_landed(scene.call(async || transact(&scene.client, RetryPolicy::never(), move_job).await).await)
            .await;

        let read = async |nodes: &mut Transaction| Ok((nodes.read("/from").await?, nodes.read("/to").await?));
        let found = scene.call(async || transact(&scene.client, RetryPolicy::never(), read).await).await;
        assert_eq!(found, Outcome::Applied((None, Some("job".into()))));
    });
}

#[test]
fn writes_of_a_shared_value_and_a_shared_map() {
    each_refusal(async |scene| {
        let value = SharedValue::new(&scene.client, "/value", Utf8).unwrap();
        scene.expect_applied(scene.call(async || value.set_if_missing(&"first".into()).await).await);
        let map = SharedMap::new(&scene.client, "/map", Utf8).unwrap();
        scene.expect_landed(scene.call(async || map.set("a/b", &"first".into()).await).await).await;
        assert_eq!([scene.data("/value").unwrap(), scene.data("/map/a/b").unwrap()], ["first"; 2]);
        scene.expect_landed(scene.call(async || map.remove("a/b").await).await).await;
        assert_eq!(scene.data("/map/a/b"), None);
    });
}

#[test]
fn unique_writes_of_a_shared_value_and_a_shared_map() {
    each_refusal(async |scene| {
        let value = SharedValue::new(&scene.client, "/value", Utf8).unwrap().unique_writes();
        let map = SharedMap::new(&scene.client, "/map", Utf8).unwrap().unique_writes();
        for text in ["first", "second"].map(String::from) {
            scene.settle().await;
            let set = scene.call(async || value.compare_and_set(&value.current(), &text).await).await;
            assert!(set.applied().is_some() || !scene.can_find_out());
            let set = scene.call(async || map.compare_and_set(&map.current(), "a", &text).await).await;
            assert!(set.applied().is_some() || !scene.can_find_out());
        }
    });
}

async fn releases(scene: Scene, batch: usize) {
    let ours = ConfigReleases::new(&scene.client, "/a", RawSettings).unwrap().batch(batch).keep(1);
    let theirs = ConfigReleases::new(&scene.other, "/a", RawSettings).unwrap().follow().unwrap();
    for value in ["first", "second"] {
        let outcome = scene.call(async || ours.publish(&settings(value)).await).await;
        if outcome == Outcome::Unknown {
            assert!(!scene.can_find_out());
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
    each_refusal(|scene| releases(scene, 10));
}

#[test]
fn releases_of_several_transactions() {
    each_refusal(|scene| releases(scene, 1));
}

#[test]
fn bulk_writes() {
    each_fault(async |scene| {
        let paths = ["/a", "/b", "/c"];
        let mut writes = BulkWrites::new(&scene.client, paths.map(|path| Op::create(path, b"")));
        for path in paths {
            scene.expect_created(path, writes.next().await.unwrap().result);
        }
    });
}

#[test]
fn batched_writes() {
    each_fault(async |scene| {
        let batcher = WriteBatcher::new(&scene.client);
        let write = async |path: &str| scene.expect_created(path, batcher.write(Op::create(path, b"")).await);
        let fail = async { assert!(batcher.write(Op::delete("/missing", None)).await.is_err()) };
        zip(zip(write("/a"), write("/b")), zip(fail, write("/c"))).await;
        write("/d").await;
    });
}
