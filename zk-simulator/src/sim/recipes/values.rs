//! ValueApp values: all clients follow them, change them if they still are as seen, write data that
//! no codec reads, and delete them.

use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    Zxid,
    client::{Builder, Client, Error, OnExpiry},
    recipes::{CodecError, Outcome, SharedValue, SharedView, ValueCodec},
};

use super::common::{PendingCalls, check_error, for_some_polls, is_active};
use crate::sim::{Application, NodeState, Oracle, Phase, Process, Rng, Violation, Workload};

const VALUES: [&str; 2] = ["/values/a", "/values/b"];

/// Data that no codec reads.
pub(super) const NONSENSE: &[u8] = b"?";

/// ValueApp values.
#[derive(Clone, Copy, Debug, Default)]
pub struct Values;

impl Workload for Values {
    fn name(&self) -> &'static str {
        "values"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(ValueApp::default())
    }
}

const COUNTERS: &[&str] = &[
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
];

/// Numbers in decimal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal;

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

#[derive(Default)]
struct ValueApp {
    calls: PendingCalls,
}

impl Application for ValueApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        for path in VALUES {
            process.spawn(watch(process.clone(), client.clone(), path, self.calls.clone()));
            process.spawn(write(process.clone(), client.clone(), path, self.calls.clone()));
        }
    }

    fn check_at_rest(&mut self, _: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
    }
}

/// Follows a value, for a while at a time.
async fn watch(process: Process, client: Client, path: &'static str, calls: PendingCalls) {
    while is_active(&process, &client) {
        let value = SharedValue::new(&client, path, Decimal).expect("the path is fine");
        let mut known = value.current();
        for _ in 0..process.rng(|rng| rng.between(1, 30)) {
            let limit = process.rng(|rng| rng.millis(0, 3_000));
            match client.timeout(limit, value.changed(&known)).await {
                Ok(Ok(seen)) => {
                    process.expect(check_view(&process, path, &known, &seen));
                    known = seen;
                }
                Ok(Err(error)) | Err(error) => {
                    if !matches!(error, Error::TimedOut { .. }) {
                        check_error(&process, "values", &client, &error);
                        break;
                    }
                }
            }
            if process.phase() > Phase::Trouble {
                break;
            }
        }
        if process.phase() > Phase::Trouble {
            await_convergence(&process, &client, &value, calls.clone()).await;
        }
    }
    process.reached(Phase::Leaving).await;
}

/// Waits until the value is up to date, once no client writes any more.
async fn await_convergence(process: &Process, client: &Client, value: &SharedValue<Decimal>, calls: PendingCalls) {
    // Writers may still finish a change.
    if client.sleep(Duration::from_secs(10)).await.is_err() {
        return;
    }
    let _call = calls.begin(process, format!("to see the newest value of {}", value.path()));
    let mut seen = value.current();
    loop {
        let newest = process.oracle(|oracle| oracle.node(value.path()).map(|node| node.mzxid));
        if seen.set_by() == newest && !seen.is_stale() {
            return process.count("newest at rest");
        }
        match value.changed(&seen).await {
            Ok(newer) => seen = newer,
            Err(error) => return check_error(process, "values", client, &error),
        }
    }
}

/// Checks a view against the committed history.
fn check_view(process: &Process, path: &str, known: &SharedView<u64>, seen: &SharedView<u64>) -> Result<(), Violation> {
    let wrong = |what: &str| Err(Violation::new("values", format!("{path}: {what}: {seen:?} behind {known:?}")));
    if seen.is_stale() {
        process.count("seen stale");
    }
    let Some(set_by) = seen.set_by() else {
        process.count("seen absent");
        return if seen.value().is_some() || seen.rejected().is_some() { wrong("a value of nothing") } else { Ok(()) };
    };
    let data = process.oracle(|oracle| oracle.node_at(path, set_by).and_then(|node| node.data.clone()));
    let is_nonsense = data.as_deref() == Some(NONSENSE);
    match (is_nonsense, seen.rejected()) {
        (true, None) => return wrong("nonsense that was not rejected"),
        (false, Some(_)) => return wrong("a good value that was rejected"),
        // The previous value stays. It may not be the one that was seen before, because another one
        // may have been read since.
        (true, Some(_)) => {
            if seen.value().is_some() {
                process.count("seen rejected, with an older value");
            } else if known.value().is_some() && !was_absent(process, path, known, set_by) {
                return wrong("an older value that was lost");
            }
        }
        (false, None) => {
            process.count("seen");
            let shown = seen.value().map(|value| Decimal.write(value));
            if shown != data {
                return wrong("a value that was not there");
            }
        }
    }
    // Within a session reads never go back, and the next session begins where the last one ended.
    if known.set_by().is_some_and(|known| set_by < known) {
        return wrong("an older value");
    }
    Ok(())
}

/// Returns whether the node was absent at some time between the known state and transaction
/// `until`.
fn was_absent(process: &Process, path: &str, known: &SharedView<u64>, until: Zxid) -> bool {
    let since = known.set_by().unwrap_or_default();
    process.oracle(|oracle| oracle.states(path, since, until).iter().any(Option::is_none))
}

/// Checks that the value was as expected before it was set.
fn check_swap(process: &Process, path: &str, seen: &SharedView<u64>, before: Zxid) -> Result<(), Violation> {
    let (before, expected) = process.oracle(|oracle| {
        let expected = seen.set_by().and_then(|set_by| oracle.node_at(path, set_by));
        (oracle.node_at(path, before).cloned(), expected.cloned())
    });
    // The server compares versions, which do not tell a node from a later node of that name.
    let is_made_anew =
        |before: &NodeState, expected: &NodeState| before.czxid != expected.czxid && before.version == expected.version;
    match (&before, &expected) {
        _ if before.as_ref().map(|node| node.mzxid) == seen.set_by() => Ok(()),
        (Some(before), Some(expected)) if is_made_anew(before, expected) => {
            process.note(|| format!("{path} was set over a node made anew"));
            Ok(())
        }
        _ => Err(Violation::new("values", format!("{path}: set over {before:?}, where {seen:?} was expected"))),
    }
}

/// Changes the value in a random way.
async fn write(process: Process, client: Client, path: &'static str, calls: PendingCalls) {
    let value = SharedValue::new(&client, path, Decimal).expect("the path is fine");
    while is_active(&process, &client) {
        let seen = value.current();
        let new = process.rng(|rng| rng.number() % 5);
        let call = calls.begin(&process, format!("to write {path}"));
        match process.rng(|rng| rng.below(10)) {
            0 => {
                if client.set_data(path, NONSENSE).await.is_ok() {
                    process.count("spoilt");
                }
            }
            1 => {
                if client.delete(path).await.is_ok() {
                    process.count("deleted");
                }
            }
            2 => count_outcome(&process, &client, "seeded", value.set_if_missing(&new).await),
            3 => count_outcome(&process, &client, "set", value.set(&new).await),
            4 => {
                let polls = process.rng(|rng| rng.below(8));
                if for_some_polls(value.set(&new), polls).await.is_none() {
                    process.count("dropped");
                }
            }
            _ => {
                let outcome = value.compare_and_set(&seen, &new).await;
                match &outcome {
                    Ok(Outcome::Applied(Some(stat))) => {
                        process.expect(check_swap(&process, path, &seen, Zxid(stat.mzxid.0 - 1)));
                    }
                    Ok(Outcome::NotApplied(_)) => process.count("not set: it was not as expected"),
                    Ok(Outcome::Applied(None) | Outcome::Unknown) | Err(_) => {}
                }
                count_outcome(&process, &client, "set as expected", outcome);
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

fn count_outcome<T>(process: &Process, client: &Client, what: &'static str, outcome: Result<Outcome<T>, Error>) {
    match outcome {
        Ok(Outcome::Applied(_)) => process.count(what),
        Ok(Outcome::Unknown) => process.count("outcome unknown"),
        Ok(Outcome::NotApplied(_)) => {}
        Err(error) => check_error(process, "values", client, &error),
    }
}
