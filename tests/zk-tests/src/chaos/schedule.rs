//! Chooses the faults of a chaos run, and their timing.
//!
//! One thread injects server faults, and a second thread injects client faults. Each ends one fault
//! before it begins the next. Each thread draws its faults at random from a deck, and refills the
//! deck only when it is empty, so that every fault occurs once before any repeats.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use zk_testing::Rng;

use super::faults::{Fault, inject_client_fault, inject_server_fault};
use super::history::{Time, now, seconds};
use super::testbed::Testbed;

/// How long servers may take to elect a leader again, on a busy machine.
const ELECTION_TIMEOUT: Duration = Duration::from_mins(2);

/// A fault from its beginning to its end.
pub(crate) struct FaultPeriod {
    fault: Fault,
    /// "servers", or the runtime of the affected client process, such as tokio.
    target: &'static str,
    from: Time,
    /// When the fault and its consequences ended: for servers, when there was a quorum again.
    /// `None` if the harness failed to restore the servers, or to inject a client fault.
    to: Option<Time>,
}

impl fmt::Display for FaultPeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let to = self.to.map_or(f64::INFINITY, seconds);
        write!(f, "{:10.4} to {to:10.4}  {:?}, {}", seconds(self.from), self.fault, self.target)
    }
}

/// The faults so far, and whether more may follow.
#[derive(Default)]
pub(crate) struct FaultSchedule {
    periods: Mutex<Vec<FaultPeriod>>,
    has_ended: Mutex<bool>,
    end_signal: Condvar,
    /// Whether one of the two threads has stopped with an error. The run then ends early.
    has_failed: AtomicBool,
}

impl FaultSchedule {
    pub(crate) fn periods(&self) -> MutexGuard<'_, Vec<FaultPeriod>> {
        self.periods.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets no more faults begin. Also ends the current ones, by interrupting their sleep.
    pub(crate) fn end(&self) {
        *self.has_ended.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.end_signal.notify_all();
    }

    pub(crate) fn mark_failed(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Sleeps for `span`, or until `end` is called. Returns `false` once the schedule has ended.
    fn sleep_unless_ended(&self, span: Duration) -> bool {
        let has_ended = self.has_ended.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.end_signal.wait_timeout_while(has_ended, span, |has_ended| !*has_ended);
        let (has_ended, _) = waited.unwrap_or_else(PoisonError::into_inner);
        !*has_ended
    }

    /// Calls `run_fault`, which blocks until the fault is over. Records and prints that period.
    fn record_period(
        &self,
        fault: Fault,
        target: &'static str,
        run_fault: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let from = now();
        let outcome = run_fault();
        let period = FaultPeriod { fault, target, from, to: outcome.is_ok().then(now) };
        eprintln!("{period}");
        self.periods().push(period);
        outcome
    }

    /// Injects server faults, with quiet gaps of 1 to 5 s, until the schedule ends.
    pub(crate) fn cause_server_faults(&self, testbed: &Testbed, faults: &[Fault], seed: u64) -> io::Result<()> {
        let mut rng = Rng::new(seed);
        let mut deck = Vec::new();
        while self.sleep_unless_ended(rng.millis(1_000, 5_000)) {
            let fault = draw(&mut deck, faults, &mut rng);
            self.record_period(fault, "servers", || {
                self.run_server_fault(testbed, fault, &mut rng)?;
                // The fault is over, but an election may still be under way. The period includes
                // it, because this call waits until all servers run and have a leader.
                testbed.restore_servers(ELECTION_TIMEOUT)
            })?;
        }
        Ok(())
    }

    /// Injects a server fault, and returns when it is over.
    ///
    /// The injection can fail halfway, for example when it resumes a server that has exited by
    /// itself. That is no bug in the client, so the run continues if the servers can be restored.
    fn run_server_fault(&self, testbed: &Testbed, fault: Fault, rng: &mut Rng) -> io::Result<()> {
        let sleep = |span| _ = self.sleep_unless_ended(span);
        inject_server_fault(testbed, fault, rng, sleep).or_else(|error| {
            eprintln!("chaos: the fault {fault:?} was not injected completely: {error}");
            testbed.restore_servers(ELECTION_TIMEOUT)
        })
    }

    /// Injects client faults, with quiet gaps of 0.5 to 3 s, until the schedule ends.
    ///
    /// An error means that the harness has lost control of a client process or its proxies. It has
    /// no way to repair that, so the run ends.
    pub(crate) fn cause_client_faults(
        &self,
        testbed: &Testbed,
        session_timeout: Duration,
        seed: u64,
    ) -> io::Result<()> {
        let mut rng = Rng::new(seed);
        let mut deck = Vec::new();
        while self.sleep_unless_ended(rng.millis(500, 3_000)) {
            let fault = draw(&mut deck, &Fault::CLIENT_FAULTS, &mut rng);
            let process = rng.below(testbed.processes.len());
            let sleep = |span| _ = self.sleep_unless_ended(span);
            let run_fault = || inject_client_fault(testbed, fault, process, session_timeout, &mut rng, sleep);
            self.record_period(fault, testbed.processes[process].adapter.name(), run_fault)?;
        }
        Ok(())
    }
}

fn draw(deck: &mut Vec<Fault>, all: &[Fault], rng: &mut Rng) -> Fault {
    if deck.is_empty() {
        deck.extend(all);
    }
    deck.swap_remove(rng.below(deck.len()))
}

#[test]
fn every_fault_comes_before_one_comes_again() {
    let mut deck = Vec::new();
    let mut rng = Rng::new(7);
    for _ in 0..3 {
        let mut drawn = Fault::CLIENT_FAULTS.map(|_| draw(&mut deck, &Fault::CLIENT_FAULTS, &mut rng));
        // `CLIENT_FAULTS` is sorted too.
        drawn.sort();
        assert_eq!(drawn, Fault::CLIENT_FAULTS);
    }
}
