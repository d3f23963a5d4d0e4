//! The invariants of a random [`Case`], checked during and after its command.
//!
//! A case runs one `zk` command on random trees. `source` and `target` are its paths, on one server
//! or two. `source_before` and `target_before` have all nodes of these servers before the command.

use std::os::unix::fs::MetadataExt;

use zk_blocking::{
    Bytes,
    acl::{Perms, digest_id},
    path,
};

use super::case::{Case, Command, Nodes, copyable_nodes, is_within, nodes_of, relative};
use crate::{
    prelude::*,
    writes::{SUPER, entry_text},
};

const PANIC_EXIT_CODE: i32 = 101;

/// A node as the command was asked to leave it.
struct ExpectedNode {
    data: Option<Bytes>,
    acl: Vec<Acl>,
    /// The lowest acceptable sequence number for the node's next sequential child.
    min_counter: i32,
}

fn ensure(holds: bool, path: &str, violation: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{path} {violation}")) }
}

impl Case {
    /// Checks that only the expected nodes have changed, and that no ACL exposes data.
    pub(super) fn check_at_any_time(&self) -> Result<(), String> {
        self.check_source()?;
        let now = nodes_of(&self.target_server);
        let expected = self.expected_nodes();
        for (path, old) in self.target_before.iter().filter(|(_, old)| !self.may_change(old)) {
            ensure(now.get(path).is_some_and(|node| is_untouched(node, old)), path, "was touched")?;
        }
        for (path, node) in &now {
            match expected.get(path) {
                Some(expected) => self.check_acl_of_written_node(path, node, expected)?,
                None => self.check_other_node(path, node)?,
            }
        }
        Ok(())
    }

    /// Checks that a node that should not be written is unchanged, or a new ancestor of the target.
    fn check_other_node(&self, path: &str, node: &NodeInfo) -> Result<(), String> {
        let Some(old) = self.target_before.get(path) else {
            let is_ancestor_of_target = is_within(&self.target, path);
            return ensure(is_ancestor_of_target, path, "was written unasked");
        };
        ensure(node.data == old.data, path, "was written unasked")?;
        ensure(node.acl == old.acl, path, "has another ACL")
    }

    /// Checks that a node's current ACL neither locks the command out nor exposes data.
    fn check_acl_of_written_node(&self, path: &str, node: &NodeInfo, expected: &ExpectedNode) -> Result<(), String> {
        let old = self.target_before.get(path);
        // A temporary ACL must leave the command the permission to replace it.
        let has_old_or_final_acl = node.acl == expected.acl || old.is_some_and(|old| old.acl == node.acl);
        ensure(has_old_or_final_acl || self.is_granted(&node.acl, Perms::ADMIN), path, "has locked the command out")?;
        let is_within_old_acl = |perms| old.is_some_and(|old| self.grants_no_more(&node.acl, &old.acl, perms));
        let is_within_final_acl = |perms| self.grants_no_more(&node.acl, &expected.acl, perms);
        ensure(is_within_final_acl(Perms::ALL) || is_within_old_acl(Perms::ALL), path, "is more open than either ACL")?;
        // New data may be read only as the final ACL allows, and old data as the old ACL did.
        let has_old_data = old.is_some_and(|old| old.data == node.data);
        if !has_old_data {
            ensure(is_within_final_acl(Perms::READ), path, "shows the new data to others")?;
        } else if node.data != expected.data {
            ensure(is_within_old_acl(Perms::READ), path, "shows the old data to others")?;
        }
        Ok(())
    }

    /// Checks a run that nothing has interrupted: it has done all that it could, or nothing.
    pub(super) fn check_undisturbed(&self, outcome: &Outcome) -> Result<(), String> {
        // A failed command must have changed nothing, with two exceptions: commands that work node
        // by node, and `cp` without `--overwrite`, which skips the nodes that it cannot read.
        let is_node_by_node = matches!(self.command, Command::Remove | Command::SetAcls(_) | Command::Create(_));
        // The two messages for a skipped node: it is unreadable, or its ACL has masked hashes.
        let is_skip = |line: &str| line.contains("permission missing (") || line.contains("these users (server");
        // Errors name their server; warnings do not.
        let mut failures = outcome.stderr.lines().filter(|line| line.contains("(server "));
        let may_skip = matches!(self.command, Command::Copy { overwrites: false, .. });
        let has_skipped = may_skip && outcome.code == Some(exit::NO_AUTH) && failures.all(is_skip);
        if outcome.code == Some(0) || is_node_by_node || has_skipped {
            return Ok(());
        }
        ensure(nodes_of(&self.target_server) == self.target_before, &self.target, "was changed by a refused command")
    }

    /// Checks the final state. After a success, all expected writes and deletions must be complete.
    pub(super) fn check_at_end(&self, outcome: &Outcome) -> Result<(), String> {
        self.check_at_any_time()?;
        ensure(outcome.code != Some(PANIC_EXIT_CODE), "zk", "has panicked")?;
        let now = nodes_of(&self.target_server);
        if let Command::Download(directory) = &self.command {
            return self.check_files(directory, outcome.code == Some(0));
        }
        if outcome.code != Some(0) {
            return Ok(());
        }
        let expected = self.expected_nodes();
        for (path, expected) in &expected {
            let node = now.get(path).ok_or_else(|| format!("{path} is missing"))?;
            ensure(node.data == expected.data && node.acl == expected.acl, path, "is not what was asked for")?;
            ensure(sequence_counter(node) >= expected.min_counter, path, "would repeat numbers")?;
        }
        let mut rest = now.values().filter(|node| self.may_change(node) && !expected.contains_key(&node.path));
        match (&self.command, rest.next()) {
            (Command::Mirror { .. } | Command::Remove | Command::Move, Some(node)) => {
                Err(format!("{} was not deleted", node.path))
            }
            _ => Ok(()),
        }
    }

    /// Checks a download: the existing file `older` is kept, protected nodes are in private files,
    /// and, if `is_complete`, each file has its node's data.
    fn check_files(&self, directory: &Path, is_complete: bool) -> Result<(), String> {
        ensure(fs::read(directory.join("older")).unwrap() == b"kept", "the older file", "has changed")?;
        for (below, node) in copyable_nodes(&self.source_before, &self.source) {
            let mut file = directory.join(below.trim_start_matches('/'));
            if file.is_dir() {
                file.push("zknode.data");
            }
            let is_public = is_granted_to(&node.acl, Perms::READ, &["world:anyone".into()]);
            let is_private = fs::metadata(&file).map_or(true, |file| file.mode() & 0o77 == 0);
            ensure(is_public || is_private, &node.path, "is in a file that others can read")?;
            let is_same = fs::read(&file).unwrap_or_default() == node.data.as_deref().unwrap();
            ensure(is_same || !is_complete, &node.path, "is not in its file")?;
        }
        Ok(())
    }

    /// Returns an ACL entry for the command's credentials, or `None` if it has none.
    fn own_entry(&self, perms: Perms) -> Option<Acl> {
        let (user, password) = self.credentials.strip_prefix("--auth digest:")?.split_once(':')?;
        Some(Acl::digest(perms, &digest_id(user, password)))
    }

    /// Returns whether `acl` grants `perms` to the command. All generated `ip` entries match it.
    fn is_granted(&self, acl: &[Acl], perms: Perms) -> bool {
        let own = self.own_entry(Perms::NONE).map(|entry| entry_text(&entry));
        let ids = Vec::from_iter(own.into_iter().chain(["world:anyone".into(), "ip:".into()]));
        self.credentials == SUPER || is_granted_to(acl, perms, &ids)
    }

    /// Returns whether `acl` is at most as permissive as `other`. Compares only the permissions in
    /// `perms`, and ignores entries for the command's own credentials.
    fn grants_no_more(&self, acl: &[Acl], other: &[Acl], perms: Perms) -> bool {
        let own = self.own_entry(Perms::ALL).map(|entry| entry.id);
        // The super user may have run the command again.
        let is_own = |entry: &&Acl| Some(&entry.id) == own.as_ref() || entry_text(entry).starts_with("digest:super:");
        acl.iter().filter(|entry| !is_own(entry)).all(|entry| {
            let covers = |other: &&Acl| other.id == entry.id || other.id.scheme.as_deref() == Some("world");
            let granted = other.iter().filter(covers).fold(Perms::NONE, |granted, other| granted | other.perms);
            // A client that may change the ACL could grant itself the permissions to write.
            let implied = if granted.contains(Perms::ADMIN) { Perms(!Perms::READ.0) } else { Perms::NONE };
            (granted | implied).contains(Perms(entry.perms.0 & perms.0))
        })
    }

    /// Returns an ACL as the server stores it: `auth` becomes the command's credentials.
    fn stored_acl(&self, acl: &[Acl]) -> Vec<Acl> {
        let is_auth = |entry: &Acl| entry.id.scheme.as_deref() == Some("auth");
        acl.iter()
            .filter_map(|entry| if is_auth(entry) { self.own_entry(entry.perms) } else { Some(entry.clone()) })
            .collect()
    }

    /// Returns the ACL of a node uploaded without `--acl`: that of the nearest existing node on its
    /// path within the target, or else the open ACL.
    fn inherited_acl(&self, before: &Nodes, path: &str) -> Vec<Acl> {
        let nearest =
            path::ancestors(path).take_while(|path| is_within(path, &self.target)).find_map(|path| before.get(path));
        nearest.map_or_else(Acl::open, |node| node.acl.clone())
    }

    /// Checks that a copy leaves its source unchanged, and that a move loses no node.
    fn check_source(&self) -> Result<(), String> {
        let now = nodes_of(&self.source_server);
        let are_separate_servers = !Arc::ptr_eq(&self.source_server, &self.target_server);
        let is_source = |node: &&NodeInfo| are_separate_servers || is_within(&node.path, &self.source);
        match self.command {
            Command::Mirror { .. } | Command::Copy { is_recursive: true, .. } => {
                let is_same = now.values().filter(is_source).eq(self.source_before.values().filter(is_source));
                ensure(is_same, &self.source, "is the source, and has changed")
            }
            Command::Move => {
                let is_preserved = |node: &NodeInfo| {
                    let copy = format!("{}{}", self.target, relative(&node.path, &self.source).unwrap());
                    [&node.path, &copy].into_iter().any(|path| now.get(path).is_some_and(|now| now.data == node.data))
                };
                let lost = self.source_before.values().filter(is_source).find(|node| !is_preserved(node));
                lost.map_or(Ok(()), |node| Err(format!("{} is in neither place", node.path)))
            }
            Command::Copy { .. } => {
                ensure(is_untouched(&now[&self.source], &self.source_before[&self.source]), &self.source, "has changed")
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the command is allowed to change or delete this node.
    fn may_change(&self, node: &NodeInfo) -> bool {
        let is_ephemeral = node.stat.ephemeral_owner.0 != 0;
        let is_in_target = is_within(&node.path, &self.target) && !is_within(&node.path, "/zookeeper");
        match self.command {
            Command::Create(_) | Command::Download(_) => false,
            Command::Move => is_within(&node.path, &self.source) && !is_ephemeral,
            Command::Remove | Command::SetAcls(_) | Command::Set => is_in_target,
            Command::Mirror { .. } | Command::Copy { .. } | Command::Import { .. } | Command::Upload { .. } => {
                is_in_target && !is_ephemeral && !self.copies_without_overwrite()
            }
        }
    }

    /// Returns whether the command copies without `--overwrite`.
    fn copies_without_overwrite(&self) -> bool {
        use Command::{Copy, Import, Upload};
        match self.command {
            Copy { overwrites, .. } | Import { overwrites, .. } | Upload { overwrites, .. } => !overwrites,
            _ => false,
        }
    }

    /// Returns the nodes that the command was asked to write.
    fn expected_nodes(&self) -> BTreeMap<String, ExpectedNode> {
        let in_target = |below: &str| match format!("{}{below}", self.target.trim_end_matches('/')) {
            path if path.is_empty() => "/".to_owned(),
            path => path,
        };
        let node = |data: &Option<Bytes>, acl: &[Acl], min_counter| ExpectedNode {
            data: data.clone(),
            acl: self.stored_acl(acl),
            min_counter,
        };
        // The data that `Case::line` passes to `set` and `create`.
        let given_data = Some(Bytes::from("given"));
        let source = copyable_nodes(&self.source_before, &self.source);
        let mut expected: BTreeMap<_, _> = match &self.command {
            Command::Move if self.target_before.contains_key(&self.target) => BTreeMap::new(),
            Command::Mirror { .. } | Command::Copy { is_recursive: true, .. } | Command::Move => {
                source.map(|(path, old)| (in_target(path), node(&old.data, &old.acl, sequence_counter(old)))).collect()
            }
            Command::Upload { acl, .. } => {
                let acl_for = |path: &str| {
                    if acl.is_empty() { self.inherited_acl(&self.target_before, path) } else { acl.clone() }
                };
                source.map(|(path, old)| (in_target(path), node(&old.data, &acl_for(&in_target(path)), 0))).collect()
            }
            // The file is an export of the source, in which the node `given_path` has `given_acl`.
            Command::Import { given: (given_path, given_acl), .. } => {
                let min_counter = |parent: &NodeInfo| {
                    let children = self.source_before.keys().filter(|child| path::parent(child) == Some(&parent.path));
                    children.filter_map(|child| path::sequence(child)).max().map_or(0, |last| last as i32 + 1)
                };
                let acl_for =
                    |old: &NodeInfo| if old.path == *given_path { given_acl.clone() } else { old.acl.clone() };
                source.map(|(path, old)| (in_target(path), node(&old.data, &acl_for(old), min_counter(old)))).collect()
            }
            Command::Copy { .. } => {
                let old = &self.source_before[&self.source];
                [(in_target(""), node(&old.data, &old.acl, 0))].into()
            }
            Command::Remove | Command::Download(_) => BTreeMap::new(),
            Command::SetAcls(acl) => {
                let tree = self.target_before.values().filter(|old| relative(&old.path, &self.target).is_some());
                tree.map(|old| (old.path.clone(), node(&old.data, acl, 0))).collect()
            }
            Command::Set => {
                let old = self.target_before.get(&self.target);
                old.map(|old| (in_target(""), node(&given_data, &old.acl, 0))).into_iter().collect()
            }
            Command::Create(acl) => [(in_target(""), node(&given_data, acl, 0))].into(),
        };
        // No command writes below `/zookeeper`, and a copy writes the root only with `--overwrite`.
        expected.retain(|path, _| !is_within(path, "/zookeeper"));
        if self.copies_without_overwrite() {
            expected.remove("/");
        }
        expected
    }
}

/// Returns whether a node was not recreated, and neither its data nor its ACL was written.
fn is_untouched(node: &NodeInfo, old: &NodeInfo) -> bool {
    let versions = |NodeInfo { stat, .. }: &NodeInfo| (stat.czxid, stat.mzxid, stat.aversion);
    versions(node) == versions(old)
}

/// Returns how many children were ever created. `cversion` counts creates and deletes.
fn sequence_counter(node: &NodeInfo) -> i32 {
    (node.stat.cversion + node.stat.num_children) / 2
}

/// Returns whether an entry that begins with one of these ids grants the permissions.
fn is_granted_to(acl: &[Acl], perms: Perms, ids: &[String]) -> bool {
    acl.iter().any(|entry| entry.perms.contains(perms) && ids.iter().any(|id| entry_text(entry).starts_with(id)))
}
