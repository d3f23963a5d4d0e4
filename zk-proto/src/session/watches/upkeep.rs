//! Keeps the server's watches in line with the session's [`Registry`].
//!
//! This file passes watch events and replies to the registry, and queues the `setWatches` and
//! `removeWatches` requests that result. It retries those that an overloaded server has throttled.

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
        link::phase::{Inquiry, Phase, Ready},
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
            // Set it from the last transaction before this reply: a change since then may be older
            // than the reply's zxid.
            self.submit_internal(OpCode::SetWatches, Internal::SetWatch { since: zxid_before }, |out| {
                replay::set_one(&path, kind, zxid_before, out);
            });
        }
        self.read_lists();
    }

    /// Reads the lists of children that persistent watches follow beside recursive ones.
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
                    out.put(&false);
                });
            }
        }
    }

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
    fn submit_removal(&mut self, Removal { path, watcher_type, lists }: Removal) {
        let Phase::Ready(ready) = &self.phase else { return };
        // A server that was not asked for its capabilities yet has no watch yet.
        let can_remove = !ready.unsupported.contains(OpCode::RemoveWatches);
        if can_remove && !self.is_close_requested {
            self.submit_internal(OpCode::RemoveWatches, Internal::RemoveWatches { lists }, |out| {
                out.text(&path);
                out.put(&watcher_type);
            });
        }
    }

    /// Returns the resync event of the next persistent watch that may have missed something.
    pub(in crate::session) fn next_resync(&mut self) -> Option<Event<T, W>> {
        let found = self.watches.next_persistent(self.resync?);
        self.resync = found.as_ref().map(|(_, _, next)| *next);
        let (watch, path, _) = found?;
        self.stats.watch_events += 1;
        Some(Event::Watch { watch, event: WatchedEvent { kind: WatchedEventKind::Resync, path, zxid: None } })
    }

    /// Returns the transaction from which a watch may have missed an event that the session takes
    /// for delivered. This happens if the request that sets the watch again was not answered,
    /// although later ones were, or earlier ones after it was due.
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
        let due = ready.replay.iter().flat_map(|replay| &replay.again);
        let deferred = ready.throttled.iter().flat_map(|throttled| &throttled.frames).chain(due);
        let is_unfinished = ready.replay.as_ref().is_some_and(|replay| replay.is_of_many());
        let unset = unanswered.chain(deferred.map(|frame| frame.internal)).filter_map(since);
        unset.chain(is_unfinished.then_some(ready.replay_zxid)).min()
    }

    /// Defers a frame of watches, and all requests with it, because the server has refused the
    /// frame as too busy.
    ///
    /// The frame is sent again unchanged. Requests that were sent directly after it are answered
    /// without its watches. So their replies can show a change before its event comes, and a watch
    /// that they leave on a node of the frame can get an event of a change that they have shown.
    ///
    /// Persistent watches miss the changes until then, so they get another resync event. It
    /// precedes those replies, and the reads that it causes follow the deferred frame.
    #[cold]
    pub(in crate::session) fn defer_replay(&mut self, entry: &Entry<T>) {
        let (Phase::Ready(ready), &Owner::Session(internal)) = (&mut self.phase, &entry.owner) else { return };
        let until = self.now + THROTTLE_BACKOFF;
        let throttled = ready.throttled.get_or_insert_with(|| Box::new(Throttled { until, frames: VecDeque::new() }));
        if matches!(internal, Internal::SetWatches { .. }) && !throttled.has_replay() {
            self.resync = self.watches.next_persistent(0).map(|_| 0);
        }
        throttled.until = until;
        throttled.frames.push_back(ReplayFrame { op: entry.op, internal, frame: entry.kept_frame().into() });
        ready.inquiry = Inquiry::PutOff;
        ready.drains = true;
    }

    /// Sends deferred frames again when their time has come, before any other request.
    pub(in crate::session) fn run_throttled(&mut self) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        if let Some(throttled) = ready.throttled.take_if(|throttled| throttled.until <= self.now) {
            ready.replay.get_or_insert_default().add_throttled(*throttled);
            ready.inquiry = Inquiry::Over;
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
/// Such a request cannot be sent again as it was: the path may have new watchers by then, and they
/// would lose their watch. So the registry decides anew what no watcher uses.
#[derive(Debug)]
pub(in crate::session) struct RefusedRemovals {
    /// When to repeat the next one. A busy server gets one request for each pause.
    pub(in crate::session) due: Instant,
    /// The server's lists by path, for at most as many paths as the session may have watches.
    lists: BTreeMap<Arc<str>, u8>,
}

impl<T, W: Clone> Session<T, W> {
    /// Notes that the server has throttled the removal of a watch from these lists.
    #[cold]
    pub(in crate::session) fn defer_removal(&mut self, entry: &Entry<T>, lists: u8) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        let record = entry.kept_frame().iter().flatten().skip(4 + RequestHeader::MIN_BYTES).copied().collect();
        let Ok(RemoveWatchesRequest { path: Some(path), .. }) = Decoder::new(record).get() else { return };
        let first = || Box::new(RefusedRemovals { due: self.now + THROTTLE_BACKOFF, lists: BTreeMap::new() });
        let refused = ready.refused_removals.get_or_insert_with(first);
        if refused.lists.len() < self.config.limits.watches {
            *refused.lists.entry(Arc::from(&*path)).or_default() |= lists;
        }
    }

    /// Repeats the throttled removals of one path: when the pause is over, or at once when the
    /// server has executed another removal.
    pub(in crate::session) fn repeat_removal(&mut self, at_once: bool) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        let Some(refused) = ready.refused_removals.as_mut().filter(|refused| at_once || refused.due <= self.now) else {
            return;
        };
        refused.due = self.now + THROTTLE_BACKOFF;
        let next = refused.lists.pop_first();
        ready.refused_removals.take_if(|refused| refused.lists.is_empty());
        let Some((path, lists)) = next else { return };
        for removal in self.watches.get_or_create().release_left_over(&path, lists) {
            self.remove_from_server(Some(removal));
        }
    }
}

impl<W: Clone> Registry<W> {
    /// Notes that these lists may still have a watch on the path. Returns the removals that harm no
    /// watcher. The others follow when the watchers have left.
    fn release_left_over(&mut self, server_path: &str, lists: u8) -> Vec<Removal> {
        if self.paths.has_room_for(server_path) {
            let path = self.paths.add(self.paths.locate(server_path), server_path);
            self.paths.get_mut(path).left_over |= lists;
        }
        core::iter::from_fn(|| self.release_unused(self.paths.find(server_path)?)).collect()
    }
}
