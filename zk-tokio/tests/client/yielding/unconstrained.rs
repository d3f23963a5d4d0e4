//! Ways to read a backlog that the budget disturbs, and that `unconstrained` repairs.

use std::{future::ready, time::Duration};

use futures_util::{FutureExt, StreamExt, stream::select_all};
use tokio::{
    sync::mpsc,
    task::{coop::unconstrained, yield_now},
    time,
};
use zk_tokio::recipes::TreeCache;

use super::{BACKLOG, cache_with_backlog, server_and_client};

async fn assert_needs_unconstrained(reads_whole_backlog: impl AsyncFn(&TreeCache) -> bool) {
    let (_server, client) = server_and_client().await;
    let cache = cache_with_backlog(&client).await;
    time::pause();

    assert!(!reads_whole_backlog(&cache).await);
    yield_now().await;
    assert!(unconstrained(reads_whole_backlog(&cache)).await);
}

#[tokio::test]
async fn a_short_timeout_beside_a_slow_task() {
    assert_needs_unconstrained(async |cache| {
        let slow_task = tokio::spawn(async {
            loop {
                time::advance(Duration::from_millis(30)).await;
            }
        });
        let mut events = cache.events();
        let mut count = 0;
        while count < BACKLOG && time::timeout(Duration::from_millis(20), events.next()).await.is_ok() {
            count += 1;
        }
        slow_task.abort();
        count == BACKLOG
    })
    .await;
}

#[tokio::test]
async fn a_biased_select_on_a_filtered_stream() {
    assert_needs_unconstrained(async |cache| {
        let (sender, mut requests) = mpsc::unbounded_channel();
        sender.send(()).unwrap();
        let mut last = cache.events().enumerate().filter(|(index, _)| ready(*index == BACKLOG));
        tokio::select! {
            biased;
            _ = last.next() => true,
            _ = requests.recv() => false,
        }
    })
    .await;
}

#[tokio::test]
async fn now_or_never_on_merged_streams() {
    assert_needs_unconstrained(async |cache| {
        let mut merged = select_all([cache.events()]);
        (0..BACKLOG).all(|_| merged.next().now_or_never().is_some())
    })
    .await;
}
