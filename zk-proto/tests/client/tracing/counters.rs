//! The warning that a sequence counter runs out.

use super::record_recipes;
use crate::prelude::*;

const WARNING: &str = "WARN sequence numbers run out at 2147483647; to restart them, delete this node while it is \
                       empty and idle path=\"/app/a\"";

/// Checks that `create_one`, which creates a sequential child of `/a`, warns once, and only of a
/// number above two billion.
fn assert_warns_once(create_one: impl AsyncFn(&TestEnv)) {
    record_recipes(async |env, recorder| {
        env.other_client.create("/app/a", b"").await.unwrap();
        let cases = [(2_000_000_000, &[][..]), (2_000_000_001, &[WARNING]), (i32::MAX, &[])];
        for (number, expected) in cases {
            env.set_sequence("/app/a", number);

            create_one(&env).await;

            assert_eq!(recorder.take_above_debug(&env).await, expected, "{number}");
        }
    });
}

#[test]
fn a_lock_warns_of_a_high_number() {
    assert_warns_once(async |env| drop(Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap()));
}

#[test]
fn a_kept_node_warns_of_a_high_number() {
    assert_warns_once(async |env| {
        let kept = KeptNode::new(&env.client, "/a/node-").unwrap().mode(KeptMode::EphemeralSequential).keep();
        kept.established().await.unwrap();
    });
}

#[test]
fn a_put_warns_of_a_high_number() {
    for configure in [|queue| queue, Queue::exact] {
        assert_warns_once(async |env| {
            let queue = configure(Queue::new(&env.client, "/a").unwrap());
            queue.put(b"item").await.unwrap();
        });
    }
}

#[test]
fn a_requeue_warns_of_a_high_number() {
    record_recipes(async |env, recorder| {
        let queue = WorkQueue::new(&env.client, "/a").unwrap().layout(WorkLayout::Curator);
        queue.put(b"item").await.unwrap();
        env.set_sequence("/app/a", 2_000_000_001);

        queue.take().await.unwrap().requeue_at_tail().await.unwrap();

        assert_eq!(recorder.take_above_debug(&env).await, [WARNING]);
    });
}

#[test]
fn a_consumer_warns_of_an_exhausted_counter() {
    record_recipes(async |env, recorder| {
        env.other_client.create("/app/a", b"").await.unwrap();
        env.set_sequence("/app/a", i32::MAX);
        env.other_client.create("/app/a/qn-", b"item").sequential().await.unwrap();

        _ = Queue::new(&env.client, "/a").unwrap().layout(QueueLayout::Simple).take().await.unwrap();

        assert_eq!(recorder.take_above_debug(&env).await, [WARNING]);
    });
}
