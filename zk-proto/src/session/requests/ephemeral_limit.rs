//! Delays or refuses an ephemeral create that would make the `closeSession` transaction too large.
//!
//! The session's own count is an upper bound. It includes nodes that other clients have deleted,
//! and creates that were lost. So a request that seems not to fit waits at the front of the send
//! queue, while the session asks the server for its nodes. Only then is it refused.
//!
//! That list is large, and recipes retry a refused create. So if a recount shows that the limit is
//! reached, the session reuses that result for a session timeout. It does not reuse a recount that
//! has made room, because other clients may delete the nodes as fast as the session creates them.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{
    entry::{Entry, Internal, Owner, RequestId},
    submit::LOG_LIMIT_FACTOR,
};
use crate::{
    code::{ErrorCode, OpCode},
    request::{GetEphemerals, Request},
    session::{RequestError, Session, link::phase::Phase},
    wire::Decoder,
};

/// What that transaction has besides the paths: a header, their number, and a digest.
const CLOSE_OVERHEAD_BYTES: usize = 32 + 4 + 12;

/// How many more bytes of ephemeral paths may be sent.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct EphemeralRoom {
    for_nodes: usize,
    /// Receipts get half of what other nodes leave, so that a burst of them refuses no lock.
    for_receipts: usize,
}

impl EphemeralRoom {
    pub(super) const UNLIMITED: Self = Self { for_nodes: usize::MAX, for_receipts: usize::MAX };

    #[inline]
    fn fits<T>(self, entry: &Entry<T>) -> bool {
        entry.ephemeral_bytes() <= if entry.write_kind.has_receipt() { self.for_receipts } else { self.for_nodes }
    }

    /// Returns whether the request fits. If so, subtracts its paths.
    #[inline]
    pub(super) fn take<T>(&mut self, entry: &Entry<T>) -> bool {
        let fits = self.fits(entry);
        if fits {
            self.for_nodes -= entry.ephemeral_bytes();
            self.for_receipts = self.for_receipts.saturating_sub(entry.ephemeral_bytes());
        }
        fits
    }
}

impl<T, W: Clone> Session<T, W> {
    fn ephemeral_limit(&self) -> usize {
        self.config.limits.send_frame_bytes.saturating_mul(LOG_LIMIT_FACTOR).saturating_sub(CLOSE_OVERHEAD_BYTES)
    }

    #[inline]
    pub(in crate::session) fn ephemeral_room(&self) -> EphemeralRoom {
        let (Some(usage), Phase::Ready(ready)) = (self.ephemerals.usage(), &self.phase) else {
            return EphemeralRoom::UNLIMITED;
        };
        // ClickHouse Keeper and servers before 3.6 lack this operation, and list no paths either.
        if ready.unsupported.contains(OpCode::GetEphemerals) {
            return EphemeralRoom::UNLIMITED;
        }
        let limit = self.ephemeral_limit();
        let for_nodes = limit.saturating_sub(usage.at_most_bytes);
        let reserve = limit.saturating_sub(usage.lasting_bytes) / 2;
        EphemeralRoom { for_nodes, for_receipts: for_nodes.saturating_sub(reserve) }
    }

    /// Returns whether the next request may not fit.
    #[inline]
    pub(in crate::session) fn lacks_ephemeral_room(&self) -> bool {
        self.ephemerals.usage().is_some()
            && self.send_queue.iter().next().is_some_and(|next| !self.ephemeral_room().fits(next))
    }

    /// Returns whether the reply to a request in flight may lower the count.
    #[cold]
    pub(in crate::session) fn may_gain_ephemeral_room(&self) -> bool {
        let Phase::Ready(ready) = &self.phase else { return true };
        let is_recount = |entry: &Entry<T>| matches!(entry.owner, Owner::Session(Internal::CountEphemerals));
        ready.in_flight.iter().any(|entry| entry.is_write() || is_recount(entry))
    }

    /// Refuses the requests at the front that certainly do not fit, or starts a recount.
    #[cold]
    pub(in crate::session) fn handle_lack_of_ephemeral_room(&mut self) {
        if self.may_gain_ephemeral_room() {
            return;
        }
        let room = self.ephemeral_room();
        let is_count_recent = self.ephemerals.recounted_at().is_some_and(|at| self.now < at + self.timeout());
        let is_refused = |entry: &&Entry<T>| {
            // A write with a receipt only waits, so any recent count will do for it.
            let may_reuse = entry.write_kind.has_receipt() || self.ephemerals.was_full_at_recount();
            !room.fits(entry) && ((may_reuse && is_count_recent) || self.ephemerals.is_recounted_for(entry.id))
        };
        let refused = self.send_queue.iter().take_while(is_refused);
        let refused: Vec<_> = refused.map(|entry| (entry.id, entry.write_kind.has_receipt())).collect();
        for (id, has_receipt) in refused {
            // A recipe retries a throttled write after a back-off, behind the deletes of earlier
            // receipts. Waiting in the queue would block those deletes.
            let error = if has_receipt {
                RequestError::Server(ErrorCode::ThrottledOp)
            } else {
                self.ephemerals.note_full();
                RequestError::TooManyEphemerals { limit: self.ephemeral_limit() }
            };
            self.fail_queued(id, error);
        }
        if self.lacks_ephemeral_room() {
            self.ephemerals.begin_recount(RequestId(self.last_request_id));
            // After the `sync`, the server has applied each lost create that has succeeded.
            self.submit_internal(OpCode::Sync, Internal::Sync, |out| out.text("/"));
            self.send_queue.prioritize_last();
            self.submit_internal(OpCode::GetEphemerals, Internal::CountEphemerals, |out| out.text("/"));
            self.send_queue.prioritize_last();
        }
    }

    #[cold]
    pub(super) fn handle_recount(&mut self, error: ErrorCode, body: Bytes) {
        // The waiting request starts another recount.
        if error == ErrorCode::ThrottledOp {
            return;
        }
        let paths = if error == ErrorCode::Ok { GetEphemerals::decode(&mut Decoder::new(body)).ok() } else { None };
        self.ephemerals.end_recount(paths.as_deref(), self.now, self.watches.hash_key);
    }
}
