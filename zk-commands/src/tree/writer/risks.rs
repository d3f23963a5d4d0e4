//! Finds the writes of a plan that the user must confirm, because they take access from other
//! clients or may be lost.

use std::collections::BTreeSet;

use zk_proto::{
    acl::{Perms, is_for_children_only},
    code::ErrorCode,
    record::Acl,
};

use super::{
    acl_updates::AclUpdate,
    failure_at,
    own_ids::{has_auth_entry, own_entries, with_own_ids},
    plan::{NodeWrite, WritePlan},
};
use crate::{
    failure::{Exit, Failure, ReadError},
    tree::{acl_entries::grants_anyone, affected_nodes::AffectedNodes, window::pipelined},
};

impl WritePlan<'_> {
    /// Describes the risk if a protected node gets another ACL. A copy that is meant for the data
    /// would otherwise lock out the target's clients, and let in those of the source.
    pub(super) fn risk_of_replacing_acls(&self, updates: &[AclUpdate]) -> Result<Option<String>, Failure> {
        // If all clients may change an ACL, it protects nothing.
        let protected = || updates.iter().filter(|update| !grants_anyone(&update.old_acl, Perms::ADMIN));
        let own = self.ids_for_auth(protected().map(|update| &*update.final_request.acl))?;
        let mut replaced = AffectedNodes::default();
        for AclUpdate { old_acl, final_request } in protected() {
            if !is_stored_as(&final_request.acl, old_acl, own.as_deref()) {
                replaced.add(self.client_path(&final_request.path));
            }
        }
        let remedy = if self.write_options.is_upload { "leave out --acl" } else { "add --no-acl" };
        Ok(replaced.describe(&format!("the node is protected, and would get another ACL, unless you {remedy}")))
    }

    /// Describes the risk if a node that looks like a recipe's container gets data. Servers do not
    /// reveal a node's type, but such a container is empty, and no client may write it.
    pub(super) fn risk_of_filling_containers(&self) -> Result<Option<String>, Failure> {
        let fills_empty_node = |write: &&NodeWrite| {
            write.size() > 0 && write.existing.as_ref().is_some_and(|old| old.stat.data_length == 0)
        };
        let filled = self.writes.iter().filter(fills_empty_node);
        // The plan has not read the ACLs that it keeps, and the super user may write regardless.
        let client = &self.session.without_chroot;
        let get_acl = |write: &&NodeWrite| self.session.send_read(client.get_acl(&write.path));
        let mut containers = AffectedNodes::default();
        for (write, read) in pipelined(self.session, filled, get_acl) {
            match read {
                Ok((acl, _)) if is_for_children_only(&acl) => containers.add(self.client_path(&write.path)),
                Ok(_) => {}
                Err(error) if matches!(error.code(), Some(ErrorCode::NoNode | ErrorCode::NoAuth)) => {}
                Err(error) => return Err(failure_at(self.session, &write.path, ReadError(error))),
            }
        }
        Ok(containers.describe(
            "no client may write this node, so it may be the container of a lock: unless you stop its programs and \
             delete it first, the server may delete it with the new data",
        ))
    }

    /// Returns an entry for each id that the scheme `auth` stands for. Returns `None` if none of
    /// `acls` has such an entry, or if the ids are unknown.
    pub(super) fn ids_for_auth<'n>(
        &self,
        mut acls: impl Iterator<Item = &'n [Acl]>,
    ) -> Result<Option<Vec<Acl>>, Failure> {
        if !acls.any(has_auth_entry) {
            return Ok(None);
        }
        let root = self.session.client.root().to_client(&self.root).unwrap_or("/");
        match own_entries(self.session, root, self.options) {
            Ok(own) => Ok(Some(own)),
            Err(failure) if failure.is(Exit::Other) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    fn client_path<'p>(&self, server_path: &'p str) -> &'p str {
        self.session.client.root().to_client(server_path).unwrap_or(server_path)
    }
}

/// Returns whether a node that has the ACL `stored` is known to keep its entries when it gets
/// `new`. `own` is the result of [`WritePlan::ids_for_auth`].
pub(super) fn is_stored_as(new: &[Acl], stored: &[Acl], own: Option<&[Acl]>) -> bool {
    // The order of the entries has no effect.
    let entries = |acl: &[Acl]| BTreeSet::from_iter(acl.iter().map(Acl::to_string));
    entries(&own.map_or_else(|| new.to_vec(), |own| with_own_ids(new, own))) == entries(stored)
}
