//! The settings of a queue's consumers, and the due times of a delay queue.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use crate::recipes::{
    lock::Lock,
    queue::entries::name_format::{Entry, Label},
};

#[derive(Clone)]
pub(crate) struct WallClock(pub(crate) Arc<dyn Fn() -> SystemTime + Send + Sync>);

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WallClock").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct TakeOptions {
    /// The setting `among`: a take picks at random from this many entries at the queue's head.
    pub(crate) head_candidates: usize,
    /// The lock through which waiting consumers take turns. Set by `Queue::in_turn`.
    pub(crate) consumer_lock: Option<Lock>,
    /// The clock that decides which entries are due, in a delay queue.
    pub(crate) clock: Option<WallClock>,
}

impl TakeOptions {
    pub(crate) fn new() -> Self {
        Self { head_candidates: 1, consumer_lock: None, clock: None }
    }

    pub(super) fn until_due(&self, entry: &Entry<'_>) -> Duration {
        match (&self.clock, entry.label) {
            // A delay queue ranks its entries by due time.
            (Some(clock), Label::Rank(due)) => time_until(due, (clock.0)()),
            (None, _) | (Some(_), Label::Nothing | Label::Id(_)) => Duration::ZERO,
        }
    }
}

/// Returns the milliseconds since 1970, as they are written in entry names.
pub(crate) fn unix_millis(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

fn time_until(due_unix_millis: i64, now: SystemTime) -> Duration {
    Duration::from_millis(u64::try_from(due_unix_millis.saturating_sub(unix_millis(now))).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_in_the_past_is_due_at_once() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(5_000);
        for (due, expected) in [(0, 0), (4_999, 0), (5_000, 0), (5_001, 1), (65_000, 60_000), (i64::MIN, 0)] {
            assert_eq!(time_until(due, now), Duration::from_millis(expected), "{due}");
        }
        assert_eq!(unix_millis(SystemTime::UNIX_EPOCH - Duration::from_secs(1)), 0, "times before 1970 become 0");
        assert_eq!(unix_millis(now), 5_000);
    }
}
