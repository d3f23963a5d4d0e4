//! Decides when which fault happens.
//!
//! Two threads cause faults, each one after another: one thread faults of servers, the other faults
//! of clients. Each draws them from a deck of all its faults, which is shuffled by the seed, and
//! again when it is used up.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use zk_testing::sim::Rng;

use super::clock;
use super::faults::{Fault, cause_client_faults, cause_server_faults};
use super::history::Time;
use super::testbed::Testbed;

/// How long servers may take to elect a leader again, on a busy machine.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(120);

/// The two groups of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTargets {
    /// Both groups.
    All,
    /// Faults of servers.
    Servers,
    /// Faults of clients and their connections.
    Clients,
}

impl FaultTargets {
    pub(crate) const ALL: [Self; 3] = [Self::All, Self::Servers, Self::Clients];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Servers => "servers",
            Self::Clients => "clients",
        }
    }
}

/// A fault from its beginning to its end.
#[derive(Clone, Debug)]
pub(crate) struct FaultPeriod {
    pub(crate) fault: Fault,
    pub(crate) target: String,
    pub(crate) from: Time,
    /// Nothing while it lasts.
    pub(crate) to: Option<Time>,
    /// When its consequences ended: when there was a quorum again.
    pub(crate) recovered: Option<Time>,
}

/// The faults so far, and whether more may follow.
#[derive(Default)]
pub(crate) struct FaultSchedule {
    periods: Mutex<Vec<FaultPeriod>>,
    has_ended: Mutex<bool>,
    changed: Condvar,
    has_failed: AtomicBool,
}

impl FaultSchedule {
    pub(crate) fn periods(&self) -> MutexGuard<'_, Vec<FaultPeriod>> {
        self.periods.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the present faults, and lets no more begin.
    pub(crate) fn end(&self) {
        *self.has_ended.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.changed.notify_all();
    }

    /// Notes whether a thread that causes faults has failed, and returns its outcome.
    pub(crate) fn note(&self, outcome: io::Result<()>) -> io::Result<()> {
        self.has_failed.fetch_or(outcome.is_err(), Ordering::Relaxed);
        outcome
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Waits. Returns whether more faults are to follow.
    fn wait(&self, span: Duration) -> bool {
        let deadline = Instant::now() + span;
        let mut has_ended = self.has_ended.lock().unwrap_or_else(PoisonError::into_inner);
        while !*has_ended {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return true;
            }
            has_ended = self.changed.wait_timeout(has_ended, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        false
    }

    fn begin(&self, fault: Fault, target: String) -> usize {
        let mut periods = self.periods();
        periods.push(FaultPeriod { fault, target, from: clock::now(), to: None, recovered: None });
        periods.len() - 1
    }

    /// Causes faults of servers until the end.
    pub(crate) fn cause_server_faults(&self, testbed: &Testbed, seed: u64) -> io::Result<()> {
        let mut rng = Rng::new(seed);
        let mut faults = ShuffledFaults::new(&Fault::SERVER_FAULTS);
        while self.wait(rng.millis(1_000, 5_000)) {
            let fault = faults.next(&mut rng);
            let period = self.begin(fault, "servers".to_owned());
            let outcome = cause_server_faults(testbed, fault, &mut rng, |span| _ = self.wait(span));
            self.periods()[period].to = Some(clock::now());
            // Also starts servers again that ended by themselves, for instance because they had no
            // quorum.
            outcome
                .or_else(|_| testbed.restore_servers(ELECTION_TIMEOUT))
                .and_then(|()| testbed.restore_servers(ELECTION_TIMEOUT))?;
            self.periods()[period].recovered = Some(clock::now());
        }
        Ok(())
    }

    /// Causes faults of clients until the end.
    pub(crate) fn cause_client_faults(&self, testbed: &Testbed, timeout: Duration, seed: u64) -> io::Result<()> {
        let mut rng = Rng::new(seed);
        let mut faults = ShuffledFaults::new(&Fault::CLIENT_FAULTS);
        while self.wait(rng.millis(500, 3_000)) {
            let (fault, process) = (faults.next(&mut rng), rng.below(testbed.processes.len()));
            let period = self.begin(fault, testbed.processes[process].adapter.name().to_owned());
            let outcome = cause_client_faults(testbed, fault, process, timeout, &mut rng, |span| _ = self.wait(span));
            let mut periods = self.periods();
            periods[period].to = Some(clock::now());
            periods[period].recovered = periods[period].to;
            drop(periods);
            outcome?;
        }
        Ok(())
    }

    /// Returns the times when an old leader may still have answered.
    pub(crate) fn in_doubt(&self) -> Vec<(Time, Time)> {
        let periods = self.periods();
        let in_doubt = periods.iter().filter(|period| period.fault.may_leave_old_leader());
        in_doubt.map(|period| (period.from, period.recovered.unwrap_or(Time::MAX))).collect()
    }
}

/// A shuffled deck of faults.
struct ShuffledFaults {
    all: &'static [Fault],
    left: Vec<Fault>,
}

impl ShuffledFaults {
    fn new(all: &'static [Fault]) -> Self {
        Self { all, left: Vec::new() }
    }

    fn next(&mut self, rng: &mut Rng) -> Fault {
        if self.left.is_empty() {
            self.left = self.all.to_vec();
        }
        self.left.swap_remove(rng.below(self.left.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_comes_before_one_comes_again() {
        let (mut faults, mut rng) = (ShuffledFaults::new(&Fault::CLIENT_FAULTS), Rng::new(7));
        for _ in 0..3 {
            let mut drawn: Vec<Fault> = Fault::CLIENT_FAULTS.iter().map(|_| faults.next(&mut rng)).collect();
            drawn.sort();
            assert_eq!(drawn, Fault::CLIENT_FAULTS);
        }
    }
}
