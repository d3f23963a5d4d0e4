//! The requests of the comparison, and how it chooses them.

use bytes::Bytes;
use zk_proto::{
    code::{AddWatchMode, CreateMode, ErrorCode, OpCode, WatcherType},
    record::*,
    wire::{Jute, Secret},
};
use zk_testing::Rng;

use crate::memory_client::{encoded, text};

pub(super) const OPEN: &str = "world:anyone:cdrwa";

/// Most ACLs are open, or the tree would soon refuse everything. The digest is that of
/// `bob:secret`.
const RARE_ACLS: [&str; 7] = [
    "",
    "auth::cdrwa",
    "ip:127.0.0.1:cdrwa",
    "ip:127.0.0.1:cdrwa world:anyone:ra",
    "sasl:bob:r world:anyone:cdrwa",
    "world:anyone:rw world:anyone:rw",
    "world:anyone:r digest:bob:fyVmFCwVbTJYrznoSu1koqYEYF0=:cdrwa",
];

pub(super) struct Request {
    pub(super) op: OpCode,
    pub(super) body: Vec<u8>,
    pub(super) description: String,
}

impl Request {
    fn new(op: OpCode, record: &(impl Jute + std::fmt::Debug)) -> Self {
        Self { op, body: encoded(record).into(), description: format!("{op:?} {record:?}") }
    }

    pub(super) fn create(path: &str, acl: &str) -> Self {
        let mode = CreateMode::Persistent;
        Self::new(OpCode::Create, &CreateRequest { path: text(path), data: None, acl: parse_acl(acl), mode })
    }

    pub(super) fn set_data(path: &str, data: Option<Bytes>, version: i32) -> Self {
        Self::new(OpCode::SetData, &SetDataRequest { path: text(path), data, version })
    }

    pub(super) fn set_acl(path: &str, acl: &str, version: i32) -> Self {
        Self::new(OpCode::SetAcl, &SetAclRequest { path: text(path), acl: parse_acl(acl), version })
    }

    pub(super) fn delete(path: &str, version: i32) -> Self {
        Self::new(OpCode::Delete, &DeleteRequest { path: text(path), version })
    }

    /// For `exists`, `getData`, `getChildren` and `getChildren2`.
    pub(super) fn read(op: OpCode, path: &str, watch: bool) -> Self {
        Self::new(op, &GetDataRequest { path: text(path), watch })
    }

    pub(super) fn add_watch(path: &str, mode: AddWatchMode) -> Self {
        Self::new(OpCode::AddWatch, &AddWatchRequest { path: text(path), mode })
    }

    /// For `checkWatches` and `removeWatches`.
    pub(super) fn watches(op: OpCode, path: &str, watcher_type: WatcherType) -> Self {
        Self::new(op, &CheckWatchesRequest { path: text(path), watcher_type })
    }

    pub(super) fn auth(scheme: &str) -> Self {
        Self::new(OpCode::Auth, &AuthPacket { auth_type: 0, scheme: text(scheme), auth: Secret::from("bob:secret") })
    }

    /// For `multi` and `multiRead`.
    pub(super) fn multi(op: OpCode, parts: impl IntoIterator<Item = Self>) -> Self {
        let mut body = Vec::new();
        let mut descriptions = Vec::new();
        for part in parts {
            body.extend(encoded(&MultiHeader { op: part.op, done: false, err: ErrorCode::SystemError }));
            body.extend(part.body);
            descriptions.push(part.description);
        }
        body.extend(encoded(&MultiHeader::END));
        Self { op, body, description: format!("{op:?} [{}]", descriptions.join(", ")) }
    }
}

fn parse_acl(entries: &str) -> Option<Vec<Acl>> {
    Some(entries.split_whitespace().map(|entry| entry.parse().unwrap()).collect())
}

/// Chooses requests for a small tree below `root`.
pub(super) struct Generator<'a> {
    pub(super) rng: &'a mut Rng,
    pub(super) root: &'a str,
    /// A run has either unreadable nodes or `exists`, because the releases differ in their combination.
    pub(super) has_unreadable_nodes: bool,
}

impl Generator<'_> {
    pub(super) fn request(&mut self) -> Request {
        let path = self.path();
        let parts = 0..self.rng.between(1, 3);
        match self.rng.below(16) {
            0..6 => self.write(),
            6..8 => Request::multi(OpCode::Multi, parts.map(|_| self.write())),
            8..11 => {
                let stat_op = if self.has_unreadable_nodes { OpCode::GetData } else { OpCode::Exists };
                let op = self.rng.choose(&[stat_op, OpCode::GetData, OpCode::GetChildren, OpCode::GetChildren2]);
                Request::read(op, &path, self.rng.once_in(2))
            }
            11 => {
                let read =
                    |_| Request::read(self.rng.choose(&[OpCode::GetData, OpCode::GetChildren]), &self.path(), false);
                Request::multi(OpCode::MultiRead, parts.map(read))
            }
            12 => Request::set_acl(&path, self.acl(), self.version()),
            13 => Request::new(self.rng.choose(&[OpCode::GetAcl, OpCode::Sync]), &GetAclRequest { path: text(&path) }),
            14 => Request::add_watch(&path, AddWatchMode::Persistent),
            _ => {
                use WatcherType::{Any, Children, Data, Persistent, PersistentRecursive};
                let op = self.rng.choose(&[OpCode::CheckWatches, OpCode::RemoveWatches]);
                Request::watches(op, &path, self.rng.choose(&[Any, Children, Data, Persistent, PersistentRecursive]))
            }
        }
    }

    /// Returns an operation that a multi can contain.
    fn write(&mut self) -> Request {
        let path = self.path();
        let data = self.rng.choose(&[None, Some(""), Some("x"), Some("longer")]).map(Bytes::from);
        match self.rng.below(8) {
            0..4 => {
                use CreateMode::{Ephemeral, EphemeralSequential, Persistent, PersistentSequential};
                let mode = self.rng.choose(&[
                    Persistent,
                    Persistent,
                    Persistent,
                    Ephemeral,
                    PersistentSequential,
                    EphemeralSequential,
                ]);
                let request = CreateRequest { path: text(&path), data, acl: parse_acl(self.acl()), mode };
                Request::new(OpCode::Create, &request)
            }
            4 => Request::set_data(&path, data, self.version()),
            5..7 => Request::delete(&path, self.version()),
            _ => Request::new(OpCode::Check, &CheckVersionRequest { path: text(&path), version: self.version() }),
        }
    }

    fn path(&mut self) -> String {
        let depth = self.rng.choose(&[1, 1, 1, 2, 2, 3]);
        (0..depth).fold(self.root.to_owned(), |path, _| path + self.rng.choose(&["/a", "/b"]))
    }

    fn version(&mut self) -> i32 {
        self.rng.choose(&[-1, -1, -1, 0, 1])
    }

    fn acl(&mut self) -> &'static str {
        match self.rng.below(10) {
            0 if self.has_unreadable_nodes => "world:anyone:cdwa",
            1 | 2 => self.rng.choose(&RARE_ACLS),
            _ => OPEN,
        }
    }
}
