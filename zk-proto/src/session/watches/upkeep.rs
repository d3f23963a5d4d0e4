//! Keeps the server's watches in line with the session's [`Registry`].
//!
//! This file passes watch events and replies to the registry, and queues the `setWatches` and
//! `removeWatches` requests that result. It retries those that an overloaded server has throttled.
//!
//! A *link* is one connection, and `Ready` is its state after the handshake. Two more terms recur:
//!
//! * The *replay* is the series of `setWatches` frames that restores all watches after a reconnect.
//! * A *followed* child list works around servers before 3.9. There, a recursive watch replaces a
//!   persistent watch on the same path, which then gets no child events. To supply them, the
//!   session sends an `exists` and sets a one-shot child watch after each change.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    vec::Vec,
};
use core::time::Duration;

use super::{
    Confirmed, ListId, Registry, Removal, WatchId,
    replay::{self, ReplayFrame, Throttled},
};
use crate::{
    Instant, Zxid,
    code::{ErrorCode, OpCode},
    record::{RemoveWatchesRequest, ReplyHeader, RequestHeader, WatcherEvent},
    request::WatchKind,
    session::{
        Session,
        error::Violation,
        event::{Event, WatchedEvent, WatchedEventKind},
        link::phase::{Phase, Ready, SendState},
        requests::entry::{Entry, Internal, Owner},
    },
    wire::{Decoder, Jute},
};

impl<T, W: Clone> Session<T, W> {
    /// Queues a watch event of the server for each watch that gets it.
    pub(in crate::session) fn take_notification(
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
            zxid.is_none() && matches!(&self.phase, Phase::Ready(ready) if ready.is_setting_a_watch());
        let events = &mut self.events;
        let count = &mut self.stats.watch_events;
        let emit_event = |watch, event| {
            *count += 1;
            events.push_back(Event::Watch { watch, event });
        };
        for removal in self.watches.get_or_create().fire(kind, &path, zxid, may_be_replayed, emit_event) {
            self.remove_from_server(removal);
        }
        self.read_lists();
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
                replay::set_one(&path, kind, zxid_before, out);
            });
        }
        self.read_lists();
    }

    /// Queues an `exists` for each followed child list that needs one.
    #[inline]
    pub(in crate::session) fn read_lists(&mut self) {
        if !self.watches.lists_to_read.is_empty() {
            self.submit_list_reads();
        }
    }

    #[cold]
    fn submit_list_reads(&mut self) {
        while let Some((list, path)) = self.watches.existing().and_then(|watches| watches.next_list_to_read()) {
            if self.closing.is_none() {
                self.submit_internal(OpCode::Exists, Internal::ReadList(list), |out| {
                    out.text(&path);
                    let sets_watch = false;
                    out.put(&sets_watch);
                });
            }
        }
    }

    /// Handles the reply to the `exists` for a followed child list, and watches the list again.
    pub(in crate::session) fn list_was_read(
        &mut self,
        list: ListId,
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
            self.watches.get_or_create().list_was_read(list, outcome, self.last_zxid, emit_event)
        {
            self.submit_internal(OpCode::SetWatches, Internal::SetList(list), |out| {
                replay::set_one(&path, WatchKind::Child, since, out);
            });
        }
        self.read_lists();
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

    /// Queues the removal of a watch that no watcher uses any more.
    #[inline]
    pub(in crate::session) fn remove_from_server(&mut self, removal: Option<Removal>) {
        if let Some(removal) = removal {
            self.submit_removal(removal);
        }
    }

    #[inline(never)]
    fn submit_removal(&mut self, Removal { path, watcher_type, watch_mask }: Removal) {
        let Phase::Ready(ready) = &self.phase else { return };
        // `unsupported` is incomplete while the session still asks for the server's features. That
        // does no harm, because no watch is set before the answer.
        let can_remove = !ready.unsupported.contains(OpCode::RemoveWatches);
        if can_remove && !self.is_close_requested {
            self.submit_internal(OpCode::RemoveWatches, Internal::RemoveWatches { watch_mask }, |out| {
                out.text(&path);
                out.put(&watcher_type);
            });
        }
    }

    /// Returns the resync event of the next persistent watch that may have missed something.
    pub(in crate::session) fn next_resync(&mut self) -> Option<Event<T, W>> {
        // `resync` is the registry index at which to continue, or `None` if no such event is due.
        let found = self.watches.next_persistent(self.resync?);
        self.resync = found.as_ref().map(|(_, _, next)| *next);
        let (watch, path, _) = found?;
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
        // Such a request is queued or in flight (`unanswered`), was throttled, or has not been
        // built by the replay yet (`is_unfinished`).
        let unanswered = ready.in_flight.iter().chain(self.send_queue.iter()).filter_map(|entry| match entry.owner {
            Owner::Session(internal) => Some(internal),
            Owner::Caller { .. } | Owner::Orphan { .. } => None,
        });
        let to_resend = ready.replay.iter().flat_map(|replay| &replay.to_resend);
        let throttled = ready.throttled.iter().flat_map(|throttled| &throttled.frames).chain(to_resend);
        let is_unfinished = ready.replay.as_ref().is_some_and(|replay| replay.scans_registry());
        let unset = unanswered.chain(throttled.map(|frame| frame.internal)).filter_map(since);
        unset.chain(is_unfinished.then_some(ready.replay_zxid)).min()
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
        let throttled = ready.throttled.get_or_insert_with(|| Box::new(Throttled { until, frames: VecDeque::new() }));
        if matches!(internal, Internal::SetWatches { .. }) && !throttled.has_replay() {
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
        if let Some(throttled) = ready.throttled.take_if(|throttled| throttled.until <= self.now) {
            ready.replay.get_or_insert_default().add_throttled(*throttled);
            ready.send_state = SendState::Running;
        }
    }
}

/// How long to wait after a server was too busy to set watches again, or to remove one.
pub(super) const THROTTLE_BACKOFF: Duration = Duration::from_millis(200);

impl<T> Ready<T> {
    /// Returns whether the next reply is that to a request that sets a single watch again.
    fn is_setting_a_watch(&self) -> bool {
        let owner = self.in_flight.front().map(|entry| &entry.owner);
        matches!(owner, Some(Owner::Session(Internal::SetWatch { .. } | Internal::SetList(_))))
    }
}

/// The throttled removals of a link.
///
/// Such a request cannot be resent unchanged: the path may have new watchers by then, and they
/// would lose their watch. So the registry decides anew what no watcher uses.
#[derive(Debug)]
pub(in crate::session) struct ThrottledRemovals {
    /// When to retry the next removal. A busy server gets one per `THROTTLE_BACKOFF`.
    pub(in crate::session) due: Instant,
    /// The watches to remove from each path. Has at most `Limits::watches` paths.
    masks: BTreeMap<Arc<str>, u8>,
}

impl<T, W: Clone> Session<T, W> {
    /// Schedules the retry of a throttled removal. `watch_mask` has the bits of `List::bit`.
    #[cold]
    pub(in crate::session) fn handle_throttled_removal(&mut self, entry: &Entry<T>, watch_mask: u8) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        // Recover the path from the sent frame, behind the 4-byte length and the header.
        let record = entry.kept_frame().iter().flatten().skip(4 + RequestHeader::MIN_BYTES).copied().collect();
        let Ok(RemoveWatchesRequest { path: Some(path), .. }) = Decoder::new(record).get() else { return };
        let first = || Box::new(ThrottledRemovals { due: self.now + THROTTLE_BACKOFF, masks: BTreeMap::new() });
        let throttled = ready.throttled_removals.get_or_insert_with(first);
        if throttled.masks.len() < self.config.limits.watches {
            *throttled.masks.entry(Arc::from(&*path)).or_default() |= watch_mask;
        }
    }

    pub(in crate::session) fn retry_removal_if_due(&mut self) {
        let Phase::Ready(ready) = &self.phase else { return };
        if ready.throttled_removals.as_ref().is_some_and(|throttled| throttled.due <= self.now) {
            self.retry_removal();
        }
    }

    /// Retries the throttled removals of one path, and restarts the back-off for the others.
    pub(in crate::session) fn retry_removal(&mut self) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        let Some(throttled) = &mut ready.throttled_removals else { return };
        throttled.due = self.now + THROTTLE_BACKOFF;
        let next = throttled.masks.pop_first();
        if throttled.masks.is_empty() {
            ready.throttled_removals = None;
        }
        let Some((path, watch_mask)) = next else { return };
        for removal in self.watches.get_or_create().release_left_over(&path, watch_mask) {
            self.remove_from_server(Some(removal));
        }
    }
}

impl<W: Clone> Registry<W> {
    /// Records that the server may still watch the path, because it has throttled a removal.
    /// Returns the removals to send now. A watch that is in use again is removed later, when its
    /// watchers have left.
    fn release_left_over(&mut self, server_path: &str, watch_mask: u8) -> Vec<Removal> {
        if self.paths.has_room_for(server_path) {
            let path = self.paths.add(self.paths.locate(server_path), server_path);
            self.paths.get_mut(path).left_over |= watch_mask;
        }
        core::iter::from_fn(|| self.release_unused(self.paths.find(server_path)?)).collect()
    }
}
