//! The first operations of a commit: the checks of its fences, and the operations of a
//! [`Finisher`]. They precede the function's own operations, so that a lost lock is never mistaken
//! for a conflict.

use super::wait_if_transient;
use crate::{
    SessionId,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        data::fence::FenceCheck,
        lost_write::{
            Transmission,
            retry_loop::{RetryLoop, WriteAttempt},
        },
        requests::session::ErrorClass,
        tasks::futures::BoxFuture,
    },
    request::Op,
};

/// Finishes a job in the transaction's `multi`. At most one copy of its operations can succeed.
pub(in crate::recipes) trait Finisher: Sync {
    fn session(&self) -> SessionId;

    /// Returns whether its operations delete the node at `path`, or require that there is none.
    fn deletes(&self, path: &str) -> bool;

    /// Returns the operations for one send.
    fn ops(&self) -> BoxFuture<'_, Result<Vec<Op<'_>>, Error>>;

    /// Handles the failure of its operation `index`. `Ok` asks for another attempt.
    fn handle_failure(&self, index: usize, error: Error) -> BoxFuture<'_, Result<(), Error>>;

    /// Returns whether a `multi` whose reply was lost has been applied. `false` asks for another
    /// attempt.
    fn resolve_lost_reply(&self) -> BoxFuture<'_, Result<bool, Error>>;
}

pub(super) struct Frame<'a> {
    pub(super) fences: Vec<FenceCheck>,
    pub(super) finisher: Option<&'a dyn Finisher>,
}

impl Frame<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.fences.is_empty() && self.finisher.is_none()
    }

    /// Returns the operations for one send, by the holders' present status.
    pub(super) async fn ops(&self, client: &Client) -> Result<Vec<Op<'_>>, Error> {
        let finishing = match self.finisher {
            Some(finisher) => finisher.ops().await?,
            None => Vec::new(),
        };
        // Of two sessions, at least one has ended.
        let session = self.sessions().next();
        if self.sessions().any(|other| Some(other) != session)
            || self.fences.iter().any(|fence| (fence.is_void)(client))
        {
            return Err(not_held());
        }
        Ok(self.fences.iter().map(FenceCheck::op).chain(finishing).collect())
    }

    /// Returns the session to which the `multi` is bound.
    pub(super) fn session(&self, transmission: Transmission) -> Option<SessionId> {
        self.sessions().next().filter(|_| !self.is_probe(transmission))
    }

    fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.fences.iter().map(|fence| fence.session).chain(self.finisher.map(Finisher::session))
    }

    /// Returns whether this is a resend that may go out in a later session. Its failure then shows
    /// that the lost copy must fail too, because a node with a unique name never returns.
    fn is_probe(&self, transmission: Transmission) -> bool {
        transmission == Transmission::Resend && self.fences.iter().all(|fence| fence.has_unique_name)
    }

    /// Handles a `multi` that has failed as a whole, or at an operation of this frame.
    pub(super) async fn handle_failure<T>(
        &self,
        retries: &RetryLoop<'_>,
        transmission: Transmission,
        error: Error,
    ) -> Result<WriteAttempt<T>, Error> {
        let ErrorKind::Multi(failure) = error.kind() else {
            let has_ended = self.session(transmission).is_some() && ErrorClass::of(&error) == ErrorClass::SessionOver;
            return if has_ended { Err(not_held()) } else { wait_if_transient(retries, error).await };
        };
        match (failure.index.checked_sub(self.fences.len()).zip(self.finisher), failure.error) {
            (Some((index, finisher)), _) => {
                finisher.handle_failure(index, error).await.map(|()| WriteAttempt::NotApplied)
            }
            (None, ErrorCode::NoNode) if self.is_probe(transmission) => Ok(WriteAttempt::Conflict),
            (None, ErrorCode::NoNode | ErrorCode::BadVersion) => Err(not_held()),
            (None, _) => Err(error.into_single()),
        }
    }
}

fn not_held() -> Error {
    Error::from(ErrorKind::NotHeld).with_message("not applied: the lock, lease, claim or term of a fence was lost")
}
