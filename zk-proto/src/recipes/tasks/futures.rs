//! Runs several futures at the same time, and boxes the large ones.
//!
//! [`join`] and [`join_all`] poll their futures in order the first time. So if each begins by
//! queuing a request, the requests are sent in that order, in one write. Recipes rely on that.

use std::{
    future::{Future, pending},
    pin::Pin,
    task::{Context, Poll},
};

pub(crate) use futures_util::{
    FutureExt,
    future::{join, join_all},
};

/// A boxed future, returned by large async functions that several public calls share.
///
/// Boxing shortens the build (see `bench/build-times`). An `async fn` is compiled again in every
/// crate and codegen unit that awaits it, but a non-generic function that returns this type is
/// compiled once, whether or not the program calls it. The price is one allocation per call.
///
/// The public call stays an `async fn`, so that it does nothing before its first poll.
pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

/// The future of awaiting a handle, such as a membership. It returns that handle.
pub(crate) type HandleFuture<T> = Pin<Box<dyn Future<Output = Result<T, crate::client::Error>> + Send + Sync>>;

/// Waits for the first of two or more futures, and evaluates its arm: `pattern = future => value,`.
///
/// The order of the arms is their priority: a future is polled only if those above it are pending.
/// All futures are dropped, the last one first, before the arm runs. So an arm may use what they
/// borrowed, and `return`, `break`, `continue`, `?` and `.await`. Pass `&mut future` to keep one.
///
/// Patterns must be irrefutable. Every arm ends with a comma, even if it is a block.
macro_rules! first {
    // `@race` nests the futures: `a, b, c` becomes `Race(a, Race(b, c))`.
    (@race $last:expr) => { ::std::pin::pin!($last) };
    (@race $future:expr, $($later:expr),+) => {
        $crate::recipes::tasks::futures::Race(::std::pin::pin!($future), $crate::recipes::tasks::futures::first!(@race $($later),+))
    };
    // `@arms` unpacks the nested output: `Other(Preferred(_))` selects the arm of `b`.
    (@arms $winner:ident, $output:pat => $arm:expr, $last_output:pat => $last_arm:expr) => {
        match $winner {
            $crate::recipes::tasks::futures::Winner::Preferred($output) => $arm,
            $crate::recipes::tasks::futures::Winner::Other($last_output) => $last_arm,
        }
    };
    (@arms $winner:ident, $output:pat => $arm:expr, $($later:tt)+) => {
        match $winner {
            $crate::recipes::tasks::futures::Winner::Preferred($output) => $arm,
            $crate::recipes::tasks::futures::Winner::Other(other) => $crate::recipes::tasks::futures::first!(@arms other, $($later)+),
        }
    };
    // The entry point.
    ($($output:pat = $future:expr => $arm:expr),+ $(,)?) => {{
        let winner = $crate::recipes::tasks::futures::first!(@race $($future),+).await;
        $crate::recipes::tasks::futures::first!(@arms winner, $($output => $arm),+)
    }};
}
pub(crate) use first;

/// The future behind [`first!`]: the preferred future, and all the others.
pub(crate) struct Race<A, B>(pub(crate) A, pub(crate) B);

/// The output of a [`Race`].
pub(crate) enum Winner<A, B> {
    Preferred(A),
    Other(B),
}

impl<A: Future + Unpin, B: Future + Unpin> Future for Race<A, B> {
    type Output = Winner<A::Output, B::Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = Pin::new(&mut self.0).poll(cx) {
            return Poll::Ready(Winner::Preferred(output));
        }
        Pin::new(&mut self.1).poll(cx).map(Winner::Other)
    }
}

/// Waits for the first future that finishes. If there are none, waits for ever.
pub(crate) async fn select_all<F: Future>(futures: impl IntoIterator<Item = F>) -> F::Output {
    let futures = Vec::from_iter(futures.into_iter().map(Box::pin));
    if futures.is_empty() { pending().await } else { futures_util::future::select_all(futures).await.0 }
}

#[cfg(test)]
mod tests {
    use std::{
        future::{pending, ready},
        sync::Arc,
    };

    use super::{FutureExt, join_all};

    #[test]
    fn join_all_starts_few_and_many_futures_in_order() {
        // Above 30 futures, the library polls them through a queue.
        for count in [3, 1000] {
            let started = std::sync::Mutex::new(Vec::new());
            let start = async |index| {
                started.lock().unwrap().push(index);
                pending::<()>().await;
            };

            assert_eq!(join_all((0..count).map(start)).now_or_never(), None);
            assert_eq!(*started.lock().unwrap(), Vec::from_iter(0..count));
        }
    }

    #[test]
    fn the_first_ready_arm_wins_and_later_ones_are_not_polled() {
        let mut is_polled = false;
        let winner = async {
            first! {
                () = pending() => 1,
                number = ready(2) => number,
                () = async { is_polled = true } => 3,
                () = ready(()) => 4,
            }
        }
        .now_or_never();
        assert_eq!(winner, Some(2));
        assert!(!is_polled);
    }

    #[test]
    fn an_arm_runs_after_the_futures_were_dropped() {
        let shared = Arc::new(());
        let owners = async {
            first! {
                () = ready(()) => ready(Arc::strong_count(&shared)).await,
                _ = ready(shared.clone()) => 0,
            }
        }
        .now_or_never();
        // The clone in the second future was gone when the first arm counted.
        assert_eq!(owners, Some(1));
    }
}
