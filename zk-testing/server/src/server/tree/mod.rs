//! The tree of nodes, indexed by path, with the effects of creates, deletes and changes on a node
//! and its parent.
//!
//! This module only checks what would corrupt the tree; [`prepare`](super::writes::prepare) has
//! checked permissions and versions before. As on real servers, the empty path is another name of
//! `/`, so that the parent of a path is always the part before its last slash.
//!
//! `node` is one node, `acls` says who may use it, and `quota` limits subtrees.

pub(super) mod acls;
pub(super) mod node;
pub(super) mod quota;

use std::{
    collections::{BTreeSet, HashMap},
    hash::{BuildHasherDefault, DefaultHasher},
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Zxid,
    acl::Perms,
    record::{Acl, Stat},
    wire::Encoder,
};

use super::options::Version;
use node::{AclList, Node, Owner};
use quota::Quotas;

/// A hash map without random state, so that the same calls give the same output.
pub(super) type DeterministicMap<K, V> = HashMap<K, V, BuildHasherDefault<DefaultHasher>>;

pub(super) const CONFIG_PATH: &str = "/zookeeper/config";
pub(super) const QUOTA_PATH: &str = "/zookeeper/quota";
const SYSTEM_PATH: &str = "/zookeeper";
const KEEPER_PATH: &str = "/keeper";
const KEEPER_API_PATH: &str = "/keeper/api_version";
const KEEPER_FLAGS_PATH: &str = "/keeper/feature_flags";

/// Returns whether `path` is `/keeper` or below it.
pub(super) fn is_in_keepers_subtree(path: &str) -> bool {
    path.strip_prefix(KEEPER_PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether this is one of the nodes that always exist.
pub(super) fn is_system_node(path: &str, version: Version) -> bool {
    match path {
        "/" => true,
        SYSTEM_PATH | QUOTA_PATH => !version.is_keeper(),
        CONFIG_PATH => version >= Version::V3_5 && !version.is_keeper(),
        KEEPER_PATH | KEEPER_API_PATH => version.is_keeper(),
        KEEPER_FLAGS_PATH => version == Version::Keeper26,
        _ => false,
    }
}

/// Returns the parent's path, the part before the last slash: `/a` for `/a/b`, and the empty path
/// for `/a`. Returns `None` without a slash.
pub(super) fn parent(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent)
}

#[derive(Clone)]
pub(super) struct Tree {
    nodes: DeterministicMap<Arc<str>, Box<Node>>,
    /// The access control lists in use, by their encoding.
    interned_acls: DeterministicMap<Bytes, AclList>,
    /// Whether there ever was an ACL that does not let every client read.
    pub(super) has_restricted_reads: bool,
    pub(super) quotas: Quotas,
    pub(super) containers: BTreeSet<Arc<str>>,
    pub(super) with_ttl: BTreeSet<Arc<str>>,
    ephemerals: usize,
    /// Whether to update a parent's `Stat` as ClickHouse Keeper does.
    is_keeper: bool,
}

pub(super) struct Creation {
    pub(super) path: Arc<str>,
    pub(super) data: Option<Bytes>,
    pub(super) acl: AclList,
    pub(super) owner: Owner,
    /// The parent's sequence counter after the creation. `create` only ever raises the counter, so
    /// a counter at `i32::MAX` stays there instead of wrapping around.
    pub(super) parent_sequence: i64,
}

/// What the caller needs to know of a deleted node to fire watches and update its session.
pub(super) struct Deleted {
    pub(super) acl: AclList,
    pub(super) parent_acl: AclList,
    pub(super) owner: Owner,
}

impl Tree {
    /// Creates a tree with the root and the system nodes of `version`.
    pub(super) fn new(version: Version) -> Self {
        let mut tree = Self {
            nodes: DeterministicMap::default(),
            interned_acls: DeterministicMap::default(),
            has_restricted_reads: false,
            quotas: Quotas::default(),
            containers: BTreeSet::new(),
            with_ttl: BTreeSet::new(),
            ephemerals: 0,
            is_keeper: version.is_keeper(),
        };
        tree.add_system_nodes(version);
        tree
    }

    fn add_system_nodes(&mut self, version: Version) {
        // Keeper's system nodes have an empty ACL, which restricts nothing.
        let open = self.intern_acl(if version.is_keeper() { Vec::new() } else { Acl::open() }.into());
        let read_only = self.intern_acl(Acl::read_only().into());
        let empty = |acl: &AclList| Node::new(Some(Box::default()), acl.clone(), Owner::None, Zxid(0), 0);
        self.nodes.insert("/".into(), Box::new(empty(&open)));
        let system_nodes = [
            (SYSTEM_PATH, &open),
            (QUOTA_PATH, &open),
            (CONFIG_PATH, &read_only),
            (KEEPER_PATH, &open),
            (KEEPER_API_PATH, &open),
            (KEEPER_FLAGS_PATH, &open),
        ];
        for (path, acl) in system_nodes.into_iter().filter(|(path, _)| is_system_node(path, version)) {
            self.attach(path.into(), empty(acl));
        }
        if let Some(keeper) = self.get_mut(KEEPER_PATH) {
            keeper.hides_children = true;
        }
        if let Some(root) = self.get_mut("/").filter(|_| version.is_keeper()) {
            // Keeper's root begins with a `cversion` of 0, and ZooKeeper's with -1.
            root.child_data_changes = 1;
        }
        if let Some(api) = self.get_mut(KEEPER_API_PATH) {
            api.data = Some(Box::from(*b"0"));
        }
        if let Some(flags) = self.get_mut(KEEPER_FLAGS_PATH) {
            // One bit per feature, highest bit first. The 14 up to `CREATE_CONTAINER` are on.
            flags.data = Some(Box::from([0b1111_1111, 0b1111_1100]));
        }
        if let Some(config) = self.get_mut(CONFIG_PATH) {
            // A real server sets this node's ACL at startup, and leaves its ACL version at -1.
            config.aversion = -1;
        }
    }

    /// Returns the number of nodes, the root included.
    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn ephemerals(&self) -> usize {
        self.ephemerals
    }

    pub(super) fn get(&self, path: &str) -> Option<&Node> {
        self.nodes.get(key(path)).map(AsRef::as_ref)
    }

    pub(super) fn get_mut(&mut self, path: &str) -> Option<&mut Node> {
        self.nodes.get_mut(key(path)).map(AsMut::as_mut)
    }

    /// Returns the shared copy of an ACL.
    pub(super) fn intern_acl(&mut self, list: AclList) -> AclList {
        // `&[]` stands for a client without any identity.
        self.has_restricted_reads |= !acls::allows(&list, Perms::READ, &[]);
        let mut encoded = BytesMut::new();
        list.iter().for_each(|acl| Encoder::new(&mut encoded).put(acl));
        if let Some(shared) = self.interned_acls.get(&encoded[..]) {
            return shared.clone();
        }
        // Unused ACLs are removed when the map would have to grow.
        if self.interned_acls.len() == self.interned_acls.capacity() {
            self.interned_acls.retain(|_, shared| Arc::strong_count(shared) > 1);
        }
        self.interned_acls.insert(encoded.freeze(), list.clone());
        list
    }

    /// Creates a node. Returns its `Stat` and the parent's ACL, or `None` if the parent is missing
    /// or the node exists.
    pub(super) fn create(&mut self, creation: Creation, zxid: Zxid, time: i64) -> Option<(Stat, AclList)> {
        let Creation { path, data, acl, owner, parent_sequence } = creation;
        if self.get(&path).is_some() {
            return None;
        }
        let parent = self.get_mut(parent(&path)?)?;
        let parent_acl = parent.acl.clone();
        if parent_sequence > parent.sequence_counter {
            parent.sequence_counter = parent_sequence;
            parent.pzxid = zxid;
        }
        let len = data.as_ref().map_or(0, Bytes::len);
        let node = Node::new(data.map(|data| (&data[..]).into()), acl, owner, zxid, time);
        let stat = node.stat();
        self.attach(path.clone(), node);
        self.index_by_owner(&path, owner);
        self.update_quota_on_create(&path, len);
        Some((stat, parent_acl))
    }

    fn index_by_owner(&mut self, path: &Arc<str>, owner: Owner) {
        match owner {
            Owner::None => {}
            Owner::Session(_) => self.ephemerals += 1,
            Owner::Container => _ = self.containers.insert(path.clone()),
            Owner::Ttl(_) => _ = self.with_ttl.insert(path.clone()),
        }
    }

    /// Adds a node to its parent, without changing the parent's counters.
    fn attach(&mut self, path: Arc<str>, node: Node) {
        if let Some(parent) = parent(&path).and_then(|parent| self.get_mut(parent)) {
            parent.children.insert(path.clone());
        }
        self.nodes.insert(path, Box::new(node));
    }

    /// Inserts a node from a snapshot. Unlike `create`, updates neither the parent's counters nor
    /// quotas. Replaces an existing node but keeps its children.
    pub(super) fn insert_restored(&mut self, path: Arc<str>, mut node: Node) {
        self.index_by_owner(&path, node.owner);
        if let Some(before) = self.get_mut(&path) {
            std::mem::swap(&mut before.children, &mut node.children);
            *before = node;
        } else {
            self.attach(path, node);
        }
    }

    /// Deletes a node, which must have no children. Returns `None` if the node or its parent does
    /// not exist.
    pub(super) fn delete(&mut self, path: &str, zxid: Zxid) -> Option<Deleted> {
        let parent_path = parent(path)?;
        let node = self.nodes.remove(key(path))?;
        let parent = self.nodes.get_mut(key(parent_path))?;
        parent.children.remove(path);
        // Unlike ZooKeeper, Keeper leaves the parent's `pzxid` unchanged at a deletion.
        if !self.is_keeper {
            parent.pzxid = parent.pzxid.max(zxid);
        }
        let parent_acl = parent.acl.clone();
        match node.owner {
            Owner::None => {}
            Owner::Session(_) => self.ephemerals -= 1,
            Owner::Container => _ = self.containers.remove(path),
            Owner::Ttl(_) => _ = self.with_ttl.remove(path),
        }
        self.update_quota_on_delete(path, node.data_len());
        Some(Deleted { acl: node.acl, parent_acl, owner: node.owner })
    }

    /// Replaces a node's data. Returns its new stat and its ACL.
    pub(super) fn set_data(
        &mut self,
        path: &str,
        data: Option<Bytes>,
        version: i32,
        zxid: Zxid,
        time: i64,
    ) -> Option<(Stat, AclList)> {
        let node = self.get_mut(path)?;
        let before = node.data_len();
        node.data = data.map(|data| (&data[..]).into());
        node.version = version;
        node.mzxid = zxid;
        node.mtime = time;
        let stat = node.stat();
        let acl = node.acl.clone();
        let after = node.data_len();
        self.update_quota_on_set_data(path, before, after);
        // Keeper counts a change of a child's data in the parent's `cversion`.
        if self.is_keeper
            && path != "/"
            && let Some(parent) = parent(path).and_then(|path| self.get_mut(path))
        {
            parent.child_data_changes = parent.child_data_changes.wrapping_add(1);
        }
        Some((stat, acl))
    }

    pub(super) fn set_acl(&mut self, path: &str, acl: AclList, version: i32) -> Option<Stat> {
        let node = self.get_mut(path)?;
        node.acl = acl;
        node.aversion = version;
        Some(node.stat())
    }

    /// Counts the descendants of an existing node.
    pub(super) fn descendants(&self, path: &str) -> usize {
        match path {
            "/" => self.nodes.len() - 1,
            // Real servers count the paths that begin with this path and a slash. For the empty
            // path these include `/`.
            "" => self.nodes.len(),
            path => self.subtree(path).count() - 1,
        }
    }

    /// Returns a node and its descendants, parents first.
    pub(super) fn subtree<'a>(&'a self, path: &str) -> impl Iterator<Item = (&'a str, &'a Node)> {
        let mut stack: Vec<_> = self.nodes.get_key_value(key(path)).into_iter().collect();
        std::iter::from_fn(move || {
            let (path, node) = stack.pop()?;
            let first = stack.len();
            stack.extend(node.children.paths().filter_map(|child| self.nodes.get_key_value(child)));
            // Reverses the new entries, so that the children are popped in order of name.
            stack[first..].reverse();
            Some((&**path, &**node))
        })
    }
}

fn key(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_has_its_own_initial_nodes() {
        struct Case {
            version: Version,
            config: bool,
            zookeeper: bool,
            keeper: bool,
        }
        let cases = [
            Case { version: Version::Keeper, config: false, zookeeper: false, keeper: true },
            Case { version: Version::V3_4, config: false, zookeeper: true, keeper: false },
            Case { version: Version::V3_5, config: true, zookeeper: true, keeper: false },
        ];
        for Case { version, config, zookeeper, keeper } in cases {
            let tree = Tree::new(version);
            let has = |path: &str| tree.get(path).is_some();
            assert_eq!(has(CONFIG_PATH), config, "{version:?}");
            assert_eq!(has(QUOTA_PATH), zookeeper, "{version:?}");
            assert_eq!(has(KEEPER_PATH), keeper, "{version:?}");
            assert_eq!(has(KEEPER_API_PATH), keeper, "{version:?}");
        }
    }

    #[test]
    fn keeper_counts_child_data_changes_in_cversion_and_keeps_pzxid_on_delete() {
        let mut tree = Tree::new(Version::Keeper26);
        let parent_sequence = 1;
        create(&mut tree, "/a", parent_sequence, Zxid(5));
        create(&mut tree, "/a/b", parent_sequence, Zxid(6));

        tree.set_data("/a/b", None, 1, Zxid(7), 0).unwrap();
        tree.delete("/a/b", Zxid(8)).unwrap();

        let node = tree.get("/a").unwrap();
        // `cversion` counts the create, the set and the delete. `pzxid` and the sequence counter
        // reflect only the create.
        assert_eq!(node.stat().cversion, 3);
        assert_eq!(node.pzxid, Zxid(6));
        assert_eq!(node.sequence_counter, 1);
    }

    #[test]
    fn equal_acls_are_shared_and_unused_ones_removed() {
        let mut tree = Tree::new(Version::V3_9);
        let one = tree.intern_acl(Acl::creator_all().into());
        assert!(Arc::ptr_eq(&one, &tree.intern_acl(Acl::creator_all().into())));
        drop(one);

        for number in 0..1000 {
            tree.intern_acl([Acl::new(Perms::READ, "digest", &format!("user:{number}"))].into());
        }

        // No node uses these ACLs. The exact count depends on the map's capacity, so any bound far
        // below 1000 would do.
        assert!(tree.interned_acls.len() < 100, "{} ACLs are kept", tree.interned_acls.len());
    }

    fn create(tree: &mut Tree, path: &str, parent_sequence: i64, zxid: Zxid) {
        let acl = tree.intern_acl(Acl::open().into());
        let creation = Creation { path: path.into(), data: None, acl, owner: Owner::None, parent_sequence };
        assert!(tree.create(creation, zxid, 0).is_some());
    }
}
