//! Calls that return the error of a background task, such as `synced`.
//!
//! A program repeats such a call until the error passes. If the call returned the stored error at
//! once, that loop would never let the driver run.

use core::{future::poll_fn, task::Poll, time::Duration};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Wake,
};

use crate::{
    Instant,
    client::{Client, Error},
    code::ErrorCode,
    recipes::support::{futures::first, observable::Observable, session::over, wakers::Wakers},
};

/// The error that callers may have retried. Other attempts can cost a connection.
pub(crate) const DENIED: Error = Error::Server(ErrorCode::NoAuth);

/// The least time between the attempts that the callers of one view cause.
const INTERVAL: Duration = Duration::from_millis(500);

/// How long a call waits for its attempt, so that it still fails during an outage.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a call waits for an error to pass if it causes no attempt.
const ERROR_DELAY: Duration = Duration::from_millis(100);

/// Delays a stored error, unless it has `passed` before.
pub(crate) async fn delay_error(client: &Client, passed: impl Future) {
    _ = client.timeout(ERROR_DELAY, passed).await;
}

/// Lets callers and new credentials end the back-off of a task whose read was [denied](DENIED).
#[derive(Debug)]
pub(crate) struct Demand {
    attempts: Mutex<Attempts>,
    waiters: Arc<Wakers>,
}

/// The attempts that were made on demand.
#[derive(Debug, Default)]
struct Attempts {
    is_wanted: bool,
    begun: u64,
    failed: u64,
    last_begun: Option<Instant>,
    /// The client's [count](Client::auth_count) at the last attempt.
    credentials: u32,
}

impl Demand {
    pub(crate) fn new(client: &Client) -> Arc<Self> {
        let attempts = Attempts { credentials: client.auth_count(), ..Attempts::default() };
        Arc::new(Self { attempts: Mutex::new(attempts), waiters: Arc::default() })
    }

    /// Waits until `look` finds a result in the task's status. An error that is there already counts
    /// only after a new attempt, or a delay.
    pub(crate) async fn result<S, T>(
        &self,
        client: &Client,
        status: &Observable<S>,
        look: impl Fn(&mut S) -> Option<Result<T, Error>>,
    ) -> Result<T, Error> {
        let error = |status: &mut S| look(status).and_then(Result::err);
        if let Some(stored) = status.with(error) {
            first! {
                passed = status.find_or_end(|status| error(status).is_none().then_some(())) => {
                    passed.ok_or_else(|| over(client))?;
                },
                // Boxed, so that a call which finds no error does not carry this state.
                () = Box::pin(self.confirm(client, stored)) => {},
            }
        }
        status.find_or_end(&look).await.ok_or_else(|| over(client))?
    }

    /// Waits until a stored error may be returned.
    async fn confirm(&self, client: &Client, error: Error) {
        if error != DENIED {
            _ = client.sleep(ERROR_DELAY).await;
            return;
        }
        let Attempts { begun, last_begun, .. } = *self.lock();
        if let Some(last_begun) = last_begun {
            _ = client.sleep_until(last_begun + INTERVAL).await;
        }
        // Callers that wait together share an attempt.
        self.change(|attempts| attempts.is_wanted |= attempts.begun == begun);
        _ = client.timeout(ATTEMPT_TIMEOUT, self.until(|attempts| attempts.failed > begun)).await;
    }

    /// Waits until the task has to make an attempt. Cancel safe.
    pub(crate) async fn next_attempt(&self, client: &Client) {
        let known = self.lock().credentials;
        first! {
            () = self.until(|attempts| attempts.is_wanted) => {},
            () = client.credentials_added(known) => {},
        }
        let now = client.driver_time();
        let credentials = client.auth_count();
        let mut attempts = self.lock();
        attempts.is_wanted = false;
        attempts.begun += 1;
        attempts.last_begun = Some(now);
        attempts.credentials = credentials;
    }

    /// Notes that the task's read has failed.
    pub(crate) fn note_failure(&self) {
        self.change(|attempts| attempts.failed = attempts.begun);
    }

    fn lock(&self) -> MutexGuard<'_, Attempts> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Attempts)) {
        change(&mut self.lock());
        self.waiters.wake_by_ref();
    }

    async fn until(&self, is_met: impl Fn(&Attempts) -> bool) {
        let mut wait = self.waiters.wait();
        poll_fn(|cx| {
            wait.register(cx);
            if is_met(&self.lock()) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
