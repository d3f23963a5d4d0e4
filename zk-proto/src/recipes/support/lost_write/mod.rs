//! Decides whether a write was applied whose reply was lost.
//!
//! The leader refuses the writes of a connection that the session has left. So a read behind a
//! `sync` shows for good what a lost write has done, unless a stalled server delivers it
//! [late](crate::session::late_writes). Only this module knows when that can happen.
//!
//! [`send`] makes a write, and returns its [`Verdict`]. Code that can be dropped in between, or that
//! answers for several writes, begins a [`Write`] first and keeps it. A write that may still land
//! needs one of four remedies, or else its outcome is unknown:
//!
//! | remedy | for a write that | price |
//! |---|---|---|
//! | [`repeat`] | fails once it has succeeded | none |
//! | [`void`] | also creates a marker | two writes |
//! | [`sweep`] | creates a node that the client can recognize | a read every 2 s |
//! | [`wait`] | has none of these | the caller waits, and other clients may too |

pub(crate) mod conditional;
mod repeat;
mod sweep;
mod void;
mod wait;

use super::retry::attempts::WriteAttempt;
use crate::{
    Instant,
    client::{Client, Error},
    session::{End, Sent, late_writes::WriteMark},
};

pub(crate) use repeat::{WriteError, write_once};
pub(crate) use sweep::AlsoLate;

/// A write that was lost so often is probably the cause, as one that is too large for the server.
/// The session sends the last attempt alone, so that no other write is to blame.
pub(crate) const MAX_LOSSES: u8 = 4;

/// What has become of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Verdict<T = ()> {
    Applied(T),
    /// It was not applied, and will not be.
    NotApplied,
    /// It was not applied so far, but a stalled server may have it.
    MayLand(Write),
    /// The nodes do not tell, or cannot be read.
    Unknown,
}

impl<T> Verdict<T> {
    pub(crate) fn into_attempt<U>(self, applied: U) -> WriteAttempt<U> {
        match self {
            Self::Applied(_) => WriteAttempt::Applied(applied),
            Self::NotApplied => WriteAttempt::Retry,
            Self::MayLand(_) | Self::Unknown => WriteAttempt::Unknown,
        }
    }
}

/// Makes a write. If it gets no reply, `look` reads behind a `sync`, and says what the nodes show.
///
/// # Errors
///
/// Those after which the write was certainly not applied.
pub(crate) async fn send<T, L: Future<Output = Verdict<T>>>(
    client: &Client,
    request: impl IntoFuture<Output = Result<T, Error>>,
    look: impl FnOnce() -> L,
) -> Result<Verdict<T>, Error> {
    let write = Write::begin(client);
    match request.await {
        Ok(applied) => Ok(Verdict::Applied(applied)),
        Err(error) if error.is_certainly_not_applied() => Err(error),
        Err(_) => Ok(write.judge(client, look().await)),
    }
}

/// Returns the error of a later request so that it does not deny the lost write.
pub(crate) fn in_doubt(error: Error) -> Error {
    match error {
        Error::Ended { end, .. } => Error::Ended { end, sent: Sent::Perhaps },
        Error::SessionChanged => Error::Ended { end: End::Expired, sent: Sent::Perhaps },
        Error::AuthFailed(_) => Error::Ended { end: End::AuthFailed, sent: Sent::Perhaps },
        Error::TimedOut { .. } => Error::TimedOut { sent: Sent::Perhaps },
        _ => Error::Lost,
    }
}

/// Stands for a write and its repeats, and offers the remedies. These do nothing unless the write
/// can land late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Write(WriteMark);

impl Write {
    /// Call it before the write is queued.
    pub(crate) fn begin(client: &Client) -> Self {
        Self(client.write_mark())
    }

    /// Returns the verdict that follows from what the nodes have `shown` behind a `sync`.
    pub(crate) fn judge<T>(self, client: &Client, shown: Verdict<T>) -> Verdict<T> {
        match shown {
            Verdict::NotApplied => self.unsettled(client).map_or(Verdict::NotApplied, Verdict::MayLand),
            shown => shown,
        }
    }

    /// Returns the write if it may land late, or may have. Ask after the reply to a repeat.
    pub(crate) fn unsettled(self, client: &Client) -> Option<Self> {
        self.lands_until(client).map(|_| self)
    }

    /// Returns the time after which it cannot land, if it can land late at all.
    fn lands_until(self, client: &Client) -> Option<Instant> {
        client.stall_since(self.0).map(|stall| stall.latest_end)
    }
}
