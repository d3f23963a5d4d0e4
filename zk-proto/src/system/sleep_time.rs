//! Measures for how long the machine has been suspended.
//!
//! `std::time::Instant` stands still during a suspend on Linux and macOS, but the servers' clocks
//! do not. So the adapters add this time to their runtime's clock. Their timers may ignore it: one
//! is due within an eighth of the session timeout if there are guards.

use core::time::Duration;
use std::time::Instant;

/// Smaller differences between the two clocks are noise or drift. Ignoring them keeps a paused
/// clock exact.
const MIN_SLEEP: Duration = Duration::from_millis(50);

/// If reading both clocks takes longer, the thread was interrupted, which must not count as sleep.
const MAX_READ_TIME: Duration = Duration::from_millis(1);

/// Counts the time that the machine spends suspended.
#[derive(Clone, Copy, Debug)]
pub struct SleepTime {
    start: Reading,
}

impl SleepTime {
    /// Starts counting.
    pub fn start() -> Self {
        Self { start: Reading::exact() }
    }

    /// Returns how long the machine has slept since `start`, to about a millisecond.
    #[inline]
    pub fn measure(self) -> Duration {
        // An interruption can only make this first estimate too high.
        if Reading::now().sleep_since(self.start) < MIN_SLEEP {
            return Duration::ZERO;
        }
        let slept = Reading::exact().sleep_since(self.start);
        if slept < MIN_SLEEP {
            return Duration::ZERO;
        }
        // Whole milliseconds rarely change between calls, so timers need no reset.
        Duration::new(slept.as_secs(), slept.subsec_millis() * 1_000_000)
    }
}

/// The time of both clocks.
#[derive(Clone, Copy, Debug)]
struct Reading {
    awake: Instant,
    with_sleep: Duration,
}

impl Reading {
    #[inline]
    fn now() -> Self {
        Self { awake: Instant::now(), with_sleep: time_with_sleep() }
    }

    fn exact() -> Self {
        // The limit is for a process whose every step is slow, as under a tracer.
        for _ in 0..8 {
            let reading = Self::now();
            if reading.awake.elapsed() < MAX_READ_TIME {
                return reading;
            }
        }
        Self::now()
    }

    #[inline]
    fn sleep_since(self, start: Self) -> Duration {
        let elapsed = self.with_sleep.saturating_sub(start.with_sleep);
        elapsed.saturating_sub(self.awake.saturating_duration_since(start.awake))
    }
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
#[inline]
fn time_with_sleep() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    const COUNTS_SLEEP: ClockId = cfg_select! {
        target_vendor = "apple" => ClockId::Monotonic,
        _ => ClockId::Boottime,
    };

    clock_gettime(COUNTS_SLEEP).try_into().unwrap_or_default()
}

/// Adds no sleep. On Windows, `std`'s clock counts that itself.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn time_with_sleep() -> Duration {
    Duration::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_stays_awake_has_not_slept() {
        let sleep_time = SleepTime::start();
        std::thread::sleep(2 * MIN_SLEEP);
        assert_eq!(sleep_time.measure(), Duration::ZERO);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn time_that_only_the_second_clock_has_counted_is_sleep() {
        let SleepTime { start } = SleepTime::start();
        let slept = Duration::from_secs(1);
        let before_a_suspend = Reading { with_sleep: start.with_sleep - slept, ..start };

        let measured = SleepTime { start: before_a_suspend }.measure();

        assert!(measured.abs_diff(slept) <= 3 * MAX_READ_TIME, "{measured:?}");
    }
}
