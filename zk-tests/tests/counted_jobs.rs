//! Worker processes on three real servers finish jobs with `ack_with`, which counts each job.
//!
//! A worker is this test program again. It begins after a line on its standard input, and stops at
//! the end of that input.
#![cfg(unix)]

use std::{
    cell::Cell,
    env,
    fs::{self, File},
    io::{self, Write},
    path::PathBuf,
    process::{self, Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use zk_blocking::Wait;
use zk_testing::ensemble::{Builder, Ensemble};
use zk_tests::program::wait_until;
use zk_tokio::{
    Client, Error,
    recipes::{AtomicNumber, WorkQueue},
};

const WORKERS: usize = 20;
const JOBS: usize = 5_000;
const BATCH: usize = 1_000;

const QUEUE: &str = "/jobs";
const COUNTER: &str = "/done";

/// The longest time for all jobs. Most of it is for a loaded machine.
const RUN_LIMIT: Duration = Duration::from_secs(600);
/// The longest time for one call, an election or a worker's shutdown.
const STEP_LIMIT: Duration = Duration::from_secs(60);

/// The environment of a worker: its connect string, and the name of its [`Finish`].
const SERVERS_VARIABLE: &str = "ZK_TEST_WORKER_SERVERS";
const FINISH_VARIABLE: &str = "ZK_TEST_WORKER_FINISH";

#[test]
#[ignore = "takes minutes, and needs a real ZooKeeper"]
fn each_job_counts_once_through_kills_of_leaders_and_workers() {
    run_if_worker();
    let mut run = Run::start(Finish::AckWith);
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
        let mut run = Run::start(finish);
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

/// How a worker finishes a job.
#[derive(Clone, Copy)]
enum Finish {
    Ack,
    AckWith,
}

impl Finish {
    fn name(self) -> &'static str {
        match self {
            Self::Ack => "ack",
            Self::AckWith => "ack_with",
        }
    }
}

/// An ensemble, its workers, and a client that puts the jobs and follows the progress.
struct Run {
    workers: Vec<Worker>,
    client: Client,
    ensemble: Ensemble,
    finish: Finish,
    deadline: Instant,
}

impl Run {
    /// Returns when all workers are connected. They have not begun.
    fn start(finish: Finish) -> Self {
        // With the default tick of the tests, a follower on a loaded machine can lose its leader.
        let ensemble = Builder::new().tick_time(Duration::from_secs(2)).start_ensemble(3).unwrap();
        let servers = ensemble.connect_string();
        let client = zk_blocking::builder(&servers).unwrap().request_timeout(STEP_LIMIT).connect().wait().unwrap();
        let workers: Vec<_> = (0..WORKERS).map(|index| Worker::start(index, &servers, finish)).collect();
        wait_until("all workers are connected", || workers.iter().all(|worker| worker.log().contains("ready\n")));
        Self { workers, client, ensemble, finish, deadline: Instant::now() + RUN_LIMIT }
    }

    fn put_batch(&self) {
        let queue = WorkQueue::new(&self.client, QUEUE).unwrap().exact();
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

    fn restart_worker(&mut self, index: usize) {
        self.workers[index].kill();
        self.workers[index] = Worker::start(index, &self.ensemble.connect_string(), self.finish);
        self.workers[index].begin();
    }

    fn restart_leader(&self) {
        let leader = self.ensemble.wait_quorum(STEP_LIMIT).unwrap();
        self.ensemble.server(leader).kill().unwrap();
        self.ensemble.start_again(&[leader]).unwrap();
    }

    /// Asserts that each worker exits with success, and returns their logs.
    fn stop_workers(&mut self) -> Vec<String> {
        self.workers.iter_mut().for_each(|worker| worker.process.stdin = None);
        let wait = |worker: &mut Worker| {
            assert!(worker.process.wait().unwrap().success(), "{}", worker.log());
            worker.log()
        };
        self.workers.iter_mut().map(wait).collect()
    }

    fn count(&self) -> usize {
        self.client.quorum_sync().wait().unwrap();
        AtomicNumber::new(&self.client, COUNTER).unwrap().get().wait().unwrap().try_into().unwrap()
    }
}

/// A worker process. Dropping it kills the process.
struct Worker {
    process: Child,
    log: PathBuf,
}

impl Worker {
    fn start(index: usize, servers: &str, finish: Finish) -> Self {
        let test = thread::current().name().expect("a test's thread has its name").to_owned();
        let log = PathBuf::from(format!("{}/{test}-{index}.log", env!("CARGO_TARGET_TMPDIR")));
        let process = Command::new(env::current_exe().unwrap())
            .args([&test, "--exact", "--ignored", "--nocapture"])
            .env(SERVERS_VARIABLE, servers)
            .env(FINISH_VARIABLE, finish.name())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        Self { process, log }
    }

    fn begin(&mut self) {
        self.process.stdin.as_ref().unwrap().write_all(b"\n").unwrap();
    }

    fn kill(&mut self) {
        assert_eq!(self.process.try_wait().unwrap(), None, "{}", self.log());
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

/// In a worker process, works and exits.
fn run_if_worker() {
    let Ok(servers) = env::var(SERVERS_VARIABLE) else { return };
    let is_counted = env::var(FINISH_VARIABLE).unwrap() == Finish::AckWith.name();
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    work(&servers, is_counted).unwrap();
    process::exit(0);
}

#[tokio::main(flavor = "current_thread")]
async fn work(servers: &str, is_counted: bool) -> Result<(), Error> {
    let client = zk_tokio::builder(servers)?.connect_lazy();
    let queue = WorkQueue::new(&client, QUEUE)?.among(2 * WORKERS);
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
            let count_job = async |mut nodes| {
                attempts.set(attempts.get() + 1);
                let count = done.get_in(&mut nodes).await?;
                done.set_in(&mut nodes, count + 1)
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

/// Also limits the rest of the worker's life, in case the test has died with its servers.
fn wait_for_end_of_input() {
    _ = io::copy(&mut io::stdin(), &mut io::sink());
    thread::spawn(|| {
        thread::sleep(STEP_LIMIT);
        process::exit(1);
    });
}
