//! Runs several futures at the same time, and boxes the large ones.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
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

/// Runs two futures to their end. `first` is polled first. So if each begins by queuing a request,
/// the two requests are sent in that order, in one write.
pub(crate) async fn join<A: Future, B: Future>(first: A, second: B) -> (A::Output, B::Output) {
    let mut first = pin!(first);
    let mut second = pin!(second);
    let mut a = None;
    let mut b = None;
    poll_fn(|cx| {
        if a.is_none() {
            if let Poll::Ready(output) = first.as_mut().poll(cx) {
                a = Some(output);
            }
        }
        if b.is_none() {
            if let Poll::Ready(output) = second.as_mut().poll(cx) {
                b = Some(output);
            }
        }
        match (a.take(), b.take()) {
            (Some(a), Some(b)) => Poll::Ready((a, b)),
            (done_a, done_b) => {
                a = done_a;
                b = done_b;
                Poll::Pending
            }
        }
    })
    .await
}

/// Runs all futures to their end. The first poll is in order, as with [`join`].
pub(crate) async fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut running: Vec<_> = futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    poll_fn(|cx| {
        for (future, output) in running.iter_mut().filter(|(_, output)| output.is_none()) {
            if let Poll::Ready(ready) = future.as_mut().poll(cx) {
                *output = Some(ready);
            }
        }
        if running.iter().all(|(_, output)| output.is_some()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(|(_, output)| output).collect()
}

/// Returns the output of a future if it is ready at once.
pub(crate) fn now_or_never<F: Future>(future: F) -> Option<F::Output> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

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
        $crate::recipes::support::futures::Race(::std::pin::pin!($future), $crate::recipes::support::futures::first!(@race $($later),+))
    };
    // `@arms` unpacks the nested output: `Other(Preferred(_))` selects the arm of `b`.
    (@arms $winner:ident, $output:pat => $arm:expr, $last_output:pat => $last_arm:expr) => {
        match $winner {
            $crate::recipes::support::futures::Winner::Preferred($output) => $arm,
            $crate::recipes::support::futures::Winner::Other($last_output) => $last_arm,
        }
    };
    (@arms $winner:ident, $output:pat => $arm:expr, $($later:tt)+) => {
        match $winner {
            $crate::recipes::support::futures::Winner::Preferred($output) => $arm,
            $crate::recipes::support::futures::Winner::Other(other) => $crate::recipes::support::futures::first!(@arms other, $($later)+),
        }
    };
    // The entry point.
    ($($output:pat = $future:expr => $arm:expr),+ $(,)?) => {{
        let winner = $crate::recipes::support::futures::first!(@race $($future),+).await;
        $crate::recipes::support::futures::first!(@arms winner, $($output => $arm),+)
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
    let mut futures: Vec<_> = futures.into_iter().map(Box::pin).collect();
    poll_fn(|cx| {
        for future in &mut futures {
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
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
}
