//! Jobs that one process of a fleet runs, under a lock, until they have succeeded.
//!
//! [`periodic`] has `run_every`, whose decisions are in [`record`], and [`once`] has `run_once`.
//! This file has what both need: retries, and the task that records a success.

mod once;
mod periodic;
mod record;

use std::sync::Arc;

pub use self::{
    once::run_once,
    periodic::{Turn, run_every},
};
use super::{Lock, LockGuard};
use crate::{
    client::{Background, Call, Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        requests::{backoff::Backoff, session::or_client_ended},
        tasks::observable::{Status, Subscription, status_channel},
    },
    request::{Multi, OpResult},
};

/// Waits for the lock, also through a time without a quorum.
async fn acquire(client: &Client, lock: &Lock) -> Result<Arc<LockGuard>, Error> {
    retry(client, || lock.acquire()).await.map(Arc::new)
}

/// Retries `step`, with a back-off, until it succeeds or has an error that waiting does not fix.
async fn retry<T, F>(client: &Client, mut step: impl FnMut() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    let mut backoff = Backoff::SHORT;
    loop {
        match step().await {
            Err(error) if is_retryable(&error) => backoff.wait(client).await?,
            result => return result,
        }
    }
}

/// Besides transient errors, these are a conflict, a failed fence, and a lost guard that the
/// closure of an earlier attempt still keeps.
fn is_retryable(error: &Error) -> bool {
    error.is_transient()
        || matches!(error.code(), Some(ErrorCode::BadVersion | ErrorCode::NoNode))
        || matches!(error.kind(), ErrorKind::SessionChanged | ErrorKind::LostGuard)
}

/// As [`LockGuard::transaction`], but through `client`. The guard's own client refuses requests
/// while it closes, unlike that of a background task.
fn fenced<'a>(client: &'a Client, guard: &'a LockGuard) -> Call<'a, Multi<'a>, Vec<OpResult>> {
    client.multi().op(guard.check()).in_session(guard.session())
}

/// A background task that records a job's success, and keeps the lock meanwhile. `close` waits for
/// it, so a stop signal that drops the caller does not make the next holder repeat the job.
struct Recording(Subscription<Outcome>);

struct Outcome(Option<Result<bool, Error>>);

impl Status for Outcome {
    fn end(&mut self) {}
}

impl Recording {
    /// `write` returns false if the caller must acquire the lock again to record the success.
    fn start<F>(guard: &Arc<LockGuard>, write: impl FnOnce(Background, Arc<LockGuard>) -> F) -> Self
    where
        F: Future<Output = Result<bool, Error>> + Send + 'static,
    {
        let client = guard.client();
        let (publisher, subscription) = status_channel(client, Outcome(None));
        let unsent = client.unsent_write();
        client.spawn(|client| {
            let written = write(client.clone(), guard.clone());
            async move {
                let result = written.await;
                if result != Ok(true) && client.was_closed() {
                    client.count_abandoned_write();
                }
                drop(unsent);
                publisher.update(|outcome| {
                    outcome.0 = Some(result);
                    true
                });
            }
        });
        Self(subscription)
    }

    async fn result(self, client: &Client) -> Result<bool, Error> {
        or_client_ended(client, self.0.wait_for_or_end(|outcome| outcome.0.take()).await).await?
    }
}
