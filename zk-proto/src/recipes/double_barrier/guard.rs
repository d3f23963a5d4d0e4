//! The guard of a member inside a double barrier, and how it leaves.
//!
//! The barrier is open while its child `ready` exists. A *round* lasts from the creation of that
//! node until the last member to leave deletes it, which *clears* the barrier.

use super::{
    DoubleBarrier, is_race,
    state::{NextStep, members, next_step},
};
use crate::{
    SessionId, Zxid,
    client::Error,
    code::ErrorCode,
    recipes::support::{
        cleanup::child,
        futures::{first, join},
        protected::OwnNode,
        recheck::CheckedWatcher,
        session::{ErrorClass, recover},
    },
    request::Children,
};

/// A member inside a [`DoubleBarrier`], until it [leaves](Self::leave) or the guard is dropped.
///
/// Dropping the guard deletes the member's node in the background, without waiting for the others.
/// The guard keeps the session open.
#[derive(Debug)]
#[must_use = "dropping it leaves the barrier without waiting for the others"]
pub struct DoubleBarrierGuard {
    pub(super) barrier: DoubleBarrier,
    /// `None` when the node is gone.
    pub(super) own: Option<OwnNode>,
    pub(super) name: String,
    pub(super) session: SessionId,
    /// The transaction that opened the barrier.
    pub(super) round: Zxid,
}

impl DoubleBarrierGuard {
    /// Returns the name of the member's node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the member's session. When it ends, the other members treat this one as having left.
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// Leaves, and waits until all members inside have left. When the session is over, the member
    /// has left already, and only waits.
    ///
    /// If the create of the member's node was lost with a connection, a stalled server may still
    /// apply that request. The member then stays inside for up to
    /// [12 s](crate::Config::late_write_wait) longer.
    ///
    /// To limit the wait, use [`Client::timeout`](crate::client::Client::timeout). When that drops
    /// this future, the member's node is deleted in the background.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error.
    pub async fn leave(mut self) -> Result<(), Error> {
        let client = self.barrier.client.clone();
        let path = self.barrier.path.clone();
        // Keep the node until a lost create can no longer arrive. While the node exists, that
        // create fails. Later, it would add a node that counts as a member of the next round.
        if let Some(create) = self.own.as_ref().and_then(OwnNode::late_create) {
            create.wait(&client).await;
        }
        loop {
            // Find out which members of this round are still inside.
            let list = client.get_children(&path).resend();
            let ready = client.exists(&self.barrier.ready).watch().resend();
            let (list, ready) = join(list.into_future(), ready.into_future()).await;
            let ((names, stat), (ready, ready_watcher)) = match (list, ready) {
                (Ok(list), Ok(ready)) => (list, ready),
                (Err(Error::Server(ErrorCode::NoNode)), _) => return self.delete_own().await,
                (Err(error), _) | (_, Err(error)) => {
                    recover(&self.barrier.client, error).await?;
                    continue;
                }
            };
            let is_this_round = ready.is_some_and(|ready| ready.czxid == self.round);
            let inside = if is_this_round {
                names.iter().collect()
            } else {
                // The last member to leave has deleted `ready`, or a kazoo member has begun to
                // leave: it deletes `ready` first.
                match self.still_inside(&names).await {
                    Ok(inside) => inside,
                    Err(error) => {
                        recover(&self.barrier.client, error).await?;
                        continue;
                    }
                }
            };
            if !is_this_round && inside.iter().all(|name| *name == self.name) {
                return self.delete_own().await;
            }

            // Clear the barrier as the last member, or choose another member to wait for.
            let (next, deletes_own) = match next_step(&self.name, inside.into_iter()) {
                NextStep::Clear => match self.clear(stat.version, names.iter().any(|name| name == self.name)).await {
                    Ok(()) => return Ok(()),
                    Err(error) if is_race(&error) => continue,
                    Err(error) => {
                        recover(&self.barrier.client, error).await?;
                        continue;
                    }
                },
                NextStep::WaitFor(next) => (child(&path, next), false),
                NextStep::DeleteAndWaitFor(next) => (child(&path, next), true),
            };
            if deletes_own {
                self.delete_own().await?;
            }

            // Wait until that member has left, or the barrier is cleared.
            let mut gone = match client.get_data(&next).watch().resend().await {
                Ok((_, stat, watcher)) => CheckedWatcher::of_data(&client, &next, Some(stat), watcher),
                Err(Error::Server(ErrorCode::NoNode)) => continue,
                Err(error) => {
                    recover(&self.barrier.client, error).await?;
                    continue;
                }
            };
            let mut cleared = CheckedWatcher::of_data(&client, &self.barrier.ready, ready, ready_watcher);
            // Any event, even the end of the session, leads to another read.
            first! {
                _ = gone.changed() => {},
                _ = cleared.changed() => {},
            }
        }
    }

    /// Returns the members that were here before the barrier opened. Later ones may be waiting for
    /// the next round.
    async fn still_inside<'a>(&self, names: &'a Children) -> Result<Vec<&'a str>, Error> {
        let mut inside = Vec::new();
        for name in members(names.iter()) {
            let path = child(&self.barrier.path, name);
            let found = self.barrier.client.exists(&path).resend().retry_throttled().await?;
            if found.is_some_and(|stat| stat.czxid < self.round) {
                inside.push(name);
            }
        }
        Ok(inside)
    }

    /// Deletes the member's own node, if it still exists.
    async fn delete_own(&mut self) -> Result<(), Error> {
        match self.own.take() {
            Some(own) => own.delete().await,
            None => Ok(()),
        }
    }

    /// Deletes the member's own node and `ready` in one transaction. Fails unless the barrier's
    /// node still has `version`, which changes when a member opens, closes or clears the barrier,
    /// or enters it late.
    async fn clear(&mut self, version: i32, has_own_node: bool) -> Result<(), Error> {
        let barrier = &self.barrier;
        let mut multi = barrier.client.multi().set_data(&barrier.path, b"", version);
        let own = self.own.take().filter(|_| has_own_node);
        if let Some(own) = &own {
            multi = multi.delete(own.path(), None).in_session(own.session());
        }
        let result = multi.delete(&barrier.ready, None).await;
        // Keep the node for another attempt, unless the transaction or the session's end deleted
        // it.
        match (&result, own) {
            (Ok(_), Some(own)) => own.forget(),
            (Err(error), Some(own)) if ErrorClass::of(error) == ErrorClass::SessionOver => own.forget(),
            (_, own) => self.own = own,
        }
        result.map(|_| ())
    }
}

impl Drop for DoubleBarrierGuard {
    fn drop(&mut self) {
        if let Some(own) = self.own.take() {
            own.delete_after_stall();
        }
    }
}
