//! Checks that the reads of a session are monotonic, and that a read after a quorum sync is current.
//!
//! Once a session has seen a transaction, by a write of its own or in any read, every later read
//! shows at least that state of the whole tree, on whichever server. A read may still miss the
//! writes of other sessions, unless a quorum sync precedes it. A plain sync is not enough on a busy
//! leader (ZOOKEEPER-2024) or on a replaced one (ZOOKEEPER-1675).

use std::collections::BTreeMap;

use super::{AckedOp, HappensBefore, Violation, happens_before_pairs};
use crate::chaos::history::{Call, History, Op, Returned, Time};

/// Compares each read with the transactions that its session had seen before it began.
/// Returns the number of compared reads.
pub(super) fn check_sessions(history: &History, violations: &mut Vec<Violation>) -> usize {
    let known_changes = known_changes(history);
    let mut compared = 0;
    for ops in ops_by_session(history).into_values() {
        for HappensBefore { earlier, later } in happens_before_pairs(&ops) {
            let Some((path, revision)) = later.op.revision_read() else { continue };
            compared += 1;
            // The read must show the node's last change up to the zxid that the session had seen.
            let seen_zxid = earlier.zxid;
            let Some(changes) = known_changes.get(path) else { continue };
            let Some((&change, &witness)) = changes.range(..=seen_zxid).next_back() else { continue };
            if change > revision.mzxid {
                let what = format!(
                    "a session had seen {seen_zxid:#x}, but read {path} at mzxid {:#x}, missing write {change:#x}",
                    revision.mzxid
                );
                violations.push(Violation::new("sessions go forward", what, [earlier.op, witness, later.op]));
            }
        }
    }
    compared
}

/// Compares each read after a quorum sync with the writes acknowledged to any client before.
/// Returns the number of compared reads.
pub(super) fn check_syncs(history: &History, violations: &mut Vec<Violation>) -> usize {
    let newest_writes = newest_writes_by_path(history);
    let mut compared = 0;
    for op in history.ops.values() {
        let Call::Get { sync: true, .. } = &op.call else { continue };
        let Some((path, revision)) = op.revision_read() else { continue };
        compared += 1;
        // The read must show the newest write that was acknowledged before it began.
        let Some(writes) = newest_writes.get(path) else { continue };
        let earlier_count = writes.partition_point(|write| write.acked_at < op.start_time);
        let Some(&AckedOp { op: witness, zxid, .. }) = writes[..earlier_count].last() else { continue };
        if zxid > revision.mzxid {
            let what = format!(
                "after a quorum sync, {path} was read at mzxid {:#x}, missing the acknowledged write {zxid:#x}",
                revision.mzxid
            );
            violations.push(Violation::new("sync", what, [witness, op]));
        }
    }
    compared
}

/// Returns the acknowledged operations of each session, each with the highest zxid that it showed.
fn ops_by_session(history: &History) -> BTreeMap<i64, Vec<AckedOp<'_>>> {
    let mut sessions: BTreeMap<i64, Vec<AckedOp<'_>>> = BTreeMap::new();
    // Session 0 marks an operation that was recorded without a session.
    for op in history.ops.values().filter(|op| op.session != 0) {
        if let Some(acked_at) = op.acked_at() {
            sessions.entry(op.session).or_default().push(AckedOp { op, acked_at, zxid: highest_zxid(op) });
        }
    }
    sessions
}

/// Returns a timeline for each node, with one entry for each acknowledgement of a write. An entry
/// holds the write with the highest zxid that was acknowledged by then.
fn newest_writes_by_path(history: &History) -> BTreeMap<&str, Vec<AckedOp<'_>>> {
    let mut by_path: BTreeMap<&str, Vec<AckedOp<'_>>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.revisions_written() {
            // Only acknowledged writes have revisions, so the fallback is never used.
            let acked_at = op.acked_at().unwrap_or(Time::MAX);
            by_path.entry(path).or_default().push(AckedOp { op, acked_at, zxid: revision.mzxid });
        }
    }
    for writes in by_path.values_mut() {
        writes.sort_by_key(|write| write.acked_at);
        // Keep a running maximum: writes acknowledged in the order 5, 9, 7 become 5, 9, 9.
        for index in 1..writes.len() {
            let previous = writes[index - 1];
            if previous.zxid > writes[index].zxid {
                writes[index] = AckedOp { acked_at: writes[index].acked_at, ..previous };
            }
        }
    }
    by_path
}

/// Returns the zxids that are known to have changed each node, each with a *witness*: an operation
/// that wrote or read that change.
fn known_changes(history: &History) -> BTreeMap<&str, BTreeMap<i64, &Op>> {
    let mut known_changes: BTreeMap<&str, BTreeMap<i64, &Op>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.revisions_written().chain(op.revision_read()) {
            known_changes.entry(path).or_default().entry(revision.mzxid).or_insert(op);
        }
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
