//! The time limits of requests.
//!
//! A limit is a duration. It starts when the session next learns the time, because the caller that
//! submits a request has no clock.

use alloc::{boxed::Box, collections::BinaryHeap, vec::Vec};
use core::{cmp::Reverse, time::Duration};

use super::entry::RequestId;
use crate::{
    Instant,
    code::OpCode,
    session::{Event, RequestError, Sent, Session, link::phase::Phase},
};

/// The heap is compacted only if it has more stale limits, those of finished requests, than this.
const MAX_IGNORED_STALE: usize = 64;

/// The time limits. `None` until there is one, so a session without any stays small.
#[derive(Debug, Default)]
pub(in crate::session) struct Deadlines(Option<Box<Queues>>);

#[derive(Debug, Default)]
struct Queues {
    unstarted: Vec<(Limit, Duration)>,
    running: BinaryHeap<Reverse<(Instant, Limit)>>,
    /// When a request with a limit was last answered.
    last_reply: Option<Instant>,
    /// A lower bound for the number of limits whose request has finished. A heap cannot remove them
    /// directly, so they stay until they reach the top, or until `prune_finished` compacts it.
    stale_count: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Limit {
    request: RequestId,
    /// The limit expires no earlier than this long after `Queues::last_reply`. It is the timeout of a
    /// [pipelined](crate::session::SubmitOptions::pipelined) request, and zero otherwise.
    after_reply: Duration,
}

impl Deadlines {
    pub(super) fn add(&mut self, request: RequestId, timeout: Duration, is_pipelined: bool) {
        let after_reply = if is_pipelined { timeout } else { Duration::ZERO };
        self.0.get_or_insert_default().unstarted.push((Limit { request, after_reply }, timeout));
    }

    pub(super) fn note_reply(&mut self, now: Instant) {
        if let Some(queues) = &mut self.0 {
            queues.last_reply = Some(now);
        }
    }

    pub(in crate::session) fn start_all(&mut self, now: Instant) {
        let Some(queues) = &mut self.0 else { return };
        for (limit, timeout) in queues.unstarted.drain(..) {
            queues.running.push(Reverse((now + timeout, limit)));
        }
    }

    pub(in crate::session) fn has_unstarted(&self) -> bool {
        self.0.as_ref().is_some_and(|queues| !queues.unstarted.is_empty())
    }

    pub(in crate::session) fn next(&self) -> Option<Instant> {
        self.0.as_ref()?.running.peek().map(|Reverse((at, _))| *at)
    }

    /// Removes an expired limit, and returns its request.
    pub(in crate::session) fn pop_due(&mut self, now: Instant) -> Option<RequestId> {
        while self.next()? <= now {
            let queues = self.0.as_mut()?;
            let Reverse((_, limit)) = queues.running.pop()?;
            match queues.last_reply.map(|reply| reply + limit.after_reply) {
                // A recent reply has restarted the limit of a pipelined request.
                Some(extended) if extended > now => queues.running.push(Reverse((extended, limit))),
                Some(_) | None => return Some(limit.request),
            }
        }
        None
    }

    /// Removes stale limits. Call it whenever a request with a limit has finished.
    fn prune_finished(&mut self, is_finished: impl Fn(RequestId) -> bool) {
        let Some(Queues { unstarted, running, stale_count, .. }) = self.0.as_deref_mut() else { return };
        *stale_count += 1;
        while let Some(Reverse((_, limit))) = running.peek() {
            if !is_finished(limit.request) {
                break;
            }
            running.pop();
            *stale_count = stale_count.saturating_sub(1);
        }
        // Compact only when most entries are stale, to keep the amortized cost constant.
        if *stale_count > MAX_IGNORED_STALE && *stale_count > (running.len() + unstarted.len()) / 2 {
            running.retain(|Reverse((_, limit))| !is_finished(limit.request));
            unstarted.retain(|(limit, _)| !is_finished(limit.request));
            *stale_count = 0;
        }
    }

    pub(in crate::session) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Fails a queued or in-flight request whose time limit has passed.
    pub(in crate::session) fn time_out(&mut self, request: RequestId) {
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
    pub(in crate::session) fn prune_deadlines(&mut self) {
        let ready = if let Phase::Ready(ready) = &self.phase { Some(ready) } else { None };
        let send_queue = &self.send_queue;
        let is_in_flight = |request: RequestId| ready.is_some_and(|ready| ready.position(request).is_some());
        self.deadlines.prune_finished(|request| !send_queue.contains(request) && !is_in_flight(request));
    }
}

#[cfg(test)]
mod tests {
    use core::cell::Cell;

    use super::*;

    /// The limit of the unfinished requests. It is the shorter one, so they stay at the top of the
    /// heap.
    const SHORT: Duration = Duration::from_secs(1);
    /// The limit of the requests that finish at once.
    const LONG: Duration = Duration::from_secs(2);

    /// A heap can pop only its earliest entry, so without compaction, an unfinished request with an
    /// early deadline would keep all later ones in it.
    #[test]
    fn limits_of_finished_requests_do_not_pile_up_behind_an_unfinished_one() {
        let mut deadlines = Deadlines::default();
        let checks = Cell::new(0);
        let unfinished = RequestId(0);
        deadlines.add(unfinished, SHORT, false);
        for request in 1..=10_000 {
            deadlines.add(RequestId(request), LONG, false);
            // Limits enter the heap, `running`, only when they get a start time.
            deadlines.start_all(Instant::ORIGIN);
            let is_finished = |id: RequestId| {
                checks.set(checks.get() + 1);
                id != unfinished
            };
            deadlines.prune_finished(is_finished);
            let kept = deadlines.0.as_ref().unwrap().running.len();
            // The tolerated stale limits and the unfinished one, doubled as a margin.
            assert!(kept <= 2 * (MAX_IGNORED_STALE + 1), "the heap holds {kept} limits");
        }
        // Each request costs about two checks: one of the heap's top, and one when a compaction
        // removes its limit. That makes 20,000, doubled as a margin.
        assert!(checks.get() <= 40_000, "{} checks for 10,000 requests", checks.get());
        assert_eq!(deadlines.next(), Some(Instant::ORIGIN + SHORT));
    }

    #[test]
    fn limits_of_finished_requests_do_not_pile_up_behind_many_unfinished_ones() {
        let mut deadlines = Deadlines::default();
        // Any number well above `MAX_IGNORED_STALE` would do.
        (0..500).for_each(|request| deadlines.add(RequestId(request), SHORT, false));
        let is_finished = |id: RequestId| id >= RequestId(500);

        for request in 500..5_000 {
            deadlines.add(RequestId(request), LONG, false);
            deadlines.start_all(Instant::ORIGIN);
            deadlines.prune_finished(is_finished);
        }

        let kept = deadlines.0.unwrap().running.len();
        // The 500 unfinished limits stay, and stale ones fill at most half of the heap.
        assert!((500..=1_000).contains(&kept), "the heap holds {kept} limits");
    }
}
