//! `create`, `set_data` and `delete` calls that retry after a lost reply.
//!
//! Suppose that the first attempt of a `create` is [lost](super): the connection breaks before its
//! reply. The call takes these steps:
//!
//! 1. It resends the create, in the same session, until a server answers.
//! 2. If the resend fails, it checks the node. After `NodeExists`, the node may be the one that the
//!    first attempt has created.
//! 3. If the old server has stalled, the call waits. That server may still deliver the first
//!    attempt, as a [late write](crate::recipes::lost_write). Without the wait, the caller
//!    could delete the node, and the late write would create it again.
//! 4. It reads the node again if a late write may have changed the result during the wait.
//!
//! A `set_data` takes the same steps. A `delete` also checks the node before each resend, which could
//! otherwise delete a new node of that name. `RetriedCall` runs the steps, and `Operation` has the
//! parts that differ between the three writes.

use core::{
    fmt,
    future::{pending, ready},
    pin::{Pin, pin},
    time::Duration,
};

use bytes::Bytes;

use super::{AttemptError, DisconnectCount, LateWriteTracker, Verdict, mark_maybe_applied, with_late_write_tracker};
use crate::{
    SessionId, Zxid,
    client::{Call, Client, Error, ErrorKind, Sleep},
    code::{ErrorCode, OpCode},
    recipes::{
        CreateWithParents,
        requests::session::{exists_after_sync, retry_in_session, retry_throttled, sync_then_read},
        tasks::futures::first,
    },
    record::Stat,
    request::{Create2, Delete, InvalidRequest, Request, SetData, Version},
    session::Sent,
    wire::Payload,
};

/// How long a successful call waits for the read that refreshes its result. The limit is short,
/// because the write is done, and another outage should not delay the caller.
const REFRESH_WAIT: Duration = Duration::from_secs(1);

type Outcome<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A write that is retried after a lost reply, instead of failing with [`ErrorKind::Lost`].
/// Returned by the `idempotent` method of a [`Call`]. Await it to run it.
///
/// **`Ok` means that the node reached the requested state, not that this call put it there.** At
/// some moment during the call, the node existed with this data (`create`, `set_data`), or did not
/// exist (`delete`). After a lost reply, the client cannot distinguish its own write from an equal
/// write of another client, so both callers can get `Ok`.
///
/// Use it if only one writer changes the node, or if the data is unique to the writer. Never use it
/// to pick a winner or to release a lock. If clients contend for the node, use
/// [`update`](crate::recipes::update()), an [`AtomicNumber`](crate::recipes::AtomicNumber) or a
/// [`Lock`](crate::recipes::Lock). An expected version implies other writers, so a call with one
/// fails with [`ErrorKind::Invalid`] before it is sent.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// // No other process writes this worker's node.
/// client.create("/workers/7", b"starting").parents().idempotent().await?;
/// client.set_data("/workers/7", b"running").idempotent().await?;
/// client.delete("/workers/7").idempotent().await?;
/// # Ok(())
/// # }
/// ```
///
/// # How it retries
///
/// If the first attempt gets a reply, the call behaves like a plain call, and sends nothing more.
/// For example, a `create` fails with `NodeExists` if an earlier run of the program left the node.
///
/// If the reply is lost, the client resends the write. The resend can fail just because the lost
/// attempt was applied. So if the server refuses the resend, the client checks the node:
///
/// | call | after a lost reply, returns `Ok` if the resend succeeds, or if |
/// |---|---|
/// | `create` | the node has this data and version 0, and belongs to this session if it is ephemeral |
/// | `set_data` | (no check: the resend writes the data again) |
/// | `delete` | the node does not exist |
///
/// The client resends a `delete` only if the node is older than the call: it compares the zxid that
/// created the node with the last zxid that it had seen before. A newer node may have replaced one
/// that the lost attempt deleted, so the call leaves it, and fails with [`ErrorKind::Lost`]. In a
/// session's first call there is no such zxid, and every node counts as newer.
///
/// # With several writers
///
/// These cases need a lost reply. Two tasks of one client count as two writers.
///
/// * **Another writer's equal write can count as this call's,** even if it was made long before the
///   call. Two clients that create the same node can both get `Ok`.
/// * **If another client has undone the lost write, the resend applies it again.** It overwrites
///   that client's data, or creates the node again. A `set_data` whose node was deleted fails with
///   `NoNode`, even if a lost attempt was applied before the deletion.
///
/// # Order
///
/// A resend goes to the end of the send queue, so later requests can overtake it. That is why this
/// type has no `send` method. Await the call before you begin a write that must follow it.
///
/// If a stalled server may still deliver the lost write, the call
/// [waits](crate::client::Builder::late_write_wait) for up to 12 s by default, so that the late
/// write cannot undo your next one. A late `set_data` may be applied after the resend, so the call
/// reads the node's `Stat` after the wait. If that read fails or takes over a second, it returns the
/// resend's `Stat`.
///
/// # Errors
///
/// The errors of a plain call. A server error means that the write was not applied, or that its
/// node has been deleted since. After the following four errors, the write may have been applied:
///
/// * [`ErrorKind::Lost`]: the client cannot find out what happened. Other clients have changed the
///   node since, or the server refuses the read or the resend.
/// * [`ErrorKind::LostRepeatedly`]: the write itself seems to cause the disconnects, as one that is
///   too large would. Four connections broke while it was in flight, and on the last one it was the
///   only request. A resend that was still queued when its connection was lost does not count.
/// * [`ErrorKind::TimedOut`]: the call's [time limit](Call::timeout) has passed. It covers all
///   attempts and the wait.
/// * [`ErrorKind::Ended`]: the session has ended, and the client never resends in another session.
///   ClickHouse Keeper does not resume sessions, so there every lost reply ends the call.
#[must_use = "a call does nothing until `.await` or `.wait()`"]
pub struct IdempotentCall<'a, T> {
    call: RetriedCall<'a>,
    outcome: Outcome<'a, T>,
}

impl<'a, T: Send + 'a> IdempotentCall<'a, T> {
    fn new(call: RetriedCall<'a>, operation: impl Operation<Output = T> + 'a) -> Self {
        let outcome = async move { call.run(operation).await.map_err(call.client.at(call.op.call_name(), call.path)) };
        Self { call, outcome: Box::pin(outcome) }
    }
}

impl<'a, T> IntoFuture for IdempotentCall<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = Outcome<'a, T>;

    fn into_future(self) -> Self::IntoFuture {
        self.outcome
    }
}

impl<T> fmt::Debug for IdempotentCall<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotentCall")
            .field("op", &self.call.op)
            .field("path", &self.call.path)
            .finish_non_exhaustive()
    }
}

impl<'a> Call<'a, SetData<'a>, Stat> {
    /// Retries the write after a lost reply: see [`IdempotentCall`]. Set all other options first.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it if only one writer changes the node, or if the data is unique to the writer. Never
    /// use it to pick a winner or to release a lock. If clients contend for the node, use
    /// [`update`](crate::recipes::update()), an [`AtomicNumber`](crate::recipes::AtomicNumber) or a
    /// [`Lock`](crate::recipes::Lock).
    pub fn idempotent(mut self) -> IdempotentCall<'a, Stat> {
        let (_, request, _) = self.parts();
        let (path, version) = (request.path, request.version);
        self.refuse_version(version);
        IdempotentCall::new(RetriedCall::new(&self, path), self)
    }
}

impl<'a> Call<'a, Delete<'a>, ()> {
    /// Retries the write after a lost reply: see [`IdempotentCall`]. Set all other options first.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it if only one writer changes the node. Never use it to pick a winner or to release a
    /// lock. If clients contend for the node, use [`update`](crate::recipes::update()), an
    /// [`AtomicNumber`](crate::recipes::AtomicNumber) or a [`Lock`](crate::recipes::Lock).
    pub fn idempotent(mut self) -> IdempotentCall<'a, ()> {
        let (_, request, _) = self.parts();
        let (path, version) = (request.path, request.version);
        self.refuse_version(version);
        IdempotentCall::new(RetriedCall::new(&self, path), self)
    }
}

impl<'a> Call<'a, Create2<'a>, (String, Stat)> {
    /// Retries the write after a lost reply: see [`IdempotentCall`]. Set all other options first.
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it if only one writer changes the node, or if the data is unique to the writer. Never
    /// use it to pick a winner or to release a lock. If clients contend for the node, use
    /// [`update`](crate::recipes::update()), an [`AtomicNumber`](crate::recipes::AtomicNumber) or a
    /// [`Lock`](crate::recipes::Lock).
    ///
    /// A sequential create fails with [`ErrorKind::Invalid`] before it is sent, because each resend
    /// would create another node. Use [`protected`](Self::protected) for that.
    pub fn idempotent(self) -> IdempotentCall<'a, (String, Stat)> {
        self.create_idempotently(Self::into_future)
    }

    /// `run_attempt` runs one copy of this call, with or without creating its parents.
    fn create_idempotently<S>(
        mut self,
        run_attempt: impl Fn(Self) -> S + Send + Sync + 'a,
    ) -> IdempotentCall<'a, (String, Stat)>
    where
        S: Future<Output = Result<(String, Stat), Error>> + Send + 'a,
    {
        let (_, request, _) = self.parts();
        let path = request.path;
        if request.mode.is_sequential() {
            // Stores the error, which the first attempt returns.
            self.fail_with(ErrorKind::Invalid(Box::new(InvalidRequest::SequentialNotIdempotent)).into());
        }
        IdempotentCall::new(RetriedCall::new(&self, path), Create { call: self, run_attempt })
    }
}

impl<'a> CreateWithParents<'a, (String, Stat)> {
    /// Retries the create after a lost reply, as without parents: see [`IdempotentCall`].
    ///
    /// **`Ok` means that the node reached the requested state, not that this call put it there.**
    /// Use it if only one writer changes the node, or if the data is unique to the writer. Never
    /// use it to pick a winner or to release a lock. If clients contend for the node, use
    /// [`update`](crate::recipes::update()), an [`AtomicNumber`](crate::recipes::AtomicNumber) or a
    /// [`Lock`](crate::recipes::Lock).
    pub fn idempotent(self) -> IdempotentCall<'a, (String, Stat)> {
        let Self { call, parents_acl } = self;
        call.create_idempotently(move |call| Self { call, parents_acl }.into_future())
    }
}

/// The parts of an idempotent call that `create`, `set_data` and `delete` share. An [`Operation`]
/// supplies the rest: how to send the write, check the node and refresh the result.
#[derive(Clone, Copy)]
struct RetriedCall<'a> {
    client: &'a Client,
    op: OpCode,
    path: &'a str,
    /// The time limit of the whole call.
    limit: Option<Duration>,
}

impl<'a> RetriedCall<'a> {
    fn new<T>(call: &Call<'a, impl Request, T>, path: &'a str) -> Self {
        let (client, request, limit) = call.parts();
        Self { client, op: request.op(), path, limit }
    }

    async fn run<O: Operation>(self, operation: O) -> Result<O::Output, Error> {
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
        (start, operation.send(None).await)
    }

    /// Returns the first attempt's `result`, or recovers from its loss within the time limit.
    async fn recover_if_lost<O: Operation>(
        self,
        operation: &O,
        tracker: LateWriteTracker,
        start: CallStart,
        result: Result<O::Output, Error>,
    ) -> Result<O::Output, Error> {
        if !matches!(&result, Err(error) if *error.kind() == ErrorKind::Lost) {
            return result;
        }
        let client = self.client;
        let CallStart { session, last_zxid, timer } = start;
        // A lazy client may have had no session yet when the call began.
        let session = session.or(client.session()).ok_or(ErrorKind::Lost)?;
        let lost = LostAttempt { session, last_zxid };
        let mut time_limit = pin!(async {
            let Some(timer) = timer else { return pending().await };
            timer.await
        });

        // Boxing the rare recovery keeps this future small.
        let success = first! {
            result = Box::pin(self.recover(operation, tracker, lost)) => result?,
            elapsed = &mut time_limit => return Err(match elapsed {
                Ok(()) => ErrorKind::TimedOut { sent: Sent::Perhaps }.into(),
                Err(client_ended) => mark_maybe_applied(client_ended),
            }),
        };
        let applied = match success {
            Success::Final(applied) => return Ok(applied),
            Success::MayBeOutdated(applied) => applied,
        };
        // The write is done, so a timeout is no longer an error.
        first! {
            refreshed = Box::pin(client.limit_time(REFRESH_WAIT, operation.refresh(self, lost, applied.clone()))) => {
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
        match self.resend_until_answered(operation, lost).await? {
            ResendOutcome::Applied(applied) => {
                let has_waited = tracker.wait_out_stall(self.client).await;
                Ok(if has_waited { Success::MayBeOutdated(applied) } else { Success::Final(applied) })
            }
            ResendOutcome::Failed(error) => {
                self.resolve_failed_resend(operation, tracker, lost, error).await.map(Success::Final)
            }
        }
    }

    /// Resends the write until a server answers. Gives up if the write itself seems to
    /// cause the disconnects, as one that is too large would.
    ///
    /// Only a delete reads the node first. If a burst of calls is lost together, their resends wait
    /// behind all those reads.
    ///
    /// # Errors
    ///
    /// When the call cannot continue, for example because its session has ended. The error says
    /// that the write may have been applied.
    async fn resend_until_answered<O: Operation>(
        self,
        operation: &O,
        lost: LostAttempt,
    ) -> Result<ResendOutcome<O::Output>, Error> {
        let session = lost.session;
        // This client has no request timeout. `recover_if_lost` applies the call's time limit.
        let client = &self.client.for_recipe();
        let disconnects = DisconnectCount::after_first_loss();
        loop {
            match operation.check_before_resend(self, lost).await {
                Ok(Verdict::NotApplied) => {}
                Ok(Verdict::Applied(applied)) => return Ok(ResendOutcome::Applied(applied)),
                Ok(Verdict::Unknown | Verdict::MayArriveLate(_)) => return Err(ErrorKind::Lost.into()),
                Err(error) => return Err(mark_maybe_applied(error)),
            }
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
                AttemptError::Other | AttemptError::LostTooOften => return Ok(ResendOutcome::Failed(error)),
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
    ) -> Result<O::Output, Error> {
        let mut verdict = operation.check(self, lost, error.code()).await.map_err(mark_maybe_applied)?;
        let is_applied = matches!(verdict, Verdict::Applied(_));

        if tracker.wait_out_stall(self.client).await && !is_applied {
            // A late write may have been applied during the wait.
            verdict = operation.check(self, lost, error.code()).await.map_err(mark_maybe_applied)?;
        }

        match verdict {
            Verdict::Applied(applied) => Ok(applied),
            Verdict::NotApplied => Err(error),
            Verdict::Unknown | Verdict::MayArriveLate(_) => match error.code() {
                // The write was lost too often. That error already says it may have been applied.
                None => Err(error),
                // The node is gone, so nothing of the write remains either way.
                Some(ErrorCode::NoNode) => Err(error),
                // The lost attempt may have been applied, but the resend's error would deny that.
                Some(_) => Err(ErrorKind::Lost.into()),
            },
        }
    }
}

/// The reads that decide whether a lost attempt was applied.
impl RetriedCall<'_> {
    /// Checks a `create`. It was applied if the node is new, unchanged, and has this data and the
    /// right owner. `resend_error` is `None` if the resends got no reply either.
    async fn check_create(
        self,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
        create: Create2<'_>,
    ) -> Result<Verdict<(String, Stat)>, Error> {
        let Some((found, stat)) = self.read_node(lost.session).await? else {
            // If the resend met a node that was deleted since, that node may have been this call's.
            let has_existed = resend_error == Some(ErrorCode::NodeExists);
            return Ok(if has_existed { Verdict::Unknown } else { Verdict::NotApplied });
        };
        let owner = if create.mode.is_ephemeral() { lost.session } else { SessionId::NONE };
        let is_older_than_call = stat.czxid <= lost.last_zxid;
        if stat.ephemeral_owner != owner || is_older_than_call {
            return Ok(Verdict::NotApplied);
        }
        if stat.version != 0 {
            // The data that the node was created with has been overwritten.
            return Ok(Verdict::Unknown);
        }
        if !is_same_data(&found, &create.data) {
            return Ok(Verdict::NotApplied);
        }
        Ok(Verdict::Applied((self.path.into(), stat)))
    }

    /// Checks a `delete`. It counts as applied if the node is gone.
    async fn check_delete(self, lost: LostAttempt, resend_error: Option<ErrorCode>) -> Result<Verdict<()>, Error> {
        if resend_error == Some(ErrorCode::NoNode) {
            return Ok(Verdict::Applied(()));
        }
        // `for_recipe` exempts the read from the client's request timeout.
        Ok(match exists_after_sync(&self.client.for_recipe(), lost.session, self.path).await? {
            None => Verdict::Applied(()),
            // The node is older than this call, so it was never deleted.
            Some(stat) if stat.czxid <= lost.last_zxid => Verdict::NotApplied,
            // Another client may have created the node again after the lost attempt deleted it.
            Some(_) => Verdict::Unknown,
        })
    }

    /// Updates `resent`, the `Stat` that a resent `set_data` has returned. Call it after waiting
    /// for the lost attempt to arrive.
    ///
    /// The write can be applied twice. Suppose that the resend creates version 5. A stalled server
    /// then delivers the lost attempt, which creates version 6. The caller must get 6, or its next
    /// conditional write would fail.
    async fn refresh_stat(self, lost: LostAttempt, data: Payload<'_>, resent: Stat) -> Stat {
        match self.read_node(lost.session).await {
            Ok(Some((found, stat))) if stat.czxid == resent.czxid && is_same_data(&found, &data) => stat,
            // Another client has written since, or the node cannot be read. The call has still
            // succeeded.
            Ok(_) | Err(_) => resent,
        }
    }

    /// Reads the node after a `sync`. Returns `None` if it does not exist.
    async fn read_node(self, session: SessionId) -> Result<Option<(Bytes, Stat)>, Error> {
        let client = &self.client.for_recipe();
        let read = || {
            sync_then_read(client.sync(self.path).in_session(session), client.get_data(self.path).in_session(session))
        };
        match retry_in_session(client, read).await {
            // The missing chroot may be the node that this call creates.
            Err(error) if matches!(error.kind(), ErrorKind::Server(ErrorCode::NoNode) | ErrorKind::NoChroot(_)) => {
                Ok(None)
            }
            read => read.map(Some),
        }
    }
}

/// Compares a node's data with that of a write. Null data counts as empty.
fn is_same_data(found: &Bytes, written: &Payload<'_>) -> bool {
    found == written.as_bytes().unwrap_or_default()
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
struct LostAttempt {
    /// The session of the attempt. All resends and reads use it.
    session: SessionId,
    /// The last transaction that the client had seen before the attempt. A change with this zxid or
    /// a lower one is not the work of this call.
    last_zxid: Zxid,
}

/// The options of an attempt after the first.
#[derive(Clone, Copy)]
struct ResendOptions {
    session: SessionId,
    /// How many disconnects this write may have caused, including that of its first attempt.
    disconnects: u8,
}

enum ResendOutcome<T> {
    Applied(T),
    /// The server has refused the resend, or the write was lost too often.
    Failed(Error),
}

/// The result of a call that has succeeded after a lost reply.
enum Success<T> {
    Final(T),
    /// The result of a resend, after which the call has waited. A late write may have been
    /// applied during that wait.
    MayBeOutdated(T),
}

/// A write that [`RetriedCall::run`], the retry loop, can send and check. In the methods, `retried`
/// provides the client, the path and the reads that inspect the node.
trait Operation: Send + Sync {
    type Output: Clone + Send;

    /// Makes one attempt. `resend` is `None` for the first.
    fn send(&self, resend: Option<ResendOptions>) -> impl Future<Output = Result<Self::Output, Error>> + Send;

    /// Decides whether a resend is still needed and safe. `NotApplied` lets it be sent.
    fn check_before_resend(
        &self,
        _retried: RetriedCall<'_>,
        _lost: LostAttempt,
    ) -> impl Future<Output = Result<Verdict<Self::Output>, Error>> + Send {
        ready(Ok(Verdict::NotApplied))
    }

    /// Reads the node after a failed resend, and decides whether a lost attempt was applied.
    /// `resend_error` is the server's error code for the resend, if there is one.
    ///
    /// Here, `NotApplied` means "not so far", or that nothing of the attempt remains.
    fn check(
        &self,
        retried: RetriedCall<'_>,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
    ) -> impl Future<Output = Result<Verdict<Self::Output>, Error>> + Send;

    /// Rereads the `Stat` that a successful resend has returned. It is out of date if a stalled
    /// server has delivered the lost attempt afterwards. Only a `set_data` needs this, because it
    /// can be applied twice.
    fn refresh(
        &self,
        _retried: RetriedCall<'_>,
        _lost: LostAttempt,
        resent: Self::Output,
    ) -> impl Future<Output = Self::Output> + Send {
        ready(resent)
    }
}

impl<'a> Operation for Call<'a, SetData<'a>, Stat> {
    type Output = Stat;

    fn send(&self, resend: Option<ResendOptions>) -> impl Future<Output = Result<Stat, Error>> + Send {
        self.attempt(resend).into_future()
    }

    /// Nothing in a node shows who has set its data.
    async fn check(&self, _: RetriedCall<'_>, _: LostAttempt, _: Option<ErrorCode>) -> Result<Verdict<Stat>, Error> {
        Ok(Verdict::Unknown)
    }

    async fn refresh(&self, retried: RetriedCall<'_>, lost: LostAttempt, resent: Stat) -> Stat {
        let (_, request, _) = self.parts();
        retried.refresh_stat(lost, request.data.clone(), resent).await
    }
}

impl<'a> Operation for Call<'a, Delete<'a>, ()> {
    type Output = ();

    fn send(&self, resend: Option<ResendOptions>) -> impl Future<Output = Result<(), Error>> + Send {
        let attempt = self.attempt(resend);
        // A lost resend must not fail the queued ones, or each disconnect would make a whole burst
        // check its nodes again.
        if resend.is_some() { attempt.retried_unless_closing() } else { attempt }.into_future()
    }

    async fn check(
        &self,
        retried: RetriedCall<'_>,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
    ) -> Result<Verdict<()>, Error> {
        retried.check_delete(lost, resend_error).await
    }

    async fn check_before_resend(&self, retried: RetriedCall<'_>, lost: LostAttempt) -> Result<Verdict<()>, Error> {
        retried.check_delete(lost, None).await
    }
}

/// A create, with or without its missing parents.
struct Create<'a, F> {
    call: Call<'a, Create2<'a>, (String, Stat)>,
    /// Runs a copy of `call`, and creates the parents if the program has asked for that.
    run_attempt: F,
}

impl<'a, F, S> Operation for Create<'a, F>
where
    F: Fn(Call<'a, Create2<'a>, (String, Stat)>) -> S + Send + Sync,
    S: Future<Output = Result<(String, Stat), Error>> + Send,
{
    type Output = (String, Stat);

    fn send(&self, resend: Option<ResendOptions>) -> impl Future<Output = Result<Self::Output, Error>> + Send {
        (self.run_attempt)(self.call.attempt(resend))
    }

    async fn check(
        &self,
        retried: RetriedCall<'_>,
        lost: LostAttempt,
        resend_error: Option<ErrorCode>,
    ) -> Result<Verdict<Self::Output>, Error> {
        let (_, request, _) = self.call.parts();
        retried.check_create(lost, resend_error, request.clone()).await
    }
}

impl<R: Request + Clone, T> Call<'_, R, T> {
    /// Stores an error for an expected version, which the first attempt returns.
    fn refuse_version(&mut self, version: Version) {
        if version != Version::Any {
            self.fail_with(ErrorKind::Invalid(Box::new(InvalidRequest::VersionNotIdempotent)).into());
        }
    }

    /// Returns a copy of the call for one attempt. A resend is bound to the first attempt's
    /// session. It also carries the number of disconnects that this write may have caused: after
    /// three, the session sends the write alone, to find out whether it is the cause.
    fn attempt(&self, resend: Option<ResendOptions>) -> Self {
        match resend {
            None => self.clone_for_retry(),
            Some(ResendOptions { session, disconnects }) => {
                self.clone_for_retry().in_session(session).with_lost_attempts(disconnects)
            }
        }
    }
}
