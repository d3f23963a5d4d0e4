//! Sends a conditional write, such as a `set_data` with a version, and resolves a lost reply.
//!
//! After a lost reply, the client reads the nodes. Unchanged nodes prove nothing if the lost write
//! may still arrive, which can happen in two cases:
//!
//! * A stalled server delivers it [late](super).
//! * The client could not resume its session, but the server still has it. That happens with
//!   ClickHouse Keeper, and with local sessions, which a client cannot distinguish from global
//!   ones.
//!
//! The client then resends the write with the same conditions. For example, if both copies expect
//! version 3, the first to arrive raises the version to 4, and the other fails.

use core::future::Future;

use super::LateWriteTracker;
use crate::{
    client::{Client, Error},
    recipes::support::retry::attempts::WriteAttempt,
    request::Op,
};

/// Which copy of a write is being sent.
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
    pub(in crate::recipes) fn of(ops: &[Op<'_>]) -> Self {
        if ops.iter().any(|op| matches!(op, Op::SetData(_))) { Self::Permanent } else { Self::Reversible }
    }
}

/// Sends a conditional write, and resends it while a lost copy may still arrive.
///
/// * `send` sends one copy. It returns [`WriteAttempt::Unknown`] if it gets no reply.
/// * `check` reads the nodes after a `sync`. It returns [`WriteAttempt::Retry`] if they show that
///   the write was not applied.
///
/// A [reversible](ResendEffect::Reversible) write is not resent while it can land late, because a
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
        let resend_has_conflicted = match (send(transmission).await, transmission) {
            (Ok(WriteAttempt::Unknown), _) => false,
            (reply, Transmission::First) => return reply,
            (applied @ Ok(WriteAttempt::Applied(_)), Transmission::Resend) => return applied,
            (Ok(WriteAttempt::Retry), Transmission::Resend) => continue,
            // The lost copy may have caused this conflict, so `check` has to decide.
            (Ok(WriteAttempt::Conflict), Transmission::Resend) => true,
            (Ok(WriteAttempt::TimedOut) | Err(_), Transmission::Resend) => return Ok(WriteAttempt::Unknown),
        };

        match check().await {
            // No copy was applied so far.
            WriteAttempt::Retry => {}
            outcome => return Ok(outcome),
        }
        if resend_effect == ResendEffect::Reversible && can_still_land(client, tracker) {
            return Ok(WriteAttempt::Unknown);
        }
        if resend_has_conflicted {
            // The conditions no longer hold, so the lost copy fails too.
            return Ok(WriteAttempt::Retry);
        }
        let is_same_session = session.is_some() && client.session() == session;
        if is_same_session && !tracker.may_be_late(client) {
            return Ok(WriteAttempt::Retry);
        }
        transmission = Transmission::Resend;
    }
}

fn can_still_land(client: &Client, tracker: LateWriteTracker) -> bool {
    tracker.landing_deadline(client).is_some_and(|deadline| client.driver_time() < deadline)
}
