//! Checks that each sequential node is created once, has a greater number than those created before
//! it, and is not lost.
//!
//! The `History` holds every operation (`Op`) of a chaos run, and the child lists at its end. A
//! create is *acknowledged* if it returned a path, and *refused* if it certainly failed. Any other
//! outcome is unknown, as after a lost reply.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{Call, History, Kind, Op, OpId, Returned};

/// Checks the sequence numbers of acknowledged creates, and which nodes exist at the end. Nodes are
/// named `<operation id>-<sequence number>`. Returns the number of creates.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let creates = history.ops.values().filter_map(|op| match &op.call {
        Call::Create { path, kind: Kind::Numbered } => Some((op, path.rsplit_once('/')?.0)),
        _ => None,
    });
    let creates: Vec<(&Op, &str)> = creates.collect();
    check_sequence_numbers(&creates, violations);
    check_final_nodes(history, &creates, violations);
    creates.len()
}

/// Checks that the numbers of siblings grow in the order of their creation. Each create comes with
/// the path of its parent.
fn check_sequence_numbers(creates: &[(&Op, &str)], violations: &mut Vec<Violation>) {
    // For each parent, the sequence numbers in the order of their czxids.
    let mut numbers: BTreeMap<&str, BTreeMap<i64, (u64, &Op)>> = BTreeMap::new();
    for (op, parent) in creates {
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
    let consecutive = numbers.values().flat_map(|siblings| siblings.values().zip(siblings.values().skip(1)));
    for ((number, op), (next, next_op)) in consecutive {
        if number >= next {
            let what = format!("number {number} was made before number {next}");
            violations.push(Violation::new("numbers", what, [*op, *next_op]));
        }
    }
}

/// Checks that an acknowledged create has left exactly its node, a refused one none, and one with
/// an unknown outcome at most one.
fn check_final_nodes(history: &History, creates: &[(&Op, &str)], violations: &mut Vec<Violation>) {
    let Some(final_state) = &history.final_state else { return };
    for (parent, names) in &final_state.names {
        let creates_below: Vec<&Op> =
            creates.iter().filter(|(_, other_parent)| other_parent == parent).map(|(op, _)| *op).collect();
        if creates_below.is_empty() {
            continue;
        }
        let mut names_by_op: BTreeMap<OpId, BTreeSet<&str>> = BTreeMap::new();
        for name in names {
            if let Some((id, _)) = parse(name) {
                names_by_op.entry(id).or_default().insert(name);
            }
        }
        for op in creates_below {
            let existing = names_by_op.get(&op.id);
            if let Some(what) = outcome_mismatch(op, existing) {
                violations.push(Violation::new("numbered nodes", format!("{what}: {existing:?}"), [op]));
            }
        }
    }
}

/// Describes how the nodes that a create has left contradict its reported outcome, if they do.
fn outcome_mismatch(create: &Op, existing: Option<&BTreeSet<&str>>) -> Option<&'static str> {
    let is_acknowledged = create.returned().is_some();
    let Some(names) = existing else {
        return is_acknowledged.then_some("it was acknowledged, and is not there");
    };
    if !is_acknowledged && create.is_refused() {
        return Some("it was reported as refused, and exists");
    }
    if names.len() > 1 {
        return Some("it is there more than once");
    }
    let name = names.first()?;
    match create.returned() {
        Some(Returned::Created { path, .. }) if !path.ends_with(name) => Some("it is there with another number"),
        _ => None,
    }
}

/// Returns the operation and the sequence number in a name.
fn parse(path: &str) -> Option<(OpId, u64)> {
    let name = path.rsplit('/').next()?;
    let (id, number) = name.split_once('-')?;
    Some((id.parse().ok()?, number.parse().ok()?))
}
