//! The recipes under `explore`: one client meets the faults, and a rival does not.

use std::{
    cell::RefCell,
    time::{Duration, UNIX_EPOCH},
};

use tokio::time::Instant;
use zk_testing::tokio::{Cluster, explore};
use zk_tokio::{
    Client,
    recipes::{self, Outcome::*, *},
};

use crate::explore::support::{Outcome, count, explore_some, pass, prepare, retry, text};

/// Runs `work` on two clients at once, and `check` with their results when the faults have healed.
fn contest<T>(work: impl AsyncFn(&Client) -> Outcome<T>, check: impl Fn(&Cluster, [T; 2])) {
    explore_some(12, async |cluster: Cluster| {
        let (rival, client) = (prepare(&cluster, &[("/a", "")]).await?, cluster.connect().await?);
        let results = tokio::try_join!(work(&client), work(&rival))?;
        pass(120).await;
        check(&cluster, results.into());
        Ok(())
    });
}

/// Checks that holders do not work at the same time, and leave no node behind.
macro_rules! exclude {
    (|$client:ident| $acquire:expr) => {{
        let steps = RefCell::new(Vec::new());
        let work = async |$client: &Client| {
            let held = $acquire;
            let holder = $client.session();
            for _ in 0..8 {
                if held.valid_until().and_then(|end| $client.to_clock(end)).is_some_and(|end| Instant::now() < end) {
                    steps.borrow_mut().push(holder);
                }
                pass(2).await;
            }
            Ok(())
        };
        contest(work, |cluster, _| {
            let mut holders = steps.take();
            holders.dedup();
            assert!(holders.len() <= 2, "{holders:?}");
            assert!(cluster.sessions().iter().all(|session| session.ephemerals.is_empty()));
        });
    }};
}

#[test]
fn holders_exclude_each_other() {
    exclude!(|client| retry(async || Lock::new(client, "/a")?.acquire().await).await?);
    exclude!(|client| retry(async || MultiLock::new(client, ["/a/1", "/a/2"])?.acquire().await).await?);
    exclude!(|client| Semaphore::new(client, "/a", 1)?.acquire().await?);
    exclude!(|client| {
        let candidate = LeaderLatch::new(client, "/a")?.campaign();
        candidate.gained().await?;
        candidate
    });
}

/// Checks that writes have taken effect as often as their outcomes say.
fn assert_applied<T>(outcomes: [recipes::Outcome<T>; 2], times: usize) {
    let applied = outcomes.iter().filter(|outcome| matches!(outcome, Applied(_))).count();
    let unknown = outcomes.iter().filter(|outcome| matches!(outcome, Unknown)).count();
    assert!((applied..=applied + unknown).contains(&times), "{applied} applied, {unknown} unknown, {times} effects");
}

#[test]
fn updates_take_effect_as_often_as_they_say() {
    let append = |data: &[u8]| [data, b"x"].concat();
    let appended = |cluster: &Cluster| text(cluster, "/a").unwrap_or_default().len();
    for effect in [Effect::AtMostOnce, Effect::ExactlyOnce] {
        let change = |found: Option<&Found>| Change::set(append(&found.unwrap().data));
        contest(
            async |client| Ok(Update::new(client, "/a")?.effect(effect).run(change).await?),
            |cluster, outcomes| assert_applied(outcomes, appended(cluster)),
        );
        contest(
            async |client| Ok(AtomicNumber::new(client, "/n")?.effect(effect).add(1).await?),
            |cluster, outcomes| {
                let number = cluster.get("/n").and_then(|(data, _)| data?.last().copied());
                assert_applied(outcomes, number.unwrap_or(0).into());
            },
        );
    }
    let write = async |nodes: &mut Transaction| {
        let data = nodes.read("/a").await?.unwrap_or_default();
        nodes.write("/a", append(&data))
    };
    contest(
        async |client| Ok(transact(client, RetryPolicy::default(), write).await?),
        |cluster, outcomes| assert_applied(outcomes, appended(cluster)),
    );
}

#[test]
fn queues_neither_lose_nor_repeat_an_item_without_saying_so() {
    for is_exact in [false, true] {
        let work = async |client: &Client| {
            let queue = if is_exact { Queue::new(client, "/a")?.exact() } else { Queue::new(client, "/a")? };
            Ok((queue.put(b"item").await?, queue.try_take().await?))
        };
        contest(work, |cluster, results| {
            let done = results.iter().filter(|(put, _)| *put == Put::Done).count();
            let taken = Vec::from_iter(results.iter().filter_map(|(_, taken)| taken.as_ref()));
            let certain = taken.iter().filter(|taken| taken.is_certain()).count();
            assert!(certain + count(cluster, "/a") <= 2 && done <= taken.len() + count(cluster, "/a"));
        });
    }
}

#[test]
fn kept_nodes_exist_once_until_they_are_removed() {
    let keep = |client: &Client| Ok(KeptNode::new(client, "/a/n")?.mode(KeptMode::EphemeralSequential).protected());
    contest(async |client| keep(client).map(KeptNode::keep), |cluster, _| assert_eq!(count(cluster, "/a"), 2));
    let work = async |client: &Client| {
        let kept = keep(client)?.keep();
        kept.established().await?;
        Ok(kept.remove().await?)
    };
    contest(work, |cluster, _| assert_eq!(count(cluster, "/a"), 0));
}

#[test]
fn views_end_with_what_the_server_has() {
    let work = async |client: &Client| {
        let (map, tree) = (SharedMap::new(client, "/a", Utf8)?, TreeCache::new(client, "/a")?);
        _ = map.set(&format!("{:?}", client.session()), &"value".to_owned()).await?;
        Ok((map, tree))
    };
    contest(work, |cluster, views| {
        let entries = count(cluster, "/a");
        assert!(
            views
                .iter()
                .all(|(map, tree)| map.current().iter().count() == entries && tree.snapshot().len() == entries + 1)
        );
    });
}

#[test]
fn a_time_lease_has_one_holder() {
    let work = async |client: &Client| {
        let lease = TimeLease::new(client, "/a", &format!("{:?}", client.session()), || UNIX_EPOCH)?;
        Ok(matches!(lease.try_obtain(Duration::from_secs(600)).await?, Leased::Obtained { .. }))
    };
    contest(work, |_, [first, second]| assert_ne!(first, second));
}

#[test]
fn a_try_for_a_held_lock_returns_none() {
    explore(async |cluster: Cluster| -> Outcome {
        let _held = Lock::new(&prepare(&cluster, &[]).await?, "/a")?.acquire().await?;
        assert!(Lock::new(&cluster.connect().await?, "/a")?.try_acquire().await?.is_none());
        Ok(())
    });
}

#[test]
fn a_deleted_tree_is_gone_however_new_it_was() {
    explore(async |cluster: Cluster| -> Outcome {
        let client = cluster.connect().await?;
        prepare(&cluster, &[("/a", "")]).await?;
        delete_recursive(&client, "/a").await?;
        assert!(cluster.get("/a").is_none());
        Ok(())
    });
}
