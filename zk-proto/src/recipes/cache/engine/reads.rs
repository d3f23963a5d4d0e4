//! Sends the reads of a cache, and collects their replies in order.
//!
//! The *mirror*, the cache's in-memory copy of the nodes, decides what to read.
//! [`replies`](super::replies) applies the results to it.
//!
//! # Reads that cause disconnects
//!
//! A read can itself cause disconnects, for example if its reply is too large for the network. The
//! session detects that by counting how often it has resent a request, and the engine then
//! suspends the read in its [`Quarantine`](super::Quarantine).
//!
//! By default, however, the client does not resend a read that sets a watch. The read fails, and
//! the mirror queues a new one, whose count starts at zero. The session would never detect such a
//! read. So after one is lost, the engine sets `resend_watched_reads` until the mirror has
//! caught up with the server.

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

/// The maximum number of replies that are applied in one step.
const MAX_REPLIES_PER_STEP: usize = 1024;

/// A read that was sent, and whose reply the engine has not taken yet.
pub(super) struct ReadInFlight {
    pending: PendingRead,
    /// The number of the connection on which the read was sent.
    connection_number: u32,
    read: Read,
    /// Whether the request is a *probe*: an `exists` that replaces a read in quarantine, to see
    /// whether the node has shrunk.
    is_probe: bool,
}

/// The result of a [`ReadInFlight`].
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
        for (read_mode, wants_data, pending) in reads {
            // `ReadMode::Deleted` is answered locally, because an event has reported the deletion.
            // It cannot cause a disconnect, so it needs no probe.
            let is_probe = read_mode != ReadMode::Deleted && self.quarantine.is_suspended(&self.client, &pending);
            let read = if is_probe {
                Read::Stat(self.client.exists(&pending.path).send())
            } else {
                Read::send(
                    &self.client,
                    &pending.path,
                    pending.read_kind,
                    read_mode,
                    wants_data,
                    self.resend_watched_reads,
                )
            };
            self.reads.push_back(ReadInFlight { pending, connection_number: self.connection_number, read, is_probe });
        }
    }

    /// Moves the completed reads from `reads` to `replies`. If none has completed, the next reply
    /// wakes the task.
    pub(super) fn collect_replies(&mut self, cx: &mut Context<'_>) {
        while let Some(ReadInFlight { read, .. }) = self.reads.front_mut() {
            if self.replies.len() == MAX_REPLIES_PER_STEP {
                return;
            }
            let Poll::Ready((mut answer, watcher)) = read.poll(cx) else { return };
            let Some(ReadInFlight { pending, connection_number, is_probe, .. }) = self.reads.pop_front() else {
                return;
            };
            if is_probe {
                let outcome = self.quarantine.handle_probe(&pending.path, answer);
                answer = outcome.answer;
                if outcome.should_retry {
                    self.shared.with(|state| state.mirror.queue_read(&pending.path, pending.read_kind));
                }
            } else {
                self.quarantine.handle_answer(&self.client, &pending, &answer);
            }
            if matches!(answer, Answer::Lost) {
                self.resend_watched_reads = true;
            }
            self.replies.push(Reply { pending, connection_number, answer, watcher });
        }
    }
}
