//! Creates a [`LockGuard`] for a node, and spawns the [`GuardTask`] that updates its status.
//!
//! A guard normally starts as `Held`. It starts as `InDoubt` if it is not certain that its node
//! still exists, and the task then reads the node to find out.

use super::{
    LockGuard,
    abandoned::abandon_lost_guards,
    node::REVOKE_MARKER,
    own_blocker::warn_if_blocked_by_own_guard,
    shared::{LossReported, SharedState, WorkState},
    status::{AfterPresumedLoss, LockStatus, Observation, next_status},
    tracking::GuardTask,
};
use crate::{
    client::Error,
    recipes::{
        contention::{Acquired, ContenderQueue, HolderLimit, NamingRules, OwnWatch},
        support::{
            futures::{BoxFuture, first},
            observable::status_channel,
            protected::OwnNode,
            report::Report,
        },
    },
};

impl LockGuard {
    pub(crate) fn acquire(queue: &ContenderQueue) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            // An earlier guard of this client may have reported this lock as lost, although its
            // node has survived. Have that node deleted, or it would block the new one.
            abandon_lost_guards(&queue.client, &queue.path);
            let acquired = first! {
                acquired = queue.acquire() => acquired?,
                // Only logs, and never completes.
                never = warn_if_blocked_by_own_guard(&queue.client, &queue.path) => never,
            };
            Ok(Self::new(acquired, queue.naming))
        })
    }

    /// Like [`acquire`](Self::acquire), but returns `None` if another contender is ahead.
    pub(crate) fn try_acquire(queue: &ContenderQueue) -> BoxFuture<'_, Result<Option<Self>, Error>> {
        Box::pin(async move {
            abandon_lost_guards(&queue.client, &queue.path);
            Ok(queue.try_acquire().await?.map(|acquired| Self::new(acquired, queue.naming)))
        })
    }

    /// Guards a node that has reached the front of a lock's queue.
    pub(crate) fn new(acquired: impl Into<Acquired>, naming: NamingRules) -> Self {
        let acquired = acquired.into();
        let sequence_number = (naming.parse)(acquired.own.name()).map(|own| own.number);
        let holder_limit = Some(HolderLimit::no_blocker_ahead(naming));
        let mut guard = Self::start_tracking(acquired, holder_limit, LockStatus::Held, AfterPresumedLoss::StayLost);
        guard.number = sequence_number;
        guard.log_acquired();
        guard
    }

    /// Guards a node outside a lock's queue, such as a semaphore's lease or a work queue's claim.
    /// A `holder_limit` bounds how many nodes may be ahead of this one. Without it, the guard is
    /// held for as long as the node exists.
    pub(crate) fn for_node(own: OwnNode, holder_limit: Option<HolderLimit>) -> Self {
        let guard = Self::start_tracking(own.into(), holder_limit, LockStatus::Held, AfterPresumedLoss::StayLost);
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
        Self::start_tracking(acquired, Some(HolderLimit::no_blocker_ahead(naming)), status, AfterPresumedLoss::Recover)
    }

    /// Creates the guard and spawns its task. The guard starts with `status` if the session is
    /// still connected and known to be alive.
    fn start_tracking(
        Acquired { own, watch }: Acquired,
        holder_limit: Option<HolderLimit>,
        status: LockStatus,
        after_presumed_loss: AfterPresumedLoss,
    ) -> Self {
        let unboxed_watch = watch.map(|watch| *watch);
        let (state, watch) = initial_state(&own, unboxed_watch, status, after_presumed_loss);
        let (publisher, shared) = status_channel(own.client(), state);
        own.client().spawn(|client| GuardTask::new(client, &own, holder_limit, publisher).run(watch));
        Self { shared, own: Some(own), number: None }
    }

    fn log_acquired(&self) {
        Report::LockAcquired(self.fencing_token()).emit(self.client(), self.path());
    }
}

/// Brings the result of an acquire up to date. The program may have polled the acquire long after
/// its last reply, and the connection or the session may have ended in between.
///
/// `watch` is set if the acquire has read and watched its own node. Returning it lets the task skip
/// its first read.
fn initial_state(
    own: &OwnNode,
    watch: Option<OwnWatch>,
    mut status: LockStatus,
    after_presumed_loss: AfterPresumedLoss,
) -> (SharedState, Option<OwnWatch>) {
    // A session *lapses* when no reply has confirmed it for so long that it may have expired.
    // A lapse as of the driver's last run puts the new guard in doubt.
    let may_have_expired = own.client().is_confirmation_too_old();
    // This call records in the client any lapse up to the present. It does not enter `status`
    // here: the guard's getters and its task find it in the client, and report a loss.
    let validity = own.client().record_lapse_and_snapshot();
    let has_session_ended = validity.session != Some(own.session());
    // A read-only server also counts as no connection.
    let is_disconnected = validity.connection.is_none();
    if has_session_ended {
        status = next_status(status, Observation::SessionEnded, after_presumed_loss);
    }
    if is_disconnected || may_have_expired {
        let unconfirmed = Observation::Unconfirmed { valid_until: validity.valid_until };
        status = next_status(status, unconfirmed, after_presumed_loss);
    }

    // Another client asks for a release by writing this marker to the node.
    let is_revoked = watch.as_ref().is_some_and(|watch| watch.data == REVOKE_MARKER);
    // An expiry would have deleted the node, so the task must then read it again.
    let usable_watch = watch.filter(|_| !may_have_expired);
    let state = SharedState {
        status,
        after_presumed_loss,
        session: own.session(),
        confirmed_connection: validity.connection,
        // The time of the latest confirmation. The session has survived any earlier lapse.
        ignore_lapses_before: validity.confirmed,
        is_revoked,
        is_abandoned: false,
        loss_reported: LossReported::default(),
        deleter: None,
        // False even for `InDoubt`: the task sets it, and wakes the acquires that check it.
        has_ever_been_in_doubt: false,
        has_warned_of_blocking: false,
        work: WorkState::default(),
    };
    (state, usable_watch)
}
