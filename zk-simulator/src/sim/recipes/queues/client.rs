//! What clients of all queues do: put, take in a random way, and report errors.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::time::Duration;

use zk_proto::{
    client::{Client, Error},
    code::ErrorCode,
    recipes::Put,
};

use crate::sim::{
    Phase, Process, Violation,
    recipes::common::{PendingCalls, for_some_polls, is_active, is_expected, is_over, unless_leaving},
};

/// How long a rush lasts, and how often one begins.
const RUSH_MS: u64 = 400;
const RUSH_INTERVAL_MS: u64 = 5_000;

/// The calls that take from a queue.
pub(super) trait TakeCalls {
    type Item;

    async fn try_take(&self) -> Result<Option<Self::Item>, Error>;
    async fn take_timeout(&self, limit: Duration) -> Result<Option<Self::Item>, Error>;
    async fn take(&self) -> Result<Self::Item, Error>;
}

/// How a client takes.
pub(super) enum Attempt {
    Try,
    Timeout(Duration),
    /// Drops the future after a number of polls, so at any of its awaits.
    Cancel(usize),
    /// Waits until all processes must leave.
    Wait,
}

impl Attempt {
    pub(super) fn draw(process: &Process) -> Self {
        if process.phase() > Phase::Trouble {
            return Self::Wait;
        }
        process.rng(|rng| match rng.below(8) {
            0 | 1 => Self::Try,
            2 => Self::Timeout(rng.millis(1, 2_000)),
            3 => Self::Cancel(rng.below(14)),
            _ => Self::Wait,
        })
    }
}

/// A client that puts into queues and takes from them. Cheap to clone.
#[derive(Clone)]
pub(super) struct QueueClient {
    pub(super) process: Process,
    pub(super) client: Client,
    /// The takes that wait, by the names of their queues.
    pub(super) takes: PendingCalls,
    /// Whether consumers let items pile up, and then all take at once.
    pub(super) rushes: bool,
}

impl QueueClient {
    /// Returns whether the client still puts items: faults happen, and it has not ended.
    pub(super) fn is_putting(&self) -> bool {
        is_active(&self.process, &self.client)
    }

    /// Returns whether the client still takes items: until all processes must leave, or it has
    /// ended.
    pub(super) fn is_taking(&self) -> bool {
        self.process.phase() < Phase::Leaving && !is_over(&self.client)
    }

    /// Sleeps for a random time.
    pub(super) async fn pause(&self, longest_ms: u64) -> Result<(), Error> {
        let pause = self.process.rng(|rng| rng.millis(0, longest_ms));
        self.client.sleep(pause).await
    }

    /// Sleeps between two takes: for a random time, or until the next rush.
    pub(super) async fn rest(&self, longest_ms: u64) -> Result<(), Error> {
        if !self.rushes {
            return self.pause(longest_ms).await;
        }
        let since_ms = self.process.now().as_nanos() / 1_000_000 % RUSH_INTERVAL_MS;
        let pause_ms = if since_ms < RUSH_MS { 1 } else { RUSH_INTERVAL_MS - since_ms };
        self.client.sleep(Duration::from_millis(pause_ms)).await
    }

    /// Puts an item, and drops the future after a number of polls. Returns `None` if it was
    /// dropped.
    pub(super) async fn put(
        &self,
        put: impl Future<Output = Result<Put, Error>>,
        polls: usize,
    ) -> Option<Result<Put, Error>> {
        let outcome = unless_leaving(&self.process, for_some_polls(put, polls)).await.flatten();
        match &outcome {
            Some(Ok(Put::Done)) => self.process.count("put"),
            Some(Ok(Put::Unknown)) => self.process.count("put perhaps"),
            Some(Ok(Put::Full)) => self.process.count("put refused: full"),
            Some(Ok(_)) => {}
            Some(Err(error)) => self.check_error("putting", error),
            None => self.process.count("put given up"),
        }
        outcome
    }

    /// Takes from a queue. While this waits, it calls `on_poll` with each poll.
    pub(super) async fn take<Q: TakeCalls>(
        &self,
        name: &str,
        queue: &Q,
        attempt: &Attempt,
        on_poll: impl Fn(),
    ) -> Result<Option<Q::Item>, Error> {
        let process = &self.process;
        let taken = match attempt {
            Attempt::Try => queue.try_take().await?,
            Attempt::Timeout(limit) => queue.take_timeout(*limit).await?,
            Attempt::Cancel(polls) => {
                let take = for_some_polls(queue.take(), *polls);
                unless_leaving(process, take).await.flatten().transpose()?
            }
            Attempt::Wait => {
                let _pending = self.takes.begin(process, name.to_owned());
                let mut take = pin!(queue.take());
                let take = poll_fn(|cx| {
                    on_poll();
                    take.as_mut().poll(cx)
                });
                unless_leaving(process, take).await.transpose()?
            }
        };
        match (attempt, &taken) {
            (Attempt::Try, Some(_)) => process.count("tried and taken"),
            (Attempt::Try, None) => process.count("tried in vain"),
            (Attempt::Timeout(_), None) => process.count("not had in time"),
            (Attempt::Cancel(_), None) => process.count("take given up"),
            (Attempt::Timeout(_) | Attempt::Cancel(_) | Attempt::Wait, _) => {}
        }
        Ok(taken)
    }

    /// Reports a violation, unless the client has ended or a server has refused.
    pub(super) fn check_error(&self, what: &str, error: &Error) {
        if !is_expected(&self.process, &self.client, error) && error.code() != Some(ErrorCode::NotReadOnly) {
            self.process.fail("queue", format!("{what} fails: {error}"));
        }
    }
}

/// Checks what a put has reported. `nodes` is how many nodes were created for the item.
pub(super) fn check_put(
    text: &str,
    outcome: Option<&Result<Put, Error>>,
    may_repeat: bool,
    nodes: usize,
) -> Result<(), Violation> {
    let is_wrong = match outcome {
        Some(Ok(Put::Done)) => nodes == 0,
        Some(Ok(Put::Full)) => nodes > 0,
        Some(Err(error)) => error.is_certainly_not_applied() && !may_repeat && nodes > 0,
        Some(Ok(_)) | None => false,
    };
    if is_wrong {
        return Err(Violation::new("put", format!("{nodes} nodes were created for {text}, its put gave {outcome:?}")));
    }
    Ok(())
}
