//! A burst of reads on a session that was idle.

use std::time::{Duration, Instant};

use crate::{Client, Latencies, Order, SMALL_DATA, client::reads, next_node, print_metric};

/// The session timeout: this project's default. Its window remembers a sixteenth of that.
pub const TIMEOUT: Duration = Duration::from_secs(10);

const IDLE: Duration = Duration::from_secs(1);
const BURSTS: usize = 3;
const WARM_UP_BURSTS: usize = 10;

/// Prints the median time of a burst of the order's size.
pub async fn run<C: Client>(client: &C, order: &Order) {
    let bursts = |count| reads(client, next_node, SMALL_DATA.len(), count * order.operations, order.operations);
    bursts(WARM_UP_BURSTS).await;
    let mut times = Latencies::default();
    for _ in 0..BURSTS {
        C::sleep(IDLE).await;
        let began = Instant::now();
        bursts(1).await;
        times.note(began.elapsed());
    }
    print_metric("burst_ms", times.median().as_secs_f64() * 1e3);
}
