//! Tests [`Histogram`], which counts durations such as request latencies in fixed buckets.
//!
//! Sixteen buckets have an inclusive upper bound: 100 µs, 250 µs, 500 µs, 1 ms, and so on up to
//! 10 s. A seventeenth holds all longer durations.

use super::*;

const MS: Duration = Duration::from_millis(1);

fn histogram(durations: impl IntoIterator<Item = Duration>) -> Histogram {
    let mut histogram = Histogram::default();
    durations.into_iter().for_each(|duration| histogram.record(u64::try_from(duration.as_nanos()).unwrap()));
    histogram
}

#[test]
fn bucket_bounds_are_ascending_and_inclusive() {
    assert!(Histogram::BOUNDS.is_sorted_by(|a, b| a < b));
    for (index, bound) in Histogram::BOUNDS.into_iter().enumerate() {
        let within = histogram([bound]);
        let beyond = histogram([bound + Duration::from_nanos(1)]);
        assert_eq!(within.buckets[index], 1, "{bound:?}");
        assert_eq!(beyond.buckets[index + 1], 1, "{bound:?}");
    }
}

#[test]
fn an_empty_histogram_has_no_percentiles() {
    let empty = Histogram::default();
    assert_eq!(empty.percentile(0), None);
    assert_eq!(empty.percentile(100), None);
    assert_eq!(empty.count(), 0);
    assert_eq!(empty.sum(), Duration::ZERO);
    assert_eq!(empty.longest(), Duration::ZERO);
}

#[test]
fn a_percentile_is_a_bucket_bound_capped_at_the_longest_sample() {
    // 98 samples of 1 ms, one in the bucket up to 25 ms, and one beyond the last bound.
    let hundred = histogram((0..98).map(|_| MS).chain([20 * MS, 60_000 * MS]));
    assert_eq!(hundred.percentile(98), Some(MS));
    assert_eq!(hundred.percentile(99), Some(25 * MS));
    assert_eq!(hundred.percentile(100), Some(60_000 * MS));
    // A percentage above 100 counts as 100.
    assert_eq!(hundred.percentile(255), Some(60_000 * MS));
    // This bucket's bound is 5 ms, which exceeds the longest sample.
    assert_eq!(histogram([3 * MS]).percentile(50), Some(3 * MS));
    assert_eq!(hundred.count(), 100);
    assert_eq!(hundred.sum(), (98 + 20 + 60_000) * MS);
    assert_eq!(hundred.longest(), 60_000 * MS);
}

/// A `CompactHistogram` is for rare events. Its counts grow slowly, so 32 bits are enough.
#[test]
fn a_compact_histogram_counts_like_a_full_size_one() {
    let mut small = CompactHistogram::default();
    let mut large = Histogram::default();
    for nanos in [0, 1, 100_000, 100_001, 3_000_000, 10_000_000_000, u64::MAX] {
        small.record(nanos);
        large.record(nanos);
    }
    assert_eq!(Histogram::from(&small), large);
}

#[test]
fn cumulative_counts_end_with_the_total() {
    let counts: Vec<_> = histogram([MS, 2 * MS, 60_000 * MS]).cumulative().collect();
    // Each entry is a bucket's bound, and the number of samples up to that bound.
    assert_eq!(counts.len(), 17);
    assert_eq!(counts[2], (Some(Duration::from_micros(500)), 0));
    assert_eq!(counts[3], (Some(MS), 1));
    assert_eq!(counts[15], (Some(10_000 * MS), 2));
    assert_eq!(counts[16], (None, 3));
}
