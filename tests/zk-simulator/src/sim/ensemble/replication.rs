//! Replication: from a request at one server to a transaction on all of them.
//!
//! A server sends a `ForwardedRequest` to the leader. The leader answers with a transaction, which
//! goes to all servers, or with a `LeaderReply` for the sender alone. Servers also report their
//! active sessions every half tick. The leader itself starts the transactions that expire sessions,
//! containers and TTL nodes.

use std::collections::VecDeque;
use std::time::Duration;

use zk_proto::{Instant, SessionId, Zxid, code::ErrorCode};

use super::{
    Effect, Endpoint, Ensemble,
    member::{FromLeader, ToLeader},
};
use crate::server::{ForwardedRequest, LeaderReply, Request, Txn};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) zxid: Zxid,
    /// The time of its commit.
    pub(crate) at: Instant,
    /// The session that requested it, or that it ends. Zero for transactions of the servers
    /// themselves.
    pub(crate) session: SessionId,
    /// Its effects, in order. A write that failed has none.
    pub(crate) effects: Vec<Effect>,
    /// Whether a stalled server has held it back while its session moved to another server.
    pub(crate) is_late: bool,
}

/// A position in the log: the number of transactions before it.
pub(super) type Position = u64;

/// The transactions that some servers have yet to apply, each with the client that waits for it.
#[derive(Default)]
pub(super) struct Log {
    entries: VecDeque<(Txn, Option<Endpoint>)>,
    first: Position,
}

impl Log {
    /// Adds a transaction. Returns the position after it.
    pub(super) fn push(&mut self, txn: Txn, requester: Option<Endpoint>) -> Position {
        self.entries.push_back((txn, requester));
        self.end()
    }

    pub(super) fn end(&self) -> Position {
        self.first + self.entries.len() as Position
    }

    pub(super) fn get(&self, position: Position) -> Option<&(Txn, Option<Endpoint>)> {
        self.entries.get(usize::try_from(position.checked_sub(self.first)?).ok()?)
    }

    pub(super) fn forget_before(&mut self, position: Position) {
        while self.first < position && self.entries.pop_front().is_some() {
            self.first += 1;
        }
    }
}

/// The direction in which a message arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Arrival {
    ToLeader { from: usize },
    FromLeader { to: usize },
}

impl Ensemble {
    /// Sends a server's pending requests to the leader, and schedules the report of its active
    /// sessions. A follower reports at the next half tick, and the leader at once.
    pub(super) fn forward_to_leader(&mut self, from: usize) {
        if self.members.get(from).is_some_and(|member| member.deposed.is_some()) {
            return self.answer_as_deposed_leader(from);
        }
        let is_leader = self.leader() == Some(from);
        let half_tick = (self.options.server.tick_time / 2).max(Duration::from_millis(1));
        let Some(member) = self.members.get_mut(from) else { return };
        for forwarded in member.replica.take_requests_to_forward() {
            // An injected stall holds back one session's next write, and all its later requests.
            let passed = match &mut member.stall {
                Some(stall) => stall.pass_or_hold(forwarded),
                None => Some(forwarded),
            };
            let Some(forwarded) = passed else { continue };
            let delay = if is_leader { Duration::ZERO } else { member.delay(&mut self.rng) };
            member.to_leader.send(self.now + delay, ToLeader::ForwardedRequest(forwarded));
        }
        if member.report_due.is_none() && member.replica.has_active_sessions() {
            let due = if is_leader { self.now } else { next_multiple(self.now, half_tick) };
            member.report_due = Some(due);
        }
        if is_leader {
            self.report_sessions();
        }
    }

    /// Reports each server's active sessions to the leader, when that is due.
    pub(super) fn report_sessions(&mut self) {
        let leader = self.leader();
        for member in &mut self.members {
            let is_due = member.report_due.is_some_and(|due| due <= self.now);
            if !is_due {
                continue;
            }
            member.report_due = None;
            let delay = if leader == Some(member.index) { Duration::ZERO } else { member.delay(&mut self.rng) };
            member.to_leader.send(self.now + delay, ToLeader::ActiveSessions(member.replica.take_active_sessions()));
        }
    }

    /// Returns when and where the next message arrives. Skips messages that cannot be delivered
    /// yet: those to or from an isolated server, and those to a leader without a majority.
    pub(super) fn next_arrival(&self) -> Option<(Instant, Arrival)> {
        let can_commit = self.can_commit();
        let members = self.members.iter().filter(|member| !member.is_isolated && member.is_serving());
        let arrivals = members.flat_map(|member| {
            let to_leader = member.to_leader.next_arrival().filter(|_| can_commit);
            let from_leader = member.from_leader.next_arrival();
            [
                to_leader.map(|due| (due, Arrival::ToLeader { from: member.index })),
                from_leader.map(|due| (due, Arrival::FromLeader { to: member.index })),
            ]
        });
        arrivals.flatten().min()
    }

    /// Delivers all messages that are due, and those that result from them.
    pub(super) fn deliver_due_messages(&mut self) {
        while let Some((due, arrival)) = self.next_arrival() {
            if due > self.now {
                break;
            }
            match arrival {
                Arrival::ToLeader { from } => self.deliver_to_leader(from),
                Arrival::FromLeader { to } => self.deliver_to_member(to),
            }
        }
        let applied_by_all = self.members.iter().map(|member| member.applied).min();
        self.log.forget_before(applied_by_all.unwrap_or_default());
    }

    fn deliver_to_leader(&mut self, from: usize) {
        let Some(message) = self.members[from].to_leader.take(self.now) else { return };
        match message {
            ToLeader::ForwardedRequest(forwarded) => self.handle_forwarded_request(from, forwarded),
            ToLeader::Late(forwarded) => {
                // The request was held back by a stalled server while its session moved. The leader
                // handles it like any other; only the history marks its transaction as late.
                let first_new = self.history.len();
                self.handle_forwarded_request(from, forwarded);
                for transaction in &mut self.history[first_new..] {
                    transaction.is_late = true;
                }
            }
            ToLeader::ActiveSessions(sessions) => {
                for (session, timeout_ms) in sessions {
                    self.committed.touch_session(session, timeout_ms, self.now);
                }
            }
        }
    }

    fn deliver_to_member(&mut self, to: usize) {
        let member = &mut self.members[to];
        match member.from_leader.take(self.now) {
            Some(FromLeader::Committed(until)) => member.apply(&self.log, until, self.now),
            Some(FromLeader::LeaderReply(connection, leader_reply)) => {
                member.replica.handle_leader_reply(connection, leader_reply, self.now);
            }
            None => {}
        }
        // The message may have unblocked requests that were queued behind the answered one.
        self.forward_to_leader(to);
    }

    /// Handles a request at the leader: commits a transaction, or sends a [`LeaderReply`] back.
    fn handle_forwarded_request(&mut self, from: usize, forwarded: ForwardedRequest) {
        let ForwardedRequest { connection, session, request } = forwarded;
        let requester = Endpoint { server: from, connection };
        let leader_reply = match request {
            Request::CreateSession { timeout_ms } => {
                self.session_owners.insert(session, from);
                let txn = self.committed.propose_create_session(session, timeout_ms, self.now);
                return self.commit(txn, Some(requester));
            }
            Request::ResumeSession { timeout_ms } => {
                if self.committed.resume_session(session, timeout_ms, self.now) {
                    self.session_owners.insert(session, from);
                    LeaderReply::SessionAlive
                } else {
                    LeaderReply::SessionUnknown
                }
            }
            Request::CloseSession => match self.committed.propose_close_session(session, self.now) {
                Some(txn) => return self.commit(txn, Some(requester)),
                None => LeaderReply::Refused(ErrorCode::SessionExpired),
            },
            Request::Sync => LeaderReply::Synced,
            Request::Write(write) => {
                // A write fails with `SessionMoved` unless it comes from the session's server. A
                // new leader learns that server from the first write.
                if self.committed.has_session(session) {
                    self.session_owners.entry(session).or_insert(from);
                }
                let has_moved = self.session_owners.get(&session).is_some_and(|owner| *owner != from);
                if has_moved {
                    // The refusal closes the connection. Record it, so that checks can tell why.
                    self.moved.insert(session);
                }
                match self.committed.propose_write(session, write, has_moved, self.now) {
                    Ok(txn) => return self.commit(txn, Some(requester)),
                    Err(error) => LeaderReply::Refused(error),
                }
            }
        };
        self.send_reply(requester, session, leader_reply);
    }

    /// Sends an answer without a transaction. It follows all earlier commits, except on a lagging
    /// leader, which keeps only the order within a session.
    fn send_reply(&mut self, to: Endpoint, session: SessionId, reply: LeaderReply) {
        let message = FromLeader::LeaderReply(to.connection, reply);
        if !self.options.has_lagging_leader || self.leader() != Some(to.server) {
            return self.send_to_member(to.server, message);
        }
        self.members[to.server].from_leader.send_ahead(self.now, message, |queued| match queued {
            FromLeader::Committed(end) => self.log.get(end - 1).is_some_and(|(txn, _)| txn.session == session),
            FromLeader::LeaderReply(connection, _) => *connection == to.connection,
        });
    }

    /// Commits a transaction, and sends it to all servers. `requester` is the connection that waits
    /// for the reply, if any.
    pub(super) fn commit(&mut self, txn: Txn, requester: Option<Endpoint>) {
        self.committed.commit_as_leader(&txn);
        let effects = txn.effects();
        if effects.contains(&Effect::Ended) {
            self.session_owners.remove(&txn.session);
        }
        self.history.push(Transaction { zxid: txn.zxid, at: self.now, session: txn.session, effects, is_late: false });
        let log_end = self.log.push(txn, requester);
        for to in 0..self.members.len() {
            if self.members[to].is_serving() {
                self.send_to_member(to, FromLeader::Committed(log_end));
            }
        }
    }

    fn send_to_member(&mut self, to: usize, message: FromLeader) {
        let is_immediate = self.leader() == Some(to) && !self.options.has_lagging_leader;
        let member = &mut self.members[to];
        let delay = if is_immediate { Duration::ZERO } else { member.delay(&mut self.rng) };
        member.from_leader.send(self.now + delay, message);
    }

    /// Expires each session whose timeout has passed. An expiry is a transaction, so no session
    /// expires without a leader that has a majority.
    pub(super) fn expire_overdue(&mut self) {
        while self.can_commit() {
            let Some(txn) = self.committed.propose_expiry(self.now) else { return };
            self.commit(txn, None);
            self.deliver_due_messages();
        }
    }

    /// Deletes empty containers and TTL nodes that are overdue, when the check for them is due.
    pub(super) fn reap_overdue(&mut self) {
        if !self.can_commit() {
            return;
        }
        for path in self.committed.nodes_to_reap(self.now) {
            let txn = self.committed.propose_reaping(&path);
            self.commit(txn, None);
        }
        self.deliver_due_messages();
    }

    /// Expires a session early. Returns whether the session existed, and a leader could end it.
    pub(crate) fn expire(&mut self, session: SessionId) -> bool {
        if !self.can_commit() {
            return false;
        }
        let Some(txn) = self.committed.propose_close_session(session, self.now) else { return false };
        self.commit(txn, None);
        self.deliver_due_messages();
        true
    }
}

/// Returns the first multiple of `unit` after `now`.
fn next_multiple(now: Instant, unit: Duration) -> Instant {
    let unit = u64::try_from(unit.as_nanos()).unwrap_or(u64::MAX);
    Instant::from_nanos((now.as_nanos() / unit + 1).saturating_mul(unit))
}
