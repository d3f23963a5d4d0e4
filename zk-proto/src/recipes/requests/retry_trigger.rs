//! Lets a caller cut short the [back-off](super::backoff) of a background task.

use core::{
    future::{Future, poll_fn},
    task::Poll,
    time::Duration,
};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Wake,
};

use super::session::or_client_ended;
use crate::{
    Instant,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::tasks::{futures::first, observable::Observable, wakers::Wakers},
};

/// Returns whether a caller triggers a retry after this error. After other errors, a retry can
/// cause a disconnect: a read whose reply is too large, for example, breaks the connection each
/// time.
pub(crate) fn is_retried_on_request(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Server(ErrorCode::NoAuth) | ErrorKind::NoChroot(_))
}

/// The minimum time between two retries that the callers of one task trigger.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a call waits for the retry that it has requested. Without a limit, the call would hang
/// during an outage.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a call that triggers no retry waits before it returns a stored error.
const ERROR_DELAY: Duration = Duration::from_millis(100);

/// Retry requests for a task whose read was denied. The task and its callers share it.
///
/// Suppose that a cache's task gets `NoAuth`. It stores the error and backs off. The program then
/// calls the cache's `synced`. Returning the stored error at once would have two drawbacks:
///
/// * A program that retries the call in a loop would never yield, so the driver could not run.
/// * The error may be out of date. An operator may have fixed the ACL while the task backs off.
///
/// So a call that finds a stored error waits before it returns the error. After `NoAuth`, it also
/// asks the task to read again, and waits for the result:
///
/// | step | the caller, in [`RetryTrigger::wait_for_result`] | the task |
/// |---|---|---|
/// | 1 | finds `NoAuth`, and requests a retry | backs off, and also waits in [`RetryTrigger::triggered`] |
/// | 2 | waits | reads again |
/// | 3 | | publishes the data, or calls [`RetryTrigger::report_failed_read`] |
/// | 4 | returns the data, or the error | |
#[derive(Debug)]
pub(crate) struct RetryTrigger {
    retries: Mutex<Retries>,
    /// The task and the callers that wait for `retries` to change.
    waiters: Arc<Wakers>,
}

impl RetryTrigger {
    pub(crate) fn new(client: &Client) -> Arc<Self> {
        let retries = Retries { auth_count: client.auth_count(), ..Retries::default() };
        Arc::new(Self { retries: Mutex::new(retries), waiters: Arc::default() })
    }

    /// Waits until `extract` finds a result in the task's status, and returns that result. This is
    /// the caller's side.
    ///
    /// An error that was stored before this call is returned only after a retry or a delay.
    pub(crate) async fn wait_for_result<S, T>(
        &self,
        client: &Client,
        status: &Observable<S>,
        extract: impl Fn(&mut S) -> Option<Result<T, Error>>,
    ) -> Result<T, Error> {
        let stored_error = |status: &mut S| extract(status).and_then(Result::err);
        if let Some(error) = status.with(stored_error) {
            // Wait until the task clears the error, or until it is time to return it.
            first! {
                cleared = status.wait_for_or_end(|status| stored_error(status).is_none().then_some(())) => {
                    // `None` means that the task has ended, and the error was not cleared.
                    or_client_ended(client, cleared).await?;
                },
                // Boxed, to keep the future of `wait_for_result` small. Only a call that finds an
                // error allocates.
                () = Box::pin(self.retry_or_delay(client, error)) => {},
            }
        }
        or_client_ended(client, status.wait_for_result(&extract).await).await?
    }

    /// Waits until the caller may return the stored `error`. If it [`is_retried_on_request`],
    /// that is when a new retry has failed or timed out.
    async fn retry_or_delay(&self, client: &Client, error: Error) {
        if !is_retried_on_request(&error) {
            _ = client.sleep(ERROR_DELAY).await;
            return;
        }
        // Only a retry with a higher number than `earlier_retry` starts after this call.
        let Retries { last_started: earlier_retry, last_started_at, .. } = *self.lock();
        if let Some(last_started_at) = last_started_at {
            _ = client.sleep_until(last_started_at + MIN_RETRY_INTERVAL).await;
        }
        self.update(|retries| {
            // If another retry has started during the sleep, share it.
            if retries.last_started == earlier_retry {
                retries.is_requested = true;
            }
        });
        let new_retry_failed = self.wait_until(|retries| retries.last_failed > earlier_retry);
        _ = client.limit_time(RETRY_TIMEOUT, new_retry_failed).await;
    }

    /// Waits until a caller requests a retry, or the client gets new credentials. The task calls
    /// this, and must then read again. Cancel safe.
    pub(crate) async fn triggered(&self, client: &Client) {
        let known_auth_count = self.lock().auth_count;
        first! {
            () = self.wait_until(|retries| retries.is_requested) => {},
            () = client.credentials_added(known_auth_count) => {},
        }
        let now = client.driver_time();
        let auth_count = client.auth_count();
        let mut retries = self.lock();
        retries.is_requested = false;
        retries.last_started += 1;
        retries.last_started_at = Some(now);
        retries.auth_count = auth_count;
    }

    /// Records that the task's read has failed, and wakes the callers that wait for it.
    pub(crate) fn report_failed_read(&self) {
        self.update(|retries| retries.last_failed = retries.last_started);
    }

    fn lock(&self) -> MutexGuard<'_, Retries> {
        self.retries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes all waiters.
    fn update(&self, change: impl FnOnce(&mut Retries)) {
        change(&mut self.lock());
        self.waiters.wake_by_ref();
    }

    async fn wait_until(&self, condition: impl Fn(&Retries) -> bool) {
        let mut wait = self.waiters.registration();
        poll_fn(|cx| {
            wait.register(cx);
            if condition(&self.lock()) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// The retries that callers or new credentials have triggered. They are numbered from 1.
#[derive(Debug, Default)]
struct Retries {
    /// Whether a caller waits for a retry that has not started yet.
    is_requested: bool,
    /// The number of the latest retry.
    last_started: u64,
    /// The number of the latest retry that has failed.
    last_failed: u64,
    /// When the latest retry started.
    last_started_at: Option<Instant>,
    /// The client's [`auth_count`](Client::auth_count) at the latest retry. That count grows when
    /// the client gets new credentials.
    auth_count: u32,
}

/// Waits for [`ERROR_DELAY`], or until `error_cleared` completes. For calls that return a stored
/// error, and have no [`RetryTrigger`].
pub(crate) async fn delay_error(client: &Client, error_cleared: impl Future) {
    _ = client.limit_time(ERROR_DELAY, error_cleared).await;
}
