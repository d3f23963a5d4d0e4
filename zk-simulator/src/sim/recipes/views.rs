//! Checks for the recipes that publish state: shared values, shared maps and `ConfigReleases`.

use std::time::Duration;

use zk_proto::{Zxid, client::Error};

use super::task::{ClientEnded, Task};
use crate::sim::Oracle;
use crate::sim::check::exceptions::Exception;
use crate::sim::check::refusal_log::CallScope;

/// How to get and check the views of one recipe.
pub(super) struct Subscriber<View, Current, Changed, CheckChange, IsNewest>
where
    Current: Fn() -> View,
    Changed: AsyncFn(&View) -> Result<View, Error>,
    CheckChange: Fn(&View, &View),
    IsNewest: Fn(&View, &Oracle) -> bool,
{
    /// The recipe's method that returns the view.
    pub(super) current: Current,
    /// The recipe's method that waits for the next view.
    pub(super) changed: Changed,
    /// Checks the change from the old view (first argument) to the new one.
    pub(super) check_change: CheckChange,
    /// Returns whether a view is up to date. It must eventually be, once the faults have ended.
    pub(super) is_newest: IsNewest,
}

impl Task {
    /// Acts as a subscriber for up to `max_changes` changes. `scope` names the recipe's subtrees,
    /// where a quota or ACL may justify an error.
    pub(super) async fn follow_views<V>(
        &self,
        scope: &CallScope,
        max_changes: usize,
        subscriber: Subscriber<
            V,
            impl Fn() -> V,
            impl AsyncFn(&V) -> Result<V, Error>,
            impl Fn(&V, &V),
            impl Fn(&V, &Oracle) -> bool,
        >,
    ) {
        let Subscriber { current, changed, check_change, is_newest } = subscriber;
        let mut previous = current();
        for _ in 0..self.random_between(1, max_changes) {
            // `unwrap_or_else(Err)` merges the timeout's error with that of `changed`.
            match self.timeout_up_to_ms(3_000, changed(&previous)).await.unwrap_or_else(Err) {
                Ok(view) => {
                    check_change(&previous, &view);
                    previous = view;
                }
                // No change has arrived in time, which is allowed.
                Err(Error::TimedOut { .. }) => {}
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
            self.wait_for_newest_view(scope, current, changed, is_newest).await;
        }
    }

    async fn wait_for_newest_view<V>(
        &self,
        scope: &CallScope,
        current: impl Fn() -> V,
        changed: impl AsyncFn(&V) -> Result<V, Error>,
        is_newest: impl Fn(&V, &Oracle) -> bool,
    ) {
        // Writers may still finish a change.
        if let Err(ClientEnded) = self.sleep(Duration::from_secs(10)).await {
            return;
        }
        let _hang_guard = self.detect_hang("to see the newest view");
        let mut view = current();
        while !self.oracle(|oracle| is_newest(&view, oracle)) {
            let Some(newer) = self.ok_or_check_error(scope, changed(&view).await) else { return };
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
