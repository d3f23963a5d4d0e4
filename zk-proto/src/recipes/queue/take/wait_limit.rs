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

    /// Waits for a future. Returns `None` when the time is up first.
    ///
    /// # Errors
    ///
    /// When the client's driver is gone, so no timer fires any more.
    pub(super) async fn timeout<F: Future>(&mut self, future: F) -> Result<Option<F::Output>, Error> {
        let mut future = pin!(future);
        poll_fn(|cx| match (future.as_mut().poll(cx), &mut self.0) {
            (Poll::Ready(output), _) => Poll::Ready(Ok(Some(output))),
            (Poll::Pending, Some(sleep)) => Pin::new(sleep).poll(cx).map(|slept| slept.map(|()| None)),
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
        self.timeout(future).await?.unwrap_or(Err(TIMED_OUT_UNAPPLIED))
    }
}
