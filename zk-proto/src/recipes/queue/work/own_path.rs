//! Lists the entries of a work queue, and looks for [another queue's items](foreign) at its path.
//!
//! In the native layout and in kazoo's, a work queue at `/jobs` has its entries below
//! `/jobs/entries`. All other queues put theirs directly below `/jobs`. So a worker that finds no
//! entry also lists `/jobs`: once, and whenever `/jobs/entries` is missing.

use std::sync::atomic::Ordering::Relaxed;

use super::raw::RawQueue;
use crate::{
    SessionId,
    client::Error,
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        queue::entries::{foreign, store::WatchedChildren},
        requests::{recheck::CheckedWatcher, session::retry_in_session},
    },
    request::Children,
};

impl RawQueue {
    /// Returns `None` if the parent of the entries is missing.
    pub(super) async fn list_entries(&self, session: SessionId) -> Result<Option<Children>, Error> {
        let entries = self.store.list_for_take(session).await?;
        let has_checked = &self.worker.has_checked_own_path;
        let needs_check = entries.as_ref().is_none_or(|names| names.is_empty() && !has_checked.load(Relaxed));
        if needs_check && self.has_unused_own_path() {
            Box::pin(self.store.refuse_items_below(session, &self.path)).await?;
            has_checked.store(true, Relaxed);
        }
        Ok(entries)
    }

    /// If the parent of the entries is missing, the watch also fires when another queue gets an
    /// item.
    pub(super) async fn list_and_watch_entries(&self, session: SessionId) -> Result<WatchedChildren, Error> {
        let store = &self.store;
        if store.creates_node_to_wait() || !self.has_unused_own_path() {
            return store.list_and_watch_for_take(session).await;
        }
        loop {
            if let Some(listed) = store.list_and_watch_if_exists(session, &store.path).await? {
                store.refuse_only_foreign_items(session, &listed.names).await?;
                return Ok(listed);
            }
            if let Some(watcher) = self.watch_own_path(session).await? {
                return Ok(WatchedChildren { names: Children::default(), watcher });
            }
        }
    }

    /// Watches for the parent of the entries to be created. Returns `None` if the caller must list
    /// again, because a node was created meanwhile.
    async fn watch_own_path(&self, session: SessionId) -> Result<Option<CheckedWatcher>, Error> {
        let store = &self.store;
        let list = || store.client.get_children(&self.path).watch().in_session(session).expect_acl_error();
        match retry_in_session(&store.client, list).await {
            Ok((names, ..)) if names.iter().any(|name| name == foreign::ENTRIES) => Ok(None),
            Ok((names, stat, watcher)) => {
                foreign::refuse_items(&self.path, &names)?;
                if self.should_create_claims_parent(&names) {
                    // After a refusal, the first claim creates the node, or reports the error.
                    _ = store.ensure_path(&self.claims_path).await;
                }
                Ok(Some(CheckedWatcher::of_children(&store.client, &self.path, stat, watcher)))
            }
            Err(error) if error.is_server_code(ErrorCode::NoNode) => {
                store.watch_for_creation(session, &self.path).await
            }
            // A worker needs no permission on that node.
            Err(error) if error.is_server_code(ErrorCode::NoAuth) => {
                store.watch_for_creation(session, &store.path).await
            }
            Err(error) => Err(error),
        }
    }

    /// Returns whether an idle worker creates the parent of the claims below the queue's path,
    /// which has these `children`. Otherwise the next item would cost every worker a failed claim
    /// and a create. Servers before 3.10 keep an unused container, so it must not keep a path that
    /// the server would delete.
    fn should_create_claims_parent(&self, children: &Children) -> bool {
        path::parent(&self.claims_path) == Some(&*self.path)
            && !children.iter().any(|name| name == path::name(&self.claims_path))
            && self.store.client.ancestor_mode() != CreateMode::Container
    }

    /// Returns whether neither the entries nor the claims are children of the queue's path.
    fn has_unused_own_path(&self) -> bool {
        self.path != self.store.path && self.path != self.claims_path
    }
}
