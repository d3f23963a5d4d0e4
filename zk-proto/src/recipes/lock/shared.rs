//! The state that a [guard](super::LockGuard) shares with its [background task](super::tracking).
//!
//! The task writes the lock's status here. For example, it writes `Lost(Presumed)` when the session
//! *lapses*: no server has answered for so long that the session may have expired.
//!
//! The lock's node may survive that, and the holder may still be working. So the task deletes the
//! node only once the program has [*abandoned*](super::abandoned) it: by awaiting `lost`, or by
//! learning of the loss and then acquiring the same path with the same client.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use super::status::{AfterPresumedLoss, LockStatus, Observation, is_final, next_status};
use crate::{
    Instant, SessionId,
    client::{Client, Validity},
    recipes::support::observable::{Observable, Status},
};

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
    pub(super) loss_reported: LossReported,
    /// `None` until this client starts to delete the node.
    pub(super) deleter: Option<Deleter>,
    /// Whether the task has ever found the guard in doubt or presumed lost.
    pub(super) was_ever_in_doubt: bool,
    /// Whether an acquire has [warned](super::own_blocker) that it waits behind this guard.
    pub(super) has_warned_of_blocking: bool,
    pub(super) work: WorkState,
}

/// What a guard knows about the futures passed to `LockGuard::run`. It is used to
/// [warn](super::late_work) about work that continues after the lock is lost.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WorkState {
    /// How many calls of `run` are in progress.
    pub(super) running: u32,
    pub(super) has_warned: bool,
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
            loss_reported: LossReported::default(),
            deleter: None,
            was_ever_in_doubt: false,
            has_warned_of_blocking: false,
            work: WorkState::default(),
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

/// Whether a guard has told the program about a presumed loss. Guards that were returned by the
/// same call, such as those of a multi-lock, share one flag.
#[derive(Clone, Debug, Default)]
pub(super) struct LossReported(Arc<AtomicBool>);

impl LossReported {
    pub(super) fn set(&self) {
        self.0.store(true, Relaxed);
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.load(Relaxed)
    }
}

/// The side that has started to delete the node. Only one may do so: if the node's name is not
/// unique, a second delete could remove a later node with that name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deleter {
    Guard,
    Task,
}

/// Reads the status of a guard without owning the guard.
#[derive(Clone, Debug)]
pub(crate) struct StatusReader {
    pub(super) shared: Observable<SharedState>,
}

impl StatusReader {
    /// Returns the guard's current status. This does not count as reporting a loss to the program.
    pub(crate) fn status(&self, client: &Client) -> LockStatus {
        self.shared.with(|shared| shared.current_status(client))
    }
}
