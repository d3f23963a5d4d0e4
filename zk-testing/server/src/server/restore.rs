//! Restores the tree of a real server from its files.
//!
//! `storage::Tree` holds the decoded files. The plain `Tree` is that of this in-memory server.

use std::sync::Arc;

use zk_proto::storage;

use super::{
    Server,
    tree::{
        Tree,
        node::{Node, Owner},
    },
};

impl Server {
    /// Restores the nodes and sessions of a real server, from its snapshot or from snapshot and
    /// logs. Call this before any client connects.
    ///
    /// As on a real server that starts with these files, clients can resume their sessions with
    /// their passwords for the full timeout. Then the sessions expire, with their ephemeral nodes.
    pub fn restore(&mut self, from: &storage::Tree) {
        let now_ms = self.now_ms();
        for (id, timeout_ms) in from.sessions() {
            self.sessions.add(id, timeout_ms);
            self.sessions.touch(id, timeout_ms, now_ms);
        }
        for (path, node) in from.nodes() {
            if let storage::Owner::Session(id) = node.owner() {
                // An ephemeral node without its session would stay for ever. Real servers delete it
                // when they start.
                let Some(session) = self.sessions.get_mut(id) else { continue };
                session.add_ephemeral(path);
            }
            let stat = &node.stat;
            self.zxid = self.zxid.max(stat.czxid).max(stat.mzxid).max(stat.pzxid);
            self.tree.restore(path.clone(), node);
        }
        self.tree.restore_quotas();
    }
}

impl Tree {
    /// Restores a node with its `Stat`. Its parent must exist.
    fn restore(&mut self, path: Arc<str>, node: &storage::Node) {
        // A node without an ACL in the files was open to all clients, as is one with an empty ACL.
        let acl = self.intern_acl(node.acl.clone().unwrap_or_default());
        let owner = match node.owner() {
            storage::Owner::Session(session) => Owner::Session(session),
            storage::Owner::Container => Owner::Container,
            storage::Owner::Ttl(ms) => Owner::Ttl(ms),
            _ => Owner::None,
        };
        let stat = &node.stat;
        let restored = Node {
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
            // Only ClickHouse Keeper counts writes to a node's children.
            child_data_changes: 0,
            hides_children: false,
            mtime: stat.mtime,
            version: stat.version,
            // Unlike the `cversion` that clients see, the stored one counts only creates.
            sequence_counter: stat.cversion.into(),
            aversion: stat.aversion,
            ..Node::new(node.data.as_deref().map(Into::into), acl, owner, stat.czxid, stat.ctime)
        };
        self.insert_restored(path, restored);
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::{
        Zxid,
        storage::{Scope, Tree},
    };

    use super::*;
    use crate::server::Options;

    #[test]
    fn a_fresh_tree_changes_nothing() {
        let mut server = Server::new(Options::default(), 1);
        let before = server.dump("/");

        server.restore(&Tree::fresh(Scope::All));

        assert_eq!(server.dump("/"), before);
        assert_eq!(server.zxid, Zxid(0));
    }
}
