//! The record of one run of `explore`: its steps, the injected faults, and why it failed.
//!
//! The run's in-memory servers report each frame here, and get back the fault to inject, if any.
//!
//! Each request, watch event or reconnect becomes a *step*: one line of the run's report. A step at
//! which a fault can be injected is a *fault point*. For example, the run's [`FaultPlan`] may say:
//! at request 3 of client 1, lose the reply. Each idle period of a client is a fault point too, at
//! the first heartbeat after a request.
//!
//! A run fails if it has too many fault points, which indicates an endless retry loop. Reads that a
//! client repeats while it recovers from a fault do not count. A watchdog also polls the number of
//! steps, to detect a run that has stalled in real time.

mod describe;
mod fault;
pub(super) mod panics;

use std::{
    cell::RefCell,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};
use zk_proto::{code::OpCode, wire::Decoder};

pub(super) use describe::{Description, count};
pub use fault::Fault;
pub(super) use fault::{FaultContext, FaultPlan, FaultPoint, Injection, PointKind, Variant};

/// The maximum number of steps of any run.
pub(super) const STEP_LIMIT: usize = 100_000;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Recording>>> = const { RefCell::new(None) };
}

#[derive(Clone)]
pub(super) enum FailureCause {
    Panic {
        message: String,
        location: Option<String>,
        is_in_task: bool,
    },
    Error(String),
    TimeLimit(Duration),
    /// The run exceeded this limit: either `STEP_LIMIT` or its limit on fault points.
    StepLimit(usize),
    /// The clients were silent for this much real time.
    Stalled(Duration),
}

/// One line of a run's report: a request, a watch event, an idle period or a handshake.
#[derive(Clone)]
pub(super) struct Step {
    /// The virtual time since the start of the run.
    pub(super) at: Duration,
    pub(super) client: usize,
    /// `None` if no fault can be injected here, as at a reconnect.
    pub(super) point: Option<FaultPoint>,
    /// The facts that decide which faults can be injected here.
    pub(super) context: FaultContext,
    pub(super) fault: Option<Injection>,
    pub(super) description: Description,
    /// The server's answer, as the report prints it. Empty if there is none yet.
    pub(super) outcome: String,
}

impl Step {
    pub(super) fn kind(&self) -> Option<PointKind> {
        self.point.map(|point| point.kind)
    }
}

/// A fault that takes time, such as a pause. Both times count from the start of the run.
#[derive(Clone, Copy)]
pub(super) struct LastingFault {
    pub(super) fault: Fault,
    pub(super) ends: Duration,
    /// When the affected client should have reconnected and caught up.
    pub(super) recovered_by: Duration,
}

/// An index into `Log::steps`.
#[derive(Clone, Copy)]
pub(super) struct StepId(usize);

/// The step that was recorded for a fault point, and the fault to inject there.
pub(super) struct Recorded {
    pub(super) step: StepId,
    pub(super) fault: Option<Injection>,
}

/// The state of one run, shared by its servers, the panic hook and the watchdog.
pub(super) struct Recording {
    plan: FaultPlan,
    /// Whether each client's first connect request is recorded as a fault point. Only
    /// `Fault::Outage` can be injected there.
    records_first_connects: bool,
    /// The maximum number of fault points. A loop that retries for ever reaches this long before
    /// the time limit.
    fault_point_limit: usize,
    /// Whether panics are printed as usual, with their backtraces.
    pub(super) prints_panics: bool,
    /// Outside the mutex, because the panic hook sets it, and a thread may panic with `log` locked.
    cause: OnceLock<FailureCause>,
    failed: Notify,
    /// The watchdog takes a rise of this count as a sign that the run has not stalled. So it
    /// includes the steps after a failure, which `log` omits. Outside the mutex, so that the
    /// watchdog can read it without locking `log`.
    activity_count: AtomicU64,
    /// The start of the run.
    origin: OnceLock<Instant>,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    clients: Vec<ClientLog>,
    steps: Vec<Step>,
    /// The number of fault points that count toward `Recording::fault_point_limit`.
    counted_points: usize,
    /// The time by which clients should have recovered from all faults so far, with a wide margin.
    /// Until then, repeated reads do not count toward `fault_point_limit`.
    polling_allowed_until: Duration,
    /// Used only by the report, to point out that the test failed before a client had recovered.
    lasting_faults: Vec<LastingFault>,
    /// The names of the simulated processes (`Cluster::process`).
    process_names: Vec<String>,
}

impl Log {
    /// Returns the log of a client. Clients are numbered from 1.
    fn client_mut(&mut self, number: usize) -> &mut ClientLog {
        &mut self.clients[number - 1]
    }
}

/// Whether a client's next heartbeat is a fault point.
#[derive(Clone, Copy, Default)]
enum NextHeartbeat {
    /// The client has sent no request yet, or its current idle period is already recorded.
    #[default]
    Ignored,
    /// The client has sent a request since its last idle period.
    BeginsIdlePeriod { last_request: Duration },
}

#[derive(Default)]
struct ClientLog {
    process: Option<String>,
    /// The fault points so far, by their kind.
    point_counts: [usize; PointKind::ALL.len()],
    has_connected: bool,
    next_heartbeat: NextHeartbeat,
}

impl ClientLog {
    fn has_recorded_first_connect(&self) -> bool {
        self.point_counts[PointKind::FirstConnect as usize] > 0
    }

    /// Counts a fault point, and returns its number among those of its kind, from 1.
    fn count_point(&mut self, kind: PointKind) -> usize {
        self.point_counts[kind as usize] += 1;
        self.point_counts[kind as usize]
    }
}

impl Recording {
    pub(super) fn new(
        plan: FaultPlan,
        explores_outages: bool,
        fault_point_limit: usize,
        prints_panics: bool,
    ) -> Arc<Self> {
        // An outage can begin at a client's first connect. So first connects are fault points if
        // `explore` tries outages, or if this run's plan contains one.
        Arc::new(Self {
            records_first_connects: explores_outages || plan.has(Fault::Outage),
            plan,
            fault_point_limit,
            prints_panics,
            cause: OnceLock::new(),
            failed: Notify::new(),
            activity_count: AtomicU64::new(0),
            origin: OnceLock::new(),
            log: Mutex::default(),
        })
    }

    /// Returns the run that this thread works for.
    pub(super) fn current() -> Option<Arc<Self>> {
        // `with` would panic if the thread is exiting and has already dropped `CURRENT`.
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    pub(super) fn set_current(recording: Option<Arc<Self>>) {
        CURRENT.set(recording);
    }

    pub(super) fn plan(&self) -> &FaultPlan {
        &self.plan
    }

    /// Returns the virtual time since the first call, which is the start of the run.
    pub(super) fn elapsed(&self) -> Duration {
        self.origin.get_or_init(Instant::now).elapsed()
    }

    /// Records the first failure. Later steps are not recorded.
    pub(super) fn fail(&self, cause: FailureCause) {
        if self.cause.set(cause).is_ok() {
            self.failed.notify_one();
        }
    }

    pub(super) async fn failed(&self) {
        self.failed.notified().await;
    }

    pub(super) fn cause(&self) -> Option<&FailureCause> {
        self.cause.get()
    }

    pub(super) fn activity_count(&self) -> u64 {
        self.activity_count.load(Ordering::Relaxed)
    }

    pub(super) fn take_steps(&self) -> Vec<Step> {
        mem::take(&mut self.log().steps)
    }

    pub(super) fn copy_steps(&self) -> Vec<Step> {
        self.log().steps.clone()
    }

    /// Exempts repeated reads from the fault point limit for `recovery_time`, because clients may
    /// poll while they recover from a fault. If an exemption is still running, this extends it.
    pub(super) fn allow_polling(&self, recovery_time: Duration) {
        let mut log = self.log();
        log.polling_allowed_until = log.polling_allowed_until.max(self.elapsed()) + recovery_time;
    }

    /// Records a fault that begins now and lasts for `duration`. Its client then needs `recovery`
    /// to reconnect and catch up. This serves the report's advice, and does not affect the limits.
    pub(super) fn add_lasting_fault(&self, fault: Fault, duration: Duration, recovery: Duration) {
        let ends = self.elapsed() + duration;
        self.log().lasting_faults.push(LastingFault { fault, ends, recovered_by: ends + recovery });
    }

    /// Returns the fault that ends last.
    pub(super) fn lasting_fault(&self) -> Option<LastingFault> {
        self.log().lasting_faults.iter().copied().max_by_key(|lasting| lasting.ends)
    }

    pub(super) fn add_process(&self, name: &str) {
        self.log().process_names.push(name.to_owned());
    }

    /// Returns a process that has started no client. No fault can reach such a process.
    pub(super) fn clientless_process(&self) -> Option<String> {
        let log = self.log();
        let has_client = |name: &String| log.clients.iter().any(|client| client.process.as_ref() == Some(name));
        log.process_names.iter().find(|name| !has_client(name)).cloned()
    }

    /// Returns one entry for each client: the name of its simulated process, if it runs in one.
    pub(super) fn processes(&self) -> Vec<Option<String>> {
        self.log().clients.iter().map(|client| client.process.clone()).collect()
    }

    /// Registers a client, and returns its number.
    pub(super) fn add_client(&self, process: Option<String>) -> usize {
        let mut log = self.log();
        log.clients.push(ClientLog { process, ..ClientLog::default() });
        log.clients.len()
    }

    /// Records a client's first connect request, and returns the fault to inject there. Does so
    /// only if outages are explored, and ignores later requests.
    pub(super) fn record_first_connect(&self, client: usize, context: FaultContext) -> Option<Injection> {
        let mut log = self.log();
        if !self.records_first_connects || log.client_mut(client).has_recorded_first_connect() {
            return None;
        }
        self.add_fault_point(&mut log, client, PointKind::FirstConnect, context, Description::of("connect"))?.fault
    }

    /// Adds the server's answer to a connect request to the report. Unlike `record_first_connect`,
    /// this creates no fault point.
    ///
    /// This adds every reconnect. It adds a first connect only for a client in a simulated process,
    /// where that marks a start or restart.
    pub(super) fn record_handshake(&self, client: usize, outcome: &str) {
        let mut log = self.log();
        let client_log = log.client_mut(client);
        let is_reconnect = client_log.has_connected;
        client_log.has_connected = true;
        if is_reconnect || client_log.process.is_some() {
            self.add_report_only_step(&mut log, client, if is_reconnect { "reconnect" } else { "connect" }, outcome);
        }
    }

    /// Records that a request that a fault has delayed has reached the server. Returns the step to
    /// which its reply belongs.
    pub(super) fn record_arrival(&self, sent: StepId, outcome: &str) -> Option<StepId> {
        let mut log = self.log();
        let (client, description) = log.steps.get(sent.0).map(|step| (step.client, step.description.text.clone()))?;
        self.add_report_only_step(&mut log, client, &description, outcome)
    }

    /// Records a request, unless no fault can be injected there or the run has failed.
    pub(super) fn record_request(
        &self,
        client: usize,
        context: FaultContext,
        op: OpCode,
        body: Decoder,
    ) -> Option<Recorded> {
        // Reinstalls the panic hook that records failures. The program under test may have replaced
        // it, for example while setting up logging.
        panics::install_hook();
        let mut log = self.log();
        let next_heartbeat = &mut log.client_mut(client).next_heartbeat;
        let (kind, description) = match op {
            // Authentication normally belongs to the handshake, and has no fault points of its own.
            OpCode::Auth | OpCode::Sasl => return None,
            OpCode::Ping => {
                let NextHeartbeat::BeginsIdlePeriod { last_request } = *next_heartbeat else { return None };
                // The client has not been idle if no virtual time has passed since its request.
                if self.elapsed() <= last_request {
                    return None;
                }
                *next_heartbeat = NextHeartbeat::Ignored;
                (PointKind::Idle, Description::of("idle"))
            }
            _ => {
                *next_heartbeat = NextHeartbeat::BeginsIdlePeriod { last_request: self.elapsed() };
                (PointKind::Request, describe::request(op, body))
            }
        };
        self.add_fault_point(&mut log, client, kind, context, description)
    }

    /// Returns whether the next heartbeat of a client is a fault point, provided that time passes
    /// before it.
    pub(super) fn may_heartbeat_be_fault_point(&self, client: usize) -> bool {
        matches!(self.log().client_mut(client).next_heartbeat, NextHeartbeat::BeginsIdlePeriod { .. })
    }

    /// Records a watch event, and returns the fault to inject before it, if any.
    pub(super) fn record_event(&self, client: usize, context: FaultContext, frame: Decoder) -> Option<Injection> {
        self.add_fault_point(&mut self.log(), client, PointKind::Event, context, describe::event(frame))?.fault
    }

    pub(super) fn record_reply(&self, step: StepId, op: OpCode, frame: Decoder, is_lost: bool) {
        if let Some(step) = self.log().steps.get_mut(step.0) {
            step.outcome = describe::reply(op, frame, is_lost);
        }
    }

    fn add_report_only_step(&self, log: &mut Log, client: usize, description: &str, outcome: &str) -> Option<StepId> {
        let description = Description::of(description);
        let outcome = outcome.to_owned();
        let context = FaultContext::default();
        self.push(log, Step { at: self.elapsed(), client, point: None, context, fault: None, description, outcome })
    }

    /// Returns `None` if the run has failed.
    fn add_fault_point(
        &self,
        log: &mut Log,
        client: usize,
        kind: PointKind,
        context: FaultContext,
        description: Description,
    ) -> Option<Recorded> {
        if self.counts_toward_limit(log, context) {
            log.counted_points += 1;
        }
        let number = log.client_mut(client).count_point(kind);
        let point = FaultPoint { client, kind, number };
        let fault = self.planned_fault(point, context);
        let step = Step {
            at: self.elapsed(),
            client,
            point: Some(point),
            context,
            fault,
            description,
            outcome: String::new(),
        };
        Some(Recorded { step: self.push(log, step)?, fault })
    }

    /// Returns whether a fault point counts toward `fault_point_limit`. The limit is meant to catch
    /// endless retries, so it ignores two harmless cases:
    ///
    /// * A client polls until a fault has healed.
    /// * In a run without faults, a fault-exempt client (`Cluster::reliable`) sends many requests
    ///   to set up the test or to check its result.
    ///
    /// In a run with faults, the fault-exempt client's requests do count. Such a run has room for
    /// them, because `explore` raises its limit by twice the steps of the run without faults.
    fn counts_toward_limit(&self, log: &Log, context: FaultContext) -> bool {
        let is_waiting_for_recovery = context.is_repeated_read && self.elapsed() < log.polling_allowed_until;
        let is_run_without_faults = self.plan.injections.is_empty();
        let is_test_setup = context.is_fault_exempt && is_run_without_faults;
        !is_waiting_for_recovery && !is_test_setup
    }

    /// Returns the fault that is planned for `point`, if it can be injected there.
    ///
    /// A plan names points only by number. Request 3 may have been a write in an earlier run, but
    /// be a read in this one. A fault that needs a write is then skipped.
    fn planned_fault(&self, point: FaultPoint, context: FaultContext) -> Option<Injection> {
        let injections = &self.plan.injections;
        injections.iter().copied().find(|planned| planned.point == point && planned.is_applicable(context))
    }

    /// Appends a step, unless the run has failed or now exceeds a limit.
    fn push(&self, log: &mut Log, step: Step) -> Option<StepId> {
        self.activity_count.fetch_add(1, Ordering::Relaxed);
        if log.steps.len() == STEP_LIMIT {
            self.fail(FailureCause::StepLimit(STEP_LIMIT));
        } else if log.counted_points > self.fault_point_limit {
            self.fail(FailureCause::StepLimit(self.fault_point_limit));
        }
        if self.cause().is_some() {
            return None;
        }
        log.steps.push(step);
        Some(StepId(log.steps.len() - 1))
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
