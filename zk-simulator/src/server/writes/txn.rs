//! The transactions of the in-memory server: what they do, and how large a real server would log
//! them. Applying one always succeeds after all earlier ones were applied.

use std::sync::Arc;

use bytes::Bytes;
use zk_proto::{SessionId, Zxid, code::ErrorCode, record::Acl};

use super::prepare::Change;
use crate::server::tree::node::Owner;

/// A transaction.
#[derive(Clone, Debug)]
pub(crate) struct Txn {
    /// Its zxid.
    pub(crate) zxid: Zxid,
    /// The wall clock of the server that decided it, which becomes `ctime` and `mtime`.
    pub(crate) wall_ms: i64,
    /// The session that requested it, or that it creates or ends. Zero for the server's own
    /// transactions.
    pub(crate) session: SessionId,
    pub(crate) action: Action,
}

/// The action of a transaction.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Begin {
        timeout_ms: i32,
    },
    /// Ends the session, and deletes its nodes in this order.
    End {
        ephemerals: Vec<Arc<str>>,
    },
    Change(Change),
    Multi(Vec<Change>),
    /// A write that was refused.
    Failure(ErrorCode),
    /// A multi of `len` operations of which one was refused.
    FailedMulti {
        len: usize,
        at: usize,
        error: ErrorCode,
    },
}

/// An effect of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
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
        /// The header of a transaction, and the digest of the tree behind it.
        const FRAME_BYTES: usize = 32 + 12;
        /// The type and the length of an operation in a multi.
        const OPERATION_BYTES: usize = 8;
        let body = match &self.action {
            Action::Begin { .. } | Action::Failure(_) => 0,
            Action::End { ephemerals } => ephemerals.iter().map(|path| 4 + path.len()).sum(),
            Action::Change(change) => return FRAME_BYTES + logged_bytes(change),
            Action::Multi(changes) => changes.iter().map(|change| OPERATION_BYTES + logged_bytes(change)).sum(),
            Action::FailedMulti { len, .. } => len * (OPERATION_BYTES + 4),
        };
        // Each of these begins with a number: a timeout, an error or a count.
        FRAME_BYTES + 4 + body
    }

    /// Returns its effects on sessions and nodes, in order. A refused write has none.
    pub(crate) fn effects(&self) -> Vec<Effect> {
        match &self.action {
            Action::Begin { timeout_ms } => vec![Effect::Began { timeout_ms: *timeout_ms }],
            Action::End { ephemerals } => {
                let deleted = ephemerals.iter().map(|path| Effect::Deleted { path: path.clone() });
                std::iter::once(Effect::Ended).chain(deleted).collect()
            }
            Action::Change(change) => effect(change).into_iter().collect(),
            Action::Multi(changes) => changes.iter().filter_map(effect).collect(),
            Action::Failure(_) | Action::FailedMulti { .. } => Vec::new(),
        }
    }
}

/// Returns the size of a change's record. The path of a check is not known here. Lengths, versions
/// and permissions take 4 bytes each. A create ends with 5 bytes: the ephemeral flag and the
/// parent's `cversion`.
fn logged_bytes(change: &Change) -> usize {
    let data_bytes = |data: &Option<Bytes>| 4 + data.as_ref().map_or(0, Bytes::len);
    let text_bytes = |text: Option<&str>| 4 + text.map_or(0, str::len);
    let entry_bytes = |entry: &Acl| 4 + text_bytes(entry.id.scheme.as_deref()) + text_bytes(entry.id.id.as_deref());
    let acl_bytes = |acl: &[Acl]| 4 + acl.iter().map(entry_bytes).sum::<usize>();
    match change {
        Change::Create { path, data, acl, .. } => 4 + path.len() + data_bytes(data) + acl_bytes(acl) + 5,
        Change::Delete { path } => 4 + path.len(),
        Change::SetData { path, data, .. } => 4 + path.len() + data_bytes(data) + 4,
        Change::SetAcl { path, acl, .. } => 4 + path.len() + acl_bytes(acl) + 4,
        Change::Check => 8,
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
