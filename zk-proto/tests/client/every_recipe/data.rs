//! Fault injection for updates, counters, config releases and bulk writes: the reported outcome
//! must match the server's state.
//!
//! [`with_each_fault`] and [`with_each_refusal`] rerun a script with a fault at each request of
//! `scene.client`. [`Scene::retry_once`] retries the call that the fault made fail.
//! `ok_or_injected` returns `None` for such a call instead. `scene.other` is a client without
//! faults, and `settle` waits until all retries are over.
//!
//! `with_each_refusal` injects only error replies, lost replies and late writes. `is_in_doubt`
//! tells whether a fault has broken the connection. `can_determine_outcome` tells whether the
//! client must know the outcome of its write, as it must after a single lost reply.

use super::each_request::{with_each_fault, with_each_refusal};
use crate::prelude::*;

impl Scene {
    /// Checks that a write was applied, or that its reply was lost.
    fn expect_applied<T>(&self, outcome: Outcome<T>) {
        let outcome = outcome.map(|_| ());
        let was_reply_lost = outcome == Outcome::Unknown && self.is_in_doubt();
        assert!(outcome == Outcome::Applied(()) || was_reply_lost, "{outcome:?}");
    }

    /// As `expect_applied`, but first waits for a write that a stalled server still holds.
    async fn expect_eventually_applied<T>(&self, outcome: Outcome<T>) {
        if matches!(outcome, Outcome::Unknown) && self.has_stalled() {
            self.settle().await;
        }
        self.expect_applied(outcome);
    }

    /// Checks that a node exists exactly if its create succeeded. An error that leaves the outcome
    /// unknown is allowed only after a lost connection.
    fn expect_created<T>(&self, path: &str, result: Result<T, Error>) {
        if result.as_ref().is_err_and(|error| !error.is_certainly_not_applied()) {
            assert!(self.is_in_doubt());
        } else {
            assert_eq!(self.ok_or_injected(result).is_some(), self.data(path).is_some(), "{path}");
        }
    }
}

pub(crate) fn settings(value: &'static str) -> Settings {
    ["a", "b"].into_iter().map(|key| (key.to_string(), value.into())).collect()
}

#[test]
fn an_update() {
    with_each_refusal(async |scene| {
        for change in [Change::set("first"), Change::set("second"), Change::Delete] {
            let outcome = scene.retry_once(async || update(&scene.client, "/a/b", |_| change.clone()).await).await;
            scene.expect_eventually_applied(outcome).await;
            assert_eq!(scene.data("/a/b").map_or(Change::Delete, Change::Set), change);
        }
        let declined = scene.retry_once(async || update(&scene.client, "/a/b", |_| Change::None).await).await;
        assert_eq!(declined, Outcome::NotApplied(Reason::Declined));
    });
}

#[test]
fn additions_that_share_a_write() {
    with_each_refusal(async |scene| {
        let number = AtomicNumber::new(&scene.client, "/a").unwrap();
        let add = async |delta| scene.retry_once(async || number.add(delta).await).await;

        let (one, two) = zip(add(1), add(2)).await;

        let total = scene.retry_once(async || number.get().await).await;
        for (delta, outcome) in [(1, one), (2, two)] {
            if let Some(counted) = outcome.applied() {
                assert_eq!(counted.after - counted.before, delta);
            }
            // The deltas 1 and 2 are distinct bits, so `total & delta` shows whether this one was
            // added.
            assert!(total & delta != 0 || outcome == Outcome::Unknown, "{total}, {outcome:?}");
            scene.expect_applied(outcome);
        }
        // The additions share one write, so both are applied or neither is.
        assert!(total == 3 || total == 0, "{total}");
    });
}

#[test]
fn a_transaction() {
    with_each_refusal(async |scene| {
        scene.other.create("/from", b"job").await.unwrap();
        let move_job = async |nodes: &mut Transaction| {
            assert_eq!(nodes.read("/missing/too").await?, None);
            let job = nodes.read("/from").await?.expect("it is moved once");
            nodes.write("/to", job)?;
            nodes.delete("/from")
        };
        let outcome = scene.retry_once(async || transact(&scene.client, RetryPolicy::never(), move_job).await).await;
        scene.expect_eventually_applied(outcome).await;

        let read = async |nodes: &mut Transaction| Ok((nodes.read("/from").await?, nodes.read("/to").await?));
        let found = scene.retry_once(async || transact(&scene.client, RetryPolicy::never(), read).await).await;
        assert_eq!(found, Outcome::Applied((None, Some("job".into()))));
    });
}

#[test]
fn writes_of_a_shared_value_and_a_shared_map() {
    with_each_refusal(async |scene| {
        let value = SharedValue::new(&scene.client, "/value", Utf8).unwrap();
        let outcome = scene.retry_once(async || value.set_if_missing(&"first".into()).await).await;
        scene.expect_applied(outcome);
        let map = SharedMap::new(&scene.client, "/map", Utf8).unwrap();
        let outcome = scene.retry_once(async || map.set("a/b", &"first".into()).await).await;
        scene.expect_eventually_applied(outcome).await;
        assert_eq!([scene.data("/value").unwrap(), scene.data("/map/a/b").unwrap()], ["first"; 2]);
        let outcome = scene.retry_once(async || map.remove("a/b").await).await;
        scene.expect_eventually_applied(outcome).await;
        assert_eq!(scene.data("/map/a/b"), None);
    });
}

#[test]
fn unique_writes_of_a_shared_value_and_a_shared_map() {
    with_each_refusal(async |scene| {
        let value = SharedValue::new(&scene.client, "/value", Utf8).unwrap().unique_writes();
        let map = SharedMap::new(&scene.client, "/map", Utf8).unwrap().unique_writes();
        for text in ["first", "second"].map(String::from) {
            scene.settle().await;
            let set = scene.retry_once(async || value.compare_and_set(&value.current(), &text).await).await;
            assert!(set.applied().is_some() || !scene.can_determine_outcome());
            let set = scene.retry_once(async || map.compare_and_set(&map.current(), "a", &text).await).await;
            assert!(set.applied().is_some() || !scene.can_determine_outcome());
        }
    });
}

/// Publishes two releases of two settings each. A `batch` of 1 needs several transactions for each.
async fn releases(scene: Scene, batch: usize) {
    let ours = ConfigReleases::new(&scene.client, "/a", RawSettings).unwrap().batch(batch).keep(1);
    let theirs = ConfigReleases::new(&scene.other, "/a", RawSettings).unwrap().follow().unwrap();
    for value in ["first", "second"] {
        let outcome = scene.retry_once(async || ours.publish(&settings(value)).await).await;
        if outcome == Outcome::Unknown {
            assert!(!scene.can_determine_outcome());
            ours.prune().await.unwrap();
        }
        scene.expect_applied(outcome);
        scene.settle().await;
        assert_eq!(theirs.current().value(), Some(&settings(value)));
        assert_eq!(scene.children("/a/releases").len(), 1, "neither an old release nor a draft is left");
    }
    let names = scene.retry_once(async || ours.list().await).await;
    let outcome = scene.retry_once(async || ours.switch_to(&names[0]).await).await;
    scene.expect_applied(outcome);
}

#[test]
fn small_releases() {
    with_each_refusal(|scene| releases(scene, 10));
}

#[test]
fn releases_of_several_transactions() {
    with_each_refusal(|scene| releases(scene, 1));
}

#[test]
fn bulk_writes() {
    with_each_fault(async |scene| {
        let paths = ["/a", "/b", "/c"];
        let mut writes = BulkWrites::new(&scene.client, paths.map(|path| Op::create(path, b"")));
        for path in paths {
            scene.expect_created(path, writes.next().await.unwrap().result);
        }
    });
}

#[test]
fn batched_writes() {
    with_each_fault(async |scene| {
        let batcher = WriteBatcher::new(&scene.client);
        let write = async |path: &str| scene.expect_created(path, batcher.write(Op::create(path, b"")).await);
        let fail = async { assert!(batcher.write(Op::delete("/missing", None)).await.is_err()) };
        zip(zip(write("/a"), write("/b")), zip(fail, write("/c"))).await;
        write("/d").await;
    });
}
