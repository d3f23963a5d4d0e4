//! Checks the promises of `caught_up` and `synced`, for all views.
//!
//! After `caught_up`, the view must show each node in a state that it has had since the call began.
//! That includes every acknowledged write, because a server acknowledges only committed ones.
//!
//! After `synced`, the state must be no older than the last reply that the client had received
//! before the call. That includes the client's own completed writes.

use std::fmt::Debug;

use zk_proto::{
    Zxid,
    client::{Error, ErrorKind},
    code::ErrorCode,
    path,
    session::State,
};

use super::task::{CancelOdds, Task};
use crate::server::Version;
use crate::sim::check::exceptions::Exception;
use crate::sim::check::refusal_log::CallScope;
use crate::sim::futures::cancel_after_polls;
use crate::sim::{NodeState, Oracle};

// Labels of coverage counters.
pub(super) const CAUGHT_UP: &str = "caught up";
pub(super) const SYNCED_AFTER_WRITE: &str = "synced after a write";
pub(super) const ON_3_4: &str = "caught up on 3.4";
pub(super) const ON_3_9: &str = "caught up on 3.9";
pub(super) const AFTER_DISCONNECT: &str = "caught up across a disconnect";
pub(super) const AFTER_EXPIRY: &str = "caught up across an expiry";

const MAX_PAUSE_MS: u64 = 800;

/// The method that returns a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    CaughtUp,
    Synced,
}

/// What one call has promised.
#[derive(Clone, Copy)]
pub(super) struct Promise<'a> {
    task: &'a Task,
    /// Covers the view's whole life.
    scope: &'a CallScope,
    /// The last committed transaction when the view was created.
    created_at: Zxid,
    freshness: Freshness,
    /// The last transaction that the view must include.
    up_to: Zxid,
}

impl Promise<'_> {
    fn was_denied(self) -> bool {
        self.task.is_injected_refusal(self.scope, &ErrorKind::Server(ErrorCode::NoAuth).into())
    }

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
            let states = oracle.states(path, self.up_to, oracle.last());
            if states.into_iter().any(|state| shown_as(state) == shown) {
                return true;
            }
            // A view that shows a write has read the node since, which has renewed its watch.
            let shown_node =
                oracle.existing_states_since(path, self.created_at).find(|node| shown_as(Some(node)) == shown);
            let read_after = match shown_node {
                Some(node) if shown != shown_as(None) => node.mzxid.max(self.created_at),
                Some(_) | None => self.created_at,
            };
            let was_denied = self.was_denied();
            oracle.allow_if(may_have_missed_events(oracle, path, read_after, was_denied), Exception::HiddenFromView)
        });
        self.task.require(is_kept, || {
            format!("a {:?} view shows {path} as {shown:?}, which was outdated at {}", self.freshness, self.up_to)
        });
    }

    /// Returns whether a tree or children cache at `root` may lack `path`, although that has existed
    /// after each transaction since `up_to`. Such a cache removes a deleted root at once, and the
    /// children of a replaced node too.
    pub(super) fn may_lack_replaced(self, root: &str, path: &str) -> bool {
        self.task.oracle(|oracle| {
            let was_replaced = |node| was_replaced_atomically(oracle, node, self.up_to);
            let is_removed_at_once = path == root || path::parent(path).is_some_and(was_replaced);
            oracle.allow_if(was_replaced(path) && is_removed_at_once, Exception::ReplacedRoot)
        })
    }
}

fn was_replaced_atomically(oracle: &Oracle, path: &str, since: Zxid) -> bool {
    !oracle.was_ever_absent_since(path, since) && oracle.node(path).is_some_and(|node| node.czxid > since)
}

/// Returns whether an ACL has kept a change of `path` from a view that has read that node after
/// `read_after`. That takes a withheld event, or a client that `was_denied` a request.
///
/// There is no time limit, because periodic checks and back-offs can outlast a simulated view.
fn may_have_missed_events(oracle: &Oracle, path: &str, read_after: Zxid, was_denied: bool) -> bool {
    path::ancestors(path).any(|node| {
        oracle.withheld_since(read_after).any(|withheld| withheld == node)
            || (was_denied && oracle.was_hidden_since(node, read_after))
    })
}

/// Turns the error of a view whose codec has rejected the data into `None`.
pub(super) fn unless_rejected<V>(view: Result<V, Error>) -> Result<Option<V>, Error> {
    match view {
        Err(error) if matches!(error.kind(), ErrorKind::NotAValue(_)) => Ok(None),
        view => view.map(Some),
    }
}

impl Task {
    /// Gets views from a recipe that has just been created, until faults end. Runs `write` before
    /// some calls, so that the recipe has reads pending. Passes each view to `check`.
    pub(super) async fn catch_up_repeatedly<V>(
        &self,
        root: &str,
        write: impl AsyncFn(),
        get_view: impl AsyncFn(Freshness) -> Result<V, Error>,
        check: impl Fn(&V, Promise<'_>),
    ) {
        let created_at = self.last_committed();
        // The view may have stored an error before the call.
        let scope = self.call_scope(&[root]);
        for _ in 0..self.random_between(1, 30) {
            let freshness = self.choose(&[Freshness::CaughtUp, Freshness::Synced]);
            let has_written = self.once_in(if freshness == Freshness::Synced { 2 } else { 4 });
            if has_written {
                write().await;
            }
            if !self.may_start_work() {
                return;
            }
            let up_to = match freshness {
                Freshness::CaughtUp => self.last_committed(),
                Freshness::Synced => self.client.last_zxid(),
            };
            let promise = Promise { task: self, scope: &scope, created_at, freshness, up_to };
            let session = self.client.session();
            let was_connected = self.is_connected();
            let max_polls = self.draw_poll_limit(CancelOdds { once_in: 8, max_polls: 4 });
            let hang_guard = self.detect_hang("to catch up");
            let result = cancel_after_polls(get_view(freshness), max_polls).await;
            drop(hang_guard);
            match result {
                Some(Ok(view)) if freshness == Freshness::Synced => {
                    check(&view, promise);
                    self.count_if(has_written, SYNCED_AFTER_WRITE);
                }
                Some(Ok(view)) => {
                    check(&view, promise);
                    self.count(CAUGHT_UP);
                    self.count_if(self.run_state.server_version == Version::V3_4, ON_3_4);
                    self.count_if(self.run_state.server_version == Version::V3_9, ON_3_9);
                    self.count_if(!was_connected && session.is_some(), AFTER_DISCONNECT);
                    self.count_if(session.is_some() && session != self.client.session(), AFTER_EXPIRY);
                }
                Some(Err(error)) => self.check_load_error(&scope, &error),
                None => {}
            }
            _ = self.sleep_up_to_ms(MAX_PAUSE_MS).await;
        }
    }

    fn is_connected(&self) -> bool {
        matches!(self.client.state(), State::Connected { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_matters_only_if_it_has_had_an_effect_since_the_last_read() {
        let mut oracle = Oracle::with_history("+/a");
        oracle.set_hidden("/a", true);
        assert!(!may_have_missed_events(&oracle, "/a", Zxid(1), false));
        assert!(may_have_missed_events(&oracle, "/a", Zxid(1), true));

        oracle.commit_steps("=/a");
        oracle.set_hidden("/a", false);
        oracle.commit_steps("=/a =/a");
        assert!(may_have_missed_events(&oracle, "/a", Zxid(1), false));
        assert!(!may_have_missed_events(&oracle, "/a", Zxid(3), true));
    }

    #[test]
    fn only_a_replacement_during_the_call_explains_an_absent_root() {
        let oracle = Oracle::with_history("+/a -/a,+/a =/a");

        assert!(was_replaced_atomically(&oracle, "/a", Zxid(1)));
        assert!(!was_replaced_atomically(&oracle, "/a", Zxid(2)));
    }
}
