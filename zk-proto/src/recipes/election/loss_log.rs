//! Makes sure that a slow reader of an election candidate's state does not miss a loss of
//! leadership. A *term* is one period of leadership.
//!
//! Readers see only the latest state. Suppose that a disconnect interrupts a term, and the term
//! resumes, all between two calls of `Candidate::changed`. Both calls would find `Leading`, and the
//! program would never learn that it had stopped leading.
//!
//! So the candidate counts its losses, and each `Term` that the program gets has a [`LossCursor`]
//! with the count that the program has seen:
//!
//! | what happens | count | cursor | `changed` returns |
//! |---|---|---|---|
//! | the candidate leads | 0 | 0 | `Leading(term)` |
//! | the term is interrupted, and resumes | 1 | 0 | |
//! | `changed(Leading(term))` | 1 | 0 → 1 | `Lost(..)`, because the cursor was behind |
//! | `changed(Lost(..))` | 1 | | `Leading(term)`, with a new cursor at 1 |
//!
//! Several losses between two calls are reported as one, the latest.

use super::leadership::{Leadership, LeadershipLoss, LossCursor};
use crate::recipes::lock::FencingToken;

/// The times that a candidate has stopped leading, including interruptions of a term.
#[derive(Clone, Copy, Debug)]
pub(super) struct LossLog {
    count: u64,
    /// The token of the term that was last lost or interrupted, and the reason.
    latest: Option<(FencingToken, LeadershipLoss)>,
}

impl LossLog {
    pub(super) const EMPTY: Self = Self { count: 0, latest: None };

    pub(super) fn record(&mut self, token: FencingToken, loss: LeadershipLoss) {
        self.count += 1;
        self.latest = Some((token, loss));
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn latest_reason(&self) -> Option<LeadershipLoss> {
        self.latest.map(|(_, loss)| loss)
    }

    /// Prepares a state for the program: a term gets a new cursor, which is past all losses so far.
    pub(super) fn attach_cursor(&self, mut leadership: Leadership) -> Leadership {
        if let Leadership::Leading(term) = &mut leadership {
            term.cursor = LossCursor::at(self.count);
        }
        leadership
    }

    /// Returns what to show to a reader that last saw `known`, now that the state is `current`.
    /// Returns `None` if the reader is up to date. Advances the cursor in `known`.
    pub(super) fn next_for_reader(&self, known: &Leadership, current: Leadership) -> Option<Leadership> {
        if let Leadership::Leading(known_term) = known {
            // A resumed term equals `known_term`, so only the cursor reveals the interruption.
            let has_missed_loss = known_term.cursor.advance_to(self.count);
            // The reader must never go from `Leading` to `Leading` without the loss in between.
            let leads_again = current.term().is_some_and(|term| term != known_term || has_missed_loss);
            if leads_again {
                return self.latest.map(|(token, loss)| Leadership::Lost(token, loss));
            }
        }
        if *known == current {
            return None;
        }
        Some(self.attach_cursor(current))
    }
}
