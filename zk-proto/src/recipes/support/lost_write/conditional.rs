//! Sends a conditional write, and finds out whether it was applied if its reply is lost.
//!
//! Suppose that a `setData` expects version 3, and the connection breaks. The client reconnects and
//! still reads version 3. Usually that proves that the write has failed. But it may yet arrive if:
//!
//! * The old server has stalled, and delivers the write when it recovers: it [lands late](super).
//!   A `LateWriteTracker` tells whether that is possible, and until when: the *landing deadline*.
//! * The client could not resume its session, but the server still has it. That happens with
//!   ClickHouse Keeper, and with local sessions, which look like global ones to a client.
//!
//! In these cases the client resends the write. Both copies expect version 3, so the first to
//! arrive raises the version to 4, and the other fails.

use super::LateWriteTracker;
use crate::{
    client::{Client, Error},
    recipes::support::retry::attempts::WriteAttempt,
    request::Op,
};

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

/// Sends a conditional write, and resends it while a lost copy may still arrive.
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
        // If neither case in the module docs applies, the check is final. A passed deadline is not
        // enough for that, as the copy may have landed between the check and the deadline.
        if has_resumed_session && !tracker.may_be_late(client) {
            return Ok(WriteAttempt::NotApplied);
        }
        transmission = Transmission::Resend;
    }
}

fn is_before_landing_deadline(client: &Client, tracker: LateWriteTracker) -> bool {
    tracker.landing_deadline(client).is_some_and(|deadline| client.driver_time() < deadline)
}
