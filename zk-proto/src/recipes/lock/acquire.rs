//! Creates a [`LockGuard`] for a node, and spawns the [`GuardTask`] that updates its status.
//!
//! A guard normally starts as `Held`. But suppose that the acquire's last reply arrives, and the
//! client is disconnected when the program polls the acquire again. That guard starts as `InDoubt`,
//! until its task has read the node on the next connection.

use super::{
    LockGuard,
    abandoned::abandon_lost_guards,
    node::REVOKE_MARKER,
    own_blocker::warn_if_blocked_by_own_guard,
    shared::SharedState,
    status::{AfterPresumedLoss, LockStatus, Observation, next_status},
    tracking::GuardTask,
};
use crate::{
    client::{Error, Validity},
    recipes::{
        contention::{Acquired, ContenderQueue, HolderLimit, NamingRules},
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
    /// A `holder_limit` bounds how many nodes may be ahead of this one. With `None`, the node only
    /// has to exist.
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

    /// Creates the guard and spawns its task. `status` is the status as of the acquire's last
    /// reply. `watch` is set if the acquire has read and watched its own node.
    fn start_tracking(
        Acquired { own, watch }: Acquired,
        holder_limit: Option<HolderLimit>,
        status: LockStatus,
        after_presumed_loss: AfterPresumedLoss,
    ) -> Self {
        let watch = watch.map(|watch| *watch);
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
        own.client().spawn(|client| GuardTask::new(client, &own, holder_limit, publisher).run(watch));
        Self { shared, own: Some(own), number: None }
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
