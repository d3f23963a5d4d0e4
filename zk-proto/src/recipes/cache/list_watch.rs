//! Chooses between one-shot watches and a recursive watch for a `ChildrenCache`.
//!
//! With one-shot watches, the cache rereads the child list for each new or deleted child. A
//! recursive watch avoids that, but also reports every change below the children. Those useless
//! events are *noise*. The cache's contents are the same with both.

use core::time::Duration;

use crate::Instant;

/// With more children than this, the cache switches to a recursive watch.
pub(super) const LONG_LIST: usize = 100;

/// The event count restarts after this time.
const PERIOD: Duration = Duration::from_mins(1);

/// How long the cache first falls back to one-shot watches when there is too much noise.
const MIN_FALLBACK: Duration = PERIOD;

/// By how many events the noise may outnumber the children's events in one period. Each cached
/// child adds one to this limit, because switching watches costs one read per child.
const MAX_EXCESS_NOISE: usize = 1_000;

/// The longest time on one-shot watches before the cache tries the recursive watch again.
const MAX_FALLBACK: Duration = Duration::from_hours(1);

#[derive(Debug)]
pub(super) struct NoiseMeter {
    period_end: Instant,
    /// By how many events the noise outnumbers the children's events in this period.
    excess_noise: usize,
    /// How long the latest fallback to one-shot watches lasts.
    fallback: Duration,
    fallback_end: Instant,
}

impl NoiseMeter {
    pub(super) fn new() -> Self {
        Self { period_end: Instant::ORIGIN, excess_noise: 0, fallback: Duration::ZERO, fallback_end: Instant::ORIGIN }
    }

    /// Counts a batch of events, for a cache that contains `children` nodes.
    ///
    /// If there is too much noise, returns for how long to use one-shot watches. This fallback
    /// doubles each time the noise recurs, because each switch of watches costs a read for each
    /// child.
    pub(super) fn record_events(
        &mut self,
        now: Instant,
        child_events: usize,
        noise_events: usize,
        children: usize,
    ) -> Option<Duration> {
        if now >= self.period_end {
            self.period_end = now + PERIOD;
            self.excess_noise = 0;
        }
        self.excess_noise = (self.excess_noise + noise_events).saturating_sub(child_events);
        if self.excess_noise <= MAX_EXCESS_NOISE + children {
            return None;
        }
        // Noise is recurring if the recursive watch was in use for less time than the fallback.
        let is_recurring = now < self.fallback_end + self.fallback;
        self.fallback = if is_recurring { (self.fallback * 2).min(MAX_FALLBACK) } else { MIN_FALLBACK };
        self.fallback_end = now + self.fallback;
        Some(self.fallback)
    }
}
