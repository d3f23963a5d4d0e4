//! Detects when a watch stays silent because the command may not read the watched node.
//!
//! A server accepts a watch on any path. But since 3.8.4 and 3.9.2, it withholds the
//! events of nodes on which the client lacks `READ` (CVE-2024-23944). So `zk watch /secret` without
//! credentials would print nothing, and the user would think that the node never changes.
//!
//! [`ReadPermission`] tests whether the node is readable now. The ACL can change later, and no
//! event reports that, so `watch` repeats the test.

use std::time::Duration;

use zk_proto::{
    acl::Perms,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    record::Stat,
};

use super::{
    acl_entries::grants_anyone,
    walk::{is_same_node_and_acl, walk_tree, walked_nodes},
};
use crate::{
    failure::{Exit, Failure, Needs},
    interrupt,
    note::note,
    session::Session,
};

/// The descendants of a watched node are checked only if there are at most this many. Each check
/// takes a request, and no events are handled meanwhile.
const MAX_CHECKED_DESCENDANTS: usize = 1000;

/// Tracks whether the session may read a watched node.
pub(crate) struct ReadPermission<'a> {
    client: Client,
    request_timeout: Duration,
    path: &'a str,
    /// The node's `Stat` at the last successful read of its data.
    last_read: Option<Stat>,
    /// Whether the node was unreadable at the last check that got an answer.
    is_denied: bool,
}

impl<'a> ReadPermission<'a> {
    pub(crate) fn new(session: &Session, path: &'a str) -> Self {
        let client = session.client.clone();
        Self { client, request_timeout: session.request_timeout, path, last_read: None, is_denied: false }
    }

    /// Fails if the node is unreadable.
    pub(crate) fn require(&mut self) -> Result<(), Failure> {
        match interrupt::wait(self.test_read())? {
            Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NoAuth) => {
                Err(Needs::READ.denial().about(self.path))
            }
            // The watcher reports a lost connection or session, so this check need not.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Prints a warning if the node has become unreadable. Fails only as [`interrupt::wait`] does.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        match interrupt::wait(self.test_read())? {
            Ok(()) => self.is_denied = false,
            Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NoNode) => self.is_denied = false,
            Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NoAuth) => {
                if !self.is_denied {
                    warn_unreadable(self.path);
                }
                self.is_denied = true;
            }
            // The watcher reports a lost connection or session, so this check need not.
            Err(_) => {}
        }
        Ok(())
    }

    /// For a recursive watch: if the tree is small, warns of the first unreadable descendant.
    pub(crate) fn check_descendants(&self, session: &Session) -> Result<(), Failure> {
        if !self.is_tree_small()? {
            return Ok(());
        }
        // Lists the children of each node, which needs `READ`. `skip(1)` omits the watched node.
        let walk = walk_tree(&self.client, session, self.path)?.paths_only();
        // An outer error ends the walk, whereas an error in `listing` concerns only that node.
        // `take` applies the limit again, because the tree may have grown since it was counted.
        let mut descendants = walked_nodes(walk, self.path).map_while(Result::ok).skip(1).take(MAX_CHECKED_DESCENDANTS);
        let is_no_auth = |failure: &Failure| failure.is(Exit::NoAuth);
        if let Some((position, _)) = descendants.find(|(_, listing)| listing.as_ref().is_err_and(is_no_auth)) {
            warn_unreadable(&position.path);
        }
        // Any error ends the walk silently, but Ctrl-C must end the command.
        interrupt::check()
    }

    /// Returns whether the node is known to have at most [`MAX_CHECKED_DESCENDANTS`].
    fn is_tree_small(&self) -> Result<bool, Failure> {
        let request = self.client.get_all_children_number(self.path).timeout(self.request_timeout);
        let Ok(count) = interrupt::wait(request)? else { return Ok(false) };
        Ok(usize::try_from(count).is_ok_and(|count| count <= MAX_CHECKED_DESCENDANTS))
    }

    /// Fails with `NoAuth` if the session lacks `READ` on the node.
    ///
    /// A successful `getACL` does not prove `READ`, because `ADMIN` allows it too. A successful
    /// `getData` does, but the data may be large. So this reads the data only if the ACL does not
    /// let all clients read, and has changed since the last successful read.
    async fn test_read(&mut self) -> Result<(), Error> {
        let (acl, stat) = self.client.get_acl(self.path).timeout(self.request_timeout).await?;
        let was_read_under_this_acl = self.last_read.as_ref().is_some_and(|last| is_same_node_and_acl(last, &stat));
        if grants_anyone(&acl, Perms::READ) || was_read_under_this_acl {
            return Ok(());
        }
        match self.client.get_data(self.path).timeout(self.request_timeout).await {
            Ok(_) => {}
            // A reply that is too large also shows that the server has allowed the read.
            Err(error) if matches!(error.kind(), ErrorKind::ReplyTooLarge { .. }) => {}
            Err(error) => return Err(error),
        }
        self.last_read = Some(stat);
        Ok(())
    }
}

fn warn_unreadable(path: &str) {
    note(format_args!(
        "zk: warning: {path}: your credentials (\"zk whoami\") lack the permission to read this node, so the server \
         may report none of its changes"
    ));
}
