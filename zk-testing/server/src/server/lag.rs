//! Lets a standalone server imitate what a session can see in an ensemble: stale reads from a
//! lagging follower, and a session timeout that restarts after an election. These hooks are for
//! `zk_testing::tokio::explore`, and are not public API.
//!
//! The main server acts as the leader, and records its transactions in a [`History`]. A follower is
//! a second `Server` that has replayed only the older ones. It holds one session's watches and
//! answers that session's reads. It catches up and is discarded when the session writes, syncs or
//! closes, or after [`LAG`].

use std::{collections::BTreeMap, mem, time::Duration};

use bytes::Bytes;
use zk_proto::{Instant, SessionId, Zxid, code::OpCode};

use super::{
    ConnectionSlot, Server, Tree, Watches,
    requests::is_write_or_sync,
    watches::Watch,
    writes::txn::{Action, Txn},
};

/// Limits the lag in two ways: a new follower misses only transactions of at most this age, and it
/// catches up after this time. So its data is at most 6 s old, which is below the 10 s after which
/// a real leader drops a follower by default.
const LAG: Duration = Duration::from_secs(3);

/// A snapshot and a transaction log, from which a follower can be built at any later zxid.
pub(super) struct History {
    /// The tree when recording began.
    tree: Tree,
    /// The zxid of `tree`.
    zxid: Zxid,
    /// All later transactions, oldest first, each with the time at which it was applied.
    txns: Vec<(Instant, Txn)>,
    /// The follower of each session that currently lags.
    followers: BTreeMap<SessionId, Follower>,
}

struct Follower {
    server: Server,
    applied_txn_count: usize,
    catches_up_at: Instant,
}

impl History {
    pub(super) fn push(&mut self, txn: &Txn, now: Instant) {
        self.txns.push((now, txn.clone()));
    }

    pub(super) fn forget_connection(&mut self, slot: ConnectionSlot) {
        self.followers.values_mut().for_each(|follower| follower.server.watches.forget_connection(slot));
    }

    /// Returns how many transactions a follower must have applied: those up to `seen`, which its
    /// client has seen, and those older than [`LAG`].
    fn required_txn_count(&self, seen: Zxid, now: Instant) -> usize {
        self.txns.partition_point(|(at, txn)| txn.zxid <= seen || *at + LAG < now)
    }
}

#[doc(hidden)]
impl Server {
    /// Starts recording transactions, which `fall_behind` and `news` need.
    pub fn keep_history(&mut self) {
        let history =
            History { tree: self.tree.clone(), zxid: self.zxid, txns: Vec::new(), followers: BTreeMap::new() };
        self.history = Some(Box::new(history));
    }

    /// Returns the zxids of the node changes that a lagging follower could hide from a client,
    /// newest first. They are newer than `seen`, the client's last zxid, and no older than `LAG`.
    pub fn news(&self, seen: Zxid) -> impl Iterator<Item = Zxid> {
        let recent: &[(Instant, Txn)] = match &self.history {
            Some(history) => &history.txns[history.required_txn_count(seen, self.now)..],
            None => &[],
        };
        let changes = recent.iter().rev().filter(|(_, txn)| match &txn.action {
            Action::Change(_) => true,
            // A `quorum_sync` changes nothing, so a loop of them must count as polling.
            Action::Multi(_) => !txn.effects().is_empty(),
            Action::CloseSession { ephemerals } => !ephemerals.is_empty(),
            Action::CreateSession { .. } | Action::Failure(_) | Action::FailedMulti { .. } => false,
        });
        changes.map(|(_, txn)| txn.zxid)
    }

    /// Moves a session to a new follower, which lacks the transactions that are newer than `seen`
    /// and no older than `LAG`. Does nothing without `keep_history`, or if the session lags now.
    pub fn fall_behind(&mut self, session: SessionId, seen: Zxid) {
        let Some(history) = &mut self.history else { return };
        if history.followers.contains_key(&session) {
            return;
        }
        let mut server = Self::new(self.options.clone(), 0);
        server.tree = history.tree.clone();
        server.zxid = history.zxid;
        let applied_txn_count = history.required_txn_count(seen, self.now);
        server.apply_all(&history.txns[..applied_txn_count]);
        if let Some(slot) = self.sessions.get(session).and_then(|session| session.connection) {
            move_watches(slot, &mut self.watches, &mut server.watches);
        }
        history.followers.insert(session, Follower { server, applied_txn_count, catches_up_at: self.now + LAG });
    }

    /// Restarts the timeout of a session at `from`, as a new leader does.
    pub fn renew_session(&mut self, id: SessionId, from: Instant) {
        if let Some(timeout_ms) = self.sessions.get(id).map(|session| session.timeout_ms) {
            let from_ms = from.as_nanos() / 1_000_000;
            self.sessions.touch(id, timeout_ms, from_ms);
        }
    }

    /// Returns whether a session owns an ephemeral node.
    pub fn has_ephemerals(&self, session: SessionId) -> bool {
        self.sessions.get(session).is_some_and(|session| !session.ephemerals.is_empty())
    }
}

impl Server {
    /// Lets the session's follower answer a request. Returns false if there is no follower, or if
    /// the request ends the lag. The caller must then answer the request itself.
    pub(super) fn try_serve_on_lagging_follower(
        &mut self,
        slot: ConnectionSlot,
        session: SessionId,
        xid: i32,
        op: OpCode,
        body: &Bytes,
    ) -> bool {
        let Some(follower) = self.history.as_mut().and_then(|history| history.followers.get_mut(&session)) else {
            return false;
        };
        if is_write_or_sync(op) || op == OpCode::CloseSession {
            self.end_lag(session);
            return false;
        }
        // Lends the connections to the follower, so that it writes the reply.
        mem::swap(&mut self.connections, &mut follower.server.connections);
        follower.server.dispatch(slot, session, xid, op, body.clone());
        mem::swap(&mut self.connections, &mut follower.server.connections);
        true
    }

    /// Returns when the next follower catches up, and its session.
    pub(super) fn next_end_of_lag(&self) -> Option<(Instant, SessionId)> {
        self.history.as_ref()?.followers.iter().map(|(session, follower)| (follower.catches_up_at, *session)).min()
    }

    /// Lets a session's follower catch up, and moves the session back to this server.
    pub(super) fn end_lag(&mut self, session: SessionId) {
        let Some(history) = &mut self.history else { return };
        let Some(Follower { mut server, applied_txn_count, .. }) = history.followers.remove(&session) else { return };
        let Some(slot) = self.sessions.get(session).and_then(|session| session.connection) else { return };
        // Lends the connections to the follower, so that it sends the missed watch events.
        mem::swap(&mut self.connections, &mut server.connections);
        server.apply_all(&history.txns[applied_txn_count..]);
        mem::swap(&mut self.connections, &mut server.connections);
        move_watches(slot, &mut server.watches, &mut self.watches);
    }

    fn apply_all(&mut self, txns: &[(Instant, Txn)]) {
        for (_, txn) in txns {
            // The result is not needed: the leader has already replied to the client that wrote.
            _ = self.apply_txn(txn.clone());
        }
    }
}

fn move_watches(slot: ConnectionSlot, from: &mut Watches, to: &mut Watches) {
    for Watch { path, list, mode, .. } in from.all().into_iter().filter(|watch| watch.connection == slot) {
        to.add(list, &path, slot, mode);
    }
    from.forget_connection(slot);
}
