//! Checks a recorded [`History`] against the guarantees of ZooKeeper and the recipes.
//!
//! Each checker tests one guarantee, and has tests with histories that break it. Checkers also
//! accept an incomplete history, so that an aborted run can be checked. They then skip the checks
//! of the final state.
//!
//! An operation is *acknowledged* if it returned a result, and *refused* if it certainly failed.
//! Any other outcome is unknown, as after a lost reply.

mod caches;
mod ephemerals;
// Not a checker: `ephemerals` and `reads` look up the leaders' terms in it.
mod leaders;
mod locks;
mod order;
mod queues;
mod reads;
mod sequential;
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
        ("reads after a quorum sync show all acknowledged writes", reads::check_syncs),
        ("data was written, once, and is not lost", values::check),
        ("sequential nodes are created once, in order", sequential::check),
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

/// An acknowledged operation, with a zxid from its result. `Z` is generic because a lock's fencing
/// token is an unsigned zxid.
#[derive(Clone, Copy)]
struct AckedOp<'a, Z = i64> {
    op: &'a Op,
    acked_at: Time,
    zxid: Z,
}

/// Two operations, of which one was acknowledged before the other began.
struct HappensBefore<'a, Z> {
    earlier: AckedOp<'a, Z>,
    later: AckedOp<'a, Z>,
}

/// Pairs each operation with the one that has the highest zxid among those acknowledged before it
/// began, if there are any.
fn happens_before_pairs<'a, Z: Copy + Ord>(ops: &[AckedOp<'a, Z>]) -> Vec<HappensBefore<'a, Z>> {
    let mut by_start = ops.to_vec();
    by_start.sort_by_key(|acked| acked.op.start_time);
    let mut by_ack = ops.to_vec();
    by_ack.sort_by_key(|acked| acked.acked_at);
    let mut by_ack = by_ack.into_iter().peekable();

    let mut highest: Option<AckedOp<'a, Z>> = None;
    let mut pairs = Vec::new();
    for later in by_start {
        while let Some(acked) = by_ack.next_if(|acked| acked.acked_at < later.op.start_time) {
            if highest.is_none_or(|highest| acked.zxid > highest.zxid) {
                highest = Some(acked);
            }
        }
        if let Some(earlier) = highest {
            pairs.push(HappensBefore { earlier, later });
        }
    }
    pairs
}

/// Reports violations that clients found themselves. Each operation counts as one comparison.
fn reported_by_clients(history: &History, violations: &mut Vec<Violation>) -> usize {
    for observation in &history.observations {
        if let Observation::Violation { what, .. } = observation {
            violations.push(Violation::of_observation("found by a client", what.clone(), observation));
        }
    }
    history.ops.len()
}
