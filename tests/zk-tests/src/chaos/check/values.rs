//! Checks that every acknowledged write was applied, no refused one, and none twice.
//!
//! Three calls write data: `Create`, `Set`, and `Guarded`, which is a set under a lock. A create
//! leaves the version at 0, and each set adds one. So a node's final version is the number of
//! applied sets. It must cover the acknowledged sets, which `revisions_written` returns, and may
//! exceed their number only by writes with an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{Call, History, NodeRevision, Op, OpId};

/// The acknowledged sets of one node, by the version that each produced.
type WritesByVersion<'a> = BTreeMap<i32, &'a Op>;

/// Checks each revision of a node that a client has seen. If the run has ended, also checks that
/// the recorded writes explain each node's final version. Returns the number of comparisons.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    check_seen_revisions(history, violations) + check_final_versions(history, violations)
}

/// Identifies one operation's write to one node.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct WriteKey<'a> {
    path: &'a str,
    czxid: i64,
    writer: OpId,
}

/// Checks each revision that a read or a write has returned.
fn check_seen_revisions(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut compared = 0;
    let mut first_seen = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.revision_read().into_iter().chain(op.revisions_written()) {
            compared += 1;
            check_against_writer(history, op, path, revision, violations);

            // A write that is seen at two versions was applied twice.
            let NodeRevision { czxid, version, value: writer, .. } = revision;
            let key = WriteKey { path, czxid, writer };
            let (first_version, first_op) = *first_seen.entry(key).or_insert((version, op));
            if first_version != version {
                let what = format!("{path} has the data of op {writer} in version {first_version} and {version}");
                violations.push(Violation::new("once", what, [first_op, op]));
            }
        }
    }
    compared
}

/// Compares the final version of each node with the writes that may have been applied.
fn check_final_versions(history: &History, violations: &mut Vec<Violation>) -> usize {
    let Some(final_state) = &history.final_state else { return 0 };
    let mut compared = 0;
    let mut acked_by_path: BTreeMap<&str, WritesByVersion<'_>> = BTreeMap::new();
    let mut unknown_by_path: BTreeMap<&str, BTreeSet<OpId>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.revisions_written() {
            acked_by_path.entry(path).or_default().insert(revision.version, op);
        }
        if op.has_unknown_outcome() {
            for path in written_paths(&op.call) {
                unknown_by_path.entry(path).or_default().insert(op.id);
            }
        }
    }
    for (path, revision) in &final_state.nodes {
        let Some(acked) = acked_by_path.get(path.as_str()) else { continue };
        // One operation can write several nodes, so only its writes to `path` count.
        let mut acked_writes = acked.values().flat_map(|op| op.revisions_written());
        let was_recreated = acked_writes.any(|(written, write)| written == path && write.czxid != revision.czxid);
        if was_recreated {
            // The version restarted at 0, so it no longer counts all writes to this path.
            continue;
        }
        compared += 1;
        let unknown_writes = unknown_by_path.get(path.as_str()).map_or(0, BTreeSet::len);
        check_no_write_lost(path, *revision, acked, violations);
        check_no_extra_write(path, revision.version, acked, unknown_writes, violations);
    }
    compared
}

/// Checks that a node's `last` revision neither precedes nor contradicts an acknowledged write.
fn check_no_write_lost(path: &str, last: NodeRevision, acked: &WritesByVersion<'_>, violations: &mut Vec<Violation>) {
    if let Some((&version, &op)) = acked.last_key_value()
        && version > last.version
    {
        let what = format!("{path} ends at version {}, but version {version} was acknowledged", last.version);
        violations.push(Violation::new("lost", what, [op]));
    }
    let Some(&last_writer) = acked.get(&last.version) else { return };
    if last_writer.id != last.value {
        let what = format!("{path} ends with the data of op {}, but another op wrote that version", last.value);
        violations.push(Violation::new("lost", what, [last_writer]));
    }
}

/// Checks that each applied write was acknowledged or has an unknown outcome.
fn check_no_extra_write(
    path: &str,
    final_version: i32,
    acked: &WritesByVersion<'_>,
    unknown_writes: usize,
    violations: &mut Vec<Violation>,
) {
    // A node starts at version 0, and each applied set adds one.
    let applied = usize::try_from(final_version).unwrap_or(0);
    if applied > acked.len() + unknown_writes {
        let what = format!(
            "{path} was set {final_version} times, but has only {} acknowledged writes \
             and {unknown_writes} with an unknown outcome",
            acked.len()
        );
        violations.push(Violation::new("once", what, acked.last_key_value().map(|(_, op)| *op)));
    }
}

/// Checks a revision that `op` has seen against the record of the operation that wrote its data.
fn check_against_writer(
    history: &History,
    op: &Op,
    path: &str,
    revision: NodeRevision,
    violations: &mut Vec<Violation>,
) {
    let Some(writer) = history.ops.get(&revision.value) else {
        // The history has no record of the writer. That is expected for the value 0, which no
        // operation writes. It is also possible before the run ends: each client process reports
        // separately, so the record may still arrive. Any other case is a violation.
        if revision.value != 0 && history.final_state.is_some() {
            violations.push(Violation::new(
                "written by nobody",
                format!("{path} has the data of op {}, which is not in the history", revision.value),
                [op],
            ));
        }
        return;
    };
    let mut acked_writes = writer.revisions_written().filter(|(written, _)| *written == path);
    // `op` saw the revision no later than its own end, so the write must have begun by then. The
    // fallback is never used: `op` has a result, and therefore an end.
    let seen_at = op.end.as_ref().map_or(op.start_time, |(end, _)| *end);
    let what = if !written_paths(&writer.call).contains(&path) {
        // The data belongs to a different node, so `op` got the reply to another request.
        "the data was written to a different node"
    } else if writer.is_refused() {
        "the data is from a write that was refused"
    } else if writer.start_time > seen_at {
        "the data was seen before its write began"
    } else if acked_writes.any(|(_, acked)| acked != revision) {
        "the writer's own reply showed a different revision for this data"
    } else {
        return;
    };
    violations.push(Violation::new("values", format!("{path}, {revision:?}: {what}"), [writer, op]));
}

/// Returns the paths that a call tries to write, whatever its outcome.
fn written_paths(call: &Call) -> Vec<&str> {
    match call {
        Call::Set(sets) => sets.iter().map(|set| set.path.as_str()).collect(),
        Call::Guarded { path, .. } | Call::Create { path, .. } => vec![path.as_str()],
        _ => Vec::new(),
    }
}
