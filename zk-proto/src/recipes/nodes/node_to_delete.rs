//! Describes an ephemeral node that a recipe has to delete, so that the client can find it again.
//!
//! Usually the path is enough. But the create may never have been answered, so that the client does
//! not know the path. Or the path may be reused, so that a delete could hit the next holder's node.
//! Each variant of [`NodeToDelete`] is one way to recognize the right node.
//! [`cleanup`](super::cleanup) retries the deletion.

use std::sync::Arc;

use super::{child_path::child, cleanup::Removable, orphans::record_created_nodes};
use crate::{
    SessionId, Zxid,
    client::{
        Client, Error,
        for_recipes::{NodeReservation, Place},
    },
    code::ErrorCode,
    recipes::{
        lost_write::{
            LateWriteTracker,
            search::{find_by_prefix, find_by_token, find_unreserved},
        },
        requests::session::exists_after_sync_once,
        tasks::futures::BoxFuture,
    },
};

/// An ephemeral node that a recipe may have left on the server.
///
/// `ByCommonPrefix` and `ByZxid` rely on a [`NodeReservation`].
#[derive(Clone, Debug)]
pub(crate) enum NodeToDelete {
    /// Recognized by its path, which is unique. For example, the node of a held lock.
    AtPath { path: String },
    /// Recognized by `prefix`, the unique beginning of its name. The create has not been answered,
    /// so the client searches for the node. For example, that of a cancelled acquire.
    ByUniquePrefix { parent: String, prefix: String },
    /// As `ByUniquePrefix`, but other callers of this client use the same `prefix`, such as
    /// `lock-`. They reserve their nodes. So a node with this prefix may be deleted if this session
    /// owns it and no caller has reserved it.
    ByCommonPrefix { parent: String, prefix: String },
    /// Recognized by the zxid that created it, because a later node may have the same path. Even a
    /// sequential name can repeat: if the parent is deleted and created again, its numbers restart.
    ByZxid {
        path: String,
        /// Reserves the node, and stores its creation zxid.
        reservation: Arc<NodeReservation>,
        /// Knows whether a stalled server may still deliver an earlier delete of this node.
        tracker: LateWriteTracker,
    },
    /// Recognized by its data, `token`, which no other client writes. Other clients use `path` too.
    /// For example, a worker's claim of a queue item, while its create has not been answered.
    ByToken { path: String, token: String },
}

impl NodeToDelete {
    pub(super) fn by_zxid(client: &Client, path: String, reservation: NodeReservation) -> Self {
        // One tracker covers all deletes of this node, which come from several calls and tasks.
        let tracker = LateWriteTracker::begin(client);
        Self::ByZxid { path, reservation: reservation.into(), tracker }
    }

    /// Returns the text by which the client recognizes the node.
    pub(super) fn name_or_data(&self) -> &str {
        match self {
            Self::AtPath { path } | Self::ByZxid { path, .. } => crate::path::name(path),
            Self::ByUniquePrefix { prefix, .. } | Self::ByCommonPrefix { prefix, .. } => prefix,
            Self::ByToken { token, .. } => token,
        }
    }

    /// Finds the node, and waits until it may be deleted. Returns its path, or `None` if it does
    /// not exist.
    ///
    /// Once their node is found and reserved, `ByCommonPrefix` and `ByToken` become `ByZxid`, so
    /// that a retry deletes the same node and no other.
    async fn prepare_delete(&mut self, client: &Client, session: SessionId) -> Result<Option<String>, Error> {
        match self {
            Self::AtPath { path } => Ok(Some(path.clone())),
            // A retry can simply search again, because no other node has this prefix.
            Self::ByUniquePrefix { parent, prefix } => find_by_prefix(client, session, parent, prefix).await,
            Self::ByZxid { path, reservation, tracker } => {
                let is_there = wait_until_deletable(client, session, path, reservation.created(), *tracker).await?;
                Ok(is_there.then(|| path.clone()))
            }
            Self::ByCommonPrefix { parent, prefix } => {
                let Some((path, reservation)) = find_unreserved(client, session, parent, prefix).await? else {
                    return Ok(None);
                };
                let created = reservation.created();
                // No guard has recorded this node, and a restored backup can bring it back.
                let path_prefix = child(parent, prefix);
                record_created_nodes(client, session, Place::SequentialPrefix, &path_prefix, created..=created);
                let tracker = LateWriteTracker::begin(client);
                *self = Self::ByZxid { path: path.clone(), reservation: reservation.into(), tracker };
                // As in the `ByZxid` arm, check the owner and the zxid before each delete.
                let is_there = wait_until_deletable(client, session, &path, created, tracker).await?;
                Ok(is_there.then_some(path))
            }
            Self::ByToken { path, token } => {
                let Some(created) = find_by_token(client, session, path, token).await? else { return Ok(None) };
                let path = path.clone();
                // If another task has reserved the node, `self` cannot become `ByZxid`. Delete the
                // node anyway, because the token proves that it is the right one.
                if let Some(reservation) = NodeReservation::new(client, session, created) {
                    *self = Self::by_zxid(client, path.clone(), reservation);
                }
                Ok(Some(path))
            }
        }
    }
}

impl Removable for NodeToDelete {
    fn path(&self) -> String {
        match self {
            Self::AtPath { path } | Self::ByZxid { path, .. } | Self::ByToken { path, .. } => path.clone(),
            Self::ByUniquePrefix { parent, prefix } | Self::ByCommonPrefix { parent, prefix } => child(parent, prefix),
        }
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        let Some(path) = self.prepare_delete(client, session).await? else { return Ok(()) };
        match client.delete(&path).in_session(session).await {
            Ok(()) => Ok(()),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(()),
            // Servers check the parent's ACL before the node's existence, so the node may be gone
            // in spite of `NoAuth`.
            Err(error) if error.is_server_code(ErrorCode::NoAuth) => {
                let is_gone = matches!(exists_after_sync_once(client, session, &path).await, Ok(None));
                if is_gone { Ok(()) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }
}

/// Waits until it is safe to delete a node whose path can be reused. Returns whether the node is
/// still there: it belongs to `session`, and has the creation zxid `created`.
///
/// There is a wait only if a stalled server may still deliver an earlier write
/// [late](crate::recipes::lost_write). As long as this node occupies the path, a late delete can
/// hit only this node. Deleting it earlier would free the path, and the late delete could then hit
/// the next node there, such as another client's lock.
pub(crate) fn wait_until_deletable<'a>(
    client: &'a Client,
    session: SessionId,
    path: &'a str,
    created: Zxid,
    tracker: LateWriteTracker,
) -> BoxFuture<'a, Result<bool, Error>> {
    Box::pin(async move {
        let find = || async {
            let stat = exists_after_sync_once(client, session, path).await?;
            Ok(stat.filter(|stat| stat.ephemeral_owner == session && stat.czxid == created))
        };
        Ok(tracker.find_after_late_writes(client, find).await?.is_some())
    })
}
