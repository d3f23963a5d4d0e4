//! The randomized back-off of a worker that [waits](super::wait) for an item.
//!
//! A new item wakes all idle workers, but only one of them can claim it. If 100 workers reacted at
//! once, every item would cost 99 failed writes.
//!
//! So a worker sleeps for a random time, between zero and its current maximum delay, before it
//! lists the queue again. The maximum delay starts at zero, grows while the worker gets no item,
//! and returns to zero when the worker gets one. The most recent winners therefore claim a new item
//! at once. The other workers get their turn only if those winners are busy, gone or hung.
//!
//! For example, a worker needs 4 ms to list the queue and send a claim, and another worker wins.
//! The loser's maximum delay becomes 24 × 4 = 96 ms (see `LOST_RACE_FACTOR`). After a second such
//! loss it is 2 × 96 + 96 = 288 ms, and after a third it reaches the limit of 500 ms.

use core::time::Duration;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::{
    client::{Client, Error},
    recipes::queue::entries::random::random_below,
};

/// After a lost race, the attempt's duration times this factor is added to the maximum delay. Of
/// 100 losers, only about 100 / 24 ≈ 4 then retry at the same time.
const LOST_RACE_FACTOR: u32 = 24;

/// The limit of the maximum delay, and so the longest time that the back-off can delay an item.
const LONGEST_DELAY: Duration = Duration::from_millis(500);

/// The smallest maximum delay other than zero: the resolution of common timers.
const SHORTEST_DELAY: Duration = Duration::from_millis(1);

/// What a back-off remembers about the worker's failures since its last item.
#[derive(Clone, Copy, Debug, Default)]
struct BackoffState {
    /// Each sleep lasts a random time below this.
    max_delay: Duration,
    /// Whether another worker has won an entry that this worker wanted.
    has_competitors: bool,
}

/// The back-off states of takes that have ended without an item.
///
/// The next take resumes one of them. Otherwise a worker that calls `take_timeout` in a loop would
/// start from zero with each call. The list never has more states than there were concurrent takes.
#[derive(Debug, Default)]
pub(super) struct SavedBackoffs(Mutex<Vec<BackoffState>>);

impl SavedBackoffs {
    /// Returns the back-off for a new take: the one that was saved last, or else one without delay.
    pub(super) fn resume(&self) -> IdleBackoff<'_> {
        let state = self.lock().pop().unwrap_or_default();
        IdleBackoff { state, saved: self }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<BackoffState>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The back-off of one take. Dropping it saves its state for the next take.
///
/// Concurrent takes have separate back-offs. If they shared one, each item would reset it for all
/// of them.
pub(super) struct IdleBackoff<'a> {
    state: BackoffState,
    saved: &'a SavedBackoffs,
}

impl IdleBackoff<'_> {
    /// Sleeps for a random time below the maximum delay.
    pub(super) async fn sleep(&self, client: &Client) -> Result<(), Error> {
        let max_micros = usize::try_from(self.state.max_delay.as_micros()).unwrap_or(0);
        match random_below(client, max_micros) {
            0 => Ok(()),
            micros => client.sleep(Duration::from_micros(micros as u64)).await,
        }
    }

    /// Waits for `change`, a change of the queue, and sleeps either before or after it.
    pub(super) async fn wait_for_change(&self, client: &Client, change: impl Future<Output = ()>) -> Result<(), Error> {
        if self.state.has_competitors {
            // The change wakes all workers at once. Sleeping afterwards spreads them out.
            change.await;
            self.sleep(client).await?;
        } else {
            // The worker may be alone, and have backed off only because its own acks woke it.
            // Sleeping first limits how often it lists the queue, but does not delay an item that
            // arrives after the sleep.
            self.sleep(client).await?;
            change.await;
        }
        Ok(())
    }

    /// Call this when listing the queue again took `list_time`, and showed no free entry.
    pub(super) fn grow_after_empty_round(&mut self, list_time: Duration) {
        self.double_and_add(list_time);
    }

    /// `attempt_time` covers listing and claiming.
    pub(super) fn grow_after_lost_race(&mut self, attempt_time: Duration) {
        self.state.has_competitors = true;
        self.double_and_add(attempt_time.clamp(SHORTEST_DELAY, LONGEST_DELAY) * LOST_RACE_FACTOR);
    }

    /// Discards the back-off after the take got an item, so that no later take resumes it.
    pub(super) fn reset(mut self) {
        // `Drop` does not save a state without a delay.
        self.state.max_delay = Duration::ZERO;
    }

    fn double_and_add(&mut self, extra: Duration) {
        self.state.max_delay = (self.state.max_delay * 2 + extra).clamp(SHORTEST_DELAY, LONGEST_DELAY);
    }
}

impl Drop for IdleBackoff<'_> {
    fn drop(&mut self) {
        if !self.state.max_delay.is_zero() {
            self.saved.lock().push(self.state);
        }
    }
}
