//! MapApp maps: all clients follow the entries, change them if they still are as seen, remove them,
//! and write data that no codec reads.

use std::time::Duration;

use zk_proto::{
    Zxid,
    client::{Builder, Client, Error, OnExpiry},
    recipes::{MapEntry, Outcome, SharedMap, SharedMapView, ValueCodec},
};

use super::common::{PendingCalls, check_error, for_some_polls, is_active};
use super::values::{Decimal, NONSENSE};
use crate::sim::{Application, NodeState, Oracle, Phase, Process, Rng, Violation, Workload};

const ROOT: &str = "/settings";

/// The keys. One is the parent of another.
const KEYS: [&str; 3] = ["a", "a/b", "c"];

/// MapApp maps.
#[derive(Clone, Copy, Debug, Default)]
pub struct Maps;

impl Workload for Maps {
    fn name(&self) -> &'static str {
        "maps"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(MapApp::default())
    }
}

const COUNTERS: &[&str] = &[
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
];

#[derive(Default)]
struct MapApp {
    calls: PendingCalls,
}

impl Application for MapApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        process.spawn(watch(process.clone(), client.clone(), self.calls.clone()));
        for _ in 0..2 {
            process.spawn(write(process.clone(), client.clone(), self.calls.clone()));
        }
    }

    fn check_at_rest(&mut self, _: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
    }
}

fn path(key: &str) -> String {
    format!("{ROOT}/{key}")
}

fn map(client: &Client) -> SharedMap<Decimal> {
    SharedMap::new(client, ROOT, Decimal).expect("the path is fine")
}

fn wrong(what: String) -> Result<(), Violation> {
    Err(Violation::new("maps", what))
}

/// Returns whether a node is an entry of the map.
fn is_entry(node: &NodeState) -> bool {
    node.data.as_ref().is_some_and(|data| !data.is_empty())
}

/// Follows the map, for a while at a time.
async fn watch(process: Process, client: Client, calls: PendingCalls) {
    while is_active(&process, &client) {
        let map = map(&client);
        let mut known = map.current();
        for _ in 0..process.rng(|rng| rng.between(1, 60)) {
            let limit = process.rng(|rng| rng.millis(0, 3_000));
            match client.timeout(limit, map.changed(&known)).await {
                Ok(Ok(seen)) => {
                    process.expect(check_view(&process, &known, &seen));
                    known = seen;
                }
                Ok(Err(error)) | Err(error) => {
                    if !matches!(error, Error::TimedOut { .. }) {
                        check_error(&process, "maps", &client, &error);
                        break;
                    }
                }
            }
            if process.phase() > Phase::Trouble {
                break;
            }
        }
        if process.phase() > Phase::Trouble {
            await_convergence(&process, &client, &map, calls.clone()).await;
        }
    }
    process.reached(Phase::Leaving).await;
}

/// Waits until all entries are up to date, once no client writes any more.
async fn await_convergence(process: &Process, client: &Client, map: &SharedMap<Decimal>, calls: PendingCalls) {
    // Writers may still finish a change.
    if client.sleep(Duration::from_secs(10)).await.is_err() {
        return;
    }
    let _call = calls.begin(process, format!("to see the newest entries of {ROOT}"));
    let mut seen = map.current();
    loop {
        let newest: Vec<_> = process.oracle(|oracle| {
            let set_by = |key| Some((key, oracle.node(&path(key)).filter(|node| is_entry(node))?.mzxid));
            KEYS.into_iter().filter_map(set_by).collect()
        });
        if !seen.is_stale() && seen.entries().map(|(key, entry)| (key, entry.set_by())).eq(newest) {
            return process.count("newest at rest");
        }
        match map.changed(&seen).await {
            Ok(newer) => seen = newer,
            Err(error) => return check_error(process, "maps", client, &error),
        }
    }
}

/// Checks a view against the committed history.
fn check_view(process: &Process, known: &SharedMapView<u64>, seen: &SharedMapView<u64>) -> Result<(), Violation> {
    if seen.is_stale() {
        process.count("seen stale");
    }
    if let Some((key, _)) = seen.entries().find(|(key, _)| !KEYS.contains(key)) {
        return wrong(format!("there is no {key}"));
    }
    for key in KEYS {
        match (known.entry(key), seen.entry(key)) {
            (Some(known), Some(seen)) if known.set_by() == seen.set_by() => {}
            (known, Some(seen)) => judge_entry(process, key, known, seen)?,
            (Some(_), None) => process.count("seen to go"),
            (None, None) => {}
        }
    }
    Ok(())
}

fn judge_entry(
    process: &Process,
    key: &str,
    known: Option<&MapEntry<u64>>,
    seen: &MapEntry<u64>,
) -> Result<(), Violation> {
    let wrong = |what: &str| wrong(format!("{key}: {what}: {seen:?} behind {known:?}"));
    let (path, set_by) = (path(key), seen.set_by());
    let Some(data) = process.oracle(|oracle| oracle.node_at(&path, set_by).and_then(|node| node.data.clone())) else {
        return wrong("an entry that was not there");
    };
    match (data == NONSENSE, seen.rejected()) {
        (true, None) => return wrong("nonsense that was not rejected"),
        (false, Some(_)) => return wrong("a good value that was rejected"),
        // The previous value stays. It may not be the one that was seen before, because another one
        // may have been read since.
        (true, Some(_)) if seen.value().is_some() => process.count("seen rejected, with an older value"),
        (true, Some(_)) => {
            process.count("seen rejected, without a value");
            if known.is_some_and(|known| known.value().is_some() && !was_absent(process, &path, known.set_by(), set_by))
            {
                return wrong("an older value that was lost");
            }
        }
        (false, None) => {
            process.count("seen");
            if seen.value().map(|value| Decimal.write(value)) != Some(data) {
                return wrong("a value that was not there");
            }
        }
    }
    // Within a session reads never go back, and the next session begins where the last one ended.
    if known.is_some_and(|known| set_by < known.set_by()) {
        return wrong("an older value");
    }
    Ok(())
}

/// Returns whether the entry was absent at some time between two transactions.
fn was_absent(process: &Process, path: &str, since: Zxid, until: Zxid) -> bool {
    let is_absent = |node: Option<&NodeState>| !node.is_some_and(is_entry);
    process.oracle(|oracle| oracle.states(path, since, until).into_iter().any(is_absent))
}

/// Checks that the entry was as expected before it was set.
fn check_swap(process: &Process, key: &str, seen: &SharedMapView<u64>, before: Zxid) -> Result<(), Violation> {
    let (path, expected) = (path(key), seen.entry(key).map(MapEntry::set_by));
    process.oracle(|oracle| {
        let Some(over) = oracle.node_at(&path, before) else {
            return if expected.is_none() {
                Ok(())
            } else {
                wrong(format!("{key} was set over nothing, not {expected:?}"))
            };
        };
        let set_by = is_entry(over).then_some(over.mzxid);
        // The server compares versions, which do not tell a node from a later node of that name.
        let is_another = |node: &NodeState| {
            node.czxid != over.czxid && node.version == over.version && is_entry(node).then_some(node.mzxid) == expected
        };
        let states = oracle.states(&path, Zxid(0), before);
        if set_by == expected || states.into_iter().flatten().any(is_another) {
            Ok(())
        } else {
            wrong(format!("{key} was set over {over:?}, where {expected:?} was expected"))
        }
    })
}

/// Changes entries in a random way.
async fn write(process: Process, client: Client, calls: PendingCalls) {
    let map = map(&client);
    while is_active(&process, &client) {
        let (key, new) = process.rng(|rng| (rng.choose(&KEYS), rng.number() % 5));
        let call = calls.begin(&process, format!("to write {key}"));
        match process.rng(|rng| rng.below(12)) {
            0 | 1 => change_as_operator(&process, &client, key, &Decimal.write(&new)).await,
            2 => count_outcome(&process, &client, "seeded", &map.set_if_missing(key, &new).await),
            3 => count_outcome(&process, &client, "set", &map.set(key, &new).await),
            4 => {
                let polls = process.rng(|rng| rng.below(8));
                if for_some_polls(map.set(key, &new), polls).await.is_none() {
                    process.count("dropped");
                }
            }
            5 | 6 => {
                let removed = map.remove(key).await;
                count_outcome(&process, &client, "removed", &removed);
                if let Ok(Outcome::Applied(Some(_))) = removed {
                    process.count("removed, with another below it");
                }
            }
            _ => {
                let seen = map.current();
                // Gives other clients a chance to write.
                let pause = process.rng(|rng| rng.millis(0, 300));
                _ = client.sleep(pause).await;
                let outcome = map.compare_and_set(&seen, key, &new).await;
                match &outcome {
                    Ok(Outcome::Applied(Some(stat))) => {
                        process.expect(check_swap(&process, key, &seen, Zxid(stat.mzxid.0 - 1)));
                    }
                    Ok(Outcome::NotApplied(_)) => process.count("not set: it was not as expected"),
                    Ok(Outcome::Applied(None) | Outcome::Unknown) | Err(_) => {}
                }
                count_outcome(&process, &client, "set as expected", &outcome);
            }
        }
        drop(call);
        let pause = process.rng(|rng| rng.millis(0, 800));
        if client.sleep(pause).await.is_err() {
            return;
        }
    }
    process.reached(Phase::Leaving).await;
}

/// Changes an entry without the recipe, as other programs may.
async fn change_as_operator(process: &Process, client: &Client, key: &str, data: &[u8]) {
    let path = path(key);
    let (is_done, what) = match process.rng(|rng| rng.below(5)) {
        0 => (client.set_data(&path, b"").await.is_ok(), "emptied"),
        1 => (client.delete(&path).await.is_ok(), "deleted"),
        2 => (client.multi().delete(&path, None).create(&path, data).await.is_ok(), "made anew"),
        _ => (client.set_data(&path, NONSENSE).await.is_ok(), "spoilt"),
    };
    if is_done {
        process.count(what);
    }
}

fn count_outcome<T>(process: &Process, client: &Client, what: &'static str, outcome: &Result<Outcome<T>, Error>) {
    match outcome {
        Ok(Outcome::Applied(_)) => process.count(what),
        Ok(Outcome::Unknown) => process.count("outcome unknown"),
        Ok(Outcome::NotApplied(_)) => {}
        Err(error) => check_error(process, "maps", client, error),
    }
}
