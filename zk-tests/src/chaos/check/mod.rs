//! Checks that a history is one that ZooKeeper and the recipes promise.
//!
//! Each checker tests one promise, and has tests with histories that break it. Every checker also
//! accepts the beginning of a history, so a run that fails can be checked too. Only checks of
//! the final state need the end.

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

/// A broken promise, and the operations that show it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Violation {
    pub(crate) promise: &'static str,
    pub(crate) what: String,
    pub(crate) evidence: Vec<String>,
}

impl Violation {
    pub(crate) fn new<'a>(
        promise: &'static str,
        what: impl Into<String>,
        evidence: impl IntoIterator<Item = &'a Op>,
    ) -> Self {
        Self { promise, what: what.into(), evidence: evidence.into_iter().map(ToString::to_string).collect() }
    }

    fn of_observation(promise: &'static str, what: impl Into<String>, observation: &Observation) -> Self {
        Self { promise, what: what.into(), evidence: vec![format!("{observation:?}")] }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.what)?;
        self.evidence.iter().try_for_each(|line| write!(f, "\n    {line}"))
    }
}

/// The checks, each with the number of things that it compared and that could have been wrong.
pub(crate) type Checked = Vec<(&'static str, usize)>;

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

/// An operation, and a number that it has shown, such as a transaction or a token.
type Numbered<'a, N> = (&'a Op, N);

/// Takes operations with their ends and numbers. Returns each with the operation of the greatest
/// number among those that had ended when it began, if any had.
fn with_latest_before<'a, N: Copy + Ord>(ops: &[(&'a Op, Time, N)]) -> Vec<(Numbered<'a, N>, Numbered<'a, N>)> {
    let mut by_start = ops.to_vec();
    let mut by_end = ops.to_vec();
    by_start.sort_by_key(|(op, ..)| op.start_time);
    by_end.sort_by_key(|(_, end, _)| *end);
    let mut ended = by_end.into_iter().peekable();
    let mut latest: Option<Numbered<'a, N>> = None;
    let mut pairs = Vec::new();
    for (op, _, number) in by_start {
        while let Some((other, _, shown)) = ended.next_if(|(_, end, _)| *end < op.start_time) {
            if latest.is_none_or(|(_, latest)| latest < shown) {
                latest = Some((other, shown));
            }
        }
        pairs.extend(latest.map(|latest| ((op, number), latest)));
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
