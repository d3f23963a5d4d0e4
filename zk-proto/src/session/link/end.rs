//! Ends the session, and fails the requests that will get no reply.

use core::mem;

use super::phase::Phase;
use crate::session::{
    Session,
    ephemerals::Ephemerals,
    error::{End, RequestError, Sent},
    event::{Event, State},
    requests::entry::{Entry, Owner},
};

impl<T, W: Clone> Session<T, W> {
    pub(in crate::session) fn end(&mut self, end: End) {
        // If the reply to `closeSession` is lost, the next server reports the session as expired.
        // So an expiry during a close counts as that close.
        let end = if self.closing.is_some() && end == End::Expired { End::Closed } else { end };
        self.history.record_session_end(end, self.now);
        let old_phase = self.enter(Phase::Ended(end));
        self.fail_pending_requests(old_phase, end);
        self.stats.note_outage_end(self.now);
        if matches!(end, End::Expired | End::Rejected) {
            self.stats.expired += 1;
        }
        self.note_if_left_empty();
        self.clear_session_state();
        self.set_state(State::Ended(end));
    }

    fn fail_pending_requests(&mut self, old_phase: Phase<T>, end: End) {
        let ended = |sent| RequestError::Ended { end, sent };
        if let Phase::Ready(ready) = old_phase {
            let sent = Sent::Perhaps;
            ready.in_flight.into_iter().for_each(|entry| self.fail_entry(entry, ended(sent)));
        }
        for entry in self.send_queue.remove_where(|_| true) {
            // A request that was sent on a lost link may be back in the queue for a resend.
            let sent = if entry.sent.is_some() { Sent::Perhaps } else { Sent::No };
            self.fail_entry(entry, ended(sent));
        }
        // Calls of `confirm` wait for a ping's reply, and have no request of their own.
        for tag in mem::take(&mut self.confirm_waiters) {
            self.events.push_back(Event::Reply { tag, result: Err(ended(Sent::No)) });
        }
        // Credentials have a tag while a caller waits for their reply.
        for auth in &mut self.auths {
            if let Some(tag) = auth.tag.take() {
                let sent = if auth.sent { Sent::Perhaps } else { Sent::No };
                self.events.push_back(Event::Reply { tag, result: Err(ended(sent)) });
            }
        }
    }

    /// Reports that a request has ended without a reply.
    pub(in crate::session) fn fail_entry(&mut self, entry: Entry<T>, error: RequestError) {
        // A frame that was kept for a resend counts towards the send queue's size.
        self.send_queue.release_kept_frame(&entry);
        self.count_if_abandoned_by_close(&entry, error);
        if let Some(watch) = entry.watch() {
            // Cancel the request's watch. If the server is left with a watch on that path that no
            // caller needs, remove it too.
            let removal = self.watches.get_or_create().cancel(watch);
            self.remove_from_server(removal);
        }
        if entry.has_timeout {
            self.prune_deadlines();
        }
        if let Owner::Caller { tag, .. } = entry.owner {
            self.stats.failed(entry.op, error);
            self.events.push_back(Event::Reply { tag, result: Err(error) });
        }
    }

    /// Updates `Metrics::abandoned_writes`, which tells the program how many writes `close` has cut
    /// off. The session's own requests do not count, nor does a write that its recipe can retry.
    fn count_if_abandoned_by_close(&mut self, entry: &Entry<T>, error: RequestError) {
        let is_internal = matches!(entry.owner, Owner::Session(_));
        if !self.may_be_retried(entry, error) && !is_internal {
            self.count_if_abandoned(entry.op);
        }
    }

    /// Resets what must not carry over if `renew` reuses this `Session` for a new session.
    fn clear_session_state(&mut self) {
        if let Some(watches) = self.watches.existing() {
            watches.clear();
        }
        self.deadlines.clear();
        self.ephemerals = Ephemerals::default();
        self.resync = None;

        self.probe = None;
        self.closed_handshakes = None;
        self.last_server = None;
        self.failed_logins = None;
        self.reset_status_probes();
        self.liveness.handle_end();

        self.closing = None;
    }
}
