//! Checks that ephemeral nodes exist while their session lives, and are deleted when it ends.
//!
//! An acknowledged write proves that its session was alive when the write began. A read proves
//! nothing, because a server that is cut off from the leader still answers some reads.
//!
//! The evidence is the child lists that clients have read. A client writes before each such read,
//! so the list reflects every create that was acknowledged before the operation began.

use std::collections::{BTreeMap, BTreeSet};

use super::{Violation, leaders::LeaderTerms};
use crate::chaos::history::{Call, History, NodeKind, Observation, Op, OpId, Returned, Time};

/// Checks every child list, and returns the number of comparisons. Each node is named after the id
/// of the operation that created it.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let lifetimes = Lifetimes::of(history);
    let mut creates = acknowledged_creates(history).into_iter().peekable();
    // The creates of the nodes that certainly existed throughout the current read.
    let mut expected = BTreeMap::new();
    let mut compared = 0;
    for list in child_lists(history) {
        compared += check_listed_nodes(history, &list, &lifetimes, violations);

        while let Some(create) = creates.next_if(|create| is_acknowledged_before(create, list.op.start_time)) {
            expected.insert(create.id, create);
        }
        // Stop expecting nodes that may have been deleted before this read ended. They are never
        // added back, although the next read may end earlier than this one. That can skip a
        // comparison, but cannot cause a false violation.
        expected.retain(|_, create| lifetimes.certainly_survives(create, list.end_time));
        check_none_missing(&list, &expected, violations);
        compared += expected.len();
    }
    compared + check_none_left(history, violations)
}

/// A successful read of the child list.
struct ChildList<'a> {
    op: &'a Op,
    end_time: Time,
    nodes: BTreeSet<OpId>,
}

/// Returns the child lists in the order in which their reads began.
fn child_lists(history: &History) -> Vec<ChildList<'_>> {
    let mut lists = Vec::new();
    for op in history.ops.values() {
        let (Call::List { .. }, Some(Returned::Names(names))) = (&op.call, op.returned()) else { continue };
        let Some(end_time) = op.acked_at() else { continue };
        let nodes = names.iter().map(|name| creator_of(name)).collect();
        lists.push(ChildList { op, end_time, nodes });
    }
    lists.sort_by_key(|list| list.op.start_time);
    lists
}

/// Returns the creates of ephemeral nodes in the order in which they were acknowledged.
fn acknowledged_creates(history: &History) -> Vec<&Op> {
    let creates = history.ops.values().filter(|op| matches!(op.call, Call::Create { kind: NodeKind::Ephemeral, .. }));
    let mut acknowledged: Vec<&Op> = creates.filter(|op| op.acked_at().is_some()).collect();
    acknowledged.sort_by_key(|op| op.acked_at());
    acknowledged
}

fn is_acknowledged_before(op: &Op, time: Time) -> bool {
    op.acked_at().is_some_and(|acknowledged_at| acknowledged_at < time)
}

/// What the history proves about how long sessions and nodes have lived.
struct Lifetimes<'a> {
    /// When each session began its last acknowledged write.
    alive_until: BTreeMap<i64, Time>,
    /// The time by which each expired session had certainly ended.
    ended_at: BTreeMap<i64, Time>,
    /// For each node, a delete that may have been applied.
    deletes: BTreeMap<OpId, &'a Op>,
}

impl<'a> Lifetimes<'a> {
    fn of(history: &'a History) -> Self {
        let mut alive_until: BTreeMap<i64, Time> = BTreeMap::new();
        let mut deletes = BTreeMap::new();
        for op in history.ops.values() {
            if op.acked_at().is_some() && op.call.is_write() {
                let latest = alive_until.entry(op.session).or_default();
                *latest = op.start_time.max(*latest);
            }
            if let Call::Delete { path } = &op.call
                && !op.is_refused()
            {
                deletes.insert(creator_of(path), op);
            }
        }
        Self { alive_until, ended_at: session_ends(history), deletes }
    }

    /// Returns whether the node of `create` cannot have been deleted by `time`.
    fn certainly_survives(&self, create: &Op, time: Time) -> bool {
        let is_session_alive = self.alive_until.get(&create.session).is_some_and(|until| *until > time);
        let has_delete_begun = self.deletes.get(&create.id).is_some_and(|delete| delete.start_time < time);
        is_session_alive && !has_delete_begun
    }
}

/// Returns the time by which each expired session had certainly ended.
fn session_ends(history: &History) -> BTreeMap<i64, Time> {
    let mut ended_at: BTreeMap<i64, Time> = BTreeMap::new();
    let leader_terms = LeaderTerms::of(history);
    for observation in &history.observations {
        if let Observation::SessionEnded { session, at, .. } = observation {
            // The client learned of the expiry at `at`. But a deposed leader can report an expiry
            // while its successor still has the session. So near a change of leader,
            // `certain_expiry` returns a later time, or `None`.
            ended_at.extend(leader_terms.certain_expiry(*at).map(|expiry| (*session, expiry)));
        }
    }
    ended_at
}

/// Checks that each node that `list` has found was allowed to exist. Returns the number of nodes
/// checked.
fn check_listed_nodes(
    history: &History,
    list: &ChildList<'_>,
    lifetimes: &Lifetimes<'_>,
    violations: &mut Vec<Violation>,
) -> usize {
    let mut compared = 0;
    for node in &list.nodes {
        let Some(create) = history.ops.get(node) else { continue };
        compared += 1;
        if lifetimes.ended_at.get(&create.session).is_some_and(|ended_at| *ended_at < list.op.start_time) {
            let what = format!("node {node} was listed after its session {:#x} had ended", create.session);
            violations.push(Violation::new("ephemerals", what, [create, list.op]));
        }
        let delete = lifetimes.deletes.get(node).filter(|delete| is_acknowledged_before(delete, list.op.start_time));
        if let Some(delete) = delete {
            let what = format!("node {node} was listed after its deletion");
            violations.push(Violation::new("ephemerals", what, [create, *delete, list.op]));
        }
        if create.is_refused() {
            let what = format!("node {node} was listed, although its create was refused");
            violations.push(Violation::new("ephemerals", what, [create, list.op]));
        }
    }
    compared
}

fn check_none_missing(list: &ChildList<'_>, expected: &BTreeMap<OpId, &Op>, violations: &mut Vec<Violation>) {
    for (node, create) in expected {
        if !list.nodes.contains(node) {
            let what = format!("node {node} was not listed, although its session {:#x} was alive", create.session);
            violations.push(Violation::new("ephemerals", what, [*create, list.op]));
        }
    }
}

/// Checks that the final state has no ephemeral node. Returns the number of comparisons.
fn check_none_left(history: &History, violations: &mut Vec<Violation>) -> usize {
    let Some(final_state) = &history.final_state else { return 0 };
    for name in &final_state.ephemerals {
        let create = history.ops.get(&creator_of(name));
        violations.push(Violation::new("ephemerals", format!("node {name} has outlived all sessions"), create));
    }
    1
}

/// Returns the operation that created a node, from the node's name, or 0 if that is not a number.
fn creator_of(path: &str) -> OpId {
    path.rsplit('/').next().and_then(|name| name.parse().ok()).unwrap_or(0)
}
