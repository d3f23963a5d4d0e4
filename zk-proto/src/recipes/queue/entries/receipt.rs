//! Receipts: nodes that prove that a transaction was applied.
//!
//! When the reply to a transaction is lost, the queue does not show whether the transaction was
//! applied: any consumer may have taken a missing entry. So such a transaction also creates a
//! receipt, a node with a unique name. The receipt is ephemeral, so the server deletes it even if
//! the client dies.
//!
//! A stalled server may still deliver the lost transaction after the client has resent it. That
//! *late copy* fails with `NodeExists` as long as the receipt exists.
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
        // Start tracking now: `Drop` needs the tracker even if the transaction is still in flight.
        let tracker = LateWriteTracker::begin(client);
        Self { client: client.clone(), session, path: child(parent, guid), tracker, on_drop }
    }

    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the operations that create the receipt. They may include a test that the ACL lets
    /// this client delete it again.
    pub(crate) fn ops(&self) -> Vec<Op<'_>> {
        create_removable(&self.client, Op::Create(Create2::new(&self.path, b"").mode(CreateMode::Ephemeral)))
    }

    /// Returns whether the transaction was applied, after its reply was lost.
    ///
    /// A missing receipt proves nothing while a late copy may arrive, so this then calls `resend`.
    /// If that fails, `remove_cause` gets the error, and returns whether another resend can work.
    ///
    /// # Errors
    ///
    /// When the session has ended, or the server refuses.
    pub(crate) async fn confirm_or_resend<S, P>(
        &self,
        resend: impl Fn() -> S,
        remove_cause: impl Fn(Error) -> P,
    ) -> Result<bool, Error>
    where
        S: Future<Output = Result<(), Error>>,
        P: Future<Output = Result<bool, Error>>,
    {
        let receipt_exists =
            || async { Ok(exists_after_sync(&self.client, self.session, &self.path).await?.is_some()) };
        Box::pin(self.tracker.resend_with_receipt(&self.client, receipt_exists, resend, remove_cause)).await
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        let client = &self.client;
        let session = self.session;
        match std::mem::replace(&mut self.on_drop, OnDrop::Nothing) {
            OnDrop::Nothing => {}
            OnDrop::Delete => {
                // Keep the receipt until no late copy can arrive any more.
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

/// A background job that removes `receipt`, and recreates `entry` in the same transaction. It ends
/// with the session: without the receipt, the client cannot tell whether it deleted the entry.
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
    // Creating and deleting this child advances the queue's sequence counter.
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
