//! The order of writes.
//!
//! ZooKeeper numbers its transactions. A write that was acknowledged before another one began has
//! the smaller number, whichever clients sent them. That is all of linearizability for writes,
//! because the numbers are the order that a checker would have to find. Versions count the writes
//! of one node in the same order.

use std::collections::BTreeMap;

use super::{Violation, with_latest_before};
use crate::chaos::history::{Call, History, Op, Returned};

/// Checks that the numbers of transactions agree with real time, and that no two operations have
/// the same number.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let writes: Vec<(&Op, u64, i64)> =
        history.ops.values().filter_map(|op| Some((op, op.acked()?, zxid(op)?))).collect();

    let mut by_zxid: BTreeMap<i64, &Op> = BTreeMap::new();
    for (op, _, zxid) in &writes {
        if let Some(other) = by_zxid.insert(*zxid, op) {
            violations.push(Violation::new("order", format!("two are transaction {zxid:#x}"), [other, *op]));
        }
    }

    for ((op, zxid), (earlier, earlier_zxid)) in with_latest_before(&writes) {
        if earlier_zxid >= zxid {
            let what = format!("{zxid:#x} began when {earlier_zxid:#x} had been acknowledged");
            violations.push(Violation::new("order", what, [earlier, op]));
        }
    }
    writes.len()
}

/// Checks that no two writes of a node have the same version, that versions and transactions have
/// the same order, and that a write with an expected version is the next one.
pub(super) fn check_versions(history: &History, violations: &mut Vec<Violation>) -> usize {
    // The writes of each node since a transaction created it: version, transaction and operation.
    type Writes<'a> = Vec<(i32, i64, &'a Op)>;
    let mut nodes: BTreeMap<(&str, i64), Writes<'_>> = BTreeMap::new();
    for op in history.ops.values() {
        for (path, revision) in op.writes() {
            nodes.entry((path, revision.czxid)).or_default().push((revision.version, revision.mzxid, op));
            let Call::Set(sets) = &op.call else { continue };
            let expected = sets.iter().find(|set| set.path == path).and_then(|set| set.expected);
            if expected.is_some_and(|expected| expected.wrapping_add(1) != revision.version) {
                let what = format!("{path} has version {} where {expected:?} was expected", revision.version);
                violations.push(Violation::new("compare and set", what, [op]));
            }
        }
    }
    let mut compared = 0;
    for ((path, _), mut writes) in nodes {
        compared += writes.len();
        writes.sort_by_key(|(version, zxid, _)| (*version, *zxid));
        for pair in writes.windows(2) {
            let [(version, zxid, op), (next, next_zxid, next_op)] = pair else { continue };
            if version == next || zxid >= next_zxid {
                let what = format!("{path} has version {version} by {zxid:#x}, and version {next} by {next_zxid:#x}");
                violations.push(Violation::new("versions", what, [*op, *next_op]));
            }
        }
    }
    compared
}

/// Returns the transaction of an acknowledged write.
fn zxid(op: &Op) -> Option<i64> {
    match (&op.call, op.returned()?) {
        (Call::Create { .. }, Returned::Created { czxid, .. }) => Some(*czxid),
        _ => op.writes().map(|(_, revision)| revision.mzxid).max(),
    }
}
