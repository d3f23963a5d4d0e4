//! Delays the retries of throttled requests, and of background tasks, which never give up.

use core::time::Duration;

use crate::{
    Instant,
    client::{Client, Sleep},
};

/// The delays between the attempts of one task after server errors. The delay doubles with each
/// consecutive failure, and jitter shortens it by up to half. It restarts from `first` after a
/// [success](Self::reset), or after a period of more than `longest` without a failure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    pub(crate) longest: Duration,
    /// When the last delay began, and its length.
    last: Option<(Instant, Duration)>,
}

impl Backoff {
    /// For throttled requests (see [`throttling_backoff`]), and for workers that compete for the
    /// items of a queue.
    pub(crate) const THROTTLED: Self = Self::new(Duration::from_millis(20), Duration::from_secs(1));
    /// For the task that checks a lock holder's node. The lock is in doubt until a retry succeeds.
    pub(crate) const HOLDER: Self = Self::new(Duration::from_millis(20), Duration::from_secs(5));
    /// For a task that repeats a few requests.
    pub(crate) const SHORT: Self = Self::new(Duration::from_millis(100), Duration::from_secs(10));
    /// For a task that may repeat a request for each of many nodes.
    pub(crate) const LONG: Self = Self::new(Duration::from_secs(1), Duration::from_secs(64));
    /// For a read that breaks the connection each time. Doubles five times, to 16 minutes.
    pub(crate) const DISCONNECTING_READ: Self = Self::new(Duration::from_secs(30), Duration::from_mins(16));

    const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, last: None }
    }

    /// Counts a failure, and returns the wait before the next attempt.
    pub(crate) fn wait(&mut self, client: &Client) -> Sleep {
        client.sleep(jittered(client, self.next_delay(client.driver_time())))
    }

    /// Counts a failure, and returns the delay without jitter.
    pub(crate) fn next_delay(&mut self, now: Instant) -> Duration {
        let is_recent = |delay_end: Instant| now.saturating_since(delay_end) <= self.longest;
        let delay = match self.last {
            Some((began, delay)) if is_recent(began + delay) => self.longest.min(delay * 2),
            _ => self.first,
        };
        self.last = Some((now, delay));
        delay
    }

    /// As `next_delay`, but requests that fail together count as one failure.
    fn next_shared_delay(&mut self, now: Instant) -> Duration {
        match self.last {
            // A retry waits at least half the delay. A request that fails sooner is therefore part
            // of the failure that was already counted, so the delay does not double.
            Some((began, delay)) if now < began + delay / 2 => delay,
            _ => self.next_delay(now),
        }
    }

    pub(crate) fn reset(&mut self) {
        self.last = None;
    }
}

/// Counts a throttled request, and returns how long to wait before it is sent again. The requests
/// of a client share this back-off, because the same overload has throttled them.
pub(crate) fn throttling_delay(client: &Client) -> Duration {
    let now = client.driver_time();
    // The client stores only the `last` field of the shared back-off.
    let delay = client.with_throttle_backoff(|last| {
        let mut backoff = Backoff { last: *last, ..Backoff::THROTTLED };
        let delay = backoff.next_shared_delay(now);
        *last = backoff.last;
        delay
    });
    jittered(client, delay)
}

/// As [`throttling_delay`], but returns a timer.
pub(crate) fn throttling_backoff(client: &Client) -> Sleep {
    client.sleep(throttling_delay(client))
}

/// Returns a random time from half of `delay` to all of it, so that clients that the server has
/// refused together do not retry together.
pub(crate) fn jittered(client: &Client, delay: Duration) -> Duration {
    delay - random_duration(client, delay / 2)
}

/// Returns a random time from zero to nearly all of `longest`.
pub(crate) fn random_duration(client: &Client, longest: Duration) -> Duration {
    let mut random = [0; 8];
    client.fill_random(&mut random);
    random_fraction(longest, u64::from_be_bytes(random))
}

/// Returns `whole * random / 2^64`: from zero to nearly all of `whole`.
pub(super) fn random_fraction(whole: Duration, random: u64) -> Duration {
    // 64 bits of nanoseconds are 584 years, which is long enough for any delay.
    let nanos = u64::try_from(whole.as_nanos()).unwrap_or(u64::MAX);
    let fraction = (u128::from(nanos) * u128::from(random)) >> 64;
    Duration::from_nanos(u64::try_from(fraction).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_with_each_failure_and_restart_after_a_quiet_period() {
        let mut backoff = Backoff::THROTTLED;
        let mut now = Instant::ORIGIN;
        let mut delays = Vec::new();
        for _ in 0..8 {
            let delay = backoff.next_delay(now);
            delays.push(delay.as_millis());
            now = now + delay;
        }

        assert_eq!(delays, [20, 40, 80, 160, 320, 640, 1000, 1000]);
        assert_eq!(backoff.next_delay(now + Duration::from_secs(2)).as_millis(), 20);
    }
}
