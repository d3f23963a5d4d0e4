//! Checks that ephemeral nodes exist while their session lives, and are deleted when it ends.
//!
//! A session certainly lives until the last write that the servers applied for it has begun. (A
//! read proves nothing: a server that is cut off answers some.) Clients list ephemeral nodes after
//! a write of their own, so each list shows all nodes that were acknowledged before it began.

use std::collections::{BTreeMap, BTreeSet};

use super::{Violation, leaders::Leaders};
use crate::chaos::history::{Call, History, Kind, Observation, Op, OpId, Returned, Time};

/// Checks every list of ephemeral nodes. The name of a node is the number of its operation.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut alive_until: BTreeMap<i64, Time> = BTreeMap::new();
    let mut ended_at: BTreeMap<i64, Time> = BTreeMap::new();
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
    let leaders = Leaders::of(history);
    for observation in &history.observations {
        if let Observation::SessionEnded { session, at, .. } = observation {
            ended_at.extend(leaders.certain_expiry(*at).map(|expiry| (*session, expiry)));
        }
    }
    created.sort_by_key(|op| op.acked());
    let mut compared = 0;
    let mut expected = BTreeMap::new();
    let mut created_so_far = created.iter().peekable();
    let lists = history.ops.values().filter_map(|op| match (&op.call, op.returned()) {
        (Call::List { .. }, Some(Returned::Names(names))) => Some((op, names, op.acked()?)),
        _ => None,
    });
    let mut lists: Vec<_> = lists.collect();
    lists.sort_by_key(|(list, ..)| list.start_time);
    for (list, names, list_end) in lists {
        let found: BTreeSet<OpId> = names.iter().map(|name| creator_of(name)).collect();
        // Each listed node must be allowed to exist.
        for node in &found {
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
        // Each node that certainly existed during the whole call must be listed.
        while let Some(create) = created_so_far.next_if(|op| op.acked().is_none_or(|end| end < list.start_time)) {
            if create.acked().is_some() {
                expected.insert(create.id, *create);
            }
        }
        // Nodes that no later list must contain are not checked again.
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

/// Returns the operation that created a node, from the node's name.
fn creator_of(path: &str) -> OpId {
    path.rsplit('/').next().and_then(|name| name.parse().ok()).unwrap_or(0)
}
