//! Sends the reads of a cache, and collects their replies in order.
//!
//! The *mirror*, the cache's in-memory copy of the nodes, decides what to read.
//! [`replies`](super::replies) applies the results to it.
//!
//! # Reads that cause disconnects
//!
//! Suppose that the data of `/big` is too large for the network, so each read of it causes a
//! disconnect. The session detects such a read by counting its resends. But a read that sets a
//! watch is normally not resent. It fails, and the mirror queues a new read, whose count starts at
//! zero. To end that loop:
//!
//! 1. After a lost read, the engine sets `resend_watched_reads` until the mirror has caught up.
//! 2. The session then resends such reads itself, and fails one that is lost too often.
//! 3. The engine puts that read in [`Quarantine`](super::Quarantine). For a while, it only probes
//!    the node with `exists`, to see whether it has shrunk.

use core::task::{Context, Poll};

use super::Engine;
use crate::{
    client::Watcher,
    recipes::cache::{
        mirror::{
            pending_reads::PendingRead,
            reads::{Answer, Read, ReadMode},
        },
        shared::CacheState,
    },
};

/// Limits the batch of replies that the cache's task applies at once.
const MAX_REPLIES_PER_STEP: usize = 1024;

pub(super) struct ReadInFlight {
    /// The mirror's record of what is being read.
    pending: PendingRead,
    /// The connection that carried the read. A read that was lost on an earlier connection does not
    /// mean that the current one is down.
    connection_number: u32,
    future: Read,
    /// Whether an `exists` was sent in place of a quarantined read.
    is_probe: bool,
}

pub(super) struct Reply {
    pub(super) pending: PendingRead,
    pub(super) connection_number: u32,
    pub(super) answer: Answer,
    /// The watch that the read has set.
    pub(super) watcher: Option<Watcher>,
}

impl Engine {
    /// Sends the mirror's queued reads, up to the cache's share of the session's limit on requests
    /// in flight.
    pub(super) fn send_reads(&mut self) {
        if !self.is_connected || self.throttle_pause.is_some() {
            return;
        }
        let limit = self.window_share.limit(&self.client, self.shared.with(|state| state.mirror.in_flight()));
        let reads: Vec<_> = self.shared.with(|CacheState { mirror, .. }| {
            let reads = mirror.take_reads(limit).into_iter();
            reads.map(|pending| (mirror.read_mode(&pending), mirror.wants_data(&pending), pending)).collect()
        });
        for (mode, wants_data, pending) in reads {
            self.send_read(pending, mode, wants_data);
        }
    }

    fn send_read(&mut self, pending: PendingRead, mode: ReadMode, wants_data: bool) {
        // If an event has reported the node as deleted, `Read::send` completes without a request,
        // so no probe is needed.
        let is_probe = mode != ReadMode::Deleted && self.quarantine.is_suspended(&self.client, &pending);
        let future = if is_probe {
            Read::Stat(self.client.exists(&pending.path).send())
        } else {
            Read::send(&self.client, &pending.path, pending.read_kind, mode, wants_data, self.resend_watched_reads)
        };
        self.reads.push_back(ReadInFlight { pending, connection_number: self.connection_number, future, is_probe });
    }

    /// Moves the completed reads from `reads` to `replies`. If none has completed, the next reply
    /// wakes the task.
    pub(super) fn collect_replies(&mut self, cx: &mut Context<'_>) {
        while let Some(ReadInFlight { future, .. }) = self.reads.front_mut() {
            if self.replies.len() == MAX_REPLIES_PER_STEP {
                return;
            }
            let Poll::Ready((mut answer, watcher)) = future.poll(cx) else { return };
            let Some(ReadInFlight { pending, connection_number, is_probe, .. }) = self.reads.pop_front() else {
                return;
            };
            if is_probe {
                answer = self.handle_probe_answer(&pending, answer);
            } else {
                self.quarantine.handle_answer(&self.client, &pending, &answer);
            }
            if matches!(answer, Answer::Lost) {
                self.resend_watched_reads = true;
            }
            self.replies.push(Reply { pending, connection_number, answer, watcher });
        }
    }

    /// Called when the mirror has caught up, so that no lost read is left.
    pub(super) fn stop_resending_watched_reads(&mut self) {
        self.resend_watched_reads = false;
    }

    /// Converts a probe's answer into one for the read that it replaced, and queues that read again
    /// if it may succeed now.
    fn handle_probe_answer(&mut self, pending: &PendingRead, answer: Answer) -> Answer {
        let outcome = self.quarantine.handle_probe(&pending.path, answer);
        if outcome.should_retry {
            self.shared.with(|state| state.mirror.queue_read(&pending.path, pending.read_kind));
        }
        outcome.answer
    }
}
