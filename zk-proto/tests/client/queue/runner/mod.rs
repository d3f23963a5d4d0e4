//! The job runner of `WorkQueue::work`.
//!
//! A job is a number. A [`Process`] runs jobs as its [`Plan`] says, and all of them write to one
//! [`Log`].

mod acls;
mod costs;
mod explored;
mod fleets;
mod handlers;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::DropGuard,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{
    sync::oneshot,
    task::JoinHandle,
    time::{Instant, sleep},
};
use zk_proto::{
    Client,
    recipes::{Count, Job, WorkQueue},
};
use zk_testing::tokio::Cluster;

use crate::support::{cluster::SECOND, fleet::crash};

const MS: Duration = Duration::from_millis(1);

fn queue(client: &Client) -> WorkQueue<Count> {
    WorkQueue::new(client, "/jobs").unwrap().codec(Count)
}

async fn fill(queue: &WorkQueue<Count>, jobs: Range<i32>) {
    for batch in Vec::from_iter(jobs).chunks(500) {
        queue.put_all(batch).await.unwrap();
    }
}

/// Returns the reasons of the dead letters by their jobs, and removes them.
async fn take_dead_letters(client: &Client) -> BTreeMap<Vec<u8>, String> {
    let dead = queue(client).dead_letters();
    let mut reasons = BTreeMap::new();
    while let Some(letter) = dead.try_take().await.unwrap() {
        reasons.insert(letter.item().data().to_vec(), letter.reason().await.unwrap().unwrap());
        letter.ack().await.unwrap();
    }
    reasons
}

/// Gets a job and how often it has begun before. Returns how long it takes, and whether it succeeds.
type Plan = Arc<dyn Fn(i32, usize) -> (Duration, bool) + Send + Sync>;

fn succeeding_after(time: Duration) -> Plan {
    Arc::new(move |_, _| (time, true))
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Runs>>);

#[derive(Default)]
struct Runs {
    /// When each attempt has begun.
    starts: BTreeMap<i32, Vec<Instant>>,
    /// The jobs in the order of their success.
    done: Vec<i32>,
    keys: BTreeMap<i32, BTreeSet<String>>,
    running: BTreeSet<i32>,
    overlaps: usize,
}

impl Log {
    fn runs(&self) -> MutexGuard<'_, Runs> {
        self.0.lock().unwrap()
    }

    fn distinct_done(&self) -> usize {
        BTreeSet::from_iter(&self.runs().done).len()
    }

    async fn run_job(&self, job: &Job<i32>, plan: &Plan) -> Result<(), &'static str> {
        self.run(**job, job.key(), plan).await
    }

    async fn run(&self, job: i32, key: &str, plan: &Plan) -> Result<(), &'static str> {
        let (time, succeeds) = {
            let runs = &mut *self.runs();
            runs.overlaps += usize::from(!runs.running.insert(job));
            runs.keys.entry(job).or_default().insert(key.to_owned());
            let starts = runs.starts.entry(job).or_default();
            starts.push(Instant::now());
            plan(job, starts.len() - 1)
        };
        let _running = DropGuard::new((), |()| _ = self.runs().running.remove(&job));
        if !time.is_zero() {
            sleep(time).await;
        }
        if !succeeds {
            return Err("the downstream service is down");
        }
        self.runs().done.push(job);
        Ok(())
    }

    /// Waits until that many jobs are done, and returns how long that took.
    async fn wait_for(&self, jobs: usize) -> Duration {
        let start = Instant::now();
        let mut pause = MS;
        while self.runs().done.len() < jobs || self.distinct_done() < jobs {
            assert!(start.elapsed() < 7_200 * SECOND, "only {} of {jobs} jobs are done", self.distinct_done());
            sleep(pause).await;
            pause = MS.max(start.elapsed() / 200);
        }
        start.elapsed()
    }
}

/// What the processes of a fleet have in common.
#[derive(Clone)]
struct Service {
    cluster: Cluster,
    log: Log,
    plan: Plan,
    concurrency: usize,
    attempts: u32,
}

impl Service {
    /// Also returns a client for the test's own calls.
    async fn new(concurrency: usize, plan: Plan) -> (Self, Client) {
        let cluster = Cluster::new();
        cluster.delay_replies(MS);
        let client = cluster.connect().await.unwrap();
        (Self { cluster, log: Log::default(), plan, concurrency, attempts: 25 }, client)
    }

    async fn start(&self) -> Process {
        let client = self.cluster.connect().await.unwrap();
        let (stop, stopped) = oneshot::channel();
        let Self { log, plan, concurrency, attempts, .. } = self.clone();
        let queue = queue(&client).divert_after(attempts);
        let task = tokio::spawn(async move {
            queue
                .work(async |job| log.run_job(&job, &plan).await)
                .concurrency(concurrency)
                .until(stopped)
                .await
                .unwrap();
        });
        Process { client, stop, task }
    }

    async fn start_many(&self, processes: usize) -> Vec<Process> {
        futures_util::future::join_all((0..processes).map(|_| self.start())).await
    }
}

struct Process {
    client: Client,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Process {
    async fn stop(self) {
        self.stop.send(()).unwrap();
        self.task.await.unwrap();
        self.client.close().await.unwrap();
    }

    fn kill(self) {
        self.task.abort();
        crash(&self.client);
    }
}
