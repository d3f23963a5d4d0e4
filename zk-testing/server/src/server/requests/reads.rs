//! Read requests, which change nothing but watches.
//!
//! A malformed path is treated as the path of a missing node, except that `exists` refuses a NUL
//! character. A read leaves a watch only if it succeeds, but `exists` also leaves one on a missing
//! node.

use std::borrow::Cow;

use bytes::Bytes;
use zk_proto::{
    acl::Perms,
    code::{ErrorCode, OpCode},
    record::{
        GetAclRequest, GetAllChildrenNumberRequest, GetChildrenRequest, GetDataRequest, GetEphemeralsRequest, MultiOp,
        MultiRequest, SyncRequest,
    },
    wire::Text,
};

use super::{answer::ReplyBody, decode};
use crate::server::{
    WatchList,
    connections::identities::Identity,
    java,
    options::{Options, Version},
    sessions::Session,
    shuffle::Shuffle,
    tree::{
        Tree,
        acls::{allows, without_digest_hash},
        node::Node,
    },
    writes::multi::is_sub_operation,
};

/// The default of `zookeeper.multiRead.maxOps`.
const MAX_MULTI_READ_OPS: usize = 1_000;

/// The default of `zookeeper.multiRead.maxResponseBytes`.
const MAX_MULTI_READ_BYTES: usize = 64 << 20;

/// Carries out reads for one connection. Replies borrow only from the tree (`'a`).
pub(crate) struct Reader<'a, 'b> {
    pub(crate) tree: &'a Tree,
    pub(crate) options: &'b Options,
    /// The client's session, if the server has it. Only `getEphemerals` needs it.
    pub(crate) session: Option<&'b Session>,
    pub(crate) identities: &'b [Identity],
    /// Shuffles the lists in replies, for which real servers promise no order.
    pub(crate) shuffle: &'b mut Shuffle,
}

pub(crate) struct ReadOutcome<'a> {
    pub(crate) err: ErrorCode,
    pub(crate) answer: ReplyBody<'a>,
    /// The kind and path of the watch to set. `exists` can set one despite a `NoNode` error.
    pub(crate) watch: Option<(WatchList, String)>,
}

impl<'a> From<Result<ReplyBody<'a>, ErrorCode>> for ReadOutcome<'a> {
    fn from(result: Result<ReplyBody<'a>, ErrorCode>) -> Self {
        match result {
            Ok(answer) => Self { err: ErrorCode::Ok, answer, watch: None },
            Err(err) => Self { err, answer: ReplyBody::Empty, watch: None },
        }
    }
}

impl<'a> Reader<'a, '_> {
    /// Carries out a read, or returns `None` if the operation is not a read.
    pub(crate) fn read(&mut self, op: OpCode, body: Bytes) -> Option<ReadOutcome<'a>> {
        let read = match op {
            OpCode::GetData | OpCode::Exists | OpCode::GetChildren | OpCode::GetChildren2 => {
                self.read_with_watch_flag(op, body)
            }
            OpCode::GetAcl => decode(body).and_then(|request: GetAclRequest| self.get_acl(&request)).into(),
            OpCode::GetAllChildrenNumber => {
                decode(body).and_then(|request: GetAllChildrenNumberRequest| self.descendants(&request)).into()
            }
            OpCode::GetEphemerals => {
                decode(body).map(|request: GetEphemeralsRequest| self.get_ephemerals(&request)).into()
            }
            OpCode::Sync => decode(body).map(|request: SyncRequest| ReplyBody::Echo(request.path)).into(),
            OpCode::WhoAmI => Ok(ReplyBody::Identities(self.identities.iter().map(Identity::info).collect())).into(),
            OpCode::MultiRead => self.multi_read(body),
            _ => return None,
        };
        Some(read)
    }

    /// Carries out a read that can set a watch. All four have the same fields, a path and a watch
    /// flag, so each is decoded as a `GetDataRequest`.
    fn read_with_watch_flag(&mut self, op: OpCode, body: Bytes) -> ReadOutcome<'a> {
        let request = match decode(body) {
            Ok(request) => request,
            Err(error) => return Err(error).into(),
        };
        let GetDataRequest { path: Some(path), watch } = request else {
            return Err(ErrorCode::MarshallingError).into();
        };
        let path = java::decode_string(&path);
        let (list, result) = match op {
            OpCode::Exists => (WatchList::Data, self.exists(&path)),
            OpCode::GetData => (WatchList::Data, self.get_data(&path)),
            _ => (WatchList::Children, self.get_children(&path, op == OpCode::GetChildren2)),
        };
        let may_set_watch = match result {
            Ok(_) => true,
            Err(error) => op == OpCode::Exists && error == ErrorCode::NoNode,
        };
        let mut read = ReadOutcome::from(result);
        read.watch = (watch && may_set_watch).then(|| (list, path.into_owned()));
        read
    }

    /// Returns a node if the client has at least one of the `wanted` permissions on it.
    fn permitted_node(&self, path: &str, wanted: Perms) -> Result<&'a Node, ErrorCode> {
        let node = self.tree.get(path).ok_or(ErrorCode::NoNode)?;
        if allows(&node.acl, wanted, self.identities) { Ok(node) } else { Err(ErrorCode::NoAuth) }
    }

    fn exists(&self, path: &str) -> Result<ReplyBody<'a>, ErrorCode> {
        if path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        // ZooKeeper checks the ACL for `exists` since 3.9.
        let node = match self.options.version {
            Version::Keeper | Version::V3_4 | Version::V3_5 | Version::V3_8 | Version::Keeper26 => {
                self.tree.get(path).ok_or(ErrorCode::NoNode)?
            }
            Version::V3_9 | Version::V3_10 => self.permitted_node(path, Perms::READ)?,
        };
        Ok(ReplyBody::Stat(node.stat()))
    }

    fn get_data(&self, path: &str) -> Result<ReplyBody<'a>, ErrorCode> {
        let node = self.permitted_node(path, Perms::READ)?;
        // ClickHouse Keeper returns empty data where ZooKeeper returns null.
        Ok(if self.options.version.is_keeper() { ReplyBody::NeverNullData(node) } else { ReplyBody::Data(node) })
    }

    fn get_children(&mut self, path: &str, with_stat: bool) -> Result<ReplyBody<'a>, ErrorCode> {
        let node = self.permitted_node(path, Perms::READ)?;
        // Children are stored by full path, so cut off the parent's path and the slash.
        let prefix = path.trim_end_matches('/').len() + 1;
        let mut names: Vec<_> = node.children.paths().map(|child| &child[prefix..]).collect();
        self.shuffle.apply(&mut names);
        Ok(ReplyBody::Children(names, with_stat.then(|| node.stat())))
    }

    fn get_acl(&self, request: &GetAclRequest) -> Result<ReplyBody<'a>, ErrorCode> {
        let node = self.permitted_node(&required_path(request.path.as_ref())?, Perms::READ | Perms::ADMIN)?;
        // ZooKeeper hides the password hashes of `digest` entries from clients without `ADMIN`.
        let shows_hashes = self.options.version.is_keeper() || allows(&node.acl, Perms::ADMIN, self.identities);
        let list = if shows_hashes { node.acl.to_vec() } else { node.acl.iter().map(without_digest_hash).collect() };
        Ok(ReplyBody::Acl(list, node.stat()))
    }

    fn descendants(&self, request: &GetAllChildrenNumberRequest) -> Result<ReplyBody<'a>, ErrorCode> {
        let path = required_path(request.path.as_ref())?;
        self.permitted_node(&path, Perms::READ)?;
        Ok(ReplyBody::Count(i32::try_from(self.tree.descendants(&path)).unwrap_or(i32::MAX)))
    }

    fn get_ephemerals(&mut self, request: &GetEphemeralsRequest) -> ReplyBody<'a> {
        let prefix = request.prefix_path.as_ref().map(java::decode_string).unwrap_or_default();
        // Java's `trim` removes spaces and control characters: everything up to U+0020.
        let matches_every_path = matches!(prefix.trim_matches(|character| character <= ' '), "" | "/");
        let own = self.session.into_iter().flat_map(|session| &session.ephemerals);
        let mut paths: Vec<_> = own.filter(|path| matches_every_path || path.starts_with(&*prefix)).cloned().collect();
        self.shuffle.apply(&mut paths);
        ReplyBody::Paths(paths)
    }

    /// Carries out a `multiRead`, in which each read succeeds or fails on its own. A null path or
    /// the size limit of 3.10 stops it with an error, but the answer still has the earlier results.
    fn multi_read(&mut self, body: Bytes) -> ReadOutcome<'a> {
        let request: MultiRequest = match decode(body) {
            Ok(request) => request,
            Err(error) => return Err(error).into(),
        };
        if !is_well_formed(&request) {
            return Err(ErrorCode::MarshallingError).into();
        }
        let has_limits = self.options.version == Version::V3_10;
        if has_limits && request.entries.len() > MAX_MULTI_READ_OPS {
            return Err(ErrorCode::BadArguments).into();
        }
        let mut results = Vec::new();
        let mut err = ErrorCode::Ok;
        let mut payload_len = 0;
        let mut estimated_len = 0;
        for entry in &request.entries {
            let (path, op) = match &entry.body {
                MultiOp::GetData(GetDataRequest { path: Some(path), .. }) => (path, OpCode::GetData),
                MultiOp::GetChildren(GetChildrenRequest { path: Some(path), .. }) => (path, OpCode::GetChildren),
                // A null path, or a write: `is_well_formed` accepts a request of only writes.
                _ => {
                    err = ErrorCode::MarshallingError;
                    break;
                }
            };
            let (result_op, answer) = self.multi_read_entry(op, &java::decode_string(path));
            payload_len += answer.payload_len();
            if has_limits && payload_len > MAX_MULTI_READ_BYTES {
                err = ErrorCode::BadArguments;
                break;
            }
            estimated_len += answer.estimated_len();
            results.push((result_op, answer));
            if estimated_len > self.options.output_limit_bytes {
                // A short request may ask for gigabytes, which no client could receive. On this
                // error, the caller drops the connection.
                err = ErrorCode::SystemError;
                break;
            }
        }
        ReadOutcome { err, answer: ReplyBody::Multi(results), watch: None }
    }

    /// Carries out one read of a `multiRead`. Returns the opcode and the body of its result.
    fn multi_read_entry(&mut self, op: OpCode, path: &str) -> (OpCode, ReplyBody<'a>) {
        let result = if op == OpCode::GetData { self.get_data(path) } else { self.get_children(path, false) };
        match result {
            Ok(answer) => (op, answer),
            Err(error) if self.options.version.is_keeper() => (op, ReplyBody::BareError(error)),
            Err(error) => (OpCode::Error, ReplyBody::Error(error)),
        }
    }
}

/// Returns whether all operations of a multi are known, and either all reads or all writes.
fn is_well_formed(request: &MultiRequest) -> bool {
    let ops = || request.entries.iter().map(|entry| &entry.body);
    let is_read = |op: &MultiOp| matches!(op, MultiOp::GetData(_) | MultiOp::GetChildren(_));
    let mixes_reads_and_writes = ops().any(is_read) && !ops().all(is_read);
    ops().all(is_sub_operation) && !mixes_reads_and_writes
}

fn required_path(path: Option<&Text>) -> Result<Cow<'_, str>, ErrorCode> {
    path.map(java::decode_string).ok_or(ErrorCode::MarshallingError)
}
