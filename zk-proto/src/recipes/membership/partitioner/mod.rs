//! Divides partitions, which are named units of work, among the members of a group.
//!
//! For example, two consumers divide `p0` to `p3`. Each registers an ephemeral node, and computes
//! from the member list which two partitions are its [share](ShareState). It then acquires a
//! [lock](crate::recipes::Lock) for each of them. When a third consumer joins, the members may
//! briefly disagree about the shares. That is safe: the newcomer cannot start on a partition until
//! the old owner has released its lock.
//!
//! [`division`] computes the shares. In each member, the background task `update_share` watches the
//! member list, and one `acquire_partition` task for each partition acquires its lock. The tasks
//! pass their results to the handles through `SharedStatus`.

mod division;

use core::{future::pending, pin::pin, time::Duration};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use self::division::{divide, fingerprint};
use super::{
    Group, Membership,
    kept::{KeptObserver, KeptState, needs_intervention},
};
use crate::{
    client::{Background, Client, Error, ErrorKind},
    path,
    recipes::{
        ChildrenCache, Lock,
        cache::ChildrenView,
        data::fence::{FenceCheck, Sealed},
        locks::lock::{LockGuard, LockStatus, Loss},
        nodes::cleanup::child,
        reporting::report::warn_of_refused_partition,
        requests::{
            backoff::Backoff,
            retry_trigger::delay_error,
            session::{client_ended_error, or_client_ended, wait_for_close},
        },
        tasks::{
            futures::first,
            observable::{Observable, Publisher, Status, standalone_channel, status_channel},
        },
    },
    record::Acl,
};

/// Default of [`Partitioner::settle`].
const DEFAULT_SETTLE: Duration = Duration::from_secs(1);

/// After this many settle times, members add to their shares even if the membership still changes.
const MAX_SETTLE_TIMES: u32 = 3;

/// Divides a set of partitions among all members. Each member has a share, and members hand over
/// partitions when others join or leave. No layout works beside kazoo's `SetPartitioner`.
///
/// A member locks all partitions of its share, so it must work on all of them at the same time:
///
/// ```
/// use std::pin::pin;
///
/// use futures_util::{StreamExt, TryStreamExt, future::select, stream};
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{Partition, Partitioner};
///
/// /// Works until it is dropped, and retries its own failures after a delay.
/// async fn consume(partition: &str) {
///     println!("consuming {partition}");
///     std::future::pending().await
/// }
///
/// async fn serve(partition: Partition) -> Result<(), Error> {
///     _ = select(pin!(partition.ended()), pin!(consume(partition.name()))).await;
///     // The work has been dropped, so another member may begin.
///     if let Err(error) = partition.release().await {
///         println!("the release continues in the background: {error}");
///     }
///     Ok(())
/// }
///
/// # async fn example(client: Client) -> Result<(), Error> {
/// let partitioner = Partitioner::new(&client, "/consumers", ["p0", "p1", "p2", "p3"])?;
/// let share = partitioner.join("consumer-17")?;
/// // Runs until the client ends. You can also spawn a task for each partition.
/// let partitions = stream::repeat(()).then(|()| share.next());
/// partitions.try_for_each_concurrent(None, serve).await
/// # }
/// ```
///
/// # What it guarantees
///
/// Each partition is protected by a [lock](crate::recipes::Lock), so it has one owner at a time,
/// within the guarantees of that lock. The owner can use
/// [transactions](crate::recipes::LockGuard::transaction),
/// [fencing tokens](crate::recipes::LockGuard::fencing_token) and the lock's
/// [status](crate::recipes::LockGuard::changed).
///
/// [`Share::next`] returns a partition when this member has acquired it. [`Partition::ended`]
/// returns when the member should give it back, and says why. [`Partition::release`] declares that
/// the work on it has stopped. Until that release, no other member gets the partition, unless this
/// member loses the lock. Even after a loss, this member must release the partition before it can
/// get it again.
///
/// When members have stopped joining and leaving, and all divide the same set, every partition has
/// an owner, and the sizes of the shares differ by one at most. Shares depend only on the members'
/// ids: a member that comes back with the same id gets the same partitions. When a member joins or
/// leaves, the others keep most of theirs: on average, 1.2 times as many partitions change their
/// owner as the minimum that balanced shares require.
///
/// Effects of faults and other events:
///
/// * **a member joins or leaves**: members recompute the shares once the membership has been stable
///   for the [settle time](Self::settle); until then, shares can grow, but do not shrink
/// * **connection lost**: partitions are [in doubt](crate::recipes::LockStatus::InDoubt), and kept
///   if the session survives
/// * **session expired**: partitions are [lost](PartitionEnd::Lost); the member joins again, and
///   gets its share once it has released the lost partitions
/// * **a [`Partition`] is dropped**: it is released in the background
/// * **a member releases a partition that it should keep**: it gets the partition again
/// * **the [`Share`] is dropped, or [left](Share::leave)**: the member leaves the group at once; it
///   has to [give back](PartitionEnd::Left) its partitions, and others get them then
/// * **the program [blocks](crate::recipes#blocking) the driver**: the session can expire, and
///   another client takes over while the blocking work goes on
/// * **a member does not release a partition that it should give back**: the next owner waits
/// * **another client deletes a lock's node**: the partition is [lost](PartitionEnd::Lost), and
///   assigned again once it is released
/// * **another member has the same id**: this member gets no share until the other has left, and
///   [`Share::membership`] is [blocked](super::KeptState::Blocked)
/// * **members divide different sets**: [`ShareState::dissenters`] lists them; each set is divided
///   among the members that were configured with it, and a partition that is in several sets still
///   has one owner at a time. A single member with another set is assigned all of that set, so it
///   takes each partition that the others release, and keeps it
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: [`Share::next`] fails,
///   [`ShareState::refusal`] shows it, and the member retries
/// * **the sequence counter of a lock's path is exhausted**: as with other
///   [locks](crate::recipes::Lock), contenders are ordered by creation, or refused on ClickHouse
///   Keeper
///
/// # Layout
///
/// Members are nodes at `<path>/members/<id>`. The data says which set they divide. Each partition
/// has a lock at `<path>/locks/<partition>`, with Curator's names. Other clients can take such a
/// lock to keep a partition away from all members. kazoo's `SetPartitioner` divides sets in another
/// way and at other paths.
///
/// All members need the same permissions. Each partition costs every member a task, and its owner a
/// node and two watches. The shares are computed from all pairs of a member and a partition. So
/// this is meant for hundreds of partitions, not for millions.
#[doc(alias = "SetPartitioner")]
#[derive(Clone, Debug)]
pub struct Partitioner {
    client: Client,
    path: Arc<str>,
    /// Sorted, without duplicates, so that all members compute the same shares.
    partitions: Arc<[Arc<str>]>,
    group: Group,
    settle: Duration,
    acl: Option<Arc<[Acl]>>,
}

impl Partitioner {
    /// Creates a partitioner at `path` for the named partitions, in any order. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when `path` is not a valid path, or a name cannot be part of one.
    pub fn new<P: AsRef<str>>(
        client: &Client,
        path: &str,
        partitions: impl IntoIterator<Item = P>,
    ) -> Result<Self, Error> {
        path::validate(path)?;
        let mut partitions: Vec<Arc<str>> = partitions.into_iter().map(|name| name.as_ref().into()).collect();
        partitions.iter().try_for_each(|name| path::validate_name(name))?;
        partitions.sort();
        partitions.dedup();
        Ok(Self {
            client: client.for_recipe(),
            path: path.into(),
            partitions: partitions.into(),
            group: Group::new(client, &child(path, "members"))?,
            settle: DEFAULT_SETTLE,
            acl: None,
        })
    }

    /// Sets how long the membership must be stable before the members recompute the shares.
    /// Default: one second. A longer time saves handing over partitions when many members start or
    /// stop at once.
    ///
    /// While members keep joining and leaving, as in a rolling deploy, no member has to give a
    /// partition back. But after every three settle times, each adds the partitions that the
    /// current membership would assign to it. So those of a member that has left get a new owner.
    /// In return, the shares are uneven until the membership has settled, with no upper limit.
    /// If the members stop one after the other, one of them can hold half of all partitions.
    pub fn settle(mut self, quiet: Duration) -> Self {
        self.settle = quiet;
        self
    }

    /// Sets the ACL of all nodes that this client creates. Default: the client's
    /// [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.acl = Some(acl.into());
        self.group = self.group.acl(acl);
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the names of the partitions, sorted and without duplicates.
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = &str> {
        self.partitions.iter().map(|name| &**name)
    }

    /// Joins the members, in the background. Each member needs its own id. With an id that survives
    /// restarts, such as a host name, a restarted process gets the same share again.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when `id` cannot be the name of a node;
    /// [`NodeExists`](crate::code::ErrorCode::NodeExists) when this client is already a member
    /// with that id.
    ///
    #[doc = burst_docs!(contends)]
    pub fn join(&self, id: &str) -> Result<Share, Error> {
        // The member's node holds a hash of the partition names, so that others can see whether it
        // divides the same set.
        let fingerprint = fingerprint(&self.partitions);
        let membership = self.group.join(id, &fingerprint)?;
        // One task recomputes the share when the members change, and publishes it in `status`. The
        // lock tasks and the returned `Share` read it there.
        let (publisher, status) = SharedStatus::new(&self.client);
        let updater = ShareUpdater {
            group_path: self.group.path().to_string(),
            id: id.to_string(),
            fingerprint,
            partitions: self.partitions.clone(),
            settle: self.settle,
            membership: membership.observer(),
            status: status.clone(),
        };
        self.client.spawn(|client| update_share(client, updater, publisher));
        for name in self.partitions.iter() {
            self.spawn_lock_task(name.clone(), id, status.clone());
        }
        Ok(Share::new(self.client.clone(), self.path.clone(), membership, status))
    }

    /// Starts the task that locks the partition `name` whenever this member should have it.
    fn spawn_lock_task(&self, name: Arc<str>, member_id: &str, status: SharedStatus) {
        let path = child(&child(&self.path, "locks"), &name);
        let data = member_id.to_string();
        let acl = self.acl.clone();
        self.client.spawn(move |client| async move {
            // The lock uses the background task's client, which does not keep the session open.
            // This cannot fail: `Partitioner::new` has validated the path and the names.
            let Ok(lock) = Lock::new(&client, &path) else { return };
            let lock = lock.data(data.as_bytes());
            let lock = match &acl {
                Some(acl) => lock.acl(acl),
                None => lock,
            };
            acquire_partition(client, lock, name, status).await;
        });
    }
}

/// A member's share, until the member [leaves](Self::leave) or the share is dropped. Dropping the
/// share leaves the group in the background.
#[derive(Debug)]
#[must_use = "dropping it leaves"]
pub struct Share {
    status: EndOnDrop,
    membership: Membership,
    path: Arc<str>,
    /// Dropped last, because it may be what keeps the session open.
    client: Client,
}

impl Share {
    fn new(client: Client, path: Arc<str>, membership: Membership, status: SharedStatus) -> Self {
        Self { status: EndOnDrop(status), membership, path, client }
    }

    /// Waits for the next partition that the member has acquired. This method is cancel safe.
    ///
    /// **Keep the share in a variable.** A temporary share is dropped at the semicolon, which
    /// leaves the group, and its partition has then [ended](Partition::ended).
    ///
    /// # Errors
    ///
    /// When the client has ended. Also after a refusal that is not [transient](Error::is_transient),
    /// such as `NoAuth`: of the member's node, of the member list, or of a partition's lock during
    /// this call. The member keeps its partitions and keeps trying, so a later call can succeed.
    pub async fn next(&self) -> Result<Partition, Error> {
        self.take().await.map_err(self.client.at("Share::next", &self.path))
    }

    async fn take(&self) -> Result<Partition, Error> {
        let status = &self.status.0;
        let taken = first! {
            taken = status.take() => taken,
            error = self.refused_join() => return Err(error),
            error = status.refused_lock() => return Err(error),
            error = status.refused_list() => {
                delay_error(&self.client, pending::<()>()).await;
                return Err(error);
            },
        };
        match taken {
            Ok((name, acquired)) => Ok(Partition::new(self.client.clone(), name, acquired, status.clone())),
            // `Left` cannot occur here, because leaving consumes or drops the share.
            Err(EndReason::Left | EndReason::ClientEnded) => {
                self.client.spend_budget().await;
                Err(client_ended_error(&self.client))
            }
        }
    }

    /// Waits until the member cannot join until an operator steps in, and returns that error.
    async fn refused_join(&self) -> Error {
        // If a stored error were returned at once, a caller's retry loop would never yield.
        if let failed @ KeptState::Failed(_) = self.membership.state() {
            delay_error(&self.client, self.membership.changed(&failed)).await;
        }
        let mut state = self.membership.state();
        loop {
            match state {
                KeptState::Failed(error) if needs_intervention(&error) => return error,
                known => state = self.membership.changed(&known).await,
            }
        }
    }

    /// Returns the current state.
    pub fn state(&self) -> ShareState {
        self.status.0.state()
    }

    /// Waits until the state differs from `known`, and returns it. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub async fn changed(&self, known: &ShareState) -> Result<ShareState, Error> {
        or_client_ended(&self.client, self.status.0.changed(known).await.ok())
            .await
            .map_err(self.client.at("Share::changed", &self.path))
    }

    /// Returns this member's registration in the partitioner's group.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Leaves the group, and waits until the server has deleted the member's node, even across
    /// reconnects. The member must still [release](PartitionEnd::Left) its partitions before
    /// other members can acquire them.
    ///
    /// # Errors
    ///
    /// As [`Membership::leave`].
    pub async fn leave(self) -> Result<(), Error> {
        let Self { status, membership, path, client } = self;
        drop(status);
        let left = membership.leave().await.map_err(client.at("Share::leave", &path));
        drop(client);
        left
    }
}

/// Ends all background tasks of the share when it is dropped.
#[derive(Debug)]
struct EndOnDrop(SharedStatus);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.leave();
    }
}

/// The state of a member's *share*: the partitions that are assigned to it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareState {
    /// The names of the partitions that are assigned to the member, sorted. The member may work on
    /// a partition only after [`Share::next`] has returned it.
    pub due: Arc<[Arc<str>]>,
    /// The ids of the members that divide the same set of partitions, sorted.
    pub members: Arc<[Arc<str>]>,
    /// The ids of members that divide another set, sorted. There should be none, except while a new
    /// version of a program replaces an old one.
    pub dissenters: Arc<[Arc<str>]>,
    /// The server's last error. Cleared when a partition is acquired, or a member joins or leaves.
    /// A refusal of this member's own join stays until it has joined.
    pub refusal: Option<Error>,
}

/// A partition that this member has, until it [releases](Self::release) or drops it. A dropped
/// partition is released in the background.
///
/// The partition keeps the session open.
#[derive(Debug)]
#[must_use = "dropping it releases the partition"]
pub struct Partition {
    name: Arc<str>,
    acquired: PartitionLock,
    status: SharedStatus,
    /// Dropped last, because it may be what keeps the session open.
    client: Client,
}

impl Sealed for Partition {
    fn fence_checks(&self) -> Vec<FenceCheck> {
        self.held().fence_checks()
    }
}

impl Partition {
    fn new(client: Client, name: Arc<str>, acquired: PartitionLock, status: SharedStatus) -> Self {
        Self { name, acquired, status, client }
    }

    /// Returns the partition's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the guard of the partition's lock.
    pub fn held(&self) -> &LockGuard {
        &self.acquired.guard
    }

    /// Waits until the member should release the partition, and returns why. This method is cancel
    /// safe.
    ///
    /// The shares may change again before the release, and assign the partition back to this
    /// member. The member must still release the partition, and then acquires it again.
    ///
    /// If the partition is lost but the session has survived, its lock node stays until the
    /// release, which keeps other members out while the work stops.
    pub async fn ended(&self) -> PartitionEnd {
        first! {
            loss = self.acquired.guard.lost_keeping_node() => PartitionEnd::Lost(loss),
            reason = self.status.until_unassigned(&self.name) => match reason {
                // The member is still active, but the partition is no longer in its share.
                None => PartitionEnd::Reassigned,
                Some(EndReason::Left | EndReason::ClientEnded) => PartitionEnd::Left,
            },
        }
    }

    /// Declares that the work on the partition has stopped, so that another member can have it.
    /// Waits until the server has released the lock, even across reconnects. Returns early if the
    /// partition is lost.
    ///
    /// # Errors
    ///
    /// As [`LockGuard::release`].
    pub async fn release(self) -> Result<(), Error> {
        let Self { acquired: PartitionLock { guard, release_signal }, client, .. } = self;
        let path = guard.path().to_owned();
        guard.wait_for_closures().await;
        let released = match guard.status() {
            LockStatus::Held | LockStatus::InDoubt { .. } => first! {
                released = client.with_request_timeout(guard.release()) => released,
                // No server has confirmed the session for so long that it may have expired. The
                // partition then counts as lost.
                _ = client.sleep_until_lapse() => Ok(()),
            },
            LockStatus::Lost(_) => {
                // The servers may be unreachable, so leave the delete to the background.
                drop(guard);
                Ok(())
            }
        };
        let released = released.map_err(client.at("Partition::release", &path));
        // Dropping the signal lets the partition's background task acquire the lock again.
        drop(release_signal);
        drop(client);
        released
    }
}

/// Why a member should release a partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum PartitionEnd {
    /// The partition is assigned to another member, which is waiting for it. This member remains
    /// the owner until it releases the partition.
    #[error("the partition is assigned to another member")]
    Reassigned,
    /// The member has left the group.
    #[error("the member has left, or the client has ended")]
    Left,
    /// The member has lost the partition.
    #[error("the partition is lost: {0}")]
    Lost(Loss),
}

/// Watches the member list and computes this member's share, until the member leaves or the client
/// ends. `_publisher` is dropped with the task, which marks the status as ended.
async fn update_share(client: Background, updater: ShareUpdater, _publisher: Publisher<Published>) {
    let Ok(cache) = ChildrenCache::new(&client, &updater.group_path) else { return };
    first! {
        _ = updater.status.ended() => {},
        () = wait_for_close(&client) => {},
        () = updater.run(&client, &cache) => {},
    }
}

struct ShareUpdater {
    group_path: String,
    id: String,
    /// A hash of the partitions' names, which each member stores in its node. Members with another
    /// fingerprint (`dissenters`) have other partitions, and get none of these.
    fingerprint: String,
    partitions: Arc<[Arc<str>]>,
    /// How long the member list must be unchanged before the share is recomputed.
    settle: Duration,
    /// Reports the state of this member's own node.
    membership: KeptObserver,
    status: SharedStatus,
}

impl ShareUpdater {
    async fn run(&self, client: &Client, cache: &ChildrenCache) {
        loop {
            let view = match self.wait_until_settled(client, cache).await {
                Ok(view) => view,
                Err(error) if matches!(error.kind(), ErrorKind::Ended { .. }) => return,
                // The server refuses to list the members. The snapshot contains that error, which
                // is published below.
                Err(_) => cache.latest(),
            };
            self.status.publish_list_refusal(view.tree().root_error());
            let membership = self.membership.state();
            self.status.set(|state| self.compute_share(&view, &membership, state));
            // Wait for a change of the member list or of this member's node.
            first! {
                changed = cache.changed(&view) => if changed.is_err() {
                    return;
                },
                _ = self.membership.changed(&membership) => {},
            }
        }
    }

    /// Waits until the member list has settled, and extends the share whenever that is overdue.
    async fn wait_until_settled(&self, client: &Client, cache: &ChildrenCache) -> Result<ChildrenView, Error> {
        let mut settled = pin!(cache.settled(self.settle));
        let mut extended_by = None;
        loop {
            let view = first! {
                view = &mut settled => return view,
                view = self.wait_until_overdue(client, cache, extended_by.as_ref()) => view?,
            };
            self.extend_share(&view);
            extended_by = Some(view);
        }
    }

    /// Adds the partitions that `view` assigns to this member, and keeps the others. Until the list
    /// settles, members divide by different lists, so no other member might take those.
    fn extend_share(&self, view: &ChildrenView) {
        let membership = self.membership.state();
        self.status.set(|state| {
            let kept = state.due.clone();
            self.compute_share(view, &membership, state);
            if matches!(membership, KeptState::Present(_)) {
                let both: BTreeSet<Arc<str>> = kept.iter().chain(state.due.iter()).cloned().collect();
                state.due = both.into_iter().collect();
            }
        });
    }

    /// Waits until the member list has been up to date for [`MAX_SETTLE_TIMES`] settle times, and
    /// returns it. It must also differ from `known`, or a settle time of zero would make the caller
    /// spin while the cache waits for a reply.
    async fn wait_until_overdue(
        &self,
        client: &Client,
        cache: &ChildrenCache,
        known: Option<&ChildrenView>,
    ) -> Result<ChildrenView, Error> {
        loop {
            let mut view = cache.complete_view().await?;
            let until_stale = async {
                while !view.is_stale() {
                    view = cache.changed(&view).await?;
                }
                Ok::<_, Error>(())
            };
            let overdue = async {
                client.sleep(self.settle.saturating_mul(MAX_SETTLE_TIMES)).await?;
                if let Some(known) = known {
                    cache.changed(known).await?;
                }
                Ok(cache.latest())
            };
            first! {
                // A disconnect restarts the limit. Otherwise the first member to come back after
                // an outage would take all partitions.
                stale = until_stale => stale?,
                view = overdue => return view,
            }
        }
    }

    /// Computes the share, `state.due`, from the members in `view`. The share is empty if this
    /// member cannot create its node, for example because another member has the same id. Also
    /// sets `state.refusal`, to the server's error for that node or for `view`.
    fn compute_share(&self, view: &ChildrenView, membership: &KeptState, state: &mut ShareState) {
        // A member that has become unreadable keeps its share.
        let (same, others): (Vec<_>, Vec<_>) =
            view.tree().last_known_nodes().partition(|(_, node)| node.data == self.fingerprint);
        let ids = |nodes: Vec<(&str, _)>| {
            nodes.into_iter().map(|(path, _)| Arc::from(path::name(path))).collect::<Arc<[Arc<str>]>>()
        };
        state.members = ids(same);
        state.dissenters = ids(others);
        let index = state.members.iter().position(|id| **id == *self.id);
        match (membership, index) {
            (KeptState::Present(_), Some(index)) => state.due = self.share_of(&state.members, index),
            // The member's node is being created, or is not listed yet. Keep the old share until
            // the join succeeds or fails.
            (KeptState::Present(_) | KeptState::Pending, _) => {}
            (KeptState::Blocked { .. } | KeptState::Failed(_) | KeptState::Ended, _) => state.due = Arc::new([]),
        }
        state.refusal = match membership {
            KeptState::Failed(error) => Some(error.clone()),
            _ => view.tree().root_error().cloned().or_else(|| view.iter().find_map(|(_, node)| node.err())),
        };
    }

    fn share_of(&self, members: &[Arc<str>], index: usize) -> Arc<[Arc<str>]> {
        let owners = divide(&self.partitions, members);
        let own = self.partitions.iter().zip(owners).filter(|(_, owner)| *owner == index);
        own.map(|(name, _)| name.clone()).collect()
    }
}

/// Acquires the partition's lock whenever the member should have the partition, and then waits
/// until it is released.
async fn acquire_partition(client: Background, lock: Lock, partition: Arc<str>, status: SharedStatus) {
    first! {
        () = wait_for_close(&client) => {},
        () = acquire_repeatedly(&client, &lock, &partition, &status) => {},
    }
}

async fn acquire_repeatedly(client: &Client, lock: &Lock, partition: &Arc<str>, status: &SharedStatus) {
    let mut backoff = Backoff::SHORT;
    let mut was_refused = false;
    while status.until_assigned(partition).await.is_ok() {
        let acquired = first! {
            _ = status.until_unassigned(partition) => continue,
            acquired = lock.acquire() => acquired,
        };
        let guard = match acquired {
            Ok(guard) => guard,
            Err(error) if matches!(error.kind(), ErrorKind::Ended { .. }) => return,
            Err(error) => {
                // Retries stay silent.
                if !was_refused && !error.is_transient() {
                    was_refused = true;
                    warn_of_refused_partition(client, lock.path(), &error);
                }
                status.publish_lock_refusal(error);
                if backoff.wait(client).await.is_err() {
                    return;
                }
                continue;
            }
        };
        backoff.reset();
        was_refused = false;
        // Hand the partition and its lock to the caller. Releasing the partition drops
        // `release_signal`, which completes `released.ended()`.
        let (release_signal, released) = standalone_channel(());
        status.offer(partition.clone(), PartitionLock { guard, release_signal });
        // A lost lock does not end this wait: the caller may still be working on the partition.
        first! {
            _ = released.ended() => {},
            _ = status.until_unassigned(partition) => {
                // This releases the partition if the caller has not taken it yet.
                status.withdraw(partition);
                released.ended().await;
            },
        }
    }
}

/// The state of one member, shared by its handles and its background tasks. Cheap to clone.
///
/// For example, `p0` is assigned to this member. The task that watches the member list adds it to
/// `ShareState::due`. That wakes the task of `p0`, which acquires the lock and offers the
/// partition: it queues the guard here, until the program takes it with `Share::next`.
#[derive(Clone, Debug)]
struct SharedStatus {
    published: Observable<Published>,
    /// Partitions that were acquired, and that [`Share::next`] has not returned yet, oldest first.
    /// A partition that is released and acquired again goes to the back.
    offered: Arc<Mutex<OfferedPartitions>>,
}

impl SharedStatus {
    /// Dropping the returned publisher calls `Published::end`, which unassigns all partitions.
    fn new(client: &Client) -> (Publisher<Published>, Self) {
        let (publisher, published) = status_channel(client, Published::new());
        (publisher, Self { published: Observable::clone(&published), offered: Arc::default() })
    }

    fn offered(&self) -> MutexGuard<'_, OfferedPartitions> {
        self.offered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> ShareState {
        self.published.get().state
    }

    /// Changes the state, and wakes waiters if it differs.
    fn set(&self, change: impl FnOnce(&mut ShareState)) {
        self.published.update(|published| {
            let before = published.state.clone();
            change(&mut published.state);
            published.state != before
        });
    }

    /// Waits until the state differs from `known`. Fails if the member has ended without such a
    /// change.
    async fn changed(&self, known: &ShareState) -> Result<ShareState, EndReason> {
        let outcome = |published: &Published| {
            if published.state != *known {
                return Some(Ok(published.state.clone()));
            }
            published.end.map(Err)
        };
        self.published.wait_for(outcome).await
    }

    /// Waits until the partition is assigned to the member. Fails if the member has ended.
    async fn until_assigned(&self, partition: &str) -> Result<(), EndReason> {
        let outcome = |published: &Published| match published.end {
            None => published.is_assigned(partition).then_some(Ok(())),
            Some(end) => Some(Err(end)),
        };
        self.published.wait_for(outcome).await
    }

    /// Waits until the member should no longer have the partition. Returns `None` if it was
    /// reassigned, and otherwise why the member has ended.
    async fn until_unassigned(&self, partition: &str) -> Option<EndReason> {
        let outcome = |published: &Published| {
            let is_assigned = published.end.is_none() && published.is_assigned(partition);
            (!is_assigned).then_some(published.end)
        };
        self.published.wait_for(outcome).await
    }

    async fn ended(&self) -> EndReason {
        self.published.wait_for(|published| published.end).await
    }

    /// Makes an acquired partition available to [`take`](Self::take).
    fn offer(&self, partition: Arc<str>, acquired: PartitionLock) {
        self.offered().push_back((partition, acquired));
        self.published.update(|published| {
            published.offer_count += 1;
            // The server has granted a lock, so its last error is out of date.
            published.state.refusal = None;
            true
        });
    }

    /// Releases a partition that was offered and not yet taken.
    fn withdraw(&self, partition: &str) {
        let withdrawn = {
            let mut offered = self.offered();
            offered.iter().position(|(name, _)| **name == *partition).and_then(|index| offered.remove(index))
        };
        // Dropping releases the lock and wakes the partition's task, so do it outside the mutex.
        drop(withdrawn);
    }

    /// Waits for an acquired partition.
    async fn take(&self) -> Result<(Arc<str>, PartitionLock), EndReason> {
        loop {
            // Read this before the queue, so that an offer in between ends the wait below.
            let snapshot = self.published.get();
            let next = self.offered().pop_front();
            if let Some((name, acquired)) = next {
                let is_lost = matches!(acquired.guard.status(), LockStatus::Lost(_));
                if !is_lost && snapshot.is_assigned(&name) {
                    return Ok((name, acquired));
                }
                // Release the lock. If the partition is still assigned, its task locks it again.
                drop(acquired);
                continue;
            }
            if let Some(end) = snapshot.end {
                return Err(end);
            }
            let is_new =
                |published: &Published| published.offer_count != snapshot.offer_count || published.end.is_some();
            self.published.wait_for(|published| is_new(published).then_some(())).await;
        }
    }

    /// Waits for the next lasting refusal of a partition's lock. An earlier one may have been fixed.
    async fn refused_lock(&self) -> Error {
        let known = self.published.with(|published| published.lock_refusals);
        let is_new = |published: &Published| published.lock_refusals != known;
        self.published.wait_for(|published| is_new(published).then(|| published.last_lock_refusal.clone())?).await
    }

    /// Waits until the server refuses to list the members.
    async fn refused_list(&self) -> Error {
        self.published.wait_for(|published| published.list_refusal.clone()).await
    }

    fn publish_lock_refusal(&self, error: Error) {
        self.published.update(|published| {
            if !error.is_transient() {
                published.lock_refusals += 1;
                published.last_lock_refusal = Some(error.clone());
            }
            published.state.refusal = Some(error);
            true
        });
    }

    fn publish_list_refusal(&self, error: Option<&Error>) {
        let error = error.filter(|error| needs_intervention(error)).cloned();
        self.published.update(|published| std::mem::replace(&mut published.list_refusal, error.clone()) != error);
    }

    /// Tells the member's tasks to end, and releases the partitions that were not yet taken.
    ///
    /// `due` is cleared later, when the task that watches the member list ends and drops the
    /// publisher.
    fn leave(&self) {
        self.published.update(|published| {
            let is_first = published.end.is_none();
            if is_first {
                published.end = Some(EndReason::Left);
            }
            is_first
        });
        // Drop the guards outside the mutex, as in `withdraw`.
        let offered = std::mem::take(&mut *self.offered());
        drop(offered);
    }
}

#[derive(Clone, Debug)]
struct Published {
    state: ShareState,
    /// `take` waits for this count to change.
    offer_count: u64,
    /// Counts the errors that `last_lock_refusal` has had.
    lock_refusals: u64,
    last_lock_refusal: Option<Error>,
    list_refusal: Option<Error>,
    end: Option<EndReason>,
}

impl Published {
    fn new() -> Self {
        let empty: Arc<[Arc<str>]> = Arc::new([]);
        let state = ShareState { due: empty.clone(), members: empty.clone(), dissenters: empty, refusal: None };
        Self { state, offer_count: 0, lock_refusals: 0, last_lock_refusal: None, list_refusal: None, end: None }
    }

    fn is_assigned(&self, partition: &str) -> bool {
        self.state.due.binary_search_by(|name| (**name).cmp(partition)).is_ok()
    }
}

impl Status for Published {
    /// Runs when the publisher is dropped or the client ends.
    fn end(&mut self) {
        self.end.get_or_insert(EndReason::ClientEnded);
        self.state.due = Arc::new([]);
    }
}

/// Why a member has stopped acquiring partitions for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndReason {
    Left,
    ClientEnded,
}

type OfferedPartitions = VecDeque<(Arc<str>, PartitionLock)>;

#[derive(Debug)]
struct PartitionLock {
    // Fields drop in order, so the lock's release begins before `release_signal` wakes the task.
    guard: LockGuard,
    /// Tells the partition's task, when dropped, that the caller no longer has the partition.
    release_signal: Publisher<()>,
}
