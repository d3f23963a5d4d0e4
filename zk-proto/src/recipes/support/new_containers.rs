//! Deletes the path of a lock together with its first node.
//!
//! By default, the servers delete at most 10,000 containers a minute (`znode.container.maxPerMinute`).
//! Locks on new paths, such as one for each order, would pile up beyond that rate.
//!
//! A client may delete only a container that it has created itself, because no reply distinguishes a
//! container from a persistent node. While its node exists, that container cannot have been replaced.
//! So one transaction deletes both.
//!
//! A path that the client has to create a second time is in regular use, and stays.

use crate::{
    SessionId,
    client::{Client, Error},
    path,
};

/// How many containers directly above a node are deleted with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NewContainers(usize);

impl NewContainers {
    /// Returns the `levels` that the client has just created, from `parent` upwards. Returns none if it
    /// has created `parent` before.
    pub(super) fn on_first_use(client: &Client, parent: &str, levels: usize) -> Self {
        Self(if levels > 0 && client.note_created_path(parent) { levels } else { 0 })
    }

    /// Leaves the outer of two containers to a node in another inner one, which outlives this node.
    pub(crate) fn leave_outer_to<'a>(&mut self, others: impl IntoIterator<Item = &'a mut Self>) {
        if self.0 == 2
            && let Some(other) = others.into_iter().find(|other| other.0 == 1)
        {
            self.0 = 1;
            other.0 = 2;
        }
    }

    /// Deletes `node` and the containers, or nothing. Returns false if the caller still has to delete
    /// the node: usually because another contender has come.
    pub(super) async fn try_delete_with(self, client: &Client, session: SessionId, node: &str) -> Result<bool, Error> {
        if self.0 == 0 {
            return Ok(false);
        }
        let paths = core::iter::successors(Some(node), |child| path::parent(child)).take(self.0 + 1);
        let deletes = paths.fold(client.multi(), |multi, path| multi.delete(path, None));
        // Boxing the rare case keeps every removal small.
        match Box::pin(deletes.in_session(session).expect_acl_error().into_future()).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_certainly_not_applied() => Ok(false),
            Err(error) => Err(error),
        }
    }
}
