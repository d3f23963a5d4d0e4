//! The leader's side of a simulated ensemble. The leader answers each [`ForwardedRequest`] with a
//! transaction or a [`LeaderReply`]. `replica.rs` has the follower's side.
//!
//! The `propose_*` methods only build the next transaction. `commit_as_leader` then applies it.

use std::sync::Arc;

use bytes::Bytes;
use zk_proto::{
    Instant, SessionId, Zxid,
    code::{ErrorCode, OpCode},
};

use super::{
    ConnectionId, Server,
    connections::identities::Identity,
    writes::txn::{Action, Txn},
};

/// A request that only the leader can decide.
#[derive(Debug)]
#[doc(hidden)]
pub struct ForwardedRequest {
    /// The connection that waits for the answer.
    pub connection: ConnectionId,
    pub session: SessionId,
    pub request: Request,
}

#[derive(Debug)]
#[doc(hidden)]
pub enum Request {
    CreateSession {
        timeout_ms: i32,
    },
    ResumeSession {
        timeout_ms: i32,
    },
    CloseSession,
    /// Catch up with the leader.
    Sync,
    Write(Write),
}

/// A write, with the identities of the client.
#[derive(Debug)]
#[doc(hidden)]
pub struct Write {
    pub(super) identities: Vec<Identity>,
    pub(super) op: OpCode,
    pub(super) body: Bytes,
}

/// An answer without a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum LeaderReply {
    SessionAlive,
    SessionUnknown,
    /// The follower has all transactions that were committed before the request.
    Synced,
    /// The request is refused without a transaction.
    Refused(ErrorCode),
}

impl Server {
    /// Resumes a session with its full timeout. Returns `false` if there is no such session.
    #[doc(hidden)]
    pub fn resume_session(&mut self, id: SessionId, timeout_ms: i32, now: Instant) -> bool {
        self.advance_clock(now);
        let Some(session) = self.sessions.get_mut(id) else { return false };
        session.timeout_ms = timeout_ms;
        self.extend_session(id, timeout_ms);
        true
    }

    /// Extends a session that a follower has reported as active.
    #[doc(hidden)]
    pub fn touch_session(&mut self, id: SessionId, timeout_ms: i32, now: Instant) {
        self.advance_clock(now);
        self.extend_session(id, timeout_ms);
    }

    #[doc(hidden)]
    pub fn propose_create_session(&mut self, session: SessionId, timeout_ms: i32, now: Instant) -> Txn {
        self.advance_clock(now);
        self.create_session_txn(session, timeout_ms)
    }

    #[doc(hidden)]
    pub fn propose_close_session(&mut self, session: SessionId, now: Instant) -> Option<Txn> {
        self.advance_clock(now);
        self.close_session_txn(session)
    }

    /// Returns the transaction of a write. `has_moved` means that the session has since been
    /// resumed at another server, which makes the write fail.
    ///
    /// As in ZooKeeper, a failed write normally gets a transaction too, so it is returned as `Ok`.
    ///
    /// # Errors
    ///
    /// When the request is malformed, and the imitated version refuses it without a transaction.
    #[doc(hidden)]
    pub fn propose_write(
        &mut self,
        session: SessionId,
        write: Write,
        has_moved: bool,
        now: Instant,
    ) -> Result<Txn, ErrorCode> {
        self.advance_clock(now);
        if self.sessions.get(session).is_none() {
            return Ok(self.next_txn(session, Action::Failure(ErrorCode::SessionExpired)));
        }
        if has_moved {
            return Ok(self.next_txn(session, Action::Failure(ErrorCode::SessionMoved)));
        }
        let Write { identities, op, body } = write;
        self.txn_for_write(session, &identities, op, body)
    }

    /// Returns the transaction that ends an expired session.
    #[doc(hidden)]
    pub fn propose_expiry(&mut self, now: Instant) -> Option<Txn> {
        self.advance_clock(now);
        let session = self.sessions.first_expired(self.now_ms())?;
        self.close_session_txn(session)
    }

    /// Runs the periodic check for expired containers and TTL nodes, if it is due. Returns the
    /// nodes to delete.
    #[doc(hidden)]
    pub fn nodes_to_reap(&mut self, now: Instant) -> Vec<Arc<str>> {
        self.advance_clock(now);
        self.take_overdue_nodes()
    }

    /// Returns the transaction that deletes one of the `nodes_to_reap`.
    #[doc(hidden)]
    pub fn propose_reaping(&mut self, path: &Arc<str>) -> Txn {
        self.reaping_txn(path)
    }

    /// Applies a transaction that was just decided here.
    #[doc(hidden)]
    pub fn commit_as_leader(&mut self, txn: &Txn) {
        let session = txn.session;
        // The client's own server replies, when it applies the transaction in turn.
        _ = self.apply_txn(txn.clone());
        // `apply_txn` only adds a new session. Starting its timeout is the leader's job.
        if let Action::CreateSession { timeout_ms } = txn.action {
            self.extend_session(session, timeout_ms);
        }
    }

    #[doc(hidden)]
    pub fn has_session(&self, session: SessionId) -> bool {
        self.sessions.get(session).is_some()
    }

    /// Sets the last zxid to the one that other servers have reached.
    #[doc(hidden)]
    pub fn set_zxid(&mut self, zxid: Zxid) {
        self.zxid = zxid;
    }
}
