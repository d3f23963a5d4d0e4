//! Controls that `Client` needs beyond the public `SubmitOptions`.
//!
//! The `*_last` methods change the request that was just submitted. The client holds the session's
//! mutex across both calls, so no other request can come in between.

use crate::session::{
    Session,
    link::phase::Phase,
    requests::entry::{RequestId, WriteKind},
};

impl<T, W: Clone> Session<T, W> {
    /// Sets whether the send queue accepts requests although it is full. A lock's guard needs that
    /// to check its own node.
    pub(crate) fn set_may_overfill(&mut self, may_overfill: bool) {
        self.may_overfill = may_overfill;
    }

    /// Moves the read that was submitted last to the front of the ordinary requests, unless it has
    /// a time limit. A moved read cannot be withdrawn, and is not resent after a disconnect.
    pub(crate) fn prioritize_last(&mut self) {
        self.send_queue.prioritize_last();
    }

    /// Keeps the request that was submitted last from timing out merely because it is pipelined
    /// behind others. Its time limit restarts whenever an earlier request with a limit is answered.
    pub(crate) fn exclude_queue_time_of_last(&mut self) {
        self.deadlines.exclude_queue_time(RequestId(self.last_request_id));
    }

    /// Labels the write that was submitted last, for example as a recipe's instead of the
    /// program's.
    pub(crate) fn set_write_kind_of_last(&mut self, kind: WriteKind) {
        if let Some(last) = self.send_queue.entries.back_mut() {
            last.write_kind = kind;
        }
    }

    /// Returns how many requests may be in flight.
    pub(crate) fn window(&self) -> usize {
        let limits = &self.config.limits;
        let min_size = limits.min_in_flight_requests;
        let size = if let Phase::Ready(ready) = &self.phase { ready.window.size(min_size) } else { min_size };
        size.min(limits.in_flight_requests)
    }
}
