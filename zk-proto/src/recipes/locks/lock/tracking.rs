//! The background task of a guard, which tells the holder when its lock is in doubt or lost.
//!
//! A [`GuardTask`] watches the holder's node and the session's state. For each [`Event`], it
//! tells its [`StatusPublisher`] what it has learned, and chooses what to wait for next.
//!
//! For example, in a short outage:
//!
//! 1. The connection breaks. The task publishes `InDoubt`, and waits for a connection.
//! 2. The client reconnects. The task reads the node again, because another client may have deleted
//!    it in the meantime.
//! 3. The read finds the node. The task publishes `Held`, and waits for the node's watch.
//!
//! The guard lapses if no server answers for a session timeout minus a safety margin. With a 10 s
//! timeout, counted from the last request whose reply confirmed the session:
//!
//! ```text
//! 0 s ─────────────── 7.5 s ─────────────── 10 s
//! session confirmed   lapse (`valid_until`)  earliest expiry on the server
//! ```
//!
//! At a lapse, the task publishes `Lost(Presumed)`. That loss is final, except for the guard of an
//! election's leader, whose task keeps trying to confirm the node. The two differ as follows:
//!
//! | | lock | leader |
//! |---|---|---|
//! | the session and the node survive a lapse | stays lost | `Held` again |
//! | the server keeps refusing to read the node | stays `InDoubt` | `Lost(Presumed)` after a while |

use std::{
    future::{Future, pending, poll_fn},
    pin::Pin,
    sync::Weak,
    task::Poll,
    time::Duration,
};

use super::{
    guard::{Deleter, SharedState, StatusReader},
    late_work::warn_of_late_work,
    own_blocker::wake_waiting_acquires,
    status::{AfterPresumedLoss, LockStatus, Loss, Observation, is_final, next_status},
};
use crate::{
    Instant, SessionId, Zxid,
    client::{
        Background, Client, Error, ErrorKind, Sleep, States,
        for_recipes::{ProofUser, Validity},
    },
    code::ErrorCode,
    path,
    recipes::{
        locks::contention::{HolderLimit, NodesAhead, OwnWatch},
        lost_write::{LateWriteTracker, search::find_own_ephemeral},
        nodes::{
            cleanup::{self, Removable, child, remove_in_background},
            node_to_delete::{NodeToDelete, wait_until_deletable},
            own_node::{LateCreate, OwnNode},
        },
        reporting::report::Report,
        requests::{
            backoff::Backoff,
            recheck::CheckedWatcher,
            session::{ErrorClass, exists_after_sync_once, wait_for_close},
        },
        tasks::{
            futures::{first, join},
            observable::{Observable, Publisher},
            registry::{Entry, Registry},
            turns::Turn,
        },
    },
    record::Stat,
    session::{State, WatchedEventKind},
};

/// The data that Curator's clients write to a lock's node to ask its holder for a release.
pub(super) const REVOKE_MARKER: &[u8] = b"__REVOKE__";

const PRESUMED_LOST: LockStatus = LockStatus::Lost(Loss::Presumed);

pub(super) struct GuardTask {
    publisher: StatusPublisher,
    /// Used after a reconnect to check the node's place in the lock's queue: restoring the servers
    /// from a backup can bring back an earlier holder's node. `None` if the node only has to exist.
    holder_limit: Option<HolderLimit>,
    /// The client's `connection_count` when the node was last confirmed.
    node_seen_on_connection: u64,
    /// The client's `connection_count` when the latest read started.
    read_started_on_connection: u64,
    backoff: Backoff,
    /// Delays the first read, unless the client has reconnected.
    watch_delay: Duration,
    /// Set if a create of this node got no reply, and a stalled server may still deliver it.
    late_create: Option<Box<LateCreate>>,
    /// The turn that the node's owner has among the client's calls.
    turn: Weak<Turn>,
    /// Lets the client's later acquires of the same path find this guard.
    _registration: Option<Entry<StatusReader>>,
}

impl GuardTask {
    pub(super) fn new(
        client: Background,
        own: &OwnNode,
        holder_limit: Option<HolderLimit>,
        shared: Publisher<SharedState>,
        watch_delay: Duration,
    ) -> Self {
        let publisher = StatusPublisher::new(client, GuardedNode::of(own), shared);
        Self {
            // When the client acquires the same path again, it may delete the node of a registered
            // guard that is presumed lost. A leader may still recover, so it is not registered.
            _registration: (!publisher.is_election_guard()).then(|| register_guard(own, &publisher.shared)),
            publisher,
            holder_limit,
            node_seen_on_connection: own.connection_count(),
            read_started_on_connection: own.connection_count(),
            backoff: Backoff::HOLDER,
            watch_delay,
            late_create: own.clone_late_create(),
            turn: own.turn(),
        }
    }

    /// Publishes the guard's status until the guard is dropped or the status is final.
    ///
    /// `watch` is a watch on the node that the acquire has already set. It saves the first read.
    pub(super) async fn run(mut self, watch: Option<OwnWatch>, proof_user: ProofUser) {
        let (mut states, mut waiting) = match watch {
            Some(OwnWatch { states, stat, watcher, .. }) => {
                let watcher = CheckedWatcher::of_data(self.client(), &self.node().path, Some(stat), watcher);
                (states, WaitingFor::Watch(watcher))
            }
            // The stream starts with the current state, so a connected client reads at once.
            None => (self.client().states(), WaitingFor::Connection),
        };
        loop {
            let event = self.next_event(&mut states, &mut waiting).await;
            match self.handle_event(event) {
                Some(next) => waiting = next,
                None => break,
            }
        }
        // The program may keep a lost guard, whose node need not exist.
        if matches!(self.publisher.shared.get().status, LockStatus::Lost(_))
            && let Some(turn) = self.turn.upgrade()
        {
            turn.pass();
        }
        self.publisher.end_denial();
        // Release the watch and the subscription now, because the wait below can be long.
        drop(states);
        drop(waiting);
        drop(proof_user);

        let Some(expiry) = self.publisher.expiry_if_presumed_lost() else { return };
        // An election deletes its node itself.
        if self.publisher.is_election_guard() {
            return;
        }
        // If the session has survived, the node blocks all waiters. The holder may still be
        // working, so delete the node only once the program has abandoned it.
        let StatusPublisher { client, node, shared, .. } = &self.publisher;
        first! {
            // The guard is dropped.
            () = shared.unsubscribed() => {},
            () = wait_for_close(client) => {},
            // Boxing the rare case keeps the task small.
            () = Box::pin(delete_when_abandoned(client, node, shared, expiry)) => {},
        }
    }

    /// Waits for the next event. If several are ready, the first in the list below wins.
    async fn next_event(&self, states: &mut States, waiting: &mut WaitingFor) -> Event {
        first! {
            () = self.publisher.shared.unsubscribed() => Event::GuardDropped,
            // `LockGuard::status` may already have returned this lapse as a loss, so handle it
            // before a reply that would confirm the node.
            () = ready_if_lapsed(&self.publisher) => Event::Lapsed,
            // `None` means that the client has begun to close. Stop then, so as not to delay it.
            state = states.next_while_open() => state.map_or(Event::SessionEnded, Event::State),
            event = waiting.event() => event,
            // Wakes the task at the lapse. `ready_if_lapsed` above only checks the clock.
            due = sleep_until_lapse(&self.publisher) => due.map_or(Event::SessionEnded, |()| Event::Lapsed),
        }
    }

    /// Handles an event. Like the other `handle_*` methods, it returns what to wait for next, or
    /// `None` if there is nothing left to track.
    fn handle_event(&mut self, event: Event) -> Option<WaitingFor> {
        match event {
            Event::GuardDropped => None,
            Event::State(state) => self.handle_state(state),
            Event::Read(Ok(found)) => self.handle_read(found),
            Event::Read(Err(error)) => self.handle_read_error(&error),
            Event::NodeDeleted => self.handle_removal(),
            Event::ReadDue => Some(self.start_read()),
            Event::Lapsed => self.handle_lapse(ReadAgain::AfterBackoff),
            Event::ReadOnlyTooLong => self.handle_lapse(ReadAgain::OnNextConnection),
            Event::SessionEnded => self.handle_final_loss(Observation::SessionEnded),
        }
    }

    fn handle_state(&mut self, state: State) -> Option<WaitingFor> {
        match state {
            State::Suspended { valid_until, .. } => {
                self.publisher.publish_doubt(valid_until.min(self.publisher.valid_until()));
                // This drops a pending read: a reply from before the disconnect confirms nothing.
                Some(WaitingFor::Connection)
            }
            // The session reports this when guards lapse while it is disconnected.
            State::PresumedLost => self.handle_lapse(ReadAgain::OnNextConnection),
            // A read-only server has no quorum, so it would not notice if the session expired.
            State::Connected { session, read_only: true, .. } if session == self.node().session => {
                let valid_until = self.publisher.valid_until();
                self.publisher.publish_doubt(valid_until);
                Some(WaitingFor::WritableServer(self.client().sleep_until(valid_until)))
            }
            // The node may have been deleted while the client was disconnected.
            State::Connected { session, .. } if session == self.node().session => Some(self.start_or_delay_read()),
            // The client is opening another session, has opened one, or has ended.
            State::Connecting | State::Connected { .. } | State::Ended(_) => {
                self.handle_final_loss(Observation::SessionEnded)
            }
        }
    }

    fn handle_read(&mut self, found: NodeState) -> Option<WaitingFor> {
        match found {
            NodeState::Removed => self.handle_removal(),
            // The reply took so long that the session has lapsed in the meantime.
            _ if self.client().is_confirmation_too_old() => self.handle_lapse(ReadAgain::AfterBackoff),
            NodeState::Watched { is_revoked, watcher } => {
                // Another client has asked for the lock, by writing a marker into the node.
                if is_revoked {
                    self.publisher.publish_revoked();
                }
                self.confirm_node();
                self.backoff.reset();
                Some(WaitingFor::Watch(watcher))
            }
            // An ACL or the client's watch limit has prevented the watch, so poll the node.
            NodeState::Unwatched => {
                self.confirm_node();
                Some(self.start_backoff())
            }
        }
    }

    fn handle_read_error(&mut self, error: &Error) -> Option<WaitingFor> {
        // Check for a closed client first, because `ErrorClass` would count that as a refused read.
        if matches!(error.kind(), ErrorKind::Ended { .. }) {
            return self.handle_final_loss(Observation::SessionEnded);
        }
        match ErrorClass::of(error) {
            // The connection was lost before the reply.
            ErrorClass::InDoubt => Some(self.start_read()),
            ErrorClass::SessionOver => self.handle_final_loss(Observation::SessionEnded),
            // The publisher tolerates one refused read. A second one puts the lock in doubt.
            ErrorClass::Throttled | ErrorClass::Definite => {
                self.publisher.handle_refused_read(error);
                Some(self.start_backoff())
            }
        }
    }

    fn handle_removal(&mut self) -> Option<WaitingFor> {
        // If a stalled server recreates the node, delete it: no guard would own it.
        if let Some(late_create) = &self.late_create {
            late_create.remove_if_created_late(self.client(), self.node().session);
        }
        self.handle_final_loss(Observation::NodeRemoved)
    }

    /// Publishes a presumed loss. `read_again` matters only for a leader, whose loss is not final.
    fn handle_lapse(&mut self, read_again: ReadAgain) -> Option<WaitingFor> {
        let status = self.publisher.publish(Observation::Lapsed);
        if self.publisher.is_final(status) {
            return None;
        }
        Some(match read_again {
            ReadAgain::AfterBackoff => self.start_backoff(),
            ReadAgain::OnNextConnection => WaitingFor::Connection,
        })
    }

    fn handle_final_loss(&mut self, observation: Observation) -> Option<WaitingFor> {
        self.publisher.publish(observation);
        None
    }

    fn confirm_node(&mut self) {
        self.node_seen_on_connection = self.read_started_on_connection;
        self.publisher.publish_node_found();
    }

    fn start_or_delay_read(&mut self) -> WaitingFor {
        let delay = std::mem::take(&mut self.watch_delay);
        let may_wait = !delay.is_zero()
            && self.publisher.shared.get().status == LockStatus::Held
            && self.client().connection_count() == self.node_seen_on_connection;
        if may_wait { WaitingFor::Retry(self.client().sleep(delay)) } else { self.start_read() }
    }

    fn start_read(&mut self) -> WaitingFor {
        self.read_started_on_connection = self.client().connection_count();
        let has_reconnected = self.read_started_on_connection != self.node_seen_on_connection;
        let limit_to_check = if has_reconnected { self.holder_limit } else { None };
        let node = self.node().clone();
        let client = self.client().clone();
        WaitingFor::Read(Box::pin(async move {
            match limit_to_check {
                Some(holder_limit) => Box::pin(node.read_and_check_position(&client, holder_limit)).await,
                None => node.read(&client).await,
            }
        }))
    }

    fn start_backoff(&mut self) -> WaitingFor {
        WaitingFor::Retry(self.backoff.wait(&self.publisher.client))
    }

    fn client(&self) -> &Background {
        &self.publisher.client
    }

    fn node(&self) -> &GuardedNode {
        &self.publisher.node
    }
}

enum Event {
    /// The program has dropped or released the guard.
    GuardDropped,
    State(State),
    Read(Result<NodeState, Error>),
    NodeDeleted,
    /// The node must be read again: its watch has fired, or the back-off has ended.
    ReadDue,
    Lapsed,
    /// The client has stayed on a read-only server until the session may have expired.
    ReadOnlyTooLong,
    /// The session or the client has ended.
    SessionEnded,
}

/// The step in checking the node that the task currently waits for. Besides that step, it always
/// waits for a change of the session and for the end of the guard.
enum WaitingFor {
    /// The next connection. It arrives as a change of the session's state.
    Connection,
    Read(Pin<Box<dyn Future<Output = Result<NodeState, Error>> + Send>>),
    Watch(CheckedWatcher),
    /// The end of the back-off before the next read. No watch is set meanwhile.
    Retry(Sleep),
    /// The client is on a read-only server. The timer fires when the session may have expired.
    WritableServer(Sleep),
}

impl WaitingFor {
    /// Waits until the step is over.
    async fn event(&mut self) -> Event {
        match self {
            Self::Connection => pending().await,
            Self::Read(read) => Event::Read(read.await),
            Self::Watch(watcher) => match watcher.changed().await {
                Ok(Some(WatchedEventKind::NodeDeleted)) => Event::NodeDeleted,
                Ok(_) => Event::ReadDue,
                Err(_) => Event::SessionEnded,
            },
            Self::Retry(backoff) => backoff.await.map_or(Event::SessionEnded, |()| Event::ReadDue),
            Self::WritableServer(expiry) => expiry.await.map_or(Event::SessionEnded, |()| Event::ReadOnlyTooLong),
        }
    }
}

/// When the task of a leader reads the node again after a lapse.
enum ReadAgain {
    /// The connection may still be open, so no reconnect would trigger the read.
    AfterBackoff,
    /// The client is disconnected or on a read-only server, so a read would confirm nothing.
    OnNextConnection,
}

/// Sleeps until the guard lapses, on the driver's timer. Fails if the client has ended.
///
/// Like `ready_if_lapsed`, it stays pending if the guard is already lost. The task of a leader
/// keeps running after a loss, and would otherwise handle the same lapse in a busy loop.
async fn sleep_until_lapse(publisher: &StatusPublisher) -> Result<(), Error> {
    if publisher.is_lost() {
        return pending().await;
    }
    publisher.client.sleep_until_lapse().await
}

/// Completes if it is polled after the lapse. It never wakes the task, so the task must also wait
/// for [`sleep_until_lapse`].
///
/// Suppose that the lapse is at 7.5 s, and the process is paused from 7 s to 9 s. A reply may then
/// wake the task before the timer has fired. So that it does not overlook the lapse, the task
/// checks the clock whenever it wakes.
async fn ready_if_lapsed(publisher: &StatusPublisher) {
    if publisher.is_lost() {
        return pending().await;
    }
    poll_fn(|_| if publisher.detect_lapse() { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// The background task's side of a guard. Wakes the holder at each change of the status, and logs a
/// loss.
struct StatusPublisher {
    client: Background,
    node: GuardedNode,
    /// The state that the guard reads. `update` wakes the holder if its closure returns true.
    shared: Publisher<SharedState>,
    /// `StayLost` for a lock, `Recover` for a leader.
    after_presumed_loss: AfterPresumedLoss,
    /// Whether the guard counts in `Metrics::denied_holders`.
    is_denied: bool,
    /// When the guard's validity ends if the server keeps refusing to read the node. The first
    /// refusal sets it to the session's `valid_until`, and a read that finds the node clears it.
    refusal_deadline: Option<Instant>,
    /// Set after a presumed loss: the earliest time at which a server could expire the session.
    /// The task deletes a surviving node no sooner, so that the holder has time to stop.
    earliest_expiry: Option<Instant>,
}

impl StatusPublisher {
    fn new(client: Background, node: GuardedNode, shared: Publisher<SharedState>) -> Self {
        let after_presumed_loss = shared.get().after_presumed_loss;
        Self {
            client,
            node,
            shared,
            after_presumed_loss,
            is_denied: false,
            refusal_deadline: None,
            earliest_expiry: None,
        }
    }

    /// Applies `observation` to the guard's status, and returns the new status.
    fn publish(&mut self, observation: Observation) -> LockStatus {
        let SharedState { status: old_status, ignore_lapses_before, .. } = self.shared.get();
        let status = next_status(old_status, observation, self.after_presumed_loss);
        if status == PRESUMED_LOST && old_status != PRESUMED_LOST {
            self.record_presumed_loss(ignore_lapses_before);
        }
        // Log first, so that a holder that is woken by the loss finds it in the metrics.
        if let LockStatus::Lost(loss) = status {
            self.log_loss(loss);
        }
        self.shared.update(|shared| {
            let has_changed = shared.status != status;
            shared.status = status;
            has_changed
        });
        if matches!(status, LockStatus::InDoubt { .. } | PRESUMED_LOST) {
            self.record_doubt();
        }
        status
    }

    /// Records why the session has lapsed, and when a server could expire it.
    /// `ignore_lapses_before` excludes lapses from before the guard became held.
    fn record_presumed_loss(&mut self, ignore_lapses_before: Instant) {
        self.client.record_lapse_cause(ignore_lapses_before);
        self.earliest_expiry = Some(self.client.earliest_expiry(ignore_lapses_before));
    }

    /// Publishes that a read on the current connection has found the node. It bypasses `publish`,
    /// because the status and `node_seen_on_connection` must change together.
    fn publish_node_found(&mut self) {
        self.refusal_deadline = None;
        if self.is_denied {
            self.end_denial();
            Report::HolderRecovered.emit(&self.client, &self.node.path);
        }
        let Validity { connection, session_confirmed_at, .. } = self.client.check_validity();
        let mut was_in_doubt = false;
        self.shared.update(|shared| {
            // `LockGuard::status` detects a disconnect by itself. So after a reconnect, the program
            // may have seen `InDoubt` even if this task has never published it.
            let has_reconnected = shared.node_seen_on_connection != connection;
            was_in_doubt = shared.status != LockStatus::Held || has_reconnected;
            // A leader recovers here. Ignore the old lapse, or `detect_lapse` would report it
            // again.
            if shared.status == PRESUMED_LOST {
                shared.ignore_lapses_before = session_confirmed_at;
            }
            shared.node_seen_on_connection = connection;
            shared.status = next_status(shared.status, Observation::Confirmed, self.after_presumed_loss);
            was_in_doubt // whether to wake the holder
        });
        if was_in_doubt {
            self.record_doubt();
        }
    }

    /// Handles a read of the node that the server has refused, for example under overload.
    fn handle_refused_read(&mut self, error: &Error) {
        match self.refusal_deadline {
            // Many holders stop their work when they are in doubt, so tolerate one refusal. The
            // task retries quickly.
            None => self.refusal_deadline = Some(self.valid_until()),
            Some(deadline) => {
                if error.code() == Some(ErrorCode::NoAuth) {
                    self.begin_denial();
                }
                self.publish_doubt(deadline);
            }
        }
    }

    /// Counts and logs that an ACL keeps the guard in doubt. Its status alone looks like an outage.
    fn begin_denial(&mut self) {
        if !self.is_denied {
            self.is_denied = true;
            self.client.with_denied_holders(|count| *count += 1);
            Report::HolderDenied.emit(&self.client, &self.node.path);
        }
    }

    fn end_denial(&mut self) {
        if self.is_denied {
            self.is_denied = false;
            self.client.with_denied_holders(|count| *count -= 1);
        }
    }

    /// Publishes `InDoubt`. A lock's holder then decides whether to work past `valid_until`.
    ///
    /// A leader may keep leading while in doubt, so it has to be stopped: once the session has
    /// lapsed or `refusal_deadline` has passed, this publishes `Lost(Presumed)` instead.
    fn publish_doubt(&mut self, valid_until: Instant) {
        if self.is_election_guard() && (self.has_refusal_deadline_passed() || self.detect_lapse()) {
            self.publish(Observation::Lapsed);
        } else {
            self.publish(Observation::Unconfirmed { valid_until });
        }
    }

    fn has_refusal_deadline_passed(&self) -> bool {
        self.refusal_deadline.is_some_and(|deadline| deadline <= self.client.driver_time())
    }

    /// Publishes that another client has asked the holder to release the lock.
    fn publish_revoked(&self) {
        self.shared.update(|shared| {
            let is_new = !shared.is_revoked;
            shared.is_revoked = true;
            is_new
        });
    }

    fn is_election_guard(&self) -> bool {
        self.after_presumed_loss == AfterPresumedLoss::Recover
    }

    fn is_lost(&self) -> bool {
        matches!(self.shared.get().status, LockStatus::Lost(_))
    }

    fn expiry_if_presumed_lost(&self) -> Option<Instant> {
        self.earliest_expiry
    }

    /// Returns the estimated time before which the session cannot expire.
    fn valid_until(&self) -> Instant {
        self.client.valid_until().unwrap_or(self.client.driver_time())
    }

    /// Returns whether the session has lapsed since the guard became held. Like
    /// `LockGuard::status`, this reads the clock and records a lapse that is due.
    fn detect_lapse(&self) -> bool {
        self.client.check_validity().has_lapsed_since(self.shared.get().ignore_lapses_before)
    }

    fn is_final(&self, status: LockStatus) -> bool {
        is_final(status, self.after_presumed_loss)
    }

    /// A program that has seen `InDoubt` or `Lost(Presumed)` may run `guard =
    /// lock.acquire().await?`, and wait behind its old guard. So this enables a [deadlock
    /// check](super::own_blocker).
    fn record_doubt(&self) {
        let is_first_doubt = self.shared.with(|shared| {
            let is_first = !shared.was_ever_in_doubt;
            shared.was_ever_in_doubt = true;
            is_first
        });
        if is_first_doubt && !self.is_election_guard() {
            // An acquire that is already waiting now has to start the timer for that check.
            wake_waiting_acquires(&self.client);
        }
    }

    /// Logs the first loss, unless the program has caused it by releasing the guard or closing the
    /// client.
    fn log_loss(&self, loss: Loss) {
        // The guard is gone, or this client has begun to delete the node.
        let is_released = !self.shared.has_subscriber() || self.shared.get().deleter.is_some();
        if is_released || self.client.was_closed() {
            if let Some(earlier_loss) = self.shared.with(|shared| shared.loss_warning.take_due()) {
                Report::LockLost(earlier_loss).emit(&self.client, &self.node.path);
            }
        } else if self.shared.with(|shared| shared.loss_warning.take()) {
            Report::LockLost(loss).emit(&self.client, &self.node.path);
            // Warns later if the work under the guard has not stopped by then.
            warn_of_late_work(&self.client, &self.shared, &self.node.path);
        }
    }
}

/// When the client ends, the driver drops its tasks. Dropping `shared` then tells the holder of the
/// loss, but bypasses `publish`, which would log it.
impl Drop for StatusPublisher {
    fn drop(&mut self) {
        self.end_denial();
        self.log_loss(Loss::SessionOver);
    }
}

/// The holder's node, with the requests by which the task checks and deletes it.
///
/// A node's name normally contains a GUID, so its path identifies it. A name without a GUID, such
/// as a work queue's claim, can be reused: after the node is deleted, another one can appear at the
/// same path. Reads then have to compare the `czxid` as well.
#[derive(Clone)]
pub(super) struct GuardedNode {
    pub(super) session: SessionId,
    pub(super) path: String,
    /// The transaction that created the node.
    created: Zxid,
    name: NodeName,
}

#[derive(Clone, Copy)]
enum NodeName {
    Unique,
    /// A stalled server may deliver one of the holder's writes late. If the node were deleted by
    /// then, the write could hit the next node at this path. So `try_remove` waits until no such
    /// write can arrive. The tracker knows when that is.
    Reusable(LateWriteTracker),
}

pub(super) enum NodeState {
    /// The node exists, and the read has set a watch on it.
    Watched {
        /// Whether its data is `REVOKE_MARKER`.
        is_revoked: bool,
        watcher: CheckedWatcher,
    },
    /// The node exists, but the client cannot watch it: an ACL forbids the read, or the client has
    /// reached its limit of watches.
    Unwatched,
    Removed,
}

impl GuardedNode {
    pub(super) fn of(own: &OwnNode) -> Self {
        let name = if own.has_reusable_name() {
            NodeName::Reusable(LateWriteTracker::begin(own.client()))
        } else {
            NodeName::Unique
        };
        Self { session: own.session(), path: own.path().to_string(), created: own.created(), name }
    }

    /// Returns whether `stat` belongs to this node, and not to another one at the same path.
    pub(super) fn matches(&self, stat: &Stat) -> bool {
        let is_same_node = self.has_unique_name() || self.created == stat.czxid;
        stat.ephemeral_owner == self.session && is_same_node
    }

    fn has_unique_name(&self) -> bool {
        matches!(self.name, NodeName::Unique)
    }

    fn parent(&self) -> &str {
        path::parent(&self.path).unwrap_or("/")
    }

    /// Reads the node, and sets a watch on it if the client can.
    pub(super) async fn read(&self, client: &Background) -> Result<NodeState, Error> {
        // `with_lock_holder_priority` lets the read overtake the client's send queue.
        let refusal =
            match client.with_lock_holder_priority().get_data(&self.path).watch().in_session(self.session).await {
                Ok((data, stat, watcher)) if self.matches(&stat) => {
                    // Also polls the node's `Stat`, in case an ACL makes the server withhold the
                    // event.
                    let watcher = CheckedWatcher::of_data(client, &self.path, Some(stat), watcher);
                    return Ok(NodeState::Watched { is_revoked: data == REVOKE_MARKER, watcher });
                }
                Ok(_) => return Ok(NodeState::Removed),
                Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(NodeState::Removed),
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::Server(ErrorCode::NoAuth) | ErrorKind::TooManyWatches { .. }
                    ) =>
                {
                    error
                }
                Err(error) => return Err(error),
            };

        // The read was refused. Listing the session's ephemeral nodes needs no permission or watch.
        // The search is by prefix, and passes the rest of each name to this filter.
        let is_exact_name = |suffix: &str| suffix.is_empty();
        match find_own_ephemeral(client, self.session, self.parent(), path::name(&self.path), &is_exact_name).await? {
            None => Ok(NodeState::Removed),
            Some(_) if self.has_unique_name() => Ok(NodeState::Unwatched),
            // The list has only paths, so it cannot tell this node from a later one at its path.
            Some(_) => Err(refusal),
        }
    }

    /// Like [`read`](Self::read), but also lists the lock's queue to check that the node is still
    /// entitled to the lock.
    ///
    /// Restoring the servers from a backup can bring back an earlier holder's node and session. The
    /// lock then belongs to that holder again. So this function deletes the guard's own node, which
    /// makes the guard's transactions fail.
    async fn read_and_check_position(&self, client: &Background, limit: HolderLimit) -> Result<NodeState, Error> {
        let priority_client = client.with_lock_holder_priority();
        let list = priority_client.get_children(self.parent()).in_session(self.session);
        let (state, list) = join(self.read(client), list.into_future()).await;
        let state = state?;
        if matches!(state, NodeState::Removed) || matches!(&list, Err(error) if error.is_server_code(ErrorCode::NoNode))
        {
            return Ok(NodeState::Removed);
        }
        let (names, _) = list?;
        let Some(NodesAhead { lower_numbered, tied }) = limit.nodes_ahead_if_listed(path::name(&self.path), &names)
        else {
            return Ok(NodeState::Removed);
        };
        let ahead = lower_numbered + self.count_older(&priority_client, tied).await?;
        if ahead < limit.max_holders {
            return Ok(state);
        }
        // If the delete fails, the client retries it in the background.
        _ = cleanup::remove(client, self.session, NodeToDelete::AtPath { path: self.path.clone() }).await;
        Ok(NodeState::Removed)
    }

    /// Counts the `tied` nodes, those with this node's sequence number, that were created before
    /// it. Numbers repeat once the parent's counter is exhausted.
    async fn count_older(&self, client: &Client, tied: Vec<&str>) -> Result<usize, Error> {
        let mut older = 0;
        for name in tied {
            let stat = client.exists(&child(self.parent(), name)).in_session(self.session).await?;
            if stat.is_some_and(|stat| stat.czxid < self.created) {
                older += 1;
            }
        }
        Ok(older)
    }
}

impl Removable for GuardedNode {
    fn path(&self) -> String {
        self.path.clone()
    }

    /// Deletes the node, unless the node at its path is another one by now.
    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        let still_exists = match self.name {
            NodeName::Reusable(tracker) => {
                wait_until_deletable(client, session, &self.path, self.created, tracker).await?
            }
            NodeName::Unique => {
                exists_after_sync_once(client, session, &self.path).await?.is_some_and(|stat| self.matches(&stat))
            }
        };
        if !still_exists {
            return Ok(());
        }
        NodeToDelete::AtPath { path: self.path() }.try_remove(client, session).await
    }
}

/// Registers a guard under its lock's path, where the client's later acquires find it.
fn register_guard(own: &OwnNode, shared: &Observable<SharedState>) -> Entry<StatusReader> {
    Registry::add(own.client(), path::parent(own.path()).unwrap_or("/"), StatusReader { shared: shared.clone() })
}

/// Allows the guard's task to delete the node after a presumed loss.
pub(super) fn abandon(shared: &Observable<SharedState>) {
    shared.update(|shared| {
        let is_new = !shared.is_abandoned;
        shared.is_abandoned = true;
        is_new // whether to wake the task
    });
}

/// Deletes the node once the program has abandoned it and `expiry` has passed.
///
/// Suppose that the guard is presumed lost, and the client then reconnects just in time. The node
/// still exists, and blocks all contenders.
///
/// `expiry` is when a server could have expired the session. Waiting for it gives the holder as
/// much time to stop as a real expiry would.
async fn delete_when_abandoned(client: &Client, node: &GuardedNode, shared: &Publisher<SharedState>, expiry: Instant) {
    shared.wait_for(|shared| (shared.is_abandoned && !shared.closures.are_running()).then_some(())).await;
    let has_client_ended = client.sleep_until(expiry).await.is_err();
    if has_client_ended || client.session() != Some(node.session) {
        return;
    }
    // The guard may have begun to delete the node already.
    let deleter = shared.with(|shared| *shared.deleter.get_or_insert(Deleter::Task));
    if deleter == Deleter::Task {
        // Retries until the node is gone or the session ends.
        remove_in_background(client, node.session, node.clone());
    }
}
