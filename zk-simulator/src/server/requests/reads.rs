//! Read requests, which change nothing but watches.
//!
//! A malformed path is treated as the path of a missing node. A read leaves a watch only if it
//! succeeds, except for `exists`, which also leaves one on a missing node.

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

use super::{answer::Answer, decode};
use crate::server::{
    connections::identities::Identity,
    java,
    options::{Options, Version},
    sessions::Session,
    shuffle::Shuffle,
    tree::{
        Tree,
        acls::{allows, masked},
        node::Node,
    },
    watches::List,
    writes::multi::is_sub_operation,
};

/// The state that reads use.
pub(crate) struct Reader<'a, 'b> {
    pub(crate) tree: &'a Tree,
    pub(crate) options: &'b Options,
    pub(crate) session: Option<&'b Session>,
    pub(crate) identities: &'b [Identity],
    /// Orders the lists in replies, for which real servers promise no order.
    pub(crate) shuffle: &'b mut Shuffle,
}

/// The outcome of a read.
pub(crate) struct Read<'a> {
    pub(crate) err: ErrorCode,
    pub(crate) answer: Answer<'a>,
    /// The watch to set, whether the read succeeded or not.
    pub(crate) watch: Option<(List, String)>,
}

impl<'a> From<Result<Answer<'a>, ErrorCode>> for Read<'a> {
    fn from(result: Result<Answer<'a>, ErrorCode>) -> Self {
        match result {
            Ok(answer) => Self { err: ErrorCode::Ok, answer, watch: None },
            Err(err) => Self { err, answer: Answer::Nothing, watch: None },
        }
    }
}

impl<'a> Reader<'a, '_> {
    /// Carries out a read, or returns `None` if the operation is not a read.
    pub(crate) fn read(&mut self, op: OpCode, body: Bytes) -> Option<Read<'a>> {
        let read = match op {
            OpCode::GetData | OpCode::Exists | OpCode::GetChildren | OpCode::GetChildren2 => {
                self.read_with_watch_flag(op, body)
            }
            OpCode::GetAcl => decode(body).and_then(|request: GetAclRequest| self.acl(&request)).into(),
            OpCode::GetAllChildrenNumber => {
                decode(body).and_then(|request: GetAllChildrenNumberRequest| self.descendants(&request)).into()
            }
            OpCode::GetEphemerals => decode(body).map(|request: GetEphemeralsRequest| self.ephemerals(&request)).into(),
            OpCode::Sync => decode(body).map(|request: SyncRequest| Answer::Echo(request.path)).into(),
            OpCode::WhoAmI => Ok(Answer::Identities(self.identities.iter().map(Identity::info).collect())).into(),
            OpCode::MultiRead => self.multi(body),
            _ => return None,
        };
        Some(read)
    }

    /// Carries out a read that can set a watch. All four have the same fields, a path and a watch
    /// flag, so each is decoded as a `GetDataRequest`.
    fn read_with_watch_flag(&mut self, op: OpCode, body: Bytes) -> Read<'a> {
        let request = match decode(body) {
            Ok(request) => request,
            Err(error) => return Err(error).into(),
        };
        let GetDataRequest { path: Some(path), watch } = request else {
            return Err(ErrorCode::MarshallingError).into();
        };
        let path = java::read(&path);
        let (list, result) = match op {
            OpCode::Exists => (List::Data, self.exists(&path)),
            OpCode::GetData => (List::Data, self.data(&path)),
            _ => (List::Children, self.children(&path, op == OpCode::GetChildren2)),
        };
        let may_set_watch = match result {
            Ok(_) => true,
            Err(error) => op == OpCode::Exists && error == ErrorCode::NoNode,
        };
        let mut read = Read::from(result);
        read.watch = (watch && may_set_watch).then(|| (list, path.into_owned()));
        read
    }

    /// Returns a node if the client has at least one of the `wanted` permissions on it.
    fn node(&self, path: &str, wanted: Perms) -> Result<&'a Node, ErrorCode> {
        let node = self.tree.get(path).ok_or(ErrorCode::NoNode)?;
        if allows(&node.acl, wanted, self.identities) { Ok(node) } else { Err(ErrorCode::NoAuth) }
    }

    fn exists(&self, path: &str) -> Result<Answer<'a>, ErrorCode> {
        if path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        // Of these versions, only 3.9 checks the ACL for `exists`. `Keeper` is ClickHouse Keeper.
        let node = match self.options.version {
            Version::Keeper | Version::V3_4 | Version::V3_5 | Version::V3_8 | Version::Keeper26 => {
                self.tree.get(path).ok_or(ErrorCode::NoNode)?
            }
            Version::V3_9 => self.node(path, Perms::READ)?,
        };
        Ok(Answer::Stat(node.stat()))
    }

    fn data(&self, path: &str) -> Result<Answer<'a>, ErrorCode> {
        self.node(path, Perms::READ).map(if self.options.version.is_keeper() {
            Answer::NeverNullData
        } else {
            Answer::Data
        })
    }

    fn children(&mut self, path: &str, with_stat: bool) -> Result<Answer<'a>, ErrorCode> {
        let node = self.node(path, Perms::READ)?;
        // Children are stored by full path, so cut off the parent's path and the slash.
        let prefix = path.trim_end_matches('/').len() + 1;
        let mut names: Vec<_> = node.children.paths().map(|child| &child[prefix..]).collect();
        self.shuffle.apply(&mut names);
        Ok(Answer::Children(names, with_stat.then(|| node.stat())))
    }

    fn acl(&self, request: &GetAclRequest) -> Result<Answer<'a>, ErrorCode> {
        let node = self.node(&required_path(request.path.as_ref())?, Perms::READ | Perms::ADMIN)?;
        // ZooKeeper hides the password hashes of `digest` entries from clients without `ADMIN`.
        let shows_hashes = self.options.version.is_keeper() || allows(&node.acl, Perms::ADMIN, self.identities);
        let list = if shows_hashes { node.acl.to_vec() } else { node.acl.iter().map(masked).collect() };
        Ok(Answer::Acl(list, node.stat()))
    }

    fn descendants(&self, request: &GetAllChildrenNumberRequest) -> Result<Answer<'a>, ErrorCode> {
        let path = required_path(request.path.as_ref())?;
        self.node(&path, Perms::READ)?;
        Ok(Answer::Count(i32::try_from(self.tree.descendants(&path)).unwrap_or(i32::MAX)))
    }

    fn ephemerals(&mut self, request: &GetEphemeralsRequest) -> Answer<'a> {
        let prefix = request.prefix_path.as_ref().map(java::read).unwrap_or_default();
        // Java's `trim` removes spaces and control characters: everything up to U+0020.
        let matches_every_path = matches!(prefix.trim_matches(|character| character <= ' '), "" | "/");
        let own = self.session.into_iter().flat_map(|session| &session.ephemerals);
        let mut paths: Vec<_> = own.filter(|path| matches_every_path || path.starts_with(&*prefix)).cloned().collect();
        self.shuffle.apply(&mut paths);
        Answer::Paths(paths)
    }

    /// Carries out a `multiRead`, in which each read succeeds or fails on its own. A null path
    /// stops it with an error, but the answer still has the earlier results.
    fn multi(&mut self, body: Bytes) -> Read<'a> {
        let request: MultiRequest = match decode(body) {
            Ok(request) => request,
            Err(error) => return Err(error).into(),
        };
        // A request of only writes passes here, and fails at its first entry in the loop.
        if !is_well_formed(&request) {
            return Err(ErrorCode::MarshallingError).into();
        }
        let mut results = Vec::new();
        let mut err = ErrorCode::Ok;
        let mut estimated_len = 0;
        for entry in &request.entries {
            let (path, op) = match &entry.body {
                MultiOp::GetData(GetDataRequest { path: Some(path), .. }) => (path, OpCode::GetData),
                MultiOp::GetChildren(GetChildrenRequest { path: Some(path), .. }) => (path, OpCode::GetChildren),
                _ => {
                    err = ErrorCode::MarshallingError;
                    break;
                }
            };
            let (result_op, answer) = self.multi_entry(op, &java::read(path));
            estimated_len += answer.estimated_len();
            results.push((result_op, answer));
            if estimated_len > self.options.output_limit_bytes {
                // A short request may ask for gigabytes, which no client could receive. On this
                // error, the caller drops the connection.
                err = ErrorCode::SystemError;
                break;
            }
        }
        Read { err, answer: Answer::Multi(results), watch: None }
    }

    /// Carries out one read of a `multiRead`. Returns the opcode and the body of its result.
    fn multi_entry(&mut self, op: OpCode, path: &str) -> (OpCode, Answer<'a>) {
        let with_stat = false;
        let result = if op == OpCode::GetData { self.data(path) } else { self.children(path, with_stat) };
        match result {
            Ok(answer) => (op, answer),
            Err(error) if self.options.version.is_keeper() => (op, Answer::BareError(error)),
            Err(error) => (OpCode::Error, Answer::Error(error)),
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
    path.map(java::read).ok_or(ErrorCode::MarshallingError)
}
