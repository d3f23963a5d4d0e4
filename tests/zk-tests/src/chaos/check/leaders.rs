//! Infers the terms of the ensemble's leaders from a history. Other checkers use them to allow for
//! a replaced leader that has not noticed yet, and still expires sessions.

use std::collections::BTreeMap;

use crate::chaos::history::{History, Time};

/// How long a replaced leader may keep serving after the first write of its successor: 10 s, in
/// nanoseconds. By then it has noticed the loss of its followers, unless a fault has paused it.
const OLD_LEADER_OVERLAP: Time = 10_000_000_000;

/// A period in which one leader certainly served: from the first acknowledgement of a write in its
/// epoch to the start of the last such write.
struct Term {
    first_write_acked: Time,
    last_write_began: Time,
}

pub(super) struct LeaderTerms<'a> {
    history: &'a History,
    terms: Vec<Term>,
}

impl<'a> LeaderTerms<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let mut terms = BTreeMap::new();
        for op in history.ops.values() {
            let Some(acked_at) = op.acked_at() else { continue };
            for (_, revision) in op.revisions_written() {
                let epoch = revision.mzxid >> 32;
                let term = terms.entry(epoch).or_insert(Term { first_write_acked: acked_at, last_write_began: 0 });
                term.first_write_acked = term.first_write_acked.min(acked_at);
                term.last_write_began = term.last_write_began.max(op.start_time);
            }
        }
        Self { history, terms: terms.into_values().collect() }
    }

    /// Returns when a session was certainly over on the servers, given when its client `reported`
    /// the end. Returns `None` if no leader served for long enough afterwards.
    ///
    /// Near a change of leader, the report may be premature: a replaced leader can expire a session
    /// that its successor still has. Each new leader also restarts the timeouts of all sessions.
    /// The end is then certain only once a single leader has had time to expire the session. That
    /// time is taken to be two session timeouts, because servers round expiry up to their next
    /// tick.
    pub(super) fn certain_expiry(&self, reported: Time) -> Option<Time> {
        let max_expiry_delay = 2 * self.history.session_timeout;
        if !self.is_near_leader_change(reported.saturating_sub(max_expiry_delay), reported + max_expiry_delay) {
            return Some(reported);
        }
        // Count from the report or from the start of the term, whichever is later. Use the first
        // term that lasted until the resulting expiry.
        self.terms.iter().find_map(|term| {
            let expiry = term.first_write_acked.max(reported) + max_expiry_delay;
            (expiry <= term.last_write_began).then_some(expiry)
        })
    }

    /// Returns whether a new leader's term began in this period, or at most `OLD_LEADER_OVERLAP`
    /// before it. The first term is skipped, because it replaced no leader.
    fn is_near_leader_change(&self, start: Time, end: Time) -> bool {
        self.terms
            .iter()
            .skip(1)
            .any(|term| term.first_write_acked <= end && start <= term.first_write_acked + OLD_LEADER_OVERLAP)
    }
}
