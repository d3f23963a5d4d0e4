//! Finds the items of another queue or layout at a queue's path.
//!
//! Suppose that a producer uses one kind of queue, and the consumer another. Each put succeeds, and
//! the consumer would wait for ever. So a take that finds only such items fails. While the queue
//! has items of its own, takes ignore the others.

use super::{
    name_format::NameFormat,
    store::{Store, WatchedChildren},
};
use crate::{
    SessionId,
    client::{Error, ErrorKind},
    code::ErrorCode,
    recipes::{nodes::cleanup::child, requests::session::retry_in_session},
    request::Children,
};

/// The child of a work queue's path that has the entries, in the native layout and in kazoo's.
pub(crate) const ENTRIES: &str = "entries";

impl Store {
    /// Lists the queue. Returns `None` if its node is missing.
    pub(crate) async fn list_for_take(&self, session: SessionId) -> Result<Option<Children>, Error> {
        let Some(names) = self.children_if_exists(session, &self.path).await? else { return Ok(None) };
        self.refuse_only_foreign_items(session, &names).await?;
        Ok(Some(names))
    }

    pub(crate) async fn list_and_watch_for_take(&self, session: SessionId) -> Result<WatchedChildren, Error> {
        let listed = self.list_and_watch(session, &self.path).await?;
        self.refuse_only_foreign_items(session, &listed.names).await?;
        Ok(listed)
    }

    /// Fails if the queue's children, `names`, include no entry, but another queue has items there.
    pub(crate) async fn refuse_only_foreign_items(&self, session: SessionId, names: &Children) -> Result<(), Error> {
        if self.parse_children(names.iter()).next().is_some() {
            return Ok(());
        }
        refuse_items(&self.path, names)?;
        if names.iter().any(|name| name == ENTRIES) {
            Box::pin(self.refuse_items_below(session, &self.child_path(ENTRIES))).await?;
        }
        Ok(())
    }

    /// Fails if any queue has items below `parent`. A consumer needs no permission to list it.
    pub(crate) async fn refuse_items_below(&self, session: SessionId, parent: &str) -> Result<(), Error> {
        let list = || self.client.get_children(parent).in_session(session).expect_acl_error();
        match retry_in_session(&self.client, list).await {
            Ok((names, _)) => refuse_items(parent, &names),
            Err(error) if matches!(error.code(), Some(ErrorCode::NoNode | ErrorCode::NoAuth)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Fails if one of the children of `parent` is named like an entry of any queue.
pub(crate) fn refuse_items(parent: &str, names: &Children) -> Result<(), Error> {
    match names.iter().find_map(|name| Some((name, NameFormat::recognized_by(name)?))) {
        Some((name, recognized_by)) => {
            Err(ErrorKind::ForeignItem { node: child(parent, name).into(), recognized_by }.into())
        }
        None => Ok(()),
    }
}
