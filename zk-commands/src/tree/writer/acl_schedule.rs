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
//! So while the command writes, each node has an ACL that leaks nothing: the old one, the final one
//! or, if both would leak, the final one without its new readers. If that ACL does not let the
//! command finish, the node also gets a [*temporary entry*](Grants::with_temporary_entry) for the
//! command, which the last writes remove. An ACL with such an entry is an *interim* ACL.
//!
//! As a result, an interruption is safe at any point. The command's credentials can still finish
//! every node, and other clients have only access that the old or the final ACL gives them.

use std::{collections::BTreeSet, rc::Rc, slice};

use zk_proto::{acl::Perms, record::Acl};

use super::{
    acl_updates::{AclUpdate, SetAcl},
    check::ChangesByParent,
    failure_at,
    grants::Grants,
    new_acl::risk_of_lockout,
    plan::WritePlan,
};
use crate::{
    failure::{Exit, Failure},
    session::Session,
    text::and_others,
    tree::acl_entries::reveals_more,
};

const LOCKED_OUT: &str = "the ACL would keep this command from finishing the node: run it with \
                          any credentials (--auth), which get an entry until the end";

/// The `setACL` requests of a plan.
#[derive(Default)]
pub(super) struct AclSchedule {
    /// Sent before all other writes.
    pub(super) before: Vec<SetAcl>,
    /// Sent after all other writes, children first.
    pub(super) after: Vec<SetAcl>,
    /// The number of nodes that have a temporary entry during the other writes.
    pub(super) temporary_entries: usize,
    /// Describes how the final ACLs change who may use existing nodes, including the command.
    pub(super) risks: Vec<String>,
    /// Set if an ACL from the source gives `ADMIN` on a new node only to other clients.
    pub(super) lockout_of_new_nodes: Option<String>,
}

impl WritePlan<'_> {
    /// Decides when each ACL of the plan is set. It first checks the ACLs, and writes nothing.
    ///
    /// * `parents` tells for each node whether the plan creates or deletes children of it.
    /// * `denied` has the existing nodes whose current ACLs forbid a write of the plan.
    pub(super) fn schedule_acls(
        &mut self,
        parents: &ChangesByParent,
        denied: &BTreeSet<String>,
    ) -> Result<AclSchedule, Failure> {
        let (updates, grants) = self.checked_acl_updates(parents, denied)?;

        let final_acls = updates.iter().map(|update| (&*update.final_request.path, &*update.final_request.acl));
        let risks = [
            self.risk_of_replacing_acls(&updates)?,
            self.risk_of_opening(&updates),
            self.risk_of_lockout(&grants, final_acls),
        ];
        let mut schedule = AclSchedule {
            risks: risks.into_iter().flatten().collect(),
            lockout_of_new_nodes: self.risk_of_lockout(&grants, self.new_nodes_with_admin()),
            ..AclSchedule::default()
        };
        self.schedule_new_nodes(&mut schedule, &grants, parents)?;
        for update in updates {
            // `WRITE` to replace the node's data, `CREATE` and `DELETE` for its children.
            let needed = self.needed_perms(&update.final_request.path, parents);
            let old_acl_denies_writes = denied.contains(&*update.final_request.path);
            match update.timing(&grants, needed, old_acl_denies_writes) {
                Timing::Before => schedule.before.push(update.final_request),
                Timing::After => schedule.after.push(update.final_request),
                Timing::AfterInterim(safe_entries) => {
                    let interim =
                        add_temporary_entry(self.session, &grants, &update.final_request.path, &safe_entries)?;
                    schedule.push_with_interim(interim, update.final_request);
                }
            }
        }
        // A path sorts after its parent's path, so descending order puts children first.
        schedule.after.sort_by(|one, other| other.path.cmp(&one.path));
        Ok(schedule)
    }

    /// Describes the risk if the command lacks `ADMIN` under one of these final ACLs.
    fn risk_of_lockout<'n>(
        &self,
        grants: &Grants,
        nodes: impl Iterator<Item = (&'n str, &'n [Acl])>,
    ) -> Option<String> {
        let mut locked = nodes.filter(|(_, acl)| !grants.allows(acl, Perms::ADMIN));
        let (path, acl) = locked.next()?;
        let path = self.session.client.root().to_client(path).unwrap_or(path);
        Some(risk_of_lockout(grants, path, acl)? + &and_others(locked.count()))
    }

    /// Returns the new nodes whose ACLs come from the source, and give `ADMIN` to some client. Any
    /// other ACL, such as `world:anyone:r`, is meant to be final.
    fn new_nodes_with_admin(&self) -> impl Iterator<Item = (&str, &[Acl])> {
        let new_nodes = self.writes.iter().filter(|write| write.is_create() && write.has_source_acl);
        let with_acls = new_nodes.filter_map(|write| Some((&*write.path, write.acl.as_deref()?)));
        with_acls.filter(|(_, acl)| acl.iter().any(|entry| entry.perms.contains(Perms::ADMIN)))
    }

    /// Finds the new nodes whose final ACLs would forbid the plan's writes below them. Each is
    /// created with a temporary entry, and gets its final ACL at the end.
    fn schedule_new_nodes(
        &mut self,
        schedule: &mut AclSchedule,
        grants: &Grants,
        parents: &ChangesByParent,
    ) -> Result<(), Failure> {
        for write in self.writes.iter_mut().filter(|write| write.is_create()) {
            let Some(final_acl) = write.acl.clone() else { continue };
            let Some(writes_below) = parents.get(&*write.path) else { continue };
            if !grants.allows(&final_acl, writes_below.needed_perms()) {
                // The node is created with `write.acl`. The final ACL moves to the schedule.
                write.acl = Some(add_temporary_entry(self.session, grants, &write.path, &final_acl)?);
                schedule.temporary_entries += 1;
                // A new node has ACL version 0.
                schedule.after.push(SetAcl { path: write.path.clone(), acl: final_acl, version: 0 });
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
    /// `needed` has the permissions that the plan's writes need on the node.
    fn timing(&self, grants: &Grants, needed: Perms, old_acl_denies_writes: bool) -> Timing {
        let old_acl = &*self.old_acl;
        let final_acl = &*self.final_request.acl;
        match self.safe_acl(needed) {
            // The old ACL is safe and allows the writes, so it can stay until the end.
            SafeAcl::Both | SafeAcl::OnlyOld if !old_acl_denies_writes => Timing::After,
            // The final ACL is safe and allows the writes, so it can be set at once.
            SafeAcl::Both | SafeAcl::OnlyFinal if grants.allows(final_acl, needed) => Timing::Before,
            // No safe ACL allows the writes, so a safe one gets a temporary entry.
            SafeAcl::Both | SafeAcl::OnlyFinal => Timing::AfterInterim(final_acl.to_vec()),
            SafeAcl::OnlyOld => Timing::AfterInterim(old_acl.to_vec()),
            // Only the clients that may read under both ACLs keep their access during the writes.
            SafeAcl::Neither => {
                let adds_reader = |entry: &Acl| reveals_more(slice::from_ref(entry), old_acl);
                Timing::AfterInterim(final_acl.iter().filter(|entry| !adds_reader(entry)).cloned().collect())
            }
        }
    }

    fn safe_acl(&self, needed: Perms) -> SafeAcl {
        let replaces_data = needed.contains(Perms::WRITE);
        if !replaces_data {
            return SafeAcl::Both;
        }
        let old_acl_leaks_new_data = reveals_more(&self.old_acl, &self.final_request.acl);
        let final_acl_leaks_old_data = reveals_more(&self.final_request.acl, &self.old_acl);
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
    fn push_with_interim(&mut self, interim: Rc<[Acl]>, final_request: SetAcl) {
        let version = final_request.version;
        self.before.push(SetAcl { path: final_request.path.clone(), acl: interim, version });
        // Setting the interim ACL raises the ACL version by one.
        self.after.push(SetAcl { version: version.wrapping_add(1), ..final_request });
        self.temporary_entries += 1;
    }
}

/// Returns `acl` with a temporary entry for the command. Fails if the entry would have no identity
/// to name: the command has no credentials, and no entry of `acl` gives it `ADMIN`.
fn add_temporary_entry(session: &Session, grants: &Grants, path: &str, acl: &[Acl]) -> Result<Rc<[Acl]>, Failure> {
    grants.with_temporary_entry(acl).ok_or_else(|| failure_at(session, path, Failure::new(Exit::NoAuth, LOCKED_OUT)))
}
