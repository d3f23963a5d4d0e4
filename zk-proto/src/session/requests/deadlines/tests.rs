//! Unit tests of `session::requests::deadlines`.

use core::cell::Cell;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn limits_of_finished_requests_do_not_pile_up_behind_an_unfinished_one() {
    let mut deadlines = Deadlines::default();
    let checks = Cell::new(0);
    deadlines.add(RequestId(0), SECOND);
    for request in 1..=10_000 {
        deadlines.add(RequestId(request), 2 * SECOND);
        deadlines.start_all(Instant::ORIGIN);
        deadlines.prune_finished(|other| {
            checks.set(checks.get() + 1);
            other != RequestId(0)
        });
        let kept = deadlines.0.as_ref().unwrap().running.len();
        // Up to `MAX_IGNORED_STALE` stale limits may stay. The bound is generous.
        assert!(kept <= 130, "{kept} are kept");
    }
    // The amortized cost is constant: at most four checks per request.
    assert!(checks.get() <= 40_000, "{} checks for 10,000 requests", checks.get());
    assert_eq!(deadlines.next(), Some(Instant::ORIGIN + SECOND));
}

#[test]
fn limits_of_finished_requests_do_not_pile_up_behind_many_unfinished_ones() {
    let mut deadlines = Deadlines::default();
    (0..500).for_each(|request| deadlines.add(RequestId(request), SECOND));

    for request in 500..5_000 {
        deadlines.add(RequestId(request), 2 * SECOND);
        deadlines.start_all(Instant::ORIGIN);
        deadlines.prune_finished(|other| other >= RequestId(500));
    }

    let kept = deadlines.0.unwrap().running.len();
    // The 500 unfinished limits, and at most as many stale ones.
    assert!((500..=1_000).contains(&kept), "{kept} are kept");
}
