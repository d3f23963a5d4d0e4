//! Requests beyond the limits of the send queue.
//!
//! The session refuses such requests, unless they may
//! [overfill](crate::session::SubmitOptions::overfill) the queue. A client's awaited calls do: see
//! `docs/decisions/0022-awaited-calls-never-wait-for-room.md`.

use alloc::boxed::Box;

#[cfg(feature = "client")]
use super::entry::Owner;
use super::entry::RequestId;
use crate::{session::Session, wire::PayloadCopies};

/// The newest requests, which have all found the send queue full.
#[derive(Debug)]
pub(super) struct Overflow {
    #[cfg_attr(not(feature = "client"), expect(dead_code, reason = "only a closing client reads it"))]
    first: RequestId,
    /// Keeps their payloads out of the queue's buffer, which is copied as it grows.
    pub(super) copies: PayloadCopies,
}

impl<T, W: Clone> Session<T, W> {
    /// Notes whether the request that is about to be encoded finds the send queue full.
    #[inline(always)]
    pub(super) fn track_overflow(&mut self) {
        let limits = &self.config.limits;
        let queue = &mut self.send_queue;
        if queue.retained_bytes() <= limits.backlog_bytes && queue.len() < limits.backlog_requests {
            // Without this check, every request would call the destructor.
            if queue.overflow.is_some() {
                queue.overflow = None;
            }
            return;
        }
        let first = RequestId(self.last_request_id + 1);
        queue.overflow.get_or_insert_with(|| Box::new(Overflow { first, copies: PayloadCopies::default() }));
    }
}

#[cfg(feature = "client")]
impl<T, W: Clone> Session<T, W> {
    /// Estimates `requests_beyond_limits` in constant time, as if all requests had the same size.
    pub(crate) fn estimate_requests_beyond_limits(&self) -> usize {
        let limits = &self.config.limits;
        let requests = self.send_queue.len();
        let average_bytes = self.send_queue.retained_bytes() / requests.max(1);
        // An empty queue has room for a request of any size.
        let room_by_bytes = (limits.backlog_bytes / average_bytes.max(1)).max(1);
        requests.saturating_sub(room_by_bytes.min(limits.backlog_requests))
    }

    /// Returns how many requests at the end of the send queue exceed its limits.
    fn requests_beyond_limits(&self) -> usize {
        let limits = &self.config.limits;
        let mut bytes = self.send_queue.retained_bytes();
        let beyond_bytes = self.send_queue.iter().rev().take_while(|entry| {
            let is_beyond = bytes > limits.backlog_bytes;
            bytes = bytes.saturating_sub(entry.bytes());
            // The oldest request is within the limit, whatever its size.
            is_beyond && bytes > 0
        });
        beyond_bytes.count().max(self.send_queue.len().saturating_sub(limits.backlog_requests))
    }

    /// Returns the callers' unsent requests that exceed the send queue's limits, newest first.
    pub(crate) fn unsent_beyond_limits(&self) -> impl Iterator<Item = (RequestId, &T)> {
        let beyond = self.send_queue.iter().rev().take(self.requests_beyond_limits());
        // Reads that return for a resend push back requests that had found room. Leave those out.
        let overflow = self.send_queue.overflow.as_deref();
        let beyond = beyond.take_while(move |entry| overflow.is_some_and(|overflow| entry.id >= overflow.first));
        beyond.filter_map(|entry| match &entry.owner {
            Owner::Caller { tag, .. } if entry.sent.is_none() && !entry.is_prioritized => Some((entry.id, tag)),
            _ => None,
        })
    }
}
