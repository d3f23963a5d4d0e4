//! Data of nodes: every acknowledged write, no refused one, and none twice.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{Call, History, NodeRevision, Op, OpId};

/// Checks every state of a node that a client has read, and at the end that a known operation wrote
/// each of its versions.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut compared = 0;
    // The version at which each node had each value.
    let mut versions: BTreeMap<(&str, i64, OpId), (i32, &Op)> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in
            op.read().and_then(|(path, revision)| Some((path, revision?))).into_iter().chain(op.writes())
        {
            compared += 1;
            check_value(history, op, path, revision, violations);
            let (known, by) = *versions.entry((path, revision.czxid, revision.value)).or_insert((revision.version, op));
            if known != revision.version {
                let what =
                    format!("{path} has the data of op {} in version {known} and {}", revision.value, revision.version);
                violations.push(Violation::new("once", what, [by, op]));
            }
        }
    }
    let Some(final_state) = &history.final_state else { return compared };
    let mut acked: BTreeMap<&str, BTreeMap<i32, &Op>> = BTreeMap::new();
    let mut in_doubt: BTreeMap<&str, BTreeSet<OpId>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.writes() {
            acked.entry(path).or_default().insert(revision.version, op);
        }
        if op.is_in_doubt() {
            for path in paths(&op.call) {
                in_doubt.entry(path).or_default().insert(op.id);
            }
        }
    }
    for (path, revision) in final_state.nodes.iter().filter(|(path, _)| acked.contains_key(path.as_str())) {
        let acked = &acked[path.as_str()];
        let in_doubt = in_doubt.get(path.as_str()).map_or(0, BTreeSet::len);
        if acked.values().any(|op| op.writes().any(|(other, write)| other == path && write.czxid != revision.czxid)) {
            // The node was recreated, so its versions begin anew.
            continue;
        }
        compared += 1;
        if let Some((version, op)) = acked.last_key_value().filter(|(version, _)| **version > revision.version) {
            let what = format!("{path} has version {} in the end, and {version} was acknowledged", revision.version);
            violations.push(Violation::new("lost", what, [*op]));
        }
        let own = acked.get(&revision.version).filter(|op| op.id != revision.value);
        if let Some(op) = own {
            violations.push(Violation::new(
                "lost",
                format!("{path} ends with the data of op {}", revision.value),
                [*op],
            ));
        }
        let others = usize::try_from(revision.version).unwrap_or(0).saturating_sub(acked.len());
        if others > in_doubt {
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

/// Checks that a client wrote this data to this node, with the outcome that the client was told.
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
    let mut acked = writer.writes().filter(|(other, _)| *other == path);
    let end = op.end.as_ref().map_or(op.start_time, |(end, _)| *end);
    let what = if !paths(&writer.call).any(|written| written == path) {
        "another's reply: it was not written there"
    } else if writer.is_refused() {
        "it was reported as refused"
    } else if writer.start_time > end {
        "it was not written yet"
    } else if acked.any(|(_, acked)| acked != revision) {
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
