//! A simulated ensemble, as one pure state machine: several instances of [`Server`], one of which
//! leads.
//!
//! There is one order of transactions. The server that receives a write forwards it to the leader.
//! The leader checks it against all earlier transactions, gives it its zxid and commits it at once.
//! Each server applies it some time later, in that order, and the server that received the write
//! answers. Each server answers reads from the transactions that it has applied. So a server can
//! lag behind, and a request can be lost if the leader fails, but a committed transaction stays.
//!
//! The leader's decisions are made by `Ensemble::committed`, an extra `Server` without connections
//! that outlasts every election. The leading server differs from a follower in only two ways: its
//! messages to and from `committed` have no latency, and its failure stops all commits.
//!
//! With [`EnsembleOptions::has_lagging_leader`], commits reach the leading server late too.
//! Otherwise, an ensemble of one server has no latency, and behaves like a standalone [`Server`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use zk_proto::{Instant, SessionId};

mod deposed;
mod faults;
mod leadership;
mod member;
mod replication;
mod stall;
#[cfg(test)]
mod tests;

pub(crate) use crate::server::Effect;
pub(crate) use replication::Transaction;
pub(crate) use stall::ReleaseOrder;

use crate::{
    Rng,
    server::{self, ConnectionId, NodeInfo, Peaks, ReadOnly, Server, SessionInfo, WatchInfo},
};
use leadership::Leadership;
use member::Member;
use replication::Log;

/// Settings of an [`Ensemble`].
#[derive(Clone, Debug)]
pub(crate) struct EnsembleOptions {
    /// The number of servers, at least one.
    pub(crate) servers: usize,
    /// Settings that all servers share. Server ids count up from `server.server_id`.
    /// `server.read_only` is ignored in favour of the `read_only` field below.
    pub(crate) server: server::Options,
    /// The longest latency of messages between the leader and another server.
    /// [`set_lag`](Ensemble::set_lag) changes it for one server.
    pub(crate) lag: Duration,
    /// Whether the leader applies commits with its `lag`, like a follower, and so possibly after a
    /// follower has answered them. Its `sync` waits only for the writes of the same session, as in
    /// the `CommitProcessor` of 3.6 and later (ZOOKEEPER-2024).
    pub(crate) has_lagging_leader: bool,
    /// How long a server serves without contact to the others before it drops its clients.
    ///
    /// Until then, an isolated server still answers pings, but cannot report them to the leader. So
    /// a client may trust a session that the leader has expired. That lasts at most `sync_limit`
    /// plus half a tick, because servers report their active sessions every half tick. Real servers
    /// behave the same, with a limit of five or ten ticks.
    pub(crate) sync_limit: Duration,
    /// The duration of an election.
    pub(crate) election: Duration,
    /// How servers without a leader serve read-only clients; `None` if they do not.
    pub(crate) read_only: Option<ReadOnly>,
}

impl Default for EnsembleOptions {
    fn default() -> Self {
        Self {
            servers: 3,
            server: server::Options::default(),
            lag: Duration::from_millis(5),
            has_lagging_leader: false,
            sync_limit: Duration::from_millis(2500),
            election: Duration::from_millis(400),
            read_only: None,
        }
    }
}

/// A connection of one of the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Endpoint {
    pub(crate) server: usize,
    pub(crate) connection: ConnectionId,
}

/// An ensemble of replicating servers. See the [module](self).
pub(crate) struct Ensemble {
    options: EnsembleOptions,
    members: Vec<Member>,
    leadership: Leadership,
    /// Since when there has been a leader with a majority, without a break.
    can_commit_since: Instant,
    /// The committed state, with all sessions and their deadlines.
    committed: Server,
    /// The server that each session is connected to. Cleared at each election.
    session_owners: BTreeMap<SessionId, usize>,
    /// The sessions that have had a write refused with `SessionMoved`, which closes a connection.
    moved: BTreeSet<SessionId>,
    /// The transactions that some server has yet to apply.
    log: Log,
    /// The transactions that the checks have yet to collect with `take_history`.
    history: Vec<Transaction>,
    rng: Rng,
    now: Instant,
}

impl Ensemble {
    /// Creates the servers, one of which leads.
    pub(crate) fn new(options: EnsembleOptions, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut settings = options.server.clone();
        settings.read_only = None;
        let committed = Server::new(settings.clone(), rng.number());
        let first_id = settings.server_id;
        let members = (0..options.servers.max(1)).map(|index| {
            settings.server_id = first_id.wrapping_add(u8::try_from(index).unwrap_or(u8::MAX));
            Member::new(index, Server::replica(settings.clone(), rng.number()), options.lag)
        });
        let members: Vec<_> = members.collect();
        let leader = rng.below(members.len());
        let mut ensemble = Self {
            options,
            members,
            leadership: Leadership::Established { leader, sync_deadline: None },
            can_commit_since: Instant::ORIGIN,
            committed,
            session_owners: BTreeMap::new(),
            moved: BTreeSet::new(),
            log: Log::default(),
            history: Vec::new(),
            rng,
            now: Instant::ORIGIN,
        };
        for member in &mut ensemble.members {
            member.join(&ensemble.log, &ensemble.committed, Instant::ORIGIN);
        }
        if ensemble.len() > 1 {
            ensemble.begin_first_epoch();
        }
        ensemble
    }

    /// Leaves epoch 0, in which only a standalone server serves. Call it before any client connects.
    pub(crate) fn begin_first_epoch(&mut self) {
        self.committed.begin_epoch();
        for member in &mut self.members {
            member.replica.set_zxid(self.committed.zxid());
        }
    }

    /// Returns whether a connection of this session was ever broken because the session had moved
    /// to another server.
    pub(crate) fn has_moved(&self, session: SessionId) -> bool {
        self.moved.contains(&session)
    }

    /// Returns the number of servers, running or not.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// Accepts a connection, or returns `None` if the server does not run. A server without a
    /// leader accepts it and closes it soon.
    pub(crate) fn connect(&mut self, server: usize, peer: SocketAddr, now: Instant) -> Option<Endpoint> {
        self.advance(now);
        let member = self.members.get_mut(server).filter(|member| !member.is_crashed())?;
        Some(Endpoint { server, connection: member.replica.connect(peer, now) })
    }

    /// Handles bytes of a connection, as [`Server::handle_input`] does.
    pub(crate) fn handle_input(&mut self, at: Endpoint, input: &mut BytesMut, now: Instant) {
        self.advance(now);
        while let Some(member) = self.members.get_mut(at.server) {
            let before = input.len();
            member.replica.handle_input(at.connection, input, self.now);
            self.forward_to_leader(at.server);
            self.deliver_due_messages();
            // A server pauses its input when it needs the leader. The answer may just have
            // arrived, so retry as long as the server consumes input.
            if input.is_empty() || input.len() == before {
                return;
            }
        }
    }

    /// Forgets a closed connection. Its session stays, and so do its forwarded requests.
    pub(crate) fn handle_disconnected(&mut self, at: Endpoint) {
        if let Some(member) = self.members.get_mut(at.server) {
            member.replica.handle_disconnected(at.connection);
        }
    }

    /// Does what is due: delivers messages between servers, changes leaders, expires sessions,
    /// reaps (deletes) containers and TTL nodes, and drops connections that make no progress.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.advance(now);
        self.apply_due_state_changes(self.now);
        self.report_sessions();
        self.deliver_due_messages();
        self.expire_overdue();
        for member in &mut self.members {
            member.replica.handle_timeout(self.now);
        }
        self.reap_overdue();
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let leader_timeout = self.can_commit().then(|| self.committed.poll_timeout()).flatten();
        let arrival = self.next_arrival().map(|(arrival, _)| arrival);
        let members = self.members.iter().flat_map(|member| [member.replica.poll_timeout(), member.report_due]);
        members.chain([leader_timeout, arrival, self.next_state_change()]).flatten().min()
    }

    /// Returns the next connection that has output or must be closed. If both apply, the connection
    /// is returned only once.
    pub(crate) fn poll_ready(&mut self) -> Option<Endpoint> {
        let mut members = self.members.iter_mut();
        members.find_map(|member| Some(Endpoint { server: member.index, connection: member.replica.poll_ready()? }))
    }

    /// Returns bytes to send on a connection, as [`Server::poll_transmit`] does.
    pub(crate) fn poll_transmit(&mut self, at: Endpoint) -> Option<Bytes> {
        self.members.get_mut(at.server)?.replica.poll_transmit(at.connection)
    }

    /// Returns whether the server would take input of a connection.
    pub(crate) fn wants_input(&self, at: Endpoint) -> bool {
        self.members.get(at.server).is_some_and(|member| member.replica.wants_input(at.connection))
    }

    /// Returns whether to close a connection once all output is sent.
    pub(crate) fn wants_close(&self, at: Endpoint) -> bool {
        self.members.get(at.server).is_none_or(|member| member.replica.wants_close(at.connection))
    }

    /// Returns whether to close a connection without sending its output.
    pub(crate) fn wants_drop(&self, at: Endpoint) -> bool {
        self.members.get(at.server).is_none_or(|member| member.replica.wants_drop(at.connection))
    }

    fn advance(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }
}

/// # Inspection and settings
impl Ensemble {
    /// Returns the committed state of a node.
    pub(crate) fn node(&self, path: &str) -> Option<NodeInfo> {
        self.committed.node(path)
    }

    /// Returns the paths of all nodes, parents first.
    pub(crate) fn paths(&self) -> Vec<String> {
        self.committed.dump("/").into_iter().map(|node| node.path).collect()
    }

    /// Returns the committed sessions, ordered by id. `SessionInfo::connection` is always `None`.
    /// `SessionInfo::expires` can be in the past, because no session expires without a leader.
    pub(crate) fn sessions(&self) -> Vec<SessionInfo> {
        self.committed.sessions()
    }

    pub(crate) fn leader(&self) -> Option<usize> {
        self.leadership.leader()
    }

    /// Returns since when at least one server has served its clients normally, without a break.
    pub(crate) fn available_since(&self) -> Option<Instant> {
        if !self.can_commit() {
            return None;
        }
        let healthy_since = self.members.iter().filter(|member| member.is_healthy()).map(|member| member.stable_since);
        Some(healthy_since.min()?.max(self.can_commit_since))
    }

    /// Returns all watches of a server, by session and path.
    pub(crate) fn watches(&self, server: usize) -> Vec<WatchInfo> {
        self.members.get(server).map(|member| member.replica.watches()).unwrap_or_default()
    }

    /// Returns the connections of a server that have not been reported as closed.
    pub(crate) fn connections(&self, server: usize) -> Vec<ConnectionId> {
        self.members.get(server).map(|member| member.replica.connections()).unwrap_or_default()
    }

    /// Returns the first server that is not serving, or that differs from the committed state. A
    /// difference is allowed while a message from the leader is in transit to that server.
    pub(crate) fn diverged_server(&self) -> Option<usize> {
        let state = |server: &Server| {
            let sessions = server.sessions().into_iter().map(|session| (session.id, session.ephemerals));
            (server.zxid(), server.dump("/"), sessions.collect::<Vec<_>>())
        };
        let committed = state(&self.committed);
        let has_diverged = |member: &Member| {
            let is_catching_up = member.from_leader.next_arrival().is_some();
            !is_catching_up && state(&member.replica) != committed
        };
        self.members.iter().position(|member| !member.is_serving() || has_diverged(member))
    }

    /// Returns the largest reply and transaction of each server.
    pub(crate) fn peaks(&self) -> impl Iterator<Item = Peaks> {
        self.members.iter().map(|member| member.replica.peaks())
    }

    /// Returns the peak total size, in bytes, of the ephemeral paths of any one session.
    pub(crate) fn peak_ephemeral_bytes(&self) -> usize {
        self.committed.peak_ephemeral_bytes()
    }

    /// Returns the transactions since the last call. They stay in memory until then.
    pub(crate) fn take_history(&mut self) -> Vec<Transaction> {
        std::mem::take(&mut self.history)
    }

    /// Sets the longest latency of messages between a server and the leader. Each takes between
    /// half of it and all of it. For the leader, see `has_lagging_leader`.
    pub(crate) fn set_lag(&mut self, server: usize, lag: Duration) {
        if let Some(member) = self.members.get_mut(server) {
            // Messages in transit keep the old latency, so the server counts as stable only once
            // they have arrived.
            member.stable_since = self.now + member.lag;
            member.lag = lag;
        }
    }
}
