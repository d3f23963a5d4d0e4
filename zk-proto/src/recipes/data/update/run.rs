//! The loop of an [`Update`]: reads the node, calls `change`, writes, and retries after a conflict.
//!
//! If `change` returns an error or has nothing to write, it may have seen old data on a lagging
//! server. So the loop rereads the node after a `sync`, and calls `change` again before it stops.
//! A busy leader can be behind even then. Only removals pay for a `quorum_sync`, so that a program
//! that merely reads does not become a writer.

use core::ops::ControlFlow::Break;
use std::sync::Arc;

use bytes::Bytes;

use super::{
    Change, Effect, Found, Update,
    send::{Attempt, CompareAndSet, Mutation},
    turn::{Read, ReadOrigin, UpdateTurn},
    witness::{Witness, Witnessed},
};
use crate::{
    client::{Error, ErrorKind},
    path,
    recipes::{
        lost_write::{
            self, ResendEffect, Transmission,
            evidence::{self, ChildListState, CurrentState, PriorState},
            retry_loop::{RetryLoop, Timed, WriteAttempt},
        },
        nodes::{open_node::is_more_open, parents::ensure_parent},
        tasks::futures::{BoxFuture, FutureExt, first, join},
    },
    record::{Acl, Stat},
};

impl Update {
    /// Runs the update, and returns the node's new `Stat`, if there is one. The inner error is that
    /// of `change`.
    ///
    /// Calls `on_not_applied` after a failed write, if no earlier write can have been applied
    /// either. A caller that cancels the update in its back-off then knows that it had no effect.
    pub(super) async fn run_with_retries<E>(
        &self,
        retries: RetryLoop<'_>,
        change: impl FnMut(Option<&Found>) -> Result<Change, E>,
        on_not_applied: Option<&(dyn Fn() + Sync)>,
    ) -> Result<Result<Option<Stat>, E>, Error> {
        let mut may_be_applied = false;
        let result = self.read_modify_write(retries, change, on_not_applied, &mut may_be_applied).await;
        match result {
            // The last attempt was not applied, but an earlier one may have been.
            Err(error) if may_be_applied => Err(error.after_unknown_outcome()),
            Ok(Err(_)) if may_be_applied => Err(Error::unknown_outcome()),
            result => result,
        }
    }

    /// Sets `may_be_applied` once the result of any write is unknown.
    async fn read_modify_write<E>(
        &self,
        mut retries: RetryLoop<'_>,
        mut change: impl FnMut(Option<&Found>) -> Result<Change, E>,
        mut on_not_applied: Option<&(dyn Fn() + Sync)>,
        may_be_applied: &mut bool,
    ) -> Result<Result<Option<Stat>, E>, Error> {
        loop {
            let turn = UpdateTurn::join(self);
            let mut attempt = first! {
                attempt = self.attempt(&retries, &mut change, on_not_applied, &turn) => match attempt? {
                    Ok(attempt) => attempt,
                    Err(error) => return Ok(Err(error)),
                },
                never = turn.turn().answer_probes() => never,
            };
            turn.turn().pass();
            drop(turn);
            if matches!(attempt, WriteAttempt::Unknown) {
                *may_be_applied = true;
                // The failure of a later write proves nothing now.
                on_not_applied = None;
                if self.effect == Effect::AtLeastOnce {
                    // The change may be applied twice, so retry as after a conflict.
                    attempt = WriteAttempt::Conflict;
                }
            }
            if let Break(stat) = retries.finish_attempt(attempt).await? {
                return Ok(Ok(stat));
            }
        }
    }

    /// Reads the node, and writes what `change` returns. The read needs no `sync`, because a write that
    /// is based on old data fails as a conflict.
    async fn attempt<E>(
        &self,
        retries: &RetryLoop<'_>,
        change: &mut impl FnMut(Option<&Found>) -> Result<Change, E>,
        on_not_applied: Option<&(dyn Fn() + Sync)>,
        turn: &UpdateTurn,
    ) -> Result<Result<Attempt, E>, Error> {
        let (origin, mut read) = self.read_in_turn(retries, turn).await?;
        let mut read_mode = ReadMode::Plain;
        let mutation = loop {
            let (found, is_open) = &read;
            match change(found.as_ref()) {
                Ok(Change::Set(_)) if *is_open => return Err(ErrorKind::OpenNode((*self.path).into()).into()),
                Ok(Change::Set(data)) => break Mutation::Set(data),
                Ok(Change::Delete) if found.is_some() => break Mutation::Delete,
                // Nothing to write, but perhaps only because the data was old: read it again.
                declined if read_mode == ReadMode::Plain => {
                    // A caller takes a declined removal for done, so that is worth a transaction.
                    let is_removal = self.is_removal || matches!(declined, Ok(Change::Delete));
                    read_mode = if is_removal { ReadMode::Latest } else { ReadMode::Synced };
                }
                Ok(_) => return Err(ErrorKind::Declined.into()),
                Err(error) => return Ok(Err(error)),
            }
            turn.leave_read(origin, read);
            turn.turn().pass();
            read = retries.retry_step(|| self.read_and_check_acl(read_mode)).await?.or_gave_up()?;
        };
        self.write(retries, read.0.as_ref(), &mutation, on_not_applied, (turn, origin)).await.map(Ok)
    }

    fn read_in_turn<'a>(
        &'a self,
        retries: &'a RetryLoop<'_>,
        turn: &'a UpdateTurn,
    ) -> BoxFuture<'a, Result<(ReadOrigin, Read), Error>> {
        Box::pin(async move {
            turn.wait(&self.client, retries.time_left()).await;
            Ok(match turn.take_left_read() {
                (origin, Some(read)) => (origin, read),
                (origin, None) => {
                    (origin, retries.retry_step(|| self.read_and_check_acl(ReadMode::Plain)).await?.or_gave_up()?)
                }
            })
        })
    }

    /// A removal stores no data, so the node's ACL does not matter.
    pub(super) fn acl_to_compare(&self) -> Option<&Arc<[Acl]>> {
        self.acl.as_ref().filter(|_| !self.is_removal)
    }

    /// Reads the node after a `sync`. A missing node is `None`.
    pub(in crate::recipes) async fn read_node(&self) -> Result<Option<Found>, Error> {
        let retries = RetryLoop::begin(&self.client, self.retry).await?;
        retries.retry_step(|| self.read(ReadMode::Synced)).await?.or_gave_up()
    }

    /// Reads the node, and in the same round trip whether it is more open than the update's ACL.
    fn read_and_check_acl(&self, mode: ReadMode) -> BoxFuture<'_, Result<Read, Error>> {
        Box::pin(async move {
            let acl = self.acl_to_compare().map(|acl| &**acl);
            let (found, is_open) = join(self.read(mode), is_more_open(&self.client, &self.path, acl)).await;
            Ok((found?, is_open?))
        })
    }

    fn read(&self, mode: ReadMode) -> BoxFuture<'_, Result<Option<Found>, Error>> {
        Box::pin(async move {
            match mode {
                ReadMode::Plain => Found::read(&self.client, &self.path).await,
                ReadMode::Synced => Found::read_after_sync_if_possible(&self.client, &self.path).await,
                ReadMode::Latest => Found::read_latest(&self.client, &self.path).await,
            }
        })
    }

    /// Writes, provided that the node is still as `found` (`None` for a missing node).
    ///
    /// Suppose that a `set_data` with version 3 gets no reply. The client rereads the node, and
    /// compares it with its state before the write. If the version is still 3, a stalled server may
    /// yet deliver the write. So the client resends it. Both copies expect version 3, so only one
    /// can succeed. [`lost_write::write`] runs these steps; this method supplies its `send` and
    /// `check`.
    ///
    /// An update can also create a [marker](super::marker) in the same transaction. `send` then
    /// looks for that node, and `check` runs only if the result is still unknown.
    ///
    /// Calls `on_not_applied` as soon as a sent write is known to have failed. A caller that times
    /// out in the following back-off then knows that nothing was applied.
    fn write<'a>(
        &'a self,
        retries: &'a RetryLoop<'_>,
        found: Option<&'a Found>,
        mutation: &'a Mutation,
        on_not_applied: Option<&'a (dyn Fn() + Sync)>,
        (turn, origin): (&'a UpdateTurn, ReadOrigin),
    ) -> BoxFuture<'a, Result<Attempt, Error>> {
        Box::pin(async move {
            let before = match found {
                Some(found) => PriorState::present(&found.stat),
                // The write is a create. Record the parent's child list now: if it is unchanged
                // after a lost reply, the create has not been applied.
                None => match retries.retry_step(|| self.read_or_create_parent()).await? {
                    Timed::Done(Parent::Exists(child_list)) => PriorState::Absent(child_list),
                    Timed::Done(Parent::DeletedConcurrently) => return Ok(Attempt::Conflict),
                    Timed::Expired => return Ok(Attempt::TimedOut),
                },
            };

            let mut witness = None;
            if let Some(Found { stat, .. }) = found.filter(|found| self.needs_witness(&found.stat, mutation)) {
                let create = || Witness::create(&self.client, &self.path, stat, self.acl.as_deref());
                match retries.retry_step(create).await? {
                    Timed::Done(Witnessed::Yes(created)) => witness = Some(created),
                    Timed::Done(Witnessed::No) => {}
                    Timed::Done(Witnessed::Changed) => return Ok(Attempt::Conflict),
                    Timed::Expired => return Ok(Attempt::TimedOut),
                }
            }

            let cas = CompareAndSet { update: self, retries, before, mutation, witness: witness.as_ref() };
            let send = |transmission| {
                // Even if a resend fails, the first copy may have been applied.
                let on_not_applied = on_not_applied.filter(|_| matches!(transmission, Transmission::First));
                let origin = turn.origin_of_write(origin);
                cas.send_and_check_marker(on_not_applied).inspect(move |attempt| {
                    match (attempt, mutation.data(), found) {
                        (Ok(Attempt::Applied(Some(stat))), Some(data), Some(found))
                            if stat.czxid == found.stat.czxid =>
                        {
                            turn.leave_written(origin, Found { data: data.clone(), stat: *stat });
                        }
                        (Ok(Attempt::Conflict), ..) => turn.note_conflict(),
                        _ => {}
                    }
                    // Settling a lost write can take long, and the next update need not wait for that.
                    turn.turn().pass();
                })
            };
            let check = || async {
                match retries.retry_step(|| self.check_after_lost_reply(before, mutation.data())).await {
                    Ok(Timed::Done(attempt)) => attempt,
                    Ok(Timed::Expired) | Err(_) => Attempt::Unknown,
                }
            };
            // A resend is safe only if it makes a stalled first copy fail for good. Raising a
            // version does that. So does deleting a witness, whose name is unique. Creating a node
            // does so only if the node is never deleted.
            let is_permanent = self.is_never_deleted || witness.is_some();
            let resend_effect = if is_permanent { ResendEffect::Permanent } else { ResendEffect::of(&[cas.op()]) };
            let attempt = lost_write::write(&self.client, resend_effect, send, check).await?;
            // `send` cannot know that a lost write was not applied, so report that here.
            if let (Attempt::NotApplied, Some(on_not_applied)) = (attempt, on_not_applied) {
                on_not_applied();
            }
            if let (Attempt::Applied(_), Some(witness)) = (attempt, witness) {
                witness.forget();
            }
            // The server compares only versions, so it may have set a node that replaced `found`.
            if let (Attempt::Applied(Some(written)), Some(found)) = (attempt, found)
                && written.czxid != found.stat.czxid
                && !self.is_unconditional
            {
                return Ok(Attempt::Unknown);
            }
            Ok(attempt)
        })
    }

    fn needs_witness(&self, read: &Stat, mutation: &Mutation) -> bool {
        match mutation {
            _ if self.is_unconditional => false,
            Mutation::Delete => true,
            // A node with more children gets no witness, and listing them could be expensive.
            Mutation::Set(_) => read.version == 0 && read.num_children <= Witness::NODE_COUNT,
        }
    }

    async fn read_or_create_parent(&self) -> Result<Parent, Error> {
        // Only `/` has no parent. If `/` is missing, the chroot does not exist.
        let parent = path::parent(&self.path).ok_or_else(|| ErrorKind::NoChroot(self.client.root().clone()))?;
        let exists = || self.client.exists(parent);
        let stat = match exists().await? {
            Some(stat) => Some(stat),
            None => {
                ensure_parent(&self.client, parent, self.acl.as_deref(), self.ancestor_mode).await?;
                exists().await?
            }
        };
        Ok(stat.map_or(Parent::DeletedConcurrently, |stat| Parent::Exists(ChildListState::of(&stat))))
    }

    /// Infers a write's result from the node's current state. `data` is `None` for a delete.
    async fn check_after_lost_reply(&self, before: PriorState, data: Option<&Bytes>) -> Result<Attempt, Error> {
        let found = Found::read_after_sync(&self.client, &self.path).await?;
        let parent = match (before, path::parent(&self.path)) {
            (PriorState::Absent(_), Some(parent)) => self.client.exists(parent).await?,
            (PriorState::Absent(_) | PriorState::Present { .. }, _) => None,
        };
        let current = CurrentState::new(found.as_ref(), parent.as_ref());
        // `self.content` says whether another client may write the same data.
        let verdict = evidence::verdict(before, data.map(|data| &**data), self.content, current);
        Ok(verdict.into_attempt(found.map(|found| found.stat)))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadMode {
    Plain,
    /// After a `sync`, unless the server is read-only.
    Synced,
    /// After a `quorum_sync`, unless the server is read-only.
    Latest,
}

enum Parent {
    Exists(ChildListState),
    DeletedConcurrently,
}
