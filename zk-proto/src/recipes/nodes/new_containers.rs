//! Deletes a lock's container together with the lock node for which the client created it.
//!
//! By default, the servers delete at most 10,000 containers a minute (`znode.container.maxPerMinute`).
//! Locks on new paths, such as one for each order, would pile up beyond that rate.
//!
//! A client may delete only a container that it has created itself, because no reply distinguishes
//! a container from a persistent node. While the lock node exists, that container cannot have been
//! replaced. So one transaction deletes both.
//!
//! A path that the client keeps creating is in regular use, and stays.

use std::sync::Arc;

use super::own_node::OwnNode;
use crate::{
    SessionId,
    client::{Client, Error},
    path,
};

/// How often a client deletes one path. An order may take a few steps under its lock, while a fixed
/// path should soon stop paying for its creation.
const MAX_DELETIONS: u8 = 3;

/// How many containers directly above a node are deleted with it. Of the nodes that have clones, the
/// last to be deleted does that.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewContainers(Option<Arc<usize>>);

impl NewContainers {
    /// Returns the `levels` that the client has just created, from `parent` upwards. Returns none if
    /// `parent` is in regular use.
    pub(in crate::recipes) fn unless_in_regular_use(client: &Client, parent: &str, levels: usize) -> Self {
        Self((levels > 0 && client.count_created_path(parent) <= MAX_DELETIONS).then(|| Arc::new(levels)))
    }

    /// If the internal `lock` has created the semaphore's path, leaves that and the leases' parent to
    /// the last of the `leases`. An existing path may be in use, so its containers stay.
    pub(crate) fn share(lock: &mut OwnNode, leases: &mut [OwnNode]) {
        let is_path_new = lock.containers.0.take().is_some_and(|levels| *levels == 2);
        let is_parent_new = leases.iter().any(|lease| lease.containers.0.is_some());
        lock.containers = Self(is_path_new.then(|| Arc::new(1)));
        let shared = Self((is_path_new && is_parent_new).then(|| Arc::new(2)));
        leases.iter_mut().for_each(|lease| lease.containers = shared.clone());
    }

    /// Deletes `node` and the containers, or nothing. Returns false if the caller still has to delete
    /// the node: usually because another contender has come.
    pub(super) async fn try_delete_with(self, client: &Client, session: SessionId, node: &str) -> Result<bool, Error> {
        let Some(levels) = self.0.and_then(Arc::into_inner) else { return Ok(false) };
        let paths = core::iter::successors(Some(node), |child| path::parent(child)).take(levels + 1);
        let deletes = paths.fold(client.multi(), |multi, path| multi.delete(path, None));
        // Boxing the rare case keeps every removal small.
        match Box::pin(deletes.in_session(session).expect_acl_error().into_future()).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_certainly_not_applied() => Ok(false),
            Err(error) => Err(error),
        }
    }
}
