//! Pauses a cache's reads during a burst of changes that overloads the servers.
//!
//! A server answers its queued reads before each commit (`commitProcessor.maxReadBatchSize`). If a
//! hundred caches reread every changed node, each write of a burst waits for their reads, and so do
//! all later writes, including the proofs of lock holders. Most of those reads are soon outdated.
//!
//! A pause begins if the cache has more reads than it may send, and the server has been late for two
//! round trips in a row. A single stall therefore causes none. It lasts while the changes come faster
//! than the cache was reading them, in total for at most half a session timeout.

use core::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use crate::{
    Instant,
    client::{Client, Sleep, for_recipes::Timing},
};

/// A server is late after the session timeout divided by this number: one period. That is half the
/// delay at which the session's window stops growing, and far above the jitter of a network.
const PERIODS_PER_TIMEOUT: u32 = 32;

/// For all pauses together, until the cache has sent all its reads.
const MAX_PAUSED_PERIODS: u32 = PERIODS_PER_TIMEOUT / 2;

#[derive(Default)]
pub(super) struct BurstPause {
    round: Option<Round>,
    was_last_round_late: bool,
    current: Option<Pause>,
    paused_periods: u32,
}

/// Times the reads that were in flight at one moment.
struct Round {
    start: Instant,
    reads: usize,
    replies: usize,
}

struct Pause {
    period: Duration,
    timer: Sleep,
    /// How many reads the server answered in a period before the pause.
    reads: usize,
    /// The changes in this period.
    changes: usize,
}

impl BurstPause {
    pub(super) fn is_active(&self) -> bool {
        self.current.is_some()
    }

    /// Begins a pause if the server is overloaded. The cache has `in_flight` reads, and more queued.
    pub(super) fn handle_backlog(&mut self, client: &Client, in_flight: usize) {
        if self.round.as_ref().is_some_and(|round| round.replies < round.reads) {
            return;
        }
        let Timing { now, shortest_round_trip, timeout } = client.timing();
        let Some(round) = self.round.replace(Round { start: now, reads: in_flight, replies: 0 }) else { return };
        let (took, period) = (now.saturating_since(round.start), timeout / PERIODS_PER_TIMEOUT);
        let is_late = took > shortest_round_trip + period;
        let was_late = mem::replace(&mut self.was_last_round_late, is_late);
        if is_late && was_late && self.paused_periods < MAX_PAUSED_PERIODS {
            let reads = (round.replies as f32 * period.div_duration_f32(took)) as usize;
            let current = Some(Pause { period, timer: client.sleep(period), reads, changes: 0 });
            *self = Self { current, paused_periods: self.paused_periods, ..Self::default() };
        }
    }

    pub(super) fn handle_replies(&mut self, count: usize) {
        if let Some(round) = &mut self.round {
            round.replies += count;
        }
    }

    pub(super) fn handle_changes(&mut self, count: usize) {
        if let Some(pause) = &mut self.current {
            pause.changes += count;
        }
    }

    /// Is ready when a pause ends.
    pub(super) fn poll_end(&mut self, client: &Client, cx: &mut Context<'_>) -> Poll<()> {
        let Some(pause) = &mut self.current else { return Poll::Pending };
        loop {
            _ = ready!(Pin::new(&mut pause.timer).poll(cx));
            self.paused_periods += 1;
            if pause.changes <= pause.reads || self.paused_periods >= MAX_PAUSED_PERIODS {
                self.current = None;
                return Poll::Ready(());
            }
            pause.changes = 0;
            pause.timer = client.sleep(pause.period);
        }
    }
}
