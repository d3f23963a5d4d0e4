//! The requests, round trips and order of a runner's jobs.

use zk_proto::code::OpCode;

use super::*;
use crate::support::cluster::{MINUTE, ROUND_TRIP, request_count};

#[derive(Debug)]
struct Cost {
    round_trips: f64,
    requests: f64,
    lists: u64,
}

/// Returns what one of 1,000 jobs costs a slot, once the runners have started.
async fn measure(processes: usize, job_time: Duration, backlog: i32, delayed: u32) -> Cost {
    let (service, client) = Service::new(16, succeeding_after(job_time)).await;
    let queue = queue(&client);
    fill(&queue, 0..backlog).await;
    let put = |number| queue.put_after(&-1, 1_000 * MINUTE + SECOND * number);
    futures_util::future::try_join_all((0..delayed).map(put)).await.unwrap();
    service.cluster.delay_replies(ROUND_TRIP);
    let _fleet = service.start_many(processes).await;
    service.log.wait_for(500).await;
    let counts = || {
        (
            service.log.runs().done.len(),
            request_count(&service.cluster),
            service.cluster.requests()[&OpCode::GetChildren2],
        )
    };
    let (jobs_before, requests_before, lists_before) = counts();

    let time = service.log.wait_for(1_500).await;

    let (jobs, requests, lists) = counts();
    let jobs = (jobs - jobs_before) as f64;
    let slot_time = time.as_secs_f64() * (processes * 16) as f64 / jobs - job_time.as_secs_f64();
    Cost {
        round_trips: slot_time / ROUND_TRIP.as_secs_f64(),
        requests: (requests - requests_before) as f64 / jobs,
        lists: lists - lists_before,
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_job_costs_one_round_trip_and_three_requests_whatever_else_waits() {
    for (backlog, delayed) in [(2_000, 0), (20_000, 0), (2_000, 200), (2_000, 2_000)] {
        let cost = measure(1, Duration::ZERO, backlog, delayed).await;

        assert!(cost.round_trips <= 1.15 && cost.requests <= 3.05 && cost.lists == 0, "{backlog}, {delayed}: {cost:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_job_costs_four_requests_and_no_list() {
    let cost = measure(1, 200 * MS, 2_000, 0).await;
    assert!(cost.requests <= 4.05 && cost.lists == 0, "{cost:?}");

    assert_eq!(measure(1, MINUTE, 2_000, 0).await.lists, 0);
}

#[tokio::test(start_paused = true)]
async fn competing_runners_waste_few_requests() {
    let cost = measure(4, Duration::ZERO, 5_000, 0).await;

    assert!(cost.round_trips <= 1.7 && cost.requests <= 4.0, "{cost:?}");
}

#[tokio::test(start_paused = true)]
async fn an_idle_runner_sends_nothing_for_delayed_items_and_starts_a_new_job_at_once() {
    let (service, client) = Service::new(16, succeeding_after(Duration::ZERO)).await;
    let queue = queue(&client);
    let put = |number| queue.put_after(&-1, 1_000 * MINUTE + SECOND * number);
    futures_util::future::try_join_all((0..1_000).map(put)).await.unwrap();
    let _runner = service.start().await;
    sleep(5 * MINUTE).await;
    let without_checks =
        || request_count(&service.cluster) - service.cluster.requests().get(&OpCode::Exists).unwrap_or(&0);
    let before = without_checks();

    sleep(10 * MINUTE).await;
    assert_eq!(without_checks() - before, 0);

    queue.put(&1).await.unwrap();
    assert!(service.log.wait_for(1).await < 20 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_lone_runner_keeps_the_order_of_short_and_long_queues() {
    for (concurrency, jobs) in [(1, 30), (1, 400), (16, 400)] {
        let (service, client) = Service::new(concurrency, succeeding_after(Duration::ZERO)).await;
        fill(&queue(&client), 0..jobs).await;

        let _runner = service.start().await;

        service.log.wait_for(jobs as usize).await;
        assert_eq!(service.log.runs().done, Vec::from_iter(0..jobs));
    }
}

#[tokio::test(start_paused = true)]
async fn an_urgent_job_overtakes_one_that_was_read_ahead() {
    let (service, client) =
        Service::new(1, Arc::new(|job, _| (if job == 50 { MINUTE } else { Duration::ZERO }, true))).await;
    fill(&queue(&client), 0..400).await;
    let _runner = service.start().await;
    sleep(MINUTE / 2).await;

    queue(&client).put_with_priority(-1, &1_000).await.unwrap();

    service.log.wait_for(401).await;
    assert_eq!(service.log.runs().done[50..53], [50, 1_000, 51]);
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_killed_runner_do_not_wait_for_the_backlog() {
    let (service, client) = Service::new(4, succeeding_after(SECOND)).await;
    fill(&queue(&client), 0..2_000).await;
    let mut fleet = service.start_many(2).await;
    sleep(10 * SECOND + SECOND / 2).await;

    fleet.remove(0).kill();
    sleep(MINUTE).await;

    let runs = service.log.runs();
    assert_eq!(runs.starts.values().filter(|starts| starts.len() == 2).count(), 4);
}
