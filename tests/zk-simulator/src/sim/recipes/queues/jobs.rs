//! The workload of [`WorkQueue::work`]: no job is lost, held twice or run before its time, and no
//! deploy or broken host uses up its attempts.
//!
//! Each process has a runner, which it stops and starts again at random, as a deploy does. Some
//! processes are *broken* until the faults end: each of their jobs fails at once.
//!
//! Kills and expiries rightly cost attempts. So the checks count the attempts that each job *owes*:
//! its claims, except those that a stop has cancelled, and those that a failing runner has made
//! beside a healthy one.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use zk_proto::{
    Acl, Instant, SessionId, Zxid,
    client::Error,
    path,
    recipes::{Job, JobError, RetryPolicy, Utf8, WorkQueue, transact},
    session::{State, WatchedEventKind},
};

use super::{KEEP_LIST_THRESHOLDS, check_put, item_text};
use crate::sim::{
    Change, Oracle, Phase, Violation,
    futures::until_phase,
    recipes::{
        counter,
        registry::Registry,
        script::{Script, Worker},
        task::{CancelOdds, Pause},
    },
    report::ensure,
};

const ROOT: &str = "/app";
const QUEUE: &str = "/app/jobs";
const ENTRIES: &str = "/app/jobs/entries";
const LATER: &str = "/app/jobs/later/";
const WORKERS: &str = "/app/jobs/workers";
const DEAD_ENTRIES: &str = "/app/jobs-dead/entries";

/// Few, so that all back-offs end before the run comes to rest.
const MAX_ATTEMPTS: u32 = 3;

/// No back-off is shorter.
const SHORTEST_BACKOFF_MS: u64 = 2_000;

workload! {
    /// Job runners, with delays, retries and dead letters.
    pub struct Jobs;
    name: "jobs",
    script: JobScript::default(),
    must_cover: [
        "put", counter::PUT_UNKNOWN, "put with a delay", "put in a transaction", "done", "done by ack_with", "retried",
        "cancelled", "deployed beside a job", "excused for a broken host",
    ],
}

#[derive(Default)]
struct JobScript {
    jobs: RefCell<BTreeMap<String, Record>>,
    handlers: Registry<Handler>,
    runners: Registry<()>,
    excuses: Cell<usize>,
}

#[derive(Default)]
struct Record {
    /// `None` until the put has returned.
    put: Option<Result<(), Error>>,
    /// How often a put has created a node for the job.
    puts: usize,
    /// The job's node, unless it is finished.
    node: Option<String>,
    is_done: bool,
    is_dead: bool,
    owed_attempts: u32,
    /// Before when the job must not run, if a delay of that process gets stored.
    wanted_delays: BTreeMap<u32, Instant>,
    not_before: Option<Instant>,
    /// The failing runner whose claim has just failed, and the last zxid that it had seen then.
    doubtful_failure: Option<(u32, Zxid)>,
}

struct Handler {
    job: String,
    worker: Worker<JobScript>,
    session: Option<SessionId>,
    started_at: Instant,
}

impl Handler {
    /// An operator can end a session before its client could tell, and a paused process stops nothing.
    fn may_not_know_of_loss(&self) -> bool {
        let client = &self.worker.client;
        let has_ended = self.session.is_some_and(|session| !self.worker.oracle(|oracle| oracle.is_alive(session)));
        let has_noticed = client.session() != self.session || client.state() == State::PresumedLost;
        (has_ended && !has_noticed) || self.worker.has_paused_since(self.started_at)
    }
}

impl Script for JobScript {
    const CHECK: &'static str = "jobs";
    const END_ON_EXPIRY_ONCE_IN: usize = 10;

    fn start(worker: Worker<Self>) {
        let queue = WorkQueue::new(&worker.client, QUEUE).expect("the path is valid").codec(Utf8);
        let queue = queue.divert_after(MAX_ATTEMPTS).keep_list_above(worker.choose(&KEEP_LIST_THRESHOLDS));
        worker.spawn(worker.clone().produce(queue.clone()));
        worker.spawn(worker.clone().run_and_deploy(queue));
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let parent = path::parent(&change.path);
        if !matches!(parent, Some(ENTRIES | DEAD_ENTRIES)) && !change.path.starts_with(LATER) {
            return Ok(());
        }
        let is_deleted = change.kind == WatchedEventKind::NodeDeleted;
        let text = item_text(oracle.data_at(&change.path, Zxid(change.zxid.0 - i64::from(is_deleted))));
        let mut jobs = self.jobs.borrow_mut();
        let Some(job) = jobs.get_mut(&text) else { return Ok(()) };
        match change.kind {
            WatchedEventKind::NodeDataChanged => {
                job.owed_attempts += 1;
                job.doubtful_failure = None;
            }
            WatchedEventKind::NodeDeleted => {
                job.node = None;
                let paths = oracle.transaction(change.zxid).into_iter().flat_map(|deed| deed.paths.iter());
                let is_moved = paths.into_iter().any(|path| item_text(oracle.data_at(path, change.zxid)) == text);
                ensure(job.is_done || is_moved, "lost", || format!("{text} was deleted, but not done"))?;
                // The create of the same transaction is no put.
                job.puts -= usize::from(is_moved);
            }
            WatchedEventKind::NodeCreated => self.check_new_node(&text, job, change, oracle)?,
            _ => {}
        }
        Ok(())
    }

    fn check_at_rest(&self, _: &Oracle) -> Result<(), Violation> {
        let has_runner = !self.runners.all().is_empty();
        self.jobs.borrow().iter().try_for_each(|(text, job)| {
            check_put(text, job.put.as_ref(), job.puts)?;
            let waiting = job.node.as_ref().filter(|_| has_runner && !job.is_dead);
            ensure(waiting.is_none(), "liveness", || format!("{text} still waits at {waiting:?}"))
        })
    }
}

impl JobScript {
    fn check_new_node(&self, text: &str, job: &mut Record, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        job.puts += 1;
        let other = job.node.replace(change.path.to_string());
        ensure(job.puts == 1, "duplicate", || format!("{text} was stored again at {}, beside {other:?}", change.path))?;
        let writer = oracle.transaction(change.zxid).and_then(|deed| oracle.process_of(deed.session));
        if change.path.starts_with(LATER) {
            job.not_before = writer.and_then(|writer| job.wanted_delays.get(&writer).copied());
        }
        if let Some((process, seen)) = job.doubtful_failure.take()
            && writer == Some(process)
            && has_healthy_peer(oracle, process, seen)
        {
            job.owed_attempts -= 1;
            self.excuses.update(|excuses| excuses + 1);
        }
        job.is_dead = path::parent(&change.path) == Some(DEAD_ENTRIES);
        ensure(!job.is_dead || job.owed_attempts >= MAX_ATTEMPTS, "diverted", || {
            format!("{text} is a dead letter, but owes only {} attempts", job.owed_attempts)
        })
    }
}

/// Returns whether another process has had a node in `workers` ever since `zxid`.
fn has_healthy_peer(oracle: &Oracle, process: u32, zxid: Zxid) -> bool {
    let mut nodes = oracle.children(WORKERS).filter_map(|path| oracle.node(path));
    nodes.any(|node| node.czxid <= zxid && oracle.process_of(node.owner) != Some(process))
}

/// One runner, from its start to its stop.
#[derive(Default)]
struct Runner {
    is_broken: bool,
    failures_in_a_row: Cell<u32>,
    /// The jobs whose handlers have begun and not returned.
    unfinished: RefCell<BTreeSet<String>>,
}

impl Worker<JobScript> {
    async fn produce(self, queue: WorkQueue<Utf8>) {
        self.repeat_then_idle(Pause { max_ms: 3_000 }, async || self.put_once(&queue).await).await;
    }

    async fn put_once(&self, queue: &WorkQueue<Utf8>) {
        let text = format!("<{}-{}>", self.process_number(), self.shared.jobs.borrow().len());
        let mut record = Record::default();
        let delay = self.random_millis(1, 5_000);
        let kind = self.random_below(3);
        if kind == 1 {
            record.wanted_delays.insert(self.process_number(), self.now() + delay);
        }
        self.shared.jobs.borrow_mut().insert(text.clone(), record);
        let put = async {
            match kind {
                0 => queue.put(&text).await,
                1 => queue.put_after(&text, delay).await.inspect(|()| self.count("put with a delay")),
                _ => transact(&self.client, RetryPolicy::default(), async |nodes| queue.put_in(nodes, &text))
                    .await
                    .inspect(|()| self.count("put in a transaction")),
            }
        };
        let outcome = self.run_put(&[ROOT], put, self.draw_poll_limit(CancelOdds { once_in: 10, max_polls: 10 })).await;
        self.with_job(&text, |job| job.put = outcome);
    }

    fn with_job<T>(&self, text: &str, change: impl FnOnce(&mut Record) -> T) -> T {
        change(self.shared.jobs.borrow_mut().get_mut(text).expect("each job is recorded before its put"))
    }

    async fn run_and_deploy(self, queue: WorkQueue<Utf8>) {
        let is_broken = self.once_in(4);
        let _alive = self.shared.runners.add(&self, ());
        let mut repairs = 0;
        while self.should_keep_taking() {
            if self.have_faults_ended() {
                self.open_acls().await;
                repairs += 1;
            }
            // A job that was moved during a repair needs another.
            let is_last = repairs > 2;
            self.run_until_deploy(&queue, &Runner { is_broken, ..Runner::default() }, is_last).await;
            if self.sleep_up_to_ms(500).await.is_err() {
                break;
            }
        }
    }

    /// The operator restores only the ACLs that it has changed, but new nodes have inherited them.
    async fn open_acls(&self) {
        let paths = self.oracle(|oracle| Vec::from_iter(oracle.paths().map(str::to_owned)));
        for path in paths.iter().filter(|path| path.starts_with(ROOT)) {
            _ = self.client.set_acl(path, &Acl::open()).await;
        }
    }

    async fn run_until_deploy(&self, queue: &WorkQueue<Utf8>, runner: &Runner, is_last: bool) {
        let at_stop = RefCell::new(BTreeMap::new());
        let stop = async {
            if is_last {
                self.wait_for_shutdown().await;
            } else if self.have_faults_ended() {
                _ = self.sleep(Duration::from_secs(7)).await;
            } else {
                until_phase(self, Phase::Settling, self.sleep_up_to_ms(if runner.is_broken { 40_000 } else { 10_000 }))
                    .await;
            }
            let running = self.shared.handlers.all().into_iter();
            let own = running.filter(|handler| handler.worker.process_number() == self.process_number());
            at_stop.borrow_mut().extend(own.map(|handler| (handler.job.clone(), self.now())));
        };
        let scope = self.call_scope(&[ROOT]);
        let work = queue.work(async |job| self.handle(&job, runner).await).concurrency(1 + self.random_below(3));
        let result = work.until(stop).await;

        self.count_if(!runner.unfinished.borrow().is_empty(), "cancelled");
        self.count_if(!at_stop.borrow().is_empty(), "deployed beside a job");
        self.count_if(self.shared.excuses.take() > 0, "excused for a broken host");
        let is_prompt = |stopped_at: Instant| stopped_at == self.now() && !self.has_paused_since(stopped_at);
        for (text, stopped_at) in at_stop.take() {
            if is_prompt(stopped_at) && !self.has_client_ended() && runner.unfinished.borrow().contains(&text) {
                self.with_job(&text, |job| job.owed_attempts -= 1);
            }
        }
        self.ok_or_check_error(&scope, result);
    }

    async fn handle(&self, job: &Job<String>, runner: &Runner) -> Result<(), JobError> {
        let text = job.as_str();
        let handler = Handler {
            job: text.to_owned(),
            worker: self.clone(),
            session: self.client.session(),
            started_at: self.now(),
        };
        self.check_start(job, &handler);
        let registered = self.shared.handlers.add(self, handler);
        if runner.is_broken && !self.have_faults_ended() {
            runner.failures_in_a_row.update(|failures| failures + 1);
            let is_failing = runner.failures_in_a_row.get() >= if job.attempt() >= MAX_ATTEMPTS { 2 } else { 8 };
            let failure = is_failing.then(|| (self.process_number(), self.client.last_zxid()));
            self.with_job(text, |job| job.doubtful_failure = failure);
            return Err(self.want_delay(text, Duration::from_millis(SHORTEST_BACKOFF_MS), "broken".into()));
        }
        if !self.have_faults_ended() {
            // Some work lasts long enough for a session to expire.
            let time = self.random_millis(0, self.choose(&[0, 50, 800, 12_000]));
            runner.unfinished.borrow_mut().insert(text.to_owned());
            _ = self.sleep(time).await;
            runner.unfinished.borrow_mut().remove(text);
            if self.once_in(5) {
                let delay = self.random_millis(0, SHORTEST_BACKOFF_MS);
                return Err(self.want_delay(text, delay, JobError::retry_after(delay, "busy")));
            }
        }
        self.with_job(text, |job| job.is_done = true);
        drop(registered);
        if self.once_in(3) {
            job.ack_with(async |_| Ok::<_, Error>(())).await?;
            self.count("done by ack_with");
        }
        self.count("done");
        Ok(())
    }

    fn want_delay(&self, text: &str, delay: Duration, error: JobError) -> JobError {
        self.with_job(text, |job| job.wanted_delays.insert(self.process_number(), self.now() + delay));
        error
    }

    fn check_start(&self, job: &Job<String>, own: &Handler) {
        let text = job.as_str();
        self.note(|| format!("begins attempt {} of {text}", job.attempt()));
        self.count_if(job.attempt() > 1, "retried");
        let (not_before, owed_attempts) = self.with_job(text, |job| (job.not_before, job.owed_attempts));
        if let Some(due) = not_before.filter(|due| self.now() < *due) {
            self.fail("early", format!("{text} runs {:?} before its time", due.saturating_since(self.now())));
        }
        if job.attempt() > owed_attempts {
            self.fail("attempts", format!("{text} has attempt {}, but owes only {owed_attempts}", job.attempt()));
        }
        // The reply to a claim can arrive after its session has ended, so either can be the old holder.
        let is_rival =
            |other: &Handler| other.job == text && ![own, other].into_iter().any(Handler::may_not_know_of_loss);
        if let Some(other) = self.shared.handlers.all().into_iter().find(|other| is_rival(other)) {
            self.fail("held twice", format!("{text} is still running in P{}", other.worker.process_number()));
        }
    }
}
