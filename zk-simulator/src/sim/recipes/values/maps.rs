//! The [`SharedMap`] workload: clients watch a map as they write, corrupt and delete its entries.
//! Each view of the map must be a committed state, and views never go backwards.
//!
//! An entry is a node with non-empty data. Its `set_by` is that node's `mzxid`. An entry is
//! *rejected* if the codec cannot read its data. It then keeps its older value, if it had one.

use zk_proto::{
    Zxid,
    recipes::{MapEntry, SharedMap, SharedMapView, ValueCodec},
};

use super::{Decimal, INVALID_DATA, Seen, has_value};
use crate::sim::check::exceptions::Exception;
use crate::sim::check::refusal_log::CallScope;
use crate::sim::recipes::catch_up;
use crate::sim::recipes::counter;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Pause;
use crate::sim::recipes::views::Subscriber;
use crate::sim::{NodeState, Oracle};

const MAP: &str = "/settings";

/// The keys of the map, sorted as a view lists them. One is the parent of another.
const KEYS: [&str; 3] = ["a", "a/b", "c"];

/// The most changes that a subscriber checks before it starts over.
const MAX_CHANGES: usize = 60;

workload! {
    /// Shared maps.
    pub struct Maps;
    name: "maps",
    script: Maps,
    must_cover: [
        catch_up::CAUGHT_UP,
        // Views.
        "seen",
        "seen stale",
        "seen rejected, with an older value",
        "seen rejected, without a value",
        counter::ENTRY_LEFT_VIEW,
        // Writes through the map. "seeded" is `set_if_missing`.
        "seeded",
        "set",
        "set as expected",
        "not set: it was not as expected",
        "removed",
        "removed, with another below it",
        // The four cases of `change_as_operator`.
        "emptied",
        "deleted",
        "made anew",
        "spoilt",
        // Writes without a known result. A "dropped" write was cancelled.
        "outcome unknown",
        "dropped",
        // A view has caught up after the last fault.
        "newest at rest",
    ],
}

impl Script for Maps {
    const CHECK: &'static str = "maps";

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().watch());
        worker.spawn(worker.clone().catch_up());
        for _ in 0..2 {
            worker.spawn(worker.clone().write_randomly());
        }
    }
}

impl Worker<Maps> {
    /// Subscribes to the map, checks some views, and starts over. After the last fault, the view
    /// must become up to date.
    async fn watch(self) {
        while self.may_start_work() {
            let map = SharedMap::new(&self.client, MAP, Decimal).expect("the path is valid");
            let scope = self.call_scope(&[MAP]);
            let subscriber = Subscriber {
                current: || map.current(),
                changed: async |previous| map.changed(previous).await,
                check_change: |previous, view| self.check_view(previous, view),
                is_newest: is_up_to_date,
            };
            self.follow_views(&scope, MAX_CHANGES, subscriber).await;
        }
        self.wait_for_shutdown().await;
    }

    async fn catch_up(self) {
        while self.may_start_work() {
            let map = SharedMap::new(&self.client, MAP, Decimal).expect("the path is valid");
            self.catch_up_repeatedly(
                MAP,
                async || _ = self.client.set_data(&format!("{MAP}/{}", self.choose(&KEYS)), b"1").await,
                async || map.caught_up().await,
                |view, promise| {
                    for key in KEYS {
                        let set_by = view.entry(key).map(|entry| entry.set_by());
                        promise.check_with(&format!("{MAP}/{key}"), set_by, |node| {
                            node.filter(|node| has_value(node)).map(|node| node.mzxid)
                        });
                    }
                },
            )
            .await;
        }
    }

    /// Checks each entry that has changed between two consecutive views of one subscriber.
    fn check_view(&self, previous: &SharedMapView<u64>, view: &SharedMapView<u64>) {
        self.count_if(view.is_stale(), "seen stale");
        self.require(view.entries().all(|(key, _)| KEYS.contains(&key)), || format!("an unknown key: {view:?}"));
        for key in KEYS {
            match (previous.entry(key).map(Seen::of_entry), view.entry(key).map(Seen::of_entry)) {
                // Both views show the same write, so there is no change to check.
                (Some(old), Some(new)) if old.set_by == new.set_by => {}
                (old, Some(new)) => {
                    self.count_if(new.is_rejected && new.value.is_none(), "seen rejected, without a value");
                    self.check_viewed_value(&format!("{MAP}/{key}"), old, new);
                }
                (Some(_), None) => self.count(counter::ENTRY_LEFT_VIEW),
                (None, None) => {}
            }
        }
    }

    async fn write_randomly(self) {
        let map = SharedMap::new(&self.client, MAP, Decimal).expect("the path is valid");
        let write = async || {
            let key = self.choose(&KEYS);
            let new = self.random_below(5) as u64;
            let path = format!("{MAP}/{key}");
            let _hang_guard = self.detect_hang(format!("to write {key}"));
            let scope = self.call_scope(&[&path]);
            match self.random_below(12) {
                0 | 1 => self.change_as_operator(&path, &Decimal.write(&new)).await,
                2 => _ = self.check_and_count_write(&scope, "seeded", map.set_if_missing(key, &new).await),
                3 => _ = self.check_and_count_write(&scope, "set", map.set(key, &new).await),
                4 => self.set_and_cancel(&map, key, new).await,
                5 | 6 => self.remove_entry(&scope, &map, key).await,
                _ => self.compare_and_set(&scope, &map, key, new).await,
            }
        };
        self.repeat_then_idle(Pause { max_ms: 800 }, write).await;
    }

    async fn set_and_cancel(&self, map: &SharedMap<Decimal>, key: &str, new: u64) {
        let is_cancelled = self.cancel_within_polls(8, map.set(key, &new)).await.is_none();
        self.count_if(is_cancelled, "dropped");
    }

    async fn remove_entry(&self, scope: &CallScope, map: &SharedMap<Decimal>, key: &str) {
        // `remove` cannot delete a node with children. It clears the node's data instead, and only
        // then returns a `Stat`.
        let emptied = self.check_and_count_write(scope, "removed", map.remove(key).await).flatten();
        self.count_if(emptied.is_some(), "removed, with another below it");
    }

    /// Writes on the basis of a view that may be outdated. Catches a `compare_and_set` that
    /// succeeds although the entry has changed since that view.
    async fn compare_and_set(&self, scope: &CallScope, map: &SharedMap<Decimal>, key: &str, new: u64) {
        let view = map.current();
        // Gives other clients a chance to write.
        _ = self.sleep_up_to_ms(300).await;
        let Some(zxid) = self.count_compare_and_set(scope, map.compare_and_set(&view, key, &new).await) else {
            // The write was not applied, or its zxid is unknown.
            return;
        };
        let path = format!("{MAP}/{key}");
        let expected = view.entry(key).map(MapEntry::set_by);
        let is_valid = self.oracle(|oracle| was_compare_and_set_valid(oracle, &path, zxid, expected));
        self.require(is_valid, || {
            format!("compare-and-set of {key} succeeded at {zxid}, but its mzxid was not {expected:?}")
        });
    }

    /// Changes an entry without the recipe, as other programs may: empties, deletes, recreates or
    /// corrupts its node.
    async fn change_as_operator(&self, path: &str, data: &[u8]) {
        let client = &self.client;
        match self.random_below(5) {
            0 => self.count_if(client.set_data(path, b"").await.is_ok(), "emptied"),
            1 => self.count_if(client.delete(path).await.is_ok(), "deleted"),
            2 => self.count_if(client.multi().delete(path, None).create(path, data).await.is_ok(), "made anew"),
            _ => self.count_if(client.set_data(path, INVALID_DATA).await.is_ok(), "spoilt"),
        };
    }
}

fn is_up_to_date(view: &SharedMapView<u64>, oracle: &Oracle) -> bool {
    let committed = KEYS.into_iter().filter_map(|key| {
        let node = oracle.node(&format!("{MAP}/{key}"))?;
        has_value(node).then_some((key, node.mzxid))
    });
    let viewed = view.entries().map(|(key, entry)| (key, entry.set_by()));
    !view.is_stale() && viewed.eq(committed)
}

/// Returns whether the compare-and-set in transaction `write_zxid` was right to succeed. Just
/// before it, the node must have had the `mzxid` in `expected`, or been absent or empty for `None`.
fn was_compare_and_set_valid(oracle: &Oracle, path: &str, write_zxid: Zxid, expected: Option<Zxid>) -> bool {
    let before = Zxid(write_zxid.0 - 1);
    let Some(replaced) = oracle.node_at(path, before) else { return expected.is_none() };
    let is_expected = |node: &NodeState| has_value(node).then_some(node.mzxid) == expected;
    if is_expected(replaced) {
        return true;
    }
    // The write has replaced an unexpected state, which is allowed in one case. The server compares
    // only versions, so it cannot notice if the expected node was deleted, and a new node at that
    // path has reached the same version. Search the history for such a deleted node.
    let past_states = oracle.states(path, Zxid(0), before).into_iter().flatten();
    let mut deleted_nodes = past_states.filter(|node| node.czxid != replaced.czxid);
    let has_same_version = deleted_nodes.any(|node| node.version == replaced.version && is_expected(node));
    oracle.allow_if(has_same_version, Exception::SameVersion)
}
