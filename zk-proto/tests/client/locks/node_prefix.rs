//! Locks with `node_prefix`.
//!
//! A lock node's name normally identifies the acquire that created it. With `node_prefix`, it is
//! only a fixed prefix and a sequence number. An acquire that searches for its node, after a lost
//! reply or a cancellation, must still not take or delete the node of another acquire. And once
//! the lock's parent is recreated, another contender can get the same name.

use crate::{prelude::*, support::late_writes::prefixed_lock};

type Acquire = Pin<Box<dyn Future<Output = LockGuard>>>;

/// Starts an acquire, and stops polling it once it has sent its create. Its node then exists, but
/// the acquire has not seen the reply that names it.
async fn start_acquire(env: &TestEnv) -> Acquire {
    start_acquire_of(env, prefixed_lock(&env.client)).await
}

/// The option has no effect with a prefix, but gives the lock a contender of its own.
fn other_contender(env: &TestEnv) -> Lock {
    prefixed_lock(&env.client).fast_handover()
}

async fn start_acquire_of(env: &TestEnv, lock: Lock) -> Acquire {
    ensure_path(&env.other_client, "/l", None).await.unwrap();
    let mut acquire = Box::pin(async move { lock.acquire().await.unwrap() });
    assert!(poll_once(&mut acquire).await.is_none());
    env.sleep_ms(1).await;
    acquire
}

/// Asserts that `acquire` gets the lock with this sequence number, and no other node is left.
async fn assert_keeps_node(env: &TestEnv, acquire: Acquire, number: u32) {
    let path = format!("/l/n_{number:010}");
    env.wait_for_retries().await;
    assert_eq!(env.ephemerals(), [path.as_str()]);
    assert_eq!(acquire.await.path(), path);
}

#[test]
fn a_cancelled_acquire_spares_the_node_of_an_unpolled_one() {
    for version in [Version::V3_4, Version::V3_5, Version::V3_9] {
        for is_reply_lost in [true, false] {
            let script = async |env: TestEnv| {
                env.connect().await;
                // The client learns which kind of create the server supports.
                env.client.create("/l", b"").await.unwrap();
                let unpolled = start_acquire(&env).await;
                let create = if version == Version::V3_4 { OpCode::Create } else { OpCode::Create2 };
                let count_creates = || env.requests().iter().filter(|request| request.op == create).count();
                let creates_before = count_creates();
                if is_reply_lost {
                    env.disconnect_at_next(create, Lost::Reply);
                }

                drop(start_acquire_of(&env, other_contender(&env)).await);

                assert!(count_creates() > creates_before, "the acquire has sent no {create:?} to {version:?}");
                assert_keeps_node(&env, unpolled, 0).await;
            };
            run_unconnected(version, |builder| builder, script);
        }
    }
}

#[test]
fn a_candidate_that_withdraws_spares_the_node_of_an_unpolled_acquire() {
    run(async |env| {
        // Slow replies: the candidate is dropped after its create is applied, but before the reply.
        env.limit_replies_per_second(10);
        let unpolled = start_acquire(&env).await;
        let candidate = LeaderLatch::new(&env.client, "/l").unwrap().node_prefix("n_").unwrap().campaign();
        env.sleep_ms(1).await;
        assert_eq!(env.ephemerals().len(), 2);

        drop(candidate);

        assert_keeps_node(&env, unpolled, 0).await;
    });
}

#[test]
fn an_acquire_that_lost_its_reply_does_not_take_the_node_of_an_unpolled_one() {
    run(async |env| {
        let unpolled = start_acquire(&env).await;
        env.disconnect_at_next(OpCode::Create2, Lost::Reply);

        let held = other_contender(&env).acquire_within(10 * SECOND).or_none().await.unwrap();

        // The node of `unpolled` is first in line. Only by adopting it could this acquire succeed.
        assert!(held.is_none());
        assert_keeps_node(&env, unpolled, 0).await;
    });
}

/// The search reads the node that it has found. Only a lost connection makes it start again.
#[test]
fn an_acquire_that_lost_its_reply_fails_if_it_may_not_read_its_node() {
    run(async |env| {
        env.client.create("/l", b"").await.unwrap();
        env.set_fault_filter(|_, request| match request.op {
            OpCode::Create2 => Some(Fault::Disconnect(Lost::Reply)),
            OpCode::Exists => Some(Fault::Refuse(ErrorCode::NoAuth)),
            _ => None,
        });

        let acquired = prefixed_lock(&env.client).acquire().await;

        assert_eq!(acquired.err(), Some(ErrorKind::Server(ErrorCode::NoAuth).into()));
        env.clear_fault_filter();
        env.wait_for_retries().await;
        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

#[test]
fn the_search_for_a_late_create_spares_the_node_of_an_unpolled_acquire() {
    run_with_short_session(async |env| {
        env.other_client.create("/l", b"").await.unwrap();
        // A stalled server holds the first create back. The acquire retries, gets node 0, and
        // releases it. The first create may still be applied, so the client keeps searching for its
        // node, and must not mistake node 1 for it.
        env.disconnect_at_next(OpCode::Create2, Lost::RequestHeldByStall);
        drop(prefixed_lock(&env.client).acquire().await.unwrap());

        let unpolled = start_acquire(&env).await;

        assert_keeps_node(&env, unpolled, 1).await;
    });
}

#[test]
fn an_acquire_that_is_cancelled_during_the_search_of_another_leaves_no_node() {
    // `searching` loses its reply, and searches for its node. The search skips the node of
    // `cancelled` while that acquire is alive. Varying `polls` cancels it both before and after its
    // node is skipped.
    for polls in 0..8 {
        run(async |env| {
            let cancelled = start_acquire(&env).await;
            env.disconnect_at_next(OpCode::Create2, Lost::Reply);
            let mut searching = start_acquire(&env).await;
            for _ in 0..polls {
                env.sleep_ms(1_000).await;
                assert!(poll_once(&mut searching).await.is_none());
            }

            drop(cancelled);
            env.wait_for_retries().await;

            let held = searching.await;
            assert_eq!(env.ephemerals(), [held.path()]);
        });
    }
}

#[test]
fn a_try_right_after_a_cancelled_acquire_gets_the_lock() {
    run(async |env| {
        // A reply takes 10 ms, so the acquire is cancelled before the client knows its node's name.
        env.limit_replies_per_second(100);
        env.client.create("/l", b"").await.unwrap();

        drop(start_acquire(&env).await);

        assert!(prefixed_lock(&env.client).acquire_now().or_none().await.unwrap().is_some());
    });
}

#[test]
fn an_acquire_that_is_cancelled_before_the_driver_runs_writes_nothing() {
    run(async |env| {
        env.client.create("/l", b"").await.unwrap();
        let before = env.zxid();

        // `poll_once` takes the future by value, so it drops the acquire after that poll.
        assert!(poll_once(prefixed_lock(&env.client).acquire()).await.is_none());
        env.wait_for_retries().await;

        assert_eq!(env.zxid(), before);
    });
}

#[test]
fn the_check_of_a_lost_guard_fails_although_the_next_holder_has_its_name() {
    run(async |env| {
        let lost = prefixed_lock(&env.client).acquire().await.unwrap();
        env.while_disconnected(async { env.expire(&env.client) }).await;
        assert_eq!(lost.lost().await, Loss::SessionOver);
        env.other_client.delete("/l").await.unwrap();
        let next = prefixed_lock(&env.other_client).acquire().await.unwrap();
        assert_eq!(next.path(), lost.path());

        let written = env.client.multi().op(lost.check()).create("/x", b"").await;

        assert_eq!(written.unwrap_err().code(), Some(ErrorCode::NoNode));
    });
}

/// Both nodes have the same path and the same session. Only their creation zxids differ.
#[test]
fn a_retried_release_spares_the_clients_next_node_of_that_name() {
    run(async |env| {
        let first = prefixed_lock(&env.client).acquire().await.unwrap();
        let path = first.path().to_owned();
        env.refuse_all(&[OpCode::Delete], ErrorCode::ThrottledOp);
        drop(first);
        env.wait_for_retries().await;
        env.clear_fault_filter();
        delete_recursive(&env.other_client, "/l").await.unwrap();
        let next = prefixed_lock(&env.client).acquire().await.unwrap();
        assert_eq!(next.path(), path);

        env.wait_for_retries().await;

        assert_eq!(env.ephemerals(), [path]);
        assert_eq!(next.status(), LockStatus::Held);
    });
}

#[test]
fn a_waiter_does_not_mistake_the_holders_node_for_its_own_of_that_name() {
    run(async |env| {
        let first = prefixed_lock(&env.other_client).acquire().await.unwrap();
        let waiting = env.spawn(start_acquire(&env).await);
        env.wait_for_retries().await;
        let holder = env.while_disconnected(async {
            first.release().await.unwrap();
            assert_eq!(env.ephemerals(), ["/l/n_0000000001"]);
            delete_recursive(&env.other_client, "/l").await.unwrap();
            let lock = prefixed_lock(&env.other_client);
            lock.acquire().await.unwrap().release().await.unwrap();
            lock.acquire().await.unwrap()
        });
        let holder = holder.await;
        assert_eq!(holder.path(), "/l/n_0000000001");

        env.wait_for_retries().await;

        assert!(!waiting.is_finished(), "two clients have acquired the lock");
        holder.release().await.unwrap();
        assert_eq!(waiting.await.path(), "/l/n_0000000002");
    });
}

#[test]
fn a_lock_has_its_prefix_whether_that_precedes_or_follows_its_layout() {
    for layout in [LockLayout::Curator, LockLayout::Kazoo, LockLayout::GoZookeeper] {
        run(async |env| {
            let prefix_last = Lock::new(&env.other_client, "/a").unwrap().layout(layout).node_prefix("V_").unwrap();
            let layout_last = Lock::new(&env.client, "/a").unwrap().node_prefix("V_").unwrap().layout(layout);

            let first = prefix_last.acquire().await.unwrap();
            assert!(first.path().starts_with("/a/V_"), "{}", first.path());
            assert!(layout_last.acquire_now().or_none().await.unwrap().is_none(), "there are two holders");
            assert!(layout_last.acquire_within(SECOND).or_none().await.unwrap().is_none(), "there are two holders");
            first.release().await.unwrap();

            let second = layout_last.acquire().await.unwrap();
            assert!(second.path().starts_with("/a/V_"), "{}", second.path());
            assert!(prefix_last.acquire_now().or_none().await.unwrap().is_none(), "there are two holders");
        });
    }
}

/// Other contenders would take the digit for a part of the sequence number.
#[test]
fn a_node_prefix_must_not_end_with_a_digit() {
    use zk_proto::{path::PathErrorReason, request::InvalidRequest};

    run(async |env| {
        let errors = |prefix: &str| {
            let lock = Lock::new(&env.client, "/lock").unwrap().node_prefix(prefix);
            let election = LeaderLatch::new(&env.client, "/election").unwrap().node_prefix(prefix);
            [lock.err(), election.err()]
        };

        for error in errors("host1") {
            let Some(ErrorKind::Invalid(invalid)) = error.as_ref().map(Error::kind) else { panic!("{error:?}") };
            let InvalidRequest::Path(error) = &**invalid else { panic!("{invalid:?}") };
            assert_eq!(error.reason(), PathErrorReason::EndsLikeNumber);
        }
        assert_eq!(errors("host1-"), [None, None]);
    });
}
