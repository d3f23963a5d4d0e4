//! How a world has ended.

use std::fmt;
use std::time::Duration;

use crate::sim::{coverage::Coverage, trace::Violation};

/// The result of a world without a violation.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// How much time has passed in the world.
    pub simulated: Duration,
    /// What has happened, in counts.
    pub coverage: Coverage,
    /// A hash of all events, which is the same for each run of one seed.
    pub digest: u64,
    /// The trace of all events, if one was kept.
    pub trace: Vec<String>,
}

/// The violation that ended a world.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failure {
    /// The seed of the world.
    pub seed: u64,
    /// The violation.
    pub violation: Violation,
    /// When it was found, in the time of the world.
    pub at: Duration,
    /// How many faults had happened until then.
    pub faults: usize,
    /// The trace of all events, if one was kept.
    pub trace: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, violation, at, faults, trace: _ } = self;
        write!(f, "seed {seed}, after {:.3} s and {faults} faults: {violation}", at.as_secs_f64())
    }
}

impl std::error::Error for Failure {}
