//! An in-memory connection to a [`Cluster`](super::Cluster) ([`Link`]), and the client that it
//! belongs to ([`Peer`]).
//!
//! Replies normally arrive at once. But tokio's paused clock only advances while all tasks wait, so
//! a client that sends requests in a loop would stop virtual time. A `Link` detects such a loop,
//! and delays its replies:
//!
//! * After more than 100 writes in a row, replies take [`BUSY_DELAY`].
//! * If those writes only repeat recent requests, replies take [`POLLING_DELAY`].

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use zk_proto::{Instant, SessionId, Zxid, internal::Idling};

use super::process::Lifecycle;
use crate::network::Connection;

const MAX_UNDELAYED_WRITES: u32 = 100;
const BUSY_DELAY: Duration = Duration::from_millis(1);

/// Keeps the number of requests low while a client polls, for example with `exists` in a loop.
/// Polling is detected only under `explore`.
const POLLING_DELAY: Duration = Duration::from_millis(50);

/// Writes count as "in a row" if they are at most this far apart. It exceeds [`BUSY_DELAY`], so
/// that waiting for a delayed reply does not reset the count.
const BUSY_GAP: Duration = Duration::from_millis(2);

/// The first byte of a TLS handshake. A plain connect request begins with its length, whose high
/// byte is never this large.
const TLS_HANDSHAKE: u8 = 0x16;

pub(super) struct Peer {
    /// The client's number, counted from 1 in the order of creation.
    pub(super) number: usize,
    /// Whether the client is exempt from injected faults.
    pub(super) is_fault_exempt: bool,
    /// Test hooks into the client, which control its periodic requests, such as heartbeats.
    pub(super) hooks: Idling,
    /// Whether the client is paused or has crashed.
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) fault_state: Mutex<FaultState>,
}

impl Peer {
    pub(super) fn fault_state(&self) -> MutexGuard<'_, FaultState> {
        self.fault_state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state of a client that injected faults need across its connections.
#[derive(Default)]
pub(super) struct FaultState {
    /// The newest transaction that the client may have seen.
    pub(super) last_seen_zxid: Zxid,
    pub(super) outage: Option<Outage>,
    /// A session that still exists, but is reported as expired to the client (`Fault::Leftover`).
    pub(super) unresumable_session: Option<SessionId>,
}

/// A time in which a client gets no new connection.
#[derive(Clone, Copy)]
pub(super) struct Outage {
    pub(super) until: Instant,
    /// Whether connection attempts hang, instead of being refused.
    pub(super) is_silent: bool,
}

/// A connection, and the timing of its bytes. The client calls `write` and `read`. The cluster
/// serves `connection`, and passes the server's bytes to `send`.
#[derive(Default)]
pub(super) struct Link {
    pub(super) connection: Connection,
    pub(super) is_closed_by_server: bool,
    pub(super) is_closed_by_client: bool,
    /// Whether a close by the server is hidden from the client, as in a network partition.
    pub(super) is_silent: bool,
    /// How many requests in a row have repeated a recent one and changed nothing. They are counted
    /// only under `explore`, by the `Tap` that records the connection's frames.
    pub(super) repeated_requests: u32,
    /// When the server's latest bytes arrive at the client. It may be in the future.
    pub(super) last_arrival: Instant,
    /// Bytes that the server sends from now on do not arrive before this time.
    pub(super) slow_until: Instant,
    /// Bytes of the server, and when they arrive.
    to_client: VecDeque<(Instant, Bytes)>,
    reader: Option<Waker>,
    last_write: Option<Instant>,
    writes_in_a_row: u32,
}

impl Link {
    /// Appends a write of the client to the connection, and counts writes in a row. Returns the
    /// number of bytes.
    pub(super) fn write(&mut self, chunks: &[IoSlice<'_>], now: Instant) -> io::Result<usize> {
        let input = &mut self.connection.to_server;
        let before = input.len();
        for chunk in chunks {
            input.extend_from_slice(chunk);
        }
        let previous_write = self.last_write.replace(now);
        if previous_write.is_none() && input.first() == Some(&TLS_HANDSHAKE) {
            return Err(io::Error::other("a Cluster has no TLS: leave it out of the builder, or use a TestServer"));
        }
        // A polling client waits longer than `BUSY_GAP` for each reply. Allow for that delay, or it
        // would reset the count.
        let is_in_a_row = previous_write.is_some_and(|previous| now <= previous + BUSY_GAP + self.polling_delay());
        self.writes_in_a_row = if is_in_a_row { self.writes_in_a_row.saturating_add(1) } else { 0 };
        Ok(self.connection.to_server.len() - before)
    }

    /// Queues bytes for the client. If they are delayed, returns their arrival time, at which the
    /// caller must call `wake_reader`.
    pub(super) fn send(&mut self, bytes: Bytes, delay: Duration, now: Instant) -> Option<Instant> {
        if bytes.is_empty() {
            return None;
        }
        let delay = delay.max(self.busy_delay()).max(self.polling_delay());
        let due = self.slow_until.max(now + delay);
        self.to_client.push_back((due, bytes));
        self.last_arrival = due;
        if due == now {
            self.wake_reader();
        }
        (due > now).then_some(due)
    }

    /// Holds back the server's output until the client has received nothing for `silence`.
    ///
    /// `silence` is measured from the last received bytes, like the client's read timeout. If it
    /// were measured from now, it would add to the time that the client has already waited, and the
    /// sum could cause a disconnect.
    pub(super) fn slow_down(&mut self, silence: Duration) {
        self.slow_until = self.last_arrival + silence;
    }

    fn busy_delay(&self) -> Duration {
        if self.writes_in_a_row > MAX_UNDELAYED_WRITES { BUSY_DELAY } else { Duration::ZERO }
    }

    fn polling_delay(&self) -> Duration {
        let is_polling = self.repeated_requests > MAX_UNDELAYED_WRITES && self.writes_in_a_row > MAX_UNDELAYED_WRITES;
        if is_polling { POLLING_DELAY } else { Duration::ZERO }
    }

    /// Appends the server's next bytes that have arrived to the client's buffer. Returns their
    /// number, or 0 at EOF. Reads the clock (`now`) only if bytes are queued.
    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
        now: impl FnOnce() -> Instant,
    ) -> Poll<usize> {
        match self.to_client.front() {
            Some((due, bytes)) if *due <= now() => {
                let count = bytes.len();
                buffer.extend_from_slice(bytes);
                self.to_client.pop_front();
                Poll::Ready(count)
            }
            None if self.is_closed_by_server && !self.is_silent => Poll::Ready(0),
            Some(_) | None => {
                if !self.reader.as_ref().is_some_and(|reader| reader.will_wake(cx.waker())) {
                    self.reader = Some(cx.waker().clone());
                }
                Poll::Pending
            }
        }
    }

    /// Returns whether the server has kept the connection open, and no bytes are in transit.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_closed_by_server && self.connection.to_server.is_empty() && self.to_client.is_empty()
    }

    /// Discards the bytes that have not arrived yet.
    pub(super) fn discard_delayed(&mut self, now: Instant) {
        let arrived = self.to_client.iter().take_while(|(due, _)| *due <= now).count();
        self.to_client.truncate(arrived);
    }

    /// Wakes the client's driver, if it waits in `read`.
    pub(super) fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}
