//! The [`run_every`] workload: all processes offer to run one job, whose attempts take a random
//! time and may fail. Processes also stop and restart the call, as in a deploy.
//!
//! No two attempts may overlap while the first one's session lives. Once the clients have recovered
//! from the last fault, each period has a server and time for a retry, so it must succeed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use zk_proto::{
    Instant, SessionId,
    recipes::{Turn, run_every},
};

use super::registry::Registry;
use super::script::{Script, Worker, check_none_left};
use super::task::ClientEnded;
use crate::server::Options;
use crate::sim::futures::cancel_on;
use crate::sim::{Oracle, Phase, Violation};

const RECORD: &str = "/report";
const LOCK: &str = "/report-lock";
const PERIOD: Duration = Duration::from_secs(8);

/// How long after the last fault a dead holder's session, a late write or a back-off may still
/// delay the job.
const RECOVERY: Duration = Duration::from_secs(30);

/// How long the processes go on after that. It includes two whole periods.
const OBSERVATION: Duration = PERIOD.saturating_mul(3);

workload! {
    /// A periodic job.
    pub struct PeriodicJobs;
    name: "periodic-jobs",
    script: Hosts::default(),
    must_cover: ["succeeded", "failed", "retried", "overran", "skipped periods", "stopped", "finished at rest"],
}

/// Periods are identified by their start, as time since the Unix epoch.
#[derive(Default)]
struct Hosts {
    /// The session of each attempt that is running.
    running: Registry<SessionId>,
    /// The period and number of the latest attempt.
    latest: Cell<Option<(Duration, u32)>>,
    finished: RefCell<BTreeSet<Duration>>,
}

impl Script for Hosts {
    const CHECK: &'static str = "periodic-jobs";

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().host());
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_none_left(oracle.children(LOCK), "all calls of `run_every` were dropped")
    }
}

impl Worker<Hosts> {
    async fn host(self) {
        if !self.have_faults_ended() {
            let calls = async {
                loop {
                    self.run_until_stopped().await;
                    if let Err(ClientEnded) = self.sleep_up_to_ms(2_000).await {
                        return;
                    }
                }
            };
            cancel_on(calls, self.check_periods_after_faults()).await;
        }
        if !self.has_client_ended() {
            self.wait_for_shutdown().await;
        }
    }

    /// Makes one call, until it fails or is stopped. Stops come only while faults are injected.
    async fn run_until_stopped(&self) {
        let stop = async {
            _ = self.sleep_up_to_ms(30_000).await;
            if self.have_faults_ended() {
                std::future::pending::<()>().await;
            }
            self.count("stopped");
        };
        let periods = run_every(&self.client, RECORD, PERIOD, async |turn| self.job(turn).await);
        cancel_on(self.call_or_check_error(&[RECORD, LOCK], periods), stop).await;
    }

    async fn job(&self, turn: &Turn) -> Result<(), &'static str> {
        let start = turn.start.duration_since(UNIX_EPOCH).expect("the servers' clock is after 1970");
        self.check_start(turn, start);
        let _running = self.shared.running.add(self, turn.held().session());
        let has_faults = !self.have_faults_ended();
        let overruns = self.count_if(has_faults && self.once_in(8), "overran");
        let time = if overruns { PERIOD + PERIOD / 2 } else { self.random_millis(0, 2_500) };
        self.sleep(time).await.map_err(|ClientEnded| "the client has ended")?;
        if self.count_if((has_faults || turn.attempt == 1) && self.once_in(3), "failed") {
            return Err("an injected failure");
        }
        self.count("succeeded");
        self.shared.finished.borrow_mut().insert(start);
        Ok(())
    }

    fn check_start(&self, turn: &Turn, start: Duration) {
        for other in self.shared.running.all() {
            self.require(!self.oracle(|oracle| oracle.is_alive(other.value)), || {
                format!("begins {turn:?} while P{} runs the job in a live session", other.task.process_number())
            });
        }
        let own = Some((start, turn.attempt));
        let previous = self.shared.latest.replace(own);
        self.require(previous < own, || format!("begins {turn:?} after {previous:?}"));
        self.require(start <= self.unix_time(), || format!("begins {turn:?} before its period"));
        if let Some(last_done) = turn.last_done.and_then(|time| time.duration_since(UNIX_EPOCH).ok()) {
            let has_succeeded = self.shared.finished.borrow().contains(&last_done);
            self.require(has_succeeded && last_done < start, || format!("{turn:?} has a wrong `last_done`"));
            self.count_if(start - last_done.min(start) > PERIOD, "skipped periods");
        }
        self.count_if(turn.attempt > 1, "retried");
    }

    /// Waits until the faults have ended, and then checks the periods during which this host waits
    /// or runs the job.
    async fn check_periods_after_faults(&self) -> Result<(), ClientEnded> {
        self.reached(Phase::Settling).await;
        let from = self.unix_time() + RECOVERY;
        let until = from + OBSERVATION;
        // The clients' timers drift. A host that stopped early could interrupt a period that another
        // one checks.
        while self.unix_time() < until {
            self.sleep(Duration::from_millis(500)).await?;
        }
        let starts = from.as_secs() + 1..=(until - PERIOD).as_secs();
        for start in starts.filter(|start| start.is_multiple_of(PERIOD.as_secs())) {
            let is_finished = self.shared.finished.borrow().contains(&Duration::from_secs(start));
            self.require(is_finished, || format!("the period from {start} has not succeeded"));
            self.count("finished at rest");
        }
        Ok(())
    }

    /// Returns the time on the servers' clock.
    fn unix_time(&self) -> Duration {
        Options::default().wall_clock + self.now().saturating_since(Instant::ORIGIN)
    }
}
