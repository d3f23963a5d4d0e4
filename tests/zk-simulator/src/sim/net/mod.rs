//! The simulated network: name resolution, dials, connections and timers, with latency and faults.
//!
//! Client processes use it through [`SimIo`]. On the other side, the
//! [simulation](super::simulation) moves bytes between connections and the ensemble when they are
//! due. The [wire checker](super::check::wire) decodes everything that a client writes and reads.
//!
//! [`Net`] has the state of the network, and the queue of all scheduled events. Its other methods
//! are in the submodules:
//!
//! * `connections`: reads and writes, through one [`pipe`] for each direction;
//! * `dials`: name resolution and connection attempts;
//! * `conditions`: latency, fault rates and addresses;
//! * `reachability`: how long a process has been able to reach a server;
//! * `capacity`: bandwidth limits.

mod capacity;
mod conditions;
mod connections;
mod dials;
mod io;
mod pipe;
mod reachability;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use zk_proto::Instant;

use super::{
    Rng,
    check::wire::WireChecker,
    ensemble::Endpoint,
    faults::{Fault, Faults},
    report::{Coverage, Trace, Violation},
};
use capacity::Resource;
pub use capacity::{Capacity, Traffic};
pub(crate) use conditions::NetworkConditions;
use connections::Connection;
pub(crate) use connections::Direction;
use dials::Dial;
pub(crate) use io::{Clock, SimIo};
pub(crate) use pipe::Close;
pub(crate) use reachability::Pause;
use reachability::UnreachableUntil;

/// The process that prepares and observes a [scripted](super::scripted) run. No [`Capacity`]
/// limits it. Other processes count from 1.
pub(crate) const OPERATOR: u32 = 0;

const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// An event that is due at a certain time.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// Bytes may have arrived at the server's side of the connection with this id.
    ArriveAtServer(u32),
    /// Bytes may have arrived at the client's side of the connection with this id.
    ArriveAtClient(u32),
    /// A dial has reached the server.
    DialArrived(u32),
    /// A timer may be due.
    Timer(u32),
    NextFault,
    /// The next `Refusal` begins.
    NextRefusal,
    /// The end of the ACL change or the quota with this id.
    EndOfRefusal(u32),
    /// A marker was created during an ACL change.
    HideMarkers,
    FaultStep(FaultStep),
    StartProcess,
    /// The periodic check that clients leave silent servers and reconnect.
    CheckSilence,
    EndAllFaults,
}

/// The scheduled end of a fault, or its next stage.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FaultStep {
    RestartServer(usize),
    EndIsolation(usize),
    EndLag(usize),
    ResumeProcess(u32),
    ResetConnection(u32),
    /// This connection starts to lose all bytes to the server.
    BlackHoleToServer(u32),
    /// A stalled server resumes, and forwards its delayed write and handshake to the leader.
    EndServerStall,
    /// Ends DNS faults, dial faults and high latency.
    RestoreNetwork,
}

/// Events in the order of their times. Events of the same time keep the order in which they were
/// added.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    items: BTreeMap<(Instant, u64), SimEvent>,
    /// The sequence number of the next event that is added. It breaks ties in `items`.
    next: u64,
}

impl EventQueue {
    pub(crate) fn add(&mut self, at: Instant, item: SimEvent) {
        self.items.insert((at, self.next), item);
        self.next += 1;
    }

    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.items.first_key_value().map(|((at, _), _)| *at)
    }

    pub(crate) fn take_due(&mut self, now: Instant) -> Option<SimEvent> {
        if self.next_at()? > now {
            return None;
        }
        self.items.pop_first().map(|(_, item)| item)
    }
}

#[derive(Debug, Default)]
struct Timer {
    /// In simulated time.
    deadline: Option<Instant>,
    waker: Option<Waker>,
}

/// The network and the clock of a run, with its trace, coverage counters and first violation.
pub(crate) struct Net {
    /// Changed only by [`advance_to`](Self::advance_to).
    pub(crate) now: Instant,
    /// A copy of `now` in nanoseconds for the clocks of drivers, which must be `Send` and `Sync`.
    shared_now: Arc<AtomicU64>,
    pub(crate) event_queue: EventQueue,
    pub(crate) trace: Trace,
    pub(crate) coverage: Coverage,
    pub(crate) checker: WireChecker,
    pub(crate) violation: Option<Violation>,
    /// How many faults and refusals were injected, for the run's fault limit and failure report.
    pub(crate) fault_count: usize,
    /// The kinds of refusals that have begun.
    pub(crate) injected_refusals: Faults,
    /// For each cancelled dial: its process, and the period in which that process waited for it.
    cancelled_dials: Vec<(u32, std::ops::Range<Instant>)>,
    /// The last pause of each process that has had one.
    pub(crate) last_pause: BTreeMap<u32, Pause>,
    pub(crate) conditions: NetworkConditions,
    /// The limits of bandwidth and server speed, or `None` if there are none.
    pub(crate) capacity: Option<Capacity>,
    pub(crate) traffic: Traffic,
    /// The most bytes in transit before a writer has to wait.
    pub(crate) send_buffer: usize,
    /// How busy each server is, by its index.
    servers: BTreeMap<usize, Resource>,
    /// Since when a server with a quorum has been serving clients, or `None` while none is.
    pub(crate) available_since: Option<Instant>,
    unreachable_until: UnreachableUntil,
    pub(crate) connections: BTreeMap<u32, Connection>,
    /// The id of each connection, by its server's side.
    pub(crate) by_endpoint: BTreeMap<Endpoint, u32>,
    /// For each process, the server's end of the last connection that the client closed first.
    pub(crate) last_abandoned: BTreeMap<u32, Endpoint>,
    rng: Rng,
    dials: BTreeMap<u32, Dial>,
    timers: BTreeMap<u32, Timer>,
    /// The last id that was given to a connection, a dial or a timer.
    last_id: u32,
}

impl Net {
    pub(crate) fn new(conditions: NetworkConditions, trace: bool, rng: Rng) -> Self {
        Self {
            now: Instant::ORIGIN,
            shared_now: Arc::default(),
            event_queue: EventQueue::default(),
            trace: Trace::new(trace),
            coverage: Coverage::default(),
            checker: WireChecker::default(),
            violation: None,
            fault_count: 0,
            injected_refusals: Faults::NONE,
            cancelled_dials: Vec::new(),
            last_pause: BTreeMap::new(),
            conditions,
            capacity: None,
            traffic: Traffic::default(),
            send_buffer: 64 << 10,
            servers: BTreeMap::new(),
            available_since: None,
            unreachable_until: UnreachableUntil::default(),
            connections: BTreeMap::new(),
            by_endpoint: BTreeMap::new(),
            last_abandoned: BTreeMap::new(),
            rng,
            dials: BTreeMap::new(),
            timers: BTreeMap::new(),
            last_id: 0,
        }
    }

    /// Advances the simulated time to `time`. The clock never moves backwards.
    pub(crate) fn advance_to(&mut self, time: Instant) {
        self.now = self.now.max(time);
        self.shared_now.store(self.now.as_nanos(), Ordering::Relaxed);
    }

    pub(crate) fn trace_line(&mut self, line: impl FnOnce() -> String) {
        self.trace.add_line(self.now, line);
    }

    /// Counts a fault that took effect, in the coverage report only.
    pub(crate) fn record_fault(&mut self, fault: Fault) {
        self.coverage.count("fault", fault.name());
    }

    /// Keeps the first violation that is reported.
    pub(crate) fn report(&mut self, checked: Result<(), Violation>) {
        if let Err(violation) = checked {
            self.violation.get_or_insert(violation);
        }
    }

    pub(crate) fn take_violation(&mut self) -> Result<(), Violation> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn next_id(&mut self) -> u32 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns `Ready` once `deadline` is reached, and otherwise schedules a wake-up. The event for
    /// a previous deadline of this timer stays queued, and `fire_timer` ignores it.
    fn poll_until(&mut self, timer: u32, deadline: Instant, waker: &Waker) -> Poll<()> {
        if deadline <= self.now {
            return Poll::Ready(());
        }
        let entry = self.timers.entry(timer).or_default();
        if entry.deadline != Some(deadline) {
            entry.deadline = Some(deadline);
            self.event_queue.add(deadline, SimEvent::Timer(timer));
        }
        entry.waker = Some(waker.clone());
        Poll::Pending
    }

    /// Wakes the task of a timer, unless the timer was cancelled or set to another deadline.
    pub(crate) fn fire_timer(&mut self, timer: u32) {
        let Some(timer) = self.timers.get_mut(&timer) else { return };
        if timer.deadline != Some(self.now) {
            return;
        }
        timer.deadline = None;
        if let Some(waker) = timer.waker.take() {
            waker.wake();
        }
    }

    /// Checks that clients leave silent servers, and schedules the next check.
    pub(crate) fn check_silence(&mut self) {
        let checked = self.checker.check_silence(self.now, |process, since| self.has_paused_since(process, since));
        self.report(checked);
        self.event_queue.add(self.now + SILENCE_CHECK_INTERVAL, SimEvent::CheckSilence);
    }
}
