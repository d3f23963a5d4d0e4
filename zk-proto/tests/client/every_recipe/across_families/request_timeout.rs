//! Which calls of recipes the [default timeout](crate::support::request_timeout) limits.

use std::assert_matches;

use crate::{
    prelude::*,
    support::request_timeout::{LIMIT, NOT_APPLIED, assert_duration, assert_time_out, with_request_timeout},
};

#[test]
fn writes_and_walks_of_recipes_time_out_by_default() {
    run_with(with_request_timeout, async |env| {
        let client = &env.client;
        let held = Lock::new(client, "/lock").unwrap().acquire().await.unwrap();
        let updater = Update::new(client, "/a").unwrap();
        let calls = async {
            // Recipes with a retry policy report the timeout as `GaveUp`, and the others as
            // `TimedOut`.
            let gave_up = assert_duration(&env, LIMIT, update(client, "/a", |_| Change::set("1"))).await;
            assert_eq!(gave_up, Err(ErrorKind::GaveUp.into()));
            let read = transact(client, RetryPolicy::default(), async |nodes| nodes.read("/a").await);
            assert_eq!(assert_duration(&env, LIMIT, read).await, Err(ErrorKind::GaveUp.into()));
            let number = AtomicNumber::new(client, "/a").unwrap();
            assert_eq!(assert_duration(&env, LIMIT, number.add(1)).await, Err(ErrorKind::GaveUp.into()));
            assert_matches!(
                assert_duration(&env, LIMIT, ensure_path(client, "/a", None)).await,
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. })
            );
            assert_eq!(assert_duration(&env, LIMIT, delete_recursive(client, "/a")).await, Err(NOT_APPLIED.into()));
            let batcher = WriteBatcher::new(client);
            let batched = assert_duration(&env, LIMIT, batcher.write(Op::create("/a", b""))).await;
            assert_matches!(&batched, Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }));
            let mut writes = BulkWrites::new(client, [Op::create("/a", b"")]);
            assert_eq!(assert_duration(&env, LIMIT, writes.next()).await.unwrap().result, Err(NOT_APPLIED.into()));
            assert_eq!(
                assert_duration(&env, LIMIT, held.transaction().create("/a", b"")).await,
                Err(NOT_APPLIED.into())
            );
            // The client that a recipe exposes has the default timeout too.
            assert_eq!(assert_duration(&env, LIMIT, updater.client().exists("/a")).await, Err(NOT_APPLIED.into()));
        };
        env.while_disconnected(calls).await;

        env.wait_for_retries().await;
        assert_eq!(env.data("/a"), None);
    });
}

#[test]
fn calls_of_recipes_that_wait_for_no_other_client_time_out_by_default() {
    run_with(with_request_timeout, async |env| {
        let client = &env.client;
        let session = env.client.session();
        let lock = Lock::new(client, "/a").unwrap();
        let rw_lock = RwLock::new(client, "/b").unwrap();
        let writer = rw_lock.write().await.unwrap();
        let multi_lock = MultiLock::new(client, ["/c", "/d"]).unwrap();
        let semaphore = Semaphore::new(client, "/e", 1).unwrap();
        let barrier = Barrier::new(client, "/f").unwrap();
        let lease = TimeLease::new(client, "/g", "us", || SystemTime::UNIX_EPOCH).unwrap();
        let candidate = LeaderLatch::new(client, "/h").unwrap().campaign();
        let term = candidate.gained().await.unwrap().clone();
        let observer = LeaderObserver::new(client, "/h").unwrap();
        let releases = ConfigReleases::new(client, "/i", RawSettings).unwrap();
        let discovery = discovery::Discovery::new(client, "/j").unwrap();

        let calls = async {
            assert_time_out!(
                &env,
                lock.acquire_now(),
                lock.contenders(),
                lock.participants(),
                multi_lock.acquire_now()
            );
            assert_time_out!(&env, rw_lock.read_now(), rw_lock.write_now(), rw_lock.contenders(), writer.downgrade());
            assert_time_out!(&env, semaphore.acquire_now(), semaphore.leases(), discovery.services());
        };
        env.while_disconnected(calls).await;
        env.wait_for_retries().await;
        let calls = async {
            assert_time_out!(&env, barrier.set(), barrier.is_set(), barrier.remove());
            assert_time_out!(&env, lease.obtain_now(LIMIT), lease.give_up(), releases.list(), releases.prune());
            assert_time_out!(&env, candidate.proclaim(&term, b""), candidate.epoch(&term, "/k"));
            assert_time_out!(&env, candidate.participants(), observer.participants());
        };
        env.while_disconnected(calls).await;
        drop(candidate);
        env.wait_for_retries().await;

        // The failed downgrade has consumed `writer`, so its node is gone too.
        assert_eq!(env.ephemerals(), [""; 0]);
        assert_eq!(client.session(), session);
    });
}

#[test]
fn nodes_are_deleted_after_their_release_has_timed_out() {
    run_with(with_request_timeout, async |env| {
        let client = &env.client;
        let session = env.client.session();
        let lock = async |path| Lock::new(client, path).unwrap().acquire().await.unwrap();
        let released = lock("/a").await;
        let dropped = lock("/b").await;
        let multi_lock = MultiLock::new(client, ["/c", "/d"]).unwrap().acquire().await.unwrap();
        let member = Group::new(client, "/e").unwrap().join("us", b"").unwrap();
        member.joined().await.unwrap();
        let partitioner_member = Partitioner::new(client, "/f", ["p"]).unwrap().join("us").unwrap();
        let partition = partitioner_member.next().await.unwrap();

        let shutdown = async {
            drop(dropped);
            let results = [
                assert_duration(&env, LIMIT, released.release()).await,
                assert_duration(&env, LIMIT, multi_lock.release()).await,
                assert_duration(&env, LIMIT, member.leave()).await,
                assert_duration(&env, LIMIT, partition.release()).await,
                assert_duration(&env, LIMIT, partitioner_member.leave()).await,
            ];
            assert!(
                results
                    .iter()
                    .all(|result| matches!(&result, Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }))),
                "{results:?}"
            );
            // Stay disconnected well beyond `LIMIT`: the background deletes must not give up.
            env.sleep_ms(2_000).await;
        };
        env.while_disconnected(shutdown).await;
        env.wait_for_retries().await;

        assert_eq!(env.ephemerals(), [""; 0]);
        assert_eq!(client.session(), session);
    });
}

/// The default timeout is zero here, so any request that it applied to would time out.
#[test]
fn the_requests_of_waiters_and_background_tasks_have_no_limit() {
    run_with(
        |builder| builder.request_timeout(Duration::ZERO),
        async |env| {
            let client = &env.client;
            drop(Lock::new(client, "/lock").unwrap().acquire().await.unwrap());
            drop(RwLock::new(client, "/rw_lock").unwrap().write().await.unwrap());
            drop(MultiLock::new(client, ["/a", "/b"]).unwrap().acquire().await.unwrap());
            drop(Semaphore::new(client, "/semaphore", 1).unwrap().acquire().await.unwrap());
            drop(DoubleBarrier::new(client, "/double_barrier", 1).unwrap().enter().await.unwrap());
            Barrier::new(client, "/barrier").unwrap().wait().await.unwrap();
            let candidate = LeaderLatch::new(client, "/election").unwrap().campaign();
            _ = candidate.gained().await.unwrap();
            Queue::new(&env.other_client, "/queue").unwrap().put(b"").await.unwrap();
            WorkQueue::new(&env.other_client, "/work").unwrap().put(b"").await.unwrap();
            let queue = Queue::new(client, "/queue").unwrap().exact();
            let work = WorkQueue::new(client, "/work").unwrap();
            _ = (queue.take().await.unwrap(), work.take().await.unwrap());
            KeptNode::new(client, "/kept/a").unwrap().keep().established().await.unwrap();
            drop(Partitioner::new(client, "/partitioner", ["p"]).unwrap().join("us").unwrap().next().await.unwrap());
            TreeCache::new(client, "/work").unwrap().synced().await.unwrap();
            // Any existing node would do for the value.
            SharedValue::new(client, "/queue", Utf8).unwrap().synced().await.unwrap();
            drop((candidate, queue, work));
            env.wait_for_retries().await;

            assert_eq!(client.metrics().operations.iter().map(|operation| operation.timed_out).sum::<u64>(), 0);
            assert_eq!(env.ephemerals(), [""; 0]);
            assert_eq!(client.exists("/").await, Err(NOT_APPLIED.into()), "the limit is in effect");
        },
    );
}
