//! Checks that each sequential node is created once, has a greater number than those created before
//! it, and is not lost.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{Call, History, NodeKind, Op, OpId, Returned};

/// Checks the sequence numbers of acknowledged creates, and which nodes exist at the end. Nodes are
/// named `<operation id>-<sequence number>`. Returns the number of creates.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let creates: Vec<_> = history.ops.values().filter_map(sequential_create).collect();
    check_sequence_numbers(&creates, violations);
    check_final_nodes(history, &creates, violations);
    creates.len()
}

struct Create<'a> {
    op: &'a Op,
    parent: &'a str,
}

fn sequential_create(op: &Op) -> Option<Create<'_>> {
    let Call::Create { path, kind: NodeKind::Numbered } = &op.call else { return None };
    let (parent, _) = path.rsplit_once('/')?;
    Some(Create { op, parent })
}

struct CreatedNode<'a> {
    op: &'a Op,
    number: u64,
}

type NodesByCzxid<'a> = BTreeMap<i64, CreatedNode<'a>>;

/// Checks that the numbers of siblings grow in the order of their creation.
fn check_sequence_numbers(creates: &[Create<'_>], violations: &mut Vec<Violation>) {
    let mut by_parent: BTreeMap<&str, NodesByCzxid<'_>> = BTreeMap::new();
    for &Create { op, parent } in creates {
        let Some(Returned::Created { path, czxid }) = op.returned() else { continue };
        let Some((id, number)) = parse(path) else {
            violations.push(Violation::new("numbers", format!("{path} has no number"), [op]));
            continue;
        };
        if id != op.id {
            // The name has the id of a different operation, so this one got the wrong reply.
            violations.push(Violation::new("numbers", format!("{path} belongs to another create"), [op]));
        }
        by_parent.entry(parent).or_default().insert(*czxid, CreatedNode { op, number });
    }
    for siblings in by_parent.values() {
        for (node, next) in siblings.values().zip(siblings.values().skip(1)) {
            if node.number >= next.number {
                let what = format!("sequence numbers did not increase: first {}, then {}", node.number, next.number);
                violations.push(Violation::new("numbers", what, [node.op, next.op]));
            }
        }
    }
}

/// Checks that an acknowledged create has left exactly its node, a refused one none, and one with
/// an unknown outcome at most one.
fn check_final_nodes(history: &History, creates: &[Create<'_>], violations: &mut Vec<Violation>) {
    let Some(final_state) = &history.final_state else { return };
    for (parent, names) in &final_state.children {
        let creates_below: Vec<&Op> =
            creates.iter().filter(|create| create.parent == parent.as_str()).map(|create| create.op).collect();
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
        return is_acknowledged.then_some("the create was acknowledged, but its node is missing");
    };
    if !is_acknowledged && create.is_refused() {
        return Some("the create was refused, but its node exists");
    }
    if names.len() > 1 {
        return Some("the create has left several nodes");
    }
    let name = names.first()?;
    match create.returned() {
        Some(Returned::Created { path, .. }) if !path.ends_with(name) => {
            Some("the node's number differs from the one in the reply")
        }
        _ => None,
    }
}

/// Parses the name `<operation id>-<sequence number>` at the end of `path`.
fn parse(path: &str) -> Option<(OpId, u64)> {
    let name = path.rsplit('/').next()?;
    let (id, number) = name.split_once('-')?;
    Some((id.parse().ok()?, number.parse().ok()?))
}
