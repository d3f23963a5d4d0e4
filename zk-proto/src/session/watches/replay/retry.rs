//! Handles a `setWatches` that the server has throttled, or not answered before a disconnect.
//!
//! A `setWatches` frame sets watches, and asks for their events since a zxid. It has two uses:
//!
//! * `Internal::SetWatches` *replays* the session's watches after a reconnect.
//! * `Internal::SetMissingWatch` adds a single one-shot watch that the server lacks.
//!
//! The session resends a throttled frame unchanged, and pauses all other requests until then. But
//! requests already in flight are answered while the frame's watches are not set. This has two
//! effects that callers can see:
//!
//! * A reply can show a change before the event for that change arrives.
//! * Suppose such a request reads and watches `/a`, and the frame also names `/a`. The frame asks
//!   for all changes since the disconnect, so the new watch can fire for a change that the read has
//!   already shown.
//!
//! Persistent watches miss all changes until the resend. So they get a `Resync` event before any
//! reply can show a missed change. The event tells the caller to reread its nodes. Those reads
//! queue behind the resent frame, so the watches are set again before the reads run.

use alloc::{boxed::Box, collections::VecDeque};
use core::time::Duration;

use super::{ReplayFrame, Throttled};
use crate::{
    Zxid,
    session::{
        Session,
        link::phase::{Phase, Ready, SendState},
        requests::entry::{Entry, Internal, Owner},
    },
};

/// How long to wait after a server was too busy to set watches, or to remove one.
pub(in crate::session::watches) const THROTTLE_BACKOFF: Duration = Duration::from_millis(200);

impl<T, W: Clone> Session<T, W> {
    /// Stores a throttled `setWatches` for a resend, and starts or extends the back-off.
    #[cold]
    pub(in crate::session) fn handle_throttled_set_watches(&mut self, entry: &Entry<T>) {
        let (Phase::Ready(ready), &Owner::Session(internal)) = (&mut self.phase, &entry.owner) else { return };
        let until = self.now + THROTTLE_BACKOFF;
        let throttled =
            ready.throttled_replay.get_or_insert_with(|| Box::new(Throttled { until, frames: VecDeque::new() }));
        // Only replay frames contain persistent watches. One `Resync` covers the whole back-off, so
        // only the first throttled replay frame needs one.
        let needs_resync = matches!(internal, Internal::SetWatches { .. }) && !throttled.has_replay_frame();
        throttled.until = until;
        throttled.frames.push_back(ReplayFrame { op: entry.op, purpose: internal, frame: entry.owned_chunks().into() });
        // Send only pings until the back-off is over and all requests in flight are answered. Those
        // may include more frames that the server throttles.
        ready.send_state = SendState::PausedForBackoff;
        ready.pause_until_drained = true;
        if needs_resync {
            self.start_resync_events();
        }
    }

    /// Ends the back-off if it is due. Once nothing is in flight, the throttled frames go first.
    pub(in crate::session) fn retry_replay_if_due(&mut self) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        if let Some(throttled) = ready.throttled_replay.take_if(|throttled| throttled.until <= self.now) {
            ready.replay.get_or_insert_default().add_throttled(*throttled);
            ready.send_state = SendState::Running;
        }
    }

    /// Returns the oldest starting zxid of the `setWatches` requests that have yet to succeed on
    /// this connection, if there are any.
    ///
    /// The next replay must start there. Suppose that a throttled frame asks for the changes since
    /// zxid 5, and another reply raises `last_zxid` to 9. Starting at 9 would miss changes 6 to 9.
    pub(in crate::session) fn oldest_unrestored_zxid(&self, ready: &Ready<T>) -> Option<Zxid> {
        let unanswered = ready.in_flight.iter().chain(self.send_queue.iter()).filter_map(|entry| match entry.owner {
            Owner::Session(internal) => ready.zxid_if_set_watches(internal),
            Owner::Caller { .. } | Owner::Detached { .. } => None,
        });

        let backing_off = ready.throttled_replay.iter().flat_map(|throttled| &throttled.frames);
        let to_resend = ready.replay.iter().flat_map(|replay| &replay.to_resend);
        let throttled = backing_off.chain(to_resend).filter_map(|frame| ready.zxid_if_set_watches(frame.purpose));

        // Frames that have yet to be built from the session's watch registry.
        let has_more_to_replay = ready.replay.as_ref().is_some_and(|replay| replay.scans_registry());
        let rest_of_replay = has_more_to_replay.then_some(ready.replay_zxid);

        unanswered.chain(throttled).chain(rest_of_replay).min()
    }
}

impl<T> Ready<T> {
    fn zxid_if_set_watches(&self, request: Internal) -> Option<Zxid> {
        match request {
            Internal::SetWatches { .. } => Some(self.replay_zxid),
            Internal::SetMissingWatch { since } => Some(since),
            // No other request sets a watch that must be replayed. The session's own child watches
            // (`SetTrackerWatch`) end with the connection.
            _ => None,
        }
    }
}
