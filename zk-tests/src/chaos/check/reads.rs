//! Checks that the reads of a session are monotonic, and that a read after a sync is current.
//!
//! Once a session has seen a transaction, by a write of its own or in any read, every later read
//! shows at least that state of the whole tree, on whichever server. Other sessions may have seen
//! more, unless a sync asks the leader first.
//!
//! ZooKeeper answers a sync without a quorum (ZOOKEEPER-1675), so a replaced leader that has not
//! noticed yet may answer with stale state. The check therefore skips reads during faults that
//! replace a leader, and for some seconds after the first write of a new epoch.
//!
//! The `History` records each operation (`Op`) of a chaos run. A *revision* is the state of a node
//! that an operation has read or written. `Completed::number` is a zxid here.

use std::collections::BTreeMap;

use super::{Completed, Violation, leaders::Leaders, with_latest_before};
use crate::chaos::history::{Call, History, Op, Returned, Time};

/// Compares each read with the transactions that its session had seen before it began.
/// Returns the number of compared reads.
pub(super) fn check_sessions(history: &History, violations: &mut Vec<Violation>) -> usize {
    let known_changes = known_changes(history);
    let mut compared = 0;
    for ops in ops_by_session(history).into_values() {
        // `earlier` has the highest zxid of the session's operations that ended before `op` began.
        for (Completed { op, .. }, earlier) in with_latest_before(&ops) {
            let zxid = earlier.number;
            let Some((path, Some(revision))) = op.read() else { continue };
            compared += 1;
            // The read must show the last change of this node up to `zxid`. `witness` is the
            // operation that proves that change.
            let Some(changes) = known_changes.get(path) else { continue };
            let seen_count = changes.partition_point(|(change, _)| *change <= zxid);
            let Some(&(change, witness)) = changes[..seen_count].last() else { continue };
            if change > revision.mzxid {
                let what = format!(
                    "the session had seen {zxid:#x}, and then reads {path} as of {:#x}, which {change:#x} has changed",
                    revision.mzxid
                );
                violations.push(Violation::new("sessions go forward", what, [earlier.op, witness, op]));
            }
        }
    }
    compared
}

/// Compares each read after a sync with the writes that were acknowledged to any client before.
/// Returns the number of compared reads.
pub(super) fn check_syncs(history: &History, violations: &mut Vec<Violation>) -> usize {
    let newest_writes = newest_writes_by_path(history);
    let leaders = Leaders::of(history);
    let mut compared = 0;
    for op in history.ops.values() {
        let Call::Get { sync: true, .. } = &op.call else { continue };
        let Some((path, Some(revision))) = op.read() else { continue };
        let Some(end) = op.acked_at() else { continue };
        if leaders.is_in_doubt(op.start_time, end) {
            continue;
        }
        compared += 1;
        // The read must show the newest write that was acknowledged before it began.
        let Some(writes) = newest_writes.get(path) else { continue };
        let earlier_count = writes.partition_point(|write| write.end < op.start_time);
        let Some(&Completed { op: witness, number: zxid, .. }) = writes[..earlier_count].last() else { continue };
        if zxid > revision.mzxid {
            let what =
                format!("{path} is read as of {:#x}, behind a sync, and {zxid:#x} was acknowledged", revision.mzxid);
            violations.push(Violation::new("sync", what, [witness, op]));
        }
    }
    compared
}

/// Returns the acknowledged operations of each session, each with the highest zxid that it showed.
fn ops_by_session(history: &History) -> BTreeMap<i64, Vec<Completed<'_, i64>>> {
    let mut sessions: BTreeMap<i64, Vec<Completed<'_, i64>>> = BTreeMap::new();
    // Session 0 marks an operation that was recorded without a session.
    for op in history.ops.values().filter(|op| op.session != 0) {
        if let Some(end) = op.acked_at() {
            sessions.entry(op.session).or_default().push(Completed { op, end, number: highest_zxid(op) });
        }
    }
    sessions
}

/// Returns a timeline for each node, with one entry for each acknowledgement of a write. An entry
/// holds the write with the highest zxid that was acknowledged by its `end`.
fn newest_writes_by_path(history: &History) -> BTreeMap<&str, Vec<Completed<'_, i64>>> {
    let mut by_path: BTreeMap<&str, Vec<Completed<'_, i64>>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.writes() {
            let end = op.acked_at().unwrap_or(Time::MAX);
            by_path.entry(path).or_default().push(Completed { op, end, number: revision.mzxid });
        }
    }
    for writes in by_path.values_mut() {
        writes.sort_by_key(|write| write.end);
        // Keep a running maximum: writes acknowledged in the order 5, 9, 7 become 5, 9, 9.
        for index in 1..writes.len() {
            let previous = writes[index - 1];
            if previous.number > writes[index].number {
                writes[index] = Completed { end: writes[index].end, ..previous };
            }
        }
    }
    by_path
}

/// Returns the transactions that are known to have changed each node, in order, with an operation
/// that shows each.
fn known_changes(history: &History) -> BTreeMap<&str, Vec<(i64, &Op)>> {
    let mut known_changes: BTreeMap<&str, Vec<(i64, &Op)>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.writes() {
            known_changes.entry(path).or_default().push((revision.mzxid, op));
        }
        if let Some((path, Some(revision))) = op.read() {
            known_changes.entry(path).or_default().push((revision.mzxid, op));
        }
    }
    for changes in known_changes.values_mut() {
        changes.sort_by_key(|(zxid, op)| (*zxid, op.id));
        changes.dedup_by_key(|(zxid, _)| *zxid);
    }
    known_changes
}

/// Returns the latest transaction that an operation has shown.
fn highest_zxid(op: &Op) -> i64 {
    match op.returned() {
        Some(Returned::Nodes(revisions)) => {
            revisions.iter().flatten().map(|revision| revision.mzxid.max(revision.czxid)).max().unwrap_or(0)
        }
        Some(Returned::Created { czxid, .. }) => *czxid,
        // A fencing token is a zxid.
        Some(Returned::Token(token)) => i64::try_from(*token).unwrap_or(0),
        Some(Returned::Nothing | Returned::Names(_) | Returned::Item { .. }) | None => 0,
    }
}
