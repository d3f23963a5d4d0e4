//! A burst of reads on a session that was idle.

use std::time::{Duration, Instant};

use crate::{Args, Client, Latencies, SMALL_DATA, client::reads, next_node, print_metric};

/// The session timeout with which the caller of [`run`] connects. It is this project's default.
///
/// The value affects the result. This project's client limits its requests in flight, based on how
/// many replies arrived in the last sixteenth of the timeout (625 ms). `IDLE` is longer than that,
/// so each measured burst starts with a reduced limit.
pub const TIMEOUT: Duration = Duration::from_secs(10);

const IDLE: Duration = Duration::from_secs(1);
const BURSTS: usize = 3;
const WARM_UP_BURSTS: usize = 10;

/// Prints the median time of a burst of `args.operations` reads.
pub async fn run<C: Client>(client: &C, args: &Args) {
    let in_flight = args.operations;
    let bursts = |count: usize| {
        let total = count * args.operations;
        reads(client, next_node, SMALL_DATA.len(), total, in_flight)
    };
    bursts(WARM_UP_BURSTS).await;
    let mut times = Latencies::default();
    for _ in 0..BURSTS {
        C::sleep(IDLE).await;
        let began = Instant::now();
        bursts(1).await;
        times.record(began.elapsed());
    }
    print_metric("burst_ms", times.median().as_secs_f64() * 1e3);
}
