//! The [`SharedMap`] workload: clients watch a map as they write, corrupt and delete its entries.
//! Each view of the map must be a committed state, and views never go backwards.
//!
//! An entry is a node with non-empty data. Its `set_by` is that node's `mzxid`. An entry is
//! *rejected* if the codec cannot read its data. It then keeps its last good value. If the view
//! knows none, the entry is an error.

use zk_proto::{
    Zxid,
    client::{Error, ErrorKind},
    recipes::{MapEntry, SharedMap, SharedMapView, ValueCodec},
};

use super::{Decimal, INVALID_DATA, Ledger, NOT_SET_FROM_REJECTED_VIEW, Seen, has_value, is_invalid};
use crate::sim::check::exceptions::Exception;
use crate::sim::check::refusal_log::CallScope;
use crate::sim::recipes::catch_up::{self, Freshness};
use crate::sim::recipes::counter;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Pause;
use crate::sim::recipes::views::Subscriber;
use crate::sim::recipes::writes::{AnonymousWrites, Reported};
use crate::sim::{Change, NodeState, Oracle, Violation};

const MAP: &str = "/settings";

/// The keys of the map, sorted as a view lists them. One is the parent of another.
const KEYS: [&str; 3] = ["a", "a/b", "c"];

/// The most changes that a subscriber checks before it starts over.
const MAX_CHANGES: usize = 60;

workload! {
    /// Shared maps.
    pub struct Maps;
    name: "maps",
    script: MapScript::default(),
    must_cover: [
        catch_up::CAUGHT_UP,
        catch_up::SYNCED_AFTER_WRITE,
        // Views.
        "seen",
        "seen stale",
        "seen rejected, with an older value",
        "seen as an error",
        counter::ENTRY_LEFT_VIEW,
        // Writes through the map. "seeded" is `set_if_missing`.
        "seeded",
        "set",
        "set as expected",
        "not set: it was not as expected",
        NOT_SET_FROM_REJECTED_VIEW,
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

#[derive(Default)]
struct MapScript {
    ledger: Ledger,
    /// The calls that delete or empty an entry, by its path.
    removals: AnonymousWrites,
}

impl Script for MapScript {
    const CHECK: &'static str = "maps";

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().watch());
        worker.spawn(worker.clone().catch_up());
        for _ in 0..2 {
            worker.spawn(worker.clone().write_randomly());
        }
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        self.ledger.check_at_rest(oracle)
    }
}

/// A subscription to the map.
struct MapSubscriber<'a> {
    worker: &'a Worker<MapScript>,
    scope: &'a CallScope,
    map: SharedMap<Decimal>,
}

impl Subscriber for MapSubscriber<'_> {
    type View = SharedMapView<u64>;

    fn current(&self) -> Result<Self::View, Error> {
        self.map.current()
    }

    async fn synced(&self) -> Result<Self::View, Error> {
        self.map.synced().await
    }

    async fn changed(&self, known: &Self::View) -> Result<Self::View, Error> {
        self.map.changed(known).await
    }

    fn check_view(&self, previous: Option<&Self::View>, view: &Self::View) {
        self.worker.check_view(self.scope, previous, view);
    }

    fn is_newest(&self, view: &Self::View, oracle: &Oracle) -> bool {
        let is_current = |key: &str| {
            let committed = oracle.node(&format!("{MAP}/{key}")).filter(|node| has_value(node));
            match view.entry(key) {
                Ok(entry) => entry.map(MapEntry::set_by) == committed.map(|node| node.mzxid),
                Err(error) => is_rejection(&error) && is_invalid(committed),
            }
        };
        !view.is_stale() && KEYS.into_iter().all(is_current)
    }

    fn is_invalid(&self, _: &Oracle) -> bool {
        // An invalid entry is an error only in its own place.
        false
    }
}

impl Worker<MapScript> {
    /// Subscribes to the map, checks some views, and starts over. After the last fault, the view
    /// must become up to date.
    async fn watch(self) {
        while self.may_start_work() {
            let map = SharedMap::new(&self.client, MAP, Decimal).expect("the path is valid");
            let scope = self.call_scope(&[MAP]);
            self.follow_views(&scope, MAX_CHANGES, MapSubscriber { worker: &self, scope: &scope, map }).await;
        }
        self.wait_for_shutdown().await;
    }

    async fn catch_up(self) {
        while self.may_start_work() {
            let map = SharedMap::new(&self.client, MAP, Decimal).expect("the path is valid");
            self.catch_up_repeatedly(
                MAP,
                async || _ = self.client.set_data(&format!("{MAP}/{}", self.choose(&KEYS)), b"1").await,
                async |freshness| match freshness {
                    Freshness::CaughtUp => map.caught_up().await,
                    Freshness::Synced => map.synced().await,
                },
                |view, promise| {
                    for key in KEYS {
                        let path = format!("{MAP}/{key}");
                        match view.entry(key) {
                            Ok(entry) => promise.check_with(&path, entry.map(MapEntry::set_by), |node| {
                                node.filter(|node| has_value(node)).map(|node| node.mzxid)
                            }),
                            Err(error) if is_rejection(&error) => promise.check_with(&path, true, is_invalid),
                            // The view promises nothing about an unreadable entry.
                            Err(_) => {}
                        }
                    }
                },
            )
            .await;
        }
    }

    /// Checks each entry that has changed between two consecutive views of one subscriber.
    fn check_view(&self, scope: &CallScope, previous: Option<&SharedMapView<u64>>, view: &SharedMapView<u64>) {
        self.count_if(view.is_stale(), "seen stale");
        self.require(view.entries().all(|(key, _)| KEYS.contains(&key)), || format!("an unknown key: {view:?}"));
        for key in KEYS {
            let old = previous.and_then(|previous| previous.entry(key).ok()?).map(Seen::of_entry);
            let new = match view.entry(key) {
                Ok(entry) => entry.map(Seen::of_entry),
                Err(error) => {
                    self.check_entry_error(scope, key, old, &error);
                    continue;
                }
            };
            match (old, new) {
                // Both views show the same write, so there is no change to check.
                (Some(old), Some(new)) if old.set_by == new.set_by => {}
                (old, Some(new)) => self.check_viewed_value(&format!("{MAP}/{key}"), old, new),
                (Some(_), None) => self.count(counter::ENTRY_LEFT_VIEW),
                (None, None) => {}
            }
        }
    }

    /// Checks an error in place of an entry. `old` is what the previous view has shown there.
    fn check_entry_error(&self, scope: &CallScope, key: &str, old: Option<Seen>, error: &Error) {
        if !is_rejection(error) {
            return self.check_load_error(scope, error);
        }
        self.count("seen as an error");
        let path = format!("{MAP}/{key}");
        let since = old.map_or(Zxid(0), |old| old.set_by);
        let was_invalid = self.oracle(|oracle| oracle.states(&path, since, oracle.last()).into_iter().any(is_invalid));
        self.require(was_invalid, || format!("the view rejects valid data: {error}"));
        // An entry keeps its last good value, until its node is deleted or emptied.
        let has_lost_value = old.is_some() && !self.was_ever_absent_or_empty(&path, since, self.last_committed());
        self.require(!has_lost_value, || format!("the view has lost its last good value {old:?}: {error}"));
    }

    async fn write_randomly(self) {
        let map = SharedMap::new(&self.client, MAP, Decimal).expect("the path is valid");
        let write = async || {
            let key = self.choose(&KEYS);
            let ledger = &self.shared.ledger;
            let new = ledger.draw_value(&self);
            let path = format!("{MAP}/{key}");
            let _hang_guard = self.detect_hang(format!("to write {key}"));
            let scope = self.call_scope(&[&path]);
            match self.random_below(12) {
                0 | 1 => self.change_as_operator(&path, &Decimal.write(&new)).await,
                2 => {
                    let reported = self.judge_write_of_state(&scope, &map.set_if_missing(key, &new).await);
                    ledger.record(&self, new, "seeded", reported);
                }
                3 => ledger.record(&self, new, "set", self.judge_write(&scope, &map.set(key, &new).await)),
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
        let path = format!("{MAP}/{key}");
        let removal = self.shared.removals.begin(self, &path);
        let reported = self.judge_write_of_state(scope, &map.remove(key).await);
        self.count_write("removed", reported);
        self.shared.removals.finish(self, removal, reported, |change, oracle| is_removal(&path, change, oracle));
        // `remove` cannot delete a node with children. It clears the node's data instead.
        let is_emptied = self.oracle(|oracle| oracle.node(&path).is_some_and(|node| !has_value(node)));
        self.count_if(reported == Reported::Applied && is_emptied, "removed, with another below it");
    }

    /// Writes on the basis of a view that may be outdated. Catches a `compare_and_set` that
    /// succeeds although the entry has changed since that view.
    async fn compare_and_set(&self, scope: &CallScope, map: &SharedMap<Decimal>, key: &str, new: u64) {
        let Ok(view) = map.current() else { return };
        // Gives other clients a chance to write.
        _ = self.sleep_up_to_ms(300).await;
        let result = map.compare_and_set(&view, key, &new).await;
        let expected = match view.entry(key) {
            Ok(entry) if entry.is_none_or(|entry| entry.rejected().is_none()) => entry.map(MapEntry::set_by),
            Ok(_) | Err(_) => return self.shared.ledger.record_write_from_rejected_view(self, new, &result),
        };
        let Some(zxid) = self.shared.ledger.record_compare_and_set(self, scope, new, result) else {
            // The write was not applied, or its zxid is unknown.
            return;
        };
        let path = format!("{MAP}/{key}");
        let is_valid = self.oracle(|oracle| was_compare_and_set_valid(oracle, &path, zxid, expected));
        self.require(is_valid, || {
            format!("compare-and-set of {key} succeeded at {zxid}, but its mzxid was not {expected:?}")
        });
    }

    /// Changes an entry without the recipe, as other programs may: empties, deletes, recreates or
    /// corrupts its node.
    async fn change_as_operator(&self, path: &str, data: &[u8]) {
        let client = &self.client;
        let removal = self.shared.removals.begin(self, path);
        let (counter, reported) = match self.random_below(5) {
            0 => ("emptied", Reported::of(&client.set_data(path, b"").await)),
            1 => ("deleted", Reported::of(&client.delete(path).await)),
            2 => ("made anew", Reported::of(&client.multi().delete(path, None).create(path, data).await)),
            _ => ("spoilt", Reported::of(&client.set_data(path, INVALID_DATA).await)),
        };
        self.count_if(reported == Reported::Applied, counter);
        self.shared.removals.finish(self, removal, reported, |change, oracle| is_removal(path, change, oracle));
    }
}

/// Returns whether `change` has deleted or emptied the entry at `path`.
fn is_removal(path: &str, change: &Change, oracle: &Oracle) -> bool {
    let is_entry_at = |zxid| oracle.node_at(path, zxid).is_some_and(has_value);
    *change.path == *path && is_entry_at(Zxid(change.zxid.0 - 1)) && !is_entry_at(change.zxid)
}

fn is_rejection(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::NotAValue(_))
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
