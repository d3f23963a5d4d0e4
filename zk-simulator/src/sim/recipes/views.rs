//! Steps that the workloads of shared values, maps and releases have in common.
//!
//! Subscribers of these recipes see *views*: `current()` returns the latest one, and
//! `changed(&view)` waits for another. The [`Oracle`], the committed history, shows if it is right.

use std::time::Duration;

use zk_proto::{Zxid, client::Error};

use super::task::{ClientEnded, Task};
use crate::sim::Oracle;
use crate::sim::check::exceptions::CallScope;

impl Task {
    /// Checks up to `max_changes` changes of a recipe's view. If faults have ended by then, waits
    /// until the view `is_newest`.
    ///
    /// `check` gets the previous view and the new one. `scope` names the subtrees in use, so that
    /// an error can be matched with a server's refusal.
    pub(super) async fn follow_views<V>(
        &self,
        scope: &CallScope,
        max_changes: usize,
        current: impl Fn() -> V,
        changed: impl AsyncFn(&V) -> Result<V, Error>,
        check: impl Fn(&V, &V),
        is_newest: impl Fn(&V, &Oracle) -> bool,
    ) {
        let mut previous = current();
        for _ in 0..self.between(1, max_changes) {
            match self.timeout_up_to_ms(3_000, changed(&previous)).await.and_then(|result| result) {
                Ok(seen) => {
                    check(&previous, &seen);
                    previous = seen;
                }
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
        let mut seen = current();
        while !self.oracle(|oracle| is_newest(&seen, oracle)) {
            let Some(newer) = self.check_result(scope, changed(&seen).await) else { return };
            seen = newer;
        }
        self.count("newest at rest");
    }
}

/// Returns whether the compare-and-set in transaction `replaced_by` was right to succeed. Just
/// before it, the node must have had the `mzxid` in `expected`, or been absent for `None`.
pub(super) fn was_swap_valid(oracle: &Oracle, path: &str, replaced_by: Zxid, expected: Option<Zxid>) -> bool {
    let before = oracle.node_at(path, Zxid(replaced_by.0 - 1));
    if before.map(|node| node.mzxid) == expected {
        return true;
    }
    // The server compares only versions, so a recreated node with the same version passes too.
    let Some(replaced) = before else { return false };
    let Some(original) = expected.and_then(|set_by| oracle.node_at(path, set_by)) else { return false };
    replaced.czxid != original.czxid && replaced.version == original.version
}
