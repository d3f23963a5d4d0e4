//! Handles writes whose reply never arrived.
//!
//! This file decides whether such a write was applied, and whether it still can be.
//!
//! | module | contents |
//! |---|---|
//! | [`search`], [`evidence`] | what a read proves about a lost create, or a lost conditional write |
//! | [`protected`] | creates an ephemeral node without losing track of it |
//! | [`late_nodes`] | deletes the nodes that late writes create |
//! | [`retry_loop`] | retries a write until its result is known |
//! | [`idempotent`], [`protected_create`] | the public calls that retry after a lost reply |
//!
//! # A lost write
//!
//! A write is *lost* if the connection breaks before its reply arrives. Normally, a `sync` and a
//! read show what happened:
//!
//! 1. The client sends `create /a` to server A. The connection breaks.
//! 2. The client resumes its session on server B. From now on, the leader refuses every write of
//!    this session that comes from A.
//! 3. The client sends `sync` and `exists /a` to B. If `/a` is missing, the create was not applied
//!    and never will be.
//!
//! # A late write
//!
//! A lost write *lands late* if the servers apply it after that check. This requires a stalled
//! server and an *abandoned handshake*:
//!
//! 1. The client sends `create /a` to server A, which has stalled. The client drops the connection.
//! 2. The client connects to A again and sends a handshake. It gets no answer, and abandons it.
//! 3. The client resumes its session on server B, and sends `sync` and `exists /a`. `/a` is
//!    missing.
//! 4. A recovers, and delivers the abandoned handshake, which moves the session back to A. So the
//!    leader accepts the old create, and `/a` appears.
//!
//! The session [detects](crate::session::late_writes) abandoned handshakes. A lost
//! write can land late only if the client abandoned a handshake after the loss, and only until its
//! *landing deadline*. By default, that is 40 s after the loss. The leader drops a stalled follower
//! after `syncLimit`, and 40 s is four times its usual value.
//!
//! # Sending a write
//!
//! A stalled server may still hold the original of a write that the client resends or gives up: the
//! *late copy*. Send each write through [`with_late_write_tracker`], so that no `?` can skip the
//! code that handles this copy. In that code, call a method of the [`LateWriteTracker`]:
//!
//! | method | for | what it does if the write may be late | cost |
//! |---|---|---|---|
//! | [`LateWriteTracker::resend_with_receipt`], [`LateWriteTracker::resend_delete`] | a write that can succeed only once | resends it, so that the late copy fails | none |
//! | [`LateWriteTracker::remove_if_created_late`] | a create of a node that the client can recognize | deletes the node if it appears | a read every 2 s |
//! | [`LateWriteTracker::wait_out_stall`], [`LateWriteTracker::find_after_late_writes`] | any other write | sleeps while the stall may last | the caller waits, and other clients may too |
//! | [`LateWriteTracker::confirm_not_applied`] | a call that can report an unknown outcome | keeps the call from reporting failure | the outcome may stay unknown |
//!
//! `session::for_recipes::receipts` explains receipts.
//!
//! These helpers implement the common cases:
//!
//! * [`write_or_find`] creates a node, and searches for it after a lost reply.
//! * [`write()`] resends a write with the same expected versions.
//! * [`send_and_check`] returns a [`Verdict`], and leaves a late copy to its caller.
//! * [`WriteSequence`] keeps a late write from overwriting the next one.
//!
//! If the tracker must outlive a dropped future, or must cover the writes of several calls, store
//! the result of [`LateWriteTracker::begin`] instead, for example in a guard.
//!
//! Only this module asks the session about late writes.

pub(super) mod evidence;
pub(super) mod idempotent;
pub(super) mod late_nodes;
pub(super) mod protected;
pub(super) mod protected_create;
pub(super) mod retry_loop;
pub(super) mod search;

use core::{
    sync::atomic::{AtomicU8, Ordering::Relaxed},
    time::Duration,
};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::requests::session::{ErrorClass, retry_throttled, sleep_while_open};
use crate::{
    Instant, SessionId,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    record::Stat,
    request::{Op, Version},
    session::{End, Sent, WriteMark},
};
use retry_loop::WriteAttempt;

/// The client stops resending a write that may have caused this many disconnects.
///
/// By then the write is probably the cause. The session sends the last attempt alone, so that no
/// other write can be the cause.
const MAX_DISCONNECTS: u8 = 4;

/// How often the client looks for a node that a late write may create.
///
/// The client polls instead of watching. A watch needs a permission, and a watch on the parent of a
/// lock would fire for every contender.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `send`, and passes its output to `handle_result`, which has to deal with a late copy.
///
/// `handle_result` gets errors too, so a `?` in `send` cannot skip it. Only dropping the future
/// does. The tracker covers the requests of both closures.
pub(crate) async fn with_late_write_tracker<S: IntoFuture, R: Future>(
    client: &Client,
    send: impl FnOnce() -> S,
    handle_result: impl FnOnce(LateWriteTracker, S::Output) -> R,
) -> R::Output {
    let tracker = LateWriteTracker::begin(client);
    let result = send().await;
    handle_result(tracker, result).await
}

/// Knows whether a stalled server may deliver a write, or one of its resends, late.
///
/// It records only how many connections the client had lost when the write began. So it covers
/// every write that the client queues from then on, and two trackers are equal if no connection was
/// lost between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LateWriteTracker {
    began: WriteMark,
}

impl LateWriteTracker {
    /// Returns the tracker for a write that the caller is about to queue.
    ///
    /// Prefer [`with_late_write_tracker`]. Where that does not fit, say why in a comment.
    pub(crate) fn begin(client: &Client) -> Self {
        Self { began: client.write_mark() }
    }

    /// Returns whether the caller's earlier finding, that a lost write was not applied, is final.
    ///
    /// A late write may have landed since, or may still land. So after a stall, `is_ruled_out` must
    /// read the nodes, and show that the write was not applied so far and can no longer succeed.
    pub(crate) async fn confirm_not_applied<F>(self, client: &Client, is_ruled_out: impl FnOnce() -> F) -> bool
    where
        F: Future<Output = bool>,
    {
        !self.may_be_late(client) || is_ruled_out().await
    }

    /// Drops a `safeguard` against a late copy, such as a watch, unless the write may be late.
    pub(crate) fn clear_unless_may_be_late<T>(self, client: &Client, safeguard: &mut Option<T>) {
        if !self.may_be_late(client) {
            *safeguard = None;
        }
    }

    /// Returns whether the write may land late, or may already have done so. Once true, this stays
    /// true: the write may have landed after any earlier check.
    ///
    /// Call this only after a reply on a later connection. Until then, the client may still abandon
    /// a handshake, which changes the answer.
    pub(crate) fn may_be_late(self, client: &Client) -> bool {
        self.landing_deadline(client).is_some()
    }

    /// Returns the time after which the write cannot land, which may be in the past. Returns `None`
    /// if the write cannot be late.
    fn landing_deadline(self, client: &Client) -> Option<Instant> {
        client.stall_since(self.began).map(|stall| stall.latest_end)
    }
}

/// Resending a write that can succeed only once.
///
/// The client need not wait for a late `create /a`. It resends the create, and whichever copy
/// arrives second fails with `NodeExists`. Likewise, the second copy of a delete fails with
/// `NoNode`.
impl LateWriteTracker {
    /// Returns whether a lost transaction, or a resend of it, was applied. The transaction creates
    /// a receipt with a unique name.
    ///
    /// * `has_receipt` checks, after a `sync`, whether the receipt exists.
    /// * `resend` sends the same transaction again. It is only called if the lost one may be late.
    /// * `prepare_resend` gets the error of a failed resend, and removes its cause, such as a
    ///   missing parent. It returns true to resend. It returns false if the cause is permanent, so
    ///   that the server would reject the lost transaction too.
    ///
    /// # Errors
    ///
    /// Those of `has_receipt` and `prepare_resend`. The outcome is then unknown.
    pub(crate) async fn resend_with_receipt<H, S, F>(
        self,
        client: &Client,
        has_receipt: impl Fn() -> H,
        resend: impl Fn() -> S,
        prepare_resend: impl Fn(Error) -> F,
    ) -> Result<bool, Error>
    where
        H: Future<Output = Result<bool, Error>>,
        S: Future<Output = Result<(), Error>>,
        F: Future<Output = Result<bool, Error>>,
    {
        let mut resend_error = None;
        // Check the receipt before looking at an error: a resend also fails if the lost transaction
        // has just landed.
        while !has_receipt().await? {
            let needs_resend = match resend_error {
                // Not resent yet. Without a stall, the missing receipt proves failure.
                None => self.may_be_late(client),
                Some(error) => prepare_resend(error).await?,
            };
            if !needs_resend {
                return Ok(false);
            }
            match resend().await {
                Ok(()) => return Ok(true),
                Err(error) => resend_error = Some(error),
            }
        }
        Ok(true)
    }

    /// Decides the outcome of a lost delete, sent in `session`, of a node that other clients may
    /// delete too. If the node still exists, resends the delete in two cases:
    ///
    /// * A server may have stalled (`may_be_late`).
    /// * The client has left `session`. A session that is local to one server, or on ClickHouse
    ///   Keeper, may stay alive after that, so its lost delete can still land.
    ///
    /// `exists` checks, after a `sync`, whether the same node still exists. If the node is gone,
    /// the verdict is `Unknown`, because any client may have deleted it. It is also `Unknown` if
    /// `exists` fails, or the server refuses the resend.
    pub(crate) async fn resend_delete<E: Future<Output = Result<bool, Error>>>(
        self,
        client: &Client,
        session: SessionId,
        path: &str,
        version: Version,
        exists: impl Fn() -> E,
    ) -> Verdict {
        while matches!(exists().await, Ok(true)) {
            let may_still_land = client.session() != Some(session) || self.may_be_late(client);
            if !may_still_land {
                return Verdict::NotApplied;
            }
            match client.delete(path).expecting(version).retry_throttled().await {
                Ok(()) => return Verdict::Applied(()),
                // Either the lost delete or another client has just deleted the node.
                Err(error) if error.is_server_code(ErrorCode::NoNode) => return Verdict::Unknown,
                // The node has changed, so the lost delete would fail too.
                Err(error) if error.is_server_code(ErrorCode::BadVersion) => return Verdict::NotApplied,
                // The resend got no reply either, so check the node again.
                Err(error) if error.code().is_none() => {}
                // The server has refused the resend, but the lost delete may land late.
                Err(_) => return Verdict::Unknown,
            }
        }
        Verdict::Unknown
    }
}

/// Cleaning up in the background.
///
/// If a `create /a` may land late, a task looks for `/a` periodically, to delete it. No caller
/// waits for the task, so it can continue until the landing deadline.
/// [`late_nodes`] supplies the checks.
impl LateWriteTracker {
    /// Runs a check every [`CHECK_INTERVAL`] while the write can land, and once more afterwards.
    /// Stops early if `session` ends or the client closes.
    pub(super) fn check_during_stall<C: PeriodicCheck>(
        self,
        client: &Client,
        session: SessionId,
        new_check: impl FnOnce() -> C,
    ) {
        // `None`: the write cannot land late.
        let Some(deadline) = self.landing_deadline(client) else { return };
        let check = new_check();
        client.for_recipe().spawn(move |client| async move {
            while sleep_while_open(&client, CHECK_INTERVAL).await && client.session() == Some(session) {
                let check = check.clone();
                if client.driver_time() >= deadline {
                    return check.run_last(&client, session);
                }
                check.run(&client, session).await;
            }
        });
    }

    /// Calls `action` when the write can no longer land: at once if it never could land late, and
    /// otherwise from a background task. If the client closes first, `action` is dropped.
    pub(super) fn after_longest_stall(self, client: &Client, action: impl FnOnce(&Client) + Send + 'static) {
        let Some(deadline) = self.landing_deadline(client) else { return action(client) };
        client.for_recipe().spawn(move |client| async move {
            if sleep_while_open(&client, deadline.saturating_since(client.driver_time())).await {
                action(&client);
            }
        });
    }
}

/// Looks for the effect of a late write, and undoes it.
pub(super) trait PeriodicCheck: Clone + Send + 'static {
    /// Checks once, while the write can still land. May fail silently, as another check follows.
    fn run(self, client: &Client, session: SessionId) -> impl Future<Output = ()> + Send;

    /// Starts the last check, when the write can no longer land. This check has to retry by itself.
    fn run_last(self, client: &Client, session: SessionId);
}

/// Waiting out a stall.
///
/// Suppose that the client sends `delete /a` to a stalled server, reconnects to another, and finds
/// that `/a` still exists. The first server may yet deliver the delete.
///
/// Resending at once is unsafe. Another client could create a new `/a`, and the late delete would
/// remove that node. So the client leaves its own `/a` in place, and waits before it resends.
impl LateWriteTracker {
    /// If the write may land late, waits until a typical stall is over: `Config::late_write_wait`
    /// after the disconnect. Stops early when the client is asked to close.
    ///
    /// Returns whether it has waited. If so, what the caller read before may be out of date.
    pub(crate) async fn wait_out_stall(self, client: &Client) -> bool {
        let Some(stall) = client.stall_since(self.began) else { return false };
        // Do not wait for the longest possible stall, because this wait may delay a lock's release.
        let left = stall.usual_end.saturating_since(client.driver_time());
        if left.is_zero() {
            return false;
        }
        Box::pin(sleep_while_open(client, left)).await;
        true
    }

    /// Waits out a typical stall after a lost delete, so that the caller may resend it. Returns the
    /// node's `Stat`, or `None` if the node is gone or was replaced during the wait.
    ///
    /// `find` must read the node after a `sync`, and return it only if it is the caller's.
    pub(crate) async fn find_after_late_writes<F>(
        self,
        client: &Client,
        find: impl Fn() -> F,
    ) -> Result<Option<Stat>, Error>
    where
        F: Future<Output = Result<Option<Stat>, Error>>,
    {
        let Some(before) = find().await? else { return Ok(None) };
        if !self.wait_out_stall(client).await {
            return Ok(Some(before));
        }
        Ok(find().await?.filter(|after| after.czxid == before.czxid))
    }
}

/// Sends a write that must not be applied twice, and that creates a node which the client can
/// recognize. After a lost reply, searches for that node, and resends the write if it is missing.
///
/// * `write` sends the write. It returns `None` if the reply does not say enough about the node, so
///   that `find` has to search.
/// * `find` searches for the node, after a `sync`.
///
/// A lost attempt can still land late. If that would create a second node, as a sequential create
/// does, the caller has to [remove](LateWriteTracker::remove_if_created_late) that node.
pub(crate) async fn write_or_find<T, W, F>(
    client: &Client,
    mut write: impl FnMut() -> W,
    mut find: impl FnMut() -> F,
) -> Result<T, WriteError>
where
    W: Future<Output = Result<Option<T>, Error>>,
    F: Future<Output = Result<Option<T>, Error>>,
{
    let tracker = LateWriteTracker::begin(client);
    loop {
        match retry_throttled(client, &mut write).await {
            Ok(Some(applied)) => return Ok(applied),
            // No usable reply, or none at all: search below.
            Ok(None) => {}
            Err(error) if ErrorClass::of(&error) == ErrorClass::InDoubt => {}
            // An earlier attempt may have landed late, and created the node that is in the way.
            Err(error) if error.code() == Some(ErrorCode::NodeExists) && tracker.may_be_late(client) => {
                let found = retry_throttled(client, &mut find).await.map_err(WriteError::InDoubt)?;
                return found.ok_or(WriteError::Failed(error));
            }
            Err(error) => return Err(WriteError::Failed(error)),
        }
        match retry_throttled(client, &mut find).await {
            Ok(Some(applied)) => return Ok(applied),
            // The node is missing: resend.
            Ok(None) => {}
            Err(error) => return Err(WriteError::InDoubt(error)),
        }
    }
}

/// Why [`write_or_find`] gave up.
#[derive(Debug)]
pub(crate) enum WriteError {
    /// The last attempt to write has failed. No earlier attempt was applied.
    Failed(Error),
    /// The search has failed, so the write may have been applied.
    InDoubt(Error),
}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Failed(error) | WriteError::InDoubt(error) => error,
        }
    }
}

/// Sends a conditional write, and resends it while a lost copy may still arrive.
///
/// Suppose that a `setData` expects version 3, and the connection breaks. The client reconnects and
/// still reads version 3. Usually that proves that the write has failed. But it may yet arrive if:
///
/// * The old server has stalled, so that the write lands late.
/// * The client could not resume its session, but the server still has it. That happens with
///   ClickHouse Keeper, and with local sessions, which look like global ones to a client.
///
/// In these cases the client resends the write. Both copies expect version 3, so the first to
/// arrive raises the version to 4, and the other fails.
///
/// * `send` sends one copy. It returns [`WriteAttempt::Unknown`] if it gets no reply. It returns
///   `NotApplied` after a temporary failure, such as throttling.
/// * `check` reads the nodes after a `sync`. Its `NotApplied` means only "not so far".
///
/// A [reversible](ResendEffect::Reversible) write is not resent before the landing deadline, as a
/// resend would not stop the late copy. Its result is then `Unknown`.
///
/// # Errors
///
/// Those of `send` for the first copy. An error of a resend yields `Unknown`.
pub(in crate::recipes) async fn write<T, S, C>(
    client: &Client,
    resend_effect: ResendEffect,
    send: impl Fn(Transmission) -> S,
    check: impl Fn() -> C,
) -> Result<WriteAttempt<T>, Error>
where
    S: Future<Output = Result<WriteAttempt<T>, Error>>,
    C: Future<Output = WriteAttempt<T>>,
{
    let session = client.session();
    let tracker = LateWriteTracker::begin(client);
    let mut transmission = Transmission::First;
    loop {
        let undecided = match (transmission, send(transmission).await) {
            (_, Ok(WriteAttempt::Unknown)) => Undecided::NoReply,
            (Transmission::First, reply) => return reply,
            (Transmission::Resend, reply) => match reply {
                Ok(WriteAttempt::Applied(_)) => return reply,
                // A temporary failure. The lost copy can still succeed, so resend again.
                Ok(WriteAttempt::NotApplied) => continue,
                Ok(WriteAttempt::Conflict) => Undecided::ResendConflicted,
                // A timeout or error of the resend says nothing about the lost copy.
                _ => return Ok(WriteAttempt::Unknown),
            },
        };

        match check().await {
            WriteAttempt::NotApplied => {}
            outcome => return Ok(outcome),
        }

        // No copy was applied so far. The rest decides whether the lost one still can be.
        if resend_effect == ResendEffect::Reversible && is_before_landing_deadline(client, tracker) {
            // Even a conflict of the resend proves nothing yet: if `/a` exists now but is then
            // deleted, a late `create /a` succeeds.
            return Ok(WriteAttempt::Unknown);
        }
        if undecided == Undecided::ResendConflicted {
            // The lost copy has the same conditions as the resend, so it fails too.
            return Ok(WriteAttempt::NotApplied);
        }
        let has_resumed_session = session.is_some() && client.session() == session;
        // If neither case in this function's docs applies, the check is final. A passed deadline is
        // not enough for that, as the copy may have landed between the check and the deadline.
        if has_resumed_session && !tracker.may_be_late(client) {
            return Ok(WriteAttempt::NotApplied);
        }
        transmission = Transmission::Resend;
    }
}

fn is_before_landing_deadline(client: &Client, tracker: LateWriteTracker) -> bool {
    tracker.landing_deadline(client).is_some_and(|deadline| client.driver_time() < deadline)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) enum Transmission {
    First,
    /// An earlier copy was lost, and may still arrive.
    Resend,
}

/// Whether a successful resend makes the lost copy fail for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) enum ResendEffect {
    /// The write raises a version, or creates a node that is never deleted.
    Permanent,
    /// The write only creates or deletes nodes. Once another write has undone that, a late copy
    /// succeeds again.
    Reversible,
}

impl ResendEffect {
    /// Assumes that a created node may be deleted later.
    pub(in crate::recipes) fn of(ops: &[Op<'_>]) -> Self {
        if ops.iter().any(|op| matches!(op, Op::SetData(_))) { Self::Permanent } else { Self::Reversible }
    }
}

/// Why the nodes must be read to learn the result.
#[derive(PartialEq)]
enum Undecided {
    NoReply,
    /// The lost copy may have caused the conflict.
    ResendConflicted,
}

/// Sends a write once, and returns what is known about its effect.
///
/// If the write gets no reply, `check` must read the nodes after a `sync`, and return what they
/// show. Its `NotApplied` becomes [`Verdict::MayArriveLate`] if the write may be late.
///
/// The caller must then make the late copy harmless. For example, if the lost write creates a node,
/// the caller can create that node first. The late copy then fails with `NodeExists`.
///
/// # Errors
///
/// Only errors after which the write was certainly not applied.
pub(crate) async fn send_and_check<T, S, C>(
    client: &Client,
    send: impl FnOnce() -> S,
    check: impl FnOnce() -> C,
) -> Result<Verdict<T>, Error>
where
    S: Future<Output = Result<T, Error>>,
    C: Future<Output = Verdict<T>>,
{
    let handle_result = |tracker, result| check_if_unknown(client, tracker, result, check);
    with_late_write_tracker(client, send, handle_result).await
}

async fn check_if_unknown<T, C: Future<Output = Verdict<T>>>(
    client: &Client,
    tracker: LateWriteTracker,
    result: Result<T, Error>,
    check: impl FnOnce() -> C,
) -> Result<Verdict<T>, Error> {
    match result {
        Ok(applied) => return Ok(Verdict::Applied(applied)),
        Err(error) if error.is_certainly_not_applied() => return Err(error),
        Err(_) => {}
    }
    match check().await {
        Verdict::NotApplied if tracker.may_be_late(client) => Ok(Verdict::MayArriveLate(tracker)),
        verdict => Ok(verdict),
    }
}

/// What is known about the effect of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Verdict<T = ()> {
    /// The write was applied, with this result.
    Applied(T),
    /// The write was not applied, and never will be.
    NotApplied,
    /// The write was not applied so far, but may land late. The caller has to handle that.
    MayArriveLate(LateWriteTracker),
    /// The nodes do not show whether the write was applied, or cannot be read.
    Unknown,
}

impl<T> Verdict<T> {
    /// Converts the verdict for a retry loop. `applied` replaces the result of an applied write.
    pub(crate) fn into_attempt<U>(self, applied: U) -> WriteAttempt<U> {
        match self {
            Self::Applied(_) => WriteAttempt::Applied(applied),
            Self::NotApplied => WriteAttempt::NotApplied,
            Self::MayArriveLate(_) | Self::Unknown => WriteAttempt::Unknown,
        }
    }
}

/// Keeps successive writes to one node in order, so that a late write does not overwrite a newer
/// one. This covers stalls of up to `Config::late_write_wait`.
///
/// Call [`wait_for_previous`](Self::wait_for_previous), and then [`send`](Self::send). After a lost
/// write, only the next write has to wait.
#[derive(Debug, Default)]
pub(crate) struct WriteSequence {
    /// The latest write. `None` if it has succeeded, and no copy of it can land late.
    previous: Mutex<Option<LateWriteTracker>>,
}

impl WriteSequence {
    /// Waits while the previous write can land late. `is_needed` can return false to skip the wait,
    /// for example if the node is gone anyway.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub(crate) async fn wait_for_previous(
        &self,
        client: &Client,
        is_needed: impl FnOnce() -> bool,
    ) -> Result<(), Error> {
        let Some(previous) = *self.lock() else { return Ok(()) };
        if is_needed() {
            // While the client reconnects, it is not yet known whether the write can land late.
            client.connected().await?;
            previous.wait_out_stall(client).await;
        }
        Ok(())
    }

    /// Runs a write, and remembers it for the next call.
    pub(crate) async fn send<T, S>(&self, client: &Client, send: impl FnOnce() -> S) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
    {
        let tracker = LateWriteTracker::begin(client);
        // Store the write first, so that it is remembered after an error or a dropped future too.
        *self.lock() = Some(tracker);
        let applied = send().await?;
        // Even after a success, an earlier attempt that was lost may still land late.
        let maybe_late = tracker.may_be_late(client).then_some(tracker);
        *self.lock() = maybe_late;
        Ok(applied)
    }

    fn lock(&self) -> MutexGuard<'_, Option<LateWriteTracker>> {
        self.previous.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts the disconnects that one write may have caused, so that it is not resent forever.
///
/// A write that is too large for the server, for example, breaks the connection each time. But a
/// write can also be lost through no fault of its own, and that must not use up its attempts.
///
/// The session judges the cause of a loss only for a resend, which carries a count above zero. So
/// the first loss always counts. The session fails a lost resend with:
///
/// * `ErrorKind::LostRepeatedly` if the write may be the cause. This loss counts.
/// * `ErrorKind::Lost` otherwise, for example if the write was still queued. This loss does not
///   count.
///
/// The count is atomic only so that a `Send` future can share it with a closure.
#[derive(Default)]
pub(crate) struct DisconnectCount(AtomicU8);

impl DisconnectCount {
    /// Returns the count for a write whose first attempt was lost.
    pub(crate) fn after_first_loss() -> Self {
        Self(AtomicU8::new(1))
    }

    pub(crate) fn get(&self) -> u8 {
        self.0.load(Relaxed)
    }

    /// Classifies the error of an attempt, and updates the count.
    pub(crate) fn count_error(&self, error: &Error) -> AttemptError {
        match error.kind() {
            ErrorKind::Lost => {
                // Counts only a first loss: raises 0 to 1.
                self.0.fetch_max(1, Relaxed);
                AttemptError::Lost
            }
            ErrorKind::LostRepeatedly { .. } => {
                let count = self.0.fetch_add(1, Relaxed) + 1;
                if count < MAX_DISCONNECTS { AttemptError::LostMaybeByThisWrite } else { AttemptError::LostTooOften }
            }
            _ => AttemptError::Other,
        }
    }
}

/// What the error of an attempt means for the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptError {
    /// The error is not a lost connection.
    Other,
    /// The first loss, or a later one that is not blamed on this write.
    Lost,
    /// The connection was lost, and this write may be the cause.
    LostMaybeByThisWrite,
    /// The write may have caused too many disconnects. Do not resend it.
    LostTooOften,
}

/// Converts an error that followed a lost write into one that says "may have been applied".
///
/// For example, the resend of a lost write may time out before it is sent. Its error then says
/// [`Sent::No`], which is true of the resend, but not of the call as a whole.
pub(crate) fn mark_maybe_applied(error: Error) -> Error {
    let kind = match *error.kind() {
        ErrorKind::Ended { end, .. } => ErrorKind::Ended { end, sent: Sent::Perhaps },
        // These two have no `sent` field, so report the end of the write's session instead.
        ErrorKind::SessionChanged => ErrorKind::Ended { end: End::Expired, sent: Sent::Perhaps },
        ErrorKind::AuthFailed(_) => ErrorKind::Ended { end: End::AuthFailed, sent: Sent::Perhaps },
        ErrorKind::TimedOut { .. } => ErrorKind::TimedOut { sent: Sent::Perhaps },
        // Most other errors, such as `NoAuth`, would tell the caller that nothing was applied, so
        // report the lost write instead.
        _ => return error.after_unknown_outcome(),
    };
    error.with_kind(kind)
}
