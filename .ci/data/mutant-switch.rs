//! Enables the mutant whose number is in `ZK_MUTANT`. `.ci/checks/client-mutants` adds this module
//! to its copy of the core.

use std::{
    io::Write,
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
};

/// Mutants are numbered from 1, so 0 enables none.
static ENABLED: LazyLock<usize> =
    LazyLock::new(|| std::env::var("ZK_MUTANT").map_or(0, |number| number.parse().expect("ZK_MUTANT is a number")));

pub(crate) struct Switch {
    number: usize,
    is_reached: AtomicBool,
}

impl Switch {
    pub(crate) const fn new(number: usize) -> Self {
        Self { number, is_reached: AtomicBool::new(false) }
    }

    /// Returns whether the mutant is enabled. The first call reports that a test has reached it.
    pub(crate) fn is_on(&self) -> bool {
        if !self.is_reached.swap(true, Ordering::Relaxed) {
            // The test harness would capture the output of `eprintln!`.
            let _ = writeln!(std::io::stderr(), "reached mutant {}", self.number);
        }
        self.number == *ENABLED
    }
}
