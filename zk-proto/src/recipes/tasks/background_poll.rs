//! Completes a future even while its caller is not being polled.
//!
//! For example, a lock must record its new node as soon as the create's reply arrives. The caller
//! and a background task share the future: the task polls it, but the caller can still cancel it
//! without waiting for the task.

use std::{
    future::poll_fn,
    task::{Context, Poll, Waker},
};

use super::{
    futures::{BoxFuture, first},
    observable::{Observable, Status, Subscription, standalone_channel},
};
use crate::{
    client::{Client, Error},
    recipes::requests::session::{client_ended_error, wait_for_close},
};

/// A future that a background task polls. Dropping this drops the future or its output at once, so
/// that a request that is still in the send queue is withdrawn.
pub(crate) struct BackgroundPoll<T>(Subscription<Progress<T>>);

impl<T: Send + 'static> BackgroundPoll<T> {
    /// Makes the first poll itself, so that the future's request is queued before any that the caller
    /// makes later.
    pub(crate) fn start(client: &Client, mut future: BoxFuture<'static, T>) -> Self {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return Self(standalone_channel(Progress { future: None, output: Some(output) }).1);
        }
        // A shared cell that both sides change. Each side is woken when the other drops its end.
        let (publisher, subscription) = standalone_channel(Progress { future: Some(future), output: None });
        client.spawn(|_| async move {
            first! {
                () = publisher.unsubscribed() => {},
                output = poll_fn(|cx| poll_future(&publisher, cx)) => publisher.with(|shared| shared.output = Some(output)),
            }
        });
        Self(subscription)
    }

    /// Returns `None` if the client ends first.
    pub(crate) async fn output(self) -> Option<T> {
        self.0.wait_for_or_end(|shared| shared.output.take()).await
    }
}

impl<T> Drop for BackgroundPoll<T> {
    fn drop(&mut self) {
        drop(self.0.with(|shared| (shared.future.take(), shared.output.take())));
    }
}

/// Runs a `step` that takes a recipe's internal lock. If only the caller polled it, a caller that
/// stops doing so would block all other clients.
pub(crate) async fn run_in_background<T: Send + 'static>(
    client: &Client,
    step: impl Future<Output = Result<T, Error>> + Send + Sync + 'static,
) -> Result<T, Error> {
    let own_client = client.clone();
    let unless_closed = async move {
        first! {
            result = step => Some(result),
            () = wait_for_close(&own_client) => None,
        }
    };
    let result = BackgroundPoll::start(client, Box::pin(unless_closed)).output().await;
    // The step's first poll belongs to no task, so it has spent nothing.
    client.spend_budget().await;
    result.flatten().unwrap_or_else(|| Err(client_ended_error(client)))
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
