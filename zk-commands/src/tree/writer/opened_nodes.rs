//! Collects the nodes that a change of ACLs would open, which needs confirmation.
//!
//! A change *opens* a node if it gives all clients (`world:anyone`) a permission that they lack
//! now. For example, replacing `world:anyone:r` by `world:anyone:rw` opens the node. A node whose
//! ACL all clients may change, such as the container of a recipe, is open already.

use zk_proto::{acl::Perms, record::Acl};

use crate::{
    text::and_others,
    tree::acl_entries::{grants_anyone, has_scheme},
};

/// The number of opened nodes, and the path of the first.
#[derive(Default)]
pub(super) struct OpenedNodes {
    first_path: Option<String>,
    count: usize,
}

impl OpenedNodes {
    /// Counts the node if replacing `old_acl` by `new_acl` opens it.
    pub(super) fn add_if_opened(&mut self, path: &str, old_acl: &[Acl], new_acl: &[Acl]) {
        let had_perms = |entry: &Acl| old_acl.iter().any(|old| old.id == entry.id && old.perms.contains(entry.perms));
        let grants_more = |entry: &Acl| is_for_all(entry) && !grants_anyone(old_acl, entry.perms) && !had_perms(entry);
        if !grants_anyone(old_acl, Perms::ADMIN) && new_acl.iter().any(grants_more) {
            self.first_path.get_or_insert_with(|| path.to_owned());
            self.count += 1;
        }
    }

    /// Returns a message that names the first node and counts the others. `None` if no node is
    /// opened.
    pub(super) fn into_risk(self) -> Option<String> {
        let path = self.first_path?;
        let others = and_others(self.count - 1);
        Some(format!("{path} is protected, but its new ACL grants more to all clients{others}"))
    }
}

/// Returns whether an entry matches every client: `world:anyone`, or a range such as `0.0.0.0/0`.
fn is_for_all(entry: &Acl) -> bool {
    has_scheme(entry, "world") || (has_scheme(entry, "ip") && entry.id.id.as_ref().is_some_and(|id| id.ends_with("/0")))
}
