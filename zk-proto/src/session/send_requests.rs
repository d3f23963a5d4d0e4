//! Moves a *batch* of requests from the send queue into the next transmit.
//!
//! A batch ends at the size limit of a transmit, at the limit of requests in flight, or when the
//! flow-control [`Window`] has no more [`Room`]. Room is measured in bytes, frames and *weight*. A
//! read weighs more than a write, because its reply can be large.
//!
//! Small reads may be combined into a *bundle*: one `multiRead` frame with many requests.

use alloc::{collections::VecDeque, vec::Vec};

use bytes::Buf;

use super::{
    RequestError, Session,
    link::phase::{Phase, Ready},
    requests::{
        bundle::Bundler,
        entry::{Entry, Internal, Owner},
        window::{Room, Window},
        write_batch::BatchLimits,
    },
};
use crate::{
    Instant, Limits, Transmit,
    code::{ErrorCode, OpCode},
};

/// The maximum size of a batch while the client holds a guard, such as a lock.
///
/// A guard stays valid only while replies prove that the session is alive. A reply proves that only
/// for the time at which its batch was built. A large batch can wait in a full socket for seconds,
/// which shortens the remaining validity and delays the next heartbeat.
const BATCH_BYTES_WITH_GUARDS: usize = 16 << 10;

impl<T, W: Clone> Session<T, W> {
    /// Appends one batch. Fails the requests that this server is known not to support.
    #[inline(always)]
    pub(super) fn append_queued_requests(&mut self, transmit: &mut Transmit) {
        let now = self.now;
        let limits = &self.config.limits;
        let Phase::Ready(ready) = &mut self.phase else { return };
        // Any frame except credentials renews the session, and so postpones the next heartbeat.
        // That includes a frame that is already in `transmit`, such as a ping.
        let mut renews_session = transmit.has_remaining();
        let mut rejected = Vec::new();
        // Requests wait while watches are being restored after a reconnect (`replay`), and while
        // the link awaits its last replies before a move to another server (`leaving`).
        if ready.replay.is_none() && !ready.leaving {
            let room = ready.window_room(self.send_queue.len(), self.liveness.has_guards, limits);
            let batch_limits = ready.batch_limits(room, transmit.remaining(), limits, now);
            let Self { send_queue, auths, bundling, .. } = self;
            let may_bundle = send_queue.len() > 1 && ready.can_bundle_reads(limits);
            // The bundler finds duplicate reads by their hashes. The session has one hash key,
            // which is stored with the watches.
            let hash_key = self.watches.hash_key;
            let bundler = may_bundle.then_some(Bundler { bundling, limits, hash_key });

            let on_unsupported = |entry| rejected.push(entry);
            let on_sent = |entry: Entry<T>| match entry.owner {
                // Replies to credentials can overtake others, so they have their own queue.
                Owner::Session(Internal::Auth(index)) => {
                    auths[index].sent = true;
                    ready.auths_in_flight.push_back(index);
                }
                _ => {
                    renews_session = true;
                    add_in_flight(&mut ready.in_flight, &mut ready.window, entry);
                }
            };
            // A server disconnects on an unknown operation, and writes in flight lose their
            // replies. So `gate` keeps writes apart from requests that the server may not support.
            send_queue.drain_into(transmit, batch_limits, bundler, &mut ready.gate, on_sent, on_unsupported);
        }

        if renews_session {
            if let Some(contact) = self.liveness.contact_mut() {
                contact.handle_requests_sent(now);
            }
        }
        if !rejected.is_empty() {
            for entry in rejected {
                self.fail_entry(entry, RequestError::Server(ErrorCode::Unimplemented));
            }
        }
    }
}

impl<T> Ready<T> {
    #[inline(always)]
    fn window_room(&self, queued_requests: usize, has_guards: bool, limits: &Limits) -> Room {
        // Fast path: a single request on an idle link always fits. A batch takes requests until it
        // has reached a limit, so a room of 1 admits one request of any size.
        if self.in_flight.is_empty() && queued_requests == 1 {
            return Room { weight: 1, bytes: 1, frames: 1 };
        }
        // The window grows with the server's speed, and starts at this size.
        let min_window = limits.min_in_flight_requests;
        let room = self.window.room(min_window);
        if has_guards { Room { bytes: room.bytes.min(BATCH_BYTES_WITH_GUARDS), ..room } } else { room }
    }

    /// Combines the window's `room` with the configured `limits`. `used_bytes` are already in the
    /// transmit, such as a ping. They count towards its size, but take nothing from `room`.
    #[inline(always)]
    fn batch_limits(&self, room: Room, used_bytes: usize, limits: &Limits, now: Instant) -> BatchLimits {
        let free_slots = limits.in_flight_requests.saturating_sub(self.in_flight.len());
        BatchLimits {
            limit_bytes: limits.transmit_bytes().min(room.bytes.saturating_add(used_bytes)),
            limit_weight: room.weight,
            limit_frames: room.frames.min(free_slots),
            limit_requests: free_slots,
            is_idle: self.in_flight.is_empty(),
            now,
            unsupported: self.unsupported,
        }
    }

    #[inline(always)]
    fn can_bundle_reads(&self, limits: &Limits) -> bool {
        let is_configured = limits.bundled_reads > 1;
        // A malformed reply to a bundle clears `is_bundling_enabled` for this link.
        is_configured && self.is_bundling_enabled && !self.unsupported.contains(OpCode::MultiRead)
    }
}

#[inline(always)]
pub(super) fn add_in_flight<T>(in_flight: &mut VecDeque<Entry<T>>, window: &mut Window, entry: Entry<T>) {
    let is_prioritized = entry.is_prioritized;
    window.handle_sent(&entry);
    in_flight.push_back(entry);
    if is_prioritized {
        inherit_previous_id(in_flight);
    }
}

/// Keeps `in_flight` sorted by request id (not the xid), for the binary search in
/// `Ready::position`.
///
/// A *prioritized* request overtakes older ones. If request 9 is sent between 4 and 5, it gets the
/// id 4. The duplicate does no harm, because such a request cannot be withdrawn or time out, and
/// the search ignores it.
#[cold]
fn inherit_previous_id<T>(in_flight: &mut VecDeque<Entry<T>>) {
    let mut newest = in_flight.iter_mut().rev();
    if let (Some(last), Some(before)) = (newest.next(), newest.next()) {
        last.id = before.id;
    }
}
