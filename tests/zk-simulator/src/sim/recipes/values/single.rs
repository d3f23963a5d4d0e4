//! The [`SharedValue`] workload: all clients follow the values, compare-and-set them, write data
//! that the codec rejects, and delete them. Each view must be a committed state, and views never go
//! backwards. Once faults have ended, each view must catch up with the committed node.

use zk_proto::{
    client::Error,
    recipes::{SharedValue, SharedView},
};

use super::{Decimal, INVALID_DATA, Ledger, NOT_SET_FROM_REJECTED_VIEW, Seen, is_invalid};
use crate::sim::check::refusal_log::CallScope;
use crate::sim::recipes::catch_up::{self, Freshness, unless_rejected};
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Pause;
use crate::sim::recipes::views::{NOT_LOADED, Subscriber, was_compare_and_set_valid};
use crate::sim::{Oracle, Violation};

const VALUES: [&str; 2] = ["/values/a", "/values/b"];

/// The most changes that a subscriber checks before it starts over.
const MAX_CHANGES: usize = 30;

workload! {
    /// Shared values.
    pub struct Values;
    name: "values",
    script: ValueScript::default(),
    must_cover: [
        catch_up::CAUGHT_UP,
        catch_up::SYNCED_AFTER_WRITE,
        // What a view has shown.
        "seen",
        "seen stale",
        "seen absent",
        "seen rejected, with an older value",
        NOT_LOADED,

        "seeded",                          // by `set_if_missing`
        "set",                             // by `set`
        "set as expected",                 // by `compare_and_set`
        "not set: it was not as expected", // by `compare_and_set`
        NOT_SET_FROM_REJECTED_VIEW,
        "deleted",
        "spoilt",                          // invalid data was written
        "outcome unknown",
        "dropped",                         // a write was cancelled
        "newest at rest",                  // a view has caught up after the last fault
    ],
}

#[derive(Default)]
struct ValueScript {
    ledger: Ledger,
}

impl Script for ValueScript {
    const CHECK: &'static str = "values";

    fn start(worker: Worker<Self>) {
        for path in VALUES {
            worker.spawn(worker.clone().watch(path));
            worker.spawn(worker.clone().write_randomly(path));
        }
        worker.spawn(worker.clone().catch_up(VALUES[0]));
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        self.ledger.check_at_rest(oracle)
    }
}

/// A subscription to one value.
struct ValueSubscriber<'a> {
    worker: &'a Worker<ValueScript>,
    value: SharedValue<Decimal>,
}

impl Subscriber for ValueSubscriber<'_> {
    type View = SharedView<u64>;

    fn current(&self) -> Result<Self::View, Error> {
        self.value.current()
    }

    async fn synced(&self) -> Result<Self::View, Error> {
        self.value.synced().await
    }

    async fn changed(&self, known: &Self::View) -> Result<Self::View, Error> {
        self.value.changed(known).await
    }

    fn check_view(&self, previous: Option<&Self::View>, view: &Self::View) {
        self.worker.check_value_view(self.value.path(), previous, view);
    }

    fn is_newest(&self, view: &Self::View, oracle: &Oracle) -> bool {
        let committed_mzxid = oracle.node(self.value.path()).map(|node| node.mzxid);
        // `set_by` is the zxid of the write that the view shows, or `None` if the node is absent.
        view.set_by() == committed_mzxid && !view.is_stale()
    }

    fn is_invalid(&self, oracle: &Oracle) -> bool {
        is_invalid(oracle.node(self.value.path()))
    }
}

impl Worker<ValueScript> {
    /// Subscribes to a value, checks some views, and starts over.
    async fn watch(self, path: &str) {
        while self.may_start_work() {
            let value = SharedValue::new(&self.client, path, Decimal).expect("the path is valid");
            let scope = self.call_scope(&[path]);
            self.follow_views(&scope, MAX_CHANGES, ValueSubscriber { worker: &self, value }).await;
        }
        self.wait_for_shutdown().await;
    }

    async fn catch_up(self, path: &str) {
        while self.may_start_work() {
            let value = SharedValue::new(&self.client, path, Decimal).expect("the path is valid");
            self.catch_up_repeatedly(
                path,
                async || _ = self.client.set_data(path, b"1").await,
                async |freshness| match freshness {
                    Freshness::CaughtUp => unless_rejected(value.caught_up().await),
                    Freshness::Synced => unless_rejected(value.synced().await),
                },
                |view, promise| match view {
                    Some(view) => promise.check(path, view.set_by()),
                    None => promise.check_with(path, true, is_invalid),
                },
            )
            .await;
        }
    }

    fn check_value_view(&self, path: &str, previous: Option<&SharedView<u64>>, view: &SharedView<u64>) {
        self.count_if(view.is_stale(), "seen stale");
        if let Some(existing_node) = Seen::of_value(view) {
            self.check_viewed_value(path, previous.and_then(Seen::of_value), existing_node);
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
            let ledger = &self.shared.ledger;
            let new = ledger.draw_value(&self);
            let _hang_guard = self.detect_hang(format!("to write {path}"));
            let scope = self.call_scope(&[path]);
            match self.random_below(10) {
                0 => {
                    let written = self.client.set_data(path, INVALID_DATA).await;
                    self.count_if(written.is_ok(), "spoilt");
                }
                1 => self.delete_as_operator(path, "deleted").await,
                2 => {
                    let reported = self.judge_write_of_state(&scope, &value.set_if_missing(&new).await);
                    ledger.record(&self, new, "seeded", reported);
                }
                3 => ledger.record(&self, new, "set", self.judge_write(&scope, &value.set(&new).await)),
                4 => {
                    let is_cancelled = self.cancel_within_polls(8, value.set(&new)).await.is_none();
                    self.count_if(is_cancelled, "dropped");
                }
                _ => self.compare_and_set(&scope, &value, new).await,
            }
        };
        self.repeat_then_idle(Pause { max_ms: 800 }, write_once).await;
    }

    async fn compare_and_set(&self, scope: &CallScope, value: &SharedValue<Decimal>, new: u64) {
        let Ok(view) = value.current() else { return };
        let result = value.compare_and_set(&view, &new).await;
        if view.rejected().is_some() {
            return self.shared.ledger.record_write_from_rejected_view(self, new, &result);
        }
        // The check below finds the write in the history by its zxid. So skip the check if the
        // write is not known to be applied, or if its zxid was lost with the reply.
        let Some(zxid) = self.shared.ledger.record_compare_and_set(self, scope, new, result) else { return };
        // The write succeeded, so it must have replaced the state in `view`.
        let path = value.path();
        let is_valid = self.oracle(|oracle| was_compare_and_set_valid(oracle, path, zxid, view.set_by()));
        self.require(is_valid, || format!("compare-and-set of {path} succeeded at {zxid} with the outdated {view:?}"));
    }
}
