//! Checks a [`WritePlan`] before its first write: parents, quotas, permissions, ACLs and request
//! sizes.
//!
//! Permissions are tested with [`trial`]s: transactions that always fail, and so change nothing,
//! but show which operation the server would refuse.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::{Limits, acl::Perms, client::Error, code::ErrorCode, path, record::Acl, request::Op};

use super::{
    CheckedPlan, failure_at,
    plan::{NodeWrite, WritePlan, with_nothing_changed_note},
    trial,
};
use crate::{
    failure::{Exit, Failure, ReadError},
    runtime::Wait,
    tree::{acl_entries::grants_anyone, quotas::Growth},
};

/// The permissions of this many nodes are tried in one transaction.
pub(super) const NODES_PER_TRIAL: usize = 250;

/// How a plan changes the children and the [counter](crate::tree::counters) of one node.
#[derive(Default)]
pub(super) struct ChildChanges {
    pub(super) created: u32,
    deleted: u32,
    /// Whether the plan raises the number that the next sequential child gets. Each *step* raises
    /// it by one, by creating and deleting a temporary child.
    pub(super) advances_counter: bool,
    /// The path of the first child to create, for error messages.
    first_created: Option<String>,
    /// The path of the first child to delete, on which a trial tests `DELETE`.
    first_deleted: Option<String>,
}

/// The nodes whose children or counters a plan changes.
pub(super) type Parents = BTreeMap<String, ChildChanges>;

impl ChildChanges {
    /// Returns the permissions that the command needs on the node for these writes.
    pub(super) fn needed_perms(&self) -> Perms {
        let create = if self.created > 0 || self.advances_counter { Perms::CREATE } else { Perms::NONE };
        let delete = if self.deleted > 0 || self.advances_counter { Perms::DELETE } else { Perms::NONE };
        create | delete
    }
}

impl<'a> WritePlan<'a> {
    /// Checks the whole plan, in which counters may advance by `max_counter_steps` in all.
    pub(crate) fn check(self, max_counter_steps: u64) -> Result<CheckedPlan<'a>, Failure> {
        self.check_all(max_counter_steps).map_err(with_nothing_changed_note)
    }

    fn check_all(mut self, max_counter_steps: u64) -> Result<CheckedPlan<'a>, Failure> {
        // Read what the target has at the paths that were added last.
        self.resolve_pending()?;
        let mut parents = self.parents()?;
        // Find how many steps each sequence counter still needs once the new nodes exist.
        let counter_gaps = self.counter_gaps(&mut parents, max_counter_steps)?;
        self.check_quotas(&parents)?;
        let denied = self.denied(&parents)?;
        self.assign_default_acls(&parents)?;
        // Validate the new ACLs, and decide when to set each.
        let acls = self.schedule_acls(&parents, &denied)?;
        self.check_sizes()?;
        Ok(CheckedPlan { plan: self, counter_gaps, acls })
    }

    /// Fails if the plan deletes a node, but not all of its children.
    pub(crate) fn check_deletions(&self) -> Result<(), Failure> {
        let parents = self.parents().map_err(with_nothing_changed_note)?;
        for (path, stat) in &self.deletions {
            let deleted_children = parents.get(path).map_or(0, |changes| changes.deleted);
            if i64::from(stat.num_children) > i64::from(deleted_children) {
                let message = "the node cannot be deleted: it has children that are ephemeral, unreadable or new";
                return Err(with_nothing_changed_note(self.refusal(path, Exit::Conflict, message)));
            }
        }
        Ok(())
    }

    /// Groups the plan's creates and deletes by parent. Fails if a new node precedes its parent.
    pub(super) fn parents(&self) -> Result<Parents, Failure> {
        let mut parents = Parents::new();
        // `old` is the target's existing node, so a write without one is a create.
        for (position, write) in self.writes.iter().enumerate().filter(|(_, write)| write.old.is_none()) {
            let parent = path::parent(&write.path).unwrap_or("/");
            if self.is_new(parent) && self.positions[parent] > position {
                return Err(self.refusal(&write.path, Exit::NoNode, "the node comes before its parent"));
            }
            let changes = parents.entry(parent.to_owned()).or_default();
            changes.created += 1;
            changes.first_created.get_or_insert_with(|| write.path.to_string());
        }
        for (path, _) in &self.deletions {
            let changes = parents.entry(path::parent(path).unwrap_or("/").to_owned()).or_default();
            changes.deleted += 1;
            changes.first_deleted.get_or_insert_with(|| path.clone());
        }
        Ok(parents)
    }

    /// Fails if the writes, or the temporary child of a counter step, would exceed a hard quota.
    fn check_quotas(&self, parents: &Parents) -> Result<(), Failure> {
        let size = |len: i32| usize::try_from(len).unwrap_or(0);
        // Adds up how the plan changes the node count and the bytes under each quota.
        let mut growth = Growth::new(self.session, self.quotas.iter().cloned());
        for write in self.writes.iter().filter(|write| write.old.is_none() || write.replaces_data()) {
            let old_size = write.old.as_ref().map(|old| size(old.stat.data_length));
            growth.add(&write.path, old_size, Some(write.size()));
        }
        if self.deletes_first() {
            for (path, stat) in &self.deletions {
                growth.add(path, Some(size(stat.data_length)), None);
            }
        }
        // Only `zk mirror` and `zk mv` plan deletions.
        let is_move = !self.options.is_mirror && !self.deletions.is_empty();
        growth.check().map_err(|mut failure| {
            if is_move {
                failure = failure.with_note("during a move, both the source and its copy count for a moment");
            }
            self.session.add_context(failure)
        })?;
        let Some((path, _)) = parents.iter().find(|(path, changes)| changes.advances_counter && growth.is_full(path))
        else {
            return Ok(());
        };
        let message = "the hard quota has no room for the node that advances the counter (--no-counters leaves it)";
        Err(self.refusal(path, Exit::Other, message))
    }

    /// Returns whether the deletions run before the writes, to make room in a quota. Otherwise they
    /// come last, so that a node that has moved is never missing in both places.
    pub(super) fn deletes_first(&self) -> bool {
        self.options.is_mirror && !self.quotas.is_empty()
    }

    /// Returns the permissions that the command needs on a node.
    pub(super) fn needed_perms(&self, path: &str, parents: &Parents) -> Perms {
        let own = if self.write_at(path).is_some_and(NodeWrite::replaces_data) { Perms::WRITE } else { Perms::NONE };
        own | parents.get(path).map_or(Perms::NONE, ChildChanges::needed_perms)
    }

    /// Returns the existing nodes whose ACLs deny the command what it needs. Refuses parents that
    /// cannot have children.
    fn denied(&self, parents: &Parents) -> Result<BTreeSet<String>, Failure> {
        let candidates = self.paths_needing_trial(parents);
        let suspects = self.paths_in_refused_batches(&candidates, parents)?;
        // Test each suspect alone.
        let node_ops = |path: &str| {
            let deleted_child = parents.get(path).and_then(|changes| changes.first_deleted.clone());
            trial_ops(path, self.needed_perms(path, parents), deleted_child)
        };
        let mut denied = BTreeSet::new();
        for (path, refused) in trial::run_each(self.session, suspects.iter(), |path| node_ops(path))? {
            let created_child = parents.get(*path).and_then(|changes| changes.first_created.as_ref());
            match (refused.map(|(_, error)| error), created_child) {
                (Some(ErrorCode::NoAuth), _) => _ = denied.insert((*path).to_owned()),
                (Some(ErrorCode::NoNode), Some(child)) => {
                    return Err(self.refusal(child, Exit::NoNode, "the parent does not exist"));
                }
                (Some(error @ ErrorCode::NoChildrenForEphemerals), Some(child)) => {
                    return Err(failure_at(self.session, child, Error::Server(error)));
                }
                // The server checks permissions first, so any other result means that they suffice.
                _ => {}
            }
        }
        Ok(denied)
    }

    /// Returns the existing nodes on which the command needs permissions, except those known to
    /// grant them to all clients.
    fn paths_needing_trial<'p>(&'p self, parents: &'p Parents) -> Vec<&'p str> {
        let replaced = self.writes.iter().filter(|write| write.replaces_data()).map(|write| &*write.path);
        let mut paths: BTreeSet<&str> = replaced.chain(parents.keys().map(String::as_str)).collect();
        paths.retain(|path| {
            let Some(write) = self.write_at(path) else { return true };
            let Some(old) = &write.old else { return false };
            !grants_anyone(&old.acl, self.needed_perms(path, parents))
        });
        Vec::from_iter(paths)
    }

    /// Tests `paths` in batches, and returns all paths of the batches that the server refuses.
    fn paths_in_refused_batches<'p>(&self, paths: &[&'p str], parents: &Parents) -> Result<Vec<&'p str>, Failure> {
        // Delete no existing child, because `NotEmpty` would abort the whole batch.
        let node_ops = |path: &str| trial_ops(path, self.needed_perms(path, parents), None);
        let batch_ops = |batch: &&[&str]| batch.iter().flat_map(|path| node_ops(path)).collect();
        let mut suspects = Vec::new();
        for (batch, refused) in trial::run_each(self.session, paths.chunks(NODES_PER_TRIAL), batch_ops)? {
            if refused.is_some() {
                suspects.extend_from_slice(batch);
            }
        }
        Ok(suspects)
    }

    /// Refuses a node that does not fit into a request, by the client's limit or by the server's.
    fn check_sizes(&self) -> Result<(), Failure> {
        let Some(largest) = self.writes.iter().max_by_key(|write| request_bytes(write)) else { return Ok(()) };
        let bytes = request_bytes(largest);
        let limit = self.max_request_bytes;
        if bytes > limit {
            let message = format!("the request would have {bytes} bytes, and the limit is {limit} (--max-size)");
            return Err(self.refusal(&largest.path, Exit::Other, message));
        }
        if bytes <= Limits::default().send_frame_bytes {
            return Ok(());
        }
        self.probe_server_size_limit(largest, bytes)
    }

    /// Fails if the server rejects a request of `bytes`, the size that `largest` needs.
    fn probe_server_size_limit(&self, largest: &NodeWrite, bytes: usize) -> Result<(), Failure> {
        // A server does not publish its limit, but disconnects after a larger request. So send a
        // request of this size. Its version, `i32::MIN`, matches no node, so it changes nothing.
        let path = trial::child_of("/");
        let op = Op::set_data(&*path, vec![0; bytes - MULTI_OVERHEAD_BYTES - path.len()], i32::MIN);
        match self.session.without_chroot.multi().op(op).timeout(self.session.request_timeout).wait() {
            Ok(_) | Err(Error::Multi(_)) => Ok(()),
            Err(Error::Lost) => {
                let message = format!("the server takes no request of {bytes} bytes: see its jute.maxbuffer");
                Err(self.refusal(&largest.path, Exit::Other, message))
            }
            Err(error) => Err(failure_at(self.session, &largest.path, ReadError(error))),
        }
    }
}

/// Returns operations that test the permissions `needs` on the node at `path`. They test `DELETE`
/// on `existing_child`, or else on a child that they create.
fn trial_ops(path: &str, needs: Perms, existing_child: Option<String>) -> Vec<Op<'static>> {
    let mut ops = Vec::new();
    if needs.contains(Perms::WRITE) {
        ops.push(Op::set_data(path, b"", None).into_owned());
    }
    if needs.contains(Perms::CREATE) || (needs.contains(Perms::DELETE) && existing_child.is_none()) {
        ops.push(trial::create(&trial::child_of(path)));
    }
    if needs.contains(Perms::DELETE) {
        ops.push(Op::delete(existing_child.unwrap_or_else(|| trial::child_of(path)), None));
    }
    ops
}

/// The size of a `multi` with one `setData`, without path and data: the request's header (8), the
/// operation's (9), two lengths and the version (12), and the end (9). A create has the mode in
/// place of the version.
const MULTI_OVERHEAD_BYTES: usize = 38;

/// Returns the size of the request that writes a node alone.
pub(super) fn request_bytes(write: &NodeWrite) -> usize {
    let acl = write.acl.as_deref();
    match write.old {
        None => create_bytes(&write.path, write.size(), acl),
        // An existing node gets its data and its ACL in separate requests. The larger one counts.
        Some(_) => MULTI_OVERHEAD_BYTES + write.path.len() + write.size().max(acl.map_or(0, acl_bytes)),
    }
}

/// Returns the size of the request that creates a node alone.
pub(crate) fn create_bytes(path: &str, data_bytes: usize, acl: Option<&[Acl]>) -> usize {
    MULTI_OVERHEAD_BYTES + path.len() + data_bytes + acl.map_or_else(|| acl_bytes(&Acl::open()), acl_bytes)
}

/// Returns the encoded size of an ACL: the count (4), and for each entry the permissions and two
/// lengths (12), the scheme and the id.
fn acl_bytes(acl: &[Acl]) -> usize {
    let entry =
        |Acl { id, .. }: &Acl| 12 + id.scheme.as_deref().map_or(0, str::len) + id.id.as_deref().map_or(0, str::len);
    4 + acl.iter().map(entry).sum::<usize>()
}
