//! A leader that is cut off, and whose followers notice that first.
//!
//! The followers elect a new leader, while the old one keeps serving its clients. It commits
//! nothing, but answers a `sync` and resumes a session by itself, as a real leader does.

use std::{collections::BTreeSet, time::Duration};

use zk_proto::Instant;

use super::{
    Ensemble,
    leadership::Leadership,
    member::{FromLeader, State, ToLeader},
};
use crate::server::{ConnectionId, ForwardedRequest, LeaderReply, Request};

/// The state of a server that still takes itself for the leader.
#[derive(Default)]
pub(super) struct Deposed {
    /// The connections that wait for a commit, and so get no further answer.
    blocked: BTreeSet<ConnectionId>,
}

impl Ensemble {
    /// Cuts the leader off, lets it serve for `duration` more, and starts an election among the
    /// others. Returns the old leader, or `None` if the others would have no majority.
    pub(crate) fn depose_leader(&mut self, duration: Duration, now: Instant) -> Option<usize> {
        self.advance(now);
        let leader = self.leader().filter(|_| self.can_commit())?;
        let has_majority = self.is_majority(|member| member.is_connected() && member.index != leader);
        if !has_majority || self.members[leader].stall.is_some() {
            return None;
        }
        let member = &mut self.members[leader];
        member.is_isolated = true;
        member.state = State::Serving { sync_deadline: Some(self.now + duration) };
        // What was in transit is lost, like the requests that follow.
        let mut deposed = Deposed::default();
        for message in member.to_leader.drain() {
            if let ToLeader::ForwardedRequest(request) | ToLeader::Late(request) = message {
                deposed.blocked.insert(request.connection);
            }
        }
        member.deposed = Some(deposed);
        // A leader applies all that it has committed.
        for message in member.from_leader.drain() {
            match message {
                FromLeader::Committed(until) => member.apply(&self.log, until, self.now),
                FromLeader::LeaderReply(connection, reply) => {
                    member.replica.handle_leader_reply(connection, reply, self.now);
                }
            }
        }
        self.answer_as_deposed_leader(leader);

        self.leadership = Leadership::Electing { until: self.now + self.options.election, last_leader: Some(leader) };
        for index in (0..self.members.len()).filter(|&index| index != leader) {
            if !self.members[index].is_crashed() {
                self.start_looking(index, self.now);
            }
        }
        Some(leader)
    }

    /// Answers the pending requests of a deposed leader that need no quorum.
    pub(super) fn answer_as_deposed_leader(&mut self, server: usize) {
        let member = &mut self.members[server];
        let Some(deposed) = &mut member.deposed else { return };
        // An answer can release further requests of its connection.
        while member.replica.has_requests_to_forward() {
            for ForwardedRequest { connection, session, request } in member.replica.take_requests_to_forward() {
                let reply = match request {
                    _ if deposed.blocked.contains(&connection) => continue,
                    Request::Sync => LeaderReply::Synced,
                    Request::ResumeSession { .. } if member.replica.has_session(session) => LeaderReply::SessionAlive,
                    _ => {
                        deposed.blocked.insert(connection);
                        continue;
                    }
                };
                member.replica.handle_leader_reply(connection, reply, self.now);
            }
        }
    }
}
