//! Runs an idempotent call: sends the write, and recovers from a lost reply.
//!
//! Suppose that the connection breaks before the reply to a `create`. The call takes these steps:
//!
//! 1. It resends the create, in the same session, until a server answers.
//! 2. If the resend fails, it [checks](super::check) the node. After `NodeExists`, the node may be
//!    the one that the first attempt has created.
//! 3. If the old server has stalled, the call waits. That server may still deliver the first
//!    attempt, as a [*late write*](crate::recipes::support::lost_write). Without the wait, the
//!    caller could delete the node, and the late write would create it again.
//! 4. It reads the node again if a late write may have changed the result during the wait.
//!
//! A `set_data` or `delete` takes the same steps. A [`LateWriteTracker`] knows whether a server has
//! stalled since its creation, and does the waiting.

use core::{future::pending, pin::pin, time::Duration};

use super::{check::Finding, operation::Operation};
use crate::{
    SessionId, Zxid,
    client::{Call, Client, Error, Sleep},
    code::{ErrorCode, OpCode},
    recipes::support::{
        futures::first,
        lost_write::{AttemptError, DisconnectCount, LateWriteTracker, mark_maybe_applied, with_late_write_tracker},
        session::{retry_in_session, retry_throttled},
    },
    request::Request,
    session::Sent,
};

/// How long a successful call waits for the read that refreshes its result. The limit is short,
/// because the write is done, and another outage should not delay the caller.
const REFRESH_WAIT: Duration = Duration::from_secs(1);

/// The parts of an idempotent call that `create`, `set_data` and `delete` share. An [`Operation`]
/// supplies the rest: how to send the write, check the node and refresh the result.
#[derive(Clone, Copy)]
pub(super) struct RetriedCall<'a> {
    pub(super) client: &'a Client,
    pub(super) op: OpCode,
    pub(super) path: &'a str,
    /// The time limit of the whole call.
    limit: Option<Duration>,
}

/// The client's state just before the first attempt.
struct CallStart {
    /// `None` if the client had not connected yet.
    session: Option<SessionId>,
    last_zxid: Zxid,
    /// Fires when the call's time limit has passed.
    timer: Option<Sleep>,
}

/// What is known about a first attempt whose reply was lost.
#[derive(Clone, Copy)]
pub(super) struct LostAttempt {
    /// The session of the attempt. All resends and reads use it.
    pub(super) session: SessionId,
    /// The last transaction that the client had seen before the attempt. A change with this zxid or
    /// a lower one is not the work of this call.
    pub(super) last_zxid: Zxid,
}

/// The options of an attempt after the first.
#[derive(Clone, Copy)]
pub(super) struct ResendOptions {
    pub(super) session: SessionId,
    /// How many disconnects this write may have caused, including that of its first attempt.
    pub(super) disconnects: u8,
}

enum ResendOutcome<T> {
    Applied(T),
    /// The server has refused the resend, or the write was lost too often.
    Failed {
        error: Error,
        disconnects: u8,
    },
}

/// The result of a call that has succeeded after a lost reply.
enum Success<T> {
    Final(T),
    /// The result of a resend, after which the call has waited. A late write may have been
    /// applied during that wait.
    MayBeOutdated(T),
}

impl<'a> RetriedCall<'a> {
    pub(super) fn new<T>(call: &Call<'a, impl Request, T>, path: &'a str) -> Self {
        let (client, request, limit) = call.parts();
        Self { client, op: request.op(), path, limit }
    }

    pub(super) async fn run<O: Operation>(self, operation: O) -> Result<O::Output, Error> {
        with_late_write_tracker(
            self.client,
            || self.first_attempt(&operation),
            |tracker, (start, result)| self.recover_if_lost(&operation, tracker, start, result),
        )
        .await
    }

    async fn first_attempt<O: Operation>(self, operation: &O) -> (CallStart, Result<O::Output, Error>) {
        let start = CallStart {
            session: self.client.session(),
            last_zxid: self.client.last_zxid(),
            timer: self.limit.map(|limit| self.client.sleep(limit)),
        };
        let resend_options = None;
        (start, operation.send(resend_options).await)
    }

    /// Returns the first attempt's `result`, or recovers from its loss within the time limit.
    async fn recover_if_lost<O: Operation>(
        self,
        operation: &O,
        tracker: LateWriteTracker,
        start: CallStart,
        result: Result<O::Output, Error>,
    ) -> Result<O::Output, Error> {
        if !matches!(result, Err(Error::Lost)) {
            return result;
        }
        let client = self.client;
        let CallStart { session, last_zxid, timer } = start;
        // A lazy client may have had no session yet when the call began.
        let session = session.or(client.session()).ok_or(Error::Lost)?;
        let lost = LostAttempt { session, last_zxid };
        let mut time_limit = pin!(async {
            let Some(timer) = timer else { return pending().await };
            timer.await
        });

        // `first!` is a biased `select!`. Boxing the rare recovery keeps this future small.
        let success = first! {
            result = Box::pin(self.recover(operation, tracker, lost)) => result?,
            elapsed = &mut time_limit => return Err(match elapsed {
                Ok(()) => Error::TimedOut { sent: Sent::Perhaps },
                Err(client_ended) => mark_maybe_applied(client_ended),
            }),
        };
        let applied = match success {
            Success::Final(applied) => return Ok(applied),
            Success::MayBeOutdated(applied) => applied,
        };
        // The write is done, so a timeout is no longer an error.
        first! {
            refreshed = Box::pin(client.timeout(REFRESH_WAIT, operation.refresh(self, lost, applied.clone()))) => {
                Ok(refreshed.unwrap_or(applied))
            },
            _ = time_limit => Ok(applied),
        }
    }

    /// Resends the write, and waits for a late write if necessary.
    async fn recover<O: Operation>(
        self,
        operation: &O,
        tracker: LateWriteTracker,
        lost: LostAttempt,
    ) -> Result<Success<O::Output>, Error> {
        match self.resend_until_answered(operation, lost.session).await? {
            ResendOutcome::Applied(applied) => {
                let has_waited = tracker.wait_out_stall(self.client).await;
                Ok(if has_waited { Success::MayBeOutdated(applied) } else { Success::Final(applied) })
            }
            ResendOutcome::Failed { error, disconnects } => {
                self.resolve_failed_resend(operation, tracker, lost, error, disconnects).await.map(Success::Final)
            }
        }
    }

    /// Resends the write until a server answers. Gives up if the write itself seems to
    /// cause the disconnects, as one that is too large would.
    ///
    /// It does not read the node first. If a burst of calls is lost together, their resends would
    /// wait behind all those reads.
    ///
    /// # Errors
    ///
    /// When the call cannot continue, for example because its session has ended. The error says
    /// that the write may have been applied.
    async fn resend_until_answered<O: Operation>(
        self,
        operation: &O,
        session: SessionId,
    ) -> Result<ResendOutcome<O::Output>, Error> {
        // This client has no request timeout. `recover_if_lost` applies the call's time limit.
        let client = &self.client.for_recipe();
        let disconnects = DisconnectCount::after_first_loss();
        loop {
            let options = ResendOptions { session, disconnects: disconnects.get() };
            let error = match retry_throttled(client, || operation.send(Some(options))).await {
                Ok(applied) => return Ok(ResendOutcome::Applied(applied)),
                Err(error) => error,
            };
            match disconnects.count_error(&error) {
                // Nothing points to this write as the cause, so resend it at once.
                AttemptError::Lost => {}
                // The write may have caused the disconnect, but so may a failing server or
                // balancer. Resend only after a `sync` succeeds, so that an outage is not blamed on
                // the write.
                AttemptError::LostMaybeByThisWrite => {
                    let sync = || client.sync(self.path).in_session(session);
                    retry_in_session(client, sync).await.map_err(mark_maybe_applied)?;
                }
                // Neither a lost connection nor a server's answer, so the call cannot continue.
                AttemptError::Other if error.code().is_none() => return Err(mark_maybe_applied(error)),
                // The server has refused the resend, or the client gives up.
                AttemptError::Other | AttemptError::LostTooOften => {
                    return Ok(ResendOutcome::Failed { error, disconnects: disconnects.get() });
                }
            }
        }
    }

    /// Checks the node after the resend has failed with `error`. The call still succeeds
    /// if the node shows that a lost attempt was applied.
    async fn resolve_failed_resend<O: Operation>(
        self,
        operation: &O,
        tracker: LateWriteTracker,
        lost: LostAttempt,
        error: Error,
        disconnects: u8,
    ) -> Result<O::Output, Error> {
        let mut finding = operation.check(self, lost, error.code()).await.map_err(mark_maybe_applied)?;
        let is_applied = matches!(finding, Finding::Applied(_));

        // A `set_data` is found applied only if the node has passed the version that it expects,
        // so a late copy would fail. A late create or delete could still succeed, once the program
        // has deleted or recreated the node.
        let would_late_write_fail = is_applied && self.op == OpCode::SetData;
        // Waiting is always safe, so skip it only in the simplest case: one counted disconnect.
        let can_skip_wait = would_late_write_fail && disconnects == 1;
        if !can_skip_wait {
            let has_waited = tracker.wait_out_stall(self.client).await;
            if has_waited && !is_applied {
                // A late write may have been applied during the wait.
                finding = operation.check(self, lost, error.code()).await.map_err(mark_maybe_applied)?;
            }
        }

        match finding {
            Finding::Applied(applied) => Ok(applied),
            Finding::NotApplied => Err(error),
            Finding::Unknown => match error.code() {
                // The write was lost too often. That error already says it may have been applied.
                None => Err(error),
                // The node is gone, so nothing of the write remains either way.
                Some(ErrorCode::NoNode) => Err(error),
                // The lost attempt may have been applied, but the resend's error would deny that.
                Some(_) => Err(Error::Lost),
            },
        }
    }
}
