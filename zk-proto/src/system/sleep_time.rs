//! Measures for how long the machine has been suspended.
//!
//! `std::time::Instant` stands still during a suspend on Linux and macOS, but the servers' clocks
//! do not. So the adapters add this time to their runtime's clock. Their timers may ignore it: one
//! is due within an eighth of the session timeout if there are guards.

use core::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Smaller differences between the two clocks are noise or drift. Ignoring them keeps a paused
/// clock exact.
const MIN_SLEEP_MS: u64 = 50;

/// How long the machine has slept since the first measurement. It never decreases.
static TOTAL_MS: AtomicU64 = AtomicU64::new(0);

/// Counts the time that the machine spends suspended.
#[derive(Clone, Copy, Debug)]
pub struct SleepTime {
    total_at_start: Duration,
}

impl SleepTime {
    /// Starts counting.
    pub fn start() -> Self {
        Self { total_at_start: measure_total() }
    }

    /// Returns how long the machine has slept since `start`.
    #[inline]
    pub fn measure(self) -> Duration {
        measure_total().saturating_sub(self.total_at_start)
    }

    /// As [`measure`](Self::measure), as of the latest measurement. Reads no clock.
    #[inline]
    pub fn last_measured(self) -> Duration {
        Duration::from_millis(TOTAL_MS.load(Ordering::Relaxed)).saturating_sub(self.total_at_start)
    }
}

fn measure_total() -> Duration {
    let known_ms = TOTAL_MS.load(Ordering::Relaxed);
    let measured_ms = u64::try_from(clock_gap().as_millis()).unwrap_or(u64::MAX);
    if measured_ms.saturating_sub(known_ms) < MIN_SLEEP_MS {
        return Duration::from_millis(known_ms);
    }
    Duration::from_millis(TOTAL_MS.fetch_max(measured_ms, Ordering::Relaxed).max(measured_ms))
}

/// Returns by how much a clock that counts sleep has outrun `std`'s since the first call.
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn clock_gap() -> Duration {
    use std::{sync::LazyLock, time::Instant};

    use rustix::time::{ClockId, clock_gettime};

    #[cfg(target_vendor = "apple")]
    const COUNTS_SLEEP: ClockId = ClockId::Monotonic;
    #[cfg(not(target_vendor = "apple"))]
    const COUNTS_SLEEP: ClockId = ClockId::Boottime;

    fn time_with_sleep() -> Duration {
        clock_gettime(COUNTS_SLEEP).try_into().unwrap_or_default()
    }

    // With the clocks read in these orders, a pause between two reads makes the gap smaller, and so
    // never counts as sleep.
    static START: LazyLock<(Instant, Duration)> = LazyLock::new(|| (Instant::now(), time_with_sleep()));
    let (start, start_with_sleep) = *START;
    let elapsed_with_sleep = time_with_sleep().saturating_sub(start_with_sleep);
    elapsed_with_sleep.saturating_sub(start.elapsed())
}

/// On Windows, `std`'s clock counts sleep itself.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn clock_gap() -> Duration {
    Duration::ZERO
}
