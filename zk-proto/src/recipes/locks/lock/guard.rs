//! [`LockGuard`]: the program's handle to a held lock.
//!
//! The guard owns the lock's node, and deletes it when it is released or dropped. A
//! [background task](super::tracking) watches the node and the session, and publishes the status.
//!
//! A loss is [presumed](Loss::Presumed) if no server has confirmed the session in time. The node
//! may then still exist, and the holder may still be working. Deleting the node would start the
//! next holder, so the task waits until `lost` or `run` has returned the loss. They *abandon* the
//! node.
//!
//! `docs/decisions/0019-when-a-lost-guards-node-is-deleted.md` gives the reasons for this rule.

use std::{
    fmt,
    future::ready,
    sync::{Arc, OnceLock},
    time::Duration,
};

use super::{
    blocking::{Hold, run_blocking},
    late_work::RunningWork,
    loss_warning::LossWarning,
    own_blocker::blocked_by_lost_guard,
    retention::Closures,
    status::{AfterPresumedLoss, LockStatus, Loss, Observation, is_final, next_status},
    tracking::{GuardTask, GuardedNode, REVOKE_MARKER, abandon},
};
use crate::{
    Instant, SessionId, Zxid,
    client::{Call, Client, Error, for_recipes::Validity},
    recipes::{
        data::fence::{FenceCheck, Sealed},
        locks::contention::{Acquired, ContenderQueue, FencingToken, HolderLimit, NamingRules},
        nodes::{own_node::OwnNode, sequence_number::Number},
        reporting::report::Report,
        tasks::{
            futures::{BoxFuture, first},
            observable::{Observable, Status, Subscription, status_channel},
        },
    },
    record::Stat,
    request::{Multi, Op, OpResult, Version},
};

/// A held lock. [Releasing](Self::release) or dropping the guard releases the lock. To exclude a
/// `LockClient` of `zookeeper-client`, the lock usually needs a
/// [`node_prefix`](crate::recipes::Lock::node_prefix).
///
/// The holder can also lose the lock, for example in an outage. Use [`run`](Self::run) or
/// [`run_blocking`](Self::run_blocking) to stop work when that happens. For writes that must fail
/// once the lock's node is gone, [fence](crate::recipes::Transaction::fence) a transaction, or use
/// [`transaction`](Self::transaction).
///
/// Dropping the guard deletes the lock's node in the background. The guard keeps the session open
/// for as long as it exists.
///
/// **Drop the guard before you acquire the lock again.** In `held = lock.acquire().await?`, Rust
/// drops the old guard only after the call, so the call waits for that guard. If the guard is lost,
/// the call fails with [`LostGuard`](crate::ErrorKind::LostGuard) after a session timeout.
#[doc(alias = "LockClient")]
#[must_use = "dropping it releases the lock"]
pub struct LockGuard {
    /// The status that the background task updates.
    pub(super) shared: Subscription<SharedState>,
    failing_check: FailingCheck,
    /// The lock's node. `None` only while the guard is being consumed.
    pub(super) own: Option<OwnNode>,
    /// The node's sequence number in a lock's queue. `None` for other nodes, such as leases.
    pub(super) number: Option<Number>,
}

impl LockGuard {
    /// Returns the fencing token. Unless this is a read guard, it is higher than that of every
    /// earlier holder.
    pub fn fencing_token(&self) -> FencingToken {
        // The token is the zxid of the node's creation. Servers never issue a negative zxid.
        FencingToken(u64::try_from(self.own().created().0).unwrap_or(0))
    }

    /// Returns how many more nodes can be created below the lock's path before the server's
    /// sequence counter overflows.
    ///
    /// Sequence numbers have 31 bits, and each contender uses one. A lock that is acquired a
    /// thousand times a second runs out of numbers after 24 days. This crate's locks keep working
    /// then: they read the other contenders' nodes to order them by creation, so a busy lock hands
    /// over many times more slowly. The locks of Curator and kazoo do not, and two clients can
    /// hold the lock at once (ZOOKEEPER-3249, ZOOKEEPER-4706).
    ///
    /// To reset the counter, delete the lock's path while it has no contenders. If this client
    /// created that path, it is a container, which the server deletes by itself once it has been
    /// empty for a while.
    pub fn remaining_sequence(&self) -> u32 {
        self.number.map_or(u32::MAX, Number::remaining)
    }

    /// Returns the path of the holder's node.
    pub fn path(&self) -> &str {
        self.own().path()
    }

    /// Returns the session that holds the lock. You can [bind](crate::client::Call::in_session)
    /// calls that rely on the lock to this session.
    pub fn session(&self) -> SessionId {
        self.own().session()
    }

    /// Returns the client's estimate of the time before which the lock's session cannot expire. See
    /// [`Client::valid_until`]; [`Client::to_clock`] converts the time.
    ///
    /// In rare cases the session ends earlier, and another client can delete the lock's node at any
    /// time. So [fence writes](Self::transaction) regardless.
    ///
    /// Returns `None` if the lock is lost.
    pub fn valid_until(&self) -> Option<Instant> {
        let client = self.own().client();
        let is_lost = matches!(self.status(), LockStatus::Lost(_)) || client.session() != Some(self.session());
        if is_lost { None } else { client.valid_until() }
    }

    /// Returns an operation that makes a [multi](crate::client::Client::multi) fail if the lock's
    /// node no longer exists.
    pub fn check(&self) -> Op<'_> {
        if is_check_void(self.status_unlogged(), !self.own().has_reusable_name()) {
            return self.failing_check.below(self.path());
        }
        Op::Check { path: self.path(), version: Version::Any }
    }

    /// Starts a transaction that the server applies only if it still counts the lock as held. This
    /// is a [multi](crate::client::Client::multi) that begins with [`check`](Self::check), and is
    /// bound to the lock's session. It is sent once. For a read-modify-write loop, use
    /// [`Transaction::fence`](crate::recipes::Transaction::fence).
    ///
    /// If the lock's node or session is gone, the call fails with
    /// [`NoNode`](crate::code::ErrorCode::NoNode) for its first operation, or with
    /// [`ErrorKind::SessionChanged`](crate::ErrorKind::SessionChanged).
    pub fn transaction(&self) -> Call<'_, Multi<'_>, Vec<OpResult>> {
        self.fenced_multi().into_user_call()
    }

    /// Returns the current status. Once [`valid_until`](Self::valid_until) has passed, the status
    /// is lost, even if the caller has blocked the runtime.
    ///
    /// This call never deletes the lock's node.
    pub fn status(&self) -> LockStatus {
        let status = self.status_unlogged();
        self.log_if_lost(status);
        status
    }

    /// Waits until the status differs from `known`, and returns the new status. A lost guard
    /// stays lost.
    ///
    /// Like [`status`](Self::status), this call does not delete the node. The future
    /// can be dropped at any time.
    pub async fn changed(&self, known: LockStatus) -> LockStatus {
        let if_changed = |shared: &SharedState| {
            let status = shared.current_status(self.client());
            (status != known).then_some(status)
        };
        let status = self.shared.wait_for(if_changed).await;
        self.log_if_lost(status);
        status
    }

    /// Waits until the lock is lost, and returns why.
    ///
    /// **When this call returns, the holder abandons the lock's node.** If the session has survived
    /// a [presumed](Loss::Presumed) loss, the client deletes the node as soon as the session could
    /// have expired, and the next holder starts. A holder that must finish its work first should
    /// wait with [`changed`](Self::changed) instead.
    ///
    /// To stop work when the lock is lost, prefer [`run`](Self::run). If you use `tokio::select!`,
    /// write `biased;` and put this branch first. Otherwise the work can take another step after
    /// the loss.
    pub async fn lost(&self) -> Loss {
        let loss = self.lost_keeping_node().await;
        self.abandon();
        loss
    }

    /// Runs `work` until it completes or the lock is lost, and returns its output or the loss.
    ///
    /// ```
    /// # use zk_proto::{client::Client, recipes::Lock};
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let held = Lock::new(&client, "/locks/report")?.acquire().await?;
    /// let work = async {
    ///     let (orders, _) = client.get_children("/orders").await?;
    ///     held.transaction().set_data("/report", orders.len().to_string(), None).await
    /// };
    /// held.run(work).await??;
    /// held.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The guard is checked before each poll of `work`. The work continues while the lock is only
    /// [in doubt](LockStatus::InDoubt). The caller keeps the guard: neither completing the work nor
    /// dropping this future releases the lock.
    ///
    /// # Limits
    ///
    /// **`run` stops the work only at an `.await` that has to wait.** An `.await` that is ready at
    /// once, such as on a channel with a backlog, does not stop it, so check
    /// [`status`](Self::status) in such a loop. Tasks and threads that the work has spawned keep
    /// running too. For blocking code, which includes `.wait()` of `zk-blocking`, use
    /// [`run_blocking`](Self::run_blocking).
    ///
    /// **`Ok` does not prove that the lock was held throughout.** As with tokio's `timeout`, work
    /// that completes returns its output, even if the lock was lost since it last had to wait. So
    /// protect writes with [`transaction`](Self::transaction) or the
    /// [fencing token](Self::fencing_token).
    ///
    /// The client logs a warning if the work completes after the loss, or has not been dropped a
    /// second after it.
    ///
    /// # Working under two locks
    ///
    /// Use a [`MultiLock`](crate::recipes::MultiLock), whose guard has a `run` for all its locks.
    /// If you nest calls of `run` instead, **drop both guards before you acquire again**. Only the
    /// call that returns the loss abandons its node, so the other guard can block the next acquire,
    /// or make it fail with [`LostGuard`](crate::ErrorKind::LostGuard).
    ///
    /// ```
    /// # use zk_proto::{client::Error, recipes::Lock};
    /// # async fn transfer() {}
    /// # async fn example(accounts: Lock, ledger: Lock) -> Result<(), Error> {
    /// loop {
    ///     // Each iteration drops both guards.
    ///     let outer = accounts.acquire().await?;
    ///     let inner = ledger.acquire().await?;
    ///     if let Ok(Ok(())) = outer.run(inner.run(transfer())).await {
    ///         return Ok(());
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the loss if the lock is lost first. The work is dropped at its current `.await`.
    /// After that, the holder abandons the lock's node, as with [`lost`](Self::lost).
    pub fn run<F: IntoFuture>(&self, work: F) -> impl Future<Output = Result<F::Output, Loss>> {
        self.run_until_confirmed_loss(work, ready(()))
    }

    /// As [`run`](Self::run), but a loss ends the work only once `confirm` has completed too.
    pub(crate) fn run_until_confirmed_loss<F: IntoFuture>(
        &self,
        work: F,
        confirm: impl Future<Output = ()>,
    ) -> impl Future<Output = Result<F::Output, Loss>> {
        // Box the work outside the `async` block, so that enclosing futures store only a pointer.
        let work = Box::pin(work.into_future());
        self.client().in_steps(async move {
            let running = self.begin_work();
            let confirmed_loss = async {
                self.wait_for_loss_unlogged().await;
                confirm.await;
            };
            first! {
                // `lost` lets the next holder start, so `work` must be dropped first. `first!` does
                // that before it runs the arm, where `lost` returns at once.
                () = confirmed_loss => Err(self.lost().await),
                output = work => {
                    running.complete();
                    Ok(output)
                },
            }
        })
    }

    /// Runs blocking `work` in a new thread, and returns its output or the loss.
    ///
    /// ```
    /// # use zk_proto::{client::Client, recipes::Lock};
    /// # fn compact(_: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let held = Lock::new(&client, "/locks/compaction")?.acquire().await?;
    /// held.run_blocking(|hold| {
    ///     let mut files = ["a", "b", "c"].into_iter().take_while(|_| !hold.should_stop());
    ///     files.try_for_each(compact)
    /// })
    /// .await??;
    /// held.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// **Until the closure returns, this client neither deletes the lock's node nor closes the
    /// session,** whatever happens to this future or the guard. [`release`](Self::release) waits for
    /// the closure. There is no time limit, so work that hangs keeps its lock.
    ///
    /// | what happens first | [`should_stop`](Hold::should_stop) | effect |
    /// |---|---|---|
    /// | the closure returns | false | returns `Ok` |
    /// | the closure panics | false | the panic continues in the caller |
    /// | this future is dropped | true | the closure's output is dropped |
    /// | the lock is lost | true | returns the loss at once |
    /// | [`close`](Client::close) is called | true | returns [`Loss::SessionOver`] at once |
    ///
    /// So work that was told to stop never yields `Ok`.
    ///
    /// No client can prevent an expiry. After a loss, the next holder may start beside the closure:
    /// [fence](crate::recipes::Transaction::fence) its writes, or exit the process.
    ///
    /// # Errors
    ///
    /// The loss. **The closure may still be running.** It does not start if the lock is already
    /// lost, or the client is closing.
    ///
    /// [`Loss::NoThread`] if the system cannot start a thread. The guard is then still usable.
    #[doc(alias = "spawn_blocking")]
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Hold) -> T + Send + 'static,
    ) -> Result<T, Loss> {
        run_blocking(self.client(), &[self], self.fence_checks(), work).await
    }

    /// Waits until another client asks for the lock with [`revoke`]. The holder decides whether to
    /// [release](Self::release) it.
    ///
    /// Also returns when the lock is lost, because no such request can arrive then. Call
    /// [`status`](Self::status) to tell the two cases apart.
    #[doc(alias = "makeRevocable")]
    pub async fn revoked(&self) {
        first! {
            () = self.shared.wait_for(|shared| shared.is_revoked.then_some(())) => {},
            _ = self.lost_keeping_node() => {},
        }
    }

    /// Releases the lock, and waits until the server has deleted its node. Retries after a lost
    /// connection. Also succeeds if the session has expired, because that releases the lock.
    ///
    /// In an outage, the call returns `Ok` once the session is
    /// [presumed lost](crate::session::State::PresumedLost), because the caller no longer holds the
    /// lock then. If the session has survived, the client deletes the node when it reconnects.
    ///
    /// # Errors
    ///
    /// Errors of the server, such as [`NoAuth`](crate::code::ErrorCode::NoAuth), and
    /// [`ErrorKind::TimedOut`](crate::ErrorKind::TimedOut) after the
    /// [`request_timeout`](crate::client::Builder::request_timeout). The client then retries in the
    /// background, until the lock is released or the session ends.
    /// [`ErrorKind::Ended`](crate::ErrorKind::Ended) if the client was closed before the call.
    #[doc(alias = "unlock")]
    pub async fn release(mut self) -> Result<(), Error> {
        // Boxed to keep the caller's future small.
        let release: BoxFuture<'static, _> = Box::pin(async move {
            let (client, path) = (self.client().clone(), self.path().to_owned());
            self.wait_for_closures().await;
            let released = client.unless_cut_off(async move { self.take_own().delete().await }).await;
            released.unwrap_or(Ok(())).map_err(client.at("LockGuard::release", &path))
        });
        release.await
    }
}

/// Acquiring a node, and creating its guard. Await `OwnNode::wait_for_proof` directly before a
/// constructor. Otherwise the guard may be lost at once.
impl LockGuard {
    pub(crate) fn acquire(queue: &ContenderQueue) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let _wait = queue.is_programs_own.then(|| queue.client.time_lock_wait());
            let acquired = first! {
                acquired = queue.acquire() => acquired?,
                error = blocked_by_lost_guard(&queue.client, &queue.path) => return Err(error),
            };
            Ok(Self::new(acquired, queue.naming))
        })
    }

    /// Like [`acquire`](Self::acquire), but returns `None` if another contender is ahead.
    pub(crate) fn try_acquire(queue: &ContenderQueue) -> BoxFuture<'_, Result<Option<Self>, Error>> {
        Box::pin(async move { Ok(queue.try_acquire().await?.map(|acquired| Self::new(acquired, queue.naming))) })
    }

    /// Guards a node that has reached the front of a lock's queue.
    pub(crate) fn new(acquired: impl Into<Acquired>, naming: NamingRules) -> Self {
        let acquired = acquired.into();
        let sequence_number = (naming.parse)(acquired.own.name()).map(|own| own.number);
        let holder_limit = Some(HolderLimit::no_blocker_ahead(naming));
        let mut guard =
            Self::start_tracking(acquired, holder_limit, LockStatus::Held, AfterPresumedLoss::StayLost, Duration::ZERO);
        guard.number = sequence_number;
        guard.log_acquired();
        guard
    }

    /// Guards a node outside a lock's queue, such as a semaphore's lease or a work queue's claim.
    /// A `holder_limit` bounds how many nodes may be ahead of this one. With `None`, the node only
    /// has to exist.
    pub(crate) fn for_node(own: OwnNode, holder_limit: Option<HolderLimit>) -> Self {
        let guard = Self::start_tracking(
            own.into(),
            holder_limit,
            LockStatus::Held,
            AfterPresumedLoss::StayLost,
            Duration::ZERO,
        );
        guard.log_acquired();
        guard
    }

    /// Returns the guard of a queue item's claim. It first watches its node after `watch_delay`, and
    /// notices no deletion sooner.
    pub(crate) fn for_claim(own: OwnNode, watch_delay: Duration) -> Self {
        let guard = Self::start_tracking(own.into(), None, LockStatus::Held, AfterPresumedLoss::StayLost, watch_delay);
        guard.log_acquired();
        guard
    }

    /// Guards the node of an election's leader. Unlike other guards, it is held again if a session
    /// that was presumed lost turns out to have survived. The election does its own logging.
    pub(crate) fn for_election(acquired: Acquired, naming: NamingRules) -> Self {
        // For a lock, it is enough that the node was listed first. A leader also needs a read that
        // shows that its session owns the node (CURATOR-696).
        let status = match acquired.watch {
            // The acquire made such a read when it set this watch.
            Some(_) => LockStatus::Held,
            // The task has yet to read the node, so the guard is not valid beyond the present.
            None => LockStatus::InDoubt { valid_until: acquired.own.client().driver_time() },
        };
        Self::start_tracking(
            acquired,
            Some(HolderLimit::no_blocker_ahead(naming)),
            status,
            AfterPresumedLoss::Recover,
            Duration::ZERO,
        )
    }

    /// Creates the guard and spawns its task. `status` is the status as of the acquire's last
    /// reply. `watch` is set if the acquire has read and watched its own node.
    ///
    /// A guard normally starts as `Held`. But suppose that the acquire's last reply arrives, and
    /// the client is disconnected when the program polls the acquire again. That guard starts as
    /// `InDoubt`, until its task has read the node on the next connection.
    fn start_tracking(
        Acquired { own, watch }: Acquired,
        holder_limit: Option<HolderLimit>,
        status: LockStatus,
        after_presumed_loss: AfterPresumedLoss,
        watch_delay: Duration,
    ) -> Self {
        let watch = watch.map(|watch| *watch);
        // This comes first, because the proof limits the validity.
        let proof_user = own.client().rely_on_proofs();
        let may_have_expired = own.client().is_confirmation_too_old();
        let validity = own.client().check_validity();
        let status = match observe_session(&own, &validity, may_have_expired) {
            Some(observation) => next_status(status, observation, after_presumed_loss),
            None => status,
        };
        let mut state = SharedState::new(status, after_presumed_loss, own.session(), &validity);
        // Another client asks for a release by writing this marker to the node.
        state.is_revoked = watch.as_ref().is_some_and(|watch| watch.data == REVOKE_MARKER);
        // The watch saves the task its first read, unless an expiry may have deleted the node.
        let watch = watch.filter(|_| !may_have_expired);

        let (publisher, shared) = status_channel(own.client(), state);
        own.client()
            .spawn(|client| GuardTask::new(client, &own, holder_limit, publisher, watch_delay).run(watch, proof_user));
        Self { shared, own: Some(own), number: None, failing_check: FailingCheck::default() }
    }

    fn log_acquired(&self) {
        Report::LockAcquired(self.fencing_token()).emit(self.client(), self.path());
    }
}

/// Returns what is wrong with the node's session now, or `None` if it is connected and alive.
///
/// If no server has answered for so long that the session `may_have_expired`, the guard only starts
/// in doubt. `LockGuard::status` and the task check the clock themselves, and report the loss.
fn observe_session(own: &OwnNode, validity: &Validity, may_have_expired: bool) -> Option<Observation> {
    // A read-only server also counts as no connection.
    let is_disconnected = validity.connection.is_none();
    if validity.session != Some(own.session()) {
        Some(Observation::SessionEnded)
    } else if is_disconnected || may_have_expired {
        Some(Observation::Unconfirmed { valid_until: validity.valid_until })
    } else {
        None
    }
}

/// Reporting a loss to the program, and abandoning the node afterwards.
impl LockGuard {
    fn status_unlogged(&self) -> LockStatus {
        self.shared.with(|shared| shared.current_status(self.client()))
    }

    /// Waits until the lock is lost. Neither logs the loss nor abandons the node.
    pub(crate) async fn wait_for_loss_unlogged(&self) -> Loss {
        self.shared.wait_for_loss(self.client()).await
    }

    /// Like [`lost`](Self::lost), but does not abandon the node.
    pub(crate) async fn lost_keeping_node(&self) -> Loss {
        let loss = self.wait_for_loss_unlogged().await;
        self.log_if_lost(LockStatus::Lost(loss));
        loss
    }

    fn log_if_lost(&self, status: LockStatus) {
        let LockStatus::Lost(loss) = status else { return };
        if self.client().was_closed() {
            return;
        }
        self.shared.with(|shared| {
            // During a release, the holder may have deleted the node itself.
            if shared.deleter.is_none() {
                shared.loss_warning.note(loss);
            }
        });
    }

    /// Logs and counts a loss that was found after [`begin_release`](Self::begin_release). The task
    /// takes such a loss for the release.
    pub(crate) fn log_loss_during_release(&self) {
        let client = self.client();
        if client.was_closed() || !self.shared.with(|shared| shared.loss_warning.take()) {
            return;
        }
        // A client that has ended still knows its last session.
        let is_session_alive = client.session() == Some(self.session()) && client.ensure_open().is_ok();
        let loss = if is_session_alive { Loss::Removed } else { Loss::SessionOver };
        Report::LockLost(loss).emit(client, self.path());
    }

    /// Allows the background task to delete the node after a presumed loss.
    pub(crate) fn abandon(&self) {
        abandon(&self.shared);
    }

    /// Tracks the work of a `run`, so that the client can warn if it outlasts the lock.
    pub(crate) fn begin_work(&self) -> RunningWork<'_> {
        RunningWork::new(self.own(), &self.shared)
    }

    /// Waits until no closure of `run_blocking` relies on the node.
    pub(crate) async fn wait_for_closures(&self) {
        self.shared.wait_for_closures().await;
    }

    pub(crate) fn status_reader(&self) -> StatusReader {
        StatusReader { shared: self.shared.clone() }
    }
}

/// Access to the node, for the recipes that are built on the guard.
impl LockGuard {
    fn own(&self) -> &OwnNode {
        self.own.as_ref().expect("only calls that consume the guard take it")
    }

    pub(crate) fn client(&self) -> &Client {
        self.own().client()
    }

    pub(crate) fn number(&self) -> Option<Number> {
        self.number
    }

    /// Returns the node's `czxid`.
    pub(crate) fn created(&self) -> Zxid {
        self.own().created()
    }

    /// Returns whether `stat` belongs to the guard's node, and the task is not deleting it.
    pub(crate) fn is_own_node(&self, stat: &Stat) -> bool {
        GuardedNode::of(self.own()).matches(stat) && !self.is_task_deleting_node()
    }

    /// Like [`transaction`](Self::transaction), but without the client's request timeout.
    pub(crate) fn fenced_multi(&self) -> Call<'_, Multi<'_>, Vec<OpResult>> {
        self.own().client().multi().op(self.check()).in_session(self.session())
    }

    /// Records that the holder is about to delete the node, so that the task logs no loss.
    pub(crate) fn begin_release(&self) {
        self.shared.with(|shared| {
            shared.deleter.get_or_insert(Deleter::Guard);
        });
    }

    /// Like [`release`](Self::release), but without the client's request timeout.
    pub(crate) fn release_without_timeout(mut self) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            self.wait_for_closures().await;
            self.take_own().delete().await
        })
    }

    /// Returns the node without deleting it. This drops the guard, which ends the background task.
    /// Call [`wait_for_closures`](Self::wait_for_closures) first.
    pub(crate) fn into_own(mut self) -> OwnNode {
        self.take_own()
    }

    /// Takes the node out of the guard. Dropping the returned `OwnNode` deletes the node.
    fn take_own(&mut self) -> OwnNode {
        let mut own = self.own.take().expect("only calls that consume the guard take it");
        self.begin_release();
        // If the node is being deleted already, do not delete it again: a second delete could
        // remove a later node with the same name.
        let is_deleted = matches!(self.shared.get().deleter, Some(Deleter::Task | Deleter::Transaction));
        if is_deleted && own.has_reusable_name() {
            own.leave_delete_to_other_task();
        }
        own
    }

    fn is_task_deleting_node(&self) -> bool {
        self.shared.get().deleter == Some(Deleter::Task)
    }

    /// Keeps the guard from deleting its node, which a transaction has just deleted.
    pub(crate) fn note_deleted(&self) {
        self.shared.with(|shared| shared.deleter = Some(Deleter::Transaction));
    }
}

impl Sealed for LockGuard {
    fn fence_checks(&self) -> Vec<FenceCheck> {
        let has_unique_name = !self.own().has_reusable_name();
        let reader = self.status_reader();
        vec![FenceCheck {
            origin: self.client().origin(),
            session: self.session(),
            path: self.path().into(),
            version: Version::Any,
            has_unique_name,
            is_void: Arc::new(move |client| is_check_void(reader.status(client), has_unique_name)),
        }]
    }
}

/// Returns whether a check of a guard's path could pass for another holder's node.
fn is_check_void(status: LockStatus, has_unique_name: bool) -> bool {
    match status {
        // The node is gone, so any node at its path is a different one.
        LockStatus::Lost(Loss::Removed) => true,
        // The node may be gone. If its name cannot be reused, the server decides.
        LockStatus::Lost(_) => !has_unique_name,
        LockStatus::Held | LockStatus::InDoubt { .. } => false,
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = self.status_unlogged();
        f.debug_struct("LockGuard").field("path", &self.path()).field("status", &status).finish_non_exhaustive()
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        if self.own.is_some() && self.shared.leave_to_closures(&mut self.own) {
            return;
        }
        // End the task first, so that it does not take the deletion for a loss.
        self.shared.cancel();
        if self.own.is_some() {
            drop(self.take_own());
        }
    }
}

/// A check that always fails with `NoNode`, for a guard whose node is gone.
///
/// Checking the node's own path could succeed: another client may have created a node with the same
/// name by now, such as the next claim of a work item. But an ephemeral node has no children, and
/// the path of a child still names the lock in the error.
#[derive(Debug, Default)]
pub(crate) struct FailingCheck(OnceLock<Box<str>>);

impl FailingCheck {
    pub(crate) fn below(&self, node_path: &str) -> Op<'_> {
        let path = self.0.get_or_init(|| format!("{node_path}/lost-guard").into());
        Op::Check { path, version: Version::Any }
    }
}

/// Asks the holder or waiter that owns the node at `path` to give up the lock, like Curator's
/// `Revoker`. The holder's [`LockGuard::revoked`] then returns, and the holder decides what to do.
///
/// Requests to release a lock work in both directions: `revoke` reaches Curator's `makeRevocable`,
/// and Curator's `Revoker` reaches `LockGuard::revoked`. kazoo and go-zookeeper have no such
/// feature.
///
/// # Errors
///
/// Errors of the server, such as [`NoNode`](crate::code::ErrorCode::NoNode) if the node is gone.
#[doc(alias = "Revoker")]
pub async fn revoke(client: &Client, path: &str) -> Result<(), Error> {
    client.set_data(path, REVOKE_MARKER).retry_throttled().await.map(drop).map_err(client.at("revoke", path))
}

/// State shared by a guard and its task, behind the mutex of an [`Observable`].
#[derive(Clone, Debug)]
pub(super) struct SharedState {
    /// The status that the task has published. It is out of date while the task has not run, so
    /// getters use [`current_status`](Self::current_status).
    pub(super) status: LockStatus,
    /// Whether `Lost(Presumed)` is final, as for a lock, or the guard can be held again.
    pub(super) after_presumed_loss: AfterPresumedLoss,
    /// The session that owns the node.
    pub(super) session: SessionId,
    /// The number of the connection on which a server last confirmed the node. `None` if the client
    /// had no read-write connection when this was recorded.
    pub(super) node_seen_on_connection: Option<u64>,
    /// The session's last confirmation at the time when the guard became held. The session has
    /// survived any earlier lapse, so such a lapse must not end this guard.
    pub(super) ignore_lapses_before: Instant,
    /// Whether another client has asked the holder to release the lock.
    pub(super) is_revoked: bool,
    /// Whether the task may delete the node after a presumed loss.
    pub(super) is_abandoned: bool,
    pub(super) loss_warning: LossWarning,
    /// `None` until this client starts to delete the node.
    pub(super) deleter: Option<Deleter>,
    /// Whether the task has ever found the guard in doubt or presumed lost.
    pub(super) was_ever_in_doubt: bool,
    /// Whether an acquire has [warned](super::own_blocker) that it waits behind this guard.
    pub(super) has_warned_of_blocking: bool,
    /// When a call with a time limit first gave up behind this guard, after its loss.
    pub(super) blocks_since: Option<Instant>,
    pub(super) work: WorkState,
    pub(super) closures: Closures,
}

impl SharedState {
    pub(super) fn new(
        status: LockStatus,
        after_presumed_loss: AfterPresumedLoss,
        session: SessionId,
        validity: &Validity,
    ) -> Self {
        Self {
            status,
            after_presumed_loss,
            session,
            node_seen_on_connection: validity.connection,
            ignore_lapses_before: validity.session_confirmed_at,
            is_revoked: false,
            is_abandoned: false,
            loss_warning: LossWarning::new(after_presumed_loss),
            deleter: None,
            was_ever_in_doubt: false,
            has_warned_of_blocking: false,
            blocks_since: None,
            work: WorkState::default(),
            closures: Closures::default(),
        }
    }

    /// Returns the status that the task will publish once it has caught up with the client.
    ///
    /// It applies what the client already knows, in the order in which the task would handle it.
    /// As a side effect, the client may [record a lapse](Client::check_validity).
    pub(super) fn current_status(&self, client: &Client) -> LockStatus {
        let mut status = self.status;
        if is_final(status, self.after_presumed_loss) {
            return status;
        }
        let validity = client.check_validity();
        if validity.has_lapsed_since(self.ignore_lapses_before) {
            status = next_status(status, Observation::Lapsed, self.after_presumed_loss);
        }
        if !validity.is_open || validity.session != Some(self.session) {
            status = next_status(status, Observation::SessionEnded, self.after_presumed_loss);
        }
        // A confirmation holds only for its own connection: the node may have been deleted while
        // the client was disconnected.
        if status == LockStatus::Held && validity.connection != self.node_seen_on_connection {
            let unconfirmed = Observation::Unconfirmed { valid_until: validity.valid_until };
            status = next_status(status, unconfirmed, self.after_presumed_loss);
        }
        status
    }
}

impl Status for SharedState {
    /// Runs when the client ends or the task is dropped. Nothing watches the node from then on.
    fn end(&mut self) {
        self.status = next_status(self.status, Observation::SessionEnded, self.after_presumed_loss);
    }
}

/// What a guard knows about the futures passed to `LockGuard::run`. It is used to
/// [warn](super::late_work) about work that continues after the lock is lost.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WorkState {
    /// How many calls of `run` are in progress.
    pub(super) running: u32,
    pub(super) has_warned: bool,
}

/// The side that has started to delete the node. Only one may do so: if the node's name is not
/// unique, a second delete could remove a later node with that name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deleter {
    Guard,
    Task,
    /// A transaction of the holder has deleted the node.
    Transaction,
}

/// Reads the status of a guard without owning the guard.
#[derive(Clone, Debug)]
pub(crate) struct StatusReader {
    pub(super) shared: Observable<SharedState>,
}

impl StatusReader {
    /// Returns the guard's current status.
    pub(crate) fn status(&self, client: &Client) -> LockStatus {
        self.shared.with(|shared| shared.current_status(client))
    }
}
