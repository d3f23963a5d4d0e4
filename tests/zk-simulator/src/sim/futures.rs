//! Future combinators with which workloads cancel calls at arbitrary points.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use super::{Phase, Process};

/// Waits for a future, and drops it if `stop` ends first.
pub(super) async fn cancel_on<T>(future: impl Future<Output = T>, stop: impl Future) -> Option<T> {
    let mut future = pin!(future);
    let mut stop = pin!(stop);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => stop.as_mut().poll(cx).map(|_| None),
    })
    .await
}

/// Like [`cancel_on`], but polls `stop` first. So it returns `None` if both are ready.
pub(super) async fn unless_stopped<T>(stop: impl Future, future: impl Future<Output = T>) -> Option<T> {
    let mut stop = pin!(stop);
    let mut future = pin!(future);
    poll_fn(|cx| match stop.as_mut().poll(cx) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending => future.as_mut().poll(cx).map(Some),
    })
    .await
}

/// Waits for a future, and drops it when the run reaches a phase.
pub(super) fn until_phase<T>(
    process: &Process,
    phase: Phase,
    future: impl Future<Output = T>,
) -> impl Future<Output = Option<T>> {
    // Boxed, because an unoptimized build would fill the stack with copies of it.
    let future = Box::pin(future);
    async move { cancel_on(future, process.reached(phase)).await }
}

/// Polls a future once.
pub(super) fn now_or_never<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Polls a future at most `polls` times. If it is still pending then, drops it and returns `None`
/// at once, without waiting for its next wake-up.
pub(super) async fn cancel_after_polls<T>(future: impl Future<Output = T>, mut polls: usize) -> Option<T> {
    let mut future: Pin<Box<dyn Future<Output = T>>> = Box::pin(future);
    poll_fn(move |cx| {
        if polls == 0 {
            return Poll::Ready(None);
        }
        polls -= 1;
        let polled = future.as_mut().poll(cx);
        if polled.is_pending() && polls == 0 {
            return Poll::Ready(None);
        }
        polled.map(Some)
    })
    .await
}

/// Waits for a future, and calls `on_poll` before each poll.
pub(super) async fn inspect_polls<T>(future: impl Future<Output = T>, mut on_poll: impl FnMut()) -> T {
    let mut future = pin!(future);
    poll_fn(|cx| {
        on_poll();
        future.as_mut().poll(cx)
    })
    .await
}
