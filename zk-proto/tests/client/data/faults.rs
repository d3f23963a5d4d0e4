//! Fault injection for updates, counters, config releases and bulk writes: the reported outcome
//! must match the server's state.
//!
//! For example, the server applies an update, but the reply is lost. The call may succeed or fail
//! with `Lost`, but must never claim that the update was not applied.
//!
//! `with_each_refusal_or_write_fault` loses no write in transit, so tests expect the write on the
//! server even after `Lost`.

use crate::{
    prelude::*,
    support::{
        fault_injection::{with_each_fault, with_each_refusal_or_write_fault},
        recipes::settings,
    },
};

impl TestEnv {
    /// Makes a write, and retries it after an injected refusal. Returns `None` if it fails with
    /// `Lost`, which is allowed only after a lost connection.
    async fn write_unless_lost<T>(&self, mut write: impl AsyncFnMut() -> Result<T, Error>) -> Option<T> {
        self.retry_once(async || match write().await {
            Err(error) if *error.kind() == ErrorKind::Lost && self.has_lost_connection() => Ok(None),
            result => result.map(Some),
        })
        .await
    }

    /// As `write_unless_lost`, but also waits until a stalled server has applied a late write. The
    /// caller can then check the server's data.
    async fn write_and_settle<T>(&self, write: impl AsyncFnMut() -> Result<T, Error>) -> Option<T> {
        let written = self.write_unless_lost(write).await;
        if written.is_none() && self.has_late_write() {
            self.wait_for_retries().await;
        }
        written
    }

    /// Checks that a node exists exactly if its create succeeded. An error that leaves the outcome
    /// unknown is allowed only after a lost connection.
    fn expect_result_matches_node<T>(&self, path: &str, result: Result<T, Error>) {
        if result.as_ref().is_err_and(|error| !error.is_certainly_not_applied()) {
            assert!(self.has_lost_connection());
        } else {
            let has_succeeded = self.ok_unless_injected(result).is_some();
            assert_eq!(has_succeeded, self.data(path).is_some(), "{path}");
        }
    }
}

#[test]
fn an_update_creates_sets_and_deletes_a_node() {
    with_each_refusal_or_write_fault(async |env| {
        for change in [Change::set("first"), Change::set("second"), Change::Delete] {
            env.write_and_settle(async || update(&env.client, "/a/b", |_| change.clone()).await).await;
            let change_on_server = match env.data("/a/b") {
                Some(data) => Change::Set(data),
                None => Change::Delete,
            };
            assert_eq!(change_on_server, change);
        }
        let decline = async || match update(&env.client, "/a/b", |_| Change::None).await {
            Err(error) if *error.kind() == ErrorKind::Declined => Ok(()),
            result => Err(result.unwrap_err()),
        };
        env.retry_once(decline).await;
    });
}

#[test]
fn combined_additions_are_applied_together_or_not_at_all() {
    with_each_refusal_or_write_fault(async |env| {
        let number = AtomicNumber::new(&env.client, "/a").unwrap();
        let add = async |delta| env.write_unless_lost(async || number.add(delta).await).await;

        // A client combines concurrent additions to one number into a single write.
        let (one, two) = zip(add(1), add(2)).await;

        let total = env.retry_once(async || number.get().await).await;
        for (delta, added) in [(1, one), (2, two)] {
            if let Some(counted) = added {
                assert_eq!(counted.after - counted.before, delta);
            }
            // The deltas 1 and 2 are distinct bits, so `total & delta` shows whether this one was
            // added.
            let is_in_total = total & delta != 0;
            assert!(is_in_total || added.is_none(), "{total}, {added:?}");
        }
        // The additions share one write, so both are applied or neither is. This test does not wait
        // for a late write, so `get` may have read the total before it.
        assert!(total == 3 || total == 0, "{total}");
    });
}

#[test]
fn a_transaction_moves_data_exactly_once() {
    with_each_refusal_or_write_fault(async |env| {
        env.other_client.create("/from", b"job").await.unwrap();
        let move_job = async |nodes: &mut Transaction| {
            // Reading a missing node makes the commit verify that it is still missing. Here, its
            // parent is missing too.
            assert_eq!(nodes.read("/missing/too").await?, None);
            let job = nodes.read("/from").await?.expect("the job must not have been moved yet");
            nodes.write("/to", job)?;
            nodes.delete("/from")
        };
        // No other client writes meanwhile, so there is no conflict for a policy to retry.
        env.write_and_settle(async || transact(&env.client, RetryPolicy::never(), move_job).await).await;

        let read =
            async |nodes: &mut Transaction| Ok::<_, Error>((nodes.read("/from").await?, nodes.read("/to").await?));
        let found = env.retry_once(async || transact(&env.client, RetryPolicy::never(), read).await).await;
        assert_eq!(found, (None, Some("job".into())));
    });
}

#[test]
fn shared_value_and_map_writes_reach_the_server() {
    with_each_refusal_or_write_fault(async |env| {
        let value = SharedValue::new(&env.client, "/value", Utf8).unwrap();
        let created = env.write_unless_lost(async || value.set_if_missing(&"first".into()).await).await;
        // No need to wait for a late write: `set_if_missing` retries while the node is missing.
        assert_ne!(created, Some(false));
        let map = SharedMap::new(&env.client, "/map", Utf8).unwrap();
        env.write_and_settle(async || map.set("a/b", &"first".into()).await).await;
        assert_eq!([env.data("/value").unwrap(), env.data("/map/a/b").unwrap()], ["first"; 2]);
        assert_ne!(env.write_and_settle(async || map.remove("a/b").await).await, Some(false));
        assert_eq!(env.data("/map/a/b"), None);
    });
}

#[test]
fn unique_writes_are_confirmed_after_a_lost_reply() {
    with_each_refusal_or_write_fault(async |env| {
        let value = SharedValue::new(&env.client, "/value", Utf8).unwrap().unique_writes();
        let map = SharedMap::new(&env.client, "/map", Utf8).unwrap().unique_writes();
        for text in ["first", "second"].map(String::from) {
            // Let each cache catch up, because `compare_and_set` needs an up-to-date view.
            env.wait_for_retries().await;
            let set =
                env.write_unless_lost(async || value.compare_and_set(&value.current().unwrap(), &text).await).await;
            assert!(set.is_some() || !env.can_determine_outcome());
            env.wait_for_retries().await;
            let set =
                env.write_unless_lost(async || map.compare_and_set(&map.current().unwrap(), "a", &text).await).await;
            assert!(set.is_some() || !env.can_determine_outcome());
        }
    });
}

/// With a `batch` of 1, writing a release takes several transactions.
async fn publish_two_releases(env: TestEnv, batch: usize) {
    let ours = ConfigReleases::new(&env.client, "/a", RawSettings).unwrap().batch(batch).keep(1);
    let theirs = ConfigReleases::new(&env.other_client, "/a", RawSettings).unwrap().follow().unwrap();
    for value in ["first", "second"] {
        if env.write_unless_lost(async || ours.publish(&settings(value)).await).await.is_none() {
            assert!(!env.can_determine_outcome());
            // The check below needs the old release to be gone. After `Lost`, `publish` may not
            // have pruned it.
            ours.prune().await.unwrap();
        }
        env.wait_for_retries().await;
        assert_eq!(theirs.current().unwrap().value(), Some(&settings(value)));
        assert_eq!(env.children("/a/releases").len(), 1, "an old or partly written release is left");
    }
    // Expose `list` and `switch_to` to faults too. The only release left is the current one.
    let names = env.retry_once(async || ours.list().await).await;
    env.write_unless_lost(async || ours.switch_to(&names[0]).await).await;
}

#[test]
fn a_small_release_replaces_the_previous_one() {
    with_each_refusal_or_write_fault(|env| publish_two_releases(env, 10));
}

#[test]
fn a_multi_transaction_release_replaces_the_previous_one() {
    with_each_refusal_or_write_fault(|env| publish_two_releases(env, 1));
}

#[test]
fn bulk_writes() {
    with_each_fault(async |env| {
        let paths = ["/a", "/b", "/c"];
        let mut writes = BulkWrites::new(&env.client, paths.map(|path| Op::create(path, b"")));
        for path in paths {
            env.expect_result_matches_node(path, writes.next().await.unwrap().result);
        }
    });
}

#[test]
fn batched_writes() {
    with_each_fault(async |env| {
        let batcher = WriteBatcher::new(&env.client);
        let write = async |path: &str| env.expect_result_matches_node(path, batcher.write(Op::create(path, b"")).await);
        // A write that fails must not affect the others in its batch.
        let fail = async { assert!(batcher.write(Op::delete("/missing", None)).await.is_err()) };
        zip(zip(write("/a"), write("/b")), zip(fail, write("/c"))).await;
        write("/d").await;
    });
}
