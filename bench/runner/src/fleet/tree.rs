//! The tree that the fleet caches. Only the runner writes it, so it knows what caches must hold.
//!
//! The *fleet* is the benchmark's many clients. The tree's root is `CONFIG`, with `FOLDERS`
//! children that share `NODES` leaves.

use std::collections::BTreeMap;

use bench_harness::fleet::{CONFIG, hash};
use zk_blocking::{Client, Wait, request::Op};

use crate::{Result, servers::write_in_bulk};

const NODES: usize = 1000;
const NODE_BYTES: usize = 1000;
const FOLDERS: usize = 10;

/// How many nodes get new data during a restart, pause or outage.
const CHANGED_NODES: usize = 20;
const BURST_WRITES: usize = 3000;

#[derive(Default)]
pub(super) struct Tree {
    /// The hash of each leaf, by its path.
    leaves: BTreeMap<String, u64>,
    /// The number of leaf writes so far, which makes each new name and value unique.
    writes: usize,
}

impl Tree {
    pub(super) fn create(client: &Client) -> Result<Self> {
        let mut tree = Self::default();
        write_in_bulk(client, folders().map(|path| Op::create(path, b"")))?;
        write_in_bulk(client, (0..NODES).map(|_| tree.add_leaf()))?;
        Ok(tree)
    }

    /// Returns the digest of an up-to-date cache: the XOR of the hashes of all nodes.
    pub(super) fn digest(&self) -> u64 {
        folders().map(|path| hash(&path, b"")).chain(self.leaves.values().copied()).fold(0, |a, b| a ^ b)
    }

    /// Deletes a leaf, creates another, and updates `CHANGED_NODES` leaves. The updates are spread
    /// evenly over the tree, so that no cache benefits from the order in which it rereads nodes.
    pub(super) fn change(&mut self, client: &Client) -> Result<()> {
        let (deleted, _) = self.leaves.pop_first().ok_or("the tree has leaves")?;
        let paths: Vec<_> = self.leaves.keys().rev().step_by(NODES / CHANGED_NODES).cloned().collect();
        let mut ops = vec![Op::delete(deleted, None), self.add_leaf()];
        ops.extend(paths.iter().map(|path| Op::set_data(path.clone(), self.next_data(path), None)));
        write_in_bulk(client, ops.into_iter())
    }

    /// Pipelines `BURST_WRITES` separate writes, cycling through the leaves, and awaits the
    /// replies.
    pub(super) fn burst(&mut self, client: &Client) -> Result<()> {
        let paths: Vec<_> = self.leaves.keys().cycle().take(BURST_WRITES).cloned().collect();
        let replies: Vec<_> = paths.iter().map(|path| client.set_data(path, self.next_data(path)).send()).collect();
        for reply in replies {
            reply.wait()?;
        }
        Ok(())
    }

    fn add_leaf(&mut self) -> Op<'static> {
        let path = format!("{CONFIG}/{}/{:04}", self.writes % FOLDERS, self.writes);
        let data = self.next_data(&path);
        Op::create(path, data)
    }

    /// Returns unique data, and records it as the expected data of `path`.
    fn next_data(&mut self, path: &str) -> Vec<u8> {
        self.writes += 1;
        let data = format!("{:<NODE_BYTES$}", self.writes).into_bytes();
        self.leaves.insert(path.to_owned(), hash(path, &data));
        data
    }
}

fn folders() -> impl Iterator<Item = String> {
    [CONFIG.to_owned()].into_iter().chain((0..FOLDERS).map(|number| format!("{CONFIG}/{number}")))
}

#[cfg(test)]
mod tests {
    use zk_blocking::recipes::TreeCache;
    use zk_testing::TestServer;

    use super::*;

    #[test]
    fn the_digest_matches_the_server_and_differs_after_each_change() -> Result<()> {
        let server = TestServer::start()?;
        let client = zk_blocking::connect(&server.connect_string())?;
        let mut tree = Tree::create(&client)?;

        for change in [Tree::change, Tree::burst, Tree::change] {
            let before = tree.digest();
            change(&mut tree, &client)?;

            let view = TreeCache::new(&client, CONFIG)?.synced().wait()?;
            let nodes: Vec<_> = view.iter().map(|(path, node)| (path, node.unwrap())).collect();
            assert_eq!(nodes.iter().filter(|(_, node)| node.data.len() == NODE_BYTES).count(), NODES);
            assert_eq!(nodes.iter().fold(0, |digest, (path, node)| digest ^ hash(path, &node.data)), tree.digest());
            assert_ne!(tree.digest(), before);
        }
        Ok(())
    }
}
