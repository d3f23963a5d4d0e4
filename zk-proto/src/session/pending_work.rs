//! Decides whether the loop may wait: the session's answer to
//! [`poll_work`](crate::Machine::poll_work).
//!
//! Neither a socket nor a timer announces these two kinds of work:
//!
//! * An event that arose after the loop had taken its events. For example, `poll_transmit` fails a
//!   request that the server does not support.
//! * Input that a full event queue has held back, in the loop's buffer, a TLS layer or the socket.
//!
//! The session reports each only once. Otherwise a loop would spin while it leaves its events
//! unread, which is how a program applies back-pressure.

use core::{mem, task::Poll};

#[derive(Default)]
pub(super) struct PendingWork {
    /// Whether the loop was told of the queued events, and has taken none since.
    has_reported_events: bool,
    /// Whether the loop has taken an event from a full queue, and has passed in no input since.
    may_have_held_input: bool,
}

impl PendingWork {
    #[inline(always)]
    pub(super) fn handle_event_taken(&mut self) {
        self.has_reported_events = false;
    }

    pub(super) fn handle_room_in_full_queue(&mut self) {
        self.may_have_held_input = true;
    }

    #[inline(always)]
    pub(super) fn handle_input(&mut self) {
        self.may_have_held_input = false;
    }

    /// Returns ready if there is work that the loop was not told of yet.
    #[inline]
    pub(super) fn poll(&mut self, has_events: bool) -> Poll<()> {
        let has_unreported_events = has_events && !self.has_reported_events;
        self.has_reported_events = has_events;
        let may_have_held_input = mem::take(&mut self.may_have_held_input);
        if has_unreported_events || may_have_held_input { Poll::Ready(()) } else { Poll::Pending }
    }
}
