//! Acquires several locks together: one [`Lock`] per path.
//!
//! After a [presumed](Loss::Presumed) loss, the client keeps the nodes until they are abandoned, as
//! `lock/guard.rs` explains. [`MultiLockGuard::lost`] abandons them.

use core::{
    future::{pending, ready},
    time::Duration,
};

use futures_util::{Stream, StreamExt, future::abortable, stream::FuturesUnordered};

use super::{
    AcquireCall,
    contention::{WaitReason, WhenBusy},
    lock::{
        Hold, Lock, LockGuard, LockLayout, LockStatus, Loss, RunningWork, blocked_by_lost_guard,
        is_blocked_by_lost_guard, run_blocking,
    },
};
use crate::{
    Instant, SessionId,
    client::{Call, Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        data::fence::{FenceCheck, Sealed},
        requests::session::{ErrorClass, wait_for_session},
        tasks::futures::{BoxFuture, first, select_all},
    },
    record::Acl,
    request::{Multi, OpResult},
};

/// The maximum number of times that an acquire starts over in one session because another client
/// deleted the node of a lock that it already held. The next such deletion fails the call, so that
/// it cannot loop for ever.
const MAX_RESTARTS: usize = 16;

/// A set of [locks](Lock) that are acquired together: the caller gets all of them, or none. Works
/// beside Curator's `InterProcessMultiLock` by default, if that is given its paths in sorted order.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::MultiLock;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let accounts = MultiLock::new(&client, ["/locks/account-7", "/locks/account-3"])?;
/// let held = accounts.acquire().await?;
/// held.transaction().set_data("/moved", b"100 from 7 to 3", None).await?;
/// held.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// A `MultiLock` acquires its locks one at a time, sorted by path, regardless of the order in which
/// you list them. A path that is listed twice counts once. So two clients that need overlapping
/// sets of locks cannot deadlock, provided that each uses a `MultiLock` or the same order.
///
/// The caller gets the guard only when one session holds all locks at the same moment. If a lock is
/// lost while the client waits for a later one, the client releases all locks and starts over.
///
/// Each lock is an ordinary [`Lock`], with the same guarantees, cost and compatibility. Other
/// clients may contend for a single one of them.
///
/// # Failures and cancellation
///
/// * **The connection is lost.** A waiter keeps its place in the queue. Each held lock is
///   [in doubt](LockStatus::InDoubt). It is held again if the client reconnects in time; otherwise
///   it is lost. A lost guard's nodes are not deleted at once: see [`Loss::Presumed`].
/// * **The session expires.** A waiter starts over with the first lock, in the next session, unless
///   [`stay_in_session`](Self::stay_in_session) is set. A holder loses all locks with
///   [`Loss::SessionOver`].
/// * **The future or the [`MultiLockGuard`] is dropped, or the call times out.** The client deletes
///   all nodes in the background, in reverse order.
/// * **The program [blocks](crate::recipes#blocking) the driver.** The session can expire. Another
///   client then gets the locks while the blocking work is still running.
/// * **Another client deletes a node.** A waiter starts over with the first lock if it already held
///   the affected lock, and otherwise rejoins that lock's queue as for a [`Lock`]. A holder loses
///   the affected lock with [`Loss::Removed`], and keeps the others.
/// * **The server [refuses](crate::recipes#when-the-server-refuses) a request.** The call fails.
///   The client deletes its nodes as soon as the server allows that.
/// * **A path's [sequence counter](LockGuard::remaining_sequence) is exhausted.** Waiters are then
///   ordered by the creation of their nodes, and the holder is not affected.
#[doc(alias = "InterProcessMultiLock")]
#[derive(Clone, Debug)]
pub struct MultiLock {
    client: Client,
    /// Sorted by path, without duplicates.
    locks: Vec<Lock>,
    stays_in_session: bool,
}

impl MultiLock {
    /// Creates a lock for each of `paths`, without sending a request.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`] if one of the paths is not valid.
    pub fn new<P: AsRef<str>>(client: &Client, paths: impl IntoIterator<Item = P>) -> Result<Self, Error> {
        let locks = paths.into_iter().map(|path| Lock::new(client, path.as_ref()));
        let mut locks: Vec<Lock> = locks.collect::<Result<_, _>>()?;
        locks.sort_by(|one, other| one.path().cmp(other.path()));
        locks.dedup_by(|one, other| one.path() == other.path());
        Ok(Self { client: client.for_recipe(), locks, stays_in_session: false })
    }

    /// Sets how the contenders' nodes are named. Default: [`LockLayout::Curator`].
    pub fn layout(self, layout: LockLayout) -> Self {
        self.map_locks(|lock| lock.layout(layout))
    }

    /// Sets the data of the contender's nodes, such as a host name for operators to read. Default:
    /// empty.
    pub fn data(self, data: impl AsRef<[u8]>) -> Self {
        self.map_locks(|lock| lock.data(&data))
    }

    /// Sets the ACL of the nodes that these locks create, including the nodes at their paths.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(self, acl: &[Acl]) -> Self {
        self.map_locks(|lock| lock.acl(acl))
    }

    /// Makes a waiting call fail with [`ErrorKind::SessionChanged`] if the session expires. By
    /// default, the call starts over in the next session. [`Lock::stay_in_session`] says which
    /// session the call stays in.
    pub fn stay_in_session(mut self) -> Self {
        self.stays_in_session = true;
        self
    }

    /// Returns the paths, in the order in which the locks are acquired.
    pub fn paths(&self) -> impl ExactSizeIterator<Item = &str> {
        self.locks.iter().map(Lock::path)
    }

    /// Waits until all locks are acquired, and returns their guard.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, or the server returns an error. The caller then holds none of
    /// the locks.
    ///
    #[doc = burst_docs!(shares_contender)]
    pub async fn acquire(&self) -> Result<MultiLockGuard, Error> {
        match self.acquire_with_restarts(WhenBusy::Wait).await.map_err(self.at("MultiLock::acquire"))? {
            Some(all) => Ok(all),
            None => unreachable!("a waiting acquire never yields `None`"),
        }
    }

    /// Acquires all locks if no other contender holds or waits for any of them. Otherwise fails
    /// with [`ErrorKind::NotAcquired`], and the caller holds none of them. The call still waits for
    /// a connection.
    ///
    /// Concurrent calls affect each other as in [`Lock::acquire_now`].
    ///
    /// # Errors
    ///
    /// The same as for [`acquire`](Self::acquire).
    ///
    #[doc = burst_docs!(holds_node)]
    #[doc(alias = "try_acquire")]
    pub fn acquire_now(&self) -> AcquireCall<'_, MultiLockGuard> {
        AcquireCall::contending(
            || self.paths().any(|path| is_blocked_by_lost_guard(&self.client, path)),
            None,
            self.at("MultiLock::acquire_now"),
            self.client.with_request_timeout(self.acquire_with_restarts(WhenBusy::Return)),
        )
    }

    /// Like [`acquire`](Self::acquire), but fails with [`ErrorKind::NotAcquired`] if the locks are
    /// not all acquired within `limit`. The caller then holds none of them.
    ///
    /// The limit includes the time for [the requests of each lock](Lock#cost) and the server's
    /// fsync. With a limit shorter than that, the call never succeeds. To avoid waiting, use
    /// [`acquire_now`](Self::acquire_now).
    ///
    /// # Errors
    ///
    /// The same as for [`acquire`](Self::acquire). After `limit`, the error is
    /// [`ErrorKind::TimedOut`] instead of `NotAcquired` [if no server has shown a
    /// contender](Lock::acquire_within).
    ///
    #[doc = burst_docs!(shares_contender)]
    #[doc(alias = "acquire_timeout")]
    pub fn acquire_within(&self, limit: Duration) -> AcquireCall<'_, MultiLockGuard> {
        AcquireCall::contending(
            || self.paths().any(|path| is_blocked_by_lost_guard(&self.client, path)),
            Some(limit),
            self.at("MultiLock::acquire_within"),
            async move {
                let wait_reason = WaitReason::new();
                let locks = self.clone().map_locks(|lock| lock.recording(&wait_reason));
                wait_reason.timeout_or_none(&self.client, limit, locks.acquire()).await
            },
        )
    }

    /// Returns a function that names `operation` and the first lock in an error. A failed request
    /// names its own node too.
    fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.client.at(operation, self.paths().next().unwrap_or("/"))
    }

    fn map_locks(mut self, change: impl Fn(Lock) -> Lock) -> Self {
        self.locks = self.locks.into_iter().map(change).collect();
        self
    }

    /// Acquires all locks, and starts over whenever an attempt loses one. Returns `None` if a lock
    /// is busy and the caller does not wait.
    fn acquire_with_restarts(&self, when_busy: WhenBusy) -> BoxFuture<'_, Result<Option<MultiLockGuard>, Error>> {
        Box::pin(async move {
            let _wait = (when_busy == WhenBusy::Wait).then(|| self.client.time_lock_wait());
            let mut restarts_left = MAX_RESTARTS;
            // A disconnected client still has its session, which may end before the first attempt.
            let mut last_session = self.client.session();
            loop {
                let session = wait_for_session(&self.client).await?;
                if last_session != Some(session) {
                    if last_session.is_some() {
                        self.check_may_change_session()?;
                    }
                    last_session = Some(session);
                    restarts_left = MAX_RESTARTS;
                }
                let locks = self.clone();
                let attempt = async move { locks.acquire_in(session, when_busy).await };
                let Some(outcome) = self.client.unless_hung(attempt).await else { continue };
                match outcome {
                    Ok(Attempt::Acquired(all)) => return Ok(Some(all)),
                    Ok(Attempt::Busy) => return Ok(None),
                    Ok(Attempt::Lost(Loss::Removed)) => {
                        if restarts_left == 0 {
                            return Err(ErrorKind::Server(ErrorCode::NoNode).into());
                        }
                        restarts_left -= 1;
                    }
                    // The session was unconfirmed for too long, and may have expired. Start over.
                    Ok(Attempt::Lost(Loss::Presumed)) => {}
                    Ok(Attempt::Lost(Loss::SessionOver | Loss::NoThread)) => self.check_may_change_session()?,
                    Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {
                        self.check_may_change_session()?;
                    }
                    Err(error) => return Err(error),
                }
            }
        })
    }

    fn check_may_change_session(&self) -> Result<(), Error> {
        if self.stays_in_session { Err(ErrorKind::SessionChanged.into()) } else { Ok(()) }
    }

    /// Makes one attempt to acquire all locks in `session`, one at a time.
    async fn acquire_in(&self, session: SessionId, when_busy: WhenBusy) -> Result<Attempt, Error> {
        let mut all =
            MultiLockGuard { client: self.client.clone(), session, guards: Vec::with_capacity(self.locks.len()) };
        // A lost guard of a later path can block this one too, through a rival that waits there.
        let (mut blocked, acquired): (FuturesUnordered<_>, Vec<_>) =
            self.locks.iter().map(|lock| abortable(blocked_by_lost_guard(&self.client, lock.path()))).unzip();
        let mut losses = FuturesUnordered::new();
        for (lock, acquired) in self.locks.iter().zip(acquired) {
            // While waiting for this lock, also watch for the loss of those already held, if any.
            let guard_or_loss = first! {
                guard = lock.acquire_in(session, when_busy) => Ok(guard?),
                _ = next_or_pending(&mut losses) => Err(all.lost().await.1),
                error = next_or_pending((&mut blocked).filter_map(|error| ready(error.ok()))) => return Err(error),
            };
            acquired.abort();
            match guard_or_loss {
                Ok(Some(guard)) => {
                    let status = guard.status_reader();
                    losses.push(async move { status.wait_for_loss(&self.client).await });
                    all.guards.push((lock.path().to_string(), guard));
                }
                Ok(None) => {
                    all.release_without_timeout().await?;
                    return Ok(Attempt::Busy);
                }
                Err(loss) => {
                    all.release_without_timeout().await?;
                    return Ok(Attempt::Lost(loss));
                }
            }
        }
        // A lock may have been lost just as the last one was acquired.
        match all.current_loss() {
            Some(loss) => {
                all.release_without_timeout().await?;
                Ok(Attempt::Lost(loss))
            }
            None => Ok(Attempt::Acquired(all)),
        }
    }
}

enum Attempt {
    Acquired(MultiLockGuard),
    /// Another contender holds or waits for one of the locks, and the caller does not wait.
    Busy,
    /// A lock was lost before the attempt was complete. All locks have been released.
    Lost(Loss),
}

/// The guard of a [`MultiLock`]. It holds all locks until it is [released](Self::release) or
/// dropped. Each lock can also be [lost](Self::lost).
///
/// Dropping the guard releases the locks in the background. The guard keeps the session open.
#[derive(Debug)]
#[must_use = "dropping it releases the locks"]
pub struct MultiLockGuard {
    client: Client,
    session: SessionId,
    /// Sorted by path.
    guards: Vec<(String, LockGuard)>,
}

impl Sealed for MultiLockGuard {
    fn fence_checks(&self) -> Vec<FenceCheck> {
        self.guards.iter().flat_map(|(_, guard)| guard.fence_checks()).collect()
    }
}

impl MultiLockGuard {
    /// Returns the path and the guard of each lock, sorted by path.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &LockGuard)> {
        self.guards.iter().map(|(path, guard)| (path.as_str(), guard))
    }

    /// Returns the guard of the lock at `path`, for example to get its
    /// [fencing token](LockGuard::fencing_token).
    pub fn get(&self, path: &str) -> Option<&LockGuard> {
        let index = self.guards.binary_search_by(|(other, _)| other.as_str().cmp(path)).ok()?;
        Some(&self.guards[index].1)
    }

    /// Returns the session that holds the locks.
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// Returns the client's estimate of the time before which the locks' session cannot expire, or
    /// `None` if any lock is lost. Fence writes regardless: see [`LockGuard::valid_until`].
    pub fn valid_until(&self) -> Option<Instant> {
        // `None` is less than any `Some`, so a lost lock is the minimum.
        self.guards.iter().map(|(_, guard)| guard.valid_until()).min().flatten()
    }

    /// Starts a transaction that the server applies only if the nodes of all locks still exist,
    /// like [`LockGuard::transaction`].
    ///
    /// The transaction begins with one check per lock. It fails at the check of the first missing
    /// node.
    pub fn transaction(&self) -> Call<'_, Multi<'_>, Vec<OpResult>> {
        let multi = self.client.multi().in_session(self.session).into_user_call();
        self.guards.iter().fold(multi, |multi, (_, guard)| multi.op(guard.check()))
    }

    /// Waits until any of the locks is lost, and returns its path and the reason.
    ///
    /// If the reason is [`Loss::Presumed`], the nodes may still exist. Once this method has
    /// returned, it lets the client delete the nodes of all locks, as [`LockGuard::lost`] does for
    /// one.
    pub async fn lost(&self) -> (&str, Loss) {
        let mut losses = Vec::with_capacity(self.guards.len());
        for (path, guard) in &self.guards {
            losses.push(loss_of(path, guard));
        }
        let (path, loss) = select_all(losses).await;
        if loss == Loss::Presumed {
            self.guards.iter().for_each(|(_, guard)| guard.abandon());
        }
        (path, loss)
    }

    /// Runs `work` until it completes or any of the locks is lost, like [`LockGuard::run`].
    ///
    /// # Errors
    ///
    /// Returns the loss if a lock is lost first. This method drops the work, and then lets the
    /// client delete the nodes, as [`lost`](Self::lost) does. Call `lost` to learn the lock's path.
    pub fn run<F: IntoFuture>(&self, work: F) -> impl Future<Output = Result<F::Output, Loss>> {
        // Box `work` outside the async block, so that nested futures store only a pointer to it.
        let work = Box::pin(work.into_future());
        self.client.in_steps(async move {
            // Track the work, so that the client can warn if it outlasts a lock.
            let late_work_warnings = Vec::from_iter(self.guards.iter().map(|(_, guard)| guard.begin_work()));
            // `lost` would abandon the nodes while `work` still relies on them, so only wait here.
            let losses = Vec::from_iter(self.guards.iter().map(|(_, guard)| guard.wait_for_loss_unlogged()));
            first! {
                _ = select_all(losses) => {
                    // `first!` has dropped `work`, so `lost` may now abandon the nodes.
                    let (_path, loss) = self.lost().await;
                    Err(loss)
                },
                output = work => {
                    late_work_warnings.into_iter().for_each(RunningWork::complete);
                    Ok(output)
                },
            }
        })
    }

    /// Runs blocking `work` in a new thread, as [`LockGuard::run_blocking`] does. All locks stay until
    /// it has returned.
    ///
    /// # Errors
    ///
    /// The loss, after which the closure may still be running; [`Loss::NoThread`].
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Hold) -> T + Send + 'static,
    ) -> Result<T, Loss> {
        let guards = Vec::from_iter(self.guards.iter().map(|(_, guard)| guard));
        run_blocking(&self.client, &guards, self.fence_checks(), work).await
    }

    fn current_loss(&self) -> Option<Loss> {
        self.guards.iter().find_map(|(_, guard)| match guard.status() {
            LockStatus::Lost(loss) => Some(loss),
            LockStatus::Held | LockStatus::InDoubt { .. } => None,
        })
    }

    /// Releases all locks in reverse order, and waits until the server has deleted their nodes. The
    /// call waits through an outage only as long as [`LockGuard::release`] does.
    ///
    /// # Errors
    ///
    /// Returns the first error from the server, such as [`NoAuth`](ErrorCode::NoAuth). The other
    /// locks are still released.
    pub async fn release(self) -> Result<(), Error> {
        let (client, path) = (self.client.clone(), self.guards.first().map_or("/", |(path, _)| path).to_owned());
        for (_, guard) in &self.guards {
            guard.wait_for_closures().await;
        }
        let released = client.unless_cut_off(self.release_without_timeout()).await;
        released.unwrap_or(Ok(())).map_err(client.at("MultiLockGuard::release", &path))
    }

    /// Releases all locks. The public methods apply any timeout to their whole call.
    async fn release_without_timeout(mut self) -> Result<(), Error> {
        let mut result = Ok(());
        while let Some((_, guard)) = self.guards.pop() {
            let released = guard.release_without_timeout().await;
            result = result.and(released);
        }
        result
    }
}

impl Drop for MultiLockGuard {
    fn drop(&mut self) {
        // Release the locks in reverse order. A `Vec` would drop its first element first.
        while self.guards.pop().is_some() {}
    }
}

async fn loss_of<'a>(path: &'a str, guard: &LockGuard) -> (&'a str, Loss) {
    (path, guard.lost().await)
}

async fn next_or_pending<T>(mut stream: impl Stream<Item = T> + Unpin) -> T {
    match stream.next().await {
        Some(item) => item,
        None => pending().await,
    }
}
