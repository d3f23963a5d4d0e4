//! Decides when a job is tried again, and when it becomes a dead letter.

use core::time::Duration;

use super::{
    super::finish::{Disposition, Settled},
    job::{JobError, Retry, RunningJob},
};
use crate::{
    client::Error,
    recipes::{reporting::report::Report, requests::backoff::random_duration},
};

/// As in River. With the back-off below, they last for a weekend.
pub(super) const DEFAULT_ATTEMPTS: u32 = 25;

const FIRST_BACKOFF: Duration = Duration::from_secs(2);
const LONGEST_BACKOFF: Duration = Duration::from_hours(6);

impl RunningJob {
    pub(super) fn max_attempts(&self) -> u32 {
        self.delivery.queue().max_claims.unwrap_or(DEFAULT_ATTEMPTS)
    }

    /// Returns why the job must not run under this claim, which then counts as no attempt.
    pub(super) fn reason_to_skip(&self) -> Option<JobError> {
        // A failure moves the item to a new node, so an earlier claim of this node had no result.
        let was_abandoned = self.delivery.item().write_count() > 1;
        let has_attempts = self.attempt() <= self.max_attempts();
        match (was_abandoned, has_attempts) {
            (false, true) => None,
            // A first attempt mostly ends so by bad luck.
            (true, true) if self.attempt() == 2 => None,
            (true, _) => Some("its worker has died, or has given it back".into()),
            (false, false) => Some("it has no attempts left".into()),
        }
    }

    pub(super) fn report_failure(&self, error: &JobError) {
        let queue = self.delivery.queue();
        let reason = error.log_text.unwrap_or(&error.reason).to_owned();
        Report::QueuedJobFailed { key: self.key().to_owned(), attempt: self.attempt(), reason }
            .emit(&queue.store.client, &queue.path);
    }

    /// Delays or diverts the job, which has now used that many `attempts`. A back-off lasts at least
    /// `min_backoff`.
    pub(super) async fn retry_or_divert(
        &self,
        error: &JobError,
        attempts: u32,
        min_backoff: Duration,
    ) -> Result<Settled, Error> {
        let delay = match error.retry {
            Retry::Never => None,
            Retry::After(delay) => Some(delay),
            Retry::WithBackoff | Retry::Cancelled => {
                let backoff = backoff_after(attempts);
                Some(min_backoff.max(backoff + random_duration(&self.delivery.queue().store.client, backoff / 2)))
            }
        };
        match delay.filter(|_| attempts < self.max_attempts()) {
            Some(delay) => self.delivery.finish(Disposition::Delay { delay, attempts }).await,
            None => {
                let stored = format!("attempt {attempts}: {}", error.reason);
                let logged = format!("attempt {attempts}: {}", error.log_text.unwrap_or(&error.reason));
                self.delivery.divert_for(Some(&stored), &logged).await
            }
        }
    }
}

fn backoff_after(attempts: u32) -> Duration {
    FIRST_BACKOFF.saturating_mul(2_u32.saturating_pow(attempts.saturating_sub(1))).min(LONGEST_BACKOFF)
}
