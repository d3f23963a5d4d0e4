//! The lifecycle of simulated client processes: they start, pause, resume, end, or are killed.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use zk_proto::{
    Instant,
    client::{Builder, States, drive},
    internal::{Inspection, TRANSITIONS},
};

use super::Simulation;
use crate::sim::{
    faults::Fault,
    names,
    net::{Clock, Pause, SimEvent, SimIo},
    report::{Coverage, Violation},
    workload::Process,
};

/// How often tasks may be polled without time passing.
const MAX_POLLS_PER_INSTANT: u32 = 200_000;

pub(super) struct RunningProcess {
    pub(super) clock: Clock,
    pub(super) states: States,
    is_paused: bool,
    pub(super) started_at: Instant,
    /// The last time at which the client was seen connected, or was not required to be (during
    /// faults, for example). The time limit for reconnecting counts from here.
    pub(super) reconnect_timer_start: Instant,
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
                // "rest" names the violated check: every client must eventually become idle.
                return Err(Violation::new("rest", format!("client P{process} never becomes idle")));
            }
            self.after_poll(process)?;
            let checked = self.application.check(&self.net.borrow().checker.oracle);
            let mut net = self.net.borrow_mut();
            // `net` also collects the violations that other checks have found during the poll.
            net.report(checked);
            net.take_violation()?;
        }
        Ok(())
    }

    /// Checks the connections of a process after one of its tasks ran. If that was its last task,
    /// removes the process and, while faults happen, schedules a replacement.
    fn after_poll(&mut self, process: u32) -> Result<(), Violation> {
        let open = self.net.borrow().open_connections(process);
        // One connection for the session, and one for a four-letter word.
        if open > 2 {
            return Err(Violation::new("bounds", format!("client P{process} has {open} connections open")));
        }
        let remaining_tasks = self.executor.task_count(process);
        if remaining_tasks == 0 {
            self.remove_process(process);
            if !self.have_faults_ended {
                self.schedule_replacement();
            }
        }
        Ok(())
    }

    /// Starts a process with a new client, unless enough are running or the faults have ended.
    pub(super) fn start_process(&mut self) {
        if self.have_faults_ended || self.running.len() >= self.concurrent_clients {
            return;
        }
        let number = self.next_process;
        self.next_process += 1;
        let clock = self.draw_clock();
        let io = SimIo { net: self.net.clone(), process: number, clock };
        let process_rng = self.rng.fork();
        let timeout = Duration::from_secs(self.rng.choose(&[5, 8, 12]));
        let process = Process {
            number,
            clock,
            net: self.net.clone(),
            spawn_queue: self.executor.spawn_queue(),
            rng: Rc::new(RefCell::new(process_rng)),
            run_state: self.run_state.clone(),
        };
        let builder = self.client_builder(timeout);
        let (client, driver) = self.application.configure(&process, builder).build(self.rng.seed());
        let driver = io.add_clock(driver);
        self.record_start(number);
        self.running.insert(
            number,
            RunningProcess {
                clock,
                states: client.states(),
                is_paused: false,
                started_at: self.now(),
                reconnect_timer_start: self.now(),
                timeout,
            },
        );
        process.spawn(async move { _ = drive(driver, io).await });
        self.application.start(process, client);
    }

    /// Returns the clock of a new process, which is exact unless the run has clock skew. It draws
    /// the same random numbers in both cases, so skew does not shift later draws.
    fn draw_clock(&mut self) -> Clock {
        // An offset of up to 1,000 s, in nanoseconds.
        let origin = self.rng.number() % 1_000_000_000_000;
        // Up to 7 % slower or faster than `Clock::EXACT`, which is 1,000,000.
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
        let may_suppress_events = self.refusals.may_change_acls();
        builder.recheck_interval(may_suppress_events.then_some(Duration::from_secs(8)))
    }

    fn record_start(&self, process: u32) {
        let mut net = self.net.borrow_mut();
        net.trace_line(|| format!("P{process} starts"));
        let now = net.now;
        // The process could not reach any server before its start.
        net.record_unreachable(process, now);
        if self.config.faults.contains(Fault::Skew) {
            net.record_fault(Fault::Skew);
        }
    }

    fn schedule_replacement(&mut self) {
        let at = self.net.borrow().now + self.rng.millis(1, 3_000);
        self.net.borrow_mut().event_queue.add(at, SimEvent::StartProcess);
    }

    fn remove_process(&mut self, process: u32) {
        let Some(running) = self.running.remove(&process) else { return };
        let mut net = self.net.borrow_mut();
        net.trace_line(|| format!("P{process} is over"));
        count_transitions(running.states.inspect().steps, &mut net.coverage);
    }

    /// Kills a process with all its tasks.
    pub(super) fn kill(&mut self, process: u32) {
        self.remove_process(process);
        self.executor.kill(process);
        self.application.killed(process);
        self.schedule_replacement();
    }

    pub(super) fn pause(&mut self, process: u32) {
        if let Some(running) = self.running.get_mut(&process) {
            running.is_paused = true;
            self.net.borrow_mut().last_pause.insert(process, Pause::Ongoing);
            self.executor.pause(process);
        }
    }

    pub(super) fn resume(&mut self, process: u32) {
        if let Some(running) = self.running.get_mut(&process) {
            running.is_paused = false;
            let mut net = self.net.borrow_mut();
            let now = net.now;
            net.last_pause.insert(process, Pause::EndedAt(now));
            self.executor.resume(process);
        }
    }

    pub(super) fn paused(&self) -> Vec<u32> {
        self.running.iter().filter(|(_, running)| running.is_paused).map(|(process, _)| *process).collect()
    }

    pub(super) fn processes(&self) -> Vec<u32> {
        self.running.keys().copied().collect()
    }

    pub(super) fn inspect(&self, process: u32) -> Option<Inspection> {
        self.running.get(&process).map(|running| running.states.inspect())
    }
}

/// Counts the state transitions of a session's connection. `steps` has one bit for each entry of
/// [`TRANSITIONS`].
fn count_transitions(steps: u32, coverage: &mut Coverage) {
    for (index, (from, to)) in TRANSITIONS.iter().enumerate() {
        if steps & (1 << index) != 0 {
            coverage.count("link", names::transition(from, to));
        }
    }
}
