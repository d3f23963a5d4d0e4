//! Helpers that check the ACLs of created nodes, and which nodes are containers.

use crate::prelude::*;

/// Long enough for the server to delete nested empty containers. It looks for them every 10 s.
pub(crate) const CONTAINER_CLEANUP_MS: u64 = 60_000;

/// Returns an ACL that gives the test clients all permissions. `mark` makes it distinguishable.
pub(crate) fn marked_acl(mark: u8) -> Vec<Acl> {
    vec![Acl::ip(Perms::ALL, "127.0.0.1"), Acl::ip(Perms::READ, &format!("10.0.0.{mark}"))]
}

/// Returns `acl` as a recipe's container gets it.
pub(crate) fn without_write(acl: Vec<Acl>) -> Vec<Acl> {
    acl.into_iter().map(|entry| Acl { perms: Perms(entry.perms.0 & !Perms::WRITE.0), ..entry }).collect()
}

pub(crate) fn with_default_acl(builder: Builder) -> Builder {
    builder.default_acl(&marked_acl(0))
}

#[track_caller]
pub(crate) fn assert_acls<const N: usize>(env: &TestEnv, expected: [(&str, Vec<Acl>); N]) {
    assert_eq!(env.acls_by_path(), BTreeMap::from(expected.map(|(path, acl)| (path.to_string(), acl))));
}
