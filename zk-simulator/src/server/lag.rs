//! Serves a session from a follower that is behind. For `zk_testing::tokio::explore`, and not part
//! of the API.
//!
//! The follower is a second server, which has applied a prefix of the transactions and has the
//! session's watches. It catches up before the session writes or syncs, and after [`LAG`].

use std::{collections::BTreeMap, mem, time::Duration};

use bytes::Bytes;
use zk_proto::{Instant, SessionId, Zxid, code::OpCode};

use super::{
    Server, Slot, Tree, Watches,
    requests::is_write,
    watches::Watch,
    writes::txn::{Action, Txn},
};

/// How far a follower falls behind, and for how long it then applies nothing. By default, a leader
/// drops a follower only after 10 s.
const LAG: Duration = Duration::from_secs(3);

/// The first tree of a server, its transactions since, and the followers of sessions.
pub(super) struct History {
    tree: Tree,
    zxid: Zxid,
    txns: Vec<(Instant, Txn)>,
    followers: BTreeMap<SessionId, Follower>,
}

struct Follower {
    server: Server,
    /// How many transactions of the history it has applied.
    applied: usize,
    until: Instant,
}

impl History {
    pub(super) fn push(&mut self, txn: &Txn, now: Instant) {
        self.txns.push((now, txn.clone()));
    }

    pub(super) fn forget_connection(&mut self, slot: Slot) {
        self.followers.values_mut().for_each(|follower| follower.server.watches.forget_connection(slot));
    }

    /// Returns how many transactions a follower must have applied: those up to `seen`, which its
    /// client has seen, and those older than [`LAG`].
    fn min_applied(&self, seen: Zxid, now: Instant) -> usize {
        self.txns.partition_point(|(at, txn)| txn.zxid <= seen || *at + LAG < now)
    }
}

#[doc(hidden)]
impl Server {
    /// Begins to keep the transactions, without which no session can fall behind.
    pub fn keep_history(&mut self) {
        let history =
            History { tree: self.tree.clone(), zxid: self.zxid, txns: Vec::new(), followers: BTreeMap::new() };
        self.history = Some(Box::new(history));
    }

    /// Returns the transactions after this one that have changed nodes, so recently that a follower
    /// may not know them. The newest comes first.
    pub fn news(&self, seen: Zxid) -> impl Iterator<Item = Zxid> {
        let recent =
            self.history.as_ref().map_or(&[][..], |history| &history.txns[history.min_applied(seen, self.now)..]);
        let changes = recent.iter().rev().filter(|(_, txn)| match &txn.action {
            Action::Change(_) | Action::Multi(_) => true,
            Action::End { ephemerals } => !ephemerals.is_empty(),
            Action::Begin { .. } | Action::Failure(_) | Action::FailedMulti { .. } => false,
        });
        changes.map(|(_, txn)| txn.zxid)
    }

    /// Moves a session to a follower that has no recent transaction after this one.
    pub fn fall_behind(&mut self, session: SessionId, seen: Zxid) {
        let Some(history) = self.history.as_mut().filter(|history| !history.followers.contains_key(&session)) else {
            return;
        };
        let mut server = Self::new(self.options.clone(), 0);
        server.tree = history.tree.clone();
        server.zxid = history.zxid;
        let applied = history.min_applied(seen, self.now);
        server.apply_all(&history.txns[..applied]);
        if let Some(slot) = self.sessions.get(session).and_then(|session| session.connection) {
            move_watches(slot, &mut self.watches, &mut server.watches);
        }
        history.followers.insert(session, Follower { server, applied, until: self.now + LAG });
    }

    /// Lets the timeout of a session run from this time, as a new leader does.
    pub fn renew_session(&mut self, id: SessionId, from: Instant) {
        if let Some(timeout_ms) = self.sessions.get(id).map(|session| session.timeout_ms) {
            self.sessions.touch(id, timeout_ms, from.as_nanos() / 1_000_000);
        }
    }

    /// Returns whether a session owns an ephemeral node.
    pub fn has_ephemerals(&self, session: SessionId) -> bool {
        self.sessions.get(session).is_some_and(|session| !session.ephemerals.is_empty())
    }
}

impl Server {
    /// Lets the session's follower answer a request. Returns false if there is no follower, or if
    /// it had to catch up for the request.
    pub(super) fn serve_on_follower(
        &mut self,
        slot: Slot,
        session: SessionId,
        xid: i32,
        op: OpCode,
        body: &Bytes,
    ) -> bool {
        let Some(follower) = self.history.as_mut().and_then(|history| history.followers.get_mut(&session)) else {
            return false;
        };
        if is_write(op) || op == OpCode::CloseSession {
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
        self.history.as_ref()?.followers.iter().map(|(session, follower)| (follower.until, *session)).min()
    }

    /// Sends a session the events that it has missed, and takes it back from its follower.
    pub(super) fn end_lag(&mut self, session: SessionId) {
        let Some(history) = &mut self.history else { return };
        let Some(Follower { mut server, applied, .. }) = history.followers.remove(&session) else { return };
        let Some(slot) = self.sessions.get(session).and_then(|session| session.connection) else { return };
        mem::swap(&mut self.connections, &mut server.connections);
        server.apply_all(&history.txns[applied..]);
        mem::swap(&mut self.connections, &mut server.connections);
        move_watches(slot, &mut server.watches, &mut self.watches);
    }

    fn apply_all(&mut self, txns: &[(Instant, Txn)]) {
        for (_, txn) in txns {
            // Its client has got the answer from the leader.
            _ = self.apply_txn(txn.clone());
        }
    }
}

fn move_watches(slot: Slot, from: &mut Watches, to: &mut Watches) {
    for Watch { path, list, mode, .. } in from.all().into_iter().filter(|watch| watch.connection == slot) {
        to.add(list, &path, slot, mode);
    }
    from.forget_connection(slot);
}
