//! A node with its data, counters and children.

use std::{collections::BTreeSet, sync::Arc};

use zk_proto::{
    SessionId, Zxid,
    record::{Acl, Stat},
};

/// An access control list, shared by all nodes with the same entries.
pub(crate) type AclList = Arc<[Acl]>;

/// The longest time to live: 40 bits of milliseconds.
pub(crate) const MAX_TTL_MS: i64 = (1 << 40) - 1;

/// The kind of a node, which decides when the server deletes it automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// A persistent node, which is never deleted automatically.
    None,
    /// An ephemeral node, deleted when this session ends.
    Session(SessionId),
    /// A container, deleted after its last child.
    Container,
    /// A TTL node, deleted if it has no children and is unchanged for this many milliseconds.
    Ttl(i64),
}

impl Owner {
    pub(crate) fn is_session(self) -> bool {
        matches!(self, Self::Session(_))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) data: Option<Box<[u8]>>,
    pub(crate) acl: AclList,
    pub(crate) owner: Owner,
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) pzxid: Zxid,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    /// How many children were ever created. Only `Keeper26` counts beyond `i32::MAX`.
    pub(crate) sequence_counter: i64,
    /// How many times a child's data was set, which ClickHouse Keeper adds to `cversion`. Stays
    /// zero when the server imitates ZooKeeper.
    pub(crate) child_data_changes: i32,
    pub(crate) aversion: i32,
    pub(crate) children: Children,
    /// Whether the `Stat` leaves out the children, as that of Keeper's `/keeper` does.
    pub(crate) hides_children: bool,
}

impl Node {
    pub(crate) fn new(data: Option<Box<[u8]>>, acl: AclList, owner: Owner, zxid: Zxid, time: i64) -> Self {
        Self {
            data,
            acl,
            owner,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time,
            mtime: time,
            version: 0,
            sequence_counter: 0,
            child_data_changes: 0,
            aversion: 0,
            children: Children::default(),
            hides_children: false,
        }
    }

    pub(crate) fn data_len(&self) -> usize {
        self.data.as_ref().map_or(0, |data| data.len())
    }

    /// Returns the `Stat` for clients: its `cversion` counts deletions of children too, and only
    /// sessions appear as owners.
    pub(crate) fn stat(&self) -> Stat {
        let num_children = if self.hides_children { 0 } else { i32::try_from(self.children.len()).unwrap_or(i32::MAX) };
        // `cversion` has 32 bits on every server, and wraps.
        let [low_bytes @ .., _, _, _, _] = self.sequence_counter.to_le_bytes();
        let children_created = i32::from_le_bytes(low_bytes);
        let children_deleted = children_created.wrapping_sub(num_children);
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            cversion: children_created.wrapping_add(children_deleted).wrapping_add(self.child_data_changes),
            aversion: self.aversion,
            ephemeral_owner: match self.owner {
                Owner::Session(session) => session,
                Owner::None | Owner::Container | Owner::Ttl(_) => SessionId(0),
            },
            data_length: i32::try_from(self.data_len()).unwrap_or(i32::MAX),
            num_children,
            pzxid: self.pzxid,
        }
    }
}

/// The children of a node, by full path. The strings are shared with the tree's index, so each
/// child takes only a pointer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Children(BTreeSet<Arc<str>>);

impl Children {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, path: Arc<str>) {
        self.0.insert(path);
    }

    pub(crate) fn remove(&mut self, path: &str) {
        self.0.remove(path);
    }

    /// Returns the children's full paths, sorted.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.iter()
    }
}
