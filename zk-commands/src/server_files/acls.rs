//! Checks whether a server can use a snapshot that lacks the ACL of one of its nodes.
//!
//! A server writes its table of ACLs before the nodes, which refer to it by key. If an ACL comes
//! into use in between, its key is missing. That is usually harmless: the replay adds the ACL
//! again, often under the same key. But since 3.8.4 and 3.9.2, a server stops if it replays a write
//! to a node, or the create or delete of its child, while that node's key is missing
//! (ZOOKEEPER-4846). The replay can also leave a node with a missing key, or with that of another
//! ACL (ZOOKEEPER-4689). So this module follows a server's keys through the replay.
//!
//! A server that has started with a missing key writes it into all later snapshots. The node's ACL
//! is then in none of the files that a server reads.

use std::{collections::HashMap, path::Path, sync::Arc};

use zk_proto::{
    path,
    storage::{AclList, Change, ChangeKind, SnapshotItem, Tree},
};

use super::file::read_snapshot_items;
use crate::{
    failure::{Exit, Failure},
    note::note,
    text::and_others,
};

/// What the check does if a server would lose an ACL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LostAcls {
    /// Fail if a server of any version would
    #[default]
    Fail,
    /// Fail only if servers since 3.8.5 and 3.9.4 would, and warn otherwise
    NewServers,
    /// Only warn
    Warn,
}

/// Follows a replay on two generations of servers.
pub(super) struct AclCheck {
    current: Server,
    /// Before 3.8.5 and 3.9.4.
    older: Server,
}

/// What a server knows about ACLs, as in its `ReferenceCountedACLCache`.
#[derive(Clone, Default)]
struct Server {
    /// Whether a replayed create gives an existing node the new key.
    repairs_on_create: bool,
    table: HashMap<i64, CountedAcl>,
    /// The keys of `table`, by the `text` of their ACL.
    keys: HashMap<String, i64>,
    last_key: i64,
    /// The key of each node. `None` for an open node that needs no entry.
    nodes: HashMap<Arc<str>, Option<i64>>,
    /// The first node whose key was missing when it was needed.
    stopped_at: Option<Arc<str>>,
}

#[derive(Clone)]
struct CountedAcl {
    acl: AclList,
    uses: usize,
}

impl AclCheck {
    pub(super) fn new(snapshot: &Path) -> Result<Self, Failure> {
        let mut older = Server::default();
        read_snapshot_items(snapshot, |item, decoder| {
            let SnapshotItem::Node { path, .. } = item else { return Ok(()) };
            if older.nodes.is_empty() {
                older.table =
                    decoder.acls().map(|(key, acl)| (key, CountedAcl { acl: acl.clone(), uses: 0 })).collect();
            }
            if let Some(CountedAcl { uses, .. }) = decoder.last_acl_key().and_then(|key| older.table.get_mut(&key)) {
                *uses += 1;
            }
            older.nodes.insert(path.as_str().into(), decoder.last_acl_key());
            Ok(())
        })?;
        // A server continues after the highest key of the file, even if no node uses that.
        older.last_key = older.table.keys().copied().max().unwrap_or(0);
        older.table.retain(|_, counted| counted.uses > 0);
        older.keys = older.table.iter().map(|(key, counted)| (text(&counted.acl), *key)).collect();
        Ok(Self { current: Server { repairs_on_create: true, ..older.clone() }, older })
    }

    pub(super) fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            self.current.apply(change);
            self.older.apply(change);
        }
    }

    /// Fails or warns, as `lost_acls` says, if a server would not start, or would not restore the
    /// ACL of each node of the replayed `tree`.
    ///
    /// `is_oldest` says that the files have no snapshot before this one.
    pub(super) fn finish(
        self,
        snapshot: &Path,
        is_oldest: bool,
        tree: &Tree,
        lost_acls: LostAcls,
    ) -> Result<(), Failure> {
        let (problem, fails) = if let Some(problem) = self.problem_of_current_servers(tree) {
            (problem, lost_acls != LostAcls::Warn)
        } else if let Some(node) = self.older.stopped_at.as_ref().or_else(|| self.older.node_with_wrong_acl(tree)) {
            let effect = "servers before 3.8.5 and 3.9.4 may not start, or may give it none or that of another node";
            let fails = lost_acls == LostAcls::Fail;
            let hint = if fails { " (--lost-acls new-servers accepts that)" } else { "" };
            (format!("the snapshot lacks the ACL of {node}, so {effect}{hint}"), fails)
        } else {
            return Ok(());
        };
        let advice = if is_oldest {
            "there is no earlier snapshot, so keep this one"
        } else {
            "remove this snapshot from a spare copy, so that servers use the one before, and check that copy"
        };
        if fails {
            return Err(Failure::new(Exit::Other, problem).with_note(advice).about(snapshot.display()));
        }
        note(format_args!("zk: warning: {}: {problem}; {advice}", snapshot.display()));
        Ok(())
    }

    fn problem_of_current_servers(&self, tree: &Tree) -> Option<String> {
        if let Some(node) = &self.current.stopped_at {
            return Some(format!(
                "the snapshot lacks the ACL of {node}, so servers since 3.8.4 and 3.9.2 do not start"
            ));
        }
        let mut without_acl = tree.nodes().filter(|(_, node)| node.acl.is_none());
        if let Some((node, _)) = without_acl.next() {
            let others = and_others(without_acl.count());
            return Some(format!("the snapshot lacks the ACL of {node}, and no later transaction sets it{others}"));
        }
        let node = self.current.node_with_wrong_acl(tree)?;
        Some(format!("the snapshot lacks an ACL, so servers would not restore that of {node}"))
    }
}

impl Server {
    fn apply(&mut self, Change { path, kind, after, .. }: &Change) {
        let acl = after.as_ref().and_then(|node| node.acl.as_ref());
        let parent = path::parent(path).unwrap_or("/");
        match kind {
            ChangeKind::Created => {
                self.need_acl_of(parent);
                let key = acl.map(|acl| self.add_use(acl));
                if self.repairs_on_create || !self.nodes.contains_key(path) {
                    self.nodes.insert(path.clone(), key);
                }
            }
            ChangeKind::Deleted if self.nodes.contains_key(parent) && self.nodes.contains_key(path) => {
                self.need_acl_of(path);
                self.remove_node(path);
                self.need_acl_of(parent);
            }
            ChangeKind::DataSet => self.need_acl_of(path),
            ChangeKind::AclSet => {
                self.remove_node(path);
                let key = acl.map(|acl| self.add_use(acl));
                self.nodes.insert(path.clone(), key);
            }
            _ => {}
        }
    }

    fn need_acl_of(&mut self, path: &str) {
        if matches!(self.nodes.get(path), Some(Some(key)) if !self.table.contains_key(key)) {
            self.stopped_at.get_or_insert_with(|| path.into());
        }
    }

    /// Returns the key of an ACL. A new ACL gets the next key.
    fn add_use(&mut self, acl: &AclList) -> i64 {
        let key = *self.keys.entry(text(acl)).or_insert_with(|| {
            self.last_key = self.last_key.wrapping_add(1);
            self.last_key
        });
        self.table.entry(key).or_insert_with(|| CountedAcl { acl: acl.clone(), uses: 0 }).uses += 1;
        key
    }

    /// Removes a node, and its ACL if that was the last use.
    fn remove_node(&mut self, path: &str) {
        let Some(key) = self.nodes.remove(path).flatten() else { return };
        let Some(CountedAcl { acl, uses }) = self.table.get_mut(&key) else { return };
        *uses -= 1;
        if *uses == 0 {
            self.keys.remove(&text(acl));
            self.table.remove(&key);
        }
    }

    /// Returns a node whose key is missing, or has gone to another ACL.
    fn node_with_wrong_acl<'a>(&self, tree: &'a Tree) -> Option<&'a Arc<str>> {
        let wrong = tree.nodes().find(|(path, node)| match self.nodes.get(*path) {
            Some(Some(key)) => self.table.get(key).map(|counted| &counted.acl) != node.acl.as_ref(),
            Some(None) | None => false,
        });
        wrong.map(|(path, _)| path)
    }
}

/// Returns a text that only equal ACLs share.
fn text(acl: &AclList) -> String {
    acl.iter().map(|entry| format!("{entry}\0")).collect()
}
