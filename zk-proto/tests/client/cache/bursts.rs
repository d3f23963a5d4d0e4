//! A cache pauses its reads during a burst of changes only if the server is overloaded.

use std::{cell::Cell, time::Duration};

use tokio::time::{Instant, sleep};
use zk_proto::{
    code::OpCode,
    recipes::{CacheEvent, TreeCache},
    request::Op,
};
use zk_testing::tokio::Cluster;

use crate::support::{cluster::SECOND, fleet::connect};

const NODES: u32 = 1_000;

/// The writer changes five nodes in each step.
const STEP: Duration = Duration::from_millis(10);

struct Burst {
    /// The longest time from a write until the cache showed it.
    worst_lag: Duration,
    /// The cache's reads in each second of the burst.
    reads: Vec<u64>,
}

/// Changes 500 nodes a second. In each step, the server delays its replies by `delay_ms(step)`.
async fn burst(seconds: u32, delay_ms: impl Fn(u32) -> u32) -> Burst {
    let cluster = Cluster::new();
    let (writer, reader) = (connect(&cluster).await, connect(&cluster).await);
    let nodes = (0..NODES).map(|node| Op::create(format!("/t/{node}"), b""));
    writer.multi().create("/t", b"").ops(nodes).await.unwrap();
    let cache = TreeCache::new(&reader, "/t").unwrap();
    cache.synced().await.unwrap();
    let (start, worst_lag) = (Instant::now(), Cell::new(Duration::ZERO));
    let mut events = cache.events();
    let follow = async {
        while let Some(event) = events.next().await {
            let CacheEvent::Updated { path, old, .. } = event else { continue };
            // The first write that the old view lacked.
            let write = path[3..].parse::<u32>().unwrap() + NODES * old.stat.version.unsigned_abs();
            worst_lag.set(worst_lag.get().max(start.elapsed().saturating_sub(STEP * (write / 5))));
        }
    };
    let write = async {
        let read_count = || cluster.requests()[&OpCode::GetData];
        let mut counts = vec![read_count()];
        let mut writes = Vec::new();
        for step in 0..seconds * 100 {
            cluster.delay_replies(Duration::from_millis(delay_ms(step).into()));
            let paths = (5 * step..5 * step + 5).map(|write| format!("/t/{}", write % NODES));
            writes.extend(paths.map(|path| writer.set_data(&path, b"new").send()));
            sleep(STEP).await;
            counts.extend((step % 100 == 99).then(read_count));
        }
        cluster.delay_replies(Duration::ZERO);
        sleep(3 * SECOND).await;
        Vec::from_iter(counts.windows(2).map(|pair| pair[1] - pair[0]))
    };
    let reads = tokio::select! {
        reads = write => reads,
        () = follow => panic!("the cache has ended"),
    };
    let view = cache.snapshot().unwrap();
    let versions: i32 = view.iter().map(|(_, node)| node.unwrap().stat.version).sum();
    assert_eq!(versions.unsigned_abs(), seconds * 500);
    Burst { worst_lag: worst_lag.get(), reads }
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_server_gets_no_reads_for_half_a_session_timeout_at_most() {
    let Burst { reads, .. } = burst(10, |_| 700).await;

    assert_eq!(reads[3..7], [0; 4], "{reads:?}");
    assert!(reads[8..].iter().all(|reads| *reads > 0), "{reads:?}");
}

#[tokio::test(start_paused = true)]
async fn jitter_causes_no_pause() {
    let Burst { worst_lag, .. } = burst(6, |step| step * 37 % 51).await;

    assert!(worst_lag < SECOND / 4, "{worst_lag:?}");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_other_clients_keep_busy_causes_no_pause() {
    let Burst { worst_lag, reads } = burst(6, |_| 250).await;

    assert!(reads.iter().all(|reads| *reads > 0), "{reads:?}");
    assert!(worst_lag < 2 * SECOND, "{worst_lag:?}");
}

#[tokio::test(start_paused = true)]
async fn a_single_stall_causes_no_pause() {
    let Burst { worst_lag, .. } = burst(6, |step| if step == 100 { 1_000 } else { 1 }).await;

    assert!(worst_lag < SECOND * 5 / 4, "{worst_lag:?}");
}
