//! Handles a `setWatches` that the server has throttled, or not answered before a disconnect.
//!
//! The session resends a throttled frame unchanged, and pauses all other requests until then.
//! Requests that are already in flight are answered while the frame's watches are not set:
//!
//! * A reply can show a change before the event for that change arrives.
//! * A watch that such a request sets on one of the frame's paths can fire for a change that
//!   its reply has already shown.
//!
//! Persistent watches miss all changes until the resend, so they get another `Resync` event.
//! The caller sees that event before those replies, and any reads that it then submits are sent
//! after the resent frame.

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

/// How long to wait after a server was too busy to set watches again, or to remove one.
pub(in crate::session::watches) const THROTTLE_BACKOFF: Duration = Duration::from_millis(200);

impl<T, W: Clone> Session<T, W> {
    #[cold]
    pub(in crate::session) fn handle_throttled_replay(&mut self, entry: &Entry<T>) {
        let (Phase::Ready(ready), &Owner::Session(internal)) = (&mut self.phase, &entry.owner) else { return };
        let until = self.now + THROTTLE_BACKOFF;
        let throttled =
            ready.throttled_replay.get_or_insert_with(|| Box::new(Throttled { until, frames: VecDeque::new() }));
        let is_replay_frame = matches!(internal, Internal::SetWatches { .. });
        if is_replay_frame && !throttled.has_replay_frame() {
            // Start the `Resync` events over, once for each back-off.
            let first_slot = 0;
            let has_persistent_watch = self.watches.next_persistent(first_slot).is_some();
            self.resync = has_persistent_watch.then_some(first_slot);
        }
        throttled.until = until;
        throttled.frames.push_back(ReplayFrame { op: entry.op, internal, frame: entry.kept_frame().into() });
        // Send nothing until the back-off is over and all requests in flight are answered.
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

    /// Returns the oldest zxid among the `setWatches` requests that have not succeeded on this
    /// link. Returns `None` if there are none.
    ///
    /// Other replies may have advanced `last_zxid` while those watches were not set. The next
    /// replay has to start from the returned zxid, or they would miss the changes in between.
    pub(in crate::session) fn unrestored_since(&self, ready: &Ready<T>) -> Option<Zxid> {
        let unanswered = ready.in_flight.iter().chain(self.send_queue.iter()).filter_map(|entry| match entry.owner {
            Owner::Session(internal) => ready.zxid_if_set_watches(internal),
            Owner::Caller { .. } | Owner::Orphan { .. } => None,
        });

        let backing_off = ready.throttled_replay.iter().flat_map(|throttled| &throttled.frames);
        let to_resend = ready.replay.iter().flat_map(|replay| &replay.to_resend);
        let throttled = backing_off.chain(to_resend).filter_map(|frame| ready.zxid_if_set_watches(frame.internal));

        let has_more_to_replay = ready.replay.as_ref().is_some_and(|replay| replay.scans_registry());
        let rest_of_replay = has_more_to_replay.then_some(ready.replay_zxid);

        unanswered.chain(throttled).chain(rest_of_replay).min()
    }
}

impl<T> Ready<T> {
    fn zxid_if_set_watches(&self, request: Internal) -> Option<Zxid> {
        match request {
            Internal::SetWatches { .. } => Some(self.replay_zxid),
            Internal::SetWatch { since } => Some(since),
            _ => None,
        }
    }
}
