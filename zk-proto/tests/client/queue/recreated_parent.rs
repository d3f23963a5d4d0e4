//! A queue whose node Curator creates as a container. When the server deletes that node, the names
//! of the items repeat.

use std::pin::pin;

use crate::prelude::*;

async fn put_as_curator(env: &TestEnv, item: &str) {
    if env.czxid("/q").is_none() {
        env.other_client.create("/q", b"").container().await.unwrap();
    }
    env.other_client.create("/q/qn-", item).sequential().await.unwrap();
}

/// One consumer pauses after it has read the only item. Another takes that item, and the queue
/// stays empty for a while before "second" is put. Returns what the two consumers take.
async fn take_beside_a_paused_consumer(env: &TestEnv, is_exact: bool) -> [Bytes; 2] {
    let [ours, theirs] = [&env.client, &env.other_client].map(|client| {
        let queue = Queue::new(client, "/q").unwrap().layout(QueueLayout::Simple);
        if is_exact { queue.exact() } else { queue }
    });
    // Without this node, an exact take would fail once, and read again.
    ensure_path(&env.other_client, "/q-receipts", None).await.unwrap();
    let mut paused = pin!(ours.take());
    while env.sent_count(OpCode::GetData) == 0 {
        assert!(poll_once(&mut paused).await.is_none());
        env.sleep_ms(1).await;
    }

    let taken = theirs.take().await;
    // The server deletes empty containers every 10 s.
    env.sleep_ms(11_000).await;
    put_as_curator(env, "second").await;
    [taken, paused.await].map(|taken| taken.unwrap().into_item().data())
}

#[test]
fn a_paused_consumer_returns_the_item_that_it_deletes_in_a_recreated_container() {
    for is_exact in [false, true] {
        run(async |env| {
            put_as_curator(&env, "first").await;
            // This comes too late, because the container exists.
            ensure_path(&env.client, "/q", None).await.unwrap();

            assert_eq!(take_beside_a_paused_consumer(&env, is_exact).await, ["first", "second"]);
            assert!(env.children("/q").is_empty());
        });
    }
}

#[test]
fn each_item_is_taken_once_if_the_path_is_created_before_its_first_use() {
    for is_exact in [false, true] {
        run(async |env| {
            ensure_path(&env.client, "/q", None).await.unwrap();
            put_as_curator(&env, "first").await;

            assert_eq!(take_beside_a_paused_consumer(&env, is_exact).await, ["first", "second"]);
        });
    }
}
