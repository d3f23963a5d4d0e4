//! One server of the ensemble, with its channels to the leader and back.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use zk_proto::{Instant, SessionId};

use super::{
    deposed::Deposed,
    replication::{Log, Position},
    stall::Stall,
};
use crate::{
    Rng,
    server::{ConnectionId, ForwardedRequest, LeaderReply, Server, ServerRole},
};

/// A server with a longer lag than this counts as faulty.
const MAX_HEALTHY_LAG: Duration = Duration::from_millis(20);

pub(super) struct Member {
    pub(super) index: usize,
    /// The sans-IO server, which has the tree and the client connections.
    pub(super) replica: Server,
    pub(super) state: State,
    /// Whether it is cut off from the other servers.
    pub(super) is_isolated: bool,
    pub(super) to_leader: Channel<ToLeader>,
    pub(super) from_leader: Channel<FromLeader>,
    /// An injected fault that holds back one session's requests to the leader.
    pub(super) stall: Option<Stall>,
    /// Set while it takes itself for the leader, although the others have moved on.
    pub(super) deposed: Option<Deposed>,
    /// When it next reports its active sessions to the leader.
    pub(super) report_due: Option<Instant>,
    /// The maximum latency of its messages to and from the leader.
    pub(super) lag: Duration,
    /// Since when `state`, `is_isolated` and `lag` have been unchanged. After a change of `lag`,
    /// this is the time by which all earlier messages have arrived, which can be in the future.
    pub(super) stable_since: Instant,
    /// The position in the log up to which it has applied transactions.
    pub(super) applied: Position,
}

/// The state of a server in the ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The server does not run.
    Crashed,
    /// The server looks for a leader.
    Looking,
    /// The server has found a leader, and will have caught up with it at this time.
    Joining(Instant),
    /// The server serves clients. `sync_deadline` is set while it is cut off from the other
    /// servers: at that time, `syncLimit` has passed, and it disconnects its clients.
    Serving { sync_deadline: Option<Instant> },
}

pub(super) enum ToLeader {
    ForwardedRequest(ForwardedRequest),
    /// A request that a stalled server has held back while its session moved to another server.
    Late(ForwardedRequest),
    /// The sessions that were active on this server, with their timeouts in milliseconds.
    ActiveSessions(BTreeMap<SessionId, i32>),
}

pub(super) enum FromLeader {
    /// The log is committed up to this position.
    Committed(Position),
    /// The answer to a request that produced no transaction.
    LeaderReply(ConnectionId, LeaderReply),
}

/// A channel from one server to another. Messages arrive in order, after a delay.
pub(super) struct Channel<T> {
    messages: VecDeque<(Instant, T)>,
}

impl<T> Default for Channel<T> {
    fn default() -> Self {
        Self { messages: VecDeque::new() }
    }
}

impl<T> Channel<T> {
    /// Queues a message. Delays it beyond `arrival` if it would overtake the previous message.
    pub(super) fn send(&mut self, arrival: Instant, message: T) {
        let last = self.messages.back().map_or(arrival, |(last, _)| *last);
        self.messages.push_back((arrival.max(last), message));
    }

    /// Queues a message that has no delay of its own. It arrives right after the last message that
    /// it `must_follow`, and overtakes the later ones.
    pub(super) fn send_ahead(&mut self, now: Instant, message: T, must_follow: impl Fn(&T) -> bool) {
        match self.messages.iter().rposition(|(_, queued)| must_follow(queued)) {
            Some(index) => self.messages.insert(index + 1, (self.messages[index].0, message)),
            None => self.messages.push_front((now, message)),
        }
    }

    pub(super) fn next_arrival(&self) -> Option<Instant> {
        self.messages.front().map(|(arrival, _)| *arrival)
    }

    /// Takes a message that has arrived.
    pub(super) fn take(&mut self, now: Instant) -> Option<T> {
        if self.next_arrival()? > now {
            return None;
        }
        self.messages.pop_front().map(|(_, message)| message)
    }

    /// Takes all messages, whether they have arrived or not.
    pub(super) fn drain(&mut self) -> Vec<T> {
        self.messages.drain(..).map(|(_, message)| message).collect()
    }

    fn clear(&mut self) {
        self.messages.clear();
    }
}

impl Member {
    pub(super) fn new(index: usize, replica: Server, lag: Duration) -> Self {
        Self {
            index,
            replica,
            state: State::Looking,
            is_isolated: false,
            to_leader: Channel::default(),
            from_leader: Channel::default(),
            stall: None,
            deposed: None,
            report_due: None,
            lag,
            stable_since: Instant::ORIGIN,
            applied: 0,
        }
    }

    pub(super) fn is_crashed(&self) -> bool {
        self.state == State::Crashed
    }

    /// Returns whether it runs and can reach the other servers.
    pub(super) fn is_connected(&self) -> bool {
        !self.is_crashed() && !self.is_isolated
    }

    pub(super) fn is_serving(&self) -> bool {
        matches!(self.state, State::Serving { .. })
    }

    /// Returns whether it serves clients without any fault.
    pub(super) fn is_healthy(&self) -> bool {
        let has_low_lag = self.lag <= MAX_HEALTHY_LAG;
        !self.is_isolated && has_low_lag && self.state == State::Serving { sync_deadline: None }
    }

    /// Draws the latency of the next message: between half the lag and all of it.
    pub(super) fn delay(&self, rng: &mut Rng) -> Duration {
        if self.lag.is_zero() { Duration::ZERO } else { rng.duration(self.lag / 2, self.lag) }
    }

    /// Enters a new state and role, and drops all clients and all messages in transit.
    pub(super) fn reset_to(&mut self, state: State, role: ServerRole, now: Instant) {
        self.state = state;
        self.stable_since = now;
        self.to_leader.clear();
        self.from_leader.clear();
        self.stall = None;
        self.deposed = None;
        self.report_due = None;
        self.replica.set_role(role, now);
    }

    /// Applies the rest of the log, and begins to serve.
    pub(super) fn join(&mut self, log: &Log, leader: &Server, now: Instant) {
        self.reset_to(State::Serving { sync_deadline: None }, ServerRole::Member, now);
        self.apply(log, log.end(), now);
        // After an election, the leader's zxid is in a new epoch, which the log may not show yet.
        self.replica.set_zxid(leader.zxid());
    }

    /// Applies the log up to a position, and answers the clients that wait for it.
    pub(super) fn apply(&mut self, log: &Log, until: Position, now: Instant) {
        while self.applied < until {
            let Some((txn, requester)) = log.get(self.applied) else { return };
            self.applied += 1;
            // Only the server that received the request answers it.
            let requester =
                requester.filter(|requester| requester.server == self.index).map(|requester| requester.connection);
            self.replica.commit(txn, requester, now);
        }
    }
}
