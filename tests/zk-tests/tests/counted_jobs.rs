//! Worker processes on three real servers finish jobs with `ack_with`, which counts each job. A
//! smaller fleet is upgraded from the last release, and rolled back.
//!
//! A worker is this test program again. It begins after a line on its standard input, and stops at
//! the end of that input.
#![cfg(unix)]

use std::{
    cell::Cell,
    collections::BTreeSet,
    env,
    io::{self, Write},
    process::{self, Command},
    thread,
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use zk_blocking::Wait;
use zk_testing::ensemble::Ensemble;
use zk_tests::{
    fleet::{Process, STEP_LIMIT, start_ensemble, this_test, wait_for_end_of_input},
    program::wait_until,
};
use zk_tokio::{
    Client, Error,
    recipes::{AtomicNumber, JobError, Transaction, Utf8, WorkQueue},
};

const WORKERS: usize = 20;
const JOBS: usize = 5_000;
const BATCH: usize = 1_000;

const QUEUE: &str = "/jobs";
const COUNTER: &str = "/done";

/// The longest time for all jobs. Most of it is for a loaded machine.
const RUN_LIMIT: Duration = Duration::from_mins(10);

/// The environment of a worker: its connect string, and the name of its [`Finish`].
const SERVERS_VARIABLE: &str = "ZK_TEST_WORKER_SERVERS";
const FINISH_VARIABLE: &str = "ZK_TEST_WORKER_FINISH";

/// The example `job_loop`, built with the last release.
const RELEASED_VARIABLE: &str = "ZK_TEST_RELEASED_JOB_LOOP";

#[test]
#[ignore = "takes minutes, and needs a real ZooKeeper"]
fn each_job_counts_once_through_kills_of_leaders_and_workers() {
    run_if_worker();
    let mut run = Run::start(Finish::AckWith, WORKERS);
    run.workers.iter_mut().for_each(Worker::begin);

    // Each batch has its own kills, so that the jobs cannot run out while a server restarts.
    let mut victims = (0..WORKERS).cycle();
    for _ in 0..JOBS / BATCH {
        run.put_batch();
        for left in [900, 800, 700, 600, 500] {
            run.wait_for_backlog(left);
            run.restart_worker(victims.next().unwrap());
        }
        assert_ne!(run.wait_for_backlog(400), 0, "the leader was to die among running jobs");
        run.restart_leader();
        run.wait_for_backlog(100);
    }
    run.wait_for_backlog(0);
    run.stop_workers();

    assert_eq!(run.count(), JOBS);
}

#[test]
#[ignore = "takes minutes, and needs a real ZooKeeper"]
fn a_healthy_run_logs_no_warning() {
    run_if_worker();
    for (finish, count) in [(Finish::Ack, 0), (Finish::AckWith, JOBS)] {
        let mut run = Run::start(finish, WORKERS);
        (0..JOBS / BATCH).for_each(|_| run.put_batch());

        let start = Instant::now();
        run.workers.iter_mut().for_each(Worker::begin);
        run.wait_for_backlog(0);
        let rate = JOBS as f64 / start.elapsed().as_secs_f64();
        let logs = run.stop_workers();

        let lines = || logs.iter().flat_map(|log| log.lines());
        let attempts: usize = lines().filter_map(|line| line.strip_prefix("attempts ")?.parse::<usize>().ok()).sum();
        println!("{}: {rate:.0} jobs a second, {:.2} attempts a job", finish.name(), attempts as f64 / JOBS as f64);
        assert_eq!(run.count(), count);
        assert!(logs.iter().all(|log| log.contains(" INFO ")), "each worker was to log its connection");
        let warnings: Vec<_> = lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).collect();
        assert!(warnings.is_empty(), "{warnings:#?}");
    }
}

/// Follows the steps of the changelog. Each tenth job fails at its first attempt.
#[test]
#[ignore = "takes minutes, and needs a real ZooKeeper and the last release"]
fn a_fleet_is_upgraded_and_rolled_back_through_kills_and_does_every_job() {
    const FLEET: usize = 4;
    run_if_worker();
    let mut run = Run::start(Finish::Released, FLEET);
    let queue = WorkQueue::new(&run.client, QUEUE).unwrap().codec(Utf8);
    let mut jobs = BTreeSet::new();
    let mut put = |delay: Duration| {
        let batch = Vec::from_iter((jobs.len()..jobs.len() + 200).map(|number| number.to_string()));
        try_join_all(batch.iter().map(|job| queue.put_after(job, delay))).wait().unwrap();
        jobs.extend(batch);
    };
    let mut logs = Vec::new();

    for finish in [Finish::Runner, Finish::Released] {
        for index in 0..FLEET {
            put(Duration::ZERO);
            run.wait_for_backlog(150);
            // A graceful deploy of this worker, and a crash of the next.
            logs.push((run.workers[index].finish, run.workers[index].stop()));
            run.workers[index] = Worker::start(index, &run.ensemble.connect_string(), finish);
            run.workers[index].begin();
            let victim = (index + 1) % FLEET;
            logs.push((run.workers[victim].finish, run.restart_worker(victim)));
            if finish == Finish::Runner {
                put(Duration::from_secs(if index == 0 { 3_600 } else { 3 }));
            }
            if index == 1 {
                put(Duration::ZERO);
                run.restart_leader();
            }
        }
    }
    run.wait_for_backlog(0);
    assert!(queue.len().wait().unwrap() >= 200, "the last release was not to see the delayed jobs");
    queue.end_delays().wait().unwrap();
    run.wait_for_backlog(0);
    logs.extend(run.stop_workers().into_iter().map(|log| (Finish::Released, log)));

    let done_by = |wanted| {
        let lines = logs.iter().filter(move |(finish, _)| *finish == wanted).flat_map(|(_, log)| log.lines());
        Vec::from_iter(lines.filter_map(|line| line.strip_prefix("done ")).map(str::to_owned))
    };
    let (old, new) = (done_by(Finish::Released), done_by(Finish::Runner));
    println!("{} jobs: {} runs by the last release, and {} by runners", jobs.len(), old.len(), new.len());
    assert!(!old.is_empty() && !new.is_empty());
    assert_eq!(BTreeSet::from_iter(old.into_iter().chain(new)), jobs);
    assert_eq!((queue.len().wait(), queue.dead_letters().len().wait()), (Ok(0), Ok(0)));
}

/// How a worker finishes a job.
#[derive(Clone, Copy, PartialEq)]
enum Finish {
    Ack,
    AckWith,
    Runner,
    /// In the loop of the last release.
    Released,
}

impl Finish {
    fn name(self) -> &'static str {
        match self {
            Self::Ack => "ack",
            Self::AckWith => "ack_with",
            Self::Runner => "runner",
            Self::Released => "released",
        }
    }
}

/// An ensemble, its workers, and a client that puts the jobs and follows the progress.
struct Run {
    workers: Vec<Worker>,
    client: Client,
    ensemble: Ensemble,
    deadline: Instant,
}

impl Run {
    /// Returns when all workers are connected. They have not begun.
    fn start(finish: Finish, workers: usize) -> Self {
        let ensemble = start_ensemble();
        let servers = ensemble.connect_string();
        let client = zk_blocking::builder(&servers).unwrap().request_timeout(STEP_LIMIT).connect().wait().unwrap();
        let workers: Vec<_> = (0..workers).map(|index| Worker::start(index, &servers, finish)).collect();
        wait_until("all workers are connected", || {
            workers.iter().all(|worker| worker.process.log().contains("ready\n"))
        });
        Self { workers, client, ensemble, deadline: Instant::now() + RUN_LIMIT }
    }

    fn put_batch(&self) {
        let queue = WorkQueue::new(&self.client, QUEUE).unwrap();
        try_join_all((0..BATCH).map(|_| queue.put(b"job").into_future())).wait().unwrap();
    }

    /// Waits until at most `limit` jobs are unfinished, and returns their number.
    fn wait_for_backlog(&self, limit: usize) -> usize {
        loop {
            // `WorkQueue::len` would add the load of a child list to each poll.
            let entries = self.client.exists(&format!("{QUEUE}/entries")).wait().unwrap();
            let backlog = entries.map_or(0, |stat| usize::try_from(stat.num_children).unwrap());
            if backlog <= limit {
                return backlog;
            }
            assert!(Instant::now() < self.deadline, "timed out with {backlog} jobs in the queue");
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the log of the killed worker.
    fn restart_worker(&mut self, index: usize) -> String {
        let worker = &mut self.workers[index];
        worker.process.kill();
        let log = worker.process.log();
        *worker = Worker::start(index, &self.ensemble.connect_string(), worker.finish);
        worker.begin();
        log
    }

    fn restart_leader(&self) {
        let leader = self.ensemble.wait_quorum(STEP_LIMIT).unwrap();
        self.ensemble.server(leader).kill().unwrap();
        self.ensemble.start_again(&[leader]).unwrap();
    }

    /// Asserts that each worker exits with success, and returns their logs.
    fn stop_workers(&mut self) -> Vec<String> {
        self.workers.iter_mut().for_each(|worker| worker.process.end_input());
        self.workers.iter_mut().map(Worker::stop).collect()
    }

    fn count(&self) -> usize {
        self.client.quorum_sync().wait().unwrap();
        AtomicNumber::new(&self.client, COUNTER).unwrap().get().wait().unwrap().try_into().unwrap()
    }
}

struct Worker {
    process: Process,
    finish: Finish,
}

impl Worker {
    fn start(index: usize, servers: &str, finish: Finish) -> Self {
        let mut command = this_test();
        if finish == Finish::Released {
            command = Command::new(env::var(RELEASED_VARIABLE).expect(RELEASED_VARIABLE));
            command.arg(servers);
        }
        command.env(SERVERS_VARIABLE, servers).env(FINISH_VARIABLE, finish.name());
        Self { process: Process::start(&mut command, env!("CARGO_TARGET_TMPDIR"), index), finish }
    }

    fn begin(&mut self) {
        self.process.send_line();
    }

    /// Asserts that the worker exits with success, and returns its log.
    fn stop(&mut self) -> String {
        self.process.wait_for_success()
    }
}

/// In a worker process, works and exits.
fn run_if_worker() {
    let Ok(servers) = env::var(SERVERS_VARIABLE) else { return };
    let finish = env::var(FINISH_VARIABLE).unwrap();
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    if finish == Finish::Runner.name() {
        run_jobs(&servers).unwrap();
    } else {
        work(&servers, finish == Finish::AckWith.name()).unwrap();
    }
    process::exit(0);
}

#[tokio::main(flavor = "current_thread")]
async fn run_jobs(servers: &str) -> Result<(), Error> {
    let client = zk_tokio::builder(servers)?.connect_lazy();
    let runner = WorkQueue::new(&client, QUEUE)?.codec(Utf8).work(async |job| {
        tokio::time::sleep(Duration::from_millis(20)).await;
        if job.ends_with('0') && job.attempt() == 1 {
            return Err(JobError::from("the first attempt fails"));
        }
        // One write, so that no line of the log's thread gets into it.
        Ok(io::stderr().write_all(format!("done {}\n", *job).as_bytes())?)
    });
    runner.concurrency(2).until(tokio::task::spawn_blocking(wait_for_end_of_input)).await?;
    client.close().await
}

#[tokio::main(flavor = "current_thread")]
async fn work(servers: &str, is_counted: bool) -> Result<(), Error> {
    let client = zk_tokio::builder(servers)?.connect_lazy();
    let queue = WorkQueue::new(&client, QUEUE)?;
    let done = AtomicNumber::new(&client, COUNTER)?;
    client.connected().await?;
    eprintln!("ready");
    tokio::task::spawn_blocking(|| io::stdin().lines().next()).await.unwrap();
    let mut stop = tokio::task::spawn_blocking(wait_for_end_of_input);

    let attempts = Cell::new(0);
    loop {
        let delivery = tokio::select! {
            biased;
            _ = &mut stop => break,
            delivery = queue.take() => delivery?,
        };
        let finished = if is_counted {
            let count_job = async |nodes: &mut Transaction| {
                attempts.set(attempts.get() + 1);
                let count = done.get_in(nodes).await?;
                done.set_in(nodes, count + 1)
            };
            delivery.ack_with(count_job).await
        } else {
            attempts.set(attempts.get() + 1);
            delivery.ack().await
        };
        if let Err(error) = finished {
            tracing::warn!("{error}");
        }
    }
    eprintln!("attempts {}", attempts.get());
    client.close().await
}
