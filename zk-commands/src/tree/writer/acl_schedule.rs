//! Decides when each node gets its final ACL: before the command's other writes, or after them.
//!
//! Setting an ACL at the wrong time causes two kinds of problems:
//!
//! * **The command locks itself out.** If an import creates `/app` with its final ACL
//!   `world:anyone:r`, it cannot create `/app/db`.
//! * **Data leaks.** If a public node is overwritten with a secret, the ACL must change before the
//!   data. If a secret is overwritten with public data, the ACL must change after the data. No
//!   transaction can change both at once, because a transaction cannot contain `setACL`.
//!
//! So while the command writes, each node has its old ACL, its final ACL, or only those entries of
//! the final ACL that add no reader. If that does not let the command finish, the node also gets a
//! [*temporary entry*](Grants::with_temporary_entry) for the command, which the last writes remove.
//! An ACL with such an entry is an *interim* ACL.
//!
//! As a result, an interruption is safe at any point. The command's credentials can still finish
//! every node, and no other client has access that neither ACL gives it.
//!
//! The input is a [`WritePlan`]. It has a *step* for each node to create or overwrite. A step has
//! the node's current state in `old` (`None` for a new node), and its final ACL in `acl` (`None`
//! if the plan sets none).

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    slice,
};

use zk_proto::{acl::Perms, client::Error, code::ErrorCode, record::Acl};

use super::{
    check::Parents, failure_at, grants::Grants, opened_nodes::OpenedNodes, plan::WritePlan, trial::wrong_version,
};
use crate::{
    failure::{Exit, Failure, ReadError},
    note::note,
    session::Session,
    tree::{
        acl_entries::{effective, grants_anyone, has_masked_users, reveals_more, unmasked},
        rebase::relative_path,
        window::pipelined,
    },
};

const LOCKED_OUT: &str = "the access control list would keep this command from finishing the node: run it with \
                          any credentials (--auth), which get an entry until the end";

/// The arguments of one `setACL` request.
pub(super) struct SetAcl {
    pub(super) path: Rc<str>,
    pub(super) acl: Rc<[Acl]>,
    /// The ACL version that the node must have.
    pub(super) version: i32,
}

/// The `setACL` requests of a plan.
#[derive(Default)]
pub(super) struct AclSchedule {
    /// Sent before all other writes.
    pub(super) before: Vec<SetAcl>,
    /// Sent after all other writes, children first.
    pub(super) after: Vec<SetAcl>,
    /// The number of nodes that have a temporary entry during the other writes.
    pub(super) temporary_entries: usize,
}

/// An existing node whose ACL must change, permanently or only while the command writes.
struct AclUpdate {
    old_acl: Vec<Acl>,
    /// The request that sets the final ACL.
    set_final: SetAcl,
}

impl WritePlan<'_> {
    /// Checks the plan's ACLs, and decides when each is set.
    ///
    /// * `parents` tells for each node whether the plan creates or deletes children of it.
    /// * `denied` has the existing nodes whose current ACLs forbid a write of the plan.
    pub(super) fn schedule_acls(
        &mut self,
        parents: &Parents,
        denied: &BTreeSet<String>,
    ) -> Result<AclSchedule, Failure> {
        let mut updates = self.planned_acl_updates(denied);
        updates.extend(self.updates_restoring_old_acl(denied)?);
        let grants = self.check_final_acls(&updates)?;
        self.skip_finished_nodes(&mut updates, &grants, parents);
        self.check_admin_permission(&updates)?;
        self.note_opened_nodes(&updates);

        let mut schedule = AclSchedule::default();
        self.schedule_new_nodes(&mut schedule, &grants, parents)?;
        for update in updates {
            // `WRITE` to replace the node's data, `CREATE` and `DELETE` for its children.
            let needed = self.needed_perms(&update.set_final.path, parents);
            let is_denied = denied.contains(&*update.set_final.path);
            match update.timing(&grants, needed, is_denied) {
                Timing::Before => schedule.before.push(update.set_final),
                Timing::After => schedule.after.push(update.set_final),
                Timing::AfterInterim(interim) => {
                    let interim = add_temporary_entry(self.session, &grants, &update.set_final.path, &interim)?;
                    schedule.push_with_interim(interim, update.set_final);
                }
            }
        }
        // A path sorts after its parent's path, so descending order puts children first.
        schedule.after.sort_by(|one, other| other.path.cmp(&one.path));
        Ok(schedule)
    }

    /// Returns an update for each existing node for which the plan has an ACL, if that ACL differs
    /// from the current one. A `denied` node gets one even if its ACL stays the same, because it
    /// needs a temporary entry.
    fn planned_acl_updates(&self, denied: &BTreeSet<String>) -> Vec<AclUpdate> {
        let mut updates = Vec::new();
        for step in &self.steps {
            let (Some(old), Some(acl)) = (&step.old, &step.acl) else { continue };
            if **acl != *old.acl || denied.contains(&*step.path) {
                let set_final = SetAcl { path: step.path.clone(), acl: acl.clone(), version: old.stat.aversion };
                updates.push(AclUpdate { old_acl: old.acl.clone(), set_final });
            }
        }
        updates
    }

    /// Returns an update for each `denied` node for which the plan has no ACL. Its final ACL is the
    /// one that it has now, so the update only serves to give it a temporary entry in between.
    ///
    /// Only `zk mirror` may do that: see [`check_restorable`](Self::check_restorable).
    fn updates_restoring_old_acl(&self, denied: &BTreeSet<String>) -> Result<Vec<AclUpdate>, Failure> {
        let paths: Vec<_> =
            denied.iter().filter(|path| self.step(path).is_none_or(|step| step.acl.is_none())).collect();
        self.check_restorable(&paths)?;

        let Session { without_chroot: client, request_timeout, .. } = self.session;
        let mut updates = Vec::new();
        for (path, read) in pipelined(paths, |path| client.get_acl(path).resend().timeout(*request_timeout).send()) {
            let (acl, stat) = read.map_err(|error| failure_at(self.session, path, ReadError(error)))?;
            // ClickHouse Keeper returns an empty ACL for an open node. This makes it the open ACL.
            let acl = effective(acl);
            let set_final = SetAcl { path: path.as_str().into(), acl: acl.clone().into(), version: stat.aversion };
            updates.push(AclUpdate { old_acl: acl, set_final });
        }
        Ok(updates)
    }

    /// Fails with `NoAuth` unless a temporary entry on each of `paths` can be removed again.
    ///
    /// An interrupted command leaves the entry behind, and a second run has to remove it. The plan
    /// has no ACL for these nodes, so most commands could not tell which ACL to restore.
    /// `zk mirror` can: unless `--no-acl` is given, it compares the ACL of every node in its tree
    /// with the source.
    fn check_restorable(&self, paths: &[&String]) -> Result<(), Failure> {
        let deleted: BTreeSet<_> = self.deletions.iter().map(|(path, _)| path).collect();
        let mirrors_acls = self.write.is_mirror && !self.write.no_acl;
        for path in paths {
            // `mirror` compares no node outside its tree, such as the parent of the root.
            let is_in_tree = relative_path(path, &self.root).is_some();
            // A deleted node cannot get its ACL back: the last `setACL` would fail.
            let is_restorable = mirrors_acls && is_in_tree && !deleted.contains(path);
            if !is_restorable {
                return Err(failure_at(self.session, path, Error::Server(ErrorCode::NoAuth)));
            }
        }
        Ok(())
    }

    /// Fails if the server would refuse a final ACL, or drop one of its entries. Returns the
    /// [`Grants`], which tell what each final or old ACL allows the command to do.
    fn check_final_acls(&self, updates: &[AclUpdate]) -> Result<Grants, Failure> {
        let new_nodes = self.steps.iter().filter(|step| step.old.is_none());
        let of_new_nodes = new_nodes.filter_map(|step| Some((&*step.path, step.acl.as_deref()?)));
        let of_existing_nodes = updates.iter().map(|update| (&*update.set_final.path, &*update.set_final.acl));
        let mut final_acls: Vec<(&str, &[Acl])> = of_new_nodes.chain(of_existing_nodes).collect();
        // Neighbouring nodes mostly have the same ACL, which needs only one check.
        final_acls.dedup_by_key(|(_, acl)| *acl);

        let old_acls = updates.iter().map(|update| &*update.old_acl);
        let grants = Grants::probe(self.session, &self.root, final_acls.iter().map(|(_, acl)| *acl).chain(old_acls))?;
        for (path, acl) in final_acls {
            grants.check_stored_in_full(acl).map_err(|failure| failure_at(self.session, path, failure))?;
        }
        Ok(grants)
    }

    /// Removes the updates of nodes that an interrupted run seems to have finished.
    ///
    /// If the final ACL does not give the command `ADMIN`, the server hides its password hashes. A
    /// second run then sees `digest:bob:x:r` where it wants `digest:bob:HASH:r`, and may not set
    /// the ACL again. Such a node counts as finished if the plan has no other write for it.
    fn skip_finished_nodes(&self, updates: &mut Vec<AclUpdate>, grants: &Grants, parents: &Parents) {
        let seems_finished = |AclUpdate { old_acl, set_final }: &AclUpdate| {
            // `unmasked` fills in the hidden hashes from the final ACL.
            let is_equal_but_for_hashes =
                has_masked_users(old_acl) && unmasked(old_acl, &set_final.acl) == *set_final.acl;
            is_equal_but_for_hashes
                && !grants.allows(&set_final.acl, Perms::ADMIN)
                && self.needed_perms(&set_final.path, parents) == Perms::NONE
        };
        let count_before = updates.len();
        updates.retain(|update| !seems_finished(update));
        let finished_nodes = count_before - updates.len();
        if finished_nodes > 0 {
            note(format_args!(
                "zk: {finished_nodes} nodes keep their lists, which have the wanted users and permissions; the server \
                 hides the hashes of their passwords, so these were not compared"
            ));
        }
    }

    /// Fails if the command may not replace one of the old ACLs.
    ///
    /// The test is a `setACL` with a wrong version, which changes nothing. The server checks the
    /// permission before the version, so `BadVersion` means that the command has the permission.
    fn check_admin_permission(&self, updates: &[AclUpdate]) -> Result<(), Failure> {
        // One test for each distinct ACL is enough, and none if all clients have `ADMIN`.
        let mut first_by_acl = BTreeMap::new();
        for update in updates.iter().filter(|update| !grants_anyone(&update.old_acl, Perms::ADMIN)) {
            let entries: Vec<String> = update.old_acl.iter().map(Acl::to_string).collect();
            first_by_acl.entry(entries).or_insert(update);
        }
        let Session { without_chroot: client, request_timeout, .. } = self.session;
        let send_test = |AclUpdate { old_acl, set_final }: &&AclUpdate| {
            let version = wrong_version(set_final.version);
            client.set_acl(&set_final.path, old_acl).version(version).timeout(*request_timeout).send()
        };
        for (update, result) in pipelined(first_by_acl.into_values(), send_test) {
            match result {
                // `InvalidAcl` rejects the old ACL in the test, so the test is inconclusive. Carry
                // on: if the permission is missing, the real `setACL` will fail.
                Ok(_) | Err(Error::Server(ErrorCode::BadVersion | ErrorCode::InvalidAcl)) => {}
                Err(error) => return Err(failure_at(self.session, &update.set_final.path, ReadError(error))),
            }
        }
        Ok(())
    }

    /// Prints a note if a final ACL grants all clients more than the old one.
    fn note_opened_nodes(&self, updates: &[AclUpdate]) {
        let chroot = self.session.client.root();
        let mut opened = OpenedNodes::default();
        for AclUpdate { old_acl, set_final: SetAcl { path, acl, .. } } in updates {
            opened.add_if_opened(chroot.to_client(path).unwrap_or(path), old_acl, acl);
        }
        if let Some(opened) = opened.describe() {
            note(format_args!("zk: {opened}"));
        }
    }

    /// Finds the new nodes whose final ACLs would forbid the plan's writes below them. Each is
    /// created with a temporary entry, and gets its final ACL at the end.
    fn schedule_new_nodes(
        &mut self,
        schedule: &mut AclSchedule,
        grants: &Grants,
        parents: &Parents,
    ) -> Result<(), Failure> {
        for step in self.steps.iter_mut().filter(|step| step.old.is_none()) {
            let Some(final_acl) = step.acl.clone() else { continue };
            let Some(writes_below) = parents.get(&*step.path) else { continue };
            if !grants.allows(&final_acl, writes_below.needed_perms()) {
                // The node is created with `step.acl`. The final ACL moves to the schedule.
                step.acl = Some(add_temporary_entry(self.session, grants, &step.path, &final_acl)?);
                schedule.temporary_entries += 1;
                // A new node has ACL version 0.
                schedule.after.push(SetAcl { path: step.path.clone(), acl: final_acl, version: 0 });
            }
        }
        Ok(())
    }
}

/// When an existing node gets its final ACL, relative to the command's other writes.
enum Timing {
    Before,
    After,
    /// After the other writes. During them, the node has an *interim* ACL: these entries and a
    /// temporary entry.
    AfterInterim(Vec<Acl>),
}

/// Which of its two ACLs a node can have while the command writes, without leaking data.
enum SafeAcl {
    Both,
    /// The final ACL would show the old data to more clients.
    OnlyOld,
    /// The old ACL would show the new data to more clients.
    OnlyFinal,
    /// Each ACL has a reader that the other lacks.
    Neither,
}

impl AclUpdate {
    /// Chooses a timing that lets the command write, and shows no client data that it may not see.
    ///
    /// `needed` has the permissions that the plan's writes need on the node. `is_denied` tells
    /// whether the old ACL lacks one of them.
    fn timing(&self, grants: &Grants, needed: Perms, is_denied: bool) -> Timing {
        let old_acl = &*self.old_acl;
        let final_acl = &*self.set_final.acl;
        match self.safe_acl(needed) {
            // The old ACL is safe and allows the writes, so it can stay until the end.
            SafeAcl::Both | SafeAcl::OnlyOld if !is_denied => Timing::After,
            // The final ACL is safe and allows the writes, so it can be set at once.
            SafeAcl::Both | SafeAcl::OnlyFinal if grants.allows(final_acl, needed) => Timing::Before,
            // No safe ACL allows the writes, so a safe one gets a temporary entry.
            SafeAcl::Both | SafeAcl::OnlyFinal => Timing::AfterInterim(final_acl.to_vec()),
            SafeAcl::OnlyOld => Timing::AfterInterim(old_acl.to_vec()),
            // Only the clients that may read under both ACLs keep their access during the writes.
            SafeAcl::Neither => {
                let shared = final_acl.iter().filter(|entry| !reveals_more(slice::from_ref(entry), old_acl));
                Timing::AfterInterim(shared.cloned().collect())
            }
        }
    }

    fn safe_acl(&self, needed: Perms) -> SafeAcl {
        let replaces_data = needed.contains(Perms::WRITE);
        if !replaces_data {
            return SafeAcl::Both;
        }
        // `reveals_more(a, b)` tells whether a client can get the data under `a` but not `b`.
        let old_acl_leaks_new_data = reveals_more(&self.old_acl, &self.set_final.acl);
        let final_acl_leaks_old_data = reveals_more(&self.set_final.acl, &self.old_acl);
        match (old_acl_leaks_new_data, final_acl_leaks_old_data) {
            (false, false) => SafeAcl::Both,
            (false, true) => SafeAcl::OnlyOld,
            (true, false) => SafeAcl::OnlyFinal,
            (true, true) => SafeAcl::Neither,
        }
    }
}

impl AclSchedule {
    /// Schedules two requests for an existing node: `interim` first, and the final ACL at the end.
    fn push_with_interim(&mut self, interim: Rc<[Acl]>, set_final: SetAcl) {
        let version = set_final.version;
        self.before.push(SetAcl { path: set_final.path.clone(), acl: interim, version });
        // Setting the interim ACL raises the ACL version by one.
        self.after.push(SetAcl { version: version.wrapping_add(1), ..set_final });
        self.temporary_entries += 1;
    }
}

/// Returns `acl` with a temporary entry for the command. Fails if no such entry is possible.
fn add_temporary_entry(session: &Session, grants: &Grants, path: &str, acl: &[Acl]) -> Result<Rc<[Acl]>, Failure> {
    grants.with_temporary_entry(acl).ok_or_else(|| failure_at(session, path, Failure::new(Exit::NoAuth, LOCKED_OUT)))
}
