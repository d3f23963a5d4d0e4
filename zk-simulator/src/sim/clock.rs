//! The clock of a process, which differs from the world's time.

use zk_proto::Instant;

/// A clock with an offset from the world's time, which runs slightly faster or slower.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: u64,
    /// How many nanoseconds it advances in a million nanoseconds of the world.
    rate: u64,
}

impl Clock {
    pub(crate) const EXACT: u64 = 1_000_000;

    pub(crate) fn new(origin: u64, rate: u64) -> Self {
        Self { origin, rate: rate.max(1) }
    }

    /// Returns what the clock shows at a time of the world.
    pub(crate) fn read(self, at: Instant) -> Instant {
        let passed = u128::from(at.as_nanos()) * u128::from(self.rate) / u128::from(Self::EXACT);
        Instant::from_nanos(u64::try_from(u128::from(self.origin) + passed).unwrap_or(u64::MAX))
    }

    /// Returns the first time of the world at which the clock shows at least `shows`.
    pub(crate) fn when(self, shows: Instant) -> Instant {
        let passed = u128::from(shows.as_nanos().saturating_sub(self.origin)) * u128::from(Self::EXACT);
        Instant::from_nanos(u64::try_from(passed.div_ceil(u128::from(self.rate))).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_world_time_of_a_deadline_is_the_first_at_which_the_clock_shows_it() {
        for rate in [920_000, 999_999, Clock::EXACT, 1_000_001, 1_080_000] {
            let clock = Clock::new(12_345, rate);
            for shows in [12_345, 12_346, 1_000_000_007, 86_400_000_000_000].map(Instant::from_nanos) {
                let when = clock.when(shows);
                assert!(clock.read(when) >= shows, "{rate}");
                assert!(when == Instant::ORIGIN || clock.read(Instant::from_nanos(when.as_nanos() - 1)) < shows);
            }
        }
    }
}
