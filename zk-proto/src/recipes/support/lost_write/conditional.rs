//! Sends a conditional write, such as a `set_data` with a version, and resolves a lost reply.
//!
//! After a lost reply, the client reads the nodes. Unchanged nodes prove nothing if the lost write
//! may still arrive, which can happen in two cases:
//!
//! * The write is [suspect](super): a stalled server may deliver it late.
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
    let write = LateWriteTracker::begin(client);
    let may_have_left_session = || session.is_none() || client.session() != session;
    // Whether a stalled server may still deliver a lost copy. That is assumed to be possible only
    // until a deadline.
    let can_land_now = || write.landing_deadline(client).is_some_and(|deadline| client.driver_time() < deadline);
    let mut transmission = Transmission::First;
    loop {
        // Whether the write's conditions may still be true, so that a lost copy could succeed.
        let conditions_may_hold = match send(transmission).await {
            Ok(WriteAttempt::Unknown) => true,
            answered if transmission == Transmission::First => return answered,
            // The remaining arms handle the result of a resend.
            applied @ Ok(WriteAttempt::Applied(_)) => return applied,
            Ok(WriteAttempt::Retry) => continue,
            // The lost copy may have caused this conflict, so `check` has to decide.
            Ok(WriteAttempt::Conflict) => false,
            Ok(WriteAttempt::TimedOut) | Err(_) => return Ok(WriteAttempt::Unknown),
        };

        let shown = check().await;
        if !matches!(shown, WriteAttempt::Retry) {
            return Ok(shown);
        }
        // No copy was applied so far.
        if resend_effect == ResendEffect::Reversible && can_land_now() {
            return Ok(WriteAttempt::Unknown);
        }
        let can_still_be_applied = conditions_may_hold && (may_have_left_session() || write.is_suspect(client));
        if !can_still_be_applied {
            return Ok(WriteAttempt::Retry);
        }
        transmission = Transmission::Resend;
    }
}
