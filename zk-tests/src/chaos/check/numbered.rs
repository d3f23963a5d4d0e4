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
