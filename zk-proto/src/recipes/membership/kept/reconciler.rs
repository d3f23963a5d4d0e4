//! The event loop of the background task behind a [`KeptNode`](super::KeptNode).
//!
//! The node must exist with the caller's data, although sessions expire and other clients may
//! delete or change it. So after each event, the task checks the node with a watched `exists`, and
//! repairs it if needed: recreates, replaces or overwrites it. It runs one [`StepFuture`] at a
//! time, such as a create followed by a check.
//!
//! The task waits in `next_event`, records a step's result in `handle_outcome` or `handle_failure`,
//! and continues in `start_next_step`.

use std::{future::pending, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    KeptMode, KeptSpec, OnChange, OnMissingParent, Presence,
    action::{Action, KnownData, LocalView, next_action},
    removal::{KnownPath, ShouldDelete},
    status::{EndReason, KeptState, SharedStatus},
    steps::{DesiredData, Effect, KeptPath, Naming, Outcome, StepContext, StepFuture, StepKind},
};
use crate::{
    SessionId, Zxid,
    client::{Background, Error, ErrorKind, Sleep, States},
    code::ErrorCode,
    recipes::{
        nodes::orphans::forget_released_node,
        reporting::report::Report,
        requests::{
            backoff::{Backoff, jittered, throttling_backoff},
            recheck::CheckedWatcher,
            session::{self, ErrorClass, is_temporary_refusal},
        },
        tasks::{
            futures::first,
            observable::Publisher,
            registry::{Entry, Registry},
        },
    },
    record::Stat,
    session::State,
};

/// Short delays are skipped, so that an occasional repair is immediate. Delays double from 100 ms,
/// so the third repair in a row is the first to wait.
const MAX_SKIPPED_DELAY: Duration = Duration::from_millis(200);

/// A TTL node is renewed halfway to its expiry.
const RENEWALS_PER_TTL: u32 = 2;

/// How many earlier sessions the task remembers, to recognize a node that one of them still owns.
const MAX_FORMER_SESSIONS: usize = 16;

const IMPOSSIBLE_MZXID: Zxid = Zxid(-1);

/// After this many session timeouts, the other node's owner is probably alive. The node of a
/// crashed process disappears within that process's session timeout plus one server tick.
const SESSION_TIMEOUTS_BEFORE_WARNING: u32 = 2;

/// What `logged_error` holds once a blocked path has been logged.
const BLOCKED: ErrorKind = ErrorKind::Server(ErrorCode::NodeExists);

/// Keeps the node until the caller stops keeping it, or the client ends.
pub(super) async fn keep(client: Background, spec: Arc<KeptSpec>, status: Publisher<SharedStatus>) {
    let is_sequential = spec.mode == KeptMode::EphemeralSequential;
    let location = if is_sequential { Location::NotCreated } else { Location::Known(Arc::from(&*spec.path)) };
    // The client remembers the nodes that earlier `KeptNode`s gave up, to delete them if a restored
    // backup brings them back. It must not delete the new node at this path.
    forget_released_node(&client, &spec.path);
    let former_sessions = spec.former_sessions.clone();
    let mut reconciler = Reconciler {
        client,
        spec,
        status,
        former_sessions,
        location,
        session: None,
        node: NodeInSession::default(),
        known_data: None,
        blocked_timer: None,
        handled_generation: 0,
        handled_retry_requests: 0,
        backoff: Backoff::SHORT,
        may_repair_without_delay: false,
        phase: Phase::Idle,
        flush: None,
    };
    if let Some(EndReason::Remove) = reconciler.run().await {
        let removed = reconciler.remove().await;
        reconciler.status.update(|status| {
            status.removed = Some(removed);
            true // Wake `Kept::remove`.
        });
    }
}

struct Reconciler {
    client: Background,
    spec: Arc<KeptSpec>,
    status: Publisher<SharedStatus>,
    /// Earlier sessions, the latest last. The task replaces a node that one of them still owns.
    former_sessions: Vec<SessionId>,
    location: Location,
    /// The latest session, even if it has ended. `None` only before the first.
    session: Option<SessionId>,
    node: NodeInSession,
    /// Which generation of the caller's data the node had when last seen.
    known_data: Option<KnownData>,
    /// When to report that another client's node blocks the path.
    blocked_timer: Option<Sleep>,
    /// The latest generation that the task has fetched, with `acknowledge_desired_data`.
    handled_generation: u64,
    /// How many of the caller's retry requests the task has seen.
    handled_retry_requests: u64,
    backoff: Backoff,
    /// Whether a back-off has just ended, so that the next repair need not wait again.
    may_repair_without_delay: bool,
    phase: Phase,
    flush: Option<Flush>,
}

/// The task only continues to store the latest data, after a drop or while the client closes.
struct Flush {
    /// The only session in which it may write. In a later one, it could overwrite a successor's
    /// data. `None` until there is a session.
    session: Option<SessionId>,
    /// Whether the data would undo a change that this handle has not made.
    is_superseded: bool,
}

enum Phase {
    /// There is no session to work in, or the node is being removed.
    Idle,
    Stepping(StepFuture),
    Watching,
    BackingOff(Sleep),
    /// Backing off after the server has refused a request. A watch event or new data ends this
    /// delay early.
    Refused(Sleep),
}

impl Reconciler {
    /// Handles events until the caller stops keeping the node, and returns the caller's reason.
    /// Returns `None` if the client closes first, or after a [`Flush`].
    async fn run(&mut self) -> Option<EndReason> {
        let mut states = self.client.states();
        loop {
            if self.flush.is_some() && self.has_flush_ended() {
                return None;
            }
            // An event can change the path, so protect it anew in each iteration. No cleanup can
            // run between two iterations, because the driver polls one task at a time.
            let _protection = self.protect_from_cleanup();
            self.update_blocked_timer();
            match self.next_event(&mut states).await {
                Event::Stop(EndReason::Remove) => return Some(EndReason::Remove),
                Event::Stop(EndReason::Leave) | Event::State(None) if self.flush.is_none() => self.begin_flush(),
                Event::Stop(EndReason::Leave) | Event::State(None) => return None,
                Event::State(Some(state)) => self.handle_state(&state),
                Event::CallerRequest => self.handle_caller_request(),
                Event::StepDone(outcome) => self.handle_outcome(outcome),
                Event::NodeChanged(Ok(())) => self.start_check(),
                Event::BackedOff => {
                    self.may_repair_without_delay = true;
                    self.start_check();
                }
                // The watch has ended with its session, which `handle_state` deals with.
                Event::NodeChanged(Err(_)) => self.node.watcher = None,
                Event::BlockedTooLong => self.report_blocked(),
                Event::TtlRenewalDue => {
                    self.node.ttl_timer = None;
                    self.start(StepContext::renew_ttl);
                }
            }
        }
    }

    fn begin_flush(&mut self) {
        self.flush = Some(Flush { session: self.client.session(), is_superseded: false });
        // The running step may be about to undo another client's change. Dropping it cancels its
        // unsent requests, and the check shows whether it came too late for that.
        let current_mzxid = self.node.last_stat.map(|stat| stat.mzxid);
        let has_foreign_change = self.status.get().own_mzxid.is_some_and(|own| Some(own) != current_mzxid);
        if has_foreign_change && matches!(self.phase, Phase::Stepping(_)) {
            self.start_check();
        }
    }

    /// Returns whether the data is stored, or has to be given up.
    fn has_flush_ended(&mut self) -> bool {
        let SharedStatus { unsent, state, has_detach_failed, .. } = self.status.get();
        let (Some(flush), Some(_)) = (&mut self.flush, unsent) else { return true };
        let session = self.client.session();
        flush.session = flush.session.or(session);
        let reason = match state {
            // This failure has been logged.
            KeptState::Failed(_) => None,
            _ if flush.session != session => Some("its session has ended"),
            _ if flush.is_superseded => Some("another writer has changed the node"),
            KeptState::Blocked { .. } => Some("another client's node is at the path"),
            KeptState::Pending | KeptState::Present(_) | KeptState::Ended => return false,
        };
        if let Some(reason) = reason {
            Report::KeptDataGivenUp(reason).emit(&self.client, &self.spec.path);
        }
        self.status.with(|status| status.unsent = None);
        if !has_detach_failed {
            self.client.count_abandoned_write();
        }
        true
    }

    /// Ends a flush instead of undoing a change that has followed this handle's last write, such as
    /// a successor's data or the program's own delete. `current` is the node that a write would
    /// replace.
    fn give_way_to_later_change(&mut self, current: Option<Stat>) -> bool {
        let Some(flush) = &mut self.flush else { return false };
        let SharedStatus { own_mzxid, at_drop, .. } = self.status.get();
        flush.is_superseded = match own_mzxid {
            Some(own) => current.is_none_or(|stat| stat.mzxid != own),
            None => at_drop.is_some_and(|at_drop| at_drop.has_changed_since(&self.client, current, self.node.was_seen)),
        };
        flush.is_superseded
    }

    /// After a create loses its reply, another task deletes any duplicate node. It spares this node
    /// until the returned entry is dropped.
    fn protect_from_cleanup(&self) -> Option<Entry<KeptPath>> {
        self.location.path().map(|path| Registry::add(&self.client, path, KeptPath))
    }

    /// Waits for the next event.
    ///
    /// The task always wakes when the caller stops it, when the session's state changes, and when
    /// another client's node has blocked the path for too long. Other events depend on its
    /// [`Phase`]:
    ///
    /// | phase | waits for |
    /// |---|---|
    /// | `Idle` | nothing else |
    /// | `Stepping` | the replies to its requests |
    /// | `Watching` | a watch event, the time to renew a TTL, new data, or a retry request |
    /// | `Refused` (by the server) | the events of `Watching`, or the end of the delay |
    /// | `BackingOff` | the end of the delay, or a retry request |
    async fn next_event(&mut self, states: &mut States) -> Event {
        let is_flushing = self.flush.is_some();
        let next_state = async { if is_flushing { states.next().await } else { states.next_while_open().await } };
        let handled_generation = self.handled_generation;
        let handled_retries = self.handled_retry_requests;
        let wants_data = matches!(self.phase, Phase::Watching | Phase::Refused(_));
        let wants_retries = wants_data || matches!(self.phase, Phase::BackingOff(_));
        let caller_event = self.status.wait_for(|status| {
            if let Some(reason) = status.ending.filter(|reason| !is_flushing || *reason == EndReason::Remove) {
                return Some(Event::Stop(reason));
            }
            let has_new_data = wants_data && status.generation != handled_generation;
            let has_retry_request = wants_retries && status.retry_requests != handled_retries;
            (has_new_data || has_retry_request).then_some(Event::CallerRequest)
        });
        let phase = &mut self.phase;
        let watcher = &mut self.node.watcher;
        let ttl_timer = &mut self.node.ttl_timer;
        let phase_event = async {
            match phase {
                Phase::Idle => pending().await,
                Phase::Stepping(step) => Event::StepDone(step.as_mut().await),
                Phase::BackingOff(sleep) => {
                    elapsed(sleep).await;
                    Event::BackedOff
                }
                Phase::Refused(sleep) => first! {
                    event = node_change_or_renewal_due(watcher, ttl_timer) => event,
                    () = elapsed(sleep) => Event::BackedOff,
                },
                Phase::Watching => node_change_or_renewal_due(watcher, ttl_timer).await,
            }
        };
        first! {
            event = caller_event => event,
            state = next_state => Event::State(state),
            event = phase_event => event,
            () = elapsed_if_set(&mut self.blocked_timer) => Event::BlockedTooLong,
        }
    }

    fn handle_caller_request(&mut self) {
        match self.status.get().state {
            // The watch reports any change, so choose the next step from the last check's `Stat`.
            KeptState::Present(_) if matches!(self.phase, Phase::Watching) => self.start_next_step(),
            _ => self.start_check(),
        }
    }

    /// Checks the node. If it is sequential and has no path yet, creates it instead.
    fn start_check(&mut self) {
        if self.location.is_known() { self.start(StepContext::check) } else { self.start_create() }
    }

    fn start_create(&mut self) {
        if self.give_way_to_later_change(None) {
            return;
        }
        let desired = self.acknowledge_desired_data();
        self.node.last_create = Some(desired.data.clone());
        match self.location {
            Location::Known(_) => self.start(|context| context.create(desired)),
            Location::InDoubt => self.start(|context| context.find_or_create_sequential(desired)),
            Location::NotCreated => {
                self.location = Location::InDoubt;
                self.start(|context| context.create_sequential(desired));
            }
        }
    }

    fn start_write(&mut self, current: Stat) {
        if self.give_way_to_later_change(Some(current)) {
            return;
        }
        let desired = self.acknowledge_desired_data();
        self.node.last_write = Some(desired.data.clone());
        self.start(|context| context.write(current, desired));
    }

    fn back_off(&mut self, phase: Phase) {
        // Marks earlier `retry` and `set_data` calls as handled, so they cannot end the delay.
        self.acknowledge_desired_data();
        self.phase = phase;
    }

    /// Returns the caller's latest data. Also marks its data changes and retry requests so far as
    /// handled, so that they cause no further event.
    fn acknowledge_desired_data(&mut self) -> DesiredData {
        let status = self.status.get();
        self.handled_generation = status.generation;
        self.handled_retry_requests = status.retry_requests;
        DesiredData { data: status.data, generation: status.generation }
    }

    fn context(&self, session: SessionId) -> StepContext {
        // A sequential node without a number has only its prefix.
        let path = self.location.path().cloned().unwrap_or_else(|| self.spec.path.as_str().into());
        StepContext { client: self.client.clone(), spec: self.spec.clone(), session, path }
    }

    fn start<F: Future<Output = Outcome> + Send + 'static>(&mut self, step: impl FnOnce(StepContext) -> F) {
        self.phase = match self.session {
            Some(session) => Phase::Stepping(Box::pin(step(self.context(session)))),
            None => Phase::Idle,
        };
    }
}

/// Session changes: the task checks the node after a reconnect, and starts over in a new session.
impl Reconciler {
    fn handle_state(&mut self, state: &State) {
        match state {
            State::Connected { session, .. } if self.session == Some(*session) => {
                // A step's pending requests continue on the new connection, or report their lost
                // reply, so no extra check is needed.
                if !matches!(self.phase, Phase::Stepping(_)) {
                    self.start_check();
                }
            }
            State::Connected { session, .. } => self.handle_new_session(*session),
            // The session may still be resumed, so the phase stays. `Pending` tells the caller that
            // the node is not known to exist.
            State::PresumedLost => self.publish(KeptState::Pending),
            State::Connecting | State::Ended(_) => {
                self.publish(KeptState::Pending);
                self.phase = Phase::Idle;
            }
            State::Suspended { .. } => {}
        }
    }

    fn handle_new_session(&mut self, session: SessionId) {
        self.finalize_name(session);
        self.switch_session(session);
        self.forget_node_state();
        self.backoff.reset();
        self.may_repair_without_delay = false;
        self.publish(KeptState::Pending);
        // An ephemeral node ends with its session. A persistent one outlives it, so if the task has
        // already seen its data (`known_data`), it probably still exists.
        let expects_node = !self.spec.mode.is_ephemeral() && self.known_data.is_some();
        // A flush must first see whether the node was deleted after the drop.
        if expects_node || self.flush.is_some() { self.start_check() } else { self.start_create() }
    }

    /// Replaces the node's provisional name, if it has one. A unique id in the name is derived from
    /// the first session's id, so it is not known earlier.
    fn finalize_name(&mut self, session: SessionId) {
        let Some(name) = Arc::make_mut(&mut self.spec).pending_name.take() else { return };
        Arc::make_mut(&mut self.spec).rename(name.finalize(&self.client, Some(session)));
        if let Location::Known(path) = &mut self.location {
            *path = self.spec.path.as_str().into();
        }
    }

    fn switch_session(&mut self, session: SessionId) {
        let Some(previous) = self.session.replace(session) else { return };
        self.former_sessions.push(previous);
        if self.former_sessions.len() > MAX_FORMER_SESSIONS {
            self.former_sessions.remove(0);
        }
    }

    fn forget_node_state(&mut self) {
        if self.spec.mode.is_ephemeral() {
            self.known_data = None;
        } else if let Some(known) = &mut self.known_data {
            // The task rereads the data only if the `mzxid` differs. Force that read: if the
            // servers have lost their data, they reuse zxids, and an equal one proves nothing.
            known.mzxid = IMPOSSIBLE_MZXID;
        }
        // Any node that an unanswered sequential create has made ends with the old session, so the
        // task need not search for it.
        if self.location == Location::InDoubt {
            self.location = Location::NotCreated;
        }
        self.node = NodeInSession::default();
    }
}

/// Recording the outcome of a step.
impl Reconciler {
    /// Stores the results of a step and its check, and chooses the next step from them. For
    /// example, if a `setData` and its check return the same `mzxid`, the node still has the data
    /// that was written.
    fn handle_outcome(&mut self, Outcome { effect, check }: Outcome) {
        // A later removal uses this flag to decide whether there may be a node to delete.
        self.node.is_seen_or_maybe_written |= effect.may_have_written();
        let (stat_freshness, check_error) = match check {
            Some(Ok((stat, watcher))) => {
                self.node.is_seen_or_maybe_written |= stat.is_some();
                self.node.was_seen |= stat.is_some();
                self.node.last_stat = stat;
                self.node.watcher = Some(watcher);
                (StatFreshness::Fresh, None)
            }
            Some(Err(error)) => (StatFreshness::Stale, Some(error)),
            // The step had no check.
            None => (StatFreshness::Stale, None),
        };

        match effect {
            // The step was only a check.
            Effect::Nothing => self.continue_after_check(check_error),
            Effect::Wrote { generation, mzxid } => {
                self.record_write(generation, mzxid);
                self.continue_after_check(check_error);
            }
            // The next three steps have no check, and so no `check_error`.
            Effect::SequentialCreated { path, stat, generation } => {
                self.location = Location::Known(path.into());
                // If a search found the node after a lost reply, its data is unknown (`None`).
                self.known_data = generation.map(|generation| KnownData { generation, mzxid: stat.mzxid });
                // The server chose the name, so the node could not be watched earlier.
                self.start_check();
            }
            // Another client may have changed the data.
            Effect::Read { data, stat } => self.accept_or_overwrite(data, stat),
            // The step has renewed the node's TTL.
            Effect::Touched => {
                self.schedule_ttl_renewal();
                self.start_next_step();
            }
            // The step's own error takes precedence over `check_error`.
            Effect::Failed { error, step } => self.handle_failure(&error, step, stat_freshness),
        }
    }

    fn continue_after_check(&mut self, check_error: Option<Error>) {
        match check_error {
            None => self.start_next_step(),
            Some(error) => self.handle_failure(&error, StepKind::Check, StatFreshness::Stale),
        }
    }

    fn record_write(&mut self, generation: u64, mzxid: Option<Zxid>) {
        self.status.with(|status| status.note_stored(generation));
        // `mzxid` is `None` after a create in a multi, if a restored server repeats a zxid.
        // Use the check's `mzxid` then, if version 0 shows that nothing was written since.
        let checked_mzxid = self.node.last_stat.filter(|stat| stat.version == 0).map(|stat| stat.mzxid);
        self.known_data = mzxid.or(checked_mzxid).map(|mzxid| KnownData { generation, mzxid });
        if let Some(known) = self.known_data {
            self.record_own_mzxid(known.mzxid);
        }
    }

    fn record_own_mzxid(&self, mzxid: Zxid) {
        self.status.with(|status| status.own_mzxid = Some(mzxid));
    }

    fn schedule_ttl_renewal(&mut self) {
        if let KeptMode::Ttl(ttl) = self.spec.mode {
            self.node.ttl_timer = Some(self.client.sleep(ttl / RENEWALS_PER_TTL));
        }
    }
}

/// Choosing the next step: create, read, write, replace or wait.
impl Reconciler {
    /// Chooses the step from `last_stat`. The node must have been checked, so `None` means that it
    /// is missing.
    fn start_next_step(&mut self) {
        let Some(session) = self.session else { return };
        let generation = self.acknowledge_desired_data().generation;
        let view = LocalView {
            session,
            former_sessions: &self.former_sessions,
            is_ephemeral: self.spec.mode.is_ephemeral(),
            on_foreign: self.spec.on_foreign,
            generation,
            known: self.known_data,
        };
        let last_stat = self.node.last_stat;
        match (next_action(last_stat.as_ref(), &view), last_stat) {
            (Action::Create, _) | (_, None) => self.recreate(),
            (Action::UpToDate, Some(stat)) => {
                // No repair is needed, so a later one must not reuse a delay that has just ended.
                self.may_repair_without_delay = false;
                self.publish_up_to_date(stat, generation);
                self.renew_ttl_or_watch();
            }
            (Action::Read, Some(stat)) => {
                self.publish_present_with_unconfirmed_data(stat);
                self.start(StepContext::read);
            }
            (Action::Write, Some(stat)) => {
                self.publish_present_with_unconfirmed_data(stat);
                self.start_write(stat);
            }
            // In the remaining cases, the node has the wrong owner or mode.
            (Action::TakeOver, Some(stat)) => self.repair_or_back_off(|reconciler| reconciler.start_take_over(stat)),
            // The parent was recreated, so its sequence numbers restarted, and another client got
            // this node's number. Get a new one.
            (Action::Wait | Action::Fail, _) if self.spec.mode == KeptMode::EphemeralSequential => {
                self.location = Location::NotCreated;
                self.repair_or_back_off(Self::start_create);
            }
            (Action::Wait, Some(stat)) => {
                self.publish(KeptState::Blocked { owner: stat.ephemeral_owner });
                self.phase = Phase::Watching;
            }
            (Action::Fail, _) => self.fail_on_foreign_node(),
        }
    }

    /// Waits for the next change, unless a TTL node has no renewal timer. Only a completed renewal
    /// starts that timer, so such a node is renewed now.
    fn renew_ttl_or_watch(&mut self) {
        let needs_renewal = matches!(self.spec.mode, KeptMode::Ttl(_)) && self.node.ttl_timer.is_none();
        if needs_renewal {
            self.start(StepContext::renew_ttl);
        } else {
            self.phase = Phase::Watching;
        }
    }

    /// Replaces the node with one that this client creates.
    fn start_take_over(&mut self, current: Stat) {
        if self.give_way_to_later_change(Some(current)) {
            return;
        }
        let desired = self.acknowledge_desired_data();
        self.start(|context| context.take_over(current, desired));
    }

    fn recreate(&mut self) {
        self.known_data = None;
        self.publish(KeptState::Pending);
        self.repair_or_back_off(Self::start_create);
    }

    /// Handles the result of a read. If another client has changed the data, [`OnChange`] decides
    /// whether to overwrite it, or to accept it as the desired data.
    fn accept_or_overwrite(&mut self, data: Bytes, stat: Stat) {
        let desired = self.acknowledge_desired_data();
        self.node.last_stat = Some(stat);
        let differs = data != desired.data;
        // A write whose reply was lost shows only in the data. A node that already has the caller's
        // data needs no write, and counts as written too.
        let was_sent = [&self.node.last_write, &self.node.last_create].iter().any(|own| own.as_ref() == Some(&data));
        if was_sent || (!differs && !self.status.get().is_accepted) {
            self.record_own_mzxid(stat.mzxid);
        }
        if differs && self.overwrites_foreign_data() {
            self.publish_present_with_unconfirmed_data(stat);
            return self.repair_or_back_off(|reconciler| reconciler.start_write(stat));
        }
        self.known_data = Some(KnownData { generation: desired.generation, mzxid: stat.mzxid });
        if differs {
            self.accept(data, desired.generation);
        }
        // Reports the node as up to date, or writes data that the caller has set meanwhile.
        self.start_next_step();
    }

    /// Returns whether to overwrite data that another client has written. Even with `Accept`, the
    /// caller's latest data must be written once, or it would be lost.
    fn overwrites_foreign_data(&self) -> bool {
        let has_written_latest = self.known_data.is_some_and(|known| known.generation == self.handled_generation);
        self.spec.on_change != OnChange::Accept || !has_written_latest
    }

    /// Makes `data` the desired data, unless the caller has set new data since `generation`.
    fn accept(&self, data: Bytes, generation: u64) {
        self.status.update(|status| {
            let is_accepted = status.generation == generation;
            if is_accepted {
                status.data = data;
                status.is_accepted = true;
            }
            is_accepted
        });
    }

    /// Runs `repair` now, or starts a delay if repairs are too frequent, so that the task does not
    /// fight another client at full speed. When the delay ends, the task sets
    /// `may_repair_without_delay` and checks the node again.
    fn repair_or_back_off(&mut self, repair: impl FnOnce(&mut Self)) {
        if self.may_repair_without_delay {
            self.may_repair_without_delay = false;
            return repair(self);
        }
        // The delays start over after a quiet period.
        let delay = self.backoff.next_delay(self.client.driver_time());
        if delay <= MAX_SKIPPED_DELAY {
            return repair(self);
        }
        let sleep = self.client.sleep(jittered(&self.client, delay));
        self.back_off(Phase::BackingOff(sleep));
    }
}

/// Handling a failed step.
///
/// Suppose a create fails with `NodeExists`. The step's check has returned the `Stat` of the
/// existing node, so the task can choose its next step at once.
///
/// | why the step failed | what the task does |
/// |---|---|
/// | the reply was lost, or the node has changed | chooses the next step from the node's `Stat` |
/// | the session has ended | waits for a new one |
/// | throttling | backs off |
/// | a refusal: an ACL, a quota or a read-only server | reports it, and retries after a back-off or a watch event |
/// | another error that needs intervention, such as an ephemeral parent | reports it, and schedules no retry |
/// | any other error | reports it, and backs off |
impl Reconciler {
    fn handle_failure(&mut self, error: &Error, step: StepKind, freshness: StatFreshness) {
        self.location.record_whether_in_doubt(step);
        match ErrorClass::of(error) {
            ErrorClass::InDoubt => self.handle_lost_reply(step, freshness),
            ErrorClass::SessionOver => {
                self.publish(KeptState::Pending);
                self.phase = Phase::Idle;
            }
            ErrorClass::Throttled => {
                // Without the check's result, the task cannot rule out that the node was deleted.
                if step == StepKind::Check {
                    self.publish(KeptState::Pending);
                }
                self.back_off(Phase::BackingOff(throttling_backoff(&self.client)));
            }
            ErrorClass::Definite => self.handle_definite_error(error, step, freshness),
        }
    }

    fn handle_lost_reply(&mut self, step: StepKind, freshness: StatFreshness) {
        if step == StepKind::RenewTtl && freshness == StatFreshness::Stale {
            // Renewing twice does no harm, so resend without a check.
            return self.start(StepContext::renew_ttl);
        }
        // Only the node can show whether the request was applied.
        self.act_or_recheck(freshness);
    }

    fn handle_definite_error(&mut self, error: &Error, step: StepKind, freshness: StatFreshness) {
        if self.is_due_to_changed_node(error, step) {
            return self.act_or_recheck(freshness);
        }
        match (step, error.code()) {
            // The node has disappeared before its TTL was renewed.
            (StepKind::RenewTtl, Some(ErrorCode::NoNode)) => self.start_check(),
            // `NoNode` normally needs intervention. But here the parents were just created and have
            // vanished again, so a retry can succeed.
            (StepKind::Create, Some(ErrorCode::NoNode)) if self.spec.on_missing_parent == OnMissingParent::Create => {
                self.fail_and_retry_later(error);
            }
            // No watch fires when an operator creates the chroot, or changes an ACL.
            _ if matches!(error.kind(), ErrorKind::NoChroot(_) | ErrorKind::OpenNode(_)) => {
                self.fail_and_retry_later(error);
            }
            // The task would overwrite another client's data anyway, so it can skip the read.
            (StepKind::Read, Some(ErrorCode::NoAuth)) if self.overwrites_foreign_data() => {
                self.overwrite_unreadable_node();
            }
            // This must precede the next arm, which would not retry ACL and quota errors.
            _ if is_temporary_refusal(error) => self.handle_refusal(error, step, freshness),
            _ if needs_intervention(error) => self.fail_without_retry_timer(error),
            _ => self.fail_and_retry_later(error),
        }
    }

    /// The ACL may allow writes but no reads, so this writes the data without comparing it.
    fn overwrite_unreadable_node(&mut self) {
        let Some(stat) = self.node.last_stat else { return self.start_check() };
        self.repair_or_back_off(|reconciler| reconciler.start_write(stat));
    }

    fn is_due_to_changed_node(&self, error: &Error, step: StepKind) -> bool {
        match error.code() {
            Some(ErrorCode::NodeExists) => {
                // A sequential node has no path until the server has picked its number.
                let has_path_to_check = self.location.is_known();
                // `TakeOver` creates the node too, after deleting another owner's.
                has_path_to_check && matches!(step, StepKind::Create | StepKind::TakeOver)
            }
            Some(ErrorCode::NoNode | ErrorCode::BadVersion) => {
                matches!(step, StepKind::TakeOver | StepKind::Write | StepKind::Read)
            }
            _ => false,
        }
    }

    fn handle_refusal(&mut self, error: &Error, step: StepKind, freshness: StatFreshness) {
        let node_exists = freshness == StatFreshness::Fresh && self.node.last_stat.is_some();
        if step == StepKind::Create && node_exists {
            // The server checks permissions before existence, so the refusal hides a `NodeExists`.
            // The check has found the node, so continue with it.
            return self.start_next_step();
        }
        self.publish_failure(error);
        let delay = self.backoff.wait(&self.client);
        self.back_off(Phase::Refused(delay));
    }

    fn act_or_recheck(&mut self, freshness: StatFreshness) {
        match freshness {
            StatFreshness::Fresh => self.start_next_step(),
            StatFreshness::Stale => self.start_check(),
        }
    }

    /// Gives up because another owner's node is at the path, and the policy is `OnForeign::Fail`.
    fn fail_on_foreign_node(&mut self) {
        self.fail_without_retry_timer(&ErrorKind::Server(ErrorCode::NodeExists).into());
        self.unwatch_unless_create_may_be_late();
    }

    /// Drops the watch, unless a stalled server may still apply a create whose reply was lost. That
    /// create can succeed once the other node is deleted, so the task must see the deletion.
    fn unwatch_unless_create_may_be_late(&mut self) {
        // The tracker of the oldest lost create covers the later ones too.
        match self.spec.lost_creates.oldest_tracker() {
            Some(tracker) => tracker.clear_unless_may_be_late(&self.client, &mut self.node.watcher),
            None => self.node.watcher = None,
        }
    }

    /// Reports `error`. The task retries only if a watch fires, the client reconnects, or the
    /// caller sets data or asks for a retry.
    fn fail_without_retry_timer(&mut self, error: &Error) {
        self.publish_failure(error);
        self.phase = Phase::Watching;
    }

    fn fail_and_retry_later(&mut self, error: &Error) {
        self.publish_failure(error);
        let delay = self.backoff.wait(&self.client);
        self.back_off(Phase::BackingOff(delay));
    }
}

/// Publishing the state to the handle, and logging failures, recoveries, and a path that another
/// client's node blocks for too long.
///
/// Each problem is logged once: `logged_error` remembers it until the node has the desired data.
impl Reconciler {
    /// Publishes `state`, and wakes the handle's waiters if it has changed.
    fn publish(&self, state: KeptState) {
        self.status.update(|status| status.publish(state));
    }

    fn publish_failure(&self, error: &Error) {
        let mut is_new = false;
        self.status.update(|status| {
            is_new = status.logged_error.as_ref() != Some(error);
            status.logged_error = Some(error.clone());
            status.publish(KeptState::Failed(error.clone()))
        });
        if is_new {
            Report::KeptNodeFailed(error.clone()).emit(&self.client, &self.spec.path);
        }
    }

    /// Reports that the node exists, although its data may differ from the caller's.
    fn publish_present_with_unconfirmed_data(&self, stat: Stat) {
        if let Some(presence) = self.unconfirmed_presence(stat) {
            self.publish(KeptState::Present(presence));
        }
    }

    /// Reports that the node has this `generation` of the caller's data. The caller may have set a
    /// newer one by now.
    fn publish_up_to_date(&self, stat: Stat, generation: u64) {
        let Some(presence) = self.unconfirmed_presence(stat) else { return };
        let mut has_recovered = false;
        self.status.update(|status| {
            has_recovered = status.logged_error.take().is_some();
            status.note_stored(generation);
            let is_current = generation == status.generation;
            status.publish(KeptState::Present(Presence { is_current, ..presence }))
        });
        if has_recovered {
            Report::KeptNodeRecovered.emit(&self.client, &self.spec.path);
        }
    }

    /// Returns `None` while the number of a sequential node is unknown.
    fn unconfirmed_presence(&self, stat: Stat) -> Option<Presence> {
        let path = self.location.path()?.clone();
        Some(Presence { path, created: stat.czxid, is_current: false })
    }

    /// Starts or stops the timer that leads to `report_blocked`.
    fn update_blocked_timer(&mut self) {
        let is_unreported = self.status.with(|status| {
            matches!(status.state, KeptState::Blocked { .. })
                && status.logged_error.as_ref().map(Error::kind) != Some(&BLOCKED)
        });
        if !is_unreported {
            self.blocked_timer = None;
            return;
        }
        match self.client.state() {
            State::Connected { timeout, .. } => {
                self.blocked_timer.get_or_insert_with(|| self.client.sleep(timeout * SESSION_TIMEOUTS_BEFORE_WARNING));
            }
            // The other node may disappear unnoticed during an outage, so stop the timer.
            _ => self.blocked_timer = None,
        }
    }

    fn report_blocked(&mut self) {
        self.blocked_timer = None;
        if let KeptState::Blocked { owner } = self.status.get().state {
            // The state is unchanged, so use `with`, which wakes no waiter.
            self.status.with(|status| status.logged_error = Some(BLOCKED.into()));
            Report::KeptNodeBlocked(owner).emit(&self.client, &self.spec.path);
        }
    }
}

/// Deleting the node when the caller removes it.
///
/// The task may be in the middle of a step, such as a create. Its [`Location`] says what to delete:
///
/// * `Known`: the node at the full path. A non-sequential node is always `Known`.
/// * `InDoubt`: a sequential create is unanswered, so only the name prefix is known.
/// * `NotCreated`: nothing.
///
/// Even if there is no node now, a stalled server may still apply a create whose reply was lost.
/// The client then deletes that node in the background.
impl Reconciler {
    async fn remove(&mut self) -> Result<(), Error> {
        // A search by name prefix may match another node, unless the prefix has a UUID. So without
        // one, try to learn the full path first.
        if self.location == Location::InDoubt && !self.spec.has_uuid_in_name {
            self.wait_for_sequence_number().await;
        }
        if self.is_refused_without_node() {
            // Skip the needless delete, which the server might refuse too.
            if let Some(session) = self.session {
                self.delete_if_created_late(session);
            }
            return Ok(());
        }
        // Drop the running step, which cancels its unsent requests.
        self.phase = Phase::Idle;
        let session = match self.session {
            Some(session) => session,
            // The task has never had a session, so it has created nothing.
            None if self.spec.mode.is_ephemeral() => return Ok(()),
            // A persistent node may exist from an earlier run of the program.
            None => session::wait_for_session(&self.client).await?,
        };
        self.remove_in(session).await
    }

    /// Returns whether the server refused the last step, and there is no node to delete. That is
    /// certain only for an ephemeral node, because a persistent one may predate this session.
    fn is_refused_without_node(&self) -> bool {
        let may_exist_in_session = self.node.is_seen_or_maybe_written;
        self.spec.mode.is_ephemeral() && matches!(self.phase, Phase::Refused(_)) && !may_exist_in_session
    }

    /// Waits for the running step, if any: the create, or a search for its node after a lost reply.
    async fn wait_for_sequence_number(&mut self) {
        let Phase::Stepping(running) = &mut self.phase else { return };
        match running.await.effect {
            Effect::SequentialCreated { path, .. } => self.location = Location::Known(path.into()),
            Effect::Failed { step, .. } => self.location.record_whether_in_doubt(step),
            // These cannot occur while the path is unknown.
            Effect::Nothing | Effect::Wrote { .. } | Effect::Read { .. } | Effect::Touched => {}
        }
    }

    async fn remove_in(&mut self, session: SessionId) -> Result<(), Error> {
        let known_path = match self.location {
            Location::Known(_) => KnownPath::Full,
            Location::InDoubt => KnownPath::Prefix,
            Location::NotCreated => {
                self.delete_if_created_late(session);
                return Ok(());
            }
        };
        // A removal continues after its call has timed out or was cancelled, perhaps through a long
        // outage. By then, a successor may have replaced or overwritten the node. Persistent nodes
        // have no owner, so only the zxids and the data tell.
        let seen = self.node.last_stat.filter(|stat| stat.ephemeral_owner == SessionId::NONE);
        let status = &self.status;
        let last_write = &self.node.last_write;
        let should_delete = |stat: &Stat| match seen.filter(|_| !status.has_subscriber()) {
            Some(seen) if seen.czxid != stat.czxid => ShouldDelete::No,
            // The change may be this task's own write, whose reply it has not seen.
            Some(seen) if seen.mzxid != stat.mzxid => {
                last_write.clone().map_or(ShouldDelete::No, ShouldDelete::IfDataIs)
            }
            _ => ShouldDelete::Yes,
        };
        self.context(session).remove(known_path, &should_delete).await
    }

    fn delete_if_created_late(&self, session: SessionId) {
        // A late sequential create can get any number. No node is kept any more, so spare none.
        let naming = if self.location.is_known() { Naming::Fixed } else { Naming::Sequential { kept_path: None } };
        self.context(session).sweep_late_creates(naming);
    }
}

/// Where the node is. Only a sequential node can lack a path, because the server picks its number.
#[derive(PartialEq, Eq)]
enum Location {
    /// The node is at this path, if it exists.
    Known(Arc<str>),
    /// A sequential node has yet to be created.
    NotCreated,
    /// A sequential create is in flight or has lost its reply. The node may exist, with any number.
    InDoubt,
}

impl Location {
    fn path(&self) -> Option<&Arc<str>> {
        match self {
            Self::Known(path) => Some(path),
            Self::NotCreated | Self::InDoubt => None,
        }
    }

    fn is_known(&self) -> bool {
        matches!(self, Self::Known(_))
    }

    /// Records whether a sequential node may exist after a step has failed.
    fn record_whether_in_doubt(&mut self, failed_step: StepKind) {
        *self = match (&*self, failed_step) {
            (Self::Known(_), _) => return,
            // A create has lost its reply, and the search for its node has failed.
            (_, StepKind::FindSequential) => Self::InDoubt,
            // A lost reply leads to that search, so any other failure has left no node.
            _ => Self::NotCreated,
        };
    }
}

/// The node's state in the current session. A new session starts with the default.
#[derive(Default)]
struct NodeInSession {
    /// Tells `remove` that there may be a node to delete.
    is_seen_or_maybe_written: bool,
    /// `None` if the node was missing at the last check, or has not been checked.
    last_stat: Option<Stat>,
    /// The data of the task's latest `setData`, whether or not it was applied.
    last_write: Option<Bytes>,
    /// The same, for its latest create.
    last_create: Option<Bytes>,
    /// Whether any check has found the node.
    was_seen: bool,
    watcher: Option<CheckedWatcher>,
    /// When to renew the node's TTL.
    ttl_timer: Option<Sleep>,
}

enum Event {
    Stop(EndReason),
    /// The caller has set new data, or asked for a retry.
    CallerRequest,
    /// The session's state has changed. `None` if the client is closing.
    State(Option<State>),
    /// The requests of `Phase::Stepping`, such as a create of the node, have completed.
    StepDone(Outcome),
    /// `Err` if the watch has ended without an event.
    NodeChanged(Result<(), Error>),
    TtlRenewalDue,
    BackedOff,
    /// It is time to report that another client's node blocks the path.
    BlockedTooLong,
}

/// Whether the failed step has checked the node, and so updated `last_stat`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StatFreshness {
    Fresh,
    Stale,
}

async fn node_change_or_renewal_due(watcher: &mut Option<CheckedWatcher>, ttl_timer: &mut Option<Sleep>) -> Event {
    let changed = async {
        match watcher {
            Some(watcher) => watcher.changed().await.map(|_| ()),
            None => pending().await,
        }
    };
    first! {
        changed = changed => Event::NodeChanged(changed),
        () = elapsed_if_set(ttl_timer) => Event::TtlRenewalDue,
    }
}

async fn elapsed_if_set(sleep: &mut Option<Sleep>) {
    match sleep {
        Some(sleep) => elapsed(sleep).await,
        None => pending().await,
    }
}

/// Waits for the end of a delay. Stays pending if the client has ended: `Event::State` reports
/// that.
async fn elapsed(sleep: &mut Sleep) {
    if sleep.await.is_err() {
        pending().await
    }
}

/// Returns whether the error would recur until an operator steps in, for example by changing an
/// ACL. `Kept::established` then fails instead of waiting.
pub(in crate::recipes) fn needs_intervention(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::Server(_) | ErrorKind::Multi(_) => matches!(
            error.code(),
            Some(
                ErrorCode::NoAuth
                    | ErrorCode::InvalidAcl
                    | ErrorCode::BadArguments
                    | ErrorCode::NoChildrenForEphemerals
                    | ErrorCode::NodeExists
                    | ErrorCode::NoNode
                    | ErrorCode::NotEmpty
                    | ErrorCode::QuotaExceeded
                    | ErrorCode::Unimplemented
            )
        ),
        ErrorKind::NoChroot(_) | ErrorKind::NotWritable(_) | ErrorKind::OpenNode(_) => true,
        ErrorKind::Invalid(_) | ErrorKind::Modes(..) | ErrorKind::TooLarge { .. } | ErrorKind::ReplyTooLarge { .. } => {
            true
        }
        _ => false,
    }
}
