//! Decides whether a resource, such as memory or threads, grows during a soak run.
//!
//! The first 30 % of the run are a warm-up. A line is fitted to the later samples by least squares,
//! and its rise from the first sample to the last must stay below a limit. The limit is the same
//! for runs of any length: a leak exceeds it eventually, while a buffer stops growing at its peak.

use std::fmt;

use super::measure::Sample;

/// The initial fraction of the run, whose samples are ignored.
const WARM_UP: f64 = 0.3;

/// The minimum number of samples after the warm-up. With fewer, the run fails.
const MIN_POINTS: usize = 4;

/// A quantity, and the most that it may rise by.
struct Quantity {
    name: &'static str,
    read: fn(&Sample) -> f64,
    limit: f64,
}

/// The limits of counts lie between two integers: 1.5 tolerates a rise by one, and 0.5 none.
const QUANTITIES: [Quantity; 6] = [
    Quantity { name: "allocated bytes", read: |sample| sample.allocated_bytes, limit: 192.0 * 1024.0 },
    Quantity { name: "resident bytes", read: |sample| sample.resident_bytes, limit: 8.0 * 1024.0 * 1024.0 },
    Quantity { name: "descriptors", read: |sample| sample.descriptors, limit: 1.5 },
    Quantity { name: "threads", read: |sample| sample.threads, limit: 1.5 },
    Quantity { name: "watches on the server", read: |sample| sample.watches, limit: 0.5 },
    Quantity { name: "sessions on the server", read: |sample| sample.sessions, limit: 0.5 },
];

#[derive(Debug)]
pub(crate) struct Trend {
    name: &'static str,
    points: usize,
    mean: f64,
    rise: f64,
    limit: f64,
}

impl Trend {
    /// Returns whether the rise is below the limit. Too few points count as a failure.
    pub(crate) fn is_flat(&self) -> bool {
        self.points >= MIN_POINTS && self.rise < self.limit
    }
}

impl fmt::Display for Trend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, points, mean, rise, limit } = self;
        let trend = match self.is_flat() {
            true => "flat",
            false if *points < MIN_POINTS => "TOO FEW POINTS",
            false => "GROWS",
        };
        write!(f, "{name:>24}: {trend}, {mean:.0} on average, rises by {rise:.1} of {limit:.1} over {points} points")
    }
}

pub(crate) fn trends(samples: &[Sample]) -> Vec<Trend> {
    let end = samples.last().map_or(0.0, |sample| sample.at);
    let warm: Vec<_> = samples.iter().filter(|sample| sample.at >= WARM_UP * end).collect();
    let trend = |Quantity { name, read, limit }: &Quantity| {
        let points: Vec<_> = warm.iter().map(|sample| (sample.at, read(sample))).collect();
        let mean = points.iter().map(|(_, value)| value).sum::<f64>() / points.len().max(1) as f64;
        Trend { name, points: points.len(), mean, rise: rise(&points), limit: *limit }
    };
    QUANTITIES.iter().map(trend).collect()
}

/// Fits a line to `(time, value)` points, and returns its rise from the first time to the last.
fn rise(points: &[(f64, f64)]) -> f64 {
    let count = points.len() as f64;
    let (Some((start, _)), Some((end, _))) = (points.first(), points.last()) else { return 0.0 };
    let mean_time = points.iter().map(|(time, _)| time).sum::<f64>() / count;
    let mean_value = points.iter().map(|(_, value)| value).sum::<f64>() / count;
    let sum_of_squares: f64 = points.iter().map(|&(time, _)| (time - mean_time).powi(2)).sum();
    if sum_of_squares == 0.0 {
        return 0.0;
    }
    let sum_of_products: f64 = points.iter().map(|&(time, value)| (time - mean_time) * (value - mean_value)).sum();
    let slope = sum_of_products / sum_of_squares;
    slope * (end - start)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(allocated: impl Fn(usize) -> f64) -> Vec<Sample> {
        let sample = |second: usize| Sample {
            at: second as f64,
            resident_bytes: 1e8,
            allocated_bytes: allocated(second),
            descriptors: 20.0,
            threads: 9.0,
            watches: 0.0,
            sessions: 0.0,
        };
        (0..100).step_by(2).map(sample).collect()
    }

    fn not_flat(samples: &[Sample]) -> Vec<&'static str> {
        trends(samples).iter().filter(|trend| !trend.is_flat()).map(|trend| trend.name).collect()
    }

    #[test]
    fn a_series_that_stops_growing_after_warm_up_is_flat() {
        let noisy = |second: usize| 1e6 + if second.is_multiple_of(4) { 1e5 } else { 0.0 };
        assert_eq!(not_flat(&samples(noisy)), Vec::<&str>::new());
        let warming = |second: usize| if second < 30 { second as f64 * 1e6 } else { 3e7 };
        assert_eq!(not_flat(&samples(warming)), Vec::<&str>::new());
    }

    #[test]
    fn slow_steady_growth_is_found() {
        // After the warm-up, the rise is (98 s - 30 s) * 4 KiB/s = 272 KiB. The limit is 192 KiB.
        let leaking = |second: usize| 1e6 + second as f64 * 4096.0;
        assert_eq!(not_flat(&samples(leaking)), ["allocated bytes"]);
    }

    #[test]
    fn a_run_without_samples_is_not_flat() {
        assert_eq!(not_flat(&[]).len(), QUANTITIES.len());
    }
}
