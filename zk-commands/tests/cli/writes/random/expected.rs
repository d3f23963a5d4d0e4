//! A model of each `zk` command: which nodes it must write, and which it may change.

use zk_blocking::{
    Bytes,
    acl::{Perms, digest_id},
    path,
};

use super::{
    case::{Case, Command, DATA_ARGUMENT},
    tree::{copyable_nodes, is_within, sequence_counter},
};
use crate::prelude::*;

/// A node as the command was asked to leave it.
pub(super) struct ExpectedNode {
    pub(super) data: Option<Bytes>,
    pub(super) acl: Vec<Acl>,
    /// The lowest acceptable sequence number for the node's next sequential child.
    pub(super) min_counter: i32,
}

impl Case {
    /// Returns the nodes that the command was asked to write, by their paths.
    pub(super) fn expected_nodes(&self) -> BTreeMap<String, ExpectedNode> {
        let only_target =
            |data: Option<Bytes>, acl: &[Acl]| BTreeMap::from([(self.target.clone(), self.expected_node(data, acl))]);
        let mut expected = match &self.command {
            Command::Remove | Command::Download(_) => BTreeMap::new(),
            // `mv` refuses an existing target.
            Command::Move if self.target_before.contains_key(&self.target) => BTreeMap::new(),
            Command::Move
            | Command::Mirror { .. }
            | Command::Copy { is_recursive: true, .. }
            | Command::Import { .. }
            | Command::Upload { .. } => self.expected_tree_copy(),
            Command::Copy { is_recursive: false, .. } => {
                let original = &self.source_before[&self.source];
                only_target(original.data.clone(), &original.acl)
            }
            Command::SetAcls(acl) => {
                let tree = self.target_before.values().filter(|old| is_within(&old.path, &self.target));
                tree.map(|old| (old.path.clone(), self.expected_node(old.data.clone(), acl))).collect()
            }
            Command::Set => match self.target_before.get(&self.target) {
                Some(old) => only_target(Some(Bytes::from(DATA_ARGUMENT)), &old.acl),
                None => BTreeMap::new(),
            },
            Command::Create(acl) => only_target(Some(Bytes::from(DATA_ARGUMENT)), acl),
        };
        // No command writes below `/zookeeper`, and a copy writes the root only with `--overwrite`.
        expected.retain(|path, _| !is_within(path, "/zookeeper"));
        if self.copies_without_overwrite() {
            expected.remove("/");
        }
        expected
    }

    /// Returns whether the command is allowed to change or delete this node.
    pub(super) fn may_change(&self, node: &NodeInfo) -> bool {
        let is_ephemeral = node.stat.ephemeral_owner.0 != 0;
        let is_in_target = is_within(&node.path, &self.target) && !is_within(&node.path, "/zookeeper");
        match self.command {
            Command::Create(_) | Command::Download(_) => false,
            Command::Move => is_within(&node.path, &self.source) && !is_ephemeral,
            // The root cannot be deleted, so `rm -r /` only empties it.
            Command::Remove => is_in_target && node.path != "/",
            Command::SetAcls(_) | Command::Set => is_in_target,
            Command::Mirror { .. } | Command::Copy { .. } | Command::Import { .. } | Command::Upload { .. } => {
                is_in_target && !is_ephemeral && !self.copies_without_overwrite()
            }
        }
    }

    fn copies_without_overwrite(&self) -> bool {
        use Command::{Copy, Import, Upload};
        match self.command {
            Copy { overwrites, .. } | Import { overwrites, .. } | Upload { overwrites, .. } => !overwrites,
            _ => false,
        }
    }

    fn expected_node(&self, data: Option<Bytes>, acl: &[Acl]) -> ExpectedNode {
        ExpectedNode { data, acl: self.stored_acl(acl), min_counter: 0 }
    }

    fn expected_tree_copy(&self) -> BTreeMap<String, ExpectedNode> {
        let mut copies = BTreeMap::new();
        for (relative_path, original) in copyable_nodes(&self.source_before, &self.source) {
            let path = self.path_in_target(relative_path);
            let copy = ExpectedNode {
                data: original.data.clone(),
                acl: self.stored_acl(&self.acl_of_copy(original, &path)),
                min_counter: self.min_counter_of_copy(original),
            };
            copies.insert(path, copy);
        }
        copies
    }

    fn path_in_target(&self, relative_path: &str) -> String {
        let path = format!("{}{relative_path}", self.target.trim_end_matches('/'));
        if path.is_empty() { "/".to_owned() } else { path }
    }

    fn acl_of_copy(&self, original: &NodeInfo, copy_path: &str) -> Vec<Acl> {
        match &self.command {
            Command::Upload { acl, .. } if acl.is_empty() => self.inherited_acl(copy_path),
            Command::Upload { acl, .. } => acl.clone(),
            // The test gives one node a different ACL when it writes the file to import.
            Command::Import { acl_override, .. } if acl_override.path == original.path => acl_override.acl.clone(),
            _ => original.acl.clone(),
        }
    }

    fn min_counter_of_copy(&self, original: &NodeInfo) -> i32 {
        match self.command {
            // A directory of files stores no counters.
            Command::Upload { .. } => 0,
            // The file has no counters, so `import` infers them from the children's names.
            Command::Import { .. } => {
                let children = self.source_before.keys().filter(|child| path::parent(child) == Some(&original.path));
                children.filter_map(|child| path::sequence(child)).max().map_or(0, |last| last as i32 + 1)
            }
            _ => sequence_counter(original),
        }
    }

    /// Returns an ACL as the server stores it: `auth` becomes the command's credentials.
    fn stored_acl(&self, acl: &[Acl]) -> Vec<Acl> {
        let is_auth = |entry: &Acl| entry.id.scheme.as_deref() == Some("auth");
        acl.iter()
            .filter_map(
                |entry| if is_auth(entry) { self.entry_for_credentials(entry.perms) } else { Some(entry.clone()) },
            )
            .collect()
    }

    /// Returns the ACL of a node uploaded without `--acl`: an existing node keeps its ACL. A new
    /// node inherits from its nearest existing ancestor within the target, and is open if there is
    /// none.
    fn inherited_acl(&self, path: &str) -> Vec<Acl> {
        let nearest = path::ancestors(path)
            .take_while(|path| is_within(path, &self.target))
            .find_map(|path| self.target_before.get(path));
        nearest.map_or_else(Acl::open, |node| node.acl.clone())
    }

    /// Returns an ACL entry for the command's credentials, or `None` if it has none.
    pub(super) fn entry_for_credentials(&self, perms: Perms) -> Option<Acl> {
        let (user, password) = self.credentials.strip_prefix("--auth digest:")?.split_once(':')?;
        Some(Acl::digest(perms, &digest_id(user, password)))
    }
}
