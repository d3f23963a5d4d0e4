//! Checks for the recipes that publish state: shared values, shared maps and `ConfigReleases`.

use std::time::Duration;

use zk_proto::{
    Zxid,
    client::{Error, ErrorKind},
};

use super::catch_up::unless_rejected;
use super::task::{ClientEnded, Task};
use crate::sim::Oracle;
use crate::sim::check::exceptions::Exception;
use crate::sim::check::refusal_log::CallScope;

/// The coverage counter for a view that cannot load, because its first data is invalid.
pub(super) const NOT_LOADED: &str = "not loaded: rejected";

/// How to get and check the views of one recipe.
pub(super) trait Subscriber {
    type View;

    fn current(&self) -> Result<Self::View, Error>;

    async fn synced(&self) -> Result<Self::View, Error>;

    async fn changed(&self, known: &Self::View) -> Result<Self::View, Error>;

    /// Checks a view, and its change from the previous one.
    fn check_view(&self, previous: Option<&Self::View>, view: &Self::View);

    /// Returns whether a view is up to date. It must eventually be, once the faults have ended.
    fn is_newest(&self, view: &Self::View, oracle: &Oracle) -> bool;

    /// Returns whether the committed data keeps a new subscriber from loading.
    fn is_invalid(&self, oracle: &Oracle) -> bool;
}

impl Task {
    /// Acts as a subscriber for up to `max_changes` changes. `scope` names the recipe's subtrees,
    /// where a quota or ACL may justify an error.
    pub(super) async fn follow_views(&self, scope: &CallScope, max_changes: usize, subscriber: impl Subscriber) {
        self.require(subscriber.current().is_err(), || "a recipe has a view before its first read".to_owned());
        let Some(mut previous) = self.wait_until_loaded(scope, &subscriber).await else { return };
        subscriber.check_view(None, &previous);
        for _ in 0..self.random_between(1, max_changes) {
            // `unwrap_or_else(Err)` merges the timeout's error with that of `changed`.
            match self.timeout_up_to_ms(3_000, subscriber.changed(&previous)).await.unwrap_or_else(Err) {
                Ok(view) => {
                    subscriber.check_view(Some(&previous), &view);
                    previous = view;
                }
                // No change has arrived in time, which is allowed.
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => {}
                Err(error) => {
                    self.check_error(scope, &error);
                    break;
                }
            }
            if self.have_faults_ended() {
                break;
            }
        }
        if self.have_faults_ended() {
            self.wait_for_newest_view(scope, &subscriber).await;
        }
    }

    /// Returns the first view. Returns `None` if the client has ended, or if the data stays invalid
    /// after the last fault.
    async fn wait_until_loaded<S: Subscriber>(&self, scope: &CallScope, subscriber: &S) -> Option<S::View> {
        let _hang_guard = self.detect_hang("to load a view");
        loop {
            match unless_rejected(subscriber.synced().await) {
                Ok(Some(view)) => return Some(view),
                Ok(None) if self.have_faults_ended() && self.oracle(|oracle| subscriber.is_invalid(oracle)) => {
                    return None;
                }
                Ok(None) => self.count(NOT_LOADED),
                Err(error) => self.check_load_error(scope, &error),
            }
            self.sleep_up_to_ms(1_000).await.ok()?;
        }
    }

    async fn wait_for_newest_view<S: Subscriber>(&self, scope: &CallScope, subscriber: &S) {
        // Writers may still finish a change.
        if let Err(ClientEnded) = self.sleep(Duration::from_secs(10)).await {
            return;
        }
        let _hang_guard = self.detect_hang("to see the newest view");
        let mut view = match subscriber.current() {
            Ok(view) => view,
            Err(error) => return self.report_violation(format!("a view that has loaded fails: {error}")),
        };
        while !self.oracle(|oracle| subscriber.is_newest(&view, oracle)) {
            let Some(newer) = self.ok_or_check_error(scope, subscriber.changed(&view).await) else { return };
            view = newer;
        }
        self.count("newest at rest");
    }
}

/// Returns whether the compare-and-set in transaction `swap_zxid` was right to succeed. Just
/// before it, the node must have had the `mzxid` in `expected`, or been absent for `None`.
pub(super) fn was_compare_and_set_valid(oracle: &Oracle, path: &str, swap_zxid: Zxid, expected: Option<Zxid>) -> bool {
    let before = oracle.node_at(path, Zxid(swap_zxid.0 - 1));
    if before.map(|node| node.mzxid) == expected {
        return true;
    }
    // The server compares only versions, so a recreated node with the same version passes too.
    let Some(replaced) = before else { return false };
    let Some(original) = expected.and_then(|mzxid| oracle.node_at(path, mzxid)) else { return false };
    oracle.allow_if(replaced.czxid != original.czxid && replaced.version == original.version, Exception::SameVersion)
}
