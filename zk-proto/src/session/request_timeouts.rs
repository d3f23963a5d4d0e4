//! Fails a queued or in-flight request whose time limit has passed.

use super::{Event, RequestError, Sent, Session, link::phase::Phase, requests::entry::RequestId};
use crate::code::OpCode;

impl<T, W: Clone> Session<T, W> {
    pub(super) fn time_out(&mut self, request: RequestId) {
        if let Some(queued) = self.cancel_if_queued(request) {
            // The statistics count the writes that fail without a reply while the client closes.
            self.count_if_abandoned(queued.op);
            // The request may have been sent on an earlier connection, and queued for a resend.
            let sent = if queued.sent { Sent::Perhaps } else { Sent::No };
            self.report_time_out(queued.op, queued.tag, sent);
        } else {
            self.time_out_in_flight(request);
        }
    }

    /// Detaches the caller from the request and its watch. The entry stays in flight, because the
    /// reply may still come and set the watch.
    fn time_out_in_flight(&mut self, request: RequestId) {
        let Some(entry) = self.phase.in_flight_mut(request) else { return };
        // The deadline has left the heap, so a late reply must not count it as stale.
        entry.has_timeout = false;
        let op = entry.op;
        let watch = entry.watch();
        let tag = entry.detach_caller().tag;
        if let Some(watch) = watch {
            self.watches.get_or_create().give_up(watch);
        }
        self.report_time_out(op, tag, Sent::Perhaps);
    }

    /// `tag` identifies the caller. It is `None` if no caller waits for the request.
    fn report_time_out(&mut self, op: OpCode, tag: Option<T>, sent: Sent) {
        if let Some(tag) = tag {
            let error = RequestError::TimedOut { sent };
            self.stats.failed(op, error);
            self.events.push_back(Event::Reply { tag, result: Err(error) });
        }
    }

    /// Call this when a request with a timeout has finished, which leaves a stale deadline behind.
    ///
    /// This needs no request id, because the deadline heap cannot remove a given entry. It lazily
    /// prunes the deadlines of all requests that are neither queued nor in flight.
    pub(super) fn prune_deadlines(&mut self) {
        let ready = if let Phase::Ready(ready) = &self.phase { Some(ready) } else { None };
        let send_queue = &self.send_queue;
        let is_in_flight = |request: RequestId| ready.is_some_and(|ready| ready.position(request).is_some());
        self.deadlines.prune_finished(|request| !send_queue.contains(request) && !is_in_flight(request));
    }
}
