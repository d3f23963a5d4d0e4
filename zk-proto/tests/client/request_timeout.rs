//! The scope of the default timeout, `Builder::request_timeout`.
//!
//! It limits calls that wait only for the server, such as `try_acquire`. It does not limit
//! background tasks, or waits for another client, as in `acquire`.
//!
//! Several tests end by checking that no ephemeral node is left, and that the session is the same.
//! Together, these show that the nodes were deleted by the client, and not by an expiry.

use crate::prelude::*;

const LIMIT: Duration = Duration::from_millis(500);
/// The timeout of a request that was certainly not applied. `Sent::No` covers both a request that
/// was never sent, and one that the server refused as throttled.
const NOT_APPLIED: Error = Error::TimedOut { sent: Sent::No };

fn with_request_timeout(builder: Builder) -> Builder {
    builder.request_timeout(LIMIT)
}

/// Awaits `call`, and asserts its duration on the clock of the client that gets no faults.
async fn assert_duration<T>(env: &TestEnv, expected: Duration, call: impl IntoFuture<Output = T>) -> T {
    // Sleeping for no time lets the driver run, which updates `driver_time`.
    env.sleep_ms(0).await;
    let begun = env.other_client.driver_time();
    let result = call.await;
    env.sleep_ms(0).await;
    assert_eq!(env.other_client.driver_time().saturating_since(begun), expected);
    result
}

#[test]
fn calls_time_out_by_default_unless_they_have_a_limit_of_their_own() {
    run_with(with_request_timeout, async |env| {
        let client = &env.client;
        let chrooted = env.client.chroot("/a").unwrap();
        let outage = env.while_disconnected(async {
            let unlimited = client.create("/waits", b"").timeout(Duration::MAX).send();
            assert_eq!(assert_duration(&env, LIMIT, client.create("/a", b"")).await, Err(NOT_APPLIED));
            assert_eq!(assert_duration(&env, LIMIT, client.create("/a/b", b"").parents()).await, Err(NOT_APPLIED));
            assert_eq!(assert_duration(&env, LIMIT, chrooted.exists("/").send()).await, Err(NOT_APPLIED));
            assert_eq!(assert_duration(&env, LIMIT * 3, client.exists("/").timeout(LIMIT * 3)).await, Err(NOT_APPLIED));
            // This request completes only after the outage, so return it without awaiting it. The
            // `Some` keeps clippy from reporting a forgotten `.await`.
            Some(unlimited)
        });

        let unlimited = outage.await.unwrap();
        unlimited.await.unwrap();
        assert_eq!(env.children("/"), ["waits", "zookeeper"]);
    });
}

#[test]
fn writes_and_walks_of_recipes_time_out_by_default() {
    run_with(with_request_timeout, async |env| {
        let client = &env.client;
        let held = Lock::new(client, "/lock").unwrap().acquire().await.unwrap();
        let updater = Update::new(client, "/a").unwrap();
        let calls = async {
            // Recipes with a retry policy report the timeout as `GaveUp`, and the others as an
            // error.
            let gave_up = assert_duration(&env, LIMIT, update(client, "/a", |_| Change::set("1"))).await;
            assert_eq!(gave_up, Ok(Outcome::NotApplied(Reason::GaveUp)));
            let read = transact_owned(client, RetryPolicy::default(), async |mut nodes| nodes.read("/a").await);
            assert_eq!(assert_duration(&env, LIMIT, read).await, Ok(Outcome::NotApplied(Reason::GaveUp)));
            let number = AtomicNumber::new(client, "/a").unwrap();
            assert_eq!(assert_duration(&env, LIMIT, number.add(1)).await, Ok(Outcome::NotApplied(Reason::GaveUp)));
            assert!(matches!(
                assert_duration(&env, LIMIT, ensure_path(client, "/a", None)).await,
                Err(Error::TimedOut { .. })
            ));
            assert_eq!(assert_duration(&env, LIMIT, delete_recursive(client, "/a")).await, Err(NOT_APPLIED));
            let batcher = WriteBatcher::new(client);
            let batched = assert_duration(&env, LIMIT, batcher.write(Op::create("/a", b""))).await;
            assert!(matches!(batched, Err(Error::TimedOut { .. })));
            let mut writes = BulkWrites::new(client, [Op::create("/a", b"")]);
            assert_eq!(assert_duration(&env, LIMIT, writes.next()).await.unwrap().result, Err(NOT_APPLIED));
            assert_eq!(assert_duration(&env, LIMIT, held.transaction().create("/a", b"")).await, Err(NOT_APPLIED));
            // The client that a recipe exposes has the default timeout too.
            assert_eq!(assert_duration(&env, LIMIT, updater.client().exists("/a")).await, Err(NOT_APPLIED));
        };
        env.while_disconnected(calls).await;

        env.wait_for_retries().await;
        assert_eq!(env.data("/a"), None);
    });
}

/// Asserts that each call fails with `TimedOut`, exactly at the limit.
///
/// These calls have one timer around all their requests. It does not know which of them were sent,
/// so it reports `Sent::Perhaps` even if the client was disconnected throughout.
macro_rules! assert_time_out {
    ($env:expr, $($call:expr),+ $(,)?) => {$(
        let error = assert_duration($env, LIMIT, Box::pin($call)).await.err().map(|error| error.to_string());
        assert_eq!(error, Some(Error::TimedOut { sent: Sent::Perhaps }.to_string()), stringify!($call));
    )+};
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
        let term = candidate.gained().await.unwrap();
        let observer = LeaderObserver::new(client, "/h").unwrap();
        let releases = ConfigReleases::new(client, "/i", RawSettings).unwrap();
        let discovery = discovery::Discovery::new(client, "/j").unwrap();

        let calls = async {
            assert_time_out!(
                &env,
                lock.try_acquire(),
                lock.contenders(),
                lock.participants(),
                multi_lock.try_acquire()
            );
            assert_time_out!(&env, rw_lock.try_read(), rw_lock.try_write(), rw_lock.contenders(), writer.downgrade());
            assert_time_out!(&env, semaphore.try_acquire(), semaphore.leases(), discovery.services());
        };
        env.while_disconnected(calls).await;
        env.wait_for_retries().await;
        let calls = async {
            assert_time_out!(&env, barrier.set(), barrier.is_set(), barrier.remove());
            assert_time_out!(&env, lease.try_obtain(LIMIT), lease.give_up(), releases.list(), releases.prune());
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
fn calls_of_queues_time_out_by_default_and_leave_the_items() {
    run_with(with_request_timeout, async |env| {
        let client = &env.client;
        let session = env.client.session();
        let queue = Queue::new(client, "/queue").unwrap();
        let work = WorkQueue::new(client, "/work").unwrap();
        let ids = IdQueue::new(client, "/ids").unwrap();
        _ = queue.put(b"").await.unwrap();
        _ = work.put_all(&[b"", b""]).await.unwrap();
        let first = work.take().await.unwrap();
        let second = work.take().await.unwrap();

        let calls = async {
            // The capacity of 9 is arbitrary, and never reached.
            for queue in [queue.clone(), queue.clone().exact(), queue.clone().limit(9, WhenFull::Wait).put_again()] {
                assert_eq!(assert_duration(&env, LIMIT, queue.put(b"")).await, Err(NOT_APPLIED));
            }
            assert_eq!(assert_duration(&env, LIMIT, work.put_all(&[b"", b""])).await, Err(NOT_APPLIED));
            assert_eq!(assert_duration(&env, LIMIT, queue.try_take()).await, Err(NOT_APPLIED));
            assert_time_out!(&env, queue.len(), queue.peek(), work.try_take(), ids.remove("a"));
            assert_time_out!(&env, first.ack(), second.requeue_at_tail());
        };
        env.while_disconnected(calls).await;
        env.wait_for_retries().await;

        assert_eq!(queue.len().await, Ok(1));
        assert_eq!(work.len().await, Ok(2));
        assert_eq!(env.ephemerals(), [""; 0]);
        assert_eq!(client.session(), session);
    });
}

/// Loses the reply to the next request of this operation, and throttles all requests after it.
/// The request is applied, but the client cannot find that out.
fn lose_reply_and_throttle(env: &TestEnv, op: OpCode) {
    let mut is_lost = false;
    env.set_fault_filter(move |_, request| {
        if is_lost {
            return Some(Fault::Refuse(ErrorCode::ThrottledOp));
        }
        is_lost = request.op == op;
        is_lost.then_some(Fault::Disconnect(Lost::Reply))
    });
}

/// Reporting "not applied" would make the caller duplicate or lose an item.
#[test]
fn a_put_or_take_that_times_out_after_its_write_is_unknown() {
    run_with(with_request_timeout, async |env| {
        let queue = Queue::new(&env.client, "/queue").unwrap();
        assert_eq!(queue.put(b"").await, Ok(Put::Done));

        lose_reply_and_throttle(&env, OpCode::Create2);
        assert_eq!(assert_duration(&env, LIMIT, queue.put(b"")).await, Ok(Put::Unknown));
        // The server still throttles every request, so it refuses this put until the timeout.
        assert_eq!(
            assert_duration(&env, LIMIT, queue.put(b"")).await,
            Err(NOT_APPLIED),
            "a throttled put was not applied"
        );
        // The items of the first put and of the `Unknown` one.
        assert_eq!(env.children("/queue").len(), 2);

        // This replaces the filter, so the take's reads succeed until it sends its delete.
        lose_reply_and_throttle(&env, OpCode::Delete);
        assert!(matches!(assert_duration(&env, LIMIT, queue.try_take()).await, Ok(Some(Taken::Unknown(_)))));
        assert_eq!(env.children("/queue").len(), 1);
    });
}

#[test]
fn a_put_to_a_full_queue_waits_beyond_the_default_timeout() {
    run_with(with_request_timeout, async |env| {
        let queue = Queue::new(&env.client, "/queue").unwrap().limit(1, WhenFull::Wait);
        assert_eq!(queue.put(b"").await, Ok(Put::Done));
        let make_room = async {
            env.sleep_ms(5_000).await;
            Queue::new(&env.other_client, "/queue").unwrap().take().await
        };

        assert_eq!(zip(queue.put(b""), make_room).await.0, Ok(Put::Done));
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
            assert!(results.iter().all(|result| matches!(result, Err(Error::TimedOut { .. }))), "{results:?}");
            // Stay disconnected well beyond `LIMIT`: the background deletes must not give up.
            env.sleep_ms(2_000).await;
        };
        env.while_disconnected(shutdown).await;
        env.wait_for_retries().await;

        assert_eq!(env.ephemerals(), [""; 0]);
        assert_eq!(client.session(), session);
    });
}

#[test]
fn a_waiter_keeps_its_place_through_an_outage() {
    run_with(with_request_timeout, async |env| {
        let rival = Lock::new(&env.other_client, "/a").unwrap().acquire().await.unwrap();
        let lock = Lock::new(&env.client, "/a").unwrap();
        let outage = async {
            env.sleep_ms(1).await;
            let place = env.children("/a").into_iter().find(|name| !rival.path().ends_with(name)).unwrap();
            let (released, ()) = env.while_disconnected(zip(rival.release(), env.sleep_ms(5_000))).await;
            released.unwrap();
            place
        };

        let (held, place) = zip(lock.acquire(), outage).await;

        assert_eq!(held.unwrap().path(), format!("/a/{place}"));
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
            candidate.gained().await.unwrap();
            _ = Queue::new(&env.other_client, "/queue").unwrap().put(b"").await.unwrap();
            _ = WorkQueue::new(&env.other_client, "/work").unwrap().put(b"").await.unwrap();
            let queue = Queue::new(client, "/queue").unwrap().exact();
            let work = WorkQueue::new(client, "/work").unwrap();
            _ = (queue.take().await.unwrap(), work.take().await.unwrap());
            KeptNode::new(client, "/kept/a").unwrap().keep().established().await.unwrap();
            drop(Partitioner::new(client, "/partitioner", ["p"]).unwrap().join("us").unwrap().next().await.unwrap());
            TreeCache::new(client, "/work").unwrap().synced().await.unwrap();
            // Any existing node would do for the value.
            SharedValue::new(client, "/queue", Utf8).unwrap().ready().await.unwrap();
            drop((candidate, queue, work));
            env.wait_for_retries().await;

            assert_eq!(client.metrics().operations.iter().map(|operation| operation.timed_out).sum::<u64>(), 0);
            assert_eq!(env.ephemerals(), [""; 0]);
            assert_eq!(client.exists("/").await, Err(NOT_APPLIED), "the limit is in effect");
        },
    );
}

#[test]
fn a_limited_future_that_is_cut_short_by_a_close_may_have_written() {
    run(async |env| {
        let write_and_wait = async {
            env.client.create("/a", b"").await.unwrap();
            env.sleep_ms(5_000).await;
        };
        let close = async {
            env.sleep_ms(1_000).await;
            env.client.close().await;
        };

        let (result, ()) = zip(env.client.timeout(9 * SECOND, write_and_wait), close).await;

        assert_eq!(result, Err(Error::Ended { end: End::Closed, sent: Sent::Perhaps }));
    });
}
