//! Tree walks, bulk writes and batched writes that are more than the server or the send queue can
//! take at once.

use futures_util::future::join_all;

use crate::{
    prelude::*,
    support::{full_send_queue::with_full_send_queue, load::create_tree, unpolled::for_each_hold},
};

#[test]
fn a_walk_times_out_only_when_replies_stop() {
    run_with_short_session(async |env| {
        create_tree(&env, 500).await;
        env.limit_replies_per_second(10);
        let mut walk = TreeWalk::new(&env.client, "/t").unwrap().request_timeout(SECOND);
        // At this rate, a read can wait behind the others for longer than the timeout of 1 s. That
        // must not fail the walk while replies keep arriving. 200 is an arbitrary point mid-walk.
        for _ in 0..200 {
            walk.next().await.unwrap().unwrap().node.unwrap();
        }

        env.cut_network();

        // No more replies arrive, so the walk must yield an error after exactly one timeout.
        let took = timed(&env, async { while walk.next().await.unwrap().is_ok() {} }).await;
        assert_eq!(took, SECOND);
    });
}

// Bulk writes
//
// Servers keep a fixed number of recent transactions in memory, so a run of large ones takes much
// of their heap. To lower the average size, `BulkWrites` follows large transactions with *padding*:
// tiny transactions of a single `check`.

/// A `check` needs read permission, and a refused one would appear as a failure in the server's
/// audit log. So the padding must check a node that every user may read.
#[test]
fn bulk_writes_cause_no_failed_transaction_for_a_user_who_may_only_create() {
    run(async |env| {
        // Leaves only `CREATE` on the root, so padding that checked `/` would be refused.
        env.other_client.set_acl("/", &["world:anyone:c".parse().unwrap()]).await.unwrap();

        let mut writes =
            BulkWrites::new(&env.client, (0..500).map(|number| Op::create(format!("/{number}"), &[0; 1_024])));
        while let Some(written) = writes.next().await {
            written.result.unwrap();
        }

        // `BulkWrites` does not wait for its padding. The `sync` is answered after it.
        env.client.sync("/").await.unwrap();
        // The caller never sees the result of padding, so send the same `check` to learn it.
        let padding = env.requests().into_iter().find(|request| request.entries == [OpCode::Check]).unwrap();
        env.client.multi().check(&padding.path.unwrap(), None).await.unwrap();
    });
}

/// 64 KiB is the average that the padding aims for.
#[test]
fn bulk_writes_average_64_kib_a_transaction() {
    run(async |env| {
        env.client.create("/n", b"").await.unwrap();
        let before = env.zxid().0;

        let mut writes = BulkWrites::new(&env.client, (0..2_000).map(|_| Op::set_data("/n", &[0; 1_024], None)));
        while let Some(written) = writes.next().await {
            written.result.unwrap();
        }

        // Wait for the last padding.
        env.client.sync("/").await.unwrap();
        // Each write has 1 KiB, and each transaction takes one zxid.
        let average = 2_000 / (env.zxid().0 - before);
        // The lower bound is loose. It only rules out far more padding than necessary.
        assert!((48..=64).contains(&average), "{average} KiB");
    });
}

#[test]
fn large_batched_writes_block_no_later_write() {
    for_each_hold(async |env, hold| {
        env.other_client.create("/a", b"").await.unwrap();
        let batcher = WriteBatcher::new(&env.client);
        let writer = batcher.clone();
        let writes = async move {
            join_all((0..10).map(|_| writer.write(Op::set_data("/a", vec![0; 300_000], None)))).await;
        };
        let Some(_held) = hold.poll(env, Box::pin(writes)).await else { return false };

        hold.assert_finishes(env, "the next write", batcher.write(Op::set_data("/a", b"", None))).await.unwrap();
        true
    });
}

/// The padding keeps large transactions from filling the server's heap.
#[test]
fn bulk_writes_send_as_much_padding_as_with_an_empty_send_queue() {
    let count_padding = async |env: &TestEnv| {
        env.other_client.create("/a", b"").await.unwrap();
        let mut writes = BulkWrites::new(&env.client, (0..40).map(|_| Op::set_data("/a", vec![0; 50_000], None)));
        while let Some(written) = writes.next().await {
            written.result.unwrap();
        }
        env.wait_for_retries().await;
        env.requests().iter().filter(|request| request.entries == [OpCode::Check]).count()
    };
    let expected = run(async |env| count_padding(&env).await);
    assert!(expected > 0);

    with_full_send_queue(async |env| assert_eq!(count_padding(env).await, expected));
}
