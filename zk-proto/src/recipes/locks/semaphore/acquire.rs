//! Acquires the leases of a semaphore.
//!
//! 1. The caller acquires the semaphore's internal lock (`lock_queue`).
//! 2. It creates one node for each lease that it wants.
//! 3. It counts all lease nodes. If there are more than the maximum, it waits for releases.
//! 4. It releases the internal lock.
//!
//! That is Curator's algorithm. With [`SemaphoreLayout::Kazoo`], the caller waits for room before
//! step 2 instead, and deletes its nodes again if step 3 finds too many.
//!
//! A background task takes these steps, for the first [waiting call](super::calls) of its client. Before
//! step 4, it repeats steps 2 and 3 for all further calls that fit.
//!
//! The caller keeps the lock while it waits, so only one waiter watches the leases. That also
//! prevents a deadlock: with a maximum of 4, two callers that want 3 leases each could otherwise
//! take 2 each, and wait for each other.
//!
//! If the maximum is stored in a node, it can change. A call for 5 leases under a maximum of 3
//! waits for a higher maximum before step 1, because holding the lock would block smaller calls.
//!
//! The internal lock does not enforce the maximum, because a caller can lose the lock. The maximum
//! holds because every caller counts only after creating its nodes: the owner of the newest node
//! sees all leases.
//!
//! A try-acquire (`WhenBusy::Return`) does not wait. Of two concurrent tries, one could find the
//! lock taken and fail, although leases are free. So a try for one lease under a fixed maximum
//! skips the lock: it creates its node, and succeeds if the older nodes leave room. A
//! [`HolderLimit`] decides that by sequence numbers, so only Curator's layout has one.

use std::{collections::BTreeSet, future::pending};

use super::{Maximum, Semaphore, SemaphoreLayout, calls::WaitingCalls};
use crate::{
    SessionId,
    client::{Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        locks::contention::{Acquired, ContenderQueue, HolderLimit, PendingTry, WhenBusy},
        lost_write::protected::{self, NodeSpec},
        nodes::{cleanup::wait_for_removals, new_containers::NewContainers, orphans::new_node_guid, own_node::OwnNode},
        requests::{
            recheck::CheckedWatcher,
            session::{ErrorClass, wait_for_session, wait_if_retryable_in_session},
        },
        tasks::{
            background_poll::run_in_background,
            futures::{BoxFuture, first, join, join_all},
        },
    },
    request::Children,
};

/// How often an interrupted call restarts in one session, before it fails with `NoNode`.
const MAX_RESTARTS: usize = 16;

impl Semaphore {
    /// Returns `None` if the semaphore is busy and the caller does not wait.
    pub(super) async fn acquire_nodes(&self, count: usize, when_busy: WhenBusy) -> Result<Option<Grant>, Error> {
        let mut restarts_left = MAX_RESTARTS;
        // A disconnected client still has its session, which may end before the first attempt.
        let mut last_session = self.lock_queue.client.session();
        loop {
            let session = wait_for_session(&self.lock_queue.client).await?;
            if last_session != Some(session) {
                if last_session.is_some() && self.lock_queue.stays_in_session {
                    return Err(ErrorKind::SessionChanged.into());
                }
                last_session = Some(session);
                restarts_left = MAX_RESTARTS;
            }
            let semaphore = self.clone();
            let attempt = async move { with_proof(semaphore.attempt(session, count, when_busy).await?).await };
            let Some(outcome) = self.lock_queue.client.unless_hung(attempt).await else { continue };
            match outcome {
                Ok(Attempt::Granted(grant)) => return Ok(Some(grant)),
                Ok(Attempt::Busy) => return Ok(None),
                // Ordinary waiting, which may recur without limit.
                Ok(Attempt::MaximumChanged) => restarts_left = MAX_RESTARTS,
                Ok(Attempt::Foreign(name)) => {
                    let own_path = self.own_path_as_queue();
                    if when_busy == WhenBusy::Return
                        || !own_path.wait_for_foreign(session, &name).await.or_else(ignore_expiry)?
                    {
                        return Err(own_path.foreign_error(&name));
                    }
                }
                Ok(Attempt::Interrupted) if restarts_left > 0 => restarts_left -= 1,
                Ok(Attempt::Interrupted) => return Err(ErrorKind::Server(ErrorCode::NoNode).into()),
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {
                    if self.lock_queue.stays_in_session {
                        return Err(ErrorKind::SessionChanged.into());
                    }
                    // Otherwise, start over in the next session.
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn attempt(&self, session: SessionId, count: usize, when_busy: WhenBusy) -> Result<Attempt, Error> {
        // kazoo stores the maximum in the semaphore's node, and all clients must agree with it.
        self.check_stored_maximum().await?;
        let outcome = match when_busy {
            WhenBusy::Wait => {
                // A call for one lease cannot block a smaller call, so it may wait in the lock.
                if count > 1 && self.wait_if_maximum_too_low(session, count).await? {
                    return Ok(Attempt::MaximumChanged);
                }
                self.wait_for_leases(session, count).await?
            }
            WhenBusy::Return => {
                if let Some(outcome) = self.try_without_lock(session, count).await? {
                    return Ok(outcome);
                }
                let semaphore = self.clone();
                let step = async move { semaphore.try_with_lock(session, count).await };
                run_in_background(&self.lock_queue.client, step).await?
            }
        };
        // The lock's delete also succeeds if the session has ended, and then the leases are gone too.
        if self.lock_queue.client.session() != Some(session) {
            return Err(ErrorKind::SessionChanged.into());
        }
        Ok(outcome)
    }

    async fn try_with_lock(&self, session: SessionId, count: usize) -> Result<Attempt, Error> {
        let Some(lock) = self.lock_queue.acquire_in(session, WhenBusy::Return).await? else { return Ok(Attempt::Busy) };
        let outcome = self.get_leases(&lock.own, count, WhenBusy::Return).await?;
        self.unlock(lock, outcome).await
    }

    /// Takes all four steps for the client's waiting `calls`.
    pub(super) async fn take_turn(&self, session: SessionId, calls: &WaitingCalls) -> Result<Attempt, Error> {
        let Some(lock) = self.lock_queue.acquire_in(session, WhenBusy::Wait).await? else {
            unreachable!("only `WhenBusy::Return` yields `None`")
        };
        let mut outcome = loop {
            let count = calls.wait_for_first().await;
            first! {
                outcome = self.get_leases(&lock.own, count, WhenBusy::Wait) => break outcome?,
                () = calls.wait_while_first_wants(count) => {},
            }
        };
        if let Attempt::Granted(grant) = &mut outcome {
            let more = calls.count_within(grant.leases.len() + grant.room).saturating_sub(grant.leases.len());
            // This does not wait. If it fails, the later calls meet the cause in their own turn.
            if more > 0
                && let Ok(Attempt::Granted(further)) = self.get_leases(&lock.own, more, WhenBusy::Return).await
            {
                grant.leases.extend(further.leases);
                grant.max = grant.max.max(further.max);
                grant.room = further.room;
            }
        }
        self.unlock(lock, outcome).await
    }

    /// Steps 2 and 3. `lock_node` is the caller's node in the internal lock.
    fn get_leases<'a>(
        &'a self,
        lock_node: &'a OwnNode,
        count: usize,
        when_busy: WhenBusy,
    ) -> BoxFuture<'a, Result<Attempt, Error>> {
        match self.layout {
            SemaphoreLayout::Curator => Box::pin(self.create_then_wait(lock_node, count, when_busy)),
            SemaphoreLayout::Kazoo => Box::pin(self.wait_then_create(lock_node, count, when_busy)),
        }
    }

    /// Step 4.
    async fn unlock(&self, mut lock: Acquired, mut outcome: Attempt) -> Result<Attempt, Error> {
        if let Attempt::Granted(grant) = &mut outcome {
            NewContainers::share(&mut lock.own, &mut grant.leases);
        }
        // Delete the node before the rest of `lock` is dropped. The delete fires any watch that
        // `lock` has on the node, which saves a request to remove that watch.
        let (deleted, outcome) = join(lock.own.delete(), self.unless_foreign(outcome)).await;
        deleted?;
        outcome
    }

    /// Returns the outcome of a try, or `None` if the try needs the internal lock.
    async fn try_without_lock(&self, session: SessionId, count: usize) -> Result<Option<Attempt>, Error> {
        // Leases that this client has just dropped must not count as held.
        let any_name = |_: &str| true;
        wait_for_removals(&self.lock_queue.client, &self.leases_path, any_name).await;
        if !self.snapshot(session).await?.has_room(count) || self.has_waiting_call(session) {
            return Ok(Some(Attempt::Busy));
        }
        let limit = match self.max {
            Maximum::Fixed(max) if count == 1 => self.layout.holder_limit(max),
            _ => None,
        };
        let Some(limit) = limit else { return Ok(None) };
        self.unless_foreign(self.try_one_lease(session, limit).await?).await.map(Some)
    }

    /// Gives a grant back if a lock or an election uses the semaphore's own path. A later contender
    /// there sees the leases. kazoo's layout counts every such node as a lease anyway.
    async fn unless_foreign(&self, outcome: Attempt) -> Result<Attempt, Error> {
        let (Attempt::Granted(_), SemaphoreLayout::Curator) = (&outcome, self.layout) else { return Ok(outcome) };
        Ok(Box::pin(self.own_path_as_queue().any_contender()).await?.map_or(outcome, Attempt::Foreign))
    }

    fn own_path_as_queue(&self) -> ContenderQueue {
        ContenderQueue { path: self.path.clone(), ..self.lock_queue.clone() }
    }

    /// Acquires one lease without the internal lock. Succeeds if no other call is queued at that
    /// lock, and the older leases leave room.
    async fn try_one_lease(&self, session: SessionId, limit: HolderLimit) -> Result<Attempt, Error> {
        if self.lock_queue.is_busy().await? {
            return Ok(Attempt::Busy);
        }
        // The oldest nodes win. So if this client already has one pending try for every lease, give
        // up without creating a node.
        let Some(pending) = PendingTry::begin(&self.lock_queue.client, session, &self.leases_path, limit.max_holders)
        else {
            return Ok(Attempt::Busy);
        };
        let (leases, snapshot) = self.create_and_count(session, 1).await?;
        drop(pending);
        let is_listed = snapshot.contains_all(&leases);
        if is_listed && snapshot.fits_with_older_nodes(&leases, limit) {
            return Ok(Attempt::Granted(snapshot.grant(leases)));
        }
        delete_all(leases).await?;
        Ok(if is_listed { Attempt::Busy } else { Attempt::Interrupted })
    }

    /// Waits for the maximum to change if it is too low for `count` leases, but not zero. Returns
    /// whether it has waited.
    async fn wait_if_maximum_too_low(&self, session: SessionId, count: usize) -> Result<bool, Error> {
        let client = &self.lock_queue.client;
        loop {
            let error = match self.max.watch(client, session).await {
                // A fixed maximum has no watcher.
                Ok((max, Some(mut watcher))) if blocks_smaller_calls(count, max) => {
                    self.lock_queue.wait_reason.record();
                    watcher.changed().await.map_err(|_| ErrorKind::SessionChanged)?;
                    return Ok(true);
                }
                Ok(_) => return Ok(false),
                Err(error) => error,
            };
            wait_if_retryable_in_session(client, error).await?;
        }
    }

    /// Steps 2 and 3 as in Curator: creates the lease nodes, and keeps them while it waits.
    async fn create_then_wait(&self, lock_node: &OwnNode, count: usize, when_busy: WhenBusy) -> Result<Attempt, Error> {
        let (leases, snapshot) = self.create_and_count(lock_node.session(), count).await?;
        if !snapshot.contains_all(&leases) {
            delete_all(leases).await?;
            return Ok(Attempt::Interrupted);
        }
        if self.fits(&snapshot, &leases, when_busy) {
            return Ok(Attempt::Granted(snapshot.grant(leases)));
        }
        if when_busy == WhenBusy::Return {
            delete_all(leases).await?;
            return Ok(Attempt::Busy);
        }
        drop(snapshot);
        let Some(snapshot) = self.wait_for_room(lock_node, &leases, count).await? else {
            delete_all(leases).await?;
            return Ok(Attempt::Interrupted);
        };
        Ok(Attempt::Granted(snapshot.grant(leases)))
    }

    /// Steps 2 and 3 as in kazoo: creates the lease nodes only when there is room.
    async fn wait_then_create(&self, lock_node: &OwnNode, count: usize, when_busy: WhenBusy) -> Result<Attempt, Error> {
        let session = lock_node.session();
        loop {
            if !self.snapshot(session).await?.has_room(count) {
                if when_busy == WhenBusy::Return {
                    return Ok(Attempt::Busy);
                }
                if self.wait_for_room(lock_node, &[], count).await?.is_none() {
                    return Ok(Attempt::Interrupted);
                }
            }
            let (leases, snapshot) = self.create_and_count(session, count).await?;
            if !snapshot.contains_all(&leases) {
                delete_all(leases).await?;
                return Ok(Attempt::Interrupted);
            }
            if snapshot.is_within_maximum() {
                return Ok(Attempt::Granted(snapshot.grant(leases)));
            }
            // Another client has just created a lease node without holding the internal lock.
            delete_all(leases).await?;
            if when_busy == WhenBusy::Return {
                return Ok(Attempt::Busy);
            }
        }
    }

    /// Returns whether the caller's new lease nodes `own` fit within the maximum. `own` is empty in
    /// a call for zero leases.
    fn fits(&self, snapshot: &Snapshot, own: &[OwnNode], when_busy: WhenBusy) -> bool {
        if snapshot.is_within_maximum() {
            return true;
        }
        // A try ignores newer nodes. Otherwise this try and a later one that skips the internal
        // lock could each count the other's node, and both fail.
        let is_try = when_busy == WhenBusy::Return && !own.is_empty();
        is_try && self.layout.holder_limit(snapshot.max).is_some_and(|limit| snapshot.fits_with_older_nodes(own, limit))
    }

    async fn create_and_count(&self, session: SessionId, count: usize) -> Result<(Vec<OwnNode>, Snapshot), Error> {
        // The requests are pipelined, so they take one round trip together.
        let (leases, snapshot) = join(self.create_leases(session, count), self.snapshot(session)).await;
        let leases = leases?;
        let mut snapshot = snapshot?;
        if !snapshot.contains_all(&leases) {
            // A create may have been retried after the read, for example if its parent was missing.
            snapshot = self.snapshot(session).await?;
        }
        Ok((leases, snapshot))
    }

    async fn create_leases(&self, session: SessionId, count: usize) -> Result<Vec<OwnNode>, Error> {
        let mut creates = Vec::with_capacity(count);
        for _ in 0..count {
            creates.push(self.create_lease(session));
        }
        join_all(creates).await.into_iter().collect()
    }

    async fn create_lease(&self, session: SessionId) -> Result<OwnNode, Error> {
        let (prefix, mode) =
            self.layout.lease_name_and_mode(new_node_guid(&self.lock_queue.client, session, &self.leases_path));
        let spec = NodeSpec {
            parent: &self.leases_path,
            has_outer_container: self.lock_queue.has_outer_container,
            has_persistent_parent: false,
            deletes_new_parent: self.lock_queue.deletes_new_path(),
            prefix: &prefix,
            is_unique: true,
            data: &self.data,
            acl: self.lock_queue.acl.as_deref(),
            mode,
        };
        protected::create(&self.lock_queue.client, session, &spec).await
    }

    /// Waits until there is room for `count` leases, of which `own` exist already. Returns the
    /// last read, or `None` if the attempt is [interrupted](Attempt::Interrupted).
    async fn wait_for_room(
        &self,
        lock_node: &OwnNode,
        own: &[OwnNode],
        count: usize,
    ) -> Result<Option<Snapshot>, Error> {
        // The caller has just found no room.
        self.lock_queue.wait_reason.record();
        let mut watchers: Option<Watchers> = None;
        loop {
            let Some((snapshot, new_watchers)) = self.watch_if_lock_held(lock_node).await? else { return Ok(None) };
            if !snapshot.contains_all(own) || blocks_smaller_calls(count, snapshot.max) {
                return Ok(None);
            }
            if snapshot.has_room(count - own.len()) {
                return Ok(Some(snapshot));
            }
            drop(snapshot);
            // `insert` drops the previous watchers only now that the new ones are set. Otherwise
            // the client would remove the watch from the server in between.
            watchers.insert(new_watchers).changed().await?;
        }
    }

    /// Reads the lease nodes and the maximum. Retries after a lost connection or throttling.
    async fn snapshot(&self, session: SessionId) -> Result<Snapshot, Error> {
        loop {
            match self.snapshot_once(session).await {
                Err(error) => wait_if_retryable_in_session(&self.lock_queue.client, error).await?,
                result => return result,
            }
        }
    }

    async fn snapshot_once(&self, session: SessionId) -> Result<Snapshot, Error> {
        let client = &self.lock_queue.client;
        let list = client.get_children(&self.leases_path).in_session(session);
        let (list, max) = join(list.into_future(), self.max.read(client, session)).await;
        let leases = match list {
            Ok((leases, _)) => leases,
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Children::default(),
            Err(error) => return Err(error),
        };
        Ok(Snapshot { leases, max: max? })
    }

    /// Like [`snapshot`](Self::snapshot), but also sets watches. `lock_node` is the caller's node
    /// in the internal lock. Returns `None` if it has been deleted.
    async fn watch_if_lock_held(&self, lock_node: &OwnNode) -> Result<Option<(Snapshot, Watchers)>, Error> {
        loop {
            match self.watch_once(lock_node).await {
                Err(error) => wait_if_retryable_in_session(&self.lock_queue.client, error).await?,
                result => return result,
            }
        }
    }

    async fn watch_once(&self, lock_node: &OwnNode) -> Result<Option<(Snapshot, Watchers)>, Error> {
        let session = lock_node.session();
        let client = &self.lock_queue.client;
        let list = client.get_children(&self.leases_path).watch().in_session(session);
        let lock_read = client.get_data(lock_node.path()).watch().in_session(session);
        let reads = join(list.into_future(), lock_read.into_future());
        let ((list, lock_read), max) = join(reads, self.max.watch(client, session)).await;
        let lock_watcher = match lock_read {
            Ok((_, stat, watcher)) => Some(CheckedWatcher::of_data(client, lock_node.path(), Some(stat), watcher)),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(None),
            Err(error) => return Err(error),
        };
        let (leases, leases_watcher) = match list {
            Ok((leases, stat, watcher)) => {
                (leases, Some(CheckedWatcher::of_children(client, &self.leases_path, stat, watcher)))
            }
            Err(error) if error.is_server_code(ErrorCode::NoNode) => (Children::default(), None),
            Err(error) => return Err(error),
        };
        let (max, max_watcher) = max?;
        let watchers = Watchers { leases: leases_watcher, max: max_watcher, lock_node: lock_watcher };
        Ok(Some((Snapshot { leases, max }, watchers)))
    }
}

/// Lease nodes, and the maximum under which they were granted.
pub(super) struct Grant {
    pub(super) leases: Vec<OwnNode>,
    pub(super) max: u32,
    /// How many further leases were free.
    pub(super) room: usize,
}

/// The outcome of one pass through the four steps.
pub(super) enum Attempt {
    Granted(Grant),
    /// There is no room or another call is ahead, and the caller does not wait.
    Busy,
    /// Another client has deleted one of the caller's nodes, or has lowered the maximum below the
    /// number of leases that the caller wants.
    Interrupted,
    /// The caller wanted more leases than the maximum, and has waited until the maximum changed.
    MaximumChanged,
    /// This child of the semaphore's path is a contender of another recipe.
    Foreign(String),
}

/// Counts the end of the session as a change, because the next attempt deals with it.
fn ignore_expiry(error: Error) -> Result<bool, Error> {
    if ErrorClass::of(&error) == ErrorClass::SessionOver { Ok(true) } else { Err(error) }
}

/// One read of the lease nodes and the maximum. With a maximum of 5 and three nodes, there is room
/// for two more. In the methods, `own` means the lease nodes that the caller has already created.
struct Snapshot {
    /// The names of all lease nodes.
    leases: Children,
    max: u32,
}

impl Snapshot {
    fn is_within_maximum(&self) -> bool {
        self.has_room(0)
    }

    /// `leases` must be among the listed nodes.
    fn grant(&self, leases: Vec<OwnNode>) -> Grant {
        Grant { leases, max: self.max, room: (self.max as usize).saturating_sub(self.leases.len()) }
    }

    fn has_room(&self, more: usize) -> bool {
        u64::try_from(self.leases.len() + more).is_ok_and(|all| all <= u64::from(self.max))
    }

    /// Returns whether `own` and all older lease nodes together fit within the maximum. Newer nodes
    /// can be ignored, because their owners include `own` when they check for room. `limit` holds
    /// `self.max`, and the parser for the nodes' sequence numbers.
    fn fits_with_older_nodes(&self, own: &[OwnNode], limit: HolderLimit) -> bool {
        let number = |name: &str| Some((limit.parse)(name)?.number);
        // A node of unknown age may be older, so it must count.
        let own_numbers: Option<Vec<_>> = own.iter().map(|node| number(node.name())).collect();
        let newest = own_numbers.and_then(|numbers| numbers.into_iter().max_by(|a, b| a.offset_from(*b).cmp(&0)));
        let is_newer = |name: &str| number(name).zip(newest).is_some_and(|(other, ours)| other.offset_from(ours) > 0);
        self.leases.iter().filter(|name| !is_newer(name)).count() <= limit.max_holders
    }

    fn contains_all(&self, own: &[OwnNode]) -> bool {
        let mut missing = BTreeSet::from_iter(own.iter().map(OwnNode::name));
        self.leases.iter().for_each(|name| _ = missing.remove(name));
        missing.is_empty()
    }
}

/// Watchers for everything that ends a wait for room: a change of the lease nodes, of the maximum,
/// or of the caller's node in the internal lock.
struct Watchers {
    /// `None` if the parent of the lease nodes is missing. Then there is no release to wait for.
    leases: Option<CheckedWatcher>,
    /// `None` if the maximum is fixed.
    max: Option<CheckedWatcher>,
    /// Always `Some`: without this node, `watch_if_lock_held` returns no watchers.
    lock_node: Option<CheckedWatcher>,
}

impl Watchers {
    /// Waits for the first event. A watch that ends without one is treated as a lost session.
    async fn changed(&mut self) -> Result<(), Error> {
        async fn fired(watcher: Option<&mut CheckedWatcher>) -> Result<(), Error> {
            match watcher {
                Some(watcher) => watcher.changed().await.map(drop).map_err(|_| ErrorKind::SessionChanged.into()),
                None => pending().await,
            }
        }
        first! {
            result = fired(self.leases.as_mut()) => result,
            result = fired(self.max.as_mut()) => result,
            result = fired(self.lock_node.as_mut()) => result,
        }
    }
}

/// Returns whether a call for `count` leases cannot succeed under `max`, while calls for fewer
/// could. Such a call must not keep the internal lock, because it would block them.
fn blocks_smaller_calls(count: usize, max: u32) -> bool {
    // Under a maximum of 0, no other call could get a lease either.
    max > 0 && count > max as usize
}

async fn delete_all(leases: Vec<OwnNode>) -> Result<(), Error> {
    join_all(leases.into_iter().map(OwnNode::delete)).await.into_iter().collect()
}

/// Waits until the granted leases have a proof for their guards.
async fn with_proof(attempt: Attempt) -> Result<Attempt, Error> {
    if let Attempt::Granted(grant) = &attempt
        && let Some(lease) = grant.leases.first()
        && !lease.wait_for_proof().await?
    {
        return Ok(Attempt::Interrupted);
    }
    Ok(attempt)
}
