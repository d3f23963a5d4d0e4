//! The lifecycle of simulated client processes: they start, pause, resume, end, or are killed.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use zk_proto::{
    Instant,
    client::{Builder, Inspection, States, drive},
    session::TRANSITIONS,
};

use super::Simulation;
use crate::sim::{
    faults::Fault,
    names,
    net::{Clock, SimEvent, SimIo},
    report::{Coverage, Violation},
    workload::Process,
};

/// How often tasks may be polled without time passing.
const MAX_POLLS_PER_INSTANT: u32 = 200_000;

/// In one of this many runs, drivers get no clock, as in adapters that do not call
/// [`set_clock`](zk_proto::client::Driver::set_clock).
const WITHOUT_CLOCK_ONCE_IN: u64 = 7;

/// A running process.
pub(super) struct Running {
    pub(super) clock: Clock,
    pub(super) states: States,
    is_paused: bool,
    /// When the process started.
    pub(super) since: Instant,
    /// When a check last found the client connected, or had no reason to expect that.
    pub(super) last_ok_at: Instant,
    /// The randomly chosen session timeout.
    pub(super) timeout: Duration,
}

impl Simulation {
    /// Polls tasks until none is ready, and checks the invariants after each poll.
    pub(super) fn run_tasks(&mut self) -> Result<(), Violation> {
        let mut polls = 0;
        while let Some(process) = self.executor.step(&mut self.rng) {
            polls += 1;
            if polls > MAX_POLLS_PER_INSTANT {
                return Err(Violation::new("rest", format!("client P{process} is busy without end")));
            }
            self.check_process(process)?;
            // Checks the workload's invariants against the oracle, which has the committed history.
            let checked = self.application.check(&self.net.borrow().wire.oracle);
            let mut net = self.net.borrow_mut();
            net.report(checked);
            if let Some(violation) = net.violation.take() {
                return Err(violation);
            }
        }
        Ok(())
    }

    /// Checks the connections of a process after one of its tasks ran. If that was its last task,
    /// removes the process and, while faults happen, schedules a replacement.
    fn check_process(&mut self, process: u32) -> Result<(), Violation> {
        let open = self.net.borrow().open_connections(process);
        // One connection for the session, and one for a four-letter word.
        if open > 2 {
            return Err(Violation::new("bounds", format!("client P{process} has {open} connections open")));
        }
        let remaining_tasks = self.executor.count(process);
        if remaining_tasks == 0 {
            self.finish(process);
            if !self.is_healed {
                self.schedule_replacement();
            }
        }
        Ok(())
    }

    /// Starts a process with a new client, unless enough are running or the faults have ended.
    pub(super) fn start(&mut self) {
        if self.is_healed || self.running.len() >= self.clients {
            return;
        }
        let number = self.next_process;
        self.next_process += 1;
        let clock = self.draw_clock();
        let io = SimIo { net: self.net.clone(), process: number, clock };
        let has_clock = self.seed % WITHOUT_CLOCK_ONCE_IN != WITHOUT_CLOCK_ONCE_IN - 1;
        let process_rng = self.rng.fork();
        let timeout = Duration::from_secs(self.rng.choose(&[5, 8, 12]));
        let process = Process {
            number,
            session_timeout: timeout,
            concurrent_clients: self.clients,
            lent_clock: has_clock.then_some(clock),
            net: self.net.clone(),
            jobs: self.executor.new_jobs(),
            rng: Rc::new(RefCell::new(process_rng)),
            common: self.common.clone(),
        };
        let builder = self.client_builder(timeout);
        let (client, mut driver) = self.application.configure(&process, builder).build(self.rng.seed());
        if has_clock {
            io.lend_clock(&mut driver);
        }
        self.record_start(number);
        self.running.insert(
            number,
            Running {
                clock,
                states: client.states(),
                is_paused: false,
                since: self.now(),
                last_ok_at: self.now(),
                timeout,
            },
        );
        process.spawn(async move { _ = drive(driver, io).await });
        self.application.start(process, client);
    }

    /// Returns the clock of a new process, which is exact unless the run has clock skew.
    fn draw_clock(&mut self) -> Clock {
        // An offset of up to 1,000 s, in nanoseconds.
        let origin = self.rng.number() % 1_000_000_000_000;
        // Up to 7 % slower or faster than `Clock::EXACT`.
        let rate = self.rng.between(930_000, 1_070_000) as u64;
        let is_skewed = self.config.faults.contains(Fault::Skew);
        if is_skewed { Clock::new(origin, rate) } else { Clock::new(0, Clock::EXACT) }
    }

    fn client_builder(&self, timeout: Duration) -> Builder {
        let servers: Vec<String> = (1..=self.ensemble.len()).map(|server| format!("zk{server}")).collect();
        let builder = Builder::new(&servers.join(",")).expect("the names are valid").session_timeout(timeout);
        // Recipes can reread their nodes periodically, in case an ACL has suppressed a watch event.
        // Enable that only in runs with ACL changes: elsewhere it would hide a missed event. The
        // default interval is too long for a cache to reread all its nodes within a run.
        let may_suppress_events = self.refusals.may_withhold();
        builder.recheck_interval(may_suppress_events.then_some(Duration::from_secs(8)))
    }

    fn record_start(&self, process: u32) {
        let mut net = self.net.borrow_mut();
        net.note(|| format!("P{process} starts"));
        let now = net.now;
        // Tells the checks that the process could not reach a server before now.
        net.obstruct(process, now);
        if self.config.faults.contains(Fault::Skew) {
            net.record_fault(Fault::Skew);
        }
    }

    fn schedule_replacement(&mut self) {
        let at = self.net.borrow().now + self.rng.millis(1, 3_000);
        self.net.borrow_mut().event_queue.add(at, SimEvent::Start);
    }

    /// Removes a process that has ended.
    fn finish(&mut self, process: u32) {
        let Some(running) = self.running.remove(&process) else { return };
        let mut net = self.net.borrow_mut();
        net.note(|| format!("P{process} is over"));
        count_transitions(running.states.inspect().steps, &mut net.coverage);
    }

    /// Kills a process with all its tasks.
    pub(super) fn kill(&mut self, process: u32) {
        self.finish(process);
        self.executor.kill(process);
        self.application.killed(process);
        self.schedule_replacement();
    }

    pub(super) fn pause(&mut self, process: u32) {
        if let Some(running) = self.running.get_mut(&process) {
            running.is_paused = true;
            // `resumed` has the end of each process's last pause. `None` means that it is still
            // paused.
            self.net.borrow_mut().resumed.insert(process, None);
            self.executor.pause(process);
        }
    }

    pub(super) fn resume(&mut self, process: u32) {
        if let Some(running) = self.running.get_mut(&process) {
            running.is_paused = false;
            let mut net = self.net.borrow_mut();
            let now = net.now;
            net.resumed.insert(process, Some(now));
            self.executor.resume(process);
        }
    }

    pub(super) fn paused(&self) -> Vec<u32> {
        self.running.iter().filter(|(_, running)| running.is_paused).map(|(process, _)| *process).collect()
    }

    /// Returns the running processes.
    pub(super) fn processes(&self) -> Vec<u32> {
        self.running.keys().copied().collect()
    }

    /// Inspects the client of a process.
    pub(super) fn inspect(&self, process: u32) -> Option<Inspection> {
        self.running.get(&process).map(|running| running.states.inspect())
    }
}

/// Counts the state transitions of a session's connection. `steps` has one bit for each entry of
/// [`TRANSITIONS`].
fn count_transitions(steps: u32, coverage: &mut Coverage) {
    for (index, (from, to)) in TRANSITIONS.iter().enumerate() {
        if steps & (1 << index) != 0 {
            coverage.count("link", names::step(from, to));
        }
    }
}
