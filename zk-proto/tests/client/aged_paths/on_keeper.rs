//! Recipes on ClickHouse Keeper, whose sequence counter continues beyond 32 bits.

use std::convert::identity;

use super::create_with_numbers_left;
use crate::prelude::*;

fn run_on_keeper(script: impl AsyncFnOnce(TestEnv)) {
    run_unconnected(Version::Keeper26, identity, async |env| {
        env.connect().await;
        script(env).await;
    });
}

/// Makes 2147483648 the next number below `parent`.
async fn use_up_numbers(env: &TestEnv, parent: &'static str) {
    create_with_numbers_left(env, parent, 0).await;
    let (last, _) = env.other_client.create(&format!("{parent}/last-"), b"").sequential().await.unwrap();
    env.other_client.delete(&last).await.unwrap();
}

#[track_caller]
fn assert_too_high(error: &Error, expected_parent: &str) {
    assert!(matches!(error, Error::SequenceTooHigh { parent, .. } if **parent == *expected_parent), "{error}");
}

#[test]
fn the_counter_continues_after_its_32_bits() {
    run_on_keeper(async |env| {
        create_with_numbers_left(&env, "/a", 0).await;

        for expected in ["/a/2147483647", "/a/2147483648", "/a/2147483649"] {
            assert_eq!(env.client.create("/a/", b"").sequential().await.unwrap().0, expected);
        }
    });
}

#[test]
fn a_put_fails_with_the_remedy_and_leaves_no_entry() {
    for layout in [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator] {
        for configure in [identity, Queue::exact, Queue::put_again] {
            run_on_keeper(async |env| {
                let queue = configure(Queue::new(&env.client, "/q").unwrap().layout(layout));
                ensure_path(&env.client, "/q-receipts", None).await.unwrap();
                create_with_numbers_left(&env, "/q", 0).await;
                assert_eq!(queue.put(b"last").await, Ok(Put::Done));

                let error = queue.put(b"too high").await.unwrap_err();

                let expected = "sequence numbers below \"/q\" have passed 2147483647, and cannot be ordered; to \
                                restart them, delete that node while it is empty and idle";
                assert_eq!(error.to_string(), expected);
                assert!(!error.is_transient());
                assert_eq!(queue.peek().await.unwrap().unwrap().data(), "last");
                _ = queue.take().await.unwrap();
                env.client.delete("/q").await.unwrap();
                assert_eq!(queue.put(b"first").await, Ok(Put::Done));
            });
        }
    }
}

#[test]
fn a_put_of_several_items_across_the_limit_puts_none() {
    run_on_keeper(async |env| {
        create_with_numbers_left(&env, "/q/entries", 0).await;

        let put = WorkQueue::new(&env.client, "/q").unwrap().put_all(&[b"last", b"too high"]).await;

        assert_too_high(&put.unwrap_err(), "/q/entries");
        assert_eq!(env.children("/q/entries"), [""; 0]);
    });
}

#[test]
fn a_put_that_finds_its_entry_after_a_lost_reply_fails_too() {
    for configure in [identity, Queue::exact, Queue::put_again] {
        run_on_keeper(async |env| {
            ensure_path(&env.client, "/q-receipts", None).await.unwrap();
            use_up_numbers(&env, "/q").await;
            let mut fault = Some(Fault::Disconnect(Lost::Reply));
            env.set_fault_filter(move |_, request| {
                fault.take_if(|_| matches!(request.op, OpCode::Create | OpCode::Create2 | OpCode::Multi))
            });

            let put = configure(Queue::new(&env.client, "/q").unwrap()).put(b"item").await;

            assert!(env.has_lost_connection());
            assert_too_high(&put.unwrap_err(), "/q");
            assert_eq!(env.children("/q"), [""; 0]);
        });
    }
}

#[test]
fn a_put_that_may_not_delete_its_entry_still_names_the_remedy() {
    run_on_keeper(async |env| {
        use_up_numbers(&env, "/q").await;
        env.refuse_all(&[OpCode::Delete], ErrorCode::NoAuth);

        let error = Queue::new(&env.client, "/q").unwrap().put(b"item").await.unwrap_err();

        assert_too_high(&error, "/q");
        assert_eq!(env.children("/q").len(), 1);
        assert!(!error.is_certainly_not_applied());
    });
}

#[test]
fn a_requeued_or_diverted_item_keeps_its_place() {
    for parent in ["/q/entries", "/q-dead/entries"] {
        run_on_keeper(async |env| {
            let queue = WorkQueue::new(&env.client, "/q").unwrap();
            assert_eq!(queue.put_all(&[b"first", b"second"]).await, Ok(Put::Done));
            let entries = env.children("/q/entries");
            use_up_numbers(&env, parent).await;
            let delivery = queue.take().await.unwrap();

            let moved = if parent == "/q/entries" { delivery.requeue_at_tail().await } else { delivery.divert().await };

            assert_too_high(&moved.unwrap_err(), parent);
            env.wait_for_retries().await;
            assert_eq!(env.children("/q/entries"), entries);
            assert_eq!(env.children("/q-dead/entries"), [""; 0]);
            assert_eq!(queue.take().await.unwrap().item().data(), "first");
        });
    }
}

#[test]
fn every_lock_fails_with_the_remedy_and_leaves_no_node() {
    run_on_keeper(async |env| {
        use_up_numbers(&env, "/a").await;
        let lock = || Lock::new(&env.client, "/a").unwrap();
        let locks = [
            lock(),
            lock().layout(LockLayout::Kazoo),
            lock().layout(LockLayout::GoZookeeper),
            lock().node_prefix("job-").unwrap(),
        ];
        let rw_lock = RwLock::new(&env.client, "/a").unwrap();

        for lock in locks {
            assert_too_high(&lock.acquire().await.unwrap_err(), "/a");
            assert_too_high(&lock.try_acquire().await.unwrap_err(), "/a");
        }
        assert_too_high(&rw_lock.read().await.unwrap_err(), "/a");
        assert_too_high(&rw_lock.write().await.unwrap_err(), "/a");

        env.sleep_ms(100).await;
        env.client.delete("/a").await.unwrap();
        lock().acquire().await.unwrap().release().await.unwrap();
    });
}

#[test]
fn a_leader_stays_and_a_new_candidate_is_refused_until_the_counter_restarts() {
    run_on_keeper(async |env| {
        create_with_numbers_left(&env, "/a", 0).await;
        let leader = LeaderLatch::new(&env.other_client, "/a").unwrap().campaign();
        leader.gained().await.unwrap();

        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();

        assert_too_high(&candidate.gained().await.unwrap_err(), "/a");
        assert!(leader.is_leading());
        drop(leader);
        env.wait_for_retries().await;
        env.other_client.delete("/a").await.unwrap();
        env.wait_for_retries().await;
        assert!(candidate.is_leading());
    });
}
