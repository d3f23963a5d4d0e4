//! Sends a conditional write until its effect is as certain as it can be.
//!
//! A session that the client could not resume may live on: one of ClickHouse Keeper, or one that is
//! local to its server, which no client can tell from a global one. A write of that session may
//! still arrive, so an unchanged node proves nothing. The client then repeats the write with the
//! same conditions, which only one of the two can meet. It does the same for a write that may land
//! late, if the [`Repeat`] makes that one fail for good.

use core::future::Future;

use super::Write;
use crate::{
    client::{Client, Error},
    recipes::support::retry::attempts::WriteAttempt,
    request::Op,
};

/// Whether an earlier transmission of a write may still arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) enum Transmission {
    First,
    Repeated,
}

/// For how long a successful repeat makes the first transmission fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::recipes) enum Repeat {
    /// It raises a version, or creates a node that stays.
    Lasts,
    /// It only creates or deletes nodes, which the next write may undo.
    MayBeUndone,
}

impl Repeat {
    pub(in crate::recipes) fn of(ops: &[Op<'_>]) -> Self {
        if ops.iter().any(|op| matches!(op, Op::SetData(_))) { Self::Lasts } else { Self::MayBeUndone }
    }
}

/// Writes by `send`, which returns [`WriteAttempt::Unknown`] if it gets no reply. `check` then reads the
/// nodes behind a sync, and returns [`WriteAttempt::Retry`] if they show that the write is not applied.
///
/// # Errors
///
/// Those of the first transmission.
pub(in crate::recipes) async fn write<T, S, C>(
    client: &Client,
    repeat: Repeat,
    send: impl Fn(Transmission) -> S,
    check: impl Fn() -> C,
) -> Result<WriteAttempt<T>, Error>
where
    S: Future<Output = Result<WriteAttempt<T>, Error>>,
    C: Future<Output = WriteAttempt<T>>,
{
    let session = client.session();
    let write = Write::begin(client);
    let can_still_arrive = || session.is_none() || client.session() != session || write.unsettled(client).is_some();
    let is_unsettled = || write.lands_until(client).is_some_and(|until| client.driver_time() < until);
    let mut transmission = Transmission::First;
    loop {
        let can_still_apply = match send(transmission).await {
            Ok(WriteAttempt::Unknown) => true,
            attempt if transmission == Transmission::First => return attempt,
            applied @ Ok(WriteAttempt::Applied(_)) => return applied,
            Ok(WriteAttempt::Retry) => continue,
            // The conflict may be with the first transmission.
            Ok(WriteAttempt::Conflict) => false,
            Ok(WriteAttempt::TimedOut) | Err(_) => return Ok(WriteAttempt::Unknown),
        };
        match check().await {
            WriteAttempt::Retry if repeat == Repeat::MayBeUndone && is_unsettled() => return Ok(WriteAttempt::Unknown),
            WriteAttempt::Retry if can_still_apply && can_still_arrive() => {
                transmission = Transmission::Repeated;
            }
            attempt => return Ok(attempt),
        }
    }
}
