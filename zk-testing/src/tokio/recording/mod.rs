//! The record of one run of `explore`: its steps, the injected faults, and why it failed.
//!
//! `explore` runs a test many times, each time with different faults. The run's in-memory servers
//! report each frame here, and get back the fault to inject, if any.
//!
//! Each recorded [`Step`] is either a [`Moment`], at which a fault can be injected, or a *note*,
//! which only appears in reports. The run's [`Plan`] lists the moments that get a fault.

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
pub(super) use fault::{Injection, Moment, MomentKind, Plan, Situation};

/// The maximum number of steps of any run.
pub(super) const STEP_LIMIT: usize = 100_000;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Recording>>> = const { RefCell::new(None) };
}

/// Why a run failed.
#[derive(Clone)]
pub(super) enum Cause {
    Panic {
        message: String,
        location: Option<String>,
        is_in_task: bool,
    },
    Error(String),
    TimeLimit(Duration),
    StepLimit(usize),
    /// The clients were silent for this much real time.
    Stalled(Duration),
}

/// A request, an event, an idle period, or a note such as a reconnect.
#[derive(Clone)]
pub(super) struct Step {
    /// The virtual time since the start of the run.
    pub(super) at: Duration,
    pub(super) client: usize,
    /// `None` for a note.
    pub(super) moment: Option<Moment>,
    /// The facts that decide which faults can be injected here.
    pub(super) situation: Situation,
    /// The fault that was injected here.
    pub(super) fault: Option<Injection>,
    pub(super) what: Description,
    pub(super) outcome: String,
}

impl Step {
    pub(super) fn kind(&self) -> Option<MomentKind> {
        self.moment.map(|moment| moment.kind)
    }
}

/// A fault that takes time. Both times count from the start of the run.
#[derive(Clone, Copy)]
pub(super) struct LastingFault {
    pub(super) fault: Fault,
    pub(super) ends: Duration,
    /// When its client has had the time to reconnect and to catch up.
    pub(super) recovered: Duration,
}

#[derive(Clone, Copy)]
pub(super) struct StepId(usize);

pub(super) struct Recording {
    plan: Plan,
    /// Whether each client's first connect request is recorded as a moment. Only `Fault::Outage`
    /// can be injected there.
    records_starts: bool,
    /// The maximum number of moments. A loop that retries for ever reaches this long before the
    /// time limit.
    moment_limit: usize,
    /// Whether panics are printed as usual, with their backtraces.
    pub(super) prints_panics: bool,
    /// Outside the mutex, because the panic hook sets it.
    cause: OnceLock<Cause>,
    failed: Notify,
    step_count: AtomicU64,
    origin: OnceLock<Instant>,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    clients: Vec<ClientLog>,
    steps: Vec<Step>,
    /// The number of moments that count toward `Recording::moment_limit`.
    counted_moments: usize,
    /// The time by which clients have certainly recovered from all faults so far.
    healed_at: Duration,
    lasting: Vec<LastingFault>,
    /// The names of the simulated processes (`Cluster::process`).
    processes: Vec<String>,
}

impl Log {
    /// Returns the log of a client. Clients are numbered from 1.
    fn client_mut(&mut self, number: usize) -> &mut ClientLog {
        &mut self.clients[number - 1]
    }
}

#[derive(Default)]
struct ClientLog {
    process: Option<String>,
    /// The moments so far, by their kind.
    moments: [usize; MomentKind::ALL.len()],
    has_connected: bool,
    /// The time of the last request. It is cleared when a later heartbeat begins an idle period.
    last_request: Option<Duration>,
}

impl ClientLog {
    fn has_started(&self) -> bool {
        self.moments[MomentKind::Start as usize] > 0
    }

    /// Counts a moment, and returns its number among those of its kind, from 1.
    fn count_moment(&mut self, kind: MomentKind) -> usize {
        self.moments[kind as usize] += 1;
        self.moments[kind as usize]
    }
}

impl Recording {
    pub(super) fn new(plan: Plan, has_outages: bool, moment_limit: usize, prints_panics: bool) -> Arc<Self> {
        Arc::new(Self {
            records_starts: has_outages || plan.0.iter().any(|injection| injection.fault == Fault::Outage),
            plan,
            moment_limit,
            prints_panics,
            cause: OnceLock::new(),
            failed: Notify::new(),
            step_count: AtomicU64::new(0),
            origin: OnceLock::new(),
            log: Mutex::default(),
        })
    }

    /// Returns the run that this thread works for.
    pub(super) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    pub(super) fn set_current(recording: Option<Arc<Self>>) {
        CURRENT.set(recording);
    }

    pub(super) fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the virtual time since the first call, which is the start of the run.
    pub(super) fn elapsed(&self) -> Duration {
        self.origin.get_or_init(Instant::now).elapsed()
    }

    /// Records the first failure. Later steps are not recorded.
    pub(super) fn fail(&self, cause: Cause) {
        if self.cause.set(cause).is_ok() {
            self.failed.notify_one();
        }
    }

    pub(super) async fn failed(&self) {
        self.failed.notified().await;
    }

    pub(super) fn cause(&self) -> Option<&Cause> {
        self.cause.get()
    }

    /// Returns how many steps there were.
    pub(super) fn step_count(&self) -> u64 {
        self.step_count.load(Ordering::Relaxed)
    }

    pub(super) fn take_steps(&self) -> Vec<Step> {
        mem::take(&mut self.log().steps)
    }

    pub(super) fn copy_steps(&self) -> Vec<Step> {
        self.log().steps.clone()
    }

    /// Notes a fault that begins now, and from which clients recover within `time`. If an earlier
    /// fault has not healed yet, the two times add up.
    pub(super) fn heals_within(&self, time: Duration) {
        let mut log = self.log();
        log.healed_at = log.healed_at.max(self.elapsed()) + time;
    }

    /// Records a fault that begins now, and how long its client needs after it.
    pub(super) fn add_lasting_fault(&self, fault: Fault, duration: Duration, recovery: Duration) {
        let ends = self.elapsed() + duration;
        self.log().lasting.push(LastingFault { fault, ends, recovered: ends + recovery });
    }

    /// Returns the fault that ends last.
    pub(super) fn lasting_fault(&self) -> Option<LastingFault> {
        self.log().lasting.iter().copied().max_by_key(|lasting| lasting.ends)
    }

    pub(super) fn add_process(&self, name: &str) {
        self.log().processes.push(name.to_owned());
    }

    /// Returns the name of a process that has started no client.
    pub(super) fn clientless_process(&self) -> Option<String> {
        let log = self.log();
        let has_client = |name: &String| log.clients.iter().any(|client| client.process.as_ref() == Some(name));
        log.processes.iter().find(|name| !has_client(name)).cloned()
    }

    /// Returns the name of each client's process.
    pub(super) fn processes(&self) -> Vec<Option<String>> {
        self.log().clients.iter().map(|client| client.process.clone()).collect()
    }

    /// Registers a client, and returns its number.
    pub(super) fn add_client(&self, process: Option<String>) -> usize {
        let mut log = self.log();
        log.clients.push(ClientLog { process, ..ClientLog::default() });
        log.clients.len()
    }

    /// Records a client's first connect request, and returns the fault to inject there. Ignores
    /// later ones.
    pub(super) fn start(&self, client: usize, situation: Situation) -> Option<Injection> {
        let mut log = self.log();
        if !self.records_starts || log.client_mut(client).has_started() {
            return None;
        }
        let (_, fault) = self.add_moment(&mut log, client, MomentKind::Start, situation, Description::of("connect"))?;
        fault
    }

    /// Adds a note for the server's answer to a reconnect. For a client in a simulated process,
    /// also notes the first connect.
    pub(super) fn handshake(&self, client: usize, outcome: &str) {
        let mut log = self.log();
        let client_log = log.client_mut(client);
        let is_reconnect = client_log.has_connected;
        client_log.has_connected = true;
        if is_reconnect || client_log.process.is_some() {
            self.add_note(&mut log, client, if is_reconnect { "reconnect" } else { "connect" }, outcome);
        }
    }

    /// Records that a request delayed by `Fault::Slow` has reached the server. Returns the step to
    /// which its reply belongs.
    pub(super) fn arrival(&self, sent: StepId) -> Option<StepId> {
        let mut log = self.log();
        let (client, what) = log.steps.get(sent.0).map(|step| (step.client, step.what.text.clone()))?;
        self.add_note(&mut log, client, &what, "")
    }

    /// Records a frame of a client. Returns its step and its fault, if it is a moment.
    pub(super) fn request(
        &self,
        client: usize,
        situation: Situation,
        op: OpCode,
        body: Decoder,
    ) -> Option<(StepId, Option<Injection>)> {
        // Reinstalls the panic hook that records failures. The program under test may have replaced
        // it, for example while setting up logging.
        panics::install_hook();
        let mut log = self.log();
        let last_request = &mut log.client_mut(client).last_request;
        let (kind, what) = match op {
            OpCode::Auth | OpCode::Sasl => return None,
            OpCode::Ping => {
                // Only the first heartbeat that is later than a request begins an idle period.
                let begins_idle_period = last_request.is_some_and(|at| at < self.elapsed());
                if !begins_idle_period {
                    return None;
                }
                *last_request = None;
                (MomentKind::Idle, Description::of("idle"))
            }
            _ => {
                *last_request = Some(self.elapsed());
                (MomentKind::Request, describe::request(op, body))
            }
        };
        self.add_moment(&mut log, client, kind, situation, what)
    }

    /// Returns whether the next heartbeat of a client is a moment.
    pub(super) fn awaits_heartbeat(&self, client: usize) -> bool {
        self.log().client_mut(client).last_request.is_some()
    }

    /// Records a watch event. Returns its fault.
    pub(super) fn event(&self, client: usize, situation: Situation, frame: Decoder) -> Option<Injection> {
        let (_, fault) =
            self.add_moment(&mut self.log(), client, MomentKind::Event, situation, describe::event(frame))?;
        fault
    }

    pub(super) fn reply(&self, step: StepId, op: OpCode, frame: Decoder, is_lost: bool) {
        if let Some(step) = self.log().steps.get_mut(step.0) {
            step.outcome = describe::reply(op, frame, is_lost);
        }
    }

    fn add_note(&self, log: &mut Log, client: usize, what: &str, outcome: &str) -> Option<StepId> {
        let what = Description::of(what);
        let outcome = outcome.to_owned();
        let situation = Situation::default();
        self.push(log, Step { at: self.elapsed(), client, moment: None, situation, fault: None, what, outcome })
    }

    /// Records a moment. Returns its step and its planned fault, or `None` if the run has failed.
    fn add_moment(
        &self,
        log: &mut Log,
        client: usize,
        kind: MomentKind,
        situation: Situation,
        what: Description,
    ) -> Option<(StepId, Option<Injection>)> {
        // Two cases do not count toward `moment_limit`: a client that polls while a fault lasts,
        // and a fault-exempt client that sets up the test in the run without faults.
        let is_waiting = situation.is_poll && self.elapsed() < log.healed_at;
        let is_preparing = situation.is_reliable && self.plan.0.is_empty();
        if !is_waiting && !is_preparing {
            log.counted_moments += 1;
        }
        let number = log.client_mut(client).count_moment(kind);
        let moment = Moment { client, kind, number };
        let fault = self.planned_fault(moment, situation);
        let step =
            Step { at: self.elapsed(), client, moment: Some(moment), situation, fault, what, outcome: String::new() };
        Some((self.push(log, step)?, fault))
    }

    fn planned_fault(&self, moment: Moment, situation: Situation) -> Option<Injection> {
        let injections = &self.plan.0;
        injections.iter().copied().find(|planned| planned.moment == moment && planned.is_applicable(situation))
    }

    /// Appends a step, unless the run has failed or now exceeds a limit.
    fn push(&self, log: &mut Log, step: Step) -> Option<StepId> {
        self.step_count.fetch_add(1, Ordering::Relaxed);
        if log.steps.len() == STEP_LIMIT {
            self.fail(Cause::StepLimit(STEP_LIMIT));
        } else if log.counted_moments > self.moment_limit {
            self.fail(Cause::StepLimit(self.moment_limit));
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
