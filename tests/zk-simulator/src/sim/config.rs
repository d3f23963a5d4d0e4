//! Settings of simulated runs.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::faults::Faults;
use crate::server::{Options, Peaks};

/// Settings of a simulated run. The seed determines everything else.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// How many clients run at a time. Default 1 to 4.
    pub clients: RangeInclusive<usize>,
    /// How many servers the ensemble has. Default 1 to 5.
    pub servers: RangeInclusive<usize>,
    /// How long faults are injected, in simulated time. Then all faults end, and the clients must
    /// finish their work. Default 40 s.
    pub fault_phase: Duration,
    /// The kinds of faults that happen. Default all.
    pub faults: Faults,
    /// The number of faults after which no more happen. Default no limit.
    pub fault_limit: Option<usize>,
    /// The largest reply and transaction that clients may cause; a larger one ends the run with a
    /// violation. Default [`Peaks::BUDGET`].
    pub budget: Peaks,
    /// The servers' `jute.maxbuffer`: they close the connection for a longer request. Default
    /// 1,048,575.
    pub jute_max_buffer: usize,
    /// Whether to keep a trace of all events. Default no.
    pub trace: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            clients: 1..=4,
            servers: 1..=5,
            fault_phase: Duration::from_secs(40),
            faults: Faults::ALL,
            fault_limit: None,
            budget: Peaks::BUDGET,
            jute_max_buffer: Options::default().jute_max_buffer,
            trace: false,
        }
    }
}
