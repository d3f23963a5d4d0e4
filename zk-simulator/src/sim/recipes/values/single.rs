//! The [`SharedValue`] workload: all clients follow the values, compare-and-set them, write data
//! that the codec rejects, and delete them. Each view must be a committed state, and views never go
//! backwards.
//!
//! [`script`](crate::sim::recipes::script) explains the structure and the terms of a workload.

use zk_proto::recipes::{SharedValue, SharedView};

use super::{Decimal, INVALID_DATA, Seen};
use crate::sim::Oracle;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Pause;
use crate::sim::recipes::views::was_swap_valid;

const VALUES: [&str; 2] = ["/values/a", "/values/b"];

/// The most changes that a subscriber checks before it starts over.
const MAX_CHANGES: usize = 30;

workload! {
    /// Shared values.
    pub struct Values;
    name: "values",
    script: Values,
    counters: [
        "seen",
        "seen stale",
        "seen absent",
        "seen rejected, with an older value",
        "seeded",
        "set",
        "set as expected",
        "not set: it was not as expected",
        "deleted",
        "spoilt",
        "outcome unknown",
        "dropped",
        "newest at rest",
    ],
}

impl Script for Values {
    const CHECK: &'static str = "values";

    fn start(worker: Worker<Self>) {
        for path in VALUES {
            worker.spawn(worker.clone().watch(path));
            worker.spawn(worker.clone().write(path));
        }
    }
}

impl Worker<Values> {
    /// Subscribes to a value, checks some views, and starts over.
    async fn watch(self, path: &str) {
        let check = |previous: &SharedView<u64>, seen: &SharedView<u64>| {
            self.count_if(seen.is_stale(), "seen stale");
            if let Some(seen) = Seen::of_value(seen) {
                return self.check_viewed_value(path, Seen::of_value(previous), seen);
            }
            self.count("seen absent");
            self.require(seen.value().is_none() && seen.rejected().is_none(), || format!("{path} is absent: {seen:?}"));
        };
        let is_newest = |seen: &SharedView<u64>, oracle: &Oracle| {
            seen.set_by() == oracle.node(path).map(|node| node.mzxid) && !seen.is_stale()
        };
        while self.is_active() {
            let value = SharedValue::new(&self.client, path, Decimal).expect("the path is valid");
            self.follow_views(
                &self.call_scope(&[path]),
                MAX_CHANGES,
                || value.current(),
                async |previous| value.changed(previous).await,
                check,
                is_newest,
            )
            .await;
        }
        self.wait_for_shutdown().await;
    }

    /// Changes the value in random ways.
    async fn write(self, path: &str) {
        let value = SharedValue::new(&self.client, path, Decimal).expect("the path is valid");
        let write = async || {
            let seen = value.current();
            let new = self.below(5) as u64;
            let _hang_guard = self.detect_hang(format!("to write {path}"));
            let scope = self.call_scope(&[path]);
            match self.below(10) {
                0 => _ = self.count_if(self.client.set_data(path, INVALID_DATA).await.is_ok(), "spoilt"),
                1 => self.delete_as_operator(path, "deleted").await,
                2 => _ = self.count_outcome(&scope, "seeded", value.set_if_missing(&new).await),
                3 => _ = self.count_outcome(&scope, "set", value.set(&new).await),
                4 => {
                    let is_cancelled = self.cancel_within_polls(8, value.set(&new)).await.is_none();
                    self.count_if(is_cancelled, "dropped");
                }
                _ => {
                    let outcome = value.compare_and_set(&seen, &new).await;
                    let Some(zxid) = self.count_compare_and_set(&scope, outcome) else { return };
                    let is_valid = self.oracle(|oracle| was_swap_valid(oracle, path, zxid, seen.set_by()));
                    self.require(is_valid, || format!("{zxid} has set {path}, which was not {seen:?}"));
                }
            }
        };
        self.repeat_then_idle(Pause { max_ms: 800 }, write).await;
    }
}
