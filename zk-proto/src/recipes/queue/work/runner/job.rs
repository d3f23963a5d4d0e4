//! The argument and the error type of a job handler.

use core::{any::Any, fmt, ops::Deref, pin::Pin, time::Duration};
use std::{
    mem::DropGuard,
    sync::{Arc, Weak},
};

use super::super::Delivery;
use crate::{
    Instant,
    client::{Error, ErrorKind},
    recipes::{CodecError, Hold, Loss, Transaction, tasks::observable::Observable},
};

/// The most characters of a reason that are stored and logged.
const MAX_REASON: usize = 1_000;

/// An item that a [runner](crate::recipes::WorkQueue::work) has claimed. It dereferences to the
/// item's value.
pub struct Job<T> {
    value: T,
    key: String,
    attempt: u32,
    /// Weak, so that a job that outlives its handler does not keep the claim.
    running: Weak<RunningJob>,
}

impl<T> Job<T> {
    pub(super) fn new(value: T, running: &Arc<RunningJob>) -> Self {
        let key = running.key().to_owned();
        Self { value, key, attempt: running.attempt(), running: Arc::downgrade(running) }
    }

    /// Returns the job's [key](crate::recipes::Item::key), which is the same in each attempt. Pass
    /// it to a downstream service as an idempotency key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Acknowledges the job now, and applies the writes of `compute` in the same transaction, as
    /// [`Delivery::ack_with`] does. After a success, the job is done whatever the handler returns.
    ///
    /// # Errors
    ///
    /// As [`Delivery::ack_with`], but the job keeps its claim. Return the error from the handler.
    /// [`ErrorKind::NotHeld`] also if the job is already acknowledged, or its handler has ended.
    pub async fn ack_with<E: From<Error>>(
        &self,
        compute: impl AsyncFnOnce(&mut Transaction) -> Result<(), E> + Clone,
    ) -> Result<(), E> {
        let running = self
            .running
            .upgrade()
            .filter(|running| !running.is_acked())
            .ok_or_else(|| Error::from(ErrorKind::NotHeld))?;
        running.acks.with(|acks| acks.in_flight += 1);
        let _in_flight = DropGuard::new(&running.acks, |acks| {
            acks.update(|acks| {
                acks.in_flight -= 1;
                true
            });
        });
        running.delivery.ack_with_writes("Job::ack_with", compute).await?;
        running.acks.with(|acks| acks.has_succeeded = true);
        Ok(())
    }
}

pub(super) type BlockingJob = Pin<Box<dyn Future<Output = Result<(), JobError>> + Send>>;

impl<T: Send + 'static> Job<T> {
    pub(super) fn run_blocking(
        self,
        work: impl FnOnce(Self, &Hold) -> Result<(), JobError> + Send + 'static,
    ) -> BlockingJob {
        Box::pin(async move {
            let Some(running) = self.running.upgrade() else { return Err(JobError::CANCELLED) };
            match running.delivery.run_blocking(move |hold| work(self, hold)).await {
                Ok(result) => result,
                Err(Loss::NoThread) => Err("no thread could be started".into()),
                Err(_) => Err(JobError::CANCELLED),
            }
        })
    }
}

impl<T> Deref for Job<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// Omits the value, which may be a secret.
impl<T> fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job").field("key", &self.key).field("attempt", &self.attempt).finish_non_exhaustive()
    }
}

/// Why a job has failed, and when to retry it.
///
/// Every error that implements `Display` converts into this type, and gets the default back-off. So
/// a handler can return any error, or use `?`. The text is logged, and stored with a dead letter.
// It must not implement `Display`, or that conversion would conflict with `From<Self>`.
#[derive(Debug)]
pub struct JobError {
    pub(super) reason: String,
    /// What to log in place of the reason, if that may quote the item's data.
    pub(super) log_text: Option<&'static str>,
    pub(super) retry: Retry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    WithBackoff,
    After(Duration),
    Never,
    /// The job was cancelled, so only its claim is released.
    Cancelled,
}

impl JobError {
    const CANCELLED: Self = Self { reason: String::new(), log_text: None, retry: Retry::Cancelled };

    /// Returns an error that no retry can fix. The job moves to the dead letters at once.
    #[doc(alias = "UnrecoverableError", alias = "discard")]
    pub fn permanent(error: impl fmt::Display) -> Self {
        Self { retry: Retry::Never, ..error.into() }
    }

    /// Returns an error after which the job waits for `delay`, in place of the back-off. It uses an
    /// attempt like any other.
    pub fn retry_after(delay: Duration, error: impl fmt::Display) -> Self {
        Self { retry: Retry::After(delay), ..error.into() }
    }

    pub(super) fn undecodable(error: CodecError) -> Self {
        Self { log_text: Some("the codec cannot read the item"), ..error.into() }
    }

    pub(super) fn panicked(payload: &(dyn Any + Send)) -> Self {
        let text = payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref::<&str>().copied());
        text.map_or_else(|| "panicked".into(), |text| format_args!("panicked: {text}").into())
    }
}

impl<E: fmt::Display> From<E> for JobError {
    fn from(error: E) -> Self {
        // With `#`, the errors of `anyhow` show their causes.
        let reason = format!("{error:#}").chars().take(MAX_REASON).collect();
        Self { reason, log_text: None, retry: Retry::WithBackoff }
    }
}

/// The runner's side of a job.
pub(super) struct RunningJob {
    pub(super) delivery: Delivery,
    pub(super) started_at: Instant,
    acks: Observable<Acks>,
}

/// The calls of [`Job::ack_with`].
#[derive(Clone, Copy, Default)]
struct Acks {
    in_flight: u32,
    has_succeeded: bool,
}

impl RunningJob {
    pub(super) fn new(delivery: Delivery, started_at: Instant) -> Arc<Self> {
        Arc::new(Self { delivery, started_at, acks: Observable::new(Acks::default()) })
    }

    pub(super) fn key(&self) -> &str {
        self.delivery.item().key().unwrap_or_default()
    }

    pub(super) fn attempt(&self) -> u32 {
        self.delivery.count().unwrap_or(1)
    }

    pub(super) fn is_acked(&self) -> bool {
        self.acks.get().has_succeeded
    }

    /// Runs `work` until it ends or the claim is lost. Then waits for the job's thread, if any.
    pub(super) async fn run(&self, work: impl Future<Output = Result<(), JobError>>) -> Result<(), JobError> {
        // An ack deletes the claim, and the event arrives before the reply.
        let is_no_ack = self.acks.wait_for(|acks| (acks.in_flight == 0 && !acks.has_succeeded).then_some(()));
        let outcome = self.delivery.guard().run_until_confirmed_loss(work, is_no_ack).await;
        self.delivery.guard().wait_for_closures().await;
        outcome.unwrap_or(Err(JobError::CANCELLED))
    }
}
