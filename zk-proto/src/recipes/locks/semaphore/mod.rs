//! A fair distributed counting semaphore.
//!
//! As in Curator, each permit is a lease, held as an ephemeral node. A caller first acquires an
//! internal lock, so that only one at a time tries to get leases. That lock has the same queue as a
//! [`Lock`](super::Lock). The caller then creates one node per lease, and counts all lease nodes
//! ([`acquire`]). One task does that for all waiting [`calls`] of a client. [`maximum`] reads how
//! many leases are allowed. A [`Lease`] wraps a [`LockGuard`] for its node.

mod acquire;
mod calls;
mod maximum;

use core::{
    fmt,
    ops::{Deref, DerefMut},
    slice,
    time::Duration,
};
use std::{sync::Arc, vec};

use super::{
    AcquireCall,
    contention::{Contender, ContenderQueue, HolderLimit, WaitReason, WhenBusy, always_blocking},
    lock::{Hold, LockGuard, LockLayout, LockStatus, Loss, blocked_by_lost_guard, is_blocked_by_lost_guard},
};
use crate::{
    Instant, SessionId, Zxid,
    client::{Call, Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        data::fence::{FenceCheck, Sealed},
        nodes::{cleanup::child, guid::Guid, parents::ensure_ancestors_of, sequence_number::Number},
        requests::session::wait_if_retryable_in_session,
        tasks::futures::{BoxFuture, first},
    },
    record::Acl,
    request::{Multi, Op, OpResult},
};
pub use maximum::Maximum;

/// A distributed counting semaphore: it limits how many clients do something at the same time.
/// Works beside Curator's `InterProcessSemaphoreV2` by default, its `InterProcessSemaphoreMutex`
/// with a maximum of one, and kazoo's `Semaphore` only with [`SemaphoreLayout::Kazoo`].
///
/// A permit is called a [`Lease`], as in Curator. Each lease is an ephemeral node. Callers that
/// wait for leases queue at an internal lock.
///
/// ```
/// # use zk_proto::{Error, recipes::Semaphore};
/// # use zk_proto::client::Client;
/// # async fn example(client: Client) -> Result<(), Error> {
/// // At most five downloads at a time, across all processes.
/// let downloads = Semaphore::new(&client, "/downloads", 5)?;
/// let lease = downloads.acquire().await?;
/// // ...
/// lease.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// The number of leases that live sessions hold never exceeds the [maximum](Maximum). If the
/// maximum changes, the bound is the value that it had when the newest of these leases was granted.
/// That requires all clients to use the same layout and maximum, and no restore from a backup.
///
/// Clients take turns, and the calls of one client get leases in order of arrival. A call that asks
/// for several leases gets them all at once. Later calls wait behind it, even if enough leases are free
/// for them.
///
/// No service can stop a holder that is paused until its session has expired, and then continues to
/// work. So make a holder's writes to ZooKeeper through [`Lease::transaction`].
///
/// # Failures and cancellation
///
/// * **A waiter crashes.** It keeps its place until its session expires. Once it is first in the
///   queue, no caller gets a lease until then, even if all leases are free.
/// * **The connection is lost.** A waiter keeps its place in the queue. A lease is
///   [in doubt](super::LockStatus::InDoubt). It is held again if the client reconnects in time;
///   otherwise it is lost. A lost lease's node is not deleted at once: see
///   [`Loss::Presumed`].
/// * **The session expires.** A waiter rejoins the queue at the end, in the next session, unless
///   [`stay_in_session`](Self::stay_in_session) is set. All leases of the session are lost with
///   [`Loss::SessionOver`].
/// * **The future or a lease is dropped.** The client deletes all nodes of that call, or the node
///   of that lease, in the background.
/// * **The program [blocks](crate::recipes#blocking) the driver.** The session can expire. Another
///   client then gets the lease while the blocking work is still running.
/// * **Another client deletes a node.** A waiter rejoins the queue at the end, but may notice the
///   deletion only when the contender ahead of it leaves. A holder loses that one lease with
///   [`Loss::Removed`].
/// * **The server [refuses](crate::recipes#when-the-server-refuses) a request.** The call fails.
///   The client deletes its nodes as soon as the server allows that.
/// * **A [sequence counter](LockGuard::remaining_sequence) is exhausted.** Waiters are then ordered
///   by the creation of their nodes. Leases have no order, so holders are not affected. On
///   ClickHouse Keeper, acquires fail with [`ErrorKind::SequenceTooHigh`] if their internal lock's
///   counter is exhausted.
///
/// # Cost
///
/// With the default layout, an uncontended acquire takes three round trips: to acquire the internal
/// lock, to create the lease, and to release the lock. If the semaphore's path does not exist, it
/// takes about eleven, and the release deletes the path again, as for a [`Lock`](super::Lock#cost),
/// unless other calls have come meanwhile. Releasing a lease wakes one waiter.
///
/// A client has one contender for the internal lock, [as for a `Lock`](super::Lock#many-tasks). In
/// each turn, which takes about four round trips, it gets the leases of all its calls that fit. So a
/// request handler can simply call [`acquire_within`](Self::acquire_within). While leases are
/// free, it waits for one turn of each client. Once they are scarce, the clients get equal numbers of
/// turns, however many calls each has.
///
/// # Compatibility
///
/// All clients must use the same [layout](SemaphoreLayout) and the same maximum. Create no other
/// nodes next to the lease nodes: every child of their parent counts as a lease.
#[doc(alias = "InterProcessSemaphoreV2", alias = "InterProcessSemaphoreMutex")]
#[derive(Clone)]
pub struct Semaphore {
    lock_queue: ContenderQueue,
    path: Arc<str>,
    /// The path of the lease nodes' parent.
    leases_path: Arc<str>,
    layout: SemaphoreLayout,
    max: Maximum,
    data: Arc<[u8]>,
}

impl Semaphore {
    /// Creates a semaphore at `path` that grants up to `max` leases, without sending a request.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`] if `path`, or the path in a [`Maximum::Node`], is not valid.
    pub fn new(client: &Client, path: &str, max: impl Into<Maximum>) -> Result<Self, Error> {
        path::validate(path)?;
        let max = max.into();
        if let Maximum::Node(max_path) = &max {
            path::validate(max_path)?;
        }
        let layout = SemaphoreLayout::default();
        let mut lock_queue = ContenderQueue::new(client, &layout.lock_path(path), layout.lock_layout().naming())?;
        // Without a quorum, the holder of the internal lock cannot create a lease anyway.
        lock_queue.needs_proof = false;
        let leases_path = layout.leases_path(path).into();
        // Call the setter, because it also decides whether `path` is a container.
        Ok(Self { lock_queue, path: path.into(), leases_path, layout, max, data: Arc::new([]) }.layout(layout))
    }

    /// Sets the paths and names of the semaphore's nodes. Default: [`SemaphoreLayout::Curator`].
    pub fn layout(mut self, layout: SemaphoreLayout) -> Self {
        self.lock_queue.path = layout.lock_path(&self.path).into();
        self.lock_queue.set_naming(layout.lock_layout().naming());
        self.leases_path = layout.leases_path(&self.path).into();
        // Normally `path` is created as a container, which the server deletes once it is empty.
        // That would lose a maximum stored in `path`, so such a node must not be a container.
        let stores_maximum = layout == SemaphoreLayout::Kazoo || self.max == Maximum::Node(self.path.clone());
        self.lock_queue.has_outer_container = !stores_maximum;
        self.lock_queue.may_delete_path = layout != SemaphoreLayout::Kazoo;
        self.layout = layout;
        self
    }

    /// Sets the data of the lease nodes, such as a host name for operators to read. Default: empty.
    pub fn data(mut self, data: impl AsRef<[u8]>) -> Self {
        self.data = data.as_ref().into();
        self
    }

    /// Sets the ACL of the nodes that this semaphore creates, including the node at its path.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.lock_queue.acl = Some(acl.into());
        self
    }

    /// Makes a waiting call fail with [`ErrorKind::SessionChanged`] if the session expires. By
    /// default, the call rejoins the queue at the end, in the next session.
    /// [`Lock::stay_in_session`](super::Lock::stay_in_session) says which session the call stays
    /// in.
    pub fn stay_in_session(mut self) -> Self {
        self.lock_queue.stays_in_session = true;
        self
    }

    /// Lets a waiter take over the internal lock one round trip sooner. See
    /// [`Lock::fast_handover`](super::Lock::fast_handover) for the risk.
    pub fn fast_handover(mut self) -> Self {
        self.lock_queue.has_fast_handover = true;
        self
    }

    /// Returns the semaphore's path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Waits until a lease is acquired, and returns it.
    ///
    /// # Errors
    ///
    /// * The client has ended, or the server returns an error.
    /// * [`ErrorKind::OtherMaximum`] if other clients have stored a different maximum.
    /// * [`ErrorKind::NotAValue`] if the data of a [`Maximum::Node`] is not a count.
    /// * [`ErrorKind::TooManyLeases`] if the maximum is fixed at zero.
    ///
    #[doc = burst_docs!(shares_contender)]
    pub async fn acquire(&self) -> Result<Lease, Error> {
        match self.acquire_many(1).await.map_err(self.lock_queue.client.at("Semaphore::acquire", &self.path))?.pop() {
            Some(lease) => Ok(lease),
            None => unreachable!("`acquire_many(1)` returns one lease"),
        }
    }

    /// Waits until `count` leases are acquired, all at once, and returns them.
    ///
    /// If `count` exceeds the current value of a [`Maximum::Node`], the call waits for that value
    /// to be raised. Meanwhile it lets later callers go first. If the value is zero, none of them
    /// could succeed, so it keeps its place.
    ///
    /// # Errors
    ///
    /// The same as for [`acquire`](Self::acquire), and [`ErrorKind::TooManyLeases`] if `count`
    /// exceeds a [fixed](Maximum::Fixed) maximum.
    ///
    #[doc = burst_docs!(shares_contender)]
    pub async fn acquire_many(&self, count: u32) -> Result<Leases, Error> {
        match self
            .acquire_leases(count, WhenBusy::Wait)
            .await
            .map_err(self.lock_queue.client.at("Semaphore::acquire_many", &self.path))?
        {
            Some(leases) => Ok(leases),
            None => unreachable!("`WhenBusy::Wait` never yields `None`"),
        }
    }

    /// Acquires a lease if one is free, and no other call is waiting for a lease or acquiring one
    /// at this moment. Otherwise fails with [`ErrorKind::NotAcquired`].
    ///
    /// As an exception, with Curator's layout and a fixed maximum, concurrent calls of this method
    /// do not make each other fail while leases are free.
    ///
    /// Like [`Lock::acquire_now`](super::Lock::acquire_now), the call waits for a connection. If
    /// the client is still deleting the node of a dropped lease, the call also waits briefly for
    /// that deletion.
    ///
    /// # Errors
    ///
    /// The same as for [`acquire`](Self::acquire).
    ///
    #[doc = burst_docs!(holds_node)]
    #[doc(alias = "try_acquire")]
    pub fn acquire_now(&self) -> AcquireCall<'_, Lease> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.lock_queue.client, &self.leases_path),
            None,
            self.lock_queue.client.at("Semaphore::acquire_now", &self.path),
            async { Ok(self.acquire_many_now(1).or_none().await?.and_then(|mut leases| leases.pop())) },
        )
    }

    /// Like [`acquire_now`](Self::acquire_now), but acquires `count` leases, or none. Concurrent
    /// calls can make each other fail, even while enough leases are free. The call still waits for
    /// a connection.
    ///
    /// # Errors
    ///
    /// The same as for [`acquire_many`](Self::acquire_many).
    ///
    #[doc = burst_docs!(holds_node)]
    #[doc(alias = "try_acquire_many")]
    pub fn acquire_many_now(&self, count: u32) -> AcquireCall<'_, Leases> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.lock_queue.client, &self.leases_path),
            None,
            self.lock_queue.client.at("Semaphore::acquire_many_now", &self.path),
            self.lock_queue.client.with_request_timeout(self.acquire_leases(count, WhenBusy::Return)),
        )
    }

    /// Like [`acquire`](Self::acquire), but fails with [`ErrorKind::NotAcquired`] if no lease is
    /// acquired within `limit`.
    ///
    /// The limit includes the time for the call's own requests (at least three round trips) and the
    /// server's fsync. With a limit shorter than that, the call never succeeds. To avoid waiting,
    /// use [`acquire_now`](Self::acquire_now).
    ///
    /// # Errors
    ///
    /// The same as for [`acquire`](Self::acquire). After `limit`, the error is
    /// [`ErrorKind::TimedOut`] instead of `NotAcquired` [if no server has shown a
    /// contender](super::Lock::acquire_within).
    ///
    #[doc = burst_docs!(shares_contender)]
    #[doc(alias = "acquire_timeout")]
    pub fn acquire_within(&self, limit: Duration) -> AcquireCall<'_, Lease> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.lock_queue.client, &self.leases_path),
            Some(limit),
            self.lock_queue.client.at("Semaphore::acquire_within", &self.path),
            async move {
                let wait_reason = WaitReason::new();
                wait_reason
                    .timeout_or_none(&self.lock_queue.client, limit, self.recording(&wait_reason).acquire())
                    .await
            },
        )
    }

    /// Like [`acquire_many`](Self::acquire_many), but fails with [`ErrorKind::NotAcquired`] if the
    /// leases are not acquired within `limit`. The caller then holds none of them.
    ///
    /// As with [`acquire_within`](Self::acquire_within), the call never succeeds if the limit is
    /// too short for its own requests. To avoid waiting, use
    /// [`acquire_many_now`](Self::acquire_many_now).
    ///
    /// # Errors
    ///
    /// The same as for [`acquire_many`](Self::acquire_many). After `limit`, the error is
    /// [`ErrorKind::TimedOut`] instead of `NotAcquired` [if no server has shown a
    /// contender](super::Lock::acquire_within).
    ///
    #[doc = burst_docs!(shares_contender)]
    #[doc(alias = "acquire_many_timeout")]
    pub fn acquire_many_within(&self, count: u32, limit: Duration) -> AcquireCall<'_, Leases> {
        AcquireCall::contending(
            || is_blocked_by_lost_guard(&self.lock_queue.client, &self.leases_path),
            Some(limit),
            self.lock_queue.client.at("Semaphore::acquire_many_within", &self.path),
            async move {
                let wait_reason = WaitReason::new();
                let semaphore = self.recording(&wait_reason);
                wait_reason.timeout_or_none(&self.lock_queue.client, limit, semaphore.acquire_many(count)).await
            },
        )
    }

    fn recording(&self, wait_reason: &WaitReason) -> Self {
        Self { lock_queue: self.lock_queue.recording(wait_reason), ..self.clone() }
    }

    /// Returns the names of the lease nodes, in no particular order. With Curator's layout, they
    /// include the nodes that the first waiter has created in advance.
    ///
    /// # Errors
    ///
    /// Returns the server's errors. A missing semaphore path is not an error: the list is then
    /// empty.
    #[doc(alias = "lease_holders")]
    pub async fn leases(&self) -> Result<Vec<String>, Error> {
        let client = &self.lock_queue.client;
        match client.with_request_timeout(client.get_children(&self.leases_path).retry_throttled()).await {
            Ok((names, _)) => Ok(names.iter().map(String::from).collect()),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(Vec::new()),
            Err(error) => Err(client.at("Semaphore::leases", &self.path)(error)),
        }
    }

    /// Acquires `count` leases, and wraps each node in a guard. Returns `None` if the semaphore is
    /// busy and the caller does not wait.
    fn acquire_leases(&self, count: u32, when_busy: WhenBusy) -> BoxFuture<'_, Result<Option<Leases>, Error>> {
        Box::pin(async move {
            match self.max {
                Maximum::Fixed(max) if count > max => {
                    return Err(ErrorKind::TooManyLeases { wanted: count, max }.into());
                }
                Maximum::Fixed(_) | Maximum::Node(_) => {}
            }
            let _wait = (when_busy == WhenBusy::Wait).then(|| self.lock_queue.client.time_lock_wait());
            let grant = first! {
                grant = self.acquire_nodes(count as usize, when_busy) => grant?,
                error = blocked_by_lost_guard(&self.lock_queue.client, &self.leases_path) => return Err(error),
            };
            Ok(grant.map(|grant| Leases(self.guard_nodes(grant))))
        })
    }

    fn guard_nodes(&self, grant: acquire::Grant) -> Vec<Lease> {
        // A restored backup can bring back older leases, and so exceed the maximum. With Curator's
        // layout, a guard thus checks after a reconnect that its node is among the first `max`.
        let holder_limit = self.layout.holder_limit(grant.max);
        grant.leases.into_iter().map(|node| Lease(LockGuard::for_node(node, holder_limit))).collect()
    }

    /// Checks that the maximum stored in the semaphore's node equals this client's, and creates
    /// that node if it is missing. Applies only to kazoo's layout with a fixed maximum.
    async fn check_stored_maximum(&self) -> Result<(), Error> {
        let (SemaphoreLayout::Kazoo, Maximum::Fixed(max)) = (self.layout, &self.max) else { return Ok(()) };
        let client = &self.lock_queue.client;
        loop {
            match client.get_data(&self.path).await {
                Ok((data, _)) => match parse_stored_maximum(&data) {
                    Some(stored) if stored != i64::from(*max) => {
                        return Err(ErrorKind::OtherMaximum { stored, max: *max }.into());
                    }
                    // Data that is not a number states no maximum.
                    Some(_) | None => return Ok(()),
                },
                Err(error) if error.is_server_code(ErrorCode::NoNode) => {}
                Err(error) => {
                    wait_if_retryable_in_session(client, error).await?;
                    continue;
                }
            }
            ensure_ancestors_of(client, &self.path, self.lock_queue.acl.as_deref()).await?;
            let data = max.to_string();
            match client.create(&self.path, data.as_bytes()).optional_acl(self.lock_queue.acl.as_deref()).await {
                Ok(_) => return Ok(()),
                // Another client was faster, or a parent was deleted again. Start over.
                Err(error) if matches!(error.code(), Some(ErrorCode::NodeExists | ErrorCode::NoNode)) => {}
                // If the reply was lost, the next read shows whether the node exists.
                Err(error) => wait_if_retryable_in_session(client, error).await?,
            }
        }
    }
}

impl fmt::Debug for Semaphore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Semaphore").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The guard of one lease (permit) of a [`Semaphore`]. It holds the lease until
/// it is [released](Self::release), dropped or [lost](Self::lost).
///
/// Dropping it releases the lease in the background. A `Lease` keeps the session open.
#[derive(Debug)]
#[must_use = "dropping it gives the lease back"]
pub struct Lease(LockGuard);

impl Sealed for Lease {
    fn fence_checks(&self) -> Vec<FenceCheck> {
        self.0.fence_checks()
    }
}

impl Lease {
    /// Returns the lease's unique id: the zxid of the transaction that created its node.
    ///
    /// Later leases have higher ids, but do not use the id as a
    /// [fencing token](LockGuard::fencing_token). Leases end in any order, so a lease with a lower
    /// id may still be valid.
    pub fn lease_id(&self) -> Zxid {
        self.0.created()
    }

    /// Returns the path of the lease's node.
    pub fn path(&self) -> &str {
        self.0.path()
    }

    /// Returns the session that holds the lease. Use [`Call::in_session`] to bind calls that rely
    /// on the lease to this session.
    pub fn session(&self) -> SessionId {
        self.0.session()
    }

    /// Returns the client's estimate of the time before which the lease's session cannot expire, or
    /// `None` if the lease is lost. Fence writes regardless: see [`LockGuard::valid_until`].
    pub fn valid_until(&self) -> Option<Instant> {
        self.0.valid_until()
    }

    /// Returns an operation that makes a [multi](crate::client::Client::multi) fail if the lease's
    /// node no longer exists.
    pub fn check(&self) -> Op<'_> {
        self.0.check()
    }

    /// Starts a transaction that the server applies only if the lease's node still exists, like
    /// [`LockGuard::transaction`].
    pub fn transaction(&self) -> Call<'_, Multi<'_>, Vec<OpResult>> {
        self.0.transaction()
    }

    /// Returns the current status, like [`LockGuard::status`].
    pub fn status(&self) -> LockStatus {
        self.0.status()
    }

    /// Waits until the status differs from `known`, and returns the new status. The future may be
    /// dropped at any moment.
    pub async fn changed(&self, known: LockStatus) -> LockStatus {
        self.0.changed(known).await
    }

    /// Waits until the lease is lost, and returns the reason. As with [`LockGuard::lost`],
    /// the client may delete the lease's node once this method has returned: see
    /// [`Loss::Presumed`].
    pub async fn lost(&self) -> Loss {
        self.0.lost().await
    }

    /// Runs `work` until it completes or the lease is lost, like [`LockGuard::run`].
    ///
    /// # Errors
    ///
    /// Returns the loss if the lease is lost first. The work is dropped, and then the client may
    /// delete the node, as after [`lost`](Self::lost).
    pub fn run<F: IntoFuture>(&self, work: F) -> impl Future<Output = Result<F::Output, Loss>> {
        self.0.run(work)
    }

    /// Runs blocking `work` in a new thread, as [`LockGuard::run_blocking`] does.
    ///
    /// # Errors
    ///
    /// The loss, after which the closure may still be running; [`Loss::NoThread`].
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Hold) -> T + Send + 'static,
    ) -> Result<T, Loss> {
        self.0.run_blocking(work).await
    }

    /// Releases the lease, and waits until the server has deleted its node. The call waits
    /// through an outage only as long as [`LockGuard::release`] does.
    ///
    /// # Errors
    ///
    /// Returns the server's errors, such as [`NoAuth`](crate::code::ErrorCode::NoAuth). The client
    /// then retries in the background, until the lease is released or the session ends.
    pub async fn release(self) -> Result<(), Error> {
        self.0.release().await
    }
}

/// Leases that were acquired together. Dereferences to a `Vec` of them.
#[derive(Debug)]
#[must_use = "dropping it gives the leases back"]
pub struct Leases(Vec<Lease>);

impl Deref for Leases {
    type Target = Vec<Lease>;

    fn deref(&self) -> &Vec<Lease> {
        &self.0
    }
}

impl DerefMut for Leases {
    fn deref_mut(&mut self) -> &mut Vec<Lease> {
        &mut self.0
    }
}

impl IntoIterator for Leases {
    type Item = Lease;
    type IntoIter = vec::IntoIter<Lease>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a Leases {
    type Item = &'a Lease;
    type IntoIter = slice::Iter<'a, Lease>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// The paths and names of a [`Semaphore`]'s nodes. Clients with different layouts
/// do not see each other's leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SemaphoreLayout {
    /// The layout of Apache Curator's `InterProcessSemaphoreV2`. With a maximum of one, it is also
    /// that of `InterProcessSemaphoreMutex`.
    ///
    /// The internal lock is at `<path>/locks`, and the leases are
    /// `<path>/leases/_c_<uuid>-lease-<number>`.
    ///
    /// Clients do not check that they agree on the maximum. The first waiter creates its lease
    /// nodes in advance, and then waits until the total is within the maximum.
    #[default]
    Curator,
    /// The layout of kazoo's `Semaphore`.
    ///
    /// The internal lock is at `<path>-__lock__`, and the leases are `<path>/<32 hex digits>`. The
    /// node at `<path>` is persistent, and stores the maximum as decimal text.
    ///
    /// A client with a different maximum gets
    /// [`OtherMaximum`](ErrorKind::OtherMaximum). If the node's data is not a number,
    /// the client ignores it and leaves it unchanged.
    Kazoo,
}

impl SemaphoreLayout {
    /// Returns the rule that tells holders from waiters: a lease node is held if fewer than `max`
    /// lease nodes have a lower sequence number.
    ///
    /// A holder checks the rule after a reconnect, in case a restored backup has brought old nodes
    /// back. Only Curator's layout needs it, because its waiters create their nodes in advance.
    fn holder_limit(self, max: u32) -> Option<HolderLimit> {
        fn parse_contender(name: &str) -> Option<Contender<'_>> {
            Some(Contender { name, number: Number::parse(name.rsplit_once("lease-")?.1)? })
        }
        (self == Self::Curator).then_some(HolderLimit {
            parse: parse_contender,
            is_blocking: always_blocking,
            max_holders: max as usize,
        })
    }

    fn lock_path(self, path: &str) -> String {
        match self {
            Self::Curator => child(path, "locks"),
            Self::Kazoo => format!("{path}-__lock__"),
        }
    }

    fn lock_layout(self) -> LockLayout {
        match self {
            Self::Curator => LockLayout::Curator,
            Self::Kazoo => LockLayout::Kazoo,
        }
    }

    /// Returns the path of the lease nodes' parent.
    fn leases_path(self, path: &str) -> String {
        match self {
            Self::Curator => child(path, "leases"),
            Self::Kazoo => path.to_string(),
        }
    }

    /// If the node is sequential, the name is only a prefix.
    fn lease_name_and_mode(self, guid: Guid) -> (String, CreateMode) {
        match self {
            Self::Curator => (format!("_c_{}-lease-", guid.dashed()), CreateMode::EphemeralSequential),
            Self::Kazoo => (guid.to_hex(), CreateMode::Ephemeral),
        }
    }
}

/// Parses the maximum as kazoo stores it: as decimal text.
fn parse_stored_maximum(data: &[u8]) -> Option<i64> {
    std::str::from_utf8(data).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_maximum_is_a_decimal_number_and_anything_else_is_ignored() {
        for (data, maximum) in
            [("3", Some(3)), (" 12\n", Some(12)), ("-1", Some(-1)), ("", None), ("three", None), ("3.5", None)]
        {
            assert_eq!(parse_stored_maximum(data.as_bytes()), maximum, "{data:?}");
        }
        assert_eq!(parse_stored_maximum(&[0, 0, 0, 7]), None);
    }
}
