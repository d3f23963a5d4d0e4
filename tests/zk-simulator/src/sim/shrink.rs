//! Shrinks a failing run to a smaller one that fails in the same way.

use std::time::Duration;

use super::{Config, Failure, Workload, faults::Faults, run};

/// Reruns a failing seed with fewer faults, kinds of faults, clients and servers, and less time.
/// Returns the smallest configuration in which the same check fails, and that failure with its
/// trace.
pub fn shrink(failure: &Failure, config: &Config, workload: &dyn Workload) -> (Config, Failure) {
    let mut smallest =
        SmallestFailure { config: Config { trace: false, ..config.clone() }, failure: failure.clone(), workload };
    // Two passes, because one reduction can enable another that was tried before it.
    for _ in 0..2 {
        smallest.minimize_fault_limit();
        smallest.disable_unneeded_faults();
        smallest.minimize_clients(*config.clients.end());
        smallest.minimize_servers(*config.servers.end());
        smallest.end_faults_after_failure();
    }
    let SmallestFailure { config, failure, workload } = smallest;
    let traced = Config { trace: true, ..config.clone() };
    let failure = run(failure.seed, &traced, workload).err().unwrap_or(failure);
    (config, failure)
}

/// The smallest failing configuration found so far.
struct SmallestFailure<'a> {
    config: Config,
    failure: Failure,
    workload: &'a dyn Workload,
}

impl SmallestFailure<'_> {
    /// Keeps a change of the configuration if the same check still fails. Returns whether it does.
    fn try_change(&mut self, change: impl FnOnce(&mut Config)) -> bool {
        let mut config = self.config.clone();
        change(&mut config);
        match run(self.failure.seed, &config, self.workload) {
            Err(failure) if failure.violation.check == self.failure.violation.check => {
                self.config = config;
                self.failure = failure;
                true
            }
            Err(_) | Ok(_) => false,
        }
    }

    /// Bisects for the lowest `fault_limit`, the number of faults after which no more are injected,
    /// that still fails. The upper bound is the number of faults in the failing run.
    fn minimize_fault_limit(&mut self) {
        let mut least = 0;
        let mut most = self.failure.faults;
        while least < most {
            let limit = least + (most - least) / 2;
            if self.try_change(|config| config.fault_limit = Some(limit)) { most = limit } else { least = limit + 1 }
        }
    }

    fn minimize_clients(&mut self, original_max: usize) {
        for clients in 1..original_max {
            if self.try_change(|config| config.clients = clients..=clients) {
                break;
            }
        }
    }

    fn minimize_servers(&mut self, original_max: usize) {
        for servers in 1..original_max {
            if self.try_change(|config| config.servers = servers..=servers) {
                break;
            }
        }
    }

    /// Shortens the period of injected faults (`Config::fault_phase`) to end just after the failure.
    fn end_faults_after_failure(&mut self) {
        let fault_phase = self.failure.at + Duration::from_millis(1);
        if fault_phase < self.config.fault_phase {
            self.try_change(|config| config.fault_phase = fault_phase);
        }
    }

    fn disable_unneeded_faults(&mut self) {
        if self.try_change(|config| config.faults = Faults::NONE) {
            return;
        }
        for fault in self.config.faults.iter().collect::<Vec<_>>() {
            self.try_change(|config| config.faults = config.faults.without(fault));
        }
        for refusal in self.config.faults.refusals() {
            self.try_change(|config| config.faults = config.faults.without_refusal(refusal));
        }
    }
}
