//! Spends tokio's cooperative budget for results of the client that needed no wait.

use std::{
    pin::pin,
    task::{Context, Poll},
};

use tokio::task::{coop, yield_now};

/// How often a task without budget yields with a plain wake. Once is not enough, because
/// `ready_chunks` takes the first `Pending` as the end of its chunk, and is polled again at once.
const PLAIN_YIELDS: u8 = 2;

/// Takes one unit of the task's budget, or makes the task yield if none is left. `yields` says how
/// often this function has already returned `Pending` for the same result.
///
/// tokio's own yield lets the runtime poll its sockets and timers, but wakes the task only after it
/// has returned to the runtime. A `block_on` or `wait` inside a task would hang. So the task first
/// yields with a plain wake. If it then has a new budget, it does return to the runtime, and
/// tokio's yield is safe. Otherwise it gets its result without paying.
pub(crate) fn spend(cx: &mut Context<'_>, yields: u8) -> Poll<()> {
    match (yields, coop::has_budget_remaining()) {
        (0, true) => pin!(coop::consume_budget()).poll(cx),
        (0..PLAIN_YIELDS, false) => {
            cx.waker().wake_by_ref();
            Poll::Pending
        }
        (1..=PLAIN_YIELDS, true) => pin!(yield_now()).poll(cx),
        _ => Poll::Ready(()),
    }
}
