//! Ephemeral nodes: they exist while their session lives, and are deleted when it ends.
//!
//! A session certainly lives until the last write that the servers applied for it has begun. (A
//! read proves nothing: a server that is cut off answers some.) Clients list ephemeral nodes behind
//! a write of their own, so each list shows all nodes that were acknowledged before it began.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{Call, History, Kind, Observation, Op, OpId, Returned, Time};

/// Checks every list of ephemeral nodes. The name of a node is the number of its operation.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut alive_until: BTreeMap<i64, Time> = BTreeMap::new();
    let mut ended_at: BTreeMap<i64, Time> = BTreeMap::new();
    let (mut deletes, mut created): (BTreeMap<OpId, &Op>, Vec<&Op>) = (BTreeMap::new(), Vec::new());
    for op in history.ops.values() {
        if op.acked().is_some() && op.call.is_write() {
            let alive_until = alive_until.entry(op.session).or_default();
            *alive_until = op.start_time.max(*alive_until);
        }
        match &op.call {
            Call::Delete { path } if !op.is_refused() => drop(deletes.insert(id(path), op)),
            Call::Create { kind: Kind::Ephemeral, .. } => created.push(op),
            _ => {}
        }
    }
    for observation in &history.observations {
        if let Observation::SessionEnded { session, at, .. } = observation {
            ended_at.insert(*session, *at);
        }
    }
    created.sort_by_key(|op| op.acked());
    let (mut compared, mut expected, mut created_so_far) = (0, BTreeMap::new(), created.iter().peekable());
    let lists = history.ops.values().filter_map(|op| match (&op.call, op.returned()) {
        (Call::List { .. }, Some(Returned::Names(names))) => Some((op, names, op.acked()?)),
        _ => None,
    });
    let mut lists: Vec<_> = lists.collect();
    lists.sort_by_key(|(list, ..)| list.start_time);
    for (list, names, list_end) in lists {
        let found: BTreeSet<OpId> = names.iter().map(|name| id(name)).collect();
        for node in &found {
            let Some(create) = history.ops.get(node) else { continue };
            compared += 1;
            if ended_at.get(&create.session).is_some_and(|ended_at| *ended_at < list.start_time) {
                let what = format!("{node} is there, and its session {:#x} was over before", create.session);
                violations.push(Violation::new("ephemerals", what, [create, list]));
            }
            let delete = deletes.get(node).filter(|delete| delete.acked().is_some_and(|end| end < list.start_time));
            if let Some(delete) = delete {
                violations.push(Violation::new("ephemerals", format!("{node} was deleted"), [create, *delete, list]));
            }
            if create.is_refused() {
                violations.push(Violation::new("ephemerals", format!("{node} was refused"), [create, list]));
            }
        }
        while let Some(create) = created_so_far.next_if(|op| op.acked().is_none_or(|end| end < list.start_time)) {
            if create.acked().is_some() {
                expected.insert(create.id, *create);
            }
        }
        // Nodes that no later list must contain are not checked again.
        expected.retain(|node, create| {
            let is_deleted = deletes.get(node).is_some_and(|delete| delete.start_time < list_end);
            !is_deleted && alive_until.get(&create.session).is_some_and(|alive_until| *alive_until > list_end)
        });
        for (node, create) in &expected {
            compared += 1;
            if !found.contains(node) {
                let what = format!("{node} is not there, and its session {:#x} lived on", create.session);
                violations.push(Violation::new("ephemerals", what, [*create, list]));
            }
        }
    }
    if let Some(final_state) = &history.final_state {
        compared += 1;
        for name in &final_state.ephemerals {
            let create = history.ops.get(&id(name));
            violations.push(Violation::new("ephemerals", format!("{name} is left when all sessions are over"), create));
        }
    }
    compared
}

fn id(path: &str) -> OpId {
    path.rsplit('/').next().and_then(|name| name.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{HistoryBuilder, SECOND, assert_violations, create, created, set, unknown};
    use super::*;
    use crate::chaos::history::Outcome;

    fn list(names: &[&str]) -> (Call, Outcome) {
        let names = names.iter().map(ToString::to_string).collect();
        (Call::List { path: "/eph".to_owned() }, Outcome::Done(Returned::Names(names)))
    }

    /// Session 1 creates a node, and lives until the tenth second.
    fn history() -> HistoryBuilder {
        let mut history = HistoryBuilder::default();
        history.op(1, 1, (1, 2), create("/eph/1", Kind::Ephemeral), created("/eph/1", 10));
        history.set(2, (10, 11), "/a", 20, 1);
        history
    }

    #[test]
    fn a_node_must_be_there_as_long_as_its_session_is_known_to_live() {
        for (times, count) in [((3, 4), 1), ((1, 3), 0), ((8, 12), 0)] {
            let mut history = history();
            let (call, outcome) = list(&[]);
            history.op(5, 2, times, call, outcome);
            history.op(6, 2, times, list(&["1"]).0, list(&["1"]).1);
            assert_violations(count, check, &history);
        }
    }

    #[test]
    fn a_node_that_outlives_its_session_is_noticed() {
        let mut history = history();
        history.observation(Observation::SessionEnded { client_id: 1, at: 13 * SECOND, session: 1 });
        history.op(5, 2, (12, 14), list(&["1"]).0, list(&["1"]).1);
        assert_violations(0, check, &history);

        history.op(6, 2, (14, 15), list(&["1"]).0, list(&["1"]).1);
        assert_violations(1, check, &history);
    }

    #[test]
    fn a_node_that_was_deleted_may_be_there_no_more() {
        let mut history = history();
        let delete = Call::Delete { path: "/eph/1".to_owned() };
        history.op(3, 1, (4, 5), delete, Outcome::Done(Returned::Nothing));
        history.op(5, 2, (4, 6), list(&[]).0, list(&[]).1).op(6, 2, (4, 6), list(&["1"]).0, list(&["1"]).1);
        assert_violations(0, check, &history);

        history.op(7, 2, (6, 7), list(&["1"]).0, list(&["1"]).1);
        assert_violations(1, check, &history);
    }

    #[test]
    fn leftover_ephemerals_are_noticed() {
        let mut history = history();
        history.op(3, 1, (4, 5), set("/a"), unknown());
        history.final_state(&[]).ephemerals.insert("1".to_owned());

        assert_violations(1, check, &history);
    }
}
