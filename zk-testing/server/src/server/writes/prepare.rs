//! Validates writes, with the checks in the same order as a real server's `PrepRequestProcessor`.
//!
//! Validation does not modify the tree. In a multi, each operation sees the pending changes of the
//! earlier ones, except in quota checks. The changes are applied only if all operations pass.

use std::{borrow::Cow, collections::BTreeMap};

use bytes::Bytes;
use zk_proto::{
    SessionId,
    acl::Perms,
    code::{CreateMode, ErrorCode},
    path,
    record::{Acl, CheckVersionRequest, DeleteRequest, SetAclRequest, SetDataRequest},
    wire::Text,
};

use crate::server::{
    connections::identities::Identity,
    java,
    options::{Options, Version},
    tree::{
        Tree, acls, is_in_keepers_subtree, is_system_node,
        node::{AclList, MAX_TTL_MS, Owner},
        parent,
    },
};

pub(crate) enum Operation {
    Create(Create),
    Delete(DeleteRequest),
    SetData(SetDataRequest),
    SetAcl(SetAclRequest),
    Check(CheckVersionRequest),
    Reconfig,
    /// A create in a multi whose mode needs a TTL, but whose record has none. 3.8 refuses it only
    /// after the earlier operations have passed their checks.
    CreateWithMissingTtl(Option<Text>),
}

impl Operation {
    pub(crate) fn has_null_path(&self) -> bool {
        let path = match self {
            Self::Create(create) => &create.path,
            Self::Delete(request) => &request.path,
            Self::SetData(request) => &request.path,
            Self::SetAcl(request) => &request.path,
            Self::Check(request) => &request.path,
            Self::CreateWithMissingTtl(path) => path,
            Self::Reconfig => return false,
        };
        path.is_none()
    }
}

/// A `create`, `create2`, `createContainer` or `createTTL` request.
pub(crate) struct Create {
    pub(crate) kind: CreateKind,
    pub(crate) path: Option<Text>,
    pub(crate) data: Option<Bytes>,
    pub(crate) acl: Option<Vec<Acl>>,
    pub(crate) mode: CreateMode,
    /// In milliseconds, or −1 if the operation has no TTL.
    pub(crate) ttl: i64,
}

/// The kind of create, which decides how the mode is read and what the reply contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CreateKind {
    Plain,
    WithStat,
    Container,
    Ttl,
}

/// A change that is certain to succeed. `version` and `parent_sequence` (the parent's counter for
/// sequential names) are the values after the change.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Create { kind: CreateKind, path: String, data: Option<Bytes>, acl: AclList, owner: Owner, parent_sequence: i64 },
    Delete { path: String },
    SetData { path: String, data: Option<Bytes>, version: i32 },
    SetAcl { path: String, acl: AclList, version: i32 },
    Check,
}

/// The parts of a node that validation needs.
#[derive(Clone)]
struct NodeState {
    version: i32,
    sequence_counter: i64,
    aversion: i32,
    owner: Owner,
    children: usize,
    data_len: usize,
    acl: AclList,
}

/// Checks one write, or the operations of one multi, on behalf of a session.
pub(crate) struct WriteValidator<'a> {
    tree: &'a Tree,
    options: &'a Options,
    session: SessionId,
    identities: &'a [Identity],
    /// The nodes as earlier operations of the multi leave them. `None` marks a deleted node.
    pending: BTreeMap<String, Option<NodeState>>,
}

impl<'a> WriteValidator<'a> {
    pub(crate) fn new(tree: &'a Tree, options: &'a Options, session: SessionId, identities: &'a [Identity]) -> Self {
        Self { tree, options, session, identities, pending: BTreeMap::new() }
    }

    /// Returns the change that an operation makes.
    ///
    /// # Errors
    ///
    /// The error of the first check that fails.
    pub(crate) fn prepare(&mut self, operation: &Operation) -> Result<Change, ErrorCode> {
        match operation {
            Operation::Create(create) => self.create(create),
            Operation::Delete(request) => self.delete(request),
            Operation::SetData(request) => self.set_data(request),
            Operation::SetAcl(request) => self.set_acl(request),
            Operation::Check(request) => self.check(request),
            Operation::CreateWithMissingTtl(_) => Err(ErrorCode::MarshallingError),
            // A single server always refuses `reconfig`. The option only selects the error.
            Operation::Reconfig if self.options.reconfig_enabled => Err(ErrorCode::Unimplemented),
            Operation::Reconfig => Err(ErrorCode::ReconfigDisabled),
        }
    }

    /// Makes a prepared change visible to the later operations of the same multi.
    pub(crate) fn record_pending(&mut self, change: &Change) {
        match change {
            Change::Create { path, data, acl, owner, parent_sequence, .. } => {
                self.update_pending_parent(path, |parent| {
                    parent.children += 1;
                    parent.sequence_counter = *parent_sequence;
                });
                let node = NodeState {
                    version: 0,
                    sequence_counter: 0,
                    aversion: 0,
                    owner: *owner,
                    children: 0,
                    data_len: data.as_ref().map_or(0, Bytes::len),
                    acl: acl.clone(),
                };
                self.pending.insert(path.clone(), Some(node));
            }
            Change::Delete { path } => {
                self.update_pending_parent(path, |parent| parent.children = parent.children.saturating_sub(1));
                self.pending.insert(path.clone(), None);
            }
            Change::SetData { path, data, version } => {
                self.update_pending(path, |node| {
                    node.version = *version;
                    node.data_len = data.as_ref().map_or(0, Bytes::len);
                });
            }
            Change::SetAcl { path, acl, version } => {
                self.update_pending(path, |node| {
                    node.aversion = *version;
                    node.acl = acl.clone();
                });
            }
            Change::Check => {}
        }
    }

    fn update_pending_parent(&mut self, path: &str, change: impl FnOnce(&mut NodeState)) {
        let parent = parent(path).unwrap_or_default();
        self.update_pending(if parent.is_empty() { "/" } else { parent }, change);
    }

    fn update_pending(&mut self, path: &str, change: impl FnOnce(&mut NodeState)) {
        if let Ok(mut node) = self.lookup(path) {
            change(&mut node);
            self.pending.insert(path.to_owned(), Some(node));
        }
    }

    /// Looks up a node as it will be after the pending changes. An empty path means the root.
    fn lookup(&self, path: &str) -> Result<NodeState, ErrorCode> {
        let path = if path.is_empty() { "/" } else { path };
        if let Some(pending) = self.pending.get(path) {
            return pending.clone().ok_or(ErrorCode::NoNode);
        }
        let node = self.tree.get(path).ok_or(ErrorCode::NoNode)?;
        Ok(NodeState {
            version: node.version,
            sequence_counter: node.sequence_counter,
            aversion: node.aversion,
            owner: node.owner,
            children: node.children.len(),
            data_len: node.data_len(),
            acl: node.acl.clone(),
        })
    }

    fn check_permission(&self, node: &NodeState, wanted: Perms) -> Result<(), ErrorCode> {
        if acls::allows(&node.acl, wanted, self.identities) { Ok(()) } else { Err(ErrorCode::NoAuth) }
    }

    /// Returns the error in `acl`, unless the server imitates ClickHouse Keeper. Keeper reports an
    /// invalid ACL only after all other checks, so callers must check `acl` again at the end.
    fn refuse_invalid_acl_early(&self, acl: &Result<Vec<Acl>, ErrorCode>) -> Result<(), ErrorCode> {
        match acl {
            Err(error) if !self.options.version.is_keeper() => Err(*error),
            _ => Ok(()),
        }
    }

    fn refuse_keepers_subtree(&self, path: &str) -> Result<(), ErrorCode> {
        let is_refused = self.options.version.is_keeper() && is_in_keepers_subtree(path);
        if is_refused { Err(ErrorCode::BadArguments) } else { Ok(()) }
    }

    fn create(&self, create: &Create) -> Result<Change, ErrorCode> {
        self.check_mode(create)?;
        let mut path = non_null_path(create.path.as_ref())?.into_owned();
        // The full validation comes later: a path such as `/a/` is valid only with its sequence
        // number.
        if path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        let parent = parent(&path).ok_or(ErrorCode::BadArguments)?;
        let acl_or_error = acls::to_stored(create.acl.as_deref(), self.identities, self.options);
        self.refuse_invalid_acl_early(&acl_or_error)?;
        let parent_node = self.lookup(parent)?;
        self.check_permission(&parent_node, Perms::CREATE)?;
        if create.mode.is_sequential() {
            path = format!("{path}{:010}", parent_node.sequence_counter);
        }
        validate(&path)?;
        self.refuse_keepers_subtree(&path)?;
        if self.lookup(&path).is_ok() {
            return Err(ErrorCode::NodeExists);
        }
        // This version of ClickHouse Keeper allows no children under a TTL node.
        if self.options.version == Version::Keeper26 && matches!(parent_node.owner, Owner::Ttl(_)) {
            return Err(ErrorCode::BadArguments);
        }
        if parent_node.owner.is_session() {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        let len = create.data.as_ref().map_or(0, Bytes::len);
        self.check_quota(&path, signed(len), 1)?;
        let owner = match create.kind {
            CreateKind::Container => Owner::Container,
            CreateKind::Ttl => Owner::Ttl(create.ttl),
            CreateKind::Plain | CreateKind::WithStat if create.mode.is_ephemeral() => Owner::Session(self.session),
            CreateKind::Plain | CreateKind::WithStat => Owner::None,
        };
        // The counter has 32 bits, except in current ClickHouse Keeper (ClickHouse#99120).
        let parent_sequence = match i32::try_from(parent_node.sequence_counter) {
            Ok(counter) if self.options.version != Version::Keeper26 => counter.wrapping_add(1).into(),
            _ => parent_node.sequence_counter + 1,
        };
        Ok(Change::Create {
            kind: create.kind,
            path,
            data: create.data.clone(),
            acl: acl_or_error?.into(),
            owner,
            parent_sequence,
        })
    }

    /// Checks that the mode is supported and agrees with the TTL.
    ///
    /// This also refuses a `createTTL` with a negative TTL and a non-TTL mode. A real server
    /// accepts that request, and then crashes and does not recover.
    fn check_mode(&self, create: &Create) -> Result<(), ErrorCode> {
        let is_unsupported =
            self.options.version < Version::V3_5 && (create.mode == CreateMode::Container || create.mode.has_ttl());
        if matches!(create.mode, CreateMode::Unknown(_)) || is_unsupported {
            return Err(ErrorCode::BadArguments);
        }
        if create.mode.has_ttl() && !self.options.extended_types {
            return Err(ErrorCode::Unimplemented);
        }
        let is_valid = match create.kind {
            CreateKind::Ttl => create.mode.has_ttl() && (1..=MAX_TTL_MS).contains(&create.ttl),
            CreateKind::Plain | CreateKind::WithStat | CreateKind::Container => !create.mode.has_ttl(),
        };
        if is_valid { Ok(()) } else { Err(ErrorCode::BadArguments) }
    }

    fn delete(&self, request: &DeleteRequest) -> Result<Change, ErrorCode> {
        let path = non_null_path(request.path.as_ref())?;
        self.refuse_keepers_subtree(&path)?;
        // Keeper does not protect the root, which is never empty.
        let version = self.options.version;
        if path.contains('\0') || (!version.is_keeper() && is_system_node(&path, version)) {
            return Err(ErrorCode::BadArguments);
        }
        let parent = parent(&path).ok_or(ErrorCode::BadArguments)?;
        let parent_node = self.lookup(parent)?;
        self.check_permission(&parent_node, Perms::DELETE)?;
        let node = self.lookup(&path)?;
        // Only the check matters: a deleted node has no next version.
        check_and_bump_version(node.version, request.version)?;
        if node.children > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        Ok(Change::Delete { path: path.into_owned() })
    }

    fn set_data(&self, request: &SetDataRequest) -> Result<Change, ErrorCode> {
        let path = valid_path(request.path.as_ref())?;
        self.refuse_keepers_subtree(&path)?;
        let node = self.lookup(&path)?;
        self.check_permission(&node, Perms::WRITE)?;
        let len = request.data.as_ref().map_or(0, Bytes::len);
        self.check_quota(&path, signed(len) - signed(node.data_len), 0)?;
        let version = check_and_bump_version(node.version, request.version)?;
        Ok(Change::SetData { path: path.into_owned(), data: request.data.clone(), version })
    }

    fn set_acl(&self, request: &SetAclRequest) -> Result<Change, ErrorCode> {
        let path = valid_path(request.path.as_ref())?;
        self.refuse_keepers_subtree(&path)?;
        let acl_or_error = acls::to_stored(request.acl.as_deref(), self.identities, self.options);
        self.refuse_invalid_acl_early(&acl_or_error)?;
        let node = self.lookup(&path)?;
        self.check_permission(&node, Perms::ADMIN)?;
        let version = check_and_bump_version(node.aversion, request.version)?;
        Ok(Change::SetAcl { path: path.into_owned(), acl: acl_or_error?.into(), version })
    }

    fn check(&self, request: &CheckVersionRequest) -> Result<Change, ErrorCode> {
        let path = valid_path(request.path.as_ref())?;
        let node = self.lookup(&path)?;
        self.check_permission(&node, Perms::READ)?;
        check_and_bump_version(node.version, request.version).map(|_| Change::Check)
    }

    fn check_quota(&self, path: &str, added_bytes: i64, added_nodes: i64) -> Result<(), ErrorCode> {
        let is_exceeded = self.options.enforce_quota && self.tree.exceeds_quota(path, added_bytes, added_nodes);
        if is_exceeded { Err(ErrorCode::QuotaExceeded) } else { Ok(()) }
    }
}

/// Decodes a path without validating it. Null gives `MarshallingError`, as on real servers.
fn non_null_path(path: Option<&Text>) -> Result<Cow<'_, str>, ErrorCode> {
    path.map(java::decode_string).ok_or(ErrorCode::MarshallingError)
}

/// Decodes and validates a path. Null counts as an invalid path.
fn valid_path(path: Option<&Text>) -> Result<Cow<'_, str>, ErrorCode> {
    let path = path.map(java::decode_string).ok_or(ErrorCode::BadArguments)?;
    validate(&path).map(|()| path)
}

fn validate(path: &str) -> Result<(), ErrorCode> {
    path::validate(path).map_err(|_| ErrorCode::BadArguments)
}

/// Returns the version after the change. An `expected` version of −1 matches any version, any other
/// must be equal.
fn check_and_bump_version(current: i32, expected: i32) -> Result<i32, ErrorCode> {
    if expected == -1 || expected == current { Ok(current.wrapping_add(1)) } else { Err(ErrorCode::BadVersion) }
}

fn signed(len: usize) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}
