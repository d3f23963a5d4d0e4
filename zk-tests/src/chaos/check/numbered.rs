//! Sequential nodes: each is created once, has a greater number than those created before it, and
//! stays.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{Call, History, Kind, Op, OpId, Returned};

/// Checks the numbers of acknowledged nodes, and at the end which nodes exist. The name of each
/// contains its operation.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let creates = history.ops.values().filter_map(|op| match &op.call {
        Call::Create { path, kind: Kind::Numbered } => Some((op, path.rsplit_once('/')?.0)),
        _ => None,
    });
    let creates: Vec<(&Op, &str)> = creates.collect();
    let mut numbers: BTreeMap<&str, BTreeMap<i64, (u64, &Op)>> = BTreeMap::new();
    for (op, parent) in &creates {
        let Some(Returned::Created { path, czxid }) = op.returned() else { continue };
        let Some((id, number)) = parse(path) else {
            violations.push(Violation::new("numbers", format!("{path} has no number"), [*op]));
            continue;
        };
        if id != op.id {
            violations.push(Violation::new("numbers", format!("{path} is another's"), [*op]));
        }
        numbers.entry(parent).or_default().insert(*czxid, (number, op));
    }
    for (number, op, next, next_op) in numbers.values().flat_map(|numbers| {
        let later = numbers.values().skip(1);
        numbers.values().zip(later).map(|((number, op), (next, next_op))| (number, op, next, next_op))
    }) {
        if number >= next {
            let what = format!("number {number} was made before number {next}");
            violations.push(Violation::new("numbers", what, [*op, *next_op]));
        }
    }
    let Some(final_state) = &history.final_state else { return creates.len() };
    for (parent, names) in &final_state.names {
        let own: Vec<&Op> = creates.iter().filter(|(_, of)| of == parent).map(|(op, _)| *op).collect();
        if own.is_empty() {
            continue;
        }
        let mut made: BTreeMap<OpId, BTreeSet<&str>> = BTreeMap::new();
        for name in names {
            if let Some((id, _)) = parse(name) {
                made.entry(id).or_default().insert(name);
            }
        }
        for op in own {
            let there = made.get(&op.id);
            let what = match (there.map_or(0, BTreeSet::len), op.returned()) {
                (0, Some(_)) => "it was acknowledged, and is not there",
                (1, Some(Returned::Created { path, .. }))
                    if !there.is_some_and(|names| names.iter().all(|name| path.ends_with(name))) =>
                {
                    "it is there with another number"
                }
                (1.., None) if op.is_refused() => "it was reported as refused, and exists",
                (2.., _) => "it is there more than once",
                _ => continue,
            };
            violations.push(Violation::new("numbered nodes", format!("{what}: {there:?}"), [op]));
        }
    }
    creates.len()
}

/// Returns the operation and the sequence number in a name.
fn parse(path: &str) -> Option<(OpId, u64)> {
    let name = path.rsplit('/').next()?;
    let (id, number) = name.split_once('-')?;
    Some((id.parse().ok()?, number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::super::history_builder::{HistoryBuilder, assert_violations, create, created, refused, unknown};
    use super::*;

    fn history(there: &[&str]) -> HistoryBuilder {
        let mut history = HistoryBuilder::default();
        let make = |id: u64| create(&format!("/log/{id}-"), Kind::Numbered);
        history.op(1, 1, (1, 2), make(1), created("/log/1-0000000000", 10));
        history.op(2, 1, (3, 4), make(2), unknown());
        history.op(3, 1, (5, 6), make(3), created("/log/3-0000000002", 30));
        history.op(4, 1, (7, 8), make(4), refused());
        let names = there.iter().map(ToString::to_string).collect();
        history.final_state(&[]).names.insert("/log".to_owned(), names);
        history
    }

    #[test]
    fn nodes_in_doubt_may_be_there_or_not() {
        assert_violations(0, check, &history(&["1-0000000000", "3-0000000002"]));
        assert_violations(0, check, &history(&["1-0000000000", "2-0000000001", "3-0000000002"]));
    }

    #[test]
    fn lost_duplicate_and_refused_nodes_are_noticed() {
        assert_violations(1, check, &history(&["1-0000000000"]));
        assert_violations(1, check, &history(&["1-0000000000", "2-0000000001", "2-0000000003", "3-0000000002"]));
        assert_violations(1, check, &history(&["1-0000000000", "3-0000000002", "4-0000000001"]));
        assert_violations(1, check, &history(&["1-0000000000", "3-0000000007"]));
    }

    #[test]
    fn numbers_that_go_back_are_noticed() {
        let mut history = HistoryBuilder::default();
        let make = |id: u64| create(&format!("/log/{id}-"), Kind::Numbered);
        history.op(1, 1, (1, 2), make(1), created("/log/1-0000000005", 10));
        history.op(2, 1, (3, 4), make(2), created("/log/2-0000000004", 20));

        assert_violations(1, check, &history);
    }
}
