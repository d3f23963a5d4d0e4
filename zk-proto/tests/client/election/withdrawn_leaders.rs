//! Stopping a leader while another thread is in a blocking step of its job.
//!
//! The job runs on a thread of its own, and blocks until the test lets it continue. Meanwhile the
//! clients run in virtual time.

use std::{
    future::pending,
    mem::DropGuard,
    panic::resume_unwind,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use zk_blocking::Wait;
use zk_proto::{
    Client,
    recipes::{Candidate, LeaderLatch, Term},
};
use zk_testing::tokio::Cluster;

const SECOND: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

struct Election {
    cluster: Cluster,
    client: Client,
    leader: Arc<Candidate>,
    term: Term,
    successor: Candidate,
}

impl Election {
    async fn start() -> Self {
        let cluster = Cluster::new();
        let client = cluster.connect().await.unwrap();
        let leader = Arc::new(LeaderLatch::new(&client, "/a").unwrap().campaign());
        let term = leader.gained().await.unwrap().clone();
        let successor = LeaderLatch::new(&cluster.connect().await.unwrap(), "/a").unwrap().campaign();
        sleep(SECOND).await;
        Self { cluster, client, leader, term, successor }
    }

    /// Starts a job, and returns once it is in its first step. `rest` continues the job.
    fn start_job(&self, rest: impl AsyncFnOnce(&Step) + Send + 'static) -> Job {
        let (entered, has_entered) = mpsc::channel();
        let (resume, resumed) = mpsc::channel();
        let leader = self.leader.clone();
        let thread = thread::spawn(move || {
            let step = Step { entered, resumed };
            let job = async |_| {
                step.block();
                rest(&step).await;
            };
            _ = leader.lead(job).wait();
        });
        has_entered.recv().unwrap();
        Job { has_entered, resume, thread }
    }

    async fn has_successor_within(&self, limit: Duration) -> bool {
        timeout(limit, self.successor.gained()).await.is_ok()
    }
}

/// The job's side of its blocking steps.
struct Step {
    entered: mpsc::Sender<()>,
    resumed: mpsc::Receiver<()>,
}

impl Step {
    fn block(&self) {
        _ = self.entered.send(());
        _ = self.resumed.recv();
    }
}

/// The test's side of the job's blocking steps.
struct Job {
    has_entered: mpsc::Receiver<()>,
    resume: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Job {
    fn continue_to_next_step(&self) {
        self.resume.send(()).unwrap();
        self.has_entered.recv().unwrap();
    }

    fn finish(self) {
        drop(self.resume);
        _ = self.thread.join();
    }
}

#[tokio::test(start_paused = true)]
async fn the_successor_waits_for_the_step_however_the_job_continues() {
    for ending in ["awaits", "returns", "panics"] {
        let election = Election::start().await;
        let job = election.start_job(async move |_: &Step| match ending {
            "awaits" => pending().await,
            "panics" => resume_unwind(Box::new(())),
            _ => {}
        });

        election.leader.withdraw();

        assert!(!election.leader.is_leading());
        assert!(!election.has_successor_within(SESSION_TIMEOUT / 2).await, "{ending}");
        job.finish();
        assert!(election.has_successor_within(SECOND).await, "{ending}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_successor_waits_for_the_jobs_destructors() {
    let election = Election::start().await;
    let job = election.start_job(async |step: &Step| {
        let _flush = DropGuard::new((), |()| step.block());
        pending().await
    });

    election.leader.withdraw();
    job.continue_to_next_step();

    assert!(!election.has_successor_within(SESSION_TIMEOUT / 2).await);
    job.finish();
    assert!(election.has_successor_within(SECOND).await);
}

#[tokio::test(start_paused = true)]
async fn the_successor_waits_for_every_concurrent_job() {
    let election = Election::start().await;
    let [short, long] = [(); 2].map(|()| election.start_job(async |_: &Step| ()));

    election.leader.withdraw();
    short.finish();

    assert!(!election.has_successor_within(SESSION_TIMEOUT / 2).await);
    long.finish();
    assert!(election.has_successor_within(SECOND).await);
}

#[tokio::test(start_paused = true)]
async fn the_successor_waits_for_a_long_step_even_after_an_outage() {
    for outage in [Duration::ZERO, 3 * SECOND] {
        let election = Election::start().await;
        let job = election.start_job(async |_: &Step| ());
        if !outage.is_zero() {
            election.cluster.refuse_connections(true);
            election.cluster.restart();
            sleep(SECOND / 10).await;
        }

        election.leader.withdraw();
        sleep(outage).await;
        election.cluster.refuse_connections(false);

        assert!(!election.has_successor_within(6 * SESSION_TIMEOUT).await, "{outage:?}");
        job.finish();
        assert!(election.has_successor_within(SECOND).await, "{outage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_not_being_polled_delays_no_successor() {
    let election = Election::start().await;
    let mut lead = Box::pin(election.leader.lead(|_| pending::<()>()));
    timeout(SECOND, &mut lead).await.unwrap_err();

    election.leader.withdraw();

    assert!(election.has_successor_within(SECOND).await);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_withdraws_its_own_candidate_delays_no_successor() {
    let election = Election::start().await;
    let job = async |_| {
        election.leader.withdraw();
        pending::<()>().await;
    };

    _ = election.leader.lead(job).await.unwrap();

    assert!(election.has_successor_within(SECOND).await);
}

#[tokio::test(start_paused = true)]
async fn relinquish_waits_for_the_step() {
    let election = Election::start().await;
    let job = election.start_job(async |_: &Step| ());

    election.leader.relinquish(&election.term);

    assert!(!election.has_successor_within(SESSION_TIMEOUT / 2).await);
    job.finish();
    assert!(election.has_successor_within(SECOND).await);
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_the_step_even_after_a_withdrawal() {
    for is_withdrawn in [false, true] {
        let election = Election::start().await;
        let job = election.start_job(async |_: &Step| ());
        if is_withdrawn {
            election.leader.withdraw();
            sleep(SECOND).await;
        }

        let closed = election.client.close();

        assert!(!election.has_successor_within(SECOND).await);
        job.finish();
        timeout(SECOND, closed).await.unwrap().unwrap();
        assert!(election.has_successor_within(SECOND).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_step_keeps_the_node_after_a_relinquish() {
    let election = Election::start().await;
    let job = election.start_job(async |_: &Step| ());

    election.leader.relinquish(&election.term);

    assert!(!election.has_successor_within(6 * SESSION_TIMEOUT).await);
    job.finish();
    assert!(election.has_successor_within(SECOND).await);
}
