//! The in-memory server's transactions, their effects, and their size in a real server's log.
//!
//! A transaction is already validated, so it can always be applied in zxid order.

use std::sync::Arc;

use bytes::Bytes;
use zk_proto::{SessionId, Zxid, code::ErrorCode, record::Acl};

use super::prepare::Change;
use crate::server::tree::node::Owner;

/// The size of an encoded `int`: a length, a version, an error code or a set of permissions.
const INT_BYTES: usize = 4;

#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct Txn {
    pub zxid: Zxid,
    /// The wall-clock time of the server that created it, which becomes `ctime` and `mtime`.
    pub wall_ms: i64,
    /// The session that requested it, or that it creates or ends. Zero for the server's own
    /// transactions.
    pub session: SessionId,
    pub(crate) action: Action,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    CreateSession {
        timeout_ms: i32,
    },
    /// Ends the session, and deletes its nodes in this order.
    CloseSession {
        ephemerals: Vec<Arc<str>>,
    },
    Change(Change),
    Multi(Vec<Change>),
    /// A write that was refused.
    Failure(ErrorCode),
    /// A multi of `len` operations, of which the one at index `at` was refused.
    FailedMulti {
        len: usize,
        at: usize,
        error: ErrorCode,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Effect {
    /// It created its session.
    Began { timeout_ms: i32 },
    /// It ended its session, by request or expiry. The effects after this one name the deleted
    /// nodes that the session owned.
    Ended,
    /// It created a node, with an owner if the node is ephemeral.
    Created { path: Arc<str>, data: Option<Bytes>, owner: Option<SessionId> },
    /// It deleted a node.
    Deleted { path: Arc<str> },
    /// It set a node's data.
    DataSet { path: Arc<str>, data: Option<Bytes>, version: i32 },
    /// It set a node's access control list.
    AclSet { path: Arc<str>, version: i32 },
}

impl Txn {
    /// Returns its size in the log of a real server.
    pub(crate) fn logged_bytes(&self) -> usize {
        /// The header of a transaction (32 bytes), and the tree digest after its record (12).
        const FRAME_BYTES: usize = 32 + 12;
        /// The type and the length of an operation in a multi.
        const OPERATION_BYTES: usize = 8;
        let body = match &self.action {
            // Only a timeout, or an error code.
            Action::CreateSession { .. } | Action::Failure(_) => INT_BYTES,
            Action::Change(change) => change_bytes(change),
            // The rest are lists, which begin with their length.
            Action::CloseSession { ephemerals } => {
                INT_BYTES + ephemerals.iter().map(|path| INT_BYTES + path.len()).sum::<usize>()
            }
            Action::Multi(changes) => {
                INT_BYTES + changes.iter().map(|change| OPERATION_BYTES + change_bytes(change)).sum::<usize>()
            }
            // Each operation is logged as an error code.
            Action::FailedMulti { len, .. } => INT_BYTES + len * (OPERATION_BYTES + INT_BYTES),
        };
        FRAME_BYTES + body
    }

    /// Returns its effects on sessions and nodes, in order. A refused write has none.
    #[doc(hidden)]
    pub fn effects(&self) -> Vec<Effect> {
        match &self.action {
            Action::CreateSession { timeout_ms } => vec![Effect::Began { timeout_ms: *timeout_ms }],
            Action::CloseSession { ephemerals } => {
                let deleted = ephemerals.iter().map(|path| Effect::Deleted { path: path.clone() });
                std::iter::once(Effect::Ended).chain(deleted).collect()
            }
            Action::Change(change) => effect(change).into_iter().collect(),
            Action::Multi(changes) => changes.iter().filter_map(effect).collect(),
            Action::Failure(_) | Action::FailedMulti { .. } => Vec::new(),
        }
    }
}

/// Returns the size of a change's record in the log.
fn change_bytes(change: &Change) -> usize {
    /// The ephemeral flag and the parent's `cversion`.
    const CREATE_TRAILER_BYTES: usize = 1 + INT_BYTES;
    let data_bytes = |data: &Option<Bytes>| INT_BYTES + data.as_ref().map_or(0, Bytes::len);
    let text_bytes = |text: Option<&str>| INT_BYTES + text.map_or(0, str::len);
    let entry_bytes =
        |entry: &Acl| INT_BYTES + text_bytes(entry.id.scheme.as_deref()) + text_bytes(entry.id.id.as_deref());
    let acl_bytes = |acl: &[Acl]| INT_BYTES + acl.iter().map(entry_bytes).sum::<usize>();
    match change {
        Change::Create { path, data, acl, .. } => {
            INT_BYTES + path.len() + data_bytes(data) + acl_bytes(acl) + CREATE_TRAILER_BYTES
        }
        Change::Delete { path } => INT_BYTES + path.len(),
        // In these two, the last `int` is the new version.
        Change::SetData { path, data, .. } => INT_BYTES + path.len() + data_bytes(data) + INT_BYTES,
        Change::SetAcl { path, acl, .. } => INT_BYTES + path.len() + acl_bytes(acl) + INT_BYTES,
        // A path length and a version. `Change::Check` does not keep the path, so it is left out.
        Change::Check => 2 * INT_BYTES,
    }
}

fn effect(change: &Change) -> Option<Effect> {
    match change {
        Change::Create { path, data, owner, .. } => {
            let owner = match owner {
                Owner::Session(session) => Some(*session),
                Owner::None | Owner::Container | Owner::Ttl(_) => None,
            };
            Some(Effect::Created { path: path.as_str().into(), data: data.clone(), owner })
        }
        Change::Delete { path } => Some(Effect::Deleted { path: path.as_str().into() }),
        Change::SetData { path, data, version } => {
            Some(Effect::DataSet { path: path.as_str().into(), data: data.clone(), version: *version })
        }
        Change::SetAcl { path, version, .. } => Some(Effect::AclSet { path: path.as_str().into(), version: *version }),
        Change::Check => None,
    }
}
