//! Ways to poll the client that a yield must not harm.

use std::{future::poll_fn, pin::pin, task::Poll};

use futures_util::{
    FutureExt, StreamExt,
    future::join_all,
    stream::{FuturesUnordered, select_all},
};
use tokio::task::{block_in_place, coop, yield_now};
use zk_blocking::Wait;
use zk_tokio::{
    recipes::{BulkWrites, LeaderLatch, Lock, TreeWalk},
    request::Op,
};

use super::{BACKLOG, TIMEOUT, cache_with_backlog, server_and_client, use_up_budget};

/// Polls `future` once, with the waker of the caller's task.
async fn is_ready(future: impl Future) -> bool {
    let mut future = pin!(future);
    poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx).is_ready())).await
}

#[tokio::test]
async fn now_or_never_drains_a_whole_backlog() {
    let (_server, client) = server_and_client().await;
    let cache = cache_with_backlog(&client).await;
    let mut events = cache.events();

    for _ in 0..BACKLOG {
        assert!(events.next().now_or_never().is_some());
    }
}

#[tokio::test]
async fn a_drain_by_polling_stops_with_the_budget_and_loses_nothing() {
    let (_server, client) = server_and_client().await;
    let cache = cache_with_backlog(&client).await;
    let mut events = cache.events();
    yield_now().await;

    let mut drained = 0;
    while is_ready(events.next()).await {
        drained += 1;
    }

    assert_eq!(drained, 128 + 1);
    let expected = cache.events().skip(drained).next().await;
    assert_eq!(format!("{:?}", events.next().await), format!("{expected:?}"));
}

#[tokio::test]
async fn a_biased_select_directly_on_a_stream_keeps_its_order() {
    let (_server, client) = server_and_client().await;
    let cache = cache_with_backlog(&client).await;
    let mut events = cache.events();

    for _ in 0..BACKLOG {
        tokio::select! {
            biased;
            _ = events.next() => {}
            () = async {} => panic!("the later branch has overtaken a ready event"),
        }
    }
}

#[tokio::test]
async fn combinators_get_every_result() {
    let (_server, client) = server_and_client().await;
    let cache = cache_with_backlog(&client).await;
    let backlog = || cache.events().take(BACKLOG);
    let errors: FuturesUnordered<_> = (0..BACKLOG).map(|_| client.get_data("invalid").into_future()).collect();

    assert_eq!(errors.count().await, BACKLOG);
    assert_eq!(select_all((0..5).map(|_| backlog())).count().await, 5 * BACKLOG);
    let chunks: Vec<usize> = backlog().ready_chunks(BACKLOG).map(|chunk| chunk.len()).collect().await;
    assert_eq!(chunks.iter().sum::<usize>(), BACKLOG);
    assert!(chunks.len() < 10, "{chunks:?}");
}

#[tokio::test]
async fn valid_calls_among_invalid_ones_keep_their_order() {
    let (_server, client) = server_and_client().await;
    client.create("/a", b"").await.unwrap();
    let paths = ["invalid", "/a"].into_iter().cycle().take(2 * BACKLOG);

    let results = join_all(paths.map(|path| client.set_data(path, b"").into_future())).await;

    let versions: Vec<_> = results.iter().flatten().map(|stat| stat.version).collect();
    assert_eq!(versions.len(), BACKLOG);
    assert!(versions.is_sorted());
}

#[tokio::test]
async fn another_executor_inside_a_task_gets_every_result() {
    let (_server, client) = server_and_client().await;
    let cache = cache_with_backlog(&client).await;
    let mut events = cache.events();

    for _ in 0..BACKLOG {
        events.next().wait_or_none(TIMEOUT).unwrap().unwrap();
        client.get_data("invalid").wait_or_none(TIMEOUT).unwrap().unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn block_in_place_lets_another_executor_use_tokios_locks_after_a_backlog() {
    let (_server, client) = server_and_client().await;
    let cache = cache_with_backlog(&client).await;
    let count_and_lock = async move {
        let count = cache.events().take(BACKLOG).count().await;
        *tokio::sync::Mutex::new(count).lock().await
    };

    let task = tokio::spawn(async move { block_in_place(|| count_and_lock.wait_or_none(TIMEOUT)) });

    assert_eq!(task.await.unwrap().unwrap(), BACKLOG);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn calls_walks_and_bulk_writes_spend_no_budget() {
    let (_server, client) = server_and_client().await;
    drop(cache_with_backlog(&client).await);
    yield_now().await;

    // The driver runs on the worker thread, and `wait` never renews this thread's budget.
    assert_eq!(TreeWalk::new(&client, "/tree").unwrap().count().wait(), BACKLOG + 1);
    let writes = (0..BACKLOG).map(|_| Op::set_data("/tree", b"", None));
    assert_eq!(BulkWrites::new(&client, writes).count().wait(), BACKLOG);
    for _ in 0..200 {
        client.exists("/").wait().unwrap();
    }

    assert!(coop::has_budget_remaining());
}

#[tokio::test]
async fn the_first_event_and_every_loss_are_ready_without_budget() {
    let (_server, client) = server_and_client().await;
    let (_, watcher) = client.exists("/a").watch().await.unwrap();
    client.create("/a", b"").await.unwrap();
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    let term = candidate.gained().await.unwrap();
    client.close().await.unwrap();

    use_up_budget().await;

    assert!(is_ready(watcher.changed()).await);
    assert!(is_ready(candidate.lost(&term)).await);
    assert!(is_ready(guard.lost()).await);
    assert!(is_ready(guard.run(async { panic!("the work runs after the loss") })).await);
}
