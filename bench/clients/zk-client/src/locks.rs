//! Locks, measured by the number of round trips.

use std::{
    env,
    time::{Duration, Instant},
};

use bench_harness::{Order, print_metric};
use zk_proto::{client::Client, recipes::Lock};

use crate::Runtime;

/// The delay that the server adds to each reply, which is nearly all of a round trip.
fn round_trip() -> f64 {
    let delay = env::var("BENCH_DELAY_MS").ok().and_then(|text| text.parse().ok());
    f64::from(delay.unwrap_or(5_u32)) / 1e3
}

/// Measures a lock without other contenders.
pub(crate) async fn uncontended(client: &Client, order: &Order) {
    let lock = Lock::new(client, "/lock").expect("a good path");
    // The first request creates the lock's node.
    lock.acquire().await.expect("it is free").release().await.expect("it was held");
    let (mut acquire, mut release) = (Vec::new(), Vec::new());
    for _ in 0..order.operations {
        let began = Instant::now();
        let held = lock.acquire().await.expect("it is free");
        acquire.push(began.elapsed());
        let began = Instant::now();
        held.release().await.expect("it was held");
        release.push(began.elapsed());
    }
    print_metric("acquire_round_trips", median(acquire) / round_trip());
    print_metric("release_round_trips", median(release) / round_trip());
}

/// Measures a lock with many waiters, which release it at once.
pub(crate) async fn chain<R: Runtime>(client: &Client, order: &Order) {
    let first = Lock::new(client, "/lock").expect("a good path").acquire().await.expect("it is free");
    let contenders: Vec<_> = (0..order.operations)
        .map(|_| {
            let lock = Lock::new(client, "/lock").expect("a good path").fast_handover();
            R::spawn(async move { lock.acquire().await.expect("it is its turn").release().await.expect("it was held") })
        })
        .collect();
    // By then all waiters are in the queue.
    R::sleep(Duration::from_secs(1)).await;
    let began = Instant::now();
    first.release().await.expect("it was held");
    for contender in contenders {
        contender.await;
    }
    print_metric("handover_round_trips", began.elapsed().as_secs_f64() / order.operations as f64 / round_trip());
}

fn median(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64()
}
