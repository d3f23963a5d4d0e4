//! Lets the server delete a container whose first child was never created.
//!
//! Suppose that an acquire creates the container `/locks/a`, and is cancelled before it creates its
//! lock node. By default, servers before 3.10 delete only containers that have had a child
//! (ZOOKEEPER-3546), so `/locks/a` would stay. The client therefore adds and removes a child in one
//! transaction.
//!
//! It cannot simply delete `/locks/a`. Another client may just have created that path as a
//! persistent node, and no reply distinguishes such a node from a container.

use std::sync::OnceLock;

use super::cleanup::child;
use crate::{
    Zxid,
    client::{Client, Error},
    code::CreateMode,
    path,
    recipes::requests::session::{retry_in_any_session, sync_then_read},
};

/// A guard for the time between creating a container and creating its first child. If it is dropped
/// after `mark_missing` and without `mark_used`, a background task adds and removes a child.
pub(crate) struct UnusedContainer<'a> {
    client: &'a Client,
    path: &'a str,
    /// Whether the recipe also creates the parent of `path` as a container.
    has_outer_container: bool,
    /// The last zxid that the client had seen when it found the container missing.
    missing_at: OnceLock<Zxid>,
}

impl<'a> UnusedContainer<'a> {
    pub(crate) fn new(client: &'a Client, path: &'a str) -> Self {
        Self { client, path, has_outer_container: false, missing_at: OnceLock::new() }
    }

    /// As [`new`](Self::new), if the recipe also creates the parent of `path` as a container.
    pub(crate) fn nested(client: &'a Client, path: &'a str) -> Self {
        Self { client, path, has_outer_container: true, missing_at: OnceLock::new() }
    }

    /// Records that the container is missing. Call this before creating it.
    pub(crate) fn mark_missing(&self) {
        self.missing_at.get_or_init(|| self.client.last_zxid());
    }

    /// Records that the container has had a child.
    pub(crate) fn mark_used(mut self) {
        self.missing_at.take();
    }
}

impl Drop for UnusedContainer<'_> {
    fn drop(&mut self) {
        let Some(missing_at) = self.missing_at.take() else { return };
        let path = self.path.to_owned();
        // How many nodes, from `path` upwards, the recipe may have created as containers.
        let levels = match self.client.ancestor_mode() {
            // The client is configured to create all missing ancestors as containers.
            CreateMode::Container => usize::MAX,
            _ if self.has_outer_container => 2,
            _ => 1,
        };
        self.client.spawn(|client| async move {
            // An empty node blocks no client, so do not retry if the server refuses.
            _ = retry_in_any_session(&client, || add_and_remove_child(&client, &path, levels, missing_at)).await;
        });
    }
}

/// Creates and deletes a child in the deepest existing container, if that was created after
/// `missing_at` and has never had a child. Checks up to `levels` nodes, from `path` upwards.
/// The containers above the deepest one have a child already.
async fn add_and_remove_child(client: &Client, mut path: &str, levels: usize, missing_at: Zxid) -> Result<(), Error> {
    for _ in 0..levels {
        let Some(parent) = path::parent(path) else { break };
        // Without the sync, a lagging server could miss the new container.
        match sync_then_read(client.sync(path), client.exists(path)).await? {
            None => path = parent,
            Some(stat) if stat.cversion == 0 && stat.czxid > missing_at => {
                let child = child(path, "unused");
                return client.multi().create(&child, b"").delete(&child, None).await.map(drop);
            }
            Some(_) => break,
        }
    }
    Ok(())
}
