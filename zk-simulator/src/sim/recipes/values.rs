//! The [`SharedValue`] and [`SharedMap`] workloads: all clients follow the values, compare-and-set
//! them, write data that the codec rejects, and delete them. Each view must be a committed state,
//! and views never go backwards.
//!
//! [`script`](crate::sim::recipes::script) explains the structure and the terms of a workload.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    Zxid,
    client::Error,
    recipes::{CodecError, MapEntry, Outcome, SharedMap, SharedMapView, SharedValue, SharedView, ValueCodec},
    record::Stat,
};

use super::script::{Script, Worker};
use super::task::Task;
use crate::sim::check::exceptions::Scope;
use crate::sim::{NodeState, Oracle};

const VALUES: [&str; 2] = ["/values/a", "/values/b"];

const MAP: &str = "/settings";

/// The keys of the map. One is the parent of another.
const KEYS: [&str; 3] = ["a", "a/b", "c"];

// The most changes that a subscriber checks before it starts over.
const MAX_VALUE_CHANGES: usize = 30;
const MAX_MAP_CHANGES: usize = 60;

/// Data that the codec rejects.
const INVALID_DATA: &[u8] = b"?";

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

workload! {
    /// Shared maps.
    pub struct Maps;
    name: "maps",
    script: Maps,
    counters: [
        "seen",
        "seen stale",
        "seen rejected, with an older value",
        "seen rejected, without a value",
        "seen to go",
        "seeded",
        "set",
        "set as expected",
        "not set: it was not as expected",
        "removed",
        "removed, with another below it",
        "emptied",
        "deleted",
        "made anew",
        "spoilt",
        "outcome unknown",
        "dropped",
        "newest at rest",
    ],
}

/// Numbers in decimal.
#[derive(Clone, Copy, Debug)]
struct Decimal;

impl ValueCodec for Decimal {
    type Value = u64;

    fn read(&self, data: &Bytes) -> Result<u64, CodecError> {
        let text = std::str::from_utf8(data).map_err(CodecError::new)?;
        text.parse().map_err(CodecError::new)
    }

    fn write(&self, value: &u64) -> Bytes {
        value.to_string().into()
    }
}

/// What a view shows of a node that exists.
#[derive(Clone, Copy, Debug)]
struct Seen {
    /// The node's `mzxid`.
    set_by: Zxid,
    /// The last value that the codec has accepted.
    value: Option<u64>,
    /// Whether the codec has rejected the node's current data.
    is_rejected: bool,
}

impl Seen {
    fn of_value(view: &SharedView<u64>) -> Option<Self> {
        Some(Self { set_by: view.set_by()?, value: view.value().copied(), is_rejected: view.rejected().is_some() })
    }

    fn of_entry(entry: &MapEntry<u64>) -> Self {
        Self { set_by: entry.set_by(), value: entry.value().copied(), is_rejected: entry.rejected().is_some() }
    }
}

/// Returns whether a node has a value. A map ignores empty nodes.
fn has_value(node: &NodeState) -> bool {
    node.data.as_ref().is_some_and(|data| !data.is_empty())
}

/// Returns whether the compare-and-set in transaction `replaced_by` was right to succeed. Just
/// before it, the node must have had the `mzxid` in `expected`, or been absent for `None`.
pub(super) fn was_as_expected(oracle: &Oracle, path: &str, replaced_by: Zxid, expected: Option<Zxid>) -> bool {
    let before = oracle.node_at(path, Zxid(replaced_by.0 - 1));
    if before.map(|node| node.mzxid) == expected {
        return true;
    }
    // The server compares only versions, so a recreated node with the same version passes too.
    let Some(replaced) = before else { return false };
    let Some(original) = expected.and_then(|set_by| oracle.node_at(path, set_by)) else { return false };
    replaced.czxid != original.czxid && replaced.version == original.version
}

/// # Shared values, maps and releases
impl Task {
    /// Checks up to `max_changes` changes of a recipe's view. If faults have ended by then, waits
    /// until the view `is_newest`. The workload of releases uses this too.
    ///
    /// `current` and `changed` call the recipe's methods of those names. `check` gets the previous
    /// view and the new one. `scope` names the subtrees in use, so that an error can be matched
    /// with a server's refusal.
    pub(super) async fn follow_views<V>(
        &self,
        scope: &Scope,
        max_changes: usize,
        current: impl Fn() -> V,
        changed: impl AsyncFn(&V) -> Result<V, Error>,
        check: impl Fn(&V, &V),
        is_newest: impl Fn(&V, &Oracle) -> bool,
    ) {
        let mut previous = current();
        for _ in 0..self.between(1, max_changes) {
            match self.with_random_timeout(3_000, changed(&previous)).await.and_then(|seen| seen) {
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
            if self.is_settling() {
                break;
            }
        }
        let have_faults_ended = self.is_settling();
        if !have_faults_ended {
            return;
        }
        // Writers may still finish a change.
        if !self.sleep(Duration::from_secs(10)).await {
            return;
        }
        // If the loop below never ends, the run reports this call as hung.
        let _call = self.track_call("to see the newest view");
        let mut seen = current();
        while !self.oracle(|oracle| is_newest(&seen, oracle)) {
            let Some(newer) = self.ok(scope, changed(&seen).await) else { return };
            seen = newer;
        }
        self.count("newest at rest");
    }

    /// Checks a value against the committed history, and against the one that was known before.
    fn check_seen(&self, path: &str, previous: Option<Seen>, seen: Seen) {
        let require =
            |holds, what: &str| self.require(holds, || format!("{path}: {what}: {seen:?} behind {previous:?}"));
        let data = self.oracle(|oracle| oracle.node_at(path, seen.set_by).and_then(|node| node.data.clone()));
        require(data.is_some(), "a node that was not there");
        let is_invalid = data.as_deref() == Some(INVALID_DATA);
        require(seen.is_rejected == is_invalid, "nonsense, and only that, is to be rejected");
        // Within a session reads never go back, and the next session begins where the last one
        // ended.
        if let Some(previous) = previous {
            require(previous.set_by <= seen.set_by, "an older value");
        }
        if !seen.is_rejected {
            self.count("seen");
            require(seen.value.map(|value| Decimal.write(&value)) == data, "a value that was not there");
        } else if seen.value.is_some() {
            // The previous value stays. It may not be the one that was seen before, because another
            // one may have been read since.
            self.count("seen rejected, with an older value");
        } else if let Some(previous) = previous.filter(|previous| previous.value.is_some()) {
            // The view may forget its last valid value only if the node was absent in between.
            let is_absent = |node: Option<&NodeState>| !node.is_some_and(has_value);
            let was_absent =
                |oracle: &Oracle| oracle.states(path, previous.set_by, seen.set_by).into_iter().any(is_absent);
            require(self.oracle(was_absent), "an older value that was lost");
        }
    }

    /// Counts the outcome of a write, as `counter` if it was applied. Returns its output then.
    fn count_outcome<T>(&self, scope: &Scope, counter: &'static str, outcome: Result<Outcome<T>, Error>) -> Option<T> {
        match self.ok(scope, outcome)? {
            Outcome::Applied(output) => {
                self.count(counter);
                return Some(output);
            }
            Outcome::Unknown => self.count("outcome unknown"),
            Outcome::NotApplied(_) => {}
        }
        None
    }

    /// Counts the outcome of a conditional write. Returns its transaction, if that is known.
    fn count_swap(&self, scope: &Scope, outcome: Result<Outcome<Option<Stat>>, Error>) -> Option<Zxid> {
        self.count_if(matches!(outcome, Ok(Outcome::NotApplied(_))), "not set: it was not as expected");
        let stat_if_known = self.count_outcome(scope, "set as expected", outcome)?;
        stat_if_known.map(|stat| stat.mzxid)
    }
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
                return self.check_seen(path, Seen::of_value(previous), seen);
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
                &self.scope(&[path]),
                MAX_VALUE_CHANGES,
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
            let _call = self.track_call(format!("to write {path}"));
            let scope = self.scope(&[path]);
            match self.below(10) {
                0 => _ = self.count_if(self.client.set_data(path, INVALID_DATA).await.is_ok(), "spoilt"),
                1 => self.delete_as_operator(path, "deleted").await,
                2 => _ = self.count_outcome(&scope, "seeded", value.set_if_missing(&new).await),
                3 => _ = self.count_outcome(&scope, "set", value.set(&new).await),
                4 => {
                    let is_cancelled = self.cancel_within_polls(8, value.set(&new)).await.is_none();
                    _ = self.count_if(is_cancelled, "dropped");
                }
                _ => {
                    let Some(zxid) = self.count_swap(&scope, value.compare_and_set(&seen, &new).await) else { return };
                    let is_valid = self.oracle(|oracle| was_as_expected(oracle, path, zxid, seen.set_by()));
                    self.require(is_valid, || format!("{zxid} has set {path}, which was not {seen:?}"));
                }
            }
        };
        self.repeat_then_wait(800, write).await;
    }
}

impl Script for Maps {
    const CHECK: &'static str = "maps";

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().watch());
        for _ in 0..2 {
            worker.spawn(worker.clone().write());
        }
    }
}

impl Worker<Maps> {
    /// Subscribes to the map, checks some views, and starts over.
    async fn watch(self) {
        let is_newest = |seen: &SharedMapView<u64>, oracle: &Oracle| {
            let committed_entry = |key| {
                let node = oracle.node(&format!("{MAP}/{key}"))?;
                has_value(node).then_some((key, node.mzxid))
            };
            let entries = seen.entries().map(|(key, entry)| (key, entry.set_by()));
            !seen.is_stale() && entries.eq(KEYS.into_iter().filter_map(committed_entry))
        };
        while self.is_active() {
            let map = SharedMap::new(&self.client, MAP, Decimal).expect("the path is valid");
            let check = |previous: &_, seen: &_| self.check_view(previous, seen);
            self.follow_views(
                &self.scope(&[MAP]),
                MAX_MAP_CHANGES,
                || map.current(),
                async |previous| map.changed(previous).await,
                check,
                is_newest,
            )
            .await;
        }
        self.wait_for_shutdown().await;
    }

    fn check_view(&self, previous: &SharedMapView<u64>, seen: &SharedMapView<u64>) {
        self.count_if(seen.is_stale(), "seen stale");
        self.require(seen.entries().all(|(key, _)| KEYS.contains(&key)), || format!("an unknown key: {seen:?}"));
        for key in KEYS {
            match (previous.entry(key).map(Seen::of_entry), seen.entry(key).map(Seen::of_entry)) {
                (Some(previous), Some(seen)) if previous.set_by == seen.set_by => {}
                (previous, Some(seen)) => {
                    self.count_if(seen.is_rejected && seen.value.is_none(), "seen rejected, without a value");
                    self.check_seen(&format!("{MAP}/{key}"), previous, seen);
                }
                (Some(_), None) => self.count("seen to go"),
                (None, None) => {}
            }
        }
    }

    /// Changes entries in random ways.
    async fn write(self) {
        let map = SharedMap::new(&self.client, MAP, Decimal).expect("the path is valid");
        let write = async || {
            let key = self.choose(&KEYS);
            let new = self.below(5) as u64;
            let path = format!("{MAP}/{key}");
            let _call = self.track_call(format!("to write {key}"));
            let scope = self.scope(&[&path]);
            match self.below(12) {
                0 | 1 => self.change_as_operator(&path, &Decimal.write(&new)).await,
                2 => _ = self.count_outcome(&scope, "seeded", map.set_if_missing(key, &new).await),
                3 => _ = self.count_outcome(&scope, "set", map.set(key, &new).await),
                4 => {
                    let is_cancelled = self.cancel_within_polls(8, map.set(key, &new)).await.is_none();
                    _ = self.count_if(is_cancelled, "dropped");
                }
                5 | 6 => {
                    // A node with children is emptied instead of deleted, and then has a `Stat`.
                    let emptied = self.count_outcome(&scope, "removed", map.remove(key).await).flatten();
                    self.count_if(emptied.is_some(), "removed, with another below it");
                }
                _ => {
                    let seen = map.current();
                    // Gives other clients a chance to write.
                    self.sleep_up_to(300).await;
                    let Some(zxid) = self.count_swap(&scope, map.compare_and_set(&seen, key, &new).await) else {
                        return;
                    };
                    let expected = seen.entry(key).map(MapEntry::set_by);
                    let is_valid = self.oracle(|oracle| was_entry_as_expected(oracle, &path, zxid, expected));
                    self.require(is_valid, || format!("{zxid} has set {key}, which was not as of {expected:?}"));
                }
            }
        };
        self.repeat_then_wait(800, write).await;
    }

    /// Changes an entry without the recipe, as other programs may.
    async fn change_as_operator(&self, path: &str, data: &[u8]) {
        let client = &self.client;
        match self.below(5) {
            0 => self.count_if(client.set_data(path, b"").await.is_ok(), "emptied"),
            1 => self.count_if(client.delete(path).await.is_ok(), "deleted"),
            2 => self.count_if(client.multi().delete(path, None).create(path, data).await.is_ok(), "made anew"),
            _ => self.count_if(client.set_data(path, INVALID_DATA).await.is_ok(), "spoilt"),
        };
    }
}

/// As [`was_as_expected`], for a map, where an empty node counts as absent.
fn was_entry_as_expected(oracle: &Oracle, path: &str, replaced_by: Zxid, expected: Option<Zxid>) -> bool {
    let before = Zxid(replaced_by.0 - 1);
    let Some(replaced) = oracle.node_at(path, before) else { return expected.is_none() };
    let is_expected = |node: &NodeState| has_value(node).then_some(node.mzxid) == expected;
    // The server compares only versions. So the write is also valid if the expected node was
    // replaced by a new one with the same version.
    let matches_before_recreation =
        |node: &NodeState| node.czxid != replaced.czxid && node.version == replaced.version && is_expected(node);
    is_expected(replaced) || oracle.states(path, Zxid(0), before).into_iter().flatten().any(matches_before_recreation)
}
