//! Keeps the server's watches in line with the session's [`Registry`].
//!
//! This file passes watch events and replies to the registry, and queues the requests that result.
//! It also resends the `setWatches` frames that an overloaded server has throttled. Most of those
//! belong to the [`replay`], which restores all watches after a reconnect.

use alloc::{boxed::Box, collections::VecDeque};
use core::time::Duration;

use super::{
    Registry, TrackerId, WatchId,
    adding::Confirmed,
    replay::{self, ReplayFrame, Throttled},
};
use crate::{
    Zxid,
    code::{ErrorCode, OpCode},
    record::{ReplyHeader, WatcherEvent},
    request::WatchKind,
    session::{
        Session,
        error::Violation,
        event::{Event, WatchedEvent, WatchedEventKind},
        link::phase::{Phase, Ready, SendState},
        requests::entry::{Entry, Internal, Owner},
    },
    wire::Decoder,
};

/// How long to wait after a server was too busy to set watches again, or to remove one.
pub(super) const THROTTLE_BACKOFF: Duration = Duration::from_millis(200);

impl<T, W: Clone> Session<T, W> {
    /// Queues a watch event of the server for each watch that gets it.
    pub(in crate::session) fn handle_notification(
        &mut self,
        header: &ReplyHeader,
        mut input: Decoder,
    ) -> Result<(), Violation> {
        let event: WatcherEvent = input.get()?;
        let (Some(kind), Some(path)) = (WatchedEventKind::from_wire(event.event_type), event.path) else {
            return Ok(());
        };
        let zxid = (header.zxid.0 > 0).then_some(header.zxid);
        // An event that a `setWatches` triggers has no zxid, and arrives before the reply to it.
        let may_be_replayed =
            zxid.is_none() && matches!(&self.phase, Phase::Ready(ready) if ready.awaits_single_watch_reply());
        let events = &mut self.events;
        let count = &mut self.stats.watch_events;
        let emit_event = |watch, event| {
            *count += 1;
            events.push_back(Event::Watch { watch, event });
        };
        for removal in self.watches.get_or_create().fire(kind, &path, zxid, may_be_replayed, emit_event) {
            self.remove_from_server(removal);
        }
        self.check_child_trackers();
        Ok(())
    }

    /// Confirms or removes the watch of a request. Only the reply shows whether there is one, and
    /// of which kind. `zxid_before` is the last transaction that the session had seen before the
    /// reply.
    pub(in crate::session) fn complete_watch(
        &mut self,
        watch: WatchId,
        op: OpCode,
        error: ErrorCode,
        zxid_before: Zxid,
    ) {
        let kind = match (op, error) {
            (OpCode::Exists, ErrorCode::Ok) => Some(WatchKind::Data),
            (OpCode::Exists, ErrorCode::NoNode) => Some(WatchKind::Exist),
            (_, ErrorCode::Ok) => self.watches.kind(watch),
            _ => None,
        };
        let Confirmed { removal, missing } = match kind {
            Some(kind) => self.watches.get_or_create().confirm(watch, kind, self.last_zxid),
            None => Confirmed { removal: self.watches.get_or_create().cancel(watch), missing: None },
        };
        self.remove_from_server(removal);
        if let Some((path, kind)) = missing {
            // A one-shot watch on this path is not set on the server, for example because a server
            // before 3.9 has just replaced it with a recursive one. Set it from `zxid_before`,
            // because a change that it has missed may be older than the reply's zxid.
            self.submit_internal(OpCode::SetWatches, Internal::SetWatch { since: zxid_before }, |out| {
                replay::encode_single_watch(&path, kind, zxid_before, out);
            });
        }
        self.check_child_trackers();
    }

    /// Queues an `exists` for each [child tracker](super::child_tracking) that has to check its
    /// node for missed changes.
    #[inline]
    pub(in crate::session) fn check_child_trackers(&mut self) {
        if !self.watches.trackers_to_check.is_empty() {
            self.submit_tracker_checks();
        }
    }

    #[cold]
    fn submit_tracker_checks(&mut self) {
        while let Some((tracker, path)) = self.watches.existing().and_then(Registry::next_tracker_to_check) {
            if self.closing.is_none() {
                self.submit_internal(OpCode::Exists, Internal::TrackerStat(tracker), |out| {
                    out.text(&path);
                    let sets_watch = false;
                    out.put(&sets_watch);
                });
            }
        }
    }

    /// Handles the reply to a child tracker's `exists`, and sets its child watch again.
    pub(in crate::session) fn handle_tracker_stat(
        &mut self,
        tracker: TrackerId,
        error: ErrorCode,
        mut input: Decoder,
    ) -> Result<(), Violation> {
        let outcome = if error == ErrorCode::Ok { Ok(input.get()?) } else { Err(error) };
        let events = &mut self.events;
        let count = &mut self.stats.watch_events;
        let emit_event = |watch, event| {
            *count += 1;
            events.push_back(Event::Watch { watch, event });
        };
        if let Some((path, since)) =
            self.watches.get_or_create().handle_tracker_stat(tracker, outcome, self.last_zxid, emit_event)
        {
            self.submit_internal(OpCode::SetWatches, Internal::TrackerWatch(tracker), |out| {
                replay::encode_single_watch(&path, WatchKind::Child, since, out);
            });
        }
        self.check_child_trackers();
        self.check_auth_required(error);
        Ok(())
    }

    /// Tells the owners of persistent watches if the server of this link does not support them.
    pub(in crate::session) fn drop_unsupported_watches(&mut self) {
        if matches!(&self.phase, Phase::Ready(ready) if ready.unsupported.contains(OpCode::SetWatches2)) {
            self.drop_persistent_watches();
        }
    }

    pub(in crate::session) fn drop_persistent_watches(&mut self) {
        for (watch, path) in self.watches.get_or_create().drop_persistent() {
            let event = WatchedEvent { kind: WatchedEventKind::Unsupported, path, zxid: None };
            self.events.push_back(Event::Watch { watch, event });
        }
    }

    /// Returns the resync event of the next persistent watch that may have missed something.
    pub(in crate::session) fn next_resync(&mut self) -> Option<Event<T, W>> {
        let slot = self.resync.take()?;
        let (watch, path, next_slot) = self.watches.next_persistent(slot)?;
        self.resync = Some(next_slot);
        self.stats.watch_events += 1;
        Some(Event::Watch { watch, event: WatchedEvent { kind: WatchedEventKind::Resync, path, zxid: None } })
    }

    /// Returns the oldest zxid among the `setWatches` requests that have not succeeded on this
    /// link. Returns `None` if there are none.
    ///
    /// Other replies may have advanced `last_zxid` while those watches were not set. The next
    /// replay has to start from the returned zxid, or they would miss the changes in between.
    pub(in crate::session) fn unset_since(&self, ready: &Ready<T>) -> Option<Zxid> {
        let since = |internal| match internal {
            Internal::SetWatches { .. } => Some(ready.replay_zxid),
            Internal::SetWatch { since } => Some(since),
            _ => None,
        };
        let unanswered = ready.in_flight.iter().chain(self.send_queue.iter()).filter_map(|entry| match entry.owner {
            Owner::Session(internal) => Some(internal),
            Owner::Caller { .. } | Owner::Orphan { .. } => None,
        });
        let to_resend = ready.replay.iter().flat_map(|replay| &replay.to_resend);
        let throttled = ready.throttled_replay.iter().flat_map(|throttled| &throttled.frames).chain(to_resend);
        let oldest_built = unanswered.chain(throttled.map(|frame| frame.internal)).filter_map(since).min();

        let has_unbuilt_frames = ready.replay.as_ref().is_some_and(|replay| replay.scans_registry());
        let oldest_unbuilt = has_unbuilt_frames.then_some(ready.replay_zxid);
        [oldest_built, oldest_unbuilt].into_iter().flatten().min()
    }

    /// Schedules a throttled `setWatches` frame to be resent unchanged, and pauses all other
    /// requests until then.
    ///
    /// Requests that are already in flight are answered while the frame's watches are not set:
    ///
    /// * A reply can show a change before the event for that change arrives.
    /// * A watch that such a request sets on one of the frame's paths can fire for a change that
    ///   its reply has already shown.
    ///
    /// Persistent watches miss all changes until the resend, so they get another `Resync` event.
    /// The caller sees that event before those replies, and any reads that it then submits are sent
    /// after the resent frame.
    #[cold]
    pub(in crate::session) fn handle_throttled_replay(&mut self, entry: &Entry<T>) {
        let (Phase::Ready(ready), &Owner::Session(internal)) = (&mut self.phase, &entry.owner) else { return };
        let until = self.now + THROTTLE_BACKOFF;
        let throttled =
            ready.throttled_replay.get_or_insert_with(|| Box::new(Throttled { until, frames: VecDeque::new() }));
        if matches!(internal, Internal::SetWatches { .. }) && !throttled.has_replay_frame() {
            // This is the first throttled frame of the replay. Make `next_resync` start over.
            let first_slot = 0;
            let has_persistent_watch = self.watches.next_persistent(first_slot).is_some();
            self.resync = has_persistent_watch.then_some(first_slot);
        }
        throttled.until = until;
        throttled.frames.push_back(ReplayFrame { op: entry.op, internal, frame: entry.kept_frame().into() });
        ready.send_state = SendState::PausedForBackoff;
        ready.pause_until_drained = true;
    }

    /// Resumes sending when the back-off is over, starting with the throttled frames.
    pub(in crate::session) fn retry_replay_if_due(&mut self) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        if let Some(throttled) = ready.throttled_replay.take_if(|throttled| throttled.until <= self.now) {
            ready.replay.get_or_insert_default().add_throttled(*throttled);
            ready.send_state = SendState::Running;
        }
    }
}

impl<T> Ready<T> {
    /// Returns whether the next reply is that to a request that sets a single watch again.
    fn awaits_single_watch_reply(&self) -> bool {
        let owner = self.in_flight.front().map(|entry| &entry.owner);
        matches!(owner, Some(Owner::Session(Internal::SetWatch { .. } | Internal::TrackerWatch(_))))
    }
}
