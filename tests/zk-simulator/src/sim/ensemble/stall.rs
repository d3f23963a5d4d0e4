//! A server whose messages about one session reach the leader late.
//!
//! This reproduces a *late write*, one that is committed after later requests of its session:
//!
//! 1. A follower stalls while it has a client's write, followed by a handshake of the same session.
//! 2. The client moves to another server.
//! 3. The follower recovers, and forwards both. The handshake can overtake the write, because a
//!    real leader queues writes, but handles handshakes at once (`LearnerHandler`).
//! 4. The handshake moves the session back to that follower. So the leader accepts the old write,
//!    instead of refusing it with `SessionMoved`.

use zk_proto::{Instant, SessionId};

use super::{Endpoint, Ensemble, member::ToLeader};
use crate::server::{ForwardedRequest, Request};

/// The order in which held messages reach the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseOrder {
    AsReceived,
    /// Handshakes overtake the writes. All held messages are marked as late for the run's checks.
    HandshakesFirst,
}

/// The messages of a session that a server holds back, from its next write on.
pub(super) struct Stall {
    session: SessionId,
    held: Vec<ForwardedRequest>,
}

impl Stall {
    /// Returns a message unless it is held back.
    pub(super) fn pass_or_hold(&mut self, forwarded: ForwardedRequest) -> Option<ForwardedRequest> {
        let has_stall_begun = !self.held.is_empty() || matches!(forwarded.request, Request::Write(_));
        if forwarded.session != self.session || !has_stall_begun {
            return Some(forwarded);
        }
        self.held.push(forwarded);
        None
    }
}

fn is_handshake(forwarded: &ForwardedRequest) -> bool {
    matches!(forwarded.request, Request::ResumeSession { .. })
}

impl Ensemble {
    /// Lets a server hold back the next write of a session, and all its later messages.
    pub(crate) fn stall(&mut self, server: usize, session: SessionId) {
        self.members[server].stall = Some(Stall { session, held: Vec::new() });
    }

    /// The first held message is always a write, so it is enough to check for any message.
    pub(crate) fn holds_write(&self, server: usize) -> bool {
        self.members[server].stall.as_ref().is_some_and(|stall| !stall.held.is_empty())
    }

    pub(crate) fn holds_handshake(&self, at: Endpoint) -> bool {
        let mut held = self.members[at.server].stall.iter().flat_map(|stall| &stall.held);
        held.any(|forwarded| forwarded.connection == at.connection && is_handshake(forwarded))
    }

    /// Sends what a server has held back.
    pub(crate) fn end_stall(&mut self, server: usize, order: ReleaseOrder, now: Instant) {
        self.advance(now);
        let member = &mut self.members[server];
        let Some(Stall { mut held, .. }) = member.stall.take() else { return };
        if order == ReleaseOrder::HandshakesFirst {
            held.sort_by_key(|forwarded| if is_handshake(forwarded) { 0 } else { 1 });
        }
        for forwarded in held {
            let message = match order {
                ReleaseOrder::AsReceived => ToLeader::ForwardedRequest(forwarded),
                ReleaseOrder::HandshakesFirst => ToLeader::Late(forwarded),
            };
            member.to_leader.send(now, message);
        }
        self.deliver_due_messages();
    }
}
