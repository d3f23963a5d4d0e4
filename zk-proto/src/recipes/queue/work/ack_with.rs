//! Acknowledges an item in the `multi` of a [`Transaction`].
//!
//! After a lost reply, the claim and the item show whether that `multi` was applied, as for a plain
//! [ack](super::finish). If the claim is still held, the function runs again. A late copy of the old
//! `multi` and the new one both delete the item, so only one of them can be applied.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use super::finish::{ClaimedItem, NextStep, Settled, TentativeResult};
use crate::{
    SessionId,
    client::{Error, ErrorKind},
    recipes::{
        data::update::{Finisher, Transaction, transact_and_finish},
        lost_write::{LateWriteTracker, retry_loop::RetryLoop},
        requests::{retry_policy::RetryPolicy, session::ErrorClass},
        tasks::futures::BoxFuture,
    },
    request::{Delete, Op, Version},
};

pub(super) struct Ack<'a> {
    claimed: ClaimedItem<'a>,
    /// Whether the function's writes may be in flight, or have been applied.
    was_sent: AtomicBool,
    has_lost_reply: AtomicBool,
    /// Set if the claim or the item has made the transaction fail.
    failure: OnceLock<Settled>,
}

impl<'a> Ack<'a> {
    pub(super) fn new(claimed: ClaimedItem<'a>) -> Self {
        Self { claimed, was_sent: false.into(), has_lost_reply: false.into(), failure: OnceLock::new() }
    }

    /// The inner error is the function's.
    pub(super) async fn run<E>(
        &self,
        compute: impl AsyncFnOnce(&mut Transaction) -> Result<(), E> + Clone,
    ) -> Result<Result<Settled, E>, Error> {
        let client = &self.claimed.store.client;
        // Giving up after a conflict would repeat work that is done.
        let retries = RetryLoop::without_deadline(client, RetryPolicy::default());
        let tracker = LateWriteTracker::begin(client);
        let (result, own_error) = match transact_and_finish(client, retries, compute, Some(self)).await {
            Ok(Ok(())) => (Ok(Settled::Done), None),
            Ok(Err(own_error)) => (Err(ErrorKind::Declined.into()), Some(own_error)),
            Err(error) => (self.failure.get().copied().ok_or(error), None),
        };
        let tentative = TentativeResult { result, has_lost_reply: self.has_lost_reply.load(Relaxed) };
        match (self.claimed.account_for_late_write(tracker, tentative).await, own_error) {
            (Err(_), Some(own_error)) => Ok(Err(own_error)),
            (settled, _) => settled.map(Ok),
        }
    }

    /// Returns the result of a `run` that was dropped in an outage.
    pub(super) fn interrupted(&self) -> Settled {
        if self.was_sent.load(Relaxed) { Settled::Unknown } else { Settled::ClaimLost }
    }

    /// Records `failure`, and returns an error that ends the transaction.
    fn fail(&self, failure: Settled) -> Error {
        self.failure.get_or_init(|| failure);
        ErrorKind::NotHeld.into()
    }
}

impl Finisher for Ack<'_> {
    fn session(&self) -> SessionId {
        self.claimed.claim.session()
    }

    fn deletes(&self, path: &str) -> bool {
        let is_at_or_below =
            |node: &str| path.strip_prefix(node).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        is_at_or_below(self.claimed.item.path()) || is_at_or_below(self.claimed.claim.path())
    }

    fn ops(&self) -> BoxFuture<'_, Result<Vec<Op<'_>>, Error>> {
        Box::pin(async {
            let [check, delete] = self.claimed.check_and_delete_entry().await?.map_err(|failure| self.fail(failure))?;
            let delete_reason = self.claimed.delete_reason().await.map_err(|error| match ErrorClass::of(&error) {
                ErrorClass::SessionOver => self.fail(Settled::ClaimLost),
                _ => error,
            })?;
            self.was_sent.store(true, Relaxed);
            let delete_claim = Op::Delete(Delete { path: self.claimed.claim.path(), version: Version::Any });
            Ok([check, delete, delete_claim].into_iter().chain(delete_reason).collect())
        })
    }

    fn handle_failure(&self, index: usize, error: Error) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            match self.claimed.handle_failed_op(index, error, None).await.map_err(Error::into_single)? {
                NextStep::Resend => Ok(()),
                NextStep::Return(failure) => Err(self.fail(failure)),
            }
        })
    }

    fn resolve_lost_reply(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async {
            self.has_lost_reply.store(true, Relaxed);
            match self.claimed.resolve_lost_reply().await? {
                NextStep::Resend => Ok(false),
                NextStep::Return(Settled::Done) => Ok(true),
                NextStep::Return(failure) => Err(self.fail(failure)),
            }
        })
    }
}
