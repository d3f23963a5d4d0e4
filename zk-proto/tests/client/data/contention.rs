//! The throughput of a number as more tasks add to it.

use zk_proto::recipes::AtomicNumber;

use crate::support::contention::{Expected, MEASURED_ROUND_TRIPS, Sessions, assert_throughputs, measure_throughputs};

#[tokio::test(start_paused = true)]
async fn all_tasks_of_a_client_add_to_a_number_in_two_round_trips() {
    let measured = measure_throughputs(Sessions::Shared, async |client, counter| {
        let number = AtomicNumber::new(&client, "/number").unwrap();
        loop {
            number.add(1).await.unwrap();
            counter.increment();
        }
    })
    .await;

    // A read and a write complete one addition for every task, so each task makes 30.
    assert_throughputs(&measured, Expected { operations: [30, 150, 600, 3_000], max_requests_per_operation: 2 });
    // The tasks share each read and each write, so there is one request per round trip.
    assert!(measured.iter().all(|run| run.requests == u64::from(MEASURED_ROUND_TRIPS)), "{measured:?}");
}
