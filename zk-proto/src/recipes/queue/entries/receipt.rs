//! Receipts: nodes that prove that a transaction was applied.
//!
//! When the reply to a transaction is lost, the queue does not show whether the transaction was
//! applied: any consumer may have taken a missing entry. So such a transaction also creates a
//! receipt, a node with a unique name. The receipt is ephemeral, so the server deletes it even if
//! the client dies.
//!
//! A [`Receipt`] value is a guard that deletes this node in the background. If a take is cancelled
//! after it has deleted an *entry* (the node of an item), the guard also recreates the entry. This
//! is called *putting it back*.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    acl::{has_masked_digest, has_scheme},
    sequence::skip_numbers,
};
use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    path,
    recipes::support::{
        cleanup::{Removable, child, create_removable, remove_in_background},
        late_nodes::RemoveWithLateCopy,
        lost_write::LateWriteTracker,
        node_to_delete::NodeToDelete,
        parents::ensure_path_as,
        session::{exists_after_sync, exists_after_sync_once},
    },
    record::Acl,
    request::{Create2, Op},
};

/// How many occupied sequence numbers `put_back` skips before it gives up.
const MAX_SKIPPED_NUMBERS: usize = 16;

/// What happens when a receipt is dropped.
#[derive(Debug)]
pub(crate) enum OnDrop {
    /// Nothing: the receipt was not created, or was deleted with its session.
    Nothing,
    /// The receipt is deleted.
    Delete,
    /// If the receipt exists, the transaction has deleted an entry that no consumer got. The entry
    /// is put back, and the receipt deleted.
    PutBack(DeletedEntry),
}

#[derive(Clone, Debug)]
pub(crate) struct DeletedEntry {
    pub(crate) path: String,
    /// The prefix for a new sequential node, used if `path` is taken: the queue's node was created
    /// again, and has an entry of the same name.
    pub(crate) fallback_prefix: String,
    /// The mode of the queue's node, if that has to be created again.
    pub(crate) parent_mode: CreateMode,
    pub(crate) parent_acl: Option<Arc<[Acl]>>,
    pub(crate) data: Bytes,
    pub(crate) acl: Option<Arc<[Acl]>>,
}

/// A node that a transaction creates together with its other changes.
#[derive(Debug)]
pub(crate) struct Receipt {
    client: Client,
    session: SessionId,
    path: String,
    /// Tells whether a stalled server may still deliver the transaction after its reply was lost.
    tracker: LateWriteTracker,
    pub(crate) on_drop: OnDrop,
}

impl Receipt {
    /// Prepares a receipt. Sends nothing.
    pub(crate) fn new(client: &Client, session: SessionId, parent: &str, guid: &str, on_drop: OnDrop) -> Self {
        // The usual helper, `with_late_write_tracker`, provides the tracker only after the reply.
        // The receipt's `Drop` needs it even if the caller's future is dropped while the
        // transaction is in flight.
        let tracker = LateWriteTracker::begin(client);
        Self { client: client.clone(), session, path: child(parent, guid), tracker, on_drop }
    }

    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the operations that create the receipt. Normally that is one create. If receipts
    /// could pile up, it is create, delete and create, which fails without permission to delete.
    pub(crate) fn ops(&self) -> Vec<Op<'_>> {
        create_removable(&self.client, Op::Create(Create2::new(&self.path, b"").mode(CreateMode::Ephemeral)))
    }

    /// Returns whether a lost transaction with this receipt was applied. If the receipt is missing
    /// but the transaction may still arrive, calls `resend`, so that the late copy fails.
    /// `prepare_resend` gets the error of a failed resend, and returns whether to resend again. See
    /// [`LateWriteTracker::resend_with_receipt`].
    ///
    /// # Errors
    ///
    /// When the session has ended, or the server refuses.
    pub(crate) async fn confirm_or_resend<S, P>(
        &self,
        resend: impl Fn() -> S,
        prepare_resend: impl Fn(Error) -> P,
    ) -> Result<bool, Error>
    where
        S: Future<Output = Result<(), Error>>,
        P: Future<Output = Result<bool, Error>>,
    {
        let receipt_exists =
            || async { Ok(exists_after_sync(&self.client, self.session, &self.path).await?.is_some()) };
        Box::pin(self.tracker.resend_with_receipt(&self.client, receipt_exists, resend, prepare_resend)).await
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        let client = &self.client;
        let session = self.session;
        match std::mem::replace(&mut self.on_drop, OnDrop::Nothing) {
            OnDrop::Nothing => {}
            OnDrop::Delete => {
                // While the receipt exists, a late copy of the transaction fails with `NodeExists`.
                // So delete it only when no stalled server can deliver such a copy any more.
                let receipt = NodeToDelete::AtPath { path: std::mem::take(&mut self.path) };
                self.tracker.remove_after_longest_stall(
                    client,
                    session,
                    RemoveWithLateCopy::new(receipt, self.tracker),
                );
            }
            OnDrop::PutBack(entry) => {
                // Recreate the entry in the background. If a stalled server may still deliver the
                // transaction, keep checking for the receipt afterwards.
                let put_back = PutBack { receipt: std::mem::take(&mut self.path), entry };
                remove_in_background(client, session, RemoveWithLateCopy::new(put_back, self.tracker));
            }
        }
    }
}

/// A cleanup job that recreates `entry` and deletes `receipt` in one transaction. It needs the
/// receipt's session: once that has ended, the client cannot find out whether the entry was
/// deleted.
#[derive(Clone)]
struct PutBack {
    receipt: String,
    entry: DeletedEntry,
}

impl Removable for PutBack {
    fn path(&self) -> String {
        self.receipt.clone()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        put_back(client, session, &self.receipt, &self.entry).await
    }
}

/// Puts an entry back in its place, if the transaction with this receipt has deleted it. If its
/// name is taken by now, the entry gets a new number.
async fn put_back(client: &Client, session: SessionId, receipt: &str, entry: &DeletedEntry) -> Result<(), Error> {
    let mut name = Name::Original;
    let queue = path::parent(&entry.path).unwrap_or("/");
    let temporary_child = format!("{}-placeholder", entry.path);
    let mut acl: Option<Vec<_>> = entry.acl.as_ref().map(|acl| acl.iter().map(replace_masked_digest).collect());
    while exists_after_sync_once(client, session, receipt).await?.is_some() {
        let (path, mode, skipped) = match name {
            Name::Original => (&entry.path, CreateMode::Persistent, 0),
            Name::Sequential { skipped } => (&entry.fallback_prefix, CreateMode::PersistentSequential, skipped),
        };
        let mut create = Create2::new(path, &entry.data).mode(mode);
        create.acl = acl.as_deref();
        let multi = skip_numbers(client.multi(), &temporary_child, skipped)
            .create_with(create)
            .delete(receipt, None)
            .in_session(session);
        let Err(error) = multi.await else { return Ok(()) };
        match error.code() {
            Some(ErrorCode::NoNode) => {
                ensure_path_as(client, queue, entry.parent_acl.as_deref(), entry.parent_mode).await?;
            }
            // The `auth` scheme is invalid for a consumer that has not authenticated, such as one
            // admitted by its IP address. Retry without those ACL entries.
            Some(ErrorCode::InvalidAcl) if acl.iter().flatten().any(has_auth_scheme) => {
                acl.iter_mut().for_each(|acl| acl.retain(|acl_entry| !has_auth_scheme(acl_entry)));
            }
            Some(ErrorCode::NodeExists) => name = name.after_conflict().ok_or(error)?,
            _ => return Err(error),
        }
    }
    Ok(())
}

/// The name under which an entry is put back.
#[derive(Clone, Copy)]
enum Name {
    Original,
    /// The server appends a new sequence number, after `skipped` numbers that are in use.
    Sequential {
        skipped: usize,
    },
}

impl Name {
    fn after_conflict(self) -> Option<Self> {
        match self {
            Self::Original => Some(Self::Sequential { skipped: 0 }),
            Self::Sequential { skipped } if skipped < MAX_SKIPPED_NUMBERS => {
                Some(Self::Sequential { skipped: skipped + 1 })
            }
            Self::Sequential { .. } => None,
        }
    }
}

/// Servers mask the digests in an ACL for clients without `ADMIN`, so those cannot be copied. This
/// grants their permissions to this consumer instead, through the `auth` scheme.
fn replace_masked_digest(acl_entry: &Acl) -> Acl {
    if has_masked_digest(acl_entry) { Acl::creator(acl_entry.perms) } else { acl_entry.clone() }
}

fn has_auth_scheme(acl_entry: &Acl) -> bool {
    has_scheme(acl_entry, "auth")
}
