//! Checks that ephemeral nodes exist while their session lives, and are deleted when it ends.
//!
//! An acknowledged write proves that its session was alive when the write began. A read proves
//! nothing, because a server that is cut off from the leader still answers some.
//!
//! The evidence is the child lists that clients have read. A client writes before each such read,
//! so the list reflects every create that was acknowledged before the operation began.

use std::collections::{BTreeMap, BTreeSet};

use super::{Violation, leaders::Leaders};
use crate::chaos::history::{Call, History, Kind, Observation, Op, OpId, Returned, Time};

/// Checks every child list, and returns the number of comparisons. Each node is named after the id
/// of the operation that created it.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut alive_until: BTreeMap<i64, Time> = BTreeMap::new();
    let mut deletes: BTreeMap<OpId, &Op> = BTreeMap::new();
    let mut created: Vec<&Op> = Vec::new();
    for op in history.ops.values() {
        if op.acked().is_some() && op.call.is_write() {
            let alive_until = alive_until.entry(op.session).or_default();
            *alive_until = op.start_time.max(*alive_until);
        }
        match &op.call {
            Call::Delete { path } if !op.is_refused() => drop(deletes.insert(creator_of(path), op)),
            Call::Create { kind: Kind::Ephemeral, .. } => created.push(op),
            _ => {}
        }
    }
    let ended_at = session_ends(history);
    // Go through the lists in time order. `expected` holds the nodes that the current list must
    // show.
    created.sort_by_key(|op| op.acked());
    let mut compared = 0;
    let mut expected = BTreeMap::new();
    let mut remaining_creates = created.iter().peekable();
    let lists = history.ops.values().filter_map(|op| match (&op.call, op.returned()) {
        (Call::List { .. }, Some(Returned::Names(names))) => Some((op, names, op.acked()?)),
        _ => None,
    });
    let mut lists: Vec<_> = lists.collect();
    lists.sort_by_key(|(list, ..)| list.start_time);
    for (list, names, list_end) in lists {
        let found: BTreeSet<OpId> = names.iter().map(|name| creator_of(name)).collect();
        compared += check_listed_nodes(history, list, &found, &ended_at, &deletes, violations);
        // Each node that certainly existed during the whole call must be listed.
        while let Some(create) = remaining_creates.next_if(|op| op.acked().is_none_or(|end| end < list.start_time)) {
            if create.acked().is_some() {
                expected.insert(create.id, *create);
            }
        }
        // Stop expecting a node once a delete has begun, or its session is no longer proven alive.
        expected.retain(|node, create| {
            let is_deleted = deletes.get(node).is_some_and(|delete| delete.start_time < list_end);
            !is_deleted && alive_until.get(&create.session).is_some_and(|alive_until| *alive_until > list_end)
        });
        for (node, create) in &expected {
            compared += 1;
            if !found.contains(node) {
                let what = format!("{node} is not there, and its session {:#x} lived on", create.session);
                violations.push(Violation::new("ephemerals", what, [*create, list]));
            }
        }
    }
    if let Some(final_state) = &history.final_state {
        compared += 1;
        for name in &final_state.ephemerals {
            let create = history.ops.get(&creator_of(name));
            violations.push(Violation::new("ephemerals", format!("{name} is left when all sessions are over"), create));
        }
    }
    compared
}

/// Returns the time by which each expired session had certainly ended.
fn session_ends(history: &History) -> BTreeMap<i64, Time> {
    let mut ended_at: BTreeMap<i64, Time> = BTreeMap::new();
    let leaders = Leaders::of(history);
    for observation in &history.observations {
        if let Observation::SessionEnded { session, at, .. } = observation {
            ended_at.extend(leaders.certain_expiry(*at).map(|expiry| (*session, expiry)));
        }
    }
    ended_at
}

/// Checks that each node that `list` has found was allowed to exist. Returns the number of nodes
/// checked.
fn check_listed_nodes(
    history: &History,
    list: &Op,
    found: &BTreeSet<OpId>,
    ended_at: &BTreeMap<i64, Time>,
    deletes: &BTreeMap<OpId, &Op>,
    violations: &mut Vec<Violation>,
) -> usize {
    let mut compared = 0;
    for node in found {
        let Some(create) = history.ops.get(node) else { continue };
        compared += 1;
        if ended_at.get(&create.session).is_some_and(|ended_at| *ended_at < list.start_time) {
            let what = format!("{node} is there, and its session {:#x} was over before", create.session);
            violations.push(Violation::new("ephemerals", what, [create, list]));
        }
        let delete = deletes.get(node).filter(|delete| delete.acked().is_some_and(|end| end < list.start_time));
        if let Some(delete) = delete {
            violations.push(Violation::new("ephemerals", format!("{node} was deleted"), [create, *delete, list]));
        }
        if create.is_refused() {
            violations.push(Violation::new("ephemerals", format!("{node} was refused"), [create, list]));
        }
    }
    compared
}

/// Returns the operation that created a node, from the node's name.
fn creator_of(path: &str) -> OpId {
    path.rsplit('/').next().and_then(|name| name.parse().ok()).unwrap_or(0)
}
