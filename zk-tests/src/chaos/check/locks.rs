//! Locks: one holder at a time, by the tokens in the nodes that they guard, and by the times until
//! which holders are certain to hold them.

use std::collections::{BTreeMap, BTreeSet};

use super::{Violation, with_latest_before};
use crate::chaos::history::{Call, History, Observation, Op, Returned, Time, seconds};

/// Checks tokens, guarded writes and the times until which holders were certain, and that no node
/// of a lock is left at the end.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut locks: BTreeMap<&str, Vec<(&Op, Time, u64)>> = BTreeMap::new();
    let mut guarded: BTreeMap<&str, Vec<(i32, u64, &Op)>> = BTreeMap::new();
    let mut ends: BTreeMap<u64, Time> = BTreeMap::new();
    let mut end = |token, at: Time| {
        let end = ends.entry(token).or_insert(at);
        *end = at.min(*end);
    };
    for op in history.ops.values() {
        match (&op.call, op.returned()) {
            (Call::Acquire { lock }, Some(Returned::Token(token))) => {
                locks.entry(lock).or_default().push((op, op.acked().unwrap_or(op.start_time), *token));
            }
            (Call::Guarded { path, token, lost }, _) => {
                for (_, revision) in op.writes() {
                    guarded.entry(path).or_default().push((revision.version, *token, op));
                    if *lost {
                        let what = format!("{token} was lost, its holder knew, and {path} was written with it");
                        violations.push(Violation::new("fencing", what, [op]));
                    }
                }
            }
            (Call::Release { token, .. }, _) => end(*token, op.start_time),
            _ => {}
        }
    }
    let mut held_until: BTreeMap<u64, Time> = BTreeMap::new();
    for observation in &history.observations {
        match observation {
            Observation::LockHeldUntil { token, until: certain, .. } => {
                let held_until = held_until.entry(*token).or_default();
                *held_until = (*certain).max(*held_until);
            }
            Observation::LockLost { token, at } => end(*token, *at),
            _ => {}
        }
    }
    let mut compared = 0;
    for (lock, mut holders) in locks {
        compared += holders.len();
        let mut tokens = BTreeMap::new();
        for (op, _, token) in &holders {
            if let Some(other) = tokens.insert(*token, *op) {
                violations.push(Violation::new("tokens", format!("two hold {lock} by {token}"), [other, *op]));
            }
        }
        check_order(lock, &holders, violations);
        holders.sort_by_key(|(_, acquired, _)| *acquired);
        // The holder that was certain for the longest time so far.
        let mut longest: Option<(Time, &Op, u64)> = None;
        for (op, acquired, token) in holders {
            // A process that is halted while it gets the lock may return from the call after its
            // successor. It must not be certain of the lock then.
            let is_certain = held_until.get(&token).is_some_and(|until| *until > acquired);
            let overlapping = longest.filter(|(until, _, by)| *until > acquired && (is_certain || token > *by));
            if let Some((held_until, holder, by)) = overlapping {
                let what = format!(
                    "{token} has {lock} at {:.4}, and {by} was certain of it until {:.4}",
                    seconds(acquired),
                    seconds(held_until)
                );
                violations.push(Violation::new("one holder", what, [holder, op]));
            }
            let held_until =
                held_until.get(&token).copied().unwrap_or(acquired).min(ends.get(&token).copied().unwrap_or(Time::MAX));
            if longest.is_none_or(|(longest, ..)| longest < held_until) {
                longest = Some((held_until, op, token));
            }
        }
    }
    for (path, mut writes) in guarded {
        compared += writes.len();
        writes.sort_by_key(|(version, ..)| *version);
        for pair in writes.windows(2) {
            let [(_, token, op), (_, next, next_op)] = pair else { continue };
            if token > next {
                let what = format!("{path} was written with {next} after {token}");
                violations.push(Violation::new("fencing", what, [*op, *next_op]));
            }
        }
    }
    if let Some(final_state) = &history.final_state {
        let locks = history.ops.values().filter_map(|op| match &op.call {
            Call::Acquire { lock } => Some(lock.as_str()),
            _ => None,
        });
        for lock in locks.collect::<BTreeSet<_>>() {
            if let Some(names) = final_state.names.get(lock).filter(|names| !names.is_empty()) {
                let what = format!("{names:?} are left at {lock}, and nobody holds it or waits for it");
                violations.push(Violation::new("clean-up", what, []));
            }
        }
    }
    compared
}

/// Checks that a client that began to acquire after another held the lock has the greater token.
fn check_order(lock: &str, holders: &[(&Op, Time, u64)], violations: &mut Vec<Violation>) {
    for ((op, token), (other, earlier)) in with_latest_before(holders) {
        if earlier >= token {
            let what = format!("{lock} was asked for after {earlier} had it, and is had by {token}");
            violations.push(Violation::new("tokens", what, [other, op]));
        }
    }
}
