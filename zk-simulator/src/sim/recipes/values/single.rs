//! The [`SharedValue`] workload: all clients follow the values, compare-and-set them, write data
//! that the codec rejects, and delete them. Each view must be a committed state, and views never go
//! backwards. Once faults have ended, each view must catch up with the committed node.

use zk_proto::recipes::{SharedValue, SharedView};

use super::{Decimal, INVALID_DATA, Seen};
use crate::sim::Oracle;
use crate::sim::recipes::catch_up;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Pause;
use crate::sim::recipes::views::{Subscriber, was_compare_and_set_valid};

const VALUES: [&str; 2] = ["/values/a", "/values/b"];

/// The most changes that a subscriber checks before it starts over.
const MAX_CHANGES: usize = 30;

workload! {
    /// Shared values.
    pub struct Values;
    name: "values",
    script: Values,
    must_cover: [
        catch_up::CAUGHT_UP,
        // What a view has shown.
        "seen",
        "seen stale",
        "seen absent",
        "seen rejected, with an older value",

        "seeded",                          // by `set_if_missing`
        "set",                             // by `set`
        "set as expected",                 // by `compare_and_set`
        "not set: it was not as expected", // by `compare_and_set`
        "deleted",
        "spoilt",                          // invalid data was written
        "outcome unknown",
        "dropped",                         // a write was cancelled
        "newest at rest",                  // a view has caught up after the last fault
    ],
}

impl Script for Values {
    const CHECK: &'static str = "values";

    fn start(worker: Worker<Self>) {
        for path in VALUES {
            worker.spawn(worker.clone().watch(path));
            worker.spawn(worker.clone().write_randomly(path));
        }
        worker.spawn(worker.clone().catch_up(VALUES[0]));
    }
}

fn has_caught_up(view: &SharedView<u64>, oracle: &Oracle, path: &str) -> bool {
    let committed_mzxid = oracle.node(path).map(|node| node.mzxid);
    // `set_by` is the zxid of the write that the view shows, or `None` if the node is absent.
    view.set_by() == committed_mzxid && !view.is_stale()
}

impl Worker<Values> {
    /// Subscribes to a value, checks some views, and starts over.
    async fn watch(self, path: &str) {
        while self.may_start_work() {
            let value = SharedValue::new(&self.client, path, Decimal).expect("the path is valid");
            let scope = self.call_scope(&[path]);
            let subscriber = Subscriber {
                current: || value.current(),
                changed: async |previous| value.changed(previous).await,
                check_change: |previous, view| self.check_value_view(path, previous, view),
                is_newest: |view: &SharedView<u64>, oracle: &Oracle| has_caught_up(view, oracle, path),
            };
            self.follow_views(&scope, MAX_CHANGES, subscriber).await;
        }
        self.wait_for_shutdown().await;
    }

    async fn catch_up(self, path: &str) {
        while self.may_start_work() {
            let value = SharedValue::new(&self.client, path, Decimal).expect("the path is valid");
            self.catch_up_repeatedly(
                path,
                async || _ = self.client.set_data(path, b"1").await,
                async || value.caught_up().await,
                |view, promise| promise.check(path, view.set_by()),
            )
            .await;
        }
    }

    fn check_value_view(&self, path: &str, previous: &SharedView<u64>, view: &SharedView<u64>) {
        self.count_if(view.is_stale(), "seen stale");
        if let Some(existing_node) = Seen::of_value(view) {
            self.check_viewed_value(path, Seen::of_value(previous), existing_node);
        } else {
            self.count("seen absent");
            self.require(view.value().is_none() && view.rejected().is_none(), || {
                format!("the view shows {path} as absent, but has a value or a rejection: {view:?}")
            });
        }
    }

    async fn write_randomly(self, path: &str) {
        let value = SharedValue::new(&self.client, path, Decimal).expect("the path is valid");
        let write_once = async || {
            let view = value.current();
            // Values may repeat: the checks identify a write by its zxid.
            let new = self.random_below(5) as u64;
            let _hang_guard = self.detect_hang(format!("to write {path}"));
            let scope = self.call_scope(&[path]);
            match self.random_below(10) {
                0 => {
                    let written = self.client.set_data(path, INVALID_DATA).await;
                    self.count_if(written.is_ok(), "spoilt");
                }
                1 => self.delete_as_operator(path, "deleted").await,
                2 => {
                    let outcome = value.set_if_missing(&new).await;
                    self.check_and_count_write(&scope, "seeded", outcome);
                }
                3 => {
                    let outcome = value.set(&new).await;
                    self.check_and_count_write(&scope, "set", outcome);
                }
                4 => {
                    let is_cancelled = self.cancel_within_polls(8, value.set(&new)).await.is_none();
                    self.count_if(is_cancelled, "dropped");
                }
                _ => {
                    let outcome = value.compare_and_set(&view, &new).await;
                    // The check below finds the write in the history by its zxid. So skip the check
                    // if the write is not known to be applied, or if its zxid was lost with the
                    // reply.
                    let Some(zxid) = self.count_compare_and_set(&scope, outcome) else { return };
                    // The write succeeded, so it must have replaced the state in `view`.
                    let is_valid = self.oracle(|oracle| was_compare_and_set_valid(oracle, path, zxid, view.set_by()));
                    self.require(is_valid, || {
                        format!("compare-and-set of {path} succeeded at {zxid} with the outdated {view:?}")
                    });
                }
            }
        };
        self.repeat_then_idle(Pause { max_ms: 800 }, write_once).await;
    }
}
