//! Keeps the receipts of a burst of writes from piling up on the server.
//!
//! A *receipt* is an ephemeral node that a transaction creates, so that the client can tell after a
//! lost reply whether the transaction was applied. The recipe deletes it afterwards. The session
//! may delete it earlier, ahead of the queue.
//!
//! If a program submits 20,000 writes with a receipt at once, the first delete waits behind all of
//! them. That is dangerous: the transaction that ends a session lists all its ephemeral nodes, and
//! too many receipts make it too large (see `ephemerals`).
//!
//! So a session with many ephemeral nodes deletes each further receipt itself, as soon as it has
//! the reply, and ahead of all queued requests. This also works while the session closes, and while
//! the program does not poll its futures. The session tries only once: the recipe's delete still
//! follows, and handles all failures.
//!
//! A take's background task sees each reply at once, and calls `delete_receipt_early` itself.
//!
//! A resent put or take keeps its receipt too, so that the first copy of the write fails if it
//! arrives late.
//!
//! The session also deletes receipts early when it has lost count of its ephemeral nodes. At most
//! about 1,024 writes with a receipt are in flight.
//!
//! `docs/decisions/0020-the-session-deletes-receipts-early.md` describes the trade-offs.

use bytes::Bytes;

use crate::{
    code::{ErrorCode, OpCode},
    session::{
        Session,
        ephemerals::created_paths,
        link::phase::Phase,
        requests::{entry::Internal, window::MAX_RECEIPTS_IN_FLIGHT},
    },
};

const ANY_VERSION: i32 = -1;

impl<T, W: Clone> Session<T, W> {
    /// Returns whether a burst of requests is queued.
    ///
    /// If an ACL allows creates but forbids deletes, a burst would leave all its receipts behind.
    /// So each transaction then creates, deletes and recreates its receipt, which that ACL refuses.
    pub(crate) fn has_long_send_queue(&self) -> bool {
        self.send_queue.len() > MAX_RECEIPTS_IN_FLIGHT
    }

    /// Returns whether the session has so many ephemeral nodes that it should keep no unneeded one.
    pub(crate) fn has_many_ephemerals(&self) -> bool {
        self.ephemerals.are_many()
    }

    /// Handles the reply to a write of the kind `WriteKind::WithReceipt`. Call it only if the
    /// recipe still waits for the reply. A recipe that has stopped waiting never sees the reply,
    /// and may need the receipt to learn the outcome.
    #[cold]
    pub(in crate::session) fn handle_receipt_reply(&mut self, error: ErrorCode, body: &Bytes) {
        if !self.wants_early_deletes() {
            return;
        }
        let Some(mut path_per_op) = created_paths(OpCode::Multi, error, body) else { return };
        // Only `Call::end_with_receipt` makes writes of this kind, so the receipt is the last node.
        if let Some(path) = path_per_op.pop().flatten() {
            self.delete_receipt_early(&path);
        }
    }

    /// Returns whether the session has many ephemeral nodes, and can send a delete now.
    pub(crate) fn wants_early_deletes(&self) -> bool {
        // While closing, an empty queue means that `closeSession` was sent, as it is queued last.
        let has_sent_close = self.closing.is_some() && self.send_queue.is_empty();
        self.ephemerals.are_many() && matches!(self.phase, Phase::Ready(_)) && !has_sent_close
    }

    /// Queues the delete of a receipt ahead of the callers' requests. `path` includes the chroot.
    pub(crate) fn delete_receipt_early(&mut self, path: &str) {
        // `ephemerals` knows the node by this hash, for which it uses the key of `watches`.
        let path_hash = self.watches.hash_key.hash(path.as_bytes());
        self.submit_internal(OpCode::Delete, Internal::DeleteReceipt { path_hash }, |out| {
            out.text(path);
            out.int(ANY_VERSION);
        });
    }
}
