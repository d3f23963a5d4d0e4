//! Adds receipts to transactions. `session::for_recipes::receipts` explains receipts.

use crate::{
    SessionId,
    client::{Call, CallFuture, Client},
    code::CreateMode,
    record::Acl,
    request::{Create2, Multi, Op},
    session::WriteKind,
};

impl<'a, T> Call<'a, Multi<'a>, T> {
    /// Appends the receipt at `path`, which the session may delete as soon as it has the reply.
    ///
    /// The session deletes the node that the last operation has created. So this is the only way to
    /// make a [`WriteKind::WithReceipt`], and it returns a future, to which no operation can be
    /// added.
    pub(crate) fn end_with_receipt(
        self,
        session: SessionId,
        path: &'a str,
        acl: Option<&'a [Acl]>,
    ) -> CallFuture<'a, Multi<'a>, T> {
        let receipt = self.client().receipt_ops(path, acl);
        self.ops(receipt).in_session(session).write_kind(WriteKind::WithReceipt).into_future()
    }
}

impl Client {
    /// Returns the operations that create a receipt, which the client will delete in the
    /// background.
    ///
    /// Normally that is one create. But if an ACL allows creates and forbids deletes, nodes pile up
    /// until the transaction that ends the session is too large for the servers (ZOOKEEPER-4306).
    ///
    /// A transaction of create, delete, create prevents that, because it fails without permission
    /// to delete. This method returns those three operations in two cases:
    ///
    /// * The client has nodes that the server refused to delete.
    /// * The send queue is very long (`has_long_send_queue`), so many creates would precede the
    ///   first refusal.
    pub(crate) fn receipt_ops<'a>(&self, path: &'a str, acl: Option<&'a [Acl]>) -> Vec<Op<'a>> {
        let create = Op::Create(Create2 { mode: CreateMode::Ephemeral, acl, ..Create2::new(path, b"") });
        if !self.has_undeleted_nodes() && !self.has_long_send_queue() {
            return vec![create];
        }
        vec![create.clone(), Op::delete(path.to_owned(), None), create]
    }

    /// Returns whether a burst of requests is waiting to be sent.
    pub(crate) fn has_long_send_queue(&self) -> bool {
        self.session_ref.shared.lock().session.has_long_send_queue()
    }

    /// Returns whether the session has so many ephemeral nodes that it should keep no unneeded one.
    pub(crate) fn has_many_ephemerals(&self) -> bool {
        self.session_ref.shared.lock().session.has_many_ephemerals()
    }

    /// If the session's ephemeral nodes pile up, deletes a receipt ahead of the queued requests.
    ///
    /// The recipe must still send its own delete: this one may be skipped, and is never resent.
    pub(crate) fn delete_receipt_early(&self, path: &str) {
        self.session_ref.shared.with(|state, wakes| {
            if state.session.wants_early_deletes() {
                state.session.delete_receipt_early(&self.root().to_server(path));
                state.wake_driver(wakes);
            }
        });
    }
}
