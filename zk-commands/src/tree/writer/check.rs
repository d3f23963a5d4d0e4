//! Checks a plan: everything that can be known before the first write.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::{Limits, acl::Perms, client::Error, code::ErrorCode, path, record::Acl, request::Op};

use super::{
    Checked, failure_at,
    plan::{Step, WritePlan, with_nothing_changed_note},
    trial,
};
use crate::{
    failure::{Exit, Failure, ReadError},
    runtime::Wait,
    tree::{acl_entries::grants_anyone, quotas::Growth},
};

/// The permissions of this many nodes are tried in one transaction.
pub(super) const NODES_A_TRIAL: usize = 250;

/// What a plan does below a node.
#[derive(Default)]
pub(super) struct Below {
    pub(super) created: u32,
    deleted: u32,
    pub(super) skips_numbers: bool,
    /// A child that is created, and one that is deleted.
    first_created: Option<String>,
    first_deleted: Option<String>,
}

/// The nodes whose children or counters a plan changes.
pub(super) type Parents = BTreeMap<String, Below>;

impl Below {
    /// Returns the permissions that the command needs on the node for these writes.
    pub(super) fn needed_perms(&self) -> Perms {
        let only_if = |is_needed: bool, perms| if is_needed || self.skips_numbers { perms } else { Perms::NONE };
        only_if(self.created > 0, Perms::CREATE) | only_if(self.deleted > 0, Perms::DELETE)
    }
}

impl<'a> WritePlan<'a> {
    /// Checks the whole plan, in which counters may advance by `max_counter_steps` in all.
    pub(crate) fn check(self, max_counter_steps: u64) -> Result<Checked<'a>, Failure> {
        self.check_all(max_counter_steps).map_err(with_nothing_changed_note)
    }

    fn check_all(mut self, max_counter_steps: u64) -> Result<Checked<'a>, Failure> {
        self.read_places()?;
        let mut parents = self.parents()?;
        let gaps = self.gaps(&mut parents, max_counter_steps)?;
        self.check_quotas(&parents)?;
        let denied = self.denied(&parents)?;
        self.assign_default_acls(&parents)?;
        let acls = self.schedule_acls(&parents, &denied)?;
        self.check_sizes()?;
        Ok(Checked { plan: self, gaps, acls })
    }

    /// Refuses to delete a node with children that stay.
    pub(crate) fn check_deletions(&self) -> Result<(), Failure> {
        let parents = self.parents().map_err(with_nothing_changed_note)?;
        let deleted = |path: &str| i64::from(parents.get(path).map_or(0, |below| below.deleted));
        let Some((path, _)) = self.deletions.iter().find(|(path, stat)| i64::from(stat.num_children) > deleted(path))
        else {
            return Ok(());
        };
        let message = "the node cannot be deleted: it has children that are ephemeral, unreadable or new";
        Err(with_nothing_changed_note(self.refusal(path, Exit::Conflict, message)))
    }

    pub(super) fn parents(&self) -> Result<Parents, Failure> {
        let mut parents = Parents::new();
        for (position, step) in self.steps.iter().enumerate().filter(|(_, step)| step.old.is_none()) {
            let parent = path::parent(&step.path).unwrap_or("/");
            if self.is_new(parent) && self.positions[parent] > position {
                return Err(self.refusal(&step.path, Exit::NoNode, "the node comes before its parent"));
            }
            let below = parents.entry(parent.to_owned()).or_default();
            below.created += 1;
            below.first_created.get_or_insert_with(|| step.path.to_string());
        }
        for (path, _) in &self.deletions {
            let below = parents.entry(path::parent(path).unwrap_or("/").to_owned()).or_default();
            below.deleted += 1;
            below.first_deleted.get_or_insert_with(|| path.clone());
        }
        Ok(parents)
    }

    fn check_quotas(&self, parents: &Parents) -> Result<(), Failure> {
        let size = |len: i32| usize::try_from(len).unwrap_or(0);
        let mut growth = Growth::new(self.session, self.quotas.iter().cloned());
        for step in self.steps.iter().filter(|step| step.old.is_none() || step.replaces_data()) {
            growth.add(&step.path, step.old.as_ref().map(|old| size(old.stat.data_length)), Some(step.size()));
        }
        for (path, stat) in self.deletions.iter().filter(|_| self.deletes_first()) {
            growth.add(path, Some(size(stat.data_length)), None);
        }
        let is_move = !self.write.is_mirror && !self.deletions.is_empty();
        let why = is_move.then_some("during a move, both the source and its copy count for a moment");
        growth.check().map_err(|failure| self.session.locate(why.into_iter().fold(failure, Failure::with_note)))?;
        let Some((path, _)) = parents.iter().find(|(path, below)| below.skips_numbers && growth.is_full(path)) else {
            return Ok(());
        };
        let message = "the hard quota has no room for the node that advances the counter (--no-counters leaves it)";
        Err(self.refusal(path, Exit::Other, message))
    }

    /// Returns whether deletions have to make room in a quota. Otherwise they come last, so that a
    /// node that has moved is never missing in both places.
    pub(super) fn deletes_first(&self) -> bool {
        self.write.is_mirror && !self.quotas.is_empty()
    }

    /// Returns the permissions that the command needs on a node.
    pub(super) fn needed_perms(&self, path: &str, parents: &Parents) -> Perms {
        let own = if self.step(path).is_some_and(Step::replaces_data) { Perms::WRITE } else { Perms::NONE };
        own | parents.get(path).map_or(Perms::NONE, Below::needed_perms)
    }

    /// Returns the existing nodes whose ACLs deny the command what it needs. Refuses parents that
    /// cannot have children.
    fn denied(&self, parents: &Parents) -> Result<BTreeSet<String>, Failure> {
        let replaced = self.steps.iter().filter(|step| step.replaces_data()).map(|step| &*step.path);
        let mut paths: BTreeSet<&str> = replaced.chain(parents.keys().map(String::as_str)).collect();
        paths.retain(|path| {
            self.step(path).is_none_or(|step| {
                step.old.as_ref().is_some_and(|old| !grants_anyone(&old.acl, self.needed_perms(path, parents)))
            })
        });
        // A real child may have children, which would end a trial of many nodes.
        let ops = |path: &str, is_alone: bool| {
            let needs = self.needed_perms(path, parents);
            let mut ops = Vec::new();
            let real = parents.get(path).and_then(|below| below.first_deleted.clone()).filter(|_| is_alone);
            if needs.contains(Perms::WRITE) {
                ops.push(Op::set_data(path, b"", None).into_owned());
            }
            if needs.contains(Perms::CREATE) || needs.contains(Perms::DELETE) && real.is_none() {
                ops.push(trial::create(&trial::child_of(path)));
            }
            if needs.contains(Perms::DELETE) {
                ops.push(Op::delete(real.unwrap_or_else(|| trial::child_of(path)), None));
            }
            ops
        };
        let paths = Vec::from_iter(paths);
        let of_many = |paths: &&[&str]| paths.iter().flat_map(|path| ops(path, false)).collect();
        let tried = trial::each(self.session, paths.chunks(NODES_A_TRIAL), of_many)?;
        let doubtful = tried.into_iter().filter(|(_, refused)| refused.is_some()).flat_map(|(paths, _)| paths);
        let mut denied = BTreeSet::new();
        for (path, refused) in trial::each(self.session, doubtful, |path| ops(path, true))? {
            match (refused.map(|(_, error)| error), parents.get(*path).and_then(|below| below.first_created.as_ref())) {
                (Some(ErrorCode::NoAuth), _) => _ = denied.insert((*path).to_owned()),
                (Some(ErrorCode::NoNode), Some(child)) => {
                    return Err(self.refusal(child, Exit::NoNode, "the parent does not exist"));
                }
                (Some(error @ ErrorCode::NoChildrenForEphemerals), Some(child)) => {
                    return Err(failure_at(self.session, child, Error::Server(error)));
                }
                // The server checks permissions first.
                _ => {}
            }
        }
        Ok(denied)
    }

    /// Refuses a node that does not fit into a request, by the client's limit or by the server's.
    fn check_sizes(&self) -> Result<(), Failure> {
        let Some(largest) = self.steps.iter().max_by_key(|step| request_bytes(step)) else { return Ok(()) };
        let bytes = request_bytes(largest);
        let limit = self.max_request_bytes;
        if bytes > limit {
            let message = format!("the request would have {bytes} bytes, and the limit is {limit} (--max-size)");
            return Err(self.refusal(&largest.path, Exit::Other, message));
        }
        if bytes <= Limits::default().send_frame_bytes {
            return Ok(());
        }
        // A server closes the connection at a request above its limit, and tells no client that
        // limit. No node has this version.
        let path = trial::child_of("/");
        let op = Op::set_data(&*path, vec![0; bytes - SET_BYTES - path.len()], i32::MIN);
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

/// A transaction that sets data, without path and data: the request's header (8), the operation's
/// (9), two lengths and the version (12), and the end (9). A create has the mode for the version.
const SET_BYTES: usize = 38;

/// Returns the size of the request that writes a node alone.
pub(super) fn request_bytes(step: &Step) -> usize {
    let acl = step.acl.as_deref();
    match step.old {
        None => create_bytes(&step.path, step.size(), acl),
        Some(_) => SET_BYTES + step.path.len() + step.size().max(acl.map_or(0, acl_bytes)),
    }
}

/// Returns the size of the request that creates a node alone.
pub(crate) fn create_bytes(path: &str, data_bytes: usize, acl: Option<&[Acl]>) -> usize {
    SET_BYTES + path.len() + data_bytes + acl.map_or_else(|| acl_bytes(&Acl::open()), acl_bytes)
}

fn acl_bytes(acl: &[Acl]) -> usize {
    let entry =
        |Acl { id, .. }: &Acl| 12 + id.scheme.as_deref().map_or(0, str::len) + id.id.as_deref().map_or(0, str::len);
    4 + acl.iter().map(entry).sum::<usize>()
}
