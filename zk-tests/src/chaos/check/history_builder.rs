//! Histories written by hand, for tests of the checkers.

use std::collections::BTreeMap;

use crate::chaos::history::{
    Call, FinalState, History, Kind, NodeRevision, Observation, Op, OpId, Outcome, Returned, Set, Time,
};

/// A history that a test puts together.
#[derive(Default)]
pub(super) struct HistoryBuilder(pub(super) History);

impl HistoryBuilder {
    /// Adds an operation of a session, which has the same number as its client. It begins and ends
    /// at these seconds.
    pub(super) fn op(&mut self, id: OpId, session: i64, times: (u64, u64), call: Call, outcome: Outcome) -> &mut Self {
        let client_id = u32::try_from(session).unwrap();
        let end = Some((times.1 * SECOND, outcome));
        self.0.ops.insert(id, Op { id, client_id, session, call, start_time: times.0 * SECOND, end });
        self
    }

    /// Adds a write that was acknowledged with this transaction and version.
    pub(super) fn set(&mut self, id: OpId, times: (u64, u64), path: &str, zxid: i64, version: i32) -> &mut Self {
        self.op(id, 1, times, set(path), done([revision(zxid, version, id)]))
    }

    /// Adds a read that returned the data of this operation.
    pub(super) fn get(
        &mut self,
        id: OpId,
        session: i64,
        times: (u64, u64),
        path: &str,
        returned: NodeRevision,
    ) -> &mut Self {
        self.op(id, session, times, get(path, false), done([returned]))
    }

    /// Adds a report that is not an operation.
    pub(super) fn observation(&mut self, observation: Observation) -> &mut Self {
        self.0.observations.push(observation);
        self
    }

    /// Sets the nodes that exist at the end.
    pub(super) fn final_state(&mut self, nodes: &[(&str, NodeRevision)]) -> &mut FinalState {
        let nodes: BTreeMap<_, _> = nodes.iter().map(|(path, revision)| ((*path).to_owned(), *revision)).collect();
        self.0.final_state.insert(FinalState { nodes, ..FinalState::default() })
    }
}

pub(super) const SECOND: Time = 1_000_000_000;

pub(super) fn revision(mzxid: i64, version: i32, value: OpId) -> NodeRevision {
    NodeRevision { czxid: 1, mzxid, version, value }
}

pub(super) fn set(path: &str) -> Call {
    Call::Set(vec![Set { path: path.to_owned(), expected: None }])
}

pub(super) fn get(path: &str, sync: bool) -> Call {
    Call::Get { path: path.to_owned(), sync }
}

pub(super) fn create(path: &str, kind: Kind) -> Call {
    Call::Create { path: path.to_owned(), kind }
}

pub(super) fn created(path: &str, czxid: i64) -> Outcome {
    Outcome::Done(Returned::Created { path: path.to_owned(), czxid })
}

pub(super) fn done<const N: usize>(revisions: [NodeRevision; N]) -> Outcome {
    Outcome::nodes(revisions)
}

pub(super) fn unknown() -> Outcome {
    Outcome::Unknown("lost".to_owned())
}

pub(super) fn refused() -> Outcome {
    Outcome::Refused("BadVersion".to_owned())
}

/// Asserts that a checker finds this many violations, and checked at least one thing.
pub(super) fn assert_violations(
    count: usize,
    checker: fn(&History, &mut Vec<super::Violation>) -> usize,
    history: &HistoryBuilder,
) {
    let mut violations = Vec::new();
    let compared = checker(&history.0, &mut violations);
    assert_eq!(violations.len(), count, "{violations:#?}");
    assert!(compared > 0, "it has checked nothing");
}
