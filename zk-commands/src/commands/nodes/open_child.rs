//! Warns when `create` or `set --create` makes an open node below a private one.
//!
//! ZooKeeper does not inherit ACLs, so all clients can read such a node if they know its path. A
//! node is *private* if not all clients may read it.

use zk_blocking::Wait;
use zk_proto::{
    acl::Perms,
    client::{Error, ResponseFuture},
    code::ErrorCode,
    path,
    record::{Acl, Stat},
    request::Create2,
};

use crate::{
    options::Options,
    session::Session,
    tree::acl_entries::{grants_anyone, open_if_empty},
};

/// A read of the ACL of the existing node below which a command creates open nodes.
pub(super) struct ParentCheck {
    server_path: String,
    acl: ResponseFuture<(Vec<Acl>, Stat)>,
}

impl ParentCheck {
    /// Sends the read for the parent of `create`, unless the user has given or configured an ACL.
    /// Call this before sending `create`, so that both requests share a round trip.
    pub(super) fn start(session: &Session, options: &Options, create: &Create2<'_>) -> Option<Self> {
        if create.acl.is_some() || !matches!(options.default_acl(), Ok(None)) {
            return None;
        }
        let chroot = session.client.root();
        let is_sequential = create.mode.is_sequential();
        let child =
            if is_sequential { chroot.to_server_sequential(create.path) } else { chroot.to_server(create.path) };
        // A sequential node with the path `/` is a child of the root.
        Some(Self::of(session, path::parent(&child).unwrap_or("/")))
    }

    /// Sends the read for the node at `server_path`.
    pub(super) fn of(session: &Session, server_path: &str) -> Self {
        let acl = session.send_read(session.without_chroot.get_acl(server_path));
        Self { server_path: server_path.to_owned(), acl }
    }

    /// Warns if the node is private. `created` is the new node below it.
    pub(super) fn warn_if_private(self, session: &mut Session, created: &str) {
        let is_private = match self.acl.wait() {
            Ok((acl, _)) => !grants_anyone(&open_if_empty(acl), Perms::READ),
            Err(Error::Server(ErrorCode::NoAuth)) => true,
            // The node has been created, so a failed read must not fail the command.
            Err(_) => false,
        };
        if is_private {
            let parent = session.client.root().to_client(&self.server_path).unwrap_or(&self.server_path);
            session.output.warn(format_args!(
                "{created}: the new node is open to all clients, although {parent} is private: nodes do \
                 not inherit ACLs (see --acl and ZK_DEFAULT_ACL)"
            ));
        }
    }
}
