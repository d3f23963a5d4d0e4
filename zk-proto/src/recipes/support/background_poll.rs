//! Completes a future even while its caller is not being polled.
//!
//! For example, a lock must record its new node as soon as the create's reply arrives. The caller
//! and a background task share the future: the task polls it, but the caller can still cancel it
//! without waiting for the task.

use std::{
    future::poll_fn,
    task::{Context, Poll},
};

use super::{
    futures::{BoxFuture, first},
    observable::{Observable, Status, Subscription, standalone_channel},
};
use crate::client::Client;

/// Starts `future`, and lets a background task poll it from then on. Returns its output, or `None`
/// if the client ends first. Dropping the call drops `future` or its output.
pub(super) async fn poll_in_background<T: Send + 'static>(
    client: &Client,
    mut future: BoxFuture<'static, T>,
) -> Option<T> {
    // The caller makes the first poll, so that the future's request is queued before any that the
    // caller makes later.
    if let Poll::Ready(output) = poll_once(&mut future).await {
        return Some(output);
    }
    // A shared cell that both sides change. Each side is woken when the other drops its end.
    let (publisher, subscription) = standalone_channel(Progress { future: Some(future), output: None });
    let caller = CancelOnDrop(subscription);
    client.spawn(|_| async move {
        first! {
            () = publisher.unsubscribed() => {},
            output = poll_fn(|cx| poll_future(&publisher, cx)) => publisher.with(|shared| shared.output = Some(output)),
        }
    });
    caller.0.wait_for_or_end(|shared| shared.output.take()).await
}

async fn poll_once<T>(future: &mut BoxFuture<'static, T>) -> Poll<T> {
    poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await
}

struct Progress<T> {
    /// `None` during a poll, and once the future has completed or was cancelled.
    future: Option<BoxFuture<'static, T>>,
    output: Option<T>,
}

// The channel requires `Status`, but nothing needs updating when the task ends.
impl<T> Status for Progress<T> {
    fn end(&mut self) {}
}

/// Polls the future without holding the mutex of `progress`, because the poll may call wakers.
fn poll_future<T>(progress: &Observable<Progress<T>>, cx: &mut Context<'_>) -> Poll<T> {
    // If the caller has dropped the future, `unsubscribed` ends the task.
    let Some(mut future) = progress.with(|shared| shared.future.take()) else { return Poll::Pending };
    let polled = future.as_mut().poll(cx);
    if polled.is_pending() {
        progress.with(|shared| shared.future = Some(future));
    }
    polled
}

/// Drops the future without waiting for the task, so that a request that is still in the send queue
/// is withdrawn.
struct CancelOnDrop<T>(Subscription<Progress<T>>);

impl<T> Drop for CancelOnDrop<T> {
    fn drop(&mut self) {
        drop(self.0.with(|shared| shared.future.take()));
    }
}
