//! Tests that [`Deadlines`], a heap of the time limits of requests, does not grow without bound.
//!
//! A limit is *stale* once its request has finished. A heap can pop only its earliest entry, so an
//! unfinished request with an early deadline keeps all later ones in it. `prune_finished`, which is
//! called whenever a request finishes, therefore compacts the heap. It does so once stale limits
//! both exceed `MAX_IGNORED_STALE` and make up more than half of the heap.

use core::cell::Cell;

use super::*;

/// The limit of the unfinished requests. It is the shorter one, so they stay at the top of the
/// heap.
const SHORT: Duration = Duration::from_secs(1);
/// The limit of the requests that finish at once.
const LONG: Duration = Duration::from_secs(2);

#[test]
fn limits_of_finished_requests_do_not_pile_up_behind_an_unfinished_one() {
    let mut deadlines = Deadlines::default();
    let checks = Cell::new(0);
    let unfinished = RequestId(0);
    deadlines.add(unfinished, SHORT);
    for request in 1..=10_000 {
        deadlines.add(RequestId(request), LONG);
        // Limits enter the heap, `running`, only when they get a start time.
        deadlines.start_all(Instant::ORIGIN);
        let is_finished = |id: RequestId| {
            checks.set(checks.get() + 1);
            id != unfinished
        };
        deadlines.prune_finished(is_finished);
        let kept = deadlines.0.as_ref().unwrap().running.len();
        // The tolerated stale limits and the unfinished one, doubled as a margin.
        assert!(kept <= 2 * (MAX_IGNORED_STALE + 1), "the heap holds {kept} limits");
    }
    // Each request costs about two checks: one of the heap's top, and one when a compaction removes
    // its limit. That makes 20,000, doubled as a margin.
    assert!(checks.get() <= 40_000, "{} checks for 10,000 requests", checks.get());
    assert_eq!(deadlines.next(), Some(Instant::ORIGIN + SHORT));
}

#[test]
fn limits_of_finished_requests_do_not_pile_up_behind_many_unfinished_ones() {
    let mut deadlines = Deadlines::default();
    // Any number well above `MAX_IGNORED_STALE` would do.
    (0..500).for_each(|request| deadlines.add(RequestId(request), SHORT));
    let is_finished = |id: RequestId| id >= RequestId(500);

    for request in 500..5_000 {
        deadlines.add(RequestId(request), LONG);
        deadlines.start_all(Instant::ORIGIN);
        deadlines.prune_finished(is_finished);
    }

    let kept = deadlines.0.unwrap().running.len();
    // The 500 unfinished limits stay, and stale ones fill at most half of the heap.
    assert!((500..=1_000).contains(&kept), "the heap holds {kept} limits");
}
