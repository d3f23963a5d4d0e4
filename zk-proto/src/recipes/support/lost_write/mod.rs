//! Handles writes whose reply never arrived.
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
//! A lost write *lands late* if the servers apply it after that check. This takes a stalled server
//! and an *abandoned handshake*:
//!
//! 1. The client sends `create /a` to server A, which has stalled. The client drops the connection.
//! 2. The client connects to A again and sends a handshake. It gets no answer, and abandons it.
//! 3. The client resumes its session on server B, and sends `sync` and `exists /a`. `/a` is
//!    missing.
//! 4. A recovers, and delivers the abandoned handshake, which moves the session back to A. So the
//!    leader accepts the old create, and `/a` appears.
//!
//! The session [detects](crate::session::late_writes) abandoned handshakes. A lost write may be
//! late only if the client has abandoned a handshake after losing it. Such a write can land until
//! 40 s after the loss, by default. That is four times the usual `syncLimit`, after which the
//! leader drops a stalled follower.
//!
//! # Sending a write
//!
//! Send it through [`with_late_write_tracker`], so that no `?` can skip the handling of a late
//! copy. Then make that copy harmless with a method of the [`LateWriteTracker`]:
//!
//! | method | for | what it does if the write may be late | cost |
//! |---|---|---|---|
//! | [`LateWriteTracker::resend_with_receipt`], [`LateWriteTracker::resend_delete`] | a write that can succeed only once | resends it, so that the late copy fails | none |
//! | [`LateWriteTracker::remove_if_created_late`] | a create of a node that the client can recognize | deletes the node if it appears | a read every 2 s |
//! | [`LateWriteTracker::wait_out_stall`], [`LateWriteTracker::find_after_late_writes`] | any other write | sleeps while the stall may last | the caller waits, and other clients may too |
//! | [`LateWriteTracker::confirm_not_applied`] | a call that can report an unknown outcome | keeps the call from reporting failure | the outcome may stay unknown |
//!
//! A *receipt* is a node that a transaction creates to show that it was applied.
//!
//! These helpers cover common cases from start to end:
//!
//! * [`write_or_find`] creates a node, and searches for it after a lost reply.
//! * [`conditional::write`] resends a write with the same expected versions.
//! * [`send_and_check`] returns a [`Verdict`], and leaves a late copy to its caller.
//! * [`WriteSequence`] keeps a late write from overwriting the next one.
//!
//! If the tracker must outlive a dropped future, or must cover the writes of several calls, store
//! the result of [`LateWriteTracker::begin`] instead, for example in a guard.
//!
//! Only this module asks the session about late writes.

mod background;
pub(crate) mod conditional;
mod losses;
mod resend;
mod wait;

use super::retry::attempts::WriteAttempt;
use crate::{
    Instant,
    client::{Client, Error},
    session::{End, Sent, late_writes::WriteMark},
};

pub(super) use background::PeriodicCheck;
pub(crate) use losses::{AttemptError, DisconnectCount};
pub(crate) use resend::{WriteError, write_or_find};
pub(crate) use wait::WriteSequence;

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

/// Converts an error that followed a lost write into one that says "may have been applied".
///
/// For example, the resend of a lost write may time out before it is sent. Its error then says
/// [`Sent::No`], which is true of the resend, but not of the call as a whole.
pub(crate) fn mark_maybe_applied(error: Error) -> Error {
    match error {
        Error::Ended { end, .. } => Error::Ended { end, sent: Sent::Perhaps },
        // These two have no `sent` field, so report the end of the write's session instead.
        Error::SessionChanged => Error::Ended { end: End::Expired, sent: Sent::Perhaps },
        Error::AuthFailed(_) => Error::Ended { end: End::AuthFailed, sent: Sent::Perhaps },
        Error::TimedOut { .. } => Error::TimedOut { sent: Sent::Perhaps },
        // Most other errors, such as `NoAuth`, would tell the caller that nothing was applied, so
        // report the lost write instead.
        _ => Error::Lost,
    }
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
    fn may_be_late(self, client: &Client) -> bool {
        self.landing_deadline(client).is_some()
    }

    /// Returns the time after which the write cannot land, which may be in the past. Returns `None`
    /// if the write cannot be late.
    fn landing_deadline(self, client: &Client) -> Option<Instant> {
        client.stall_since(self.began).map(|stall| stall.latest_end)
    }
}
