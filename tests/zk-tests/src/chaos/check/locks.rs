//! Checks that each lock had one holder at a time in a recorded history. The evidence is the time
//! until which each guard claimed to be valid, and the *guarded* writes: those that a holder made
//! under its lock, recorded with its fencing token.

use std::collections::{BTreeMap, BTreeSet};

use super::{AckedOp, HappensBefore, Violation, happens_before_pairs};
use crate::chaos::history::{Call, History, Observation, Op, Returned, Time, seconds};

/// A successful acquisition. Its zxid is the fencing token.
type Acquisition<'a> = AckedOp<'a, u64>;

/// Runs all checks of locks. Returns the number of acquisitions and writes checked.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut locks: BTreeMap<&str, Vec<Acquisition<'_>>> = BTreeMap::new();
    for op in history.ops.values() {
        if let (Call::Acquire { lock }, Some(Returned::Token(token))) = (&op.call, op.returned()) {
            let acked_at = op.acked_at().unwrap_or(op.start_time);
            locks.entry(lock).or_default().push(AckedOp { op, acked_at, zxid: *token });
        }
    }
    let times = GuardTimes::of(history);
    let mut compared = 0;
    for (lock, acquisitions) in locks {
        compared += acquisitions.len();
        check_tokens(lock, &acquisitions, violations);
        check_exclusion(lock, acquisitions, &times, violations);
    }
    compared += check_fencing(history, violations);
    check_cleanup(history, violations);
    compared
}

/// What the holders have recorded about their guards, by fencing token.
struct GuardTimes {
    /// The latest time until which the guard claimed to be valid.
    valid_until: BTreeMap<u64, Time>,
    /// When the holder began to release the lock or learned of its loss, whichever came first.
    ended_at: BTreeMap<u64, Time>,
}

impl GuardTimes {
    fn of(history: &History) -> Self {
        let mut valid_until: BTreeMap<u64, Time> = BTreeMap::new();
        let mut ended_at: BTreeMap<u64, Time> = BTreeMap::new();
        let mut record_end = |token, at: Time| {
            let earliest = ended_at.entry(token).or_insert(at);
            *earliest = at.min(*earliest);
        };
        for op in history.ops.values() {
            if let Call::Release { token, .. } = op.call {
                record_end(token, op.start_time);
            }
        }
        for observation in &history.observations {
            match *observation {
                Observation::LockHeldUntil { token, until, .. } => {
                    let latest = valid_until.entry(token).or_default();
                    *latest = until.max(*latest);
                }
                Observation::LockLost { token, at } => record_end(token, at),
                _ => {}
            }
        }
        Self { valid_until, ended_at }
    }
}

/// Checks that no client acquired the lock while another guard was still valid.
fn check_exclusion(
    lock: &str,
    mut acquisitions: Vec<Acquisition<'_>>,
    times: &GuardTimes,
    violations: &mut Vec<Violation>,
) {
    #[derive(Clone, Copy)]
    struct Holder<'a> {
        op: &'a Op,
        token: u64,
        until: Time,
    }
    // This is the order in which the calls returned, which may differ from that of the tokens.
    acquisitions.sort_by_key(|acquisition| acquisition.acked_at);
    // Of the holders so far, the one whose guard was valid until the latest time. An acquisition
    // that overlaps any earlier holder also overlaps this one.
    let mut last_to_end: Option<Holder<'_>> = None;
    for AckedOp { op, acked_at: acquired, zxid: token } in acquisitions {
        // A guard that never claimed to be valid counts as held for no time.
        let valid_until = times.valid_until.get(&token).copied().unwrap_or(acquired);
        let until = match times.ended_at.get(&token) {
            Some(ended_at) => valid_until.min(*ended_at),
            None => valid_until,
        };
        let holder = Holder { op, token, until };
        let Some(earlier) = last_to_end else {
            last_to_end = Some(holder);
            continue;
        };
        let overlaps = earlier.until > acquired;
        // One kind of overlap is allowed. Suppose that A gets token 1, but is paused inside
        // `acquire` and loses the lock. B (`earlier`) then acquires it with token 2. A's call
        // returns while B holds the lock, which is harmless because A's guard is already invalid.
        let has_returned_late = token <= earlier.token && valid_until <= acquired;
        if overlaps && !has_returned_late {
            let what = format!(
                "{lock} was acquired with token {token} at {:.4}, but token {} was valid until {:.4}",
                seconds(acquired),
                earlier.token,
                seconds(earlier.until)
            );
            violations.push(Violation::new("one holder", what, [earlier.op, op]));
        }
        if holder.until > earlier.until {
            last_to_end = Some(holder);
        }
    }
}

/// Checks that no write succeeded with a lock that its holder knew to be lost, or after a write
/// with a greater token. Returns the number of writes.
fn check_fencing(history: &History, violations: &mut Vec<Violation>) -> usize {
    struct Write<'a> {
        op: &'a Op,
        token: u64,
        version: i32,
    }
    let mut guarded: BTreeMap<&str, Vec<Write<'_>>> = BTreeMap::new();
    for op in history.ops.values() {
        let Call::Guarded { path, token, lost } = &op.call else { continue };
        for (_, revision) in op.revisions_written() {
            guarded.entry(path).or_default().push(Write { op, token: *token, version: revision.version });
            if *lost {
                let what = format!("{path} was written with token {token} after its holder knew the lock was lost");
                violations.push(Violation::new("fencing", what, [op]));
            }
        }
    }
    let mut compared = 0;
    for (path, mut writes) in guarded {
        compared += writes.len();
        writes.sort_by_key(|write| write.version);
        for pair in writes.windows(2) {
            let [write, next] = pair else { continue };
            if write.token > next.token {
                let what =
                    format!("{path} was written with token {} after the greater token {}", next.token, write.token);
                violations.push(Violation::new("fencing", what, [write.op, next.op]));
            }
        }
    }
    compared
}

fn check_cleanup(history: &History, violations: &mut Vec<Violation>) {
    let Some(final_state) = &history.final_state else { return };
    for lock in requested_locks(history) {
        let Some(names) = final_state.children.get(lock) else { continue };
        if !names.is_empty() {
            let what = format!("{lock} has no holder or waiter, but still has the nodes {names:?}");
            violations.push(Violation::new("clean-up", what, []));
        }
    }
}

fn requested_locks(history: &History) -> BTreeSet<&str> {
    let locks = history.ops.values().filter_map(|op| match &op.call {
        Call::Acquire { lock } => Some(lock.as_str()),
        _ => None,
    });
    locks.collect()
}

/// Checks that tokens are unique, and that a client that began to acquire after another held the
/// lock has the greater token.
fn check_tokens(lock: &str, acquisitions: &[Acquisition<'_>], violations: &mut Vec<Violation>) {
    let mut tokens = BTreeMap::new();
    for &AckedOp { op, zxid: token, .. } in acquisitions {
        if let Some(other) = tokens.insert(token, op) {
            violations.push(Violation::new(
                "tokens",
                format!("{lock} was acquired twice with token {token}"),
                [other, op],
            ));
        }
    }
    for HappensBefore { earlier, later } in happens_before_pairs(acquisitions) {
        if earlier.zxid >= later.zxid {
            let what = format!("the tokens of {lock} did not increase: first {}, then {}", earlier.zxid, later.zxid);
            violations.push(Violation::new("tokens", what, [earlier.op, later.op]));
        }
    }
}
