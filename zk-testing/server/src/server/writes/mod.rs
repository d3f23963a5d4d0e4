//! Writes, from the request to its effects.
//!
//! `decide` turns a request into a transaction, after the checks of `prepare`. `multi` does so for
//! several operations at once, and `reaper` finds expired containers and TTL nodes. This module
//! applies transactions to nodes, sessions and watches, and returns the body of the reply. The
//! server queues watch events while it applies a change, so they come before the reply.

mod decide;
pub(super) mod multi;
pub(super) mod prepare;
mod reaper;
pub(super) mod txn;

use zk_proto::{
    Zxid,
    code::{ErrorCode, EventType},
};

use super::{
    Server, WatchList,
    requests::answer::ReplyBody,
    tree::{Creation, node::Owner, parent},
};
use prepare::{Change, CreateKind};
use txn::{Action, Txn};

impl Server {
    /// Applies the next transaction. Returns the body of the reply, or its error code.
    pub(super) fn apply_txn(&mut self, txn: Txn) -> Result<ReplyBody<'static>, ErrorCode> {
        self.statistics.largest_transaction = self.statistics.largest_transaction.max(txn.logged_bytes());
        if let Some(history) = &mut self.history {
            history.push(&txn, self.now);
        }
        let Txn { zxid, wall_ms, session, action } = txn;
        self.zxid = zxid;
        match action {
            Action::CreateSession { timeout_ms } => {
                self.sessions.add(session, timeout_ms);
                Ok(ReplyBody::Empty)
            }
            Action::CloseSession { ephemerals } => {
                self.sessions.remove(session);
                for path in ephemerals {
                    // This cannot fail: the transaction lists only nodes that exist.
                    _ = self.delete(&path, zxid);
                }
                Ok(ReplyBody::Empty)
            }
            Action::Change(change) => self.apply(change, zxid, wall_ms),
            Action::Multi(changes) => {
                let results = changes.into_iter().map(|change| {
                    let op = multi::result_type(&change, self.options.version);
                    self.apply(change, zxid, wall_ms).map(|answer| (op, answer))
                });
                results.collect::<Result<_, _>>().map(ReplyBody::Multi)
            }
            Action::Failure(error) => Err(error),
            Action::FailedMulti { len, at, error } => Ok(multi::failure_results(len, at, error)),
        }
    }

    /// Applies a change that has passed all checks. It fails only if this server has a bug.
    fn apply(&mut self, change: Change, zxid: Zxid, wall_ms: i64) -> Result<ReplyBody<'static>, ErrorCode> {
        let answer = match change {
            Change::Create { kind, path, data, acl, owner, parent_sequence } => {
                let path: std::sync::Arc<str> = path.into();
                let acl = self.tree.intern_acl(acl);
                let creation = Creation { path: path.clone(), data, acl: acl.clone(), owner, parent_sequence };
                let created = self.tree.create(creation, zxid, wall_ms);
                let (stat, parent_acl) = created.ok_or(ErrorCode::DataInconsistency)?;
                if let Owner::Session(session) = owner
                    && let Some(session) = self.sessions.get_mut(session)
                {
                    session.add_ephemeral(&path);
                    let peak = &mut self.statistics.peak_ephemeral_bytes;
                    *peak = session.ephemeral_bytes.max(*peak);
                }
                self.fire(WatchList::Data, &path, EventType::NodeCreated, &acl, zxid);
                self.fire(WatchList::Children, parent_of(&path), EventType::NodeChildrenChanged, &parent_acl, zxid);
                // The reply to the original `create` opcode has no `Stat`.
                ReplyBody::Created(path, (kind != CreateKind::Plain).then_some(stat))
            }
            Change::Delete { path } => {
                self.delete(&path, zxid).ok_or(ErrorCode::DataInconsistency)?;
                ReplyBody::Empty
            }
            Change::SetData { path, data, version } => {
                let changed = self.tree.set_data(&path, data, version, zxid, wall_ms);
                let (stat, acl) = changed.ok_or(ErrorCode::DataInconsistency)?;
                self.fire(WatchList::Data, &path, EventType::NodeDataChanged, &acl, zxid);
                ReplyBody::Stat(stat)
            }
            Change::SetAcl { path, acl, version } => {
                let acl = self.tree.intern_acl(acl);
                ReplyBody::Stat(self.tree.set_acl(&path, acl, version).ok_or(ErrorCode::DataInconsistency)?)
            }
            Change::Check => ReplyBody::Empty,
        };
        Ok(answer)
    }

    /// Deletes a node and fires its watches. Returns `None` if the node does not exist.
    fn delete(&mut self, path: &str, zxid: Zxid) -> Option<()> {
        let deleted = self.tree.delete(path, zxid)?;
        if let Owner::Session(session) = deleted.owner
            && let Some(session) = self.sessions.get_mut(session)
        {
            session.remove_ephemeral(path);
        }
        self.fire_deleted(path, &deleted.acl, zxid);
        self.fire(WatchList::Children, parent_of(path), EventType::NodeChildrenChanged, &deleted.parent_acl, zxid);
        Some(())
    }
}

/// Returns the parent's path for a watch event. For `/a` that is `/`, whereas `tree::parent`
/// returns an empty string.
fn parent_of(path: &str) -> &str {
    parent(path).filter(|parent| !parent.is_empty()).unwrap_or("/")
}

#[cfg(test)]
mod tests {
    use zk_proto::{
        code::{CreateMode, OpCode},
        record::{CreateRequest, CreateResponse, CreateTtlRequest},
    };

    use super::*;
    use crate::server::{
        Options, Version,
        testing::{Harness, create, text},
    };

    #[test]
    fn an_invalid_write_takes_a_zxid_only_in_3_8() {
        // Creating the session takes zxid 1. ZooKeeper 3.8 assigns the next zxid before it decodes
        // a write, so even a malformed one uses it up. 3.9 decodes first.
        for (version, zxid) in [(Version::V3_8, 2), (Version::V3_9, 1)] {
            let mut harness = Harness::with(|options: &mut Options| options.version = version);
            let connection = harness.connect();

            let reply = harness.call_without_body(connection, OpCode::SetData);

            assert_eq!(reply.header.err, ErrorCode::MarshallingError, "{version:?}");
            assert_eq!(reply.header.zxid, Zxid(zxid), "{version:?}");
        }
    }

    #[test]
    fn the_sequence_counter_stays_at_its_maximum() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        harness.create(connection, "/s", CreateMode::Persistent);
        assert!(harness.server.set_sequence("/s", i32::MAX - 1));

        for expected in ["/s/x2147483646", "/s/x2147483647"] {
            let reply = harness.call(connection, OpCode::Create, &create("/s/x", CreateMode::PersistentSequential));
            assert_eq!(reply.decode::<CreateResponse>().path, text(expected));
        }
        // The counter does not wrap, so each further create gets the last name again.
        for _ in 0..2 {
            let error = harness.create(connection, "/s/x", CreateMode::PersistentSequential);
            assert_eq!(error, ErrorCode::NodeExists);
        }
    }

    #[test]
    fn a_malformed_ttl_is_refused_without_a_crash() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        // `CreateTtl` accepts only the two TTL modes, with a TTL from 1 to 2^40 - 1 ms.
        for (mode, ttl) in [
            (CreateMode::Persistent, -1),
            (CreateMode::Ephemeral, i64::MIN),
            (CreateMode::Container, -5),
            (CreateMode::PersistentWithTtl, 0),
            (CreateMode::PersistentSequentialWithTtl, -1),
            (CreateMode::PersistentWithTtl, 1 << 40),
            (CreateMode::Unknown(9), 5),
        ] {
            let CreateRequest { path, data, acl, .. } = create("/a", CreateMode::Persistent);
            let request = CreateTtlRequest { path, data, acl, mode, ttl };

            let reply = harness.call(connection, OpCode::CreateTtl, &request);

            assert_eq!(reply.header.err, ErrorCode::BadArguments, "mode {mode}, ttl {ttl}");
        }
    }
}
