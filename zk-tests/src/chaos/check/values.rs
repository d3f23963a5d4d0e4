//! Checks that every acknowledged write was applied, no refused one, and none twice. The data of
//! each write is the id of its operation, so a read identifies the writer: `NodeRevision::value`
//! is that id, or 0 for the initial data. A write is *in doubt* if its outcome is unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{Call, History, NodeRevision, Op, OpId};

/// Checks every state of a node that a client has read, and at the end that a known operation wrote
/// each of its versions.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut compared = 0;
    // The version at which each write was first seen, and the operation that saw it. The key is
    // path, czxid and writer. A second version means that the write was applied twice.
    let mut versions: BTreeMap<(&str, i64, OpId), (i32, &Op)> = BTreeMap::new();
    for op in history.ops.values() {
        let read = op.read().and_then(|(path, revision)| Some((path, revision?)));
        for (path, revision) in read.into_iter().chain(op.writes()) {
            compared += 1;
            check_value(history, op, path, revision, violations);
            let (known, witness) =
                *versions.entry((path, revision.czxid, revision.value)).or_insert((revision.version, op));
            if known != revision.version {
                let what =
                    format!("{path} has the data of op {} in version {known} and {}", revision.value, revision.version);
                violations.push(Violation::new("once", what, [witness, op]));
            }
        }
    }
    compared + check_final_versions(history, violations)
}

/// Compares the final version of each node with its acknowledged and in-doubt writes.
fn check_final_versions(history: &History, violations: &mut Vec<Violation>) -> usize {
    let Some(final_state) = &history.final_state else { return 0 };
    let mut compared = 0;
    let mut acked_by_path: BTreeMap<&str, BTreeMap<i32, &Op>> = BTreeMap::new();
    let mut in_doubt_by_path: BTreeMap<&str, BTreeSet<OpId>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.writes() {
            acked_by_path.entry(path).or_default().insert(revision.version, op);
        }
        if op.is_in_doubt() {
            for path in paths(&op.call) {
                in_doubt_by_path.entry(path).or_default().insert(op.id);
            }
        }
    }
    for (path, revision) in final_state.nodes.iter().filter(|(path, _)| acked_by_path.contains_key(path.as_str())) {
        let acked = &acked_by_path[path.as_str()];
        let in_doubt = in_doubt_by_path.get(path.as_str()).map_or(0, BTreeSet::len);
        if acked.values().any(|op| op.writes().any(|(other, write)| other == path && write.czxid != revision.czxid)) {
            // The node was recreated, so its versions begin anew.
            continue;
        }
        compared += 1;
        if let Some((version, op)) = acked.last_key_value().filter(|(version, _)| **version > revision.version) {
            let what = format!("{path} has version {} in the end, and {version} was acknowledged", revision.version);
            violations.push(Violation::new("lost", what, [*op]));
        }
        let other_writer = acked.get(&revision.version).filter(|op| op.id != revision.value);
        if let Some(op) = other_writer {
            violations.push(Violation::new(
                "lost",
                format!("{path} ends with the data of op {}", revision.value),
                [*op],
            ));
        }
        // The version counts all applied writes. Each one that was not acknowledged must be in
        // doubt.
        let unacknowledged = usize::try_from(revision.version).unwrap_or(0).saturating_sub(acked.len());
        if unacknowledged > in_doubt {
            let what = format!(
                "{path} was set {} times: {} were acknowledged, and {in_doubt} are in doubt",
                revision.version,
                acked.len()
            );
            violations.push(Violation::new("once", what, acked.last_key_value().map(|(_, op)| *op)));
        }
    }
    compared
}

/// Checks a revision that `op` has seen against the record of the operation that wrote its data.
fn check_value(history: &History, op: &Op, path: &str, revision: NodeRevision, violations: &mut Vec<Violation>) {
    let Some(writer) = history.ops.get(&revision.value) else {
        // Before the end of a run, reports of one process may arrive before those of another.
        if revision.value != 0 && history.final_state.is_some() {
            violations.push(Violation::new(
                "written by nobody",
                format!("{path} contains op {}", revision.value),
                [op],
            ));
        }
        return;
    };
    let mut acked_writes = writer.writes().filter(|(other, _)| *other == path);
    let end = op.end.as_ref().map_or(op.start_time, |(end, _)| *end);
    let what = if !paths(&writer.call).any(|written| written == path) {
        "another's reply: it was not written there"
    } else if writer.is_refused() {
        "it was reported as refused"
    } else if writer.start_time > end {
        "it was not written yet"
    } else if acked_writes.any(|(_, acked)| acked != revision) {
        "it was reported in another state"
    } else {
        return;
    };
    violations.push(Violation::new("values", format!("{path}, {revision:?}: {what}"), [writer, op]));
}

/// Returns the nodes to which an operation writes data.
fn paths(call: &Call) -> impl Iterator<Item = &str> {
    let (sets, one) = match call {
        Call::Set(sets) => (sets.as_slice(), None),
        Call::Guarded { path, .. } | Call::Create { path, .. } => (&[][..], Some(path.as_str())),
        _ => (&[][..], None),
    };
    sets.iter().map(|set| set.path.as_str()).chain(one)
}
