//! Leaves the barrier. A member waits for the others in a fixed order, and the last one closes the
//! barrier.

use super::{DoubleBarrier, DoubleBarrierLayout, is_conflict, members};
use crate::{
    SessionId, Zxid,
    client::{Error, OneShotWatcher},
    code::ErrorCode,
    recipes::{
        nodes::{cleanup::child, own_node::OwnNode},
        requests::{
            recheck::CheckedWatcher,
            session::{ErrorClass, wait_if_retryable},
        },
        tasks::futures::{first, join},
    },
    record::Stat,
    request::Children,
};

/// A member inside a [`DoubleBarrier`], until it [leaves](Self::leave) or the guard is dropped.
///
/// Dropping the guard deletes the member's node in the background, without waiting for the others.
/// The guard keeps the session open.
#[derive(Debug)]
#[must_use = "dropping it leaves the barrier without waiting for the others"]
pub struct DoubleBarrierGuard {
    barrier: DoubleBarrier,
    /// `None` when the node is gone.
    own: Option<OwnNode>,
    name: String,
    session: SessionId,
    /// The `czxid` of the `ready` node that let this member in. If that node was already gone, the
    /// last change of the barrier's children.
    round: Zxid,
}

impl DoubleBarrierGuard {
    pub(super) fn new(barrier: DoubleBarrier, own: OwnNode, round: Zxid) -> Self {
        Self { barrier, name: own.name().to_string(), session: own.session(), own: Some(own), round }
    }

    /// Returns the name of the member's node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the member's session. When it ends, the other members treat this one as having left.
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// Leaves, and waits until all members inside have left. If the member's session has ended, its
    /// node is already gone, so the call only waits.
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
        let left = self.leave_round().await;
        left.map_err(self.barrier.client.at("DoubleBarrierGuard::leave", &self.barrier.path))
    }

    async fn leave_round(&mut self) -> Result<(), Error> {
        // If the node's create was resent after a disconnect, a stalled server may still apply the
        // first request. Keep the node meanwhile, so that this request fails with `NodeExists`.
        // Otherwise it would recreate the node, which would count as a member of the next round.
        if let Some(tracker) = self.own.as_ref().and_then(OwnNode::late_create_tracker) {
            tracker.wait_out_stall(&self.barrier.client).await;
        }
        // Each iteration reads the barrier and takes one step, until the round is over.
        loop {
            let client = &self.barrier.client;
            let list = client.get_children(&self.barrier.path);
            let watch_ready = client.exists(&self.barrier.ready_path).watch();
            let (listed, watched) = join(list.into_future(), watch_ready.into_future()).await;
            let ((names, barrier_stat), (ready_stat, ready_watcher)) = match (listed, watched) {
                (Ok(list_reply), Ok(exists_reply)) => (list_reply, exists_reply),
                // The barrier's node is gone, so there is no member to wait for.
                (Err(error), _) if error.is_server_code(ErrorCode::NoNode) => return self.delete_own().await,
                (Err(error), _) | (_, Err(error)) => {
                    wait_if_retryable(client, error).await?;
                    continue;
                }
            };

            let step = match self.check_round(&names, ready_stat.as_ref()).await {
                Ok(Round::InProgress(step)) => step,
                Ok(Round::Over) => return self.delete_own().await,
                Err(error) => {
                    wait_if_retryable(client, error).await?;
                    continue;
                }
            };
            let member = match step {
                LeaveStep::WaitFor(member) => member.to_string(),
                LeaveStep::DeleteAndWaitFor(member) => {
                    self.delete_own().await?;
                    member.to_string()
                }
                LeaveStep::Close => {
                    match self.close_barrier(&names, barrier_stat.version).await {
                        Ok(()) => return Ok(()),
                        // The barrier has changed since it was read, so read it again.
                        Err(error) if is_conflict(&error) => {}
                        Err(error) => wait_if_retryable(&self.barrier.client, error).await?,
                    }
                    continue;
                }
            };
            drop(names);
            self.wait_for_member(&member, ready_stat, ready_watcher).await?;
        }
    }

    /// Finds out which of the barrier's children are still inside, and chooses the next step.
    async fn check_round<'a>(&self, names: &'a Children, ready: Option<&Stat>) -> Result<Round<'a>, Error> {
        if ready.is_some_and(|stat| stat.czxid == self.round) {
            return Ok(Round::InProgress(leave_step(&self.name, names.iter())));
        }
        // This round's `ready` is gone. Members may still be inside, because a member that uses the
        // Python client kazoo deletes `ready` as soon as it begins to leave.
        let inside = self.members_of_round(names).await?;
        if inside.iter().all(|name| *name == self.name) {
            return Ok(Round::Over);
        }
        // Another member is inside, so the step is never `Close`.
        Ok(Round::InProgress(leave_step(&self.name, inside.into_iter())))
    }

    /// Waits until the member `name` has left, or the barrier is closed. Also returns after any
    /// other event, even the end of the session, so the caller must read the barrier again.
    async fn wait_for_member(
        &self,
        name: &str,
        ready_stat: Option<Stat>,
        ready_watcher: OneShotWatcher,
    ) -> Result<(), Error> {
        let client = &self.barrier.client;
        let path = &child(&self.barrier.path, name);
        let mut member_node = match client.get_data(path).watch().await {
            Ok((_, stat, watcher)) => CheckedWatcher::of_data(client, path, Some(stat), watcher),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(()),
            Err(error) => return wait_if_retryable(client, error).await,
        };
        let mut ready_node = CheckedWatcher::of_data(client, &self.barrier.ready_path, ready_stat, ready_watcher);
        first! {
            _ = member_node.changed() => {},
            _ = ready_node.changed() => {},
        }
        Ok(())
    }

    /// Returns the members that are inside after `ready` is gone. Omits others that arrived after
    /// the opening, because they may be waiting for the next round.
    async fn members_of_round<'a>(&self, names: &'a Children) -> Result<Vec<&'a str>, Error> {
        let mut inside = Vec::new();
        for name in members(names.iter()) {
            let path = child(&self.barrier.path, name);
            let found = self.barrier.client.exists(&path).retry_throttled().await?;
            // A latecomer keeps its turn beside kazoo, which leaves when the lowest node is deleted.
            let counts_even_if_late = name == self.name && self.barrier.layout == DoubleBarrierLayout::Kazoo;
            if found.is_some_and(|stat| stat.czxid < self.round || counts_even_if_late) {
                inside.push(name);
            }
        }
        Ok(inside)
    }

    async fn delete_own(&mut self) -> Result<(), Error> {
        match self.own.take() {
            Some(own) => own.delete().await,
            None => Ok(()),
        }
    }

    /// Deletes the member's own node and `ready` in one transaction. Fails unless the barrier's
    /// node still has `version`. Each write of a member raises that version.
    async fn close_barrier(&mut self, names: &Children, version: i32) -> Result<(), Error> {
        let barrier = &self.barrier;
        // This `set_data` checks the version, and raises it.
        let mut multi = barrier.client.multi().set_data(&barrier.path, b"", version);
        // Deleting a node that is already gone would fail the transaction.
        let is_own_node_listed = names.iter().any(|name| name == self.name);
        let own = self.own.take().filter(|_| is_own_node_listed);
        if let Some(own) = &own {
            multi = multi.delete(own.path(), None).in_session(own.session());
        }
        let result = multi.delete(&barrier.ready_path, None).await;
        let is_own_node_gone = match &result {
            Ok(_) => true,
            // The node is ephemeral, so it ends with its session.
            Err(error) => ErrorClass::of(error) == ErrorClass::SessionOver,
        };
        match own {
            // Dropping `own` would send another delete.
            Some(own) if is_own_node_gone => own.forget(),
            // Keep the node for another attempt.
            own => self.own = own,
        }
        result.map(|_| ())
    }
}

impl Drop for DoubleBarrierGuard {
    fn drop(&mut self) {
        if let Some(own) = self.own.take() {
            // Deletes the node in the background, after the same wait as at the start of `leave`.
            own.delete_after_stall();
        }
    }
}

enum Round<'a> {
    InProgress(LeaveStep<'a>),
    /// This round's `ready` node is deleted, and no other member is inside.
    Over,
}

/// What a member that wants to leave does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaveStep<'a> {
    /// It is the last one, and deletes `ready` along with its own node.
    Close,
    /// It waits for the named member. It keeps its own node, which all others wait for.
    WaitFor(&'a str),
    /// It deletes its own node, then waits for the named member.
    DeleteAndWaitFor(&'a str),
}

/// Returns the next step of a member that wants to leave.
///
/// As in ZooKeeper's recipe, the member with the lowest name leaves last. It waits for the highest,
/// and all others wait for it. Any order would work, as long as all members use the same.
///
/// With members `a`, `b` and `c`, both `b` and `c` delete their nodes and wait for `a`. Once they
/// are gone, `a` closes the barrier.
fn leave_step<'a>(own: &str, names: impl Iterator<Item = &'a str> + Clone) -> LeaveStep<'a> {
    let has_own_node = names.clone().any(|name| name == own);
    let others = members(names).filter(|name| *name != own);
    match (others.clone().min(), others.max()) {
        (Some(lowest), Some(highest)) if has_own_node && own < lowest => LeaveStep::WaitFor(highest),
        (Some(lowest), _) => LeaveStep::DeleteAndWaitFor(lowest),
        (None, _) => LeaveStep::Close,
    }
}

#[cfg(test)]
mod tests {
    use super::{super::READY, *};

    #[test]
    fn members_wait_for_the_lowest_and_the_lowest_waits_for_the_highest() {
        let step_of = |own: &'static str, names: &'static [&'static str]| leave_step(own, names.iter().copied());
        assert_eq!(step_of("a", &["c", "a", READY, "b"]), LeaveStep::WaitFor("c"));
        assert_eq!(step_of("b", &["c", "a", READY, "b"]), LeaveStep::DeleteAndWaitFor("a"));
        assert_eq!(step_of("b", &["c", READY]), LeaveStep::DeleteAndWaitFor("c"), "its node is gone already");
        // `ready` sorts before `z`, but is not a member.
        assert_eq!(step_of("a", &["z", READY]), LeaveStep::DeleteAndWaitFor("z"));
        assert_eq!(step_of("a", &["a", READY]), LeaveStep::Close);
        assert_eq!(step_of("a", &[READY]), LeaveStep::Close);
    }
}
