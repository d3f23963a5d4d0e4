//! Sends the write of an [`Update`] once, such as a `setData` that expects version 3. The result
//! tells the caller whether to retry.
//!
//! If the reply is lost, the write may or may not have been applied. To find out, an update with
//! [`Effect::ExactlyOnce`] creates a [`marker`] in the same transaction. If the marker exists
//! afterwards, the write was applied.

use core::pin::pin;

use bytes::Bytes;

use super::{Effect, Update, marker, witness::Witness};
use crate::{
    SessionId,
    client::{Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        lost_write::{
            self, LateWriteTracker, Verdict,
            evidence::PriorState,
            retry_loop::{RetryLoop, Timed, WriteAttempt},
        },
        nodes::own_node::OwnNode,
        reporting::refused_write::explain_refused_write,
        requests::session::{ErrorClass, exists_after_sync, wait_for_disconnect, wait_for_session},
        tasks::futures::first,
    },
    record::Stat,
    request::{Create2, Delete, Op, OpResult, SetData, StatFields, Version},
};

/// An applied write has the node's new `Stat`, if that is known.
pub(super) type Attempt = WriteAttempt<Option<Stat>>;

pub(super) enum Mutation {
    Set(Bytes),
    Delete,
}

impl Mutation {
    pub(super) fn data(&self) -> Option<&Bytes> {
        match self {
            Self::Set(data) => Some(data),
            Self::Delete => None,
        }
    }
}

/// A write that succeeds only if the node is still as `before`: absent, or at the same version.
pub(super) struct CompareAndSet<'a> {
    pub(super) update: &'a Update,
    pub(super) retries: &'a RetryLoop<'a>,
    pub(super) before: PriorState,
    pub(super) mutation: &'a Mutation,
    pub(super) witness: Option<&'a Witness>,
}

impl CompareAndSet<'_> {
    /// Sends the write. Returns `Unknown` if neither a reply nor a marker shows whether it was
    /// applied.
    ///
    /// If the write is rejected, calls `on_not_applied` before any back-off, so that a caller that
    /// times out meanwhile knows the result.
    pub(super) async fn send_and_check_marker(
        &self,
        on_not_applied: Option<&(dyn Fn() + Sync)>,
    ) -> Result<Attempt, Error> {
        let marker = match self.update.effect {
            Effect::AtMostOnce | Effect::AtLeastOnce => None,
            Effect::ExactlyOnce => match self.retries.within_deadline(wait_for_session(&self.update.client)).await? {
                Some(session) => Some(marker::new_guard(&self.update.client, session, &self.update.path)),
                None => return Ok(WriteAttempt::TimedOut),
            },
        };
        let send = || self.send(marker.as_ref());
        let check_marker = || self.check_marker(marker.as_ref());
        // `check_marker` runs only if the result of `send` is unknown.
        let verdict = lost_write::send_and_check(&self.update.client, send, check_marker).await;
        match verdict {
            Ok(Verdict::Applied(stat)) => Ok(WriteAttempt::Applied(stat)),
            Ok(Verdict::NotApplied) => Ok(WriteAttempt::NotApplied),
            Ok(Verdict::Unknown) => Ok(WriteAttempt::Unknown),
            // The marker is missing so far, but a stalled server may still deliver the write.
            Ok(Verdict::MayArriveLate(tracker)) => Ok(self.block_late_write(marker, tracker).await),
            // `send_and_check` fails only if the write was certainly not applied.
            Err(error) => {
                if let Some(notify) = on_not_applied {
                    notify();
                }
                if let Some(marker) = marker {
                    // The marker was not created, so dropping it must not start a delete.
                    marker.forget();
                }
                self.handle_rejected_write(error).await
            }
        }
    }

    /// Creates the marker itself, so that the transaction fails with `NodeExists` if it arrives
    /// late.
    async fn block_late_write(&self, marker: Option<OwnNode>, tracker: LateWriteTracker) -> Attempt {
        let Some(marker) = marker else { return WriteAttempt::Unknown };
        let block = Box::pin(marker::block_late_write(marker, tracker, self.update.acl.as_deref()));
        let Ok(Some(verdict)) = self.retries.within_deadline(block).await else { return WriteAttempt::Unknown };
        verdict.into_attempt(None)
    }

    /// Sends the write, and returns the node's new `Stat`.
    async fn send(&self, marker: Option<&OwnNode>) -> Result<Option<Stat>, Error> {
        if !matches!(self.before, PriorState::Absent(_)) {
            return self.send_transaction(marker).await;
        }
        if !self.update.returns_created_stat {
            return self.send_transaction(marker).await.map(|_| None);
        }
        Box::pin(self.create_and_read_time(marker)).await
    }

    /// Sends a create, and a read behind it for the node's creation time. That is the only part of
    /// the `Stat` that a transaction does not return.
    ///
    /// The read never decides the outcome. It is abandoned if the create fails, the connection is
    /// lost or the time limit passes.
    async fn create_and_read_time(&self, marker: Option<&OwnNode>) -> Result<Option<Stat>, Error> {
        let client = &self.update.client;
        let mut create = pin!(self.send_transaction(marker));
        let mut read = pin!(client.exists(&self.update.path).into_future());
        // The create is polled first, so it is queued first.
        let (created, found) = first! {
            created = &mut create => (created?, first! {
                found = self.retries.within_deadline(read) => found.ok().flatten().flatten(),
                () = wait_for_disconnect(client) => None,
            }),
            found = &mut read => (create.await?, found.ok().flatten()),
        };
        let (Some(created), Some(found)) = (created, found) else { return Ok(None) };
        // Other clients may have written since, which leaves `ctime` as it is, or replaced the node.
        Ok((found.czxid == created.czxid).then_some(Stat { ctime: found.ctime, mtime: found.ctime, ..created }))
    }

    /// Returns the `Stat` in the write's result. That of a create has no times.
    async fn send_transaction(&self, marker: Option<&OwnNode>) -> Result<Option<Stat>, Error> {
        // The operations of the witness precede the write, and those of the marker follow it.
        let witness_ops: Vec<_> = self.witness.into_iter().flat_map(Witness::ops).collect();
        let write_index = witness_ops.len();
        let mut multi = self.update.client.multi().ops(witness_ops).op(self.op());
        if let Some(limit) = self.retries.time_left() {
            multi = multi.timeout(limit);
        }
        // Tells the session how this recipe handles a lost reply.
        let sending = match marker {
            // The session calls a marker a receipt.
            Some(marker) => multi.end_with_receipt(marker.session(), marker.path(), self.update.acl.as_deref()),
            None if self.update.effect == Effect::AtLeastOnce => multi.retried_unless_closing().into_future(),
            None => multi.at_most_once().into_future(),
        };
        match sending.await {
            Ok(results) => Ok(results.get(write_index).and_then(|result| self.new_stat(result))),
            // Report the write's own failure as a plain call would.
            Err(error) if matches!(error.kind(), ErrorKind::Multi(failure) if failure.index <= write_index) => {
                Err(error.into_single())
            }
            Err(error) => Err(error),
        }
    }

    fn new_stat(&self, result: &OpResult) -> Option<Stat> {
        match result {
            OpResult::Created { czxid, .. } => {
                let data_length = self.mutation.data()?.len().try_into().ok()?;
                Some(StatFields { data_length, ephemeral: false }.stat((*czxid)?, SessionId::NONE))
            }
            OpResult::DataSet(stat) => Some(*stat),
            OpResult::Deleted | OpResult::Checked => None,
        }
    }

    pub(super) fn op(&self) -> Op<'_> {
        let path = &*self.update.path;
        match (self.before, self.mutation) {
            // This is always a `Set`: the caller never deletes a missing node.
            (PriorState::Absent(_), mutation) => {
                let data = mutation.data().cloned().unwrap_or_default();
                Op::Create(Create2 { acl: self.update.acl.as_deref(), ..Create2::new(path, data) })
            }
            (PriorState::Present { version, .. }, Mutation::Set(data)) => {
                Op::SetData(SetData { path, data: data.into(), version: Version::Exactly(version) })
            }
            (PriorState::Present { version, .. }, Mutation::Delete) => {
                Op::Delete(Delete { path, version: Version::Exactly(version) })
            }
        }
    }

    async fn check_marker(&self, marker: Option<&OwnNode>) -> Verdict<Option<Stat>> {
        let Some(marker) = marker else { return Verdict::Unknown };
        // The marker is ephemeral, so its absence proves something only within its session.
        // `Ok(None)` is a timeout.
        let Ok(Some(stat)) =
            self.retries.within_deadline(exists_after_sync(&self.update.client, marker.session(), marker.path())).await
        else {
            return Verdict::Unknown;
        };
        if stat.is_some() { Verdict::Applied(None) } else { Verdict::NotApplied }
    }

    async fn handle_rejected_write(&self, error: Error) -> Result<Attempt, Error> {
        match error.kind() {
            // `send` returns `ErrorKind::Multi` only for the marker's operations, so its parent
            // is missing. It is a container, which the server deletes when it is empty.
            ErrorKind::Multi(failure) if failure.error == ErrorCode::NoNode => {
                let acl = self.update.acl.as_deref();
                let ensured =
                    self.retries.retry_step(|| marker::ensure_parent(&self.update.client, &self.update.path, acl));
                Ok(match ensured.await? {
                    Timed::Done(()) => WriteAttempt::NotApplied,
                    Timed::Expired => WriteAttempt::TimedOut,
                })
            }
            // The node or its parent has changed since the read.
            ErrorKind::Server(ErrorCode::BadVersion | ErrorCode::NoNode | ErrorCode::NodeExists) => {
                Ok(WriteAttempt::Conflict)
            }
            // The new child may be another client's witness.
            ErrorKind::Server(ErrorCode::NotEmpty) if self.witness.is_some() => Ok(WriteAttempt::Conflict),
            ErrorKind::Server(ErrorCode::NotEmpty) => {
                Witness::remove_for_retry(&self.update.client, &self.update.path, error, self.retries).await
            }
            ErrorKind::Server(ErrorCode::NoAuth) if matches!(self.op(), Op::SetData(_)) => {
                Err(explain_refused_write(&self.update.client, &self.update.path, error, self.retries.time_left())
                    .await)
            }
            _ => wait_if_transient(self.retries, error).await,
        }
    }
}

/// Handles the error of a write that was not applied. Waits for a new session if the old one has
/// ended, and backs off if the write was throttled.
pub(in crate::recipes) async fn wait_if_transient<T>(
    retries: &RetryLoop<'_>,
    error: Error,
) -> Result<WriteAttempt<T>, Error> {
    if matches!(error.kind(), ErrorKind::TimedOut { .. }) {
        return Ok(WriteAttempt::TimedOut);
    }
    match ErrorClass::of(&error) {
        ErrorClass::SessionOver => retries.next_session().await,
        ErrorClass::Throttled => retries.back_off_after_throttling().await,
        _ => Err(error),
    }
}
