//! Ties the closure of [`lead_blocking`](super::Candidate::lead_blocking) to its term.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::{LeadershipLoss, Term, status::SharedStatus};
use crate::{
    client::Client,
    recipes::{
        data::fence::Sealed,
        locks::lock::{BlockingWork, Holding},
        tasks::futures::BoxFuture,
    },
};

/// Counts as a closure of its candidate until the closure has returned, or this is dropped.
pub(super) struct TermHolding {
    status: SharedStatus,
    term: Term,
    /// The candidate's losses when the closure began. A later one stops it, even if the term resumes.
    loss_count: u64,
    is_counted: AtomicBool,
}

impl TermHolding {
    /// Returns `None` if the candidate no longer leads in `term`.
    pub(super) fn begin(status: &SharedStatus, term: &Term) -> Option<BlockingWork<Self>> {
        let (node, loss_count) = status.begin_closure(term)?;
        let holding =
            Self { status: status.clone(), term: term.clone(), loss_count, is_counted: AtomicBool::new(true) };
        Some(BlockingWork { holding, nodes: vec![node.retain_node()], fence_checks: term.fence_checks() })
    }

    fn stop_counting(&self) {
        if self.is_counted.swap(false, Relaxed) {
            self.status.end_closure();
        }
    }
}

impl Holding for TermHolding {
    type Loss = LeadershipLoss;

    const CLOSING: LeadershipLoss = LeadershipLoss::SessionOver;

    fn loss(&self, client: &Client) -> Option<LeadershipLoss> {
        self.status.with(|state| state.loss_since(client, &self.term, self.loss_count))
    }

    fn wait_for_loss<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, LeadershipLoss> {
        Box::pin(self.status.wait_for(|state| state.loss_since(client, &self.term, self.loss_count)))
    }

    fn handle_return(&self, client: &Client, is_lost: bool) {
        // A term that was only interrupted can resume.
        if !is_lost {
            self.status.give_up(client, &self.term);
        }
        // The caller's future shares this value, and may never be polled again.
        self.stop_counting();
    }
}

impl Drop for TermHolding {
    fn drop(&mut self) {
        self.stop_counting();
    }
}
