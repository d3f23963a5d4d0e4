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

#[cfg(test)]
mod tests {
    use super::super::history_builder::{HistoryBuilder, assert_violations, done, revision, unknown};
    use super::*;
    use crate::chaos::history::Set;

    #[test]
    fn writes_that_overlap_may_come_in_any_order() {
        let mut history = HistoryBuilder::default();
        history.set(1, (1, 5), "/a", 20, 2).set(2, (2, 4), "/a", 10, 1).set(3, (6, 7), "/a", 30, 3);

        assert_violations(0, check, &history);
        assert_violations(0, check_versions, &history);
    }

    #[test]
    fn a_write_that_began_later_is_not_earlier() {
        let mut history = HistoryBuilder::default();
        history.set(1, (1, 2), "/a", 20, 2).set(2, (3, 4), "/b", 10, 1);

        assert_violations(1, check, &history);
    }

    #[test]
    fn a_reply_that_two_get_is_noticed() {
        let mut history = HistoryBuilder::default();
        history.set(1, (1, 4), "/a", 20, 2).set(2, (2, 4), "/a", 20, 2);

        assert_violations(1, check, &history);
        assert_violations(1, check_versions, &history);
    }

    #[test]
    fn a_version_that_is_not_the_next_one_is_noticed() {
        let mut history = HistoryBuilder::default();
        let set = |expected| Call::Set(vec![Set { path: "/a".to_owned(), expected: Some(expected) }]);
        history.op(1, 1, (1, 2), set(4), done([revision(20, 5, 1)])).op(
            2,
            1,
            (3, 4),
            set(5),
            done([revision(30, 7, 2)]),
        );

        assert_violations(1, check_versions, &history);
    }

    #[test]
    fn requests_in_doubt_have_no_place_in_the_order() {
        let mut history = HistoryBuilder::default();
        history.set(1, (1, 2), "/a", 20, 2);
        history.op(2, 1, (3, 4), super::super::history_builder::set("/a"), unknown());

        assert_violations(0, check, &history);
    }
}
