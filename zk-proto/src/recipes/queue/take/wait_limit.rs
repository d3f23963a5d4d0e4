//! How long a consumer waits for an item.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

use crate::{
    client::{Client, Error, Sleep},
    recipes::queue::entries::store::TIMED_OUT_UNAPPLIED,
};

/// How long a caller waits: without a limit, or until a timer fires.
pub(in crate::recipes::queue) struct WaitLimit(Option<Sleep>);

pub(super) enum Waited<T> {
    Ready(T),
    TimedOut,
    /// The client's driver is gone, so no timer fires any more.
    DriverGone(Error),
}

impl WaitLimit {
    pub(in crate::recipes::queue) fn unlimited() -> Self {
        Self(None)
    }

    pub(in crate::recipes::queue) fn after(client: &Client, limit: Duration) -> Self {
        Self(Some(client.sleep(limit)))
    }

    /// Returns the client's request timeout, which limits a call that does not wait for an item.
    pub(super) fn request_timeout(client: &Client) -> Self {
        Self(client.request_timeout().map(|limit| client.sleep(limit)))
    }

    /// Waits for a future until the time is up.
    pub(super) async fn timeout<F: Future>(&mut self, future: F) -> Waited<F::Output> {
        let mut future = pin!(future);
        poll_fn(|cx| match (future.as_mut().poll(cx), &mut self.0) {
            (Poll::Ready(output), _) => Poll::Ready(Waited::Ready(output)),
            (Poll::Pending, Some(sleep)) => Pin::new(sleep).poll(cx).map(|slept| match slept {
                Ok(()) => Waited::TimedOut,
                Err(error) => Waited::DriverGone(error),
            }),
            (Poll::Pending, None) => Poll::Pending,
        })
        .await
    }

    /// As `timeout`, but fails if the time is up. The error says that nothing was applied, so
    /// `future` must not take an item.
    pub(super) async fn timeout_as_error<T>(
        &mut self,
        future: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        match self.timeout(future).await {
            Waited::Ready(result) => result,
            Waited::TimedOut => Err(TIMED_OUT_UNAPPLIED),
            Waited::DriverGone(error) => Err(error),
        }
    }
}
