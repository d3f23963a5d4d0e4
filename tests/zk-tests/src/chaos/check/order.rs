//! Checks that writes are linearizable.
//!
//! A write that was acknowledged before another one began must have the smaller zxid, whichever
//! clients sent them. A general linearizability checker must search for a valid order of the
//! writes. Here the zxids already give that order, and each node's versions must follow it.

use std::collections::BTreeMap;

use super::{AckedOp, HappensBefore, Violation, happens_before_pairs};
use crate::chaos::history::{Call, History, Op, Returned};

/// Checks that zxids agree with real time, and that no two operations have the same zxid. Returns
/// the number of acknowledged writes.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let writes: Vec<_> = history.ops.values().filter_map(acked_write).collect();

    let mut by_zxid: BTreeMap<i64, &Op> = BTreeMap::new();
    for &AckedOp { op, zxid, .. } in &writes {
        if let Some(other) = by_zxid.insert(zxid, op) {
            violations.push(Violation::new("order", format!("two writes have the zxid {zxid:#x}"), [other, op]));
        }
    }

    for HappensBefore { earlier, later } in happens_before_pairs(&writes) {
        if earlier.zxid >= later.zxid {
            let what = format!(
                "a write got zxid {:#x}, although {:#x} was acknowledged before it began",
                later.zxid, earlier.zxid
            );
            violations.push(Violation::new("order", what, [earlier.op, later.op]));
        }
    }
    writes.len()
}

/// Checks that no two writes of a node have the same version, that versions grow with zxids, and
/// that a write that expects version `n` produces `n + 1`. Returns the number of writes.
pub(super) fn check_versions(history: &History, violations: &mut Vec<Violation>) -> usize {
    // Keyed by path and czxid, because the versions of a recreated node begin anew.
    let mut nodes: BTreeMap<(&str, i64), Vec<Write<'_>>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.revisions_written() {
            nodes.entry((path, revision.czxid)).or_default().push(Write {
                version: revision.version,
                zxid: revision.mzxid,
                op,
            });
            check_expected_version(op, path, revision.version, violations);
        }
    }
    let mut compared = 0;
    for ((path, _), mut writes) in nodes {
        compared += writes.len();
        check_versions_follow_zxids(path, &mut writes, violations);
    }
    compared
}

/// A write to one node, with the version that it produced.
struct Write<'a> {
    version: i32,
    zxid: i64,
    op: &'a Op,
}

fn check_expected_version(op: &Op, path: &str, version: i32, violations: &mut Vec<Violation>) {
    let Call::Set(sets) = &op.call else { return };
    let expected = sets.iter().find(|set| set.path == path).and_then(|set| set.expected);
    if expected.is_some_and(|expected| expected.wrapping_add(1) != version) {
        let what = format!("a write to {path} required version {expected:?}, but produced version {version}");
        violations.push(Violation::new("compare and set", what, [op]));
    }
}

fn check_versions_follow_zxids(path: &str, writes: &mut [Write<'_>], violations: &mut Vec<Violation>) {
    writes.sort_by_key(|write| (write.version, write.zxid));
    for pair in writes.windows(2) {
        let [write, next] = pair else { continue };
        if write.version == next.version || write.zxid >= next.zxid {
            let what = format!(
                "the versions of {path} do not grow with the zxids: version {} at {:#x}, version {} at {:#x}",
                write.version, write.zxid, next.version, next.zxid
            );
            violations.push(Violation::new("versions", what, [write.op, next.op]));
        }
    }
}

/// Returns `None` unless `op` has created a node or set data.
fn acked_write(op: &Op) -> Option<AckedOp<'_>> {
    let zxid = match (&op.call, op.returned()?) {
        (Call::Create { .. }, Returned::Created { czxid, .. }) => *czxid,
        // All writes of one transaction have the same zxid, so any of them would do.
        _ => op.revisions_written().map(|(_, revision)| revision.mzxid).max()?,
    };
    Some(AckedOp { op, acked_at: op.acked_at()?, zxid })
}
