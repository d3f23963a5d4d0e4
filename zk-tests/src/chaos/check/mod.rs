//! Checks a recorded [`History`] against the guarantees of ZooKeeper and the recipes.
//!
//! Each checker tests one guarantee, and has tests with histories that break it. Checkers also
//! accept an incomplete history, so that an aborted run can be checked. They then skip the checks
//! of the final state.

mod caches;
mod ephemerals;
mod leaders;
mod locks;
mod numbered;
mod order;
mod queues;
mod reads;
#[cfg(test)]
mod tests;
mod values;
mod watches;

use std::fmt;

use crate::chaos::history::{History, Observation, Op, Time};

/// A broken guarantee, and the operations that show it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Violation {
    pub(crate) guarantee: &'static str,
    pub(crate) what: String,
    pub(crate) evidence: Vec<String>,
}

impl Violation {
    pub(crate) fn new<'a>(
        guarantee: &'static str,
        what: impl Into<String>,
        evidence: impl IntoIterator<Item = &'a Op>,
    ) -> Self {
        Self { guarantee, what: what.into(), evidence: evidence.into_iter().map(ToString::to_string).collect() }
    }

    fn of_observation(guarantee: &'static str, what: impl Into<String>, observation: &Observation) -> Self {
        Self { guarantee, what: what.into(), evidence: vec![format!("{observation:?}")] }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.guarantee, self.what)?;
        self.evidence.iter().try_for_each(|line| write!(f, "\n    {line}"))
    }
}

/// The name of each check, and how many comparisons it has made.
pub(crate) type Checked = Vec<(&'static str, usize)>;

/// Appends the violations that it finds, and returns how many comparisons it has made.
type Checker = fn(&History, &mut Vec<Violation>) -> usize;

/// Returns the violations, and what was checked.
pub(crate) fn check(history: &History) -> (Vec<Violation>, Checked) {
    let checkers: [(&'static str, Checker); 12] = [
        ("writes are applied in the order of real time", order::check),
        ("each write increases the version by one", order::check_versions),
        ("sessions never read an older state than before", reads::check_sessions),
        ("reads after a sync show all acknowledged writes", reads::check_syncs),
        ("data was written, once, and is not lost", values::check),
        ("sequential nodes are created once, in order", numbered::check),
        ("watches report each change, or that they missed some", watches::check),
        ("ephemeral nodes live as long as their sessions", ephemerals::check),
        ("locks have one holder at a time", locks::check),
        ("queues lose no item, and deliver none twice", queues::check),
        ("caches show the final tree", caches::check),
        ("clients find no violation themselves", reported_by_clients),
    ];
    let mut violations = Vec::new();
    let checked = checkers.map(|(name, checker)| (name, checker(history, &mut violations)));
    (violations, checked.to_vec())
}

/// An acknowledged operation, with the zxid or fencing token that it has returned.
#[derive(Clone, Copy)]
struct Completed<'a, N> {
    op: &'a Op,
    end: Time,
    number: N,
}

/// Returns pairs `(current, earlier)`, for checking that numbers grow in real-time order. Of all
/// operations that had ended before `current` began, `earlier` has the highest number. If none had
/// ended, `current` gets no pair.
fn with_latest_before<'a, N: Copy + Ord>(ops: &[Completed<'a, N>]) -> Vec<(Completed<'a, N>, Completed<'a, N>)> {
    let mut by_start = ops.to_vec();
    let mut by_end = ops.to_vec();
    by_start.sort_by_key(|completed| completed.op.start_time);
    by_end.sort_by_key(|completed| completed.end);
    let mut ended = by_end.into_iter().peekable();
    let mut highest: Option<Completed<'a, N>> = None;
    let mut pairs = Vec::new();
    for current in by_start {
        while let Some(earlier) = ended.next_if(|earlier| earlier.end < current.op.start_time) {
            match highest {
                Some(known) if known.number >= earlier.number => {}
                _ => highest = Some(earlier),
            }
        }
        if let Some(highest) = highest {
            pairs.push((current, highest));
        }
    }
    pairs
}

/// Reports violations that clients found themselves.
fn reported_by_clients(history: &History, violations: &mut Vec<Violation>) -> usize {
    for observation in &history.observations {
        if let Observation::Violation { what, .. } = observation {
            violations.push(Violation::of_observation("found by a client", what.clone(), observation));
        }
    }
    history.ops.len()
}
