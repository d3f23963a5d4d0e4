//! Tells whether the command's credentials could advance a counter in a later run, once the nodes
//! have their final access control lists.

use std::collections::{BTreeSet, HashMap};

use zk_proto::{acl::Perms, code::ErrorCode, record::Acl, request::Op};

use super::{Checked, grants::Access, trial};
use crate::{failure::Failure, tree::lists::has_scheme};

/// The lists that keep the command's credentials from finishing.
pub(crate) struct Obstacle {
    /// The first node with such a list, by the client's path.
    pub(crate) path: String,
    /// The credentials that can finish, in words.
    pub(crate) needed_credentials: String,
}

/// A node as a second run finds it.
struct FinishedNode<'a> {
    path: &'a str,
    acl: &'a [Acl],
    has_skipped_counter: bool,
}

impl FinishedNode<'_> {
    /// Returns whether a second run passes this node, if `grants` tells its permissions.
    fn is_passable(&self, grants: impl Fn(Perms) -> bool) -> bool {
        if grants(Perms::ADMIN) {
            return true;
        }
        if !self.has_skipped_counter {
            return grants(Perms::READ);
        }
        // Without the permission "a", the server hides hashes, so the run would set the list again.
        let has_hashes = self.acl.iter().any(|entry| has_scheme(entry, "digest") || has_scheme(entry, "auth"));
        grants(Perms::READ | Perms::CREATE | Perms::DELETE) && !has_hashes
    }

    fn is_passable_for(&self, holder: &Acl) -> bool {
        let own = self.acl.iter().filter(|entry| entry.id == holder.id || has_scheme(entry, "world"));
        let granted = own.fold(Perms::NONE, |perms, entry| perms | entry.perms);
        self.is_passable(|needs| granted.contains(needs))
    }
}

impl Checked<'_> {
    /// Returns what would stop a second run from advancing the counters of the `skipped` nodes.
    pub(crate) fn obstacle_to_second_run<'p>(
        &self,
        skipped: impl Iterator<Item = &'p str>,
    ) -> Result<Option<Obstacle>, Failure> {
        let session = self.plan.session;
        let chroot = session.client.root();
        let skipped: BTreeSet<String> = skipped.map(|path| chroot.to_server(path).into()).collect();
        if skipped.is_empty() {
            return Ok(None);
        }
        let obstacle = |path: &str, needed_credentials| Obstacle {
            path: chroot.to_client(path).unwrap_or(path).to_owned(),
            needed_credentials,
        };
        let nodes = self.finished_nodes(&skipped);
        let access = Access::learn(session, &self.plan.root, nodes.iter().map(|node| node.acl))?;
        if let Some(node) = nodes.iter().find(|node| !node.is_passable(|needs| access.may_grant(node.acl, needs))) {
            let able = node.acl.iter().filter(|holder| nodes.iter().all(|node| node.is_passable_for(holder)));
            let mut names: Vec<_> = able.map(name).collect();
            names.dedup();
            names.push("the super user".into());
            return Ok(Some(obstacle(node.path, format!("the credentials of {}", names.join(" or ")))));
        }
        // These nodes exist and keep their lists, so the server can tell.
        let keeps_list =
            |path: &&String| !self.plan.is_new(path) && self.plan.step(path).is_none_or(|step| step.acl.is_none());
        let tried = trial::each(session, skipped.iter().filter(keeps_list), |path| {
            vec![trial::create(&trial::child_of(path)), Op::delete(trial::child_of(path), None)]
        })?;
        let denied = tried.into_iter().find(|(_, refused)| matches!(refused, Some((_, ErrorCode::NoAuth))));
        Ok(denied.map(|(path, _)| obstacle(path, "credentials with the permissions \"c\" and \"d\" there".into())))
    }

    /// Returns the nodes that get a list from the plan. Of equal neighbours, it returns the first.
    fn finished_nodes(&self, skipped: &BTreeSet<String>) -> Vec<FinishedNode<'_>> {
        let set_last: HashMap<_, _> = self.lists.after.iter().map(|change| (&change.path, &change.acl)).collect();
        let nodes = self.plan.steps.iter().filter_map(|step| {
            let acl = set_last.get(&step.path).copied().or(step.acl.as_ref())?;
            Some(FinishedNode { path: &step.path, acl, has_skipped_counter: skipped.contains(&*step.path) })
        });
        let mut nodes = Vec::from_iter(nodes);
        nodes.dedup_by_key(|node| (node.acl, node.has_skipped_counter));
        nodes
    }
}

/// Returns the scheme and the id of an entry, without the hash of a password.
fn name(entry: &Acl) -> String {
    let [scheme, id] = [&entry.id.scheme, &entry.id.id].map(|part| part.as_deref().unwrap_or_default());
    let id = if matches!(scheme, "digest" | "auth") { id.split(':').next().unwrap_or_default() } else { id };
    format!("{scheme}:{id}")
}
