//! The throughput of an election as more candidates compete.

use zk_proto::recipes::LeaderLatch;

use crate::support::contention::{Expected, Sessions, assert_throughputs, measure_throughputs};

/// An election uses the same queue as a lock. But a candidate leads only after it has read its own
/// node. Waiters do that in advance, whereas a single worker needs a third round trip for it.
#[tokio::test(start_paused = true)]
async fn a_fast_leader_handover_takes_one_round_trip_and_seven_requests() {
    let measured = measure_throughputs(Sessions::PerWorker, async |client, counter| {
        let candidate = LeaderLatch::new(&client, "/election").unwrap().fast_handover().campaign();
        loop {
            let term = candidate.gained().await.unwrap();
            counter.increment();
            candidate.relinquish(&term);
        }
    });

    assert_throughputs(&measured.await, Expected { operations: [20, 60, 60, 60], max_requests_per_operation: 7 });
}
