//! The receipts of puts and takes.
//!
//! Suppose that the reply to a put is lost, and the item is not in the queue. Either the put was
//! not applied, or a consumer has taken the item. To tell which, the put's transaction also creates
//! a receipt: an ephemeral node with a unique name. Takes do the same.
//!
//! A stalled server may still deliver the lost transaction after the client has resent it. That
//! [late write](crate::recipes::lost_write) fails with `NodeExists` as long as the receipt exists.
//!
//! A [`Receipt`] value is a guard that deletes the node in the background.

use crate::{
    SessionId,
    client::{Client, Error},
    recipes::{
        lost_write::{LateWriteTracker, late_nodes::RepeatIfRecreated},
        nodes::{cleanup::child, node_to_delete::NodeToDelete},
        requests::session::exists_after_sync,
    },
    record::Acl,
    request::Op,
};

#[derive(Debug)]
pub(crate) enum OnDrop {
    /// Nothing: the receipt was not created, or was deleted with its session.
    Nothing,
    Delete,
}

/// What to do after a resend of the transaction has failed.
#[derive(PartialEq)]
pub(crate) enum AfterFailure {
    Resend,
    /// No copy of the transaction can succeed, not even the late one.
    Stop,
}

#[derive(Debug)]
pub(crate) struct Receipt {
    client: Client,
    session: SessionId,
    path: String,
    tracker: LateWriteTracker,
    pub(crate) on_drop: OnDrop,
}

impl Receipt {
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

    /// Creates the receipt. Receipts pile up if the ACL forbids deletes, so where that is a risk,
    /// the operations also test a delete.
    pub(crate) fn ops<'a>(&'a self, queue_acl: Option<&'a [Acl]>) -> Vec<Op<'a>> {
        self.client.receipt_ops(&self.path, self.acl(queue_acl))
    }

    /// Returns `queue_acl` if the client must name an ACL, and otherwise `None` for its default.
    pub(crate) fn acl<'a>(&self, queue_acl: Option<&'a [Acl]>) -> Option<&'a [Acl]> {
        queue_acl.filter(|_| needs_queue_acl(&self.client, &self.path))
    }

    /// Returns whether the transaction was applied, after its reply was lost.
    ///
    /// If the receipt is missing but a late copy may still arrive, calls `resend`. After a failed
    /// resend, `prepare_resend` tries to fix the cause, and decides whether to resend again.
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
        P: Future<Output = Result<AfterFailure, Error>>,
    {
        let receipt_exists =
            || async { Ok(exists_after_sync(&self.client, self.session, &self.path).await?.is_some()) };
        let should_resend = |error| async { Ok(prepare_resend(error).await? == AfterFailure::Resend) };
        Box::pin(self.tracker.resend_with_receipt(&self.client, receipt_exists, resend, should_resend)).await
    }
}

/// Returns whether the client must name an ACL for the receipt at `path`.
pub(crate) fn needs_queue_acl(client: &Client, path: &str) -> bool {
    let has_default = || client.default_acl()?.for_node(&client.root().to_server(path)).map(drop);
    client.has_credentials() && has_default().is_none()
}

impl Drop for Receipt {
    fn drop(&mut self) {
        let OnDrop::Delete = self.on_drop else { return };
        let receipt = NodeToDelete::AtPath { path: std::mem::take(&mut self.path) };
        // Once the receipt is deleted, a late copy could succeed. So if a stall is suspected, the
        // delete waits until no copy can arrive. A transaction that is still in flight may yet stall
        // and create the receipt later; the delete is then repeated.
        let removal = RepeatIfRecreated::new(receipt, self.tracker);
        self.tracker.remove_after_longest_stall(&self.client, self.session, removal);
    }
}
