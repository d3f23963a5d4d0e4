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
    number::skip_numbers,
    protection::{has_scheme, is_hidden},
};
use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    path,
    recipes::support::{
        cleanup::{Removable, child, clean_up, create_removable},
        late_nodes::RemoveThenSweep,
        leftover::Leftover,
        lost_write::LateWriteTracker,
        parents::ensure_path_as,
        session::{exists_behind_sync, exists_now},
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
    PutBack(Entry),
}

/// An entry as it was before its deletion.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) path: String,
    /// The prefix for a new sequential node, used if `path` is taken: the queue's node was created
    /// again, and has an entry of the same name.
    pub(crate) prefix: String,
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
    write: LateWriteTracker,
    pub(crate) on_drop: OnDrop,
}

impl Receipt {
    /// Prepares a receipt. Sends nothing.
    pub(crate) fn new(client: &Client, session: SessionId, parent: &str, guid: &str, on_drop: OnDrop) -> Self {
        // The usual helper, `with_remedy`, provides the tracker only after the reply. The receipt's
        // `Drop` needs it even if the caller's future is dropped while the transaction is in
        // flight.
        let write = LateWriteTracker::begin(client);
        Self { client: client.clone(), session, path: child(parent, guid), write, on_drop }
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
    /// `fix_failure` gets the error of a failed resend, and returns whether to resend again. See
    /// [`LateWriteTracker::resend_with_receipt`].
    ///
    /// # Errors
    ///
    /// When the session has ended, or the server refuses.
    pub(crate) async fn settle<S, P>(
        &self,
        resend: impl Fn() -> S,
        fix_failure: impl Fn(Error) -> P,
    ) -> Result<bool, Error>
    where
        S: Future<Output = Result<(), Error>>,
        P: Future<Output = Result<bool, Error>>,
    {
        let is_there = || async { Ok(exists_now(&self.client, self.session, &self.path).await?.is_some()) };
        Box::pin(self.write.resend_with_receipt(&self.client, is_there, resend, fix_failure)).await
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
                let receipt = Leftover::Node { path: std::mem::take(&mut self.path) };
                self.write.remove_when_settled(client, session, RemoveThenSweep::new(receipt, self.write));
            }
            OnDrop::PutBack(entry) => {
                // Recreate the entry in the background. If a stalled server may still deliver the
                // transaction, keep checking for the receipt afterwards.
                let put_back = PutBack { receipt: std::mem::take(&mut self.path), entry };
                clean_up(client, session, RemoveThenSweep::new(put_back, self.write));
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
    entry: Entry,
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
async fn put_back(client: &Client, session: SessionId, receipt: &str, entry: &Entry) -> Result<(), Error> {
    let mut mode = CreateMode::Persistent;
    let mut skipped = 0;
    let queue = path::parent(&entry.path).unwrap_or("/");
    let temporary_child = format!("{}-placeholder", entry.path);
    let mut acl: Option<Vec<_>> = entry.acl.as_ref().map(|acl| acl.iter().map(replace_masked_digest).collect());
    while exists_behind_sync(client, session, receipt).await?.is_some() {
        let path = if mode.is_sequential() { &entry.prefix } else { &entry.path };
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
            // The old name is taken, so let the server choose a new sequence number.
            Some(ErrorCode::NodeExists) if !mode.is_sequential() => {
                mode = CreateMode::PersistentSequential;
            }
            // That number is taken too. Skip it by creating and deleting `temporary_child`.
            Some(ErrorCode::NodeExists) if skipped < MAX_SKIPPED_NUMBERS => skipped += 1,
            _ => return Err(error),
        }
    }
    Ok(())
}

/// Servers mask the digests in an ACL for clients without `ADMIN`, so those cannot be copied. This
/// grants their permissions to this consumer instead, through the `auth` scheme.
fn replace_masked_digest(acl_entry: &Acl) -> Acl {
    if is_hidden(acl_entry) { Acl::creator(acl_entry.perms) } else { acl_entry.clone() }
}

fn has_auth_scheme(acl_entry: &Acl) -> bool {
    has_scheme(acl_entry, "auth")
}
