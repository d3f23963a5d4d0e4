//! Passes watch events and replies to the [`Registry`] of the callers' watches (`self.watches`),
//! and sends the requests that keep the server's watches in line with it:
//!
//! * `removeWatches` for an unused watch, such as one that its caller has dropped while the
//!   `getData` was in flight.
//! * `setWatches` for a watch that is missing on the server. For example, before 3.9, a new
//!   recursive watch [replaces](super::adding) a child watch on its path.
//! * `exists` and `setWatches` for a [child tracker](super::child_tracking).
//!
//! After a reconnect, a persistent watch gets a `Resync` event, or ends if it is unsupported.

use super::{Registry, TrackerId, WatchId, adding::FollowUp, replay::encode_single_watch};
use crate::{
    Zxid,
    code::{ErrorCode, OpCode},
    record::{ReplyHeader, WatcherEvent},
    request::WatchKind,
    session::{
        Session,
        error::Violation,
        event::{Event, WatchGap, WatchedEventKind},
        link::phase::{Phase, Ready, SendState},
        requests::entry::{Internal, Owner},
    },
    wire::Decoder,
};

impl<T, W: Clone> Session<T, W> {
    /// Queues a watch event of the server for each watch that gets it.
    pub(in crate::session) fn handle_notification(
        &mut self,
        header: &ReplyHeader,
        mut input: Decoder,
    ) -> Result<(), Violation> {
        let event: WatcherEvent = input.get()?;
        let (Some(kind), Some(path)) = (WatchedEventKind::from_wire(event.event_type), event.path) else {
            // The event is not about a node.
            return Ok(());
        };
        // Events have a zxid only since 3.9.
        let zxid = (header.zxid.0 > 0).then_some(header.zxid);
        let may_be_catch_up = self.may_be_catch_up(zxid);
        if may_be_catch_up && kind == WatchedEventKind::NodeDeleted && self.is_repeated_deletion(&path) {
            return Ok(());
        }
        let emit_event = |watch, event| {
            self.stats.watch_events += 1;
            self.events.push_back(Event::Watch { watch, event: Ok(event) });
        };
        let unused_watches = self.watches.get_or_create().fire(kind, &path, zxid, may_be_catch_up, emit_event);
        for unused in unused_watches {
            self.remove_from_server(unused);
        }
        self.check_child_trackers();
        Ok(())
    }

    /// A catch-up event has no zxid, and precedes the reply. It leaves the server's existing
    /// one-shot watches in place, so the registry must not count them as used up.
    fn may_be_catch_up(&self, event_zxid: Option<Zxid>) -> bool {
        event_zxid.is_none() && matches!(&self.phase, Phase::Ready(ready) if ready.awaits_single_watch_reply())
    }

    /// Returns whether a `NodeDeleted` is the catch-up event of a child tracker's `setWatches`, for
    /// a deletion that the watches have already got.
    fn is_repeated_deletion(&mut self, server_path: &str) -> bool {
        let Phase::Ready(ready) = &self.phase else { return false };
        let Some(Owner::Session(Internal::SetTrackerWatch(tracker))) =
            ready.in_flight.front().map(|entry| &entry.owner)
        else {
            return false;
        };
        self.watches.get_or_create().repeats_deletion(*tracker, server_path)
    }

    /// Handles the reply to a request with a watch. Only the reply shows whether the server has set
    /// the watch, and of which kind. `zxid_before` is the session's `last_zxid` before the reply.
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
            // The request has failed, and has set no watch.
            _ => None,
        };
        let FollowUp { unused, missing } = match kind {
            Some(kind) => self.watches.get_or_create().confirm(watch, kind, self.last_zxid),
            None => FollowUp { unused: self.watches.get_or_create().cancel(watch), missing: None },
        };
        self.remove_from_server(unused);
        if let Some((path, kind)) = missing {
            // Set the watch as of the zxid before this reply, so that the server also reports
            // changes made while the watch was missing.
            self.submit_internal(OpCode::SetWatches, Internal::SetMissingWatch { since: zxid_before }, |out| {
                encode_single_watch(&path, kind, zxid_before, out);
            });
        }
        self.check_child_trackers();
    }

    /// Queues an `exists` for each child tracker that needs one, unless the session is closing.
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
        let emit_event = |watch, event| {
            self.stats.watch_events += 1;
            self.events.push_back(Event::Watch { watch, event: Ok(event) });
        };
        let watch_to_set =
            self.watches.get_or_create().handle_tracker_stat(tracker, outcome, self.last_zxid, emit_event);
        if let Some((path, since)) = watch_to_set {
            self.submit_internal(OpCode::SetWatches, Internal::SetTrackerWatch(tracker), |out| {
                encode_single_watch(&path, WatchKind::Child, since, out);
            });
        }
        self.check_child_trackers();
        Ok(())
    }

    /// Drops the persistent watches if this server cannot restore them, which takes `setWatches2`.
    /// Otherwise lets persistent watches carry reads, even if an earlier server has refused them.
    pub(in crate::session) fn drop_unsupported_watches(&mut self) {
        let Phase::Ready(ready) = &self.phase else { return };
        if ready.unsupported.contains(OpCode::SetWatches2) {
            return self.drop_persistent_watches();
        }
        // What ClickHouse Keeper supports is known only after its feature flags.
        if ready.send_state == SendState::Running
            && let Some(registry) = self.watches.existing()
        {
            // This server may accept a persistent watch, which a watch flag would replace.
            registry.server_refuses_persistent = false;
        }
    }

    /// Ends each persistent watch with an `Unsupported` event.
    pub(in crate::session) fn drop_persistent_watches(&mut self) {
        for watch in self.watches.get_or_create().drop_persistent() {
            self.events.push_back(Event::Watch { watch, event: Err(WatchGap::Unsupported) });
        }
    }

    /// Returns the next `Resync` event, which tells a persistent watch that it may have missed
    /// changes. `self.resync` is the position in the registry at which to continue.
    pub(in crate::session) fn next_resync(&mut self) -> Option<Event<T, W>> {
        let slot = self.resync.take()?;
        let (watch, next_slot) = self.watches.next_persistent(slot)?;
        self.resync = Some(next_slot);
        self.stats.watch_events += 1;
        Some(Event::Watch { watch, event: Err(WatchGap::Resync) })
    }

    /// Makes the session remember the paths of the watches that end with it.
    #[cfg(feature = "client")]
    pub(crate) fn name_ended_watches(&mut self) {
        self.watches.get_or_create().ended.get_or_insert_default();
    }

    /// Returns the watches that have ended with their session, with their paths.
    #[cfg(feature = "client")]
    pub(crate) fn take_ended_watches(&mut self) -> Vec<(W, crate::wire::Text)> {
        self.watches.existing().and_then(|registry| registry.ended.as_mut()).map(core::mem::take).unwrap_or_default()
    }
}

impl<T> Ready<T> {
    /// Returns whether the next reply is for a `setWatches` that adds one watch to existing ones.
    /// The replay after a reconnect does not count, because a new connection has no watches.
    fn awaits_single_watch_reply(&self) -> bool {
        let owner = self.in_flight.front().map(|entry| &entry.owner);
        matches!(owner, Some(Owner::Session(Internal::SetMissingWatch { .. } | Internal::SetTrackerWatch(_))))
    }
}
