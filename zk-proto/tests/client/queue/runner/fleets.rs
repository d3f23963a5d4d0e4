//! Fleets of runners through deploys, kills, outages and broken hosts.

use zk_proto::recipes::{AtomicNumber, JobError, Transaction, ValueCodec};
use zk_testing::size::sized;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_deploy_during_a_downstream_outage_costs_no_attempt_and_ends_no_delay() {
    for (processes, outage, deploy_at, step) in
        [(3, 200, 130, 10), (10, 120, 30, 5), (10, 120, 65, 5), (3, 120, 65, 10), (3, 180, 65, 10)]
    {
        let start = Instant::now();
        let (service, client) = Service::new(1, Arc::new(move |_, _| (MS, start.elapsed() >= SECOND * outage))).await;
        let service = Service { attempts: 8, ..service };
        fill(&queue(&client), 0..20).await;
        let old = service.start_many(processes).await;
        sleep(SECOND * deploy_at).await;

        let mut new = Vec::new();
        for process in old {
            new.push(service.start().await);
            process.stop().await;
            sleep(SECOND * step).await;
        }

        service.log.wait_for(20).await;
        assert_eq!(take_dead_letters(&client).await.len(), 0);
        let runs = service.log.runs();
        assert!(runs.keys.values().all(|keys| keys.len() == 1));
        assert_eq!(BTreeSet::from_iter(runs.keys.values()).len(), 20);
        assert!(
            runs.starts
                .values()
                .flat_map(|starts| starts.array_windows())
                .all(|[one, next]| *next - *one >= 2 * SECOND)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn thousands_of_failing_jobs_do_not_hold_up_good_ones() {
    let bad = sized(1_500, 5_000);
    let (service, client) = Service::new(16, Arc::new(move |job, _| (10 * MS, job >= bad))).await;
    fill(&queue(&client), 0..bad + 20).await;
    let _fleet = service.start_many(3).await;

    assert!(service.log.wait_for(20).await < 3 * SECOND);

    // Meanwhile, the bad jobs have their first retries.
    for later in 1..=10 {
        sleep(SECOND / 2).await;
        queue(&client).put(&(bad + 20 + later)).await.unwrap();
        assert!(service.log.wait_for(20 + later as usize).await < 3 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_host_sends_no_job_to_the_dead_letters() {
    for (jobs, job_time, gap) in [(sized(40, 200), 20 * SECOND, Duration::ZERO), (20, SECOND, 10 * SECOND)] {
        for attempts in [3, 8] {
            let (healthy, client) = Service::new(2, succeeding_after(job_time)).await;
            let healthy = Service { attempts, ..healthy };
            let broken = Service { concurrency: 16, plan: Arc::new(|_, _| (Duration::ZERO, false)), ..healthy.clone() };
            let _fleet = (broken.start().await, healthy.start_many(2).await);

            for job in 0..jobs {
                queue(&client).put(&job).await.unwrap();
                sleep(gap).await;
            }

            healthy.log.wait_for(jobs as usize).await;
            assert_eq!(take_dead_letters(&client).await.len(), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_that_fail_on_every_host_become_dead_letters() {
    for (processes, jobs, most_attempts) in [(1, 1, 3), (1, 20, 3), (3, 1, 9), (3, 20, 9)] {
        let (service, client) = Service::new(4, Arc::new(|_, _| (MS, false))).await;
        let service = Service { attempts: 3, ..service };
        fill(&queue(&client), 0..jobs).await;
        let _fleet = service.start_many(processes).await;

        sleep(300 * SECOND).await;

        let reasons = take_dead_letters(&client).await;
        assert_eq!(
            Vec::from_iter(reasons.into_values()),
            vec!["attempt 3: the downstream service is down"; jobs as usize]
        );
        assert!(service.log.runs().starts.values().all(|starts| (3..=most_attempts).contains(&starts.len())));
    }
}

#[tokio::test(start_paused = true)]
async fn conflicts_of_ack_with_repeat_no_job_whatever_the_request_timeout() {
    let jobs = sized(200, 800);
    for is_runner in [true, false] {
        let (service, client) = Service::new(1, succeeding_after(20 * MS)).await;
        service.cluster.delay_replies(10 * MS);
        fill(&queue(&client), 0..jobs).await;
        let mut workers = tokio::task::JoinSet::new();
        for _ in 0..30 {
            let builder = zk_proto::client::Builder::new("cluster").unwrap().request_timeout(SECOND / 2);
            let client = service.cluster.connect_with(builder).await.unwrap();
            let Service { log, plan, .. } = service.clone();
            workers.spawn(async move {
                let (queue, sent) = (queue(&client), AtomicNumber::new(&client, "/sent").unwrap());
                let count = async |nodes: &mut Transaction| {
                    let count = sent.get_in(nodes).await?;
                    sent.set_in(nodes, count + 1)
                };
                if is_runner {
                    let runner = queue.work(async |job| {
                        log.run_job(&job, &plan).await?;
                        Ok::<_, JobError>(job.ack_with(count).await?)
                    });
                    return runner.until(std::future::pending::<()>()).await.unwrap();
                }
                loop {
                    let delivery = queue.take().await.unwrap();
                    log.run(Count.read(&delivery.item().data()).unwrap(), "", &plan).await.unwrap();
                    delivery.ack_with(count).await.unwrap();
                }
            });
        }

        while !queue(&client).is_empty().await.unwrap() {
            assert!(workers.try_join_next().is_none(), "a worker has ended");
            sleep(SECOND).await;
        }

        assert_eq!(service.log.runs().done.len(), jobs as usize);
        assert_eq!(AtomicNumber::new(&client, "/sent").unwrap().get().await, Ok(jobs.into()));
    }
}

#[tokio::test(start_paused = true)]
async fn kills_lose_no_job_and_let_none_run_twice_at_once() {
    let jobs = sized(500, 2_000);
    let (service, client) = Service::new(16, Arc::new(|job, tries| (200 * MS, tries >= job as usize % 6))).await;
    fill(&queue(&client), 0..jobs).await;
    let mut fleet = service.start_many(3).await;

    for round in 0..12 {
        sleep(4_321 * MS).await;
        for _ in 0..if round == 6 { 3 } else { 1 } {
            fleet.remove(0).kill();
            fleet.push(service.start().await);
        }
    }

    service.log.wait_for(jobs as usize).await;
    sleep(60 * SECOND).await;
    assert_eq!(service.log.runs().overlaps, 0);
    assert_eq!((queue(&client).len().await, take_dead_letters(&client).await.len()), (Ok(0), 0));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_kills_its_process_is_diverted_without_its_neighbours() {
    let (service, client) = Service::new(16, succeeding_after(SECOND)).await;
    let service = Service { attempts: 8, ..service };
    fill(&queue(&client), 0..16).await;
    let is_diverted = || service.cluster.children("/jobs-dead/entries").is_some_and(|names| !names.is_empty());

    while !is_diverted() {
        let process = service.start().await;
        while !service.log.runs().running.contains(&0) && !is_diverted() {
            sleep(200 * MS).await;
        }
        process.kill();
        sleep(SECOND).await;
    }
    let _last = service.start().await;

    service.log.wait_for(15).await;
    assert_eq!(service.log.runs().starts[&0].len(), 8);
    let reason = "attempt 8: its worker has died, or has given it back".to_owned();
    assert_eq!(take_dead_letters(&client).await, BTreeMap::from([(vec![0; 4], reason)]));
}

impl Service {
    /// Starts a process with a loop of takes.
    async fn start_loop(&self, counts_claims: bool) -> Process {
        let client = self.cluster.connect().await.unwrap();
        let (stop, mut stopped) = oneshot::channel();
        let Self { log, plan, .. } = self.clone();
        let queue = if counts_claims { queue(&client).divert_after(8) } else { queue(&client) };
        let task = tokio::spawn(async move {
            loop {
                let delivery = tokio::select! {
                    biased;
                    _ = &mut stopped => break,
                    delivery = queue.take() => delivery.unwrap(),
                };
                let item = delivery.item();
                match log.run(Count.read(&item.data()).unwrap(), item.key().unwrap(), &plan).await {
                    Ok(()) => delivery.ack().await.unwrap(),
                    Err(_) => delivery.nack_after(2 * SECOND).await.unwrap(),
                }
            }
        });
        Process { client, stop, task }
    }
}

#[tokio::test(start_paused = true)]
async fn loops_and_runners_replace_each_other_and_run_each_job_once() {
    let jobs = sized(500, 2_000);
    for counts_claims in [true, false] {
        let plan: Plan = Arc::new(|job, tries| (MS * (20 + job as u32 % 100), job % 10 != 0 || tries >= 3));
        let (service, client) = Service::new(4, plan).await;
        fill(&queue(&client), 0..jobs - 200).await;
        for job in jobs - 200..jobs {
            queue(&client).put_after(&job, SECOND * (job as u32 % 200)).await.unwrap();
        }
        let mut fleet = futures_util::future::join_all((0..4).map(|_| service.start_loop(counts_claims))).await;

        for step in 0..8 {
            sleep(3 * SECOND).await;
            fleet.push(if step < 4 { service.start().await } else { service.start_loop(counts_claims).await });
            fleet.remove(0).stop().await;
        }
        queue(&client).end_delays().await.unwrap();

        assert!(service.log.wait_for(jobs as usize).await < 60 * SECOND);
        sleep(200 * SECOND).await;
        let runs = service.log.runs();
        assert_eq!((runs.done.len(), runs.overlaps), (jobs as usize, 0));
        assert!(runs.keys.values().all(|keys| keys.len() == 1));
    }
}

#[tokio::test(start_paused = true)]
async fn failing_jobs_back_off_while_the_only_other_runner_is_in_a_long_job() {
    let (service, client) =
        Service::new(1, Arc::new(|job, _| if job == 0 { (1_800 * SECOND, true) } else { (MS, false) })).await;
    queue(&client).put(&0).await.unwrap();
    let _busy = service.start().await;
    sleep(SECOND).await;
    // A runner restores its node.
    let node = service.cluster.children("/jobs/workers").unwrap().remove(0);
    client.delete(&format!("/jobs/workers/{node}")).await.unwrap();
    fill(&queue(&client), 1..21).await;

    let _failing = Service { concurrency: 16, attempts: 5, ..service.clone() }.start().await;
    sleep(1_700 * SECOND).await;

    assert_eq!(queue(&client).dead_letters().len().await, Ok(0));
    assert!(service.log.runs().starts.values().all(|starts| starts.len() < 45));
}
