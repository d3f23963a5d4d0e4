//! Retries a write until its result is known, within the limits of a [`RetryPolicy`].

use core::{
    future::Future,
    ops::ControlFlow::{self, Break, Continue},
    time::Duration,
};

use crate::{
    Instant,
    client::{Client, Error, ErrorKind},
    recipes::requests::{backoff::throttling_backoff, retry_policy::RetryPolicy, session::wait_if_retryable},
};

/// The attempts of one operation. Every method that waits fails when the client has ended.
#[derive(Debug)]
pub(crate) struct RetryLoop<'a> {
    client: &'a Client,
    policy: RetryPolicy,
    started_at: Instant,
    failures: u32,
}

impl<'a> RetryLoop<'a> {
    /// Starts the first attempt.
    ///
    /// # Errors
    ///
    /// When there is a time limit, and the client has ended.
    pub(crate) async fn begin(client: &'a Client, mut policy: RetryPolicy) -> Result<Self, Error> {
        // `deadline` is a duration. It defaults to the client's request timeout.
        policy.deadline = policy.deadline.or(client.request_timeout());
        if policy.deadline.is_some() {
            // A zero sleep refreshes `driver_time`, which may be out of date in an idle client.
            client.sleep(Duration::ZERO).await?;
        }
        Ok(Self { client, policy, started_at: client.driver_time(), failures: 0 })
    }

    /// Starts the first attempt of an operation that has no time limit, whatever the policy says.
    pub(crate) fn without_deadline(client: &'a Client, mut policy: RetryPolicy) -> Self {
        policy.deadline = None;
        Self { client, policy, started_at: client.driver_time(), failures: 0 }
    }

    fn time_spent(&self) -> Duration {
        self.client.driver_time().saturating_since(self.started_at)
    }

    /// Returns the time that is left, or `None` if there is no time limit.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        self.policy.deadline.map(|limit| limit.saturating_sub(self.time_spent()))
    }

    /// Counts a failed attempt and backs off. Returns false if the policy gives up.
    async fn backoff(&mut self) -> Result<bool, Error> {
        self.failures = self.failures.saturating_add(1);
        let mut random = [0; 8];
        self.client.fill_random(&mut random);
        match self.policy.pause(self.failures, self.time_spent(), u64::from_be_bytes(random)) {
            Some(Duration::ZERO) => Ok(true),
            Some(pause) => self.client.sleep(pause).await.map(|()| true),
            // No attempts or no time left.
            None => Ok(false),
        }
    }

    /// Retries an idempotent step until it succeeds, even across sessions.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the step's error is not due to a lost connection, an ended
    /// session or throttling.
    pub(crate) async fn retry_step<T, F: Future<Output = Result<T, Error>>>(
        &self,
        mut step: impl FnMut() -> F,
    ) -> Result<Timed<T>, Error> {
        loop {
            let error = match self.within_deadline(step()).await {
                Err(error) => error,
                Ok(value) => return Ok(value.map_or(Timed::Expired, Timed::Done)),
            };
            // Waits for a connection, or backs off after throttling.
            if self.within_deadline(wait_if_retryable(self.client, error)).await?.is_none() {
                return Ok(Timed::Expired);
            }
        }
    }

    /// Runs a step. Returns `None` when the time limit passes before it is done.
    pub(crate) async fn within_deadline<T>(
        &self,
        step: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        let Some(limit) = self.time_left() else { return step.await.map(Some) };
        match self.client.limit_time(limit, step).await {
            Ok(result) => result.map(Some),
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Waits for the next session, after an attempt's session has ended before anything was
    /// applied. Returns `NotApplied`, or `TimedOut` if the time limit passes first.
    pub(crate) async fn next_session<T>(&self) -> Result<WriteAttempt<T>, Error> {
        let connected = self.within_deadline(self.client.connected()).await?;
        Ok(if connected.is_some() { WriteAttempt::NotApplied } else { WriteAttempt::TimedOut })
    }

    /// Backs off after the server has throttled an attempt. Returns `NotApplied`, or `TimedOut` if
    /// the time limit passes first.
    pub(crate) async fn back_off_after_throttling<T>(&self) -> Result<WriteAttempt<T>, Error> {
        let waited = self.within_deadline(throttling_backoff(self.client)).await?;
        Ok(if waited.is_some() { WriteAttempt::NotApplied } else { WriteAttempt::TimedOut })
    }

    /// Decides whether to retry. Backs off first after a conflict.
    ///
    /// # Errors
    ///
    /// `GaveUp` by the policy, `Lost` if the attempt's outcome is unknown, and when the client has
    /// ended.
    pub(crate) async fn finish_attempt<T>(&mut self, attempt: WriteAttempt<T>) -> Result<ControlFlow<T>, Error> {
        match attempt {
            WriteAttempt::Applied(result) => Ok(Break(result)),
            WriteAttempt::Unknown => Err(Error::unknown_outcome()),
            // Only conflicts use up the policy's attempts.
            WriteAttempt::NotApplied => Ok(Continue(())),
            WriteAttempt::Conflict if self.backoff().await? => Ok(Continue(())),
            WriteAttempt::Conflict | WriteAttempt::TimedOut => Err(ErrorKind::GaveUp.into()),
        }
    }
}

/// The result of an attempt to write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WriteAttempt<T = ()> {
    Applied(T),
    /// Another client has written first.
    Conflict,
    /// The write has failed without a conflict, and can be retried.
    NotApplied,
    /// The time limit has passed, and nothing was changed.
    TimedOut,
    /// The write may or may not have been applied.
    Unknown,
}

/// The result of a step that has a time limit.
pub(crate) enum Timed<T> {
    Done(T),
    Expired,
}

impl<T> Timed<T> {
    pub(crate) fn or_gave_up(self) -> Result<T, Error> {
        match self {
            Self::Done(value) => Ok(value),
            Self::Expired => Err(ErrorKind::GaveUp.into()),
        }
    }
}
