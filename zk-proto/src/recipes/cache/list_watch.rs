//! Chooses between one-shot watches and a recursive watch for a `ChildrenCache`.
//!
//! With one-shot watches, the cache rereads the child list for each new or deleted child. A
//! recursive watch avoids that, but also reports every change below the children. Those useless
//! events are *noise*. The cache's contents are the same with both.

use core::time::Duration;

use crate::Instant;

/// With more children than this, the cache switches to a recursive watch.
pub(super) const LONG_LIST: usize = 100;

/// The event count restarts after this time. Also the duration of a first fallback to one-shot
/// watches.
const PERIOD: Duration = Duration::from_secs(60);

/// By how many events the noise may outnumber the children's events in one period. Each cached
/// child adds one to this limit.
const MAX_SURPLUS: usize = 1_000;

/// The longest time on one-shot watches before the cache tries the recursive watch again.
const LONGEST_PAUSE: Duration = Duration::from_secs(3_600);

/// Measures the noise of a recursive watch.
#[derive(Debug)]
pub(super) struct Noise {
    period_end: Instant,
    /// By how many events the noise outnumbers the children's events in this period.
    surplus: usize,
    /// How long the latest fallback to one-shot watches lasts.
    pause: Duration,
    pause_end: Instant,
}

impl Noise {
    pub(super) fn new() -> Self {
        Self { period_end: Instant::ORIGIN, surplus: 0, pause: Duration::ZERO, pause_end: Instant::ORIGIN }
    }

    /// Counts a batch of events, for a cache that contains `children` nodes.
    ///
    /// If there is too much noise, returns for how long to use one-shot watches. This pause doubles
    /// each time the noise recurs, because each switch of watches costs a read for each child.
    pub(super) fn count(
        &mut self,
        now: Instant,
        child_events: usize,
        noise_events: usize,
        children: usize,
    ) -> Option<Duration> {
        if now >= self.period_end {
            self.period_end = now + PERIOD;
            self.surplus = 0;
        }
        self.surplus = (self.surplus + noise_events).saturating_sub(child_events);
        if self.surplus <= MAX_SURPLUS + children {
            return None;
        }
        // After a pause of two minutes, for example, noise within the next two minutes is
        // recurring.
        let is_recurring = now < self.pause_end + self.pause;
        self.pause = if is_recurring { (self.pause * 2).min(LONGEST_PAUSE) } else { PERIOD };
        self.pause_end = now + self.pause;
        Some(self.pause)
    }
}
