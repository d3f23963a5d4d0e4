//! Turns write requests into transactions, on the leader or on a single server.
//!
//! To *decide* a write is to validate it against the tree and build its transaction, without
//! changing any node. The server must apply that transaction before it decides the next write.
//!
//! A write takes the next zxid even if it fails, except for some malformed requests.

use std::sync::Arc;

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    code::{ErrorCode, OpCode},
    record::{CreateRequest, CreateTtlRequest, MultiRequest, ReconfigRequest},
    wire::{DecodeError, Decoder},
};

use super::{
    multi::{self, MalformedMulti},
    prepare::{Change, Create, CreateKind, Operation, WriteValidator},
    txn::{Action, Txn},
};
use crate::server::{Server, connections::identities::Identity, options::Version};

/// The action of a malformed request that still takes a zxid.
const MALFORMED: Action = Action::Failure(ErrorCode::MarshallingError);

impl Server {
    /// Like `txn_for_write`, for a write without a session or an identity.
    #[doc(hidden)]
    pub fn txn_for_operator(&self, op: OpCode, body: Bytes) -> Result<Txn, ErrorCode> {
        self.txn_for_write(SessionId(0), &[], op, body)
    }

    /// Validates a session's write, and returns its transaction.
    ///
    /// # Errors
    ///
    /// When the request is malformed, and the imitated version refuses it without using a zxid.
    /// Every other failure is an `Ok` transaction that records the error.
    pub(crate) fn txn_for_write(
        &self,
        session: SessionId,
        identities: &[Identity],
        op: OpCode,
        body: Bytes,
    ) -> Result<Txn, ErrorCode> {
        let action = match op {
            OpCode::Multi => self.decide_multi(session, identities, body)?,
            // Clients may not send this operation. Real servers assign a zxid, and then refuse it.
            OpCode::CreateSession => MALFORMED,
            _ => self.decide_one(session, identities, op, body)?,
        };
        Ok(self.next_txn(session, action))
    }

    pub(crate) fn create_session_txn(&self, session: SessionId, timeout_ms: i32) -> Txn {
        self.next_txn(session, Action::CreateSession { timeout_ms })
    }

    /// Returns the transaction that ends a session and deletes its ephemeral nodes. Returns `None`
    /// for an unknown session, and for a local one, which needs no transaction.
    pub(crate) fn close_session_txn(&mut self, session: SessionId) -> Option<Txn> {
        let found = self.sessions.get(session).filter(|session| !session.is_local)?;
        let mut ephemerals: Vec<_> = found.ephemerals.iter().cloned().collect();
        // Real servers delete them in no particular order.
        self.shuffle.apply(&mut ephemerals);
        Some(self.next_txn(session, Action::CloseSession { ephemerals }))
    }

    /// Returns the transaction that deletes an expired container or TTL node. It has no session.
    pub(crate) fn reaping_txn(&self, path: &Arc<str>) -> Txn {
        self.next_txn(SessionId(0), Action::Change(Change::Delete { path: path.as_ref().to_owned() }))
    }

    pub(crate) fn next_txn(&self, session: SessionId, action: Action) -> Txn {
        Txn { zxid: Zxid(self.zxid.0.wrapping_add(1)), wall_ms: self.wall_ms(), session, action }
    }

    fn decide_one(
        &self,
        session: SessionId,
        identities: &[Identity],
        op: OpCode,
        body: Bytes,
    ) -> Result<Action, ErrorCode> {
        let Ok(operation) = decode(op, body) else {
            // Before 3.9, servers assign the zxid before decoding, except for `reconfig`.
            let takes_zxid = self.options.version < Version::V3_9 && op != OpCode::Reconfig;
            return if takes_zxid { Ok(MALFORMED) } else { Err(ErrorCode::MarshallingError) };
        };
        // Checks permissions and versions against the tree, like `PrepRequestProcessor`.
        let prepared = WriteValidator::new(&self.tree, &self.options, session, identities).prepare(&operation);
        Ok(prepared.map_or_else(Action::Failure, Action::Change))
    }

    fn decide_multi(&self, session: SessionId, identities: &[Identity], body: Bytes) -> Result<Action, ErrorCode> {
        let request = Decoder::new(body).get::<MultiRequest>().map_err(|_| MalformedMulti::TakesZxid);
        let operations = match request.and_then(|request| multi::parse_operations(request, &self.options)) {
            Ok(operations) => operations,
            Err(MalformedMulti::TakesZxid) => return Ok(MALFORMED),
            Err(MalformedMulti::TakesNoZxid) => return Err(ErrorCode::MarshallingError),
        };
        let mut validator = WriteValidator::new(&self.tree, &self.options, session, identities);
        let mut changes = Vec::with_capacity(operations.len());
        for operation in &operations {
            match validator.prepare(operation) {
                Ok(change) => {
                    // Lets the later operations see this change, which is not in the tree yet.
                    validator.record_pending(&change);
                    changes.push(change);
                }
                Err(ErrorCode::MarshallingError) => return Ok(MALFORMED),
                Err(error) => return Ok(Action::FailedMulti { len: operations.len(), at: changes.len(), error }),
            }
        }
        Ok(Action::Multi(changes))
    }
}

fn decode(op: OpCode, body: Bytes) -> Result<Operation, DecodeError> {
    let mut body = Decoder::new(body);
    Ok(match op {
        OpCode::CreateTtl => {
            let CreateTtlRequest { path, data, acl, mode, ttl } = body.get()?;
            Operation::Create(Create { kind: CreateKind::Ttl, path, data, acl, mode, ttl })
        }
        OpCode::Delete => Operation::Delete(body.get()?),
        OpCode::SetData => Operation::SetData(body.get()?),
        OpCode::SetAcl => Operation::SetAcl(body.get()?),
        OpCode::Check => Operation::Check(body.get()?),
        OpCode::Reconfig => body.get::<ReconfigRequest>().map(|_| Operation::Reconfig)?,
        // The remaining writes are the creates without a TTL.
        _ => {
            let CreateRequest { path, data, acl, mode } = body.get()?;
            let kind = match op {
                OpCode::Create2 => CreateKind::WithStat,
                OpCode::CreateContainer => CreateKind::Container,
                _ => CreateKind::Plain,
            };
            Operation::Create(Create { kind, path, data, acl, mode, ttl: -1 })
        }
    })
}
