//! Caches under load and concurrent changes.

use std::{collections::BTreeSet, future::poll_fn, pin::pin};

use tokio::time::{Instant, sleep, timeout};
use zk_proto::{
    ErrorKind, Limits,
    client::Builder,
    recipes::{CacheEvent, ChildrenCache, TreeCache},
};

use crate::support::{cluster::SECOND, edge_cases::cluster_and_two_clients};

#[tokio::test(start_paused = true)]
async fn a_cache_is_complete_when_synced_although_the_send_queue_was_full() {
    let (cluster, _, operator) = cluster_and_two_clients().await;
    let mut limits = Limits::default();
    limits.backlog_requests = 8;
    limits.in_flight_requests = 4;
    let client = cluster.connect_with(Builder::new("cluster").unwrap().limits(limits)).await.unwrap();
    operator.multi().create("/members", b"").create("/members/a", b"").await.unwrap();
    let round_trip = SECOND / 10;
    cluster.delay_replies(round_trip);
    // Far more calls than the 8 + 4 that fit. An awaited call is queued anyway.
    let mut load = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let client = client.clone();
        load.spawn(async move { client.exists("/").await });
    }
    // Let the tasks fill the queue, but continue before the first reply.
    sleep(round_trip / 2).await;
    // `send` respects the limit, so it shows that the queue is full.
    assert_eq!(client.exists("/").send().await, Err(ErrorKind::Full.into()));

    let view = ChildrenCache::new(&client, "/members").unwrap().synced().await.unwrap();

    assert_eq!(view.len(), 1);
}

/// If the caller is on another thread than the driver, each needless wake is a context switch.
#[tokio::test(start_paused = true)]
async fn a_loading_cache_wakes_readers_of_events_but_not_callers_of_synced() {
    let (cluster, client, operator) = cluster_and_two_clients().await;
    let paths: Vec<_> = (0..500).map(|number| format!("/tree/{number}")).collect();
    paths.iter().fold(operator.multi().create("/tree", b""), |multi, path| multi.create(path, b"")).await.unwrap();
    cluster.delay_replies(SECOND / 20);
    let cache = TreeCache::new(&client, "/tree").unwrap();
    let mut events = cache.events();
    let steps = tokio::spawn(async move {
        let mut arrivals = BTreeSet::new();
        while let Some(CacheEvent::Added { .. }) = events.next().await {
            arrivals.insert(Instant::now());
        }
        arrivals.len()
    });

    let mut synced = pin!(cache.synced());
    let mut polls = 0;
    let view = poll_fn(|cx| {
        polls += 1;
        synced.as_mut().poll(cx)
    })
    .await;

    assert_eq!(view.unwrap().len(), 501);
    assert_eq!(polls, 3, "one poll starts the wait, one follows the load, and one the turn of the driver");
    let steps = steps.await.unwrap();
    assert!(steps >= 3, "the load had only {steps} steps");
}

/// Changes arrive faster than replies, so the cache always has reads in flight. `synced` must wait
/// only for the changes that the client knew of, or it would never return.
#[tokio::test(start_paused = true)]
async fn a_cache_gets_synced_while_nodes_with_children_are_added() {
    let (cluster, client, operator) = cluster_and_two_clients().await;
    operator.multi().create("/jobs", b"").create("/jobs/old", b"").create("/jobs/old/state", b"").await.unwrap();
    cluster.delay_replies(SECOND / 20);
    let cache = TreeCache::new(&client, "/jobs").unwrap();
    let mut synced = pin!(cache.synced());
    let mut writes = Vec::new();

    // Add a job every 10 ms for 2 s, which is 40 round trips of 50 ms. The first read of this small
    // tree needs only a few.
    for job in 0..200 {
        let path = format!("/jobs/{job}");
        let state = format!("/jobs/{job}/state");
        // Each write also changes `/jobs/old`, so the cache must keep rereading a node of the
        // initial tree. Awaiting the write would slow the loop to one job per round trip.
        writes.push(operator.multi().create(&path, b"").create(&state, b"").set_data("/jobs/old", b"", None).send());
        // This timeout is also the pause between two jobs.
        if let Ok(view) = timeout(SECOND / 100, &mut synced).await {
            assert!(view.unwrap().get("/jobs/old/state").unwrap().is_some());
            return;
        }
    }
    panic!("not synced after 40 round trips");
}
