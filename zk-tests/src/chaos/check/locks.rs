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

#[cfg(test)]
mod tests {
    use super::super::history_builder::{HistoryBuilder, SECOND, assert_violations, done, revision};
    use super::*;
    use crate::chaos::history::Outcome;

    fn acquire(history: &mut HistoryBuilder, id: u64, times: (u64, u64), token: u64) {
        history.op(id, 1, times, Call::Acquire { lock: "/l".to_owned() }, Outcome::Done(Returned::Token(token)));
    }

    fn release(history: &mut HistoryBuilder, id: u64, times: (u64, u64), token: u64) {
        let release = Call::Release { lock: "/l".to_owned(), token };
        history.op(id, 1, times, release, Outcome::Done(Returned::Nothing));
    }

    fn holds(history: &mut HistoryBuilder, token: u64, held_until: u64) {
        history.observation(Observation::LockHeldUntil {
            lock: "/l".to_owned(),
            token,
            client_id: 1,
            until: held_until * SECOND,
        });
    }

    fn guarded(history: &mut HistoryBuilder, id: u64, token: u64, version: i32, lost: bool) {
        let call = Call::Guarded { path: "/g".to_owned(), token, lost };
        history.op(id, 1, (id, id + 1), call, done([revision(i64::from(version) * 10, version, id)]));
    }

    #[test]
    fn holders_one_after_the_other_are_fine() {
        let mut history = HistoryBuilder::default();
        acquire(&mut history, 1, (1, 2), 10);
        holds(&mut history, 10, 30);
        release(&mut history, 2, (4, 6), 10);
        acquire(&mut history, 3, (1, 5), 11);
        guarded(&mut history, 4, 10, 1, false);
        guarded(&mut history, 6, 11, 2, false);
        history.final_state(&[]).names.insert("/l".to_owned(), BTreeSet::new());

        assert_violations(0, check, &history);
    }

    #[test]
    fn two_holders_at_a_time_are_noticed() {
        let mut history = HistoryBuilder::default();
        acquire(&mut history, 1, (1, 2), 10);
        holds(&mut history, 10, 30);
        acquire(&mut history, 3, (1, 20), 11);
        assert_violations(1, check, &history);

        history.observation(Observation::LockLost { token: 10, at: 15 * SECOND });
        assert_violations(0, check, &history);
    }

    #[test]
    fn a_holder_that_returns_after_its_successor_must_not_be_certain() {
        let mut history = HistoryBuilder::default();
        acquire(&mut history, 1, (1, 20), 10);
        holds(&mut history, 10, 6);
        acquire(&mut history, 2, (15, 16), 11);
        holds(&mut history, 11, 30);
        assert_violations(0, check, &history);

        holds(&mut history, 10, 21);
        assert_violations(1, check, &history);
    }

    #[test]
    fn a_token_that_does_not_grow_or_is_another_s_is_noticed() {
        let mut history = HistoryBuilder::default();
        acquire(&mut history, 1, (1, 2), 10);
        acquire(&mut history, 2, (3, 4), 9);
        assert_violations(1, check, &history);

        let mut history = HistoryBuilder::default();
        acquire(&mut history, 1, (1, 4), 10);
        acquire(&mut history, 2, (2, 5), 10);
        assert_violations(1, check, &history);
    }

    #[test]
    fn a_write_of_an_earlier_holder_is_noticed() {
        let mut history = HistoryBuilder::default();
        guarded(&mut history, 1, 11, 1, false);
        guarded(&mut history, 2, 10, 2, false);
        assert_violations(1, check, &history);

        let mut history = HistoryBuilder::default();
        guarded(&mut history, 1, 10, 1, true);
        assert_violations(1, check, &history);
    }

    #[test]
    fn a_leftover_node_of_a_lock_is_noticed() {
        let mut history = HistoryBuilder::default();
        acquire(&mut history, 1, (1, 2), 10);
        history.final_state(&[]).names.insert("/l".to_owned(), ["left".to_owned()].into());

        assert_violations(1, check, &history);
    }
}
