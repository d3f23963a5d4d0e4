//! Checks the promise of `caught_up`, for all views.
//!
//! The view must show each node in a state that it has had since the call began. That includes every
//! acknowledged write, because a server acknowledges only committed ones.

use std::fmt::Debug;

use zk_proto::{Zxid, client::Error, path, session::State};

use super::task::{CancelOdds, Task};
use crate::server::Version;
use crate::sim::futures::cancel_after_polls;
use crate::sim::{NodeState, Oracle};

// Labels of coverage counters.
pub(super) const CAUGHT_UP: &str = "caught up";
pub(super) const ON_3_4: &str = "caught up on 3.4";
pub(super) const ON_3_9: &str = "caught up on 3.9";
pub(super) const AFTER_DISCONNECT: &str = "caught up across a disconnect";
pub(super) const AFTER_EXPIRY: &str = "caught up across an expiry";

const MAX_PAUSE_MS: u64 = 800;

/// What one call of `caught_up` has promised.
#[derive(Clone, Copy)]
pub(super) struct Promise<'a> {
    task: &'a Task,
    /// The last committed transaction when the view was created.
    created_at: Zxid,
    /// The last committed transaction when the call began.
    called_at: Zxid,
}

impl Promise<'_> {
    /// Checks a node of which the view shows the write `set_by`, or nothing.
    pub(super) fn check(self, path: &str, set_by: Option<Zxid>) {
        self.check_with(path, set_by, |node| node.map(|node| node.mzxid));
    }

    /// As [`check`](Self::check). `shown_as` returns what the view shows of a committed state.
    pub(super) fn check_with<T: PartialEq + Debug>(
        self,
        path: &str,
        shown: T,
        shown_as: impl Fn(Option<&NodeState>) -> T,
    ) {
        let is_kept = self.task.oracle(|oracle| {
            let states = oracle.states(path, self.called_at, oracle.last());
            states.into_iter().any(|state| shown_as(state) == shown) || self.may_have_missed_events(oracle, path)
        });
        self.task.require(is_kept, || {
            format!("caught_up() shows {path} as {shown:?}, which was outdated at its call, at {}", self.called_at)
        });
    }

    /// The promise excludes unreadable nodes, and events that the server has withheld.
    fn may_have_missed_events(self, oracle: &Oracle, path: &str) -> bool {
        path::ancestors(path).any(|node| oracle.was_hidden_since(node, self.created_at))
    }
}

impl Task {
    /// Calls `caught_up` of a view that has just been created, until faults end. Runs `write` before
    /// some calls, so that the view has reads pending. Passes each result to `check`.
    pub(super) async fn catch_up_repeatedly<V>(
        &self,
        root: &str,
        write: impl AsyncFn(),
        caught_up: impl AsyncFn() -> Result<V, Error>,
        check: impl Fn(&V, Promise<'_>),
    ) {
        let created_at = self.last_committed();
        // The view may have stored an error before the call.
        let scope = self.call_scope(&[root]);
        for _ in 0..self.random_between(1, 30) {
            if self.once_in(4) {
                write().await;
            }
            if !self.may_start_work() {
                return;
            }
            let promise = Promise { task: self, created_at, called_at: self.last_committed() };
            let session = self.client.session();
            let was_connected = self.is_connected();
            let max_polls = self.draw_poll_limit(CancelOdds { once_in: 8, max_polls: 4 });
            let hang_guard = self.detect_hang("to catch up");
            let result = cancel_after_polls(caught_up(), max_polls).await;
            drop(hang_guard);
            match result {
                Some(Ok(view)) => {
                    check(&view, promise);
                    self.count(CAUGHT_UP);
                    self.count_if(self.run_state.server_version == Version::V3_4, ON_3_4);
                    self.count_if(self.run_state.server_version == Version::V3_9, ON_3_9);
                    self.count_if(!was_connected && session.is_some(), AFTER_DISCONNECT);
                    self.count_if(session.is_some() && session != self.client.session(), AFTER_EXPIRY);
                }
                // A view suspends a read that has been lost with several connections in a row.
                None | Some(Err(Error::LostRepeatedly { .. })) => {}
                Some(Err(error)) => self.check_error(&scope, &error),
            }
            _ = self.sleep_up_to_ms(MAX_PAUSE_MS).await;
        }
    }

    fn is_connected(&self) -> bool {
        matches!(self.client.state(), State::Connected { .. })
    }
}
