use std::{
    future::{pending, ready},
    sync::Arc,
};

use super::now_or_never;

#[test]
fn the_first_ready_arm_wins_and_later_ones_are_not_polled() {
    let mut is_polled = false;
    let winner = now_or_never(async {
        first! {
            () = pending() => 1,
            number = ready(2) => number,
            () = async { is_polled = true } => 3,
            () = ready(()) => 4,
        }
    });
    assert_eq!(winner, Some(2));
    assert!(!is_polled);
}

#[test]
fn an_arm_runs_after_the_futures_were_dropped() {
    let shared = Arc::new(());
    let owners = now_or_never(async {
        first! {
            () = ready(()) => ready(Arc::strong_count(&shared)).await,
            _ = ready(shared.clone()) => 0,
        }
    });
    // The clone in the second future was gone when the first arm counted.
    assert_eq!(owners, Some(1));
}
