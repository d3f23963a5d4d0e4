//! Chooses between single watches and a recursive one for the children of a node.
//!
//! With single watches, each new or deleted child costs a list. With a recursive watch, each change
//! below the children costs an event. The cache shows the same with both.

use core::time::Duration;

use crate::Instant;

/// More children than this are followed by one recursive watch.
pub(super) const LONG_LIST: usize = 100;

/// The time in which events are counted.
const PERIOD: Duration = Duration::from_secs(60);

/// By how many events per period those from deeper nodes may outnumber those of the children. The
/// limit increases by one for each child.
const MAX_FOREIGN_EVENTS: usize = 1_000;

/// The longest time with single watches before the next try.
const LONGEST_PAUSE: Duration = Duration::from_secs(3_600);

/// Counts the events of a recursive watch that the list has no use for.
#[derive(Debug)]
pub(super) struct Noise {
    period_end: Instant,
    surplus: usize,
    /// The last time with single watches, and its end.
    pause: Duration,
    pause_end: Instant,
}

impl Noise {
    pub(super) fn new() -> Self {
        Self { period_end: Instant::ORIGIN, surplus: 0, pause: Duration::ZERO, pause_end: Instant::ORIGIN }
    }

    /// Counts events of the children and below them. If those below are too many, returns for how
    /// long to use single watches. That doubles while the noise lasts, since each switch costs a
    /// read for each child.
    pub(super) fn count(&mut self, now: Instant, own: usize, foreign: usize, children: usize) -> Option<Duration> {
        if now >= self.period_end {
            self.period_end = now + PERIOD;
            self.surplus = 0;
        }
        self.surplus = (self.surplus + foreign).saturating_sub(own);
        if self.surplus <= MAX_FOREIGN_EVENTS + children {
            return None;
        }
        let has_lasted = now < self.pause_end + self.pause;
        self.pause = if has_lasted { (self.pause * 2).min(LONGEST_PAUSE) } else { PERIOD };
        self.pause_end = now + self.pause;
        Some(self.pause)
    }
}
