//! The invariants of a random [`Case`].
//!
//! Take `cp -r --overwrite /a /b`. The source `/a` must stay as it is, and so must all nodes that
//! are unrelated to the copy. No node below `/b` may expose its data through a looser ACL, not even
//! briefly, because the command can be interrupted at any point. These rules are checked both
//! during and after the command. If it succeeds, the copy must also be complete.
//!
//! The checks use two sets of nodes:
//!
//! * The *expected* nodes are those that the command must have written if it succeeds, here the
//!   copies.
//! * `may_change` covers the existing nodes that the command may overwrite or delete, here those at
//!   or below `/b`. For `mv`, it covers the source. A mirror, `rm` and `mv` must delete each such
//!   node that is not expected.

use std::os::unix::fs::MetadataExt;

use zk_blocking::acl::Perms;

use super::{
    case::{Case, Command},
    expected::ExpectedNode,
    tree::{copyable_nodes, is_within, nodes_of, relative_to, sequence_counter},
};
use crate::{
    prelude::*,
    writes::{AUTH_AS_SUPER, entry_text},
};

const PANIC_EXIT_CODE: i32 = 101;
const GROUP_AND_OTHER_MODE_BITS: u32 = 0o77;

fn ensure(holds: bool, path: &str, violation: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{path} {violation}")) }
}

impl Case {
    /// Checks that no ACL exposes data, and that the command has written only the expected nodes.
    pub(super) fn check_invariants(&self) -> Result<(), String> {
        self.check_source()?;
        let now = nodes_of(&self.target_server);
        let expected = self.expected_nodes();
        for (path, old) in self.target_before.iter().filter(|(_, old)| !self.may_change(old)) {
            ensure(
                now.get(path).is_some_and(|node| is_untouched(node, old)),
                path,
                "was changed or deleted, but must stay as it was",
            )?;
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
            return ensure(is_ancestor_of_target, path, "was created unexpectedly");
        };
        // The command may be allowed to delete this node, but never to change its data or ACL.
        ensure(node.data == old.data, path, "had its data changed unexpectedly")?;
        ensure(node.acl == old.acl, path, "had its ACL changed unexpectedly")
    }

    /// Checks that a node's current ACL neither locks the command out nor exposes data.
    fn check_acl_of_written_node(&self, path: &str, node: &NodeInfo, expected: &ExpectedNode) -> Result<(), String> {
        let old = self.target_before.get(path);
        // A temporary ACL must leave the command the permission to replace it.
        let has_old_or_final_acl = node.acl == expected.acl || old.is_some_and(|old| old.acl == node.acl);
        ensure(
            has_old_or_final_acl || self.is_granted_to_command(&node.acl, Perms::ADMIN),
            path,
            "has a temporary ACL that the command cannot replace",
        )?;

        let is_within_old_acl = |perms| old.is_some_and(|old| self.grants_no_more(&node.acl, &old.acl, perms));
        let is_within_final_acl = |perms| self.grants_no_more(&node.acl, &expected.acl, perms);
        ensure(
            is_within_final_acl(Perms::ALL) || is_within_old_acl(Perms::ALL),
            path,
            "grants more than both its old and its final ACL",
        )?;

        // New data may be read only as the final ACL allows, and old data as the old ACL did. If
        // the old and the new data are equal, either ACL will do, which was checked above.
        let has_old_data = old.is_some_and(|old| old.data == node.data);
        if !has_old_data {
            ensure(is_within_final_acl(Perms::READ), path, "has its new data, but more readers than its final ACL")?;
        } else if node.data != expected.data {
            ensure(is_within_old_acl(Perms::READ), path, "has its old data, but more readers than its old ACL")?;
        }
        Ok(())
    }

    /// Checks that an uninterrupted command which failed has changed nothing.
    pub(super) fn check_failure_changed_nothing(&self, outcome: &Outcome) -> Result<(), String> {
        if outcome.code == Some(0) || self.may_fail_after_writing(outcome) {
            return Ok(());
        }
        ensure(nodes_of(&self.target_server) == self.target_before, &self.target, "was changed by a failed command")
    }

    /// Returns whether the command may have written nodes although it failed. Most commands check
    /// all their writes before they send the first.
    fn may_fail_after_writing(&self, outcome: &Outcome) -> bool {
        match self.command {
            // These commands work node by node.
            Command::Remove | Command::SetAcls(_) | Command::Create(_) => true,
            // `cp` skips source nodes that it cannot read, copies the rest, and then exits with an
            // error. With `--overwrite`, it must refuse before its first write instead.
            Command::Copy { overwrites: false, .. } => has_only_skipped_unreadable_nodes(outcome),
            _ => false,
        }
    }

    /// Checks the final state. After a success, all expected writes and deletions must be complete.
    pub(super) fn check_at_end(&self, outcome: &Outcome) -> Result<(), String> {
        self.check_invariants()?;
        ensure(outcome.code != Some(PANIC_EXIT_CODE), "zk", "has panicked")?;
        let now = nodes_of(&self.target_server);
        if let Command::Download(directory) = &self.command {
            return self.check_downloaded_files(directory, outcome);
        }
        if outcome.code != Some(0) {
            return Ok(());
        }
        let expected = self.expected_nodes();
        for (path, expected) in &expected {
            let node = now.get(path).ok_or_else(|| format!("{path} is missing"))?;
            ensure(node.data == expected.data && node.acl == expected.acl, path, "has the wrong data or ACL")?;
            // A copy must not give its sequential children numbers that the original has already
            // used.
            ensure(sequence_counter(node) >= expected.min_counter, path, "would reuse sequence numbers")?;
        }
        let deletes_other_nodes = matches!(self.command, Command::Mirror { .. } | Command::Remove | Command::Move);
        if deletes_other_nodes {
            // Within the subtree that these commands may change, only expected nodes may remain.
            for node in now.values().filter(|node| self.may_change(node)) {
                ensure(expected.contains_key(&node.path), &node.path, "was not deleted")?;
            }
        }
        Ok(())
    }

    /// Checks a download: the existing file `older` is kept, protected nodes are in private files,
    /// and, after a success, each file has its node's data.
    fn check_downloaded_files(&self, directory: &Path, outcome: &Outcome) -> Result<(), String> {
        ensure(fs::read(directory.join("older")).unwrap() == b"kept", "the older file", "has changed")?;
        for (relative_path, node) in copyable_nodes(&self.source_before, &self.source) {
            let mut file = directory.join(relative_path.trim_start_matches('/'));
            // A node with children becomes a directory, with the node's data in a file inside it.
            if file.is_dir() {
                file.push("zknode.data");
            }
            let is_public = is_granted_to(&node.acl, Perms::READ, "world:anyone");
            // A file that was not written exposes nothing.
            let is_private = fs::metadata(&file).map_or(true, |file| file.mode() & GROUP_AND_OTHER_MODE_BITS == 0);
            ensure(is_public || is_private, &node.path, "is in a file that others can read")?;
            if outcome.code == Some(0) {
                // A missing file is accepted only for a node with empty data.
                let contents = fs::read(&file).unwrap_or_default();
                ensure(contents == node.data.as_deref().unwrap(), &node.path, "differs from its file")?;
            }
        }
        Ok(())
    }

    /// Returns whether `acl` grants `perms` to the command. Any `ip` entry applies, because the
    /// only generated one is `127.0.0.0/8`.
    fn is_granted_to_command(&self, acl: &[Acl], perms: Perms) -> bool {
        self.credentials == AUTH_AS_SUPER
            || self.own_id_prefix().is_some_and(|id| is_granted_to(acl, perms, &id))
            || is_granted_to(acl, perms, "world:anyone")
            || is_granted_to(acl, perms, "ip:")
    }

    /// Returns `scheme:id:` of the command's credentials.
    fn own_id_prefix(&self) -> Option<String> {
        // An entry prints as `scheme:id:perms`, so one without permissions is just the prefix.
        self.entry_for_credentials(Perms::NONE).map(|entry| entry_text(&entry))
    }

    /// Returns whether `acl` is at most as permissive as `other`. Compares only the permissions in
    /// `perms`, and ignores entries for the command's own credentials.
    fn grants_no_more(&self, acl: &[Acl], other: &[Acl], perms: Perms) -> bool {
        let own = self.entry_for_credentials(Perms::ALL).map(|entry| entry.id);
        // The super user's entries count as the command's own too, because the test reruns an
        // interrupted command as that user.
        let is_own = |entry: &&Acl| Some(&entry.id) == own.as_ref() || entry_text(entry).starts_with("digest:super:");
        acl.iter().filter(|entry| !is_own(entry)).all(|entry| {
            let compared = Perms(entry.perms.0 & perms.0);
            effective_perms(other, entry).contains(compared)
        })
    }

    /// Checks that a copy leaves its source unchanged, and that a move loses no node.
    fn check_source(&self) -> Result<(), String> {
        let now = nodes_of(&self.source_server);
        let are_separate_servers = !Arc::ptr_eq(&self.source_server, &self.target_server);
        // If the target is on another server, no node of the source's server may change.
        let is_source = |node: &&NodeInfo| are_separate_servers || is_within(&node.path, &self.source);
        match self.command {
            Command::Mirror { .. } | Command::Copy { is_recursive: true, .. } => {
                let is_same = now.values().filter(is_source).eq(self.source_before.values().filter(is_source));
                ensure(is_same, &self.source, "is the source, and has changed")
            }
            Command::Move => {
                for node in self.source_before.values().filter(is_source) {
                    let moved_path = format!("{}{}", self.target, relative_to(&node.path, &self.source).unwrap());
                    let is_at = |path: &str| now.get(path).is_some_and(|found| found.data == node.data);
                    ensure(is_at(&node.path) || is_at(&moved_path), &node.path, "was lost by the move")?;
                }
                Ok(())
            }
            Command::Copy { .. } => {
                ensure(is_untouched(&now[&self.source], &self.source_before[&self.source]), &self.source, "has changed")
            }
            _ => Ok(()),
        }
    }
}

/// Returns whether the command failed only because it could not read some nodes or their ACLs.
fn has_only_skipped_unreadable_nodes(outcome: &Outcome) -> bool {
    const UNREADABLE_NODE_ERROR: &str = "permission missing (";
    // Servers mask password hashes for readers without `ADMIN`. The error of `zk` then ends with "a
    // copy would grant nothing to these users (server …)".
    const END_OF_UNREADABLE_ACL_ERROR: &str = "these users (server";
    // Errors name their server; warnings do not.
    let mut errors = outcome.stderr.lines().filter(|line| line.contains("(server "));
    outcome.code == Some(exit::NO_AUTH)
        && errors.all(|line| line.contains(UNREADABLE_NODE_ERROR) || line.contains(END_OF_UNREADABLE_ACL_ERROR))
}

/// Returns whether a node was not recreated, and neither its data nor its ACL was written.
fn is_untouched(node: &NodeInfo, old: &NodeInfo) -> bool {
    let versions = |NodeInfo { stat, .. }: &NodeInfo| (stat.czxid, stat.mzxid, stat.aversion);
    versions(node) == versions(old)
}

/// Returns the permissions that `acl` grants to the identity of `entry`, itself or through `world`.
///
/// A command without credentials temporarily adds write permissions, but never `READ`, to an entry
/// that has `ADMIN`. That exposes nothing, because a client with `ADMIN` could add them itself. To
/// allow for this, `ADMIN` implies every permission here except `READ`.
fn effective_perms(acl: &[Acl], entry: &Acl) -> Perms {
    let applies = |other: &&Acl| other.id == entry.id || other.id.scheme.as_deref() == Some("world");
    let granted = acl.iter().filter(applies).fold(Perms::NONE, |granted, other| granted | other.perms);
    let all_but_read = Perms(!Perms::READ.0);
    if granted.contains(Perms::ADMIN) { granted | all_but_read } else { granted }
}

/// Returns whether an entry whose `scheme:id:` begins with `id_prefix` grants `perms`.
fn is_granted_to(acl: &[Acl], perms: Perms, id_prefix: &str) -> bool {
    acl.iter().any(|entry| entry.perms.contains(perms) && entry_text(entry).starts_with(id_prefix))
}
