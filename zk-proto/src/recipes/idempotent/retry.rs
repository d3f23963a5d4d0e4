//! Runs an idempotent call: sends the write, and recovers from a lost reply.
//!
//! After a lost reply, the call takes these steps:
//!
//! 1. It resends the write, in the same session, until a server answers.
//! 2. If the resend fails, it [checks](super::check) the node. A lost attempt may be the cause: a
//!    resent create fails with `NodeExists` if the lost create was applied.
//! 3. It waits while a lost attempt can [land late](crate::recipes::support::lost_write), so that
//!    this attempt cannot undo the caller's next write.
//! 4. If the wait has made its result out of date, it reads the node again.

use core::{future::pending, pin::pin, time::Duration};

use crate::{
    SessionId, Zxid,
    client::{Call, Client, Error, Sleep},
    code::{ErrorCode, OpCode},
    recipes::support::{
        futures::first,
        lost_write::{MAX_LOSSES, Verdict, Write, in_doubt, with_remedy},
        session::{retry_in_session, retry_throttled},
    },
    request::Request,
    session::Sent,
};

/// How long a successful call waits for the read that refreshes its result. The limit is short,
/// because the write is done, and another outage should not delay the caller.
const REFRESH_WAIT: Duration = Duration::from_secs(1);

/// The write of an idempotent call: the parts that `create`, `set_data` and `delete` share.
#[derive(Clone, Copy)]
pub(super) struct RetriedWrite<'a> {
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
pub(super) struct Resend {
    pub(super) session: SessionId,
    /// How many lost connections this write may have caused.
    pub(super) losses: u8,
}

/// How resending has ended.
enum Resent<T> {
    Applied(T),
    /// The server has refused the resend, or `losses` has reached [`MAX_LOSSES`].
    Failed {
        error: Error,
        losses: u8,
    },
}

/// The result of a call that has succeeded after a lost reply.
enum Success<T> {
    Final(T),
    /// The result of a resend, after which the call has waited. A lost attempt may have landed
    /// during that wait.
    MayBeOutdated(T),
}

impl<'a> RetriedWrite<'a> {
    pub(super) fn new<T>(call: &Call<'a, impl Request, T>, path: &'a str) -> Self {
        let (client, request, limit) = call.parts();
        Self { client, op: request.op(), path, limit }
    }

    /// Runs the call. The three functions supply what depends on the operation:
    ///
    /// * `send` makes one attempt. It gets `None` for the first.
    /// * `check` reads the node after a failed resend, and decides whether a lost attempt was
    ///   applied. It gets the server's error code for the resend, if there is one.
    /// * `refresh` updates the result of a successful resend after the wait for a late write.
    pub(super) async fn run<T: Clone, S, C, R>(
        self,
        send: impl Fn(Option<Resend>) -> S,
        check: impl Fn(LostAttempt, Option<ErrorCode>) -> C,
        refresh: impl FnOnce(LostAttempt, T) -> R,
    ) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
        C: Future<Output = Result<Verdict<T>, Error>>,
        R: Future<Output = T>,
    {
        let send = &send;
        let check = &check;
        let first_attempt = || async move {
            let start = CallStart {
                session: self.client.session(),
                last_zxid: self.client.last_zxid(),
                timer: self.limit.map(|limit| self.client.sleep(limit)),
            };
            let result = send(None).await;
            (start, result)
        };
        let remedy = |write, (start, result)| async move {
            match result {
                Err(Error::Lost) => self.recover_in_time(write, start, send, check, refresh).await,
                result => result,
            }
        };
        with_remedy(self.client, first_attempt, remedy).await
    }

    /// Recovers from the loss of the first attempt, within the call's time limit.
    async fn recover_in_time<T: Clone, S, C, R>(
        self,
        write: Write,
        start: CallStart,
        send: impl Fn(Option<Resend>) -> S,
        check: impl Fn(LostAttempt, Option<ErrorCode>) -> C,
        refresh: impl FnOnce(LostAttempt, T) -> R,
    ) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
        C: Future<Output = Result<Verdict<T>, Error>>,
        R: Future<Output = T>,
    {
        let client = self.client;
        let CallStart { session, last_zxid, timer } = start;
        // A lazy client may have had no session yet when the call began.
        let session = session.or(client.session()).ok_or(Error::Lost)?;
        let lost = LostAttempt { session, last_zxid };
        let mut time_limit = pin!(async {
            let Some(timer) = timer else { return pending().await };
            timer.await
        });

        // The futures are boxed, so that a call without a lost reply does not carry their state.
        let success = first! {
            result = Box::pin(self.recover(write, lost, send, check)) => result?,
            elapsed = &mut time_limit => return Err(match elapsed {
                Ok(()) => Error::TimedOut { sent: Sent::Perhaps },
                Err(client_ended) => in_doubt(client_ended),
            }),
        };
        let applied = match success {
            Success::Final(applied) => return Ok(applied),
            Success::MayBeOutdated(applied) => applied,
        };
        // The write has succeeded, so from here on a timeout is no error.
        first! {
            refreshed = Box::pin(client.timeout(REFRESH_WAIT, refresh(lost, applied.clone()))) => {
                Ok(refreshed.unwrap_or(applied))
            },
            _ = time_limit => Ok(applied),
        }
    }

    /// Resends the write, and waits while a lost attempt can land late.
    async fn recover<T, S, C>(
        self,
        write: Write,
        lost: LostAttempt,
        send: impl Fn(Option<Resend>) -> S,
        check: impl Fn(LostAttempt, Option<ErrorCode>) -> C,
    ) -> Result<Success<T>, Error>
    where
        S: Future<Output = Result<T, Error>>,
        C: Future<Output = Result<Verdict<T>, Error>>,
    {
        match self.resend_until_answered(lost.session, send).await? {
            Resent::Applied(applied) => {
                let has_waited = write.wait(self.client).await;
                Ok(if has_waited { Success::MayBeOutdated(applied) } else { Success::Final(applied) })
            }
            Resent::Failed { error, losses } => {
                let check = move |refusal| check(lost, refusal);
                self.resolve_failed_resend(write, error, losses, check).await.map(Success::Final)
            }
        }
    }

    /// Resends the write until a server answers, or the write has caused too many disconnects.
    ///
    /// It does not read the node first. If a burst of calls is lost together, their resends would
    /// wait behind all those reads.
    ///
    /// # Errors
    ///
    /// When the call cannot continue, for example because its session has ended. The error says
    /// that the write may have been applied.
    async fn resend_until_answered<T, S: Future<Output = Result<T, Error>>>(
        self,
        session: SessionId,
        send: impl Fn(Option<Resend>) -> S,
    ) -> Result<Resent<T>, Error> {
        let client = &self.client.for_recipe();
        let mut losses = 1;
        loop {
            match retry_throttled(client, || send(Some(Resend { session, losses }))).await {
                Ok(applied) => return Ok(Resent::Applied(applied)),
                // This resend did not cause the disconnect, for example because it was only queued.
                Err(Error::Lost) => {}
                // This resend may have caused the disconnect.
                Err(error @ Error::LostRepeatedly { .. }) => {
                    losses += 1;
                    if losses == MAX_LOSSES {
                        return Ok(Resent::Failed { error, losses });
                    }
                    // A balancer or a failing server may break every connection, whatever is sent.
                    // Wait until a `sync` succeeds, so that such an outage uses up no attempts.
                    retry_in_session(client, || client.sync(self.path).in_session(session)).await.map_err(in_doubt)?;
                }
                Err(error) if error.code().is_some() => return Ok(Resent::Failed { error, losses }),
                Err(error) => return Err(in_doubt(error)),
            }
        }
    }

    /// Decides the result of a call whose resend has failed with `error`. The call still succeeds
    /// if the node shows that a lost attempt was applied.
    async fn resolve_failed_resend<T, C: Future<Output = Result<Verdict<T>, Error>>>(
        self,
        write: Write,
        error: Error,
        losses: u8,
        check: impl Fn(Option<ErrorCode>) -> C,
    ) -> Result<T, Error> {
        let mut verdict = check(error.code()).await.map_err(in_doubt)?;
        let is_applied = matches!(verdict, Verdict::Applied(_));

        // If the only lost attempt of a `set_data` was applied, the raised version makes any late
        // copy fail. A create or delete has no such protection: its effect can be undone, and a
        // late copy then succeeds.
        let is_late_copy_harmless = is_applied && self.op == OpCode::SetData && losses == 1;
        if !is_late_copy_harmless {
            let has_waited = write.wait(self.client).await;
            if has_waited && !is_applied {
                // A lost attempt may have landed during the wait.
                verdict = check(error.code()).await.map_err(in_doubt)?;
            }
        }

        match verdict {
            Verdict::Applied(applied) => Ok(applied),
            Verdict::NotApplied => Err(error),
            Verdict::MayLand(_) | Verdict::Unknown => match error.code() {
                // `LostRepeatedly` already says that the write may have been applied.
                None => Err(error),
                // The node is gone, so nothing remains of the write even if it was applied.
                Some(ErrorCode::NoNode) => Err(error),
                Some(_) => Err(Error::Lost),
            },
        }
    }
}
