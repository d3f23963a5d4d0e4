//! Releases: all clients publish, roll back, delete old releases, and follow the current one. No
//! client ever sees a mix of two releases.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    Zxid,
    client::{Builder, Client, Error, OnExpiry},
    code::ErrorCode,
    recipes::{CodecError, ConfigReleases, FollowedRelease, Outcome, Reason, ReleaseCodec, ReleaseView, Settings},
};

use super::common::{PendingCalls, check_error, for_some_polls, is_active};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

const PATH: &str = "/config";
const CURRENT: &str = "/config/current";
const RELEASES: &str = "/config/releases";
const WRITING: &str = "/config/writing";

/// The version that validation rejects.
const UNWANTED: u64 = 13;

/// Releases of configurations.
#[derive(Clone, Copy, Debug, Default)]
pub struct Publishing;

impl Workload for Publishing {
    fn name(&self) -> &'static str {
        "releases"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(ReleaseApp::default())
    }
}

const COUNTERS: &[&str] = &[
    "seen",
    "seen stale",
    "seen absent",
    "seen rejected, with an older value",
    "published",
    "published in several steps",
    "published as expected",
    "not published: it was not as expected",
    "switched",
    "not switched",
    "outcome unknown",
    "dropped",
    "pruned",
    "damaged",
    "pointer deleted",
    "newest at rest",
];

/// A version has as many settings as its number says. Each setting contains that number and the
/// publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    publication: u64,
    number: u64,
}

#[derive(Clone, Copy, Debug)]
struct Versions;

impl ReleaseCodec for Versions {
    type Value = Version;

    fn read(&self, settings: &Settings) -> Result<Version, CodecError> {
        let first = settings.values().next().and_then(version).ok_or_else(|| CodecError::new("nothing"))?;
        if size(first.number) != settings.len() as u64 || settings.values().any(|data| version(data) != Some(first)) {
            // The workload must see an incomplete release instead of having it rejected. So it
            // becomes a version that the check recognizes.
            return Ok(Version { publication: 0, number: 0 });
        }
        if first.number == UNWANTED { Err(CodecError::new("unwanted")) } else { Ok(first) }
    }

    fn write(&self, version: &Version) -> Settings {
        let Version { publication, number } = version;
        let text: Bytes = format!("{publication} {number}").into();
        (0..size(*number)).map(|index| (format!("db/{index}"), text.clone())).collect()
    }
}

/// Returns how many settings a version has.
fn size(number: u64) -> u64 {
    1 + number % 6
}

#[derive(Clone, Default)]
struct Known(Rc<RefCell<PublicationRecord>>);

#[derive(Default)]
struct PublicationRecord {
    publications: u64,
    /// The names of releases that were damaged.
    damaged: Vec<String>,
    /// The outcomes of publications: `true` for applied, `false` for not applied.
    outcomes: BTreeMap<u64, bool>,
    checked: Zxid,
}

#[derive(Default)]
struct ReleaseApp {
    calls: PendingCalls,
    known: Known,
}

impl Application for ReleaseApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        for _ in 0..2 {
            let (calls, known) = (self.calls.clone(), self.known.clone());
            process.spawn(write(process.clone(), client.clone(), calls, known));
        }
        process.spawn(watch(process.clone(), client, self.calls.clone(), self.known.clone()));
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let mut record = self.known.0.borrow_mut();
        let since = std::mem::replace(&mut record.checked, oracle.last());
        if oracle.last() <= since {
            return Ok(());
        }
        let is_concerned = oracle.changes_since(since).iter().any(|change| change.path.starts_with(PATH));
        if !is_concerned {
            return Ok(());
        }
        check_marked_for_deletion(oracle, since)?;
        check_current(oracle, &record)?;
        check_outcomes(oracle, &record)
    }

    fn check_at_rest(&mut self, _: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
    }
}

/// Checks that no release is marked for deletion while a client writes it.
fn check_marked_for_deletion(oracle: &Oracle, since: Zxid) -> Result<(), Violation> {
    for change in oracle.changes_since(since) {
        let Some(name) = change.path.strip_prefix(RELEASES).and_then(|name| name.strip_prefix('/')) else { continue };
        let state = oracle.node_at(&change.path, change.zxid);
        let is_leaving = state.and_then(|state| state.data.as_deref()).is_some_and(|data| data.starts_with(b"leaving"));
        if is_leaving && oracle.node_at(&format!("{WRITING}/{name}"), change.zxid).is_some() {
            return Err(Violation::new("releases", format!("{name} is marked for deletion while a client writes it")));
        }
    }
    Ok(())
}

/// Checks that the current release is complete, and from one publication.
fn check_current(oracle: &Oracle, record: &PublicationRecord) -> Result<(), Violation> {
    let Some(name) = current(oracle, oracle.last()) else { return Ok(()) };
    if record.damaged.contains(&name) {
        return Ok(());
    }
    let release = format!("{RELEASES}/{name}");
    let wrong = |what: &str| Err(Violation::new("releases", format!("{name} is the current release, and {what}")));
    let Some(node) = oracle.node(&release) else { return wrong("not there") };
    let text = node.data.as_deref().unwrap_or_default();
    if !text.starts_with(b"published ") {
        return wrong(&format!("says {:?}", String::from_utf8_lossy(text)));
    }
    let found: Vec<_> =
        oracle.children(&release).map(|path| oracle.node(path).and_then(|node| node.data.clone())).collect();
    let Some(version) = found.first().and_then(|data| version(data.as_ref()?)) else { return wrong("is empty") };
    let is_whole = u64::try_from(found.len()) == Ok(size(version.number));
    if is_whole && found.iter().all(|data| data == &found[0]) { Ok(()) } else { wrong(&format!("has {found:?}")) }
}

/// Checks that each applied publication was current exactly once, and that each one that failed
/// never was.
fn check_outcomes(oracle: &Oracle, record: &PublicationRecord) -> Result<(), Violation> {
    let pointed_to = oracle.changes_since(Zxid(oracle.last().0 - 1)).iter().any(|change| &*change.path == CURRENT);
    if !pointed_to {
        return Ok(());
    }
    let Some(version) = current(oracle, oracle.last()).and_then(|name| published(oracle, &name)) else { return Ok(()) };
    if record.outcomes.get(&version.publication) == Some(&false) {
        let what = format!("{version:?} was not published, and is current");
        return Err(Violation::new("releases", what));
    }
    Ok(())
}

/// Returns the release that was current at a transaction.
fn current(oracle: &Oracle, at: Zxid) -> Option<String> {
    let data = oracle.node_at(CURRENT, at)?.data.clone()?;
    std::str::from_utf8(&data).ok()?.split(' ').next().map(str::to_string)
}

fn version(data: &Bytes) -> Option<Version> {
    let (publication, number) = std::str::from_utf8(data).ok()?.split_once(' ')?;
    Some(Version { publication: publication.parse().ok()?, number: number.parse().ok()? })
}

/// Returns the transactions that set the pointer to the current release, with the name that they
/// set.
fn switches(oracle: &Oracle) -> impl Iterator<Item = (Zxid, String)> {
    let sets = oracle.changes_since(Zxid(0)).iter().filter(|change| &*change.path == CURRENT);
    sets.filter_map(|change| Some((change.zxid, current(oracle, change.zxid)?)))
}

/// Returns the version that a release contains, or has contained.
fn published(oracle: &Oracle, name: &str) -> Option<Version> {
    let setting = format!("{RELEASES}/{name}/db%2F0");
    let states = oracle.states(&setting, Zxid(0), oracle.last());
    states.into_iter().flatten().find_map(|state| version(state.data.as_ref()?))
}

/// How many settings are written in one transaction.
const BATCH: usize = 3;

fn releases(process: &Process, client: &Client) -> ConfigReleases<Versions> {
    let keep = process.rng(|rng| 1 + rng.below(3));
    ConfigReleases::new(client, PATH, Versions).expect("the path is fine").keep(keep).batch(BATCH)
}

/// Follows the current release, for a while at a time.
async fn watch(process: Process, client: Client, calls: PendingCalls, known: Known) {
    while is_active(&process, &client) {
        let followed = releases(&process, &client).follow().expect("the path is fine");
        let mut before = followed.current();
        for _ in 0..process.rng(|rng| rng.between(1, 30)) {
            let limit = process.rng(|rng| rng.millis(0, 3_000));
            match client.timeout(limit, followed.changed(&before)).await {
                Ok(Ok(seen)) => {
                    process.expect(check_view(&process, &before, &seen, &known));
                    before = seen;
                }
                Ok(Err(error)) | Err(error) => {
                    if !matches!(error, Error::TimedOut { .. }) {
                        check_error(&process, "releases", &client, &error);
                        break;
                    }
                }
            }
            if process.phase() > Phase::Trouble {
                break;
            }
        }
        if process.phase() > Phase::Trouble {
            await_convergence(&process, &client, &followed, calls.clone()).await;
        }
    }
    process.reached(Phase::Leaving).await;
}

/// Waits until the newest release is seen, once no client publishes any more.
async fn await_convergence(
    process: &Process,
    client: &Client,
    followed: &FollowedRelease<Version>,
    calls: PendingCalls,
) {
    // Writers may still finish a change.
    if client.sleep(Duration::from_secs(10)).await.is_err() {
        return;
    }
    let _call = calls.begin(process, "to see the newest release".to_string());
    let mut seen = followed.current();
    loop {
        let newest = process.oracle(|oracle| oracle.node(CURRENT).map(|node| node.mzxid));
        if seen.set_by() == newest && !seen.is_stale() && !is_denied(&seen) {
            return process.count("newest at rest");
        }
        match followed.changed(&seen).await {
            Ok(newer) => seen = newer,
            Err(error) => return check_error(process, "releases", client, &error),
        }
    }
}

/// Returns whether a view says that the client may not read the release.
fn is_denied(view: &ReleaseView<Version>) -> bool {
    view.rejected() == Some(&CodecError::new(ErrorCode::NoAuth))
}

/// Checks a view against the committed history.
fn check_view(
    process: &Process,
    before: &ReleaseView<Version>,
    seen: &ReleaseView<Version>,
    known: &Known,
) -> Result<(), Violation> {
    let wrong = |what: &str| Err(Violation::new("releases", format!("{what}: {seen:?} behind {before:?}")));
    if seen.is_stale() {
        process.count("seen stale");
    }
    let Some(set_by) = seen.set_by() else {
        process.count("seen absent");
        return if seen.value().is_some() || seen.rejected().is_some() {
            wrong("something of nothing")
        } else {
            Ok(())
        };
    };
    // Within a session reads never go back, and the next session begins where the last one ended.
    if before.set_by().is_some_and(|before| set_by < before) {
        return wrong("an older release");
    }
    let (name, version) = process.oracle(|oracle| {
        let name = current(oracle, set_by);
        (name.clone(), name.and_then(|name| published(oracle, &name)))
    });
    let (Some(name), Some(version)) = (name, version) else { return wrong("a pointer to nothing") };
    let is_damaged = known.0.borrow().damaged.contains(&name);
    match seen.rejected() {
        Some(_) if version.number == UNWANTED || is_damaged => {
            if seen.value().is_some() {
                process.count("seen rejected, with an older value");
            }
            Ok(())
        }
        Some(_) if is_denied(seen) && process.is_refusal(&Error::Server(ErrorCode::NoAuth)) => Ok(()),
        Some(_) => wrong("a good release that was rejected"),
        None if version.number == UNWANTED => wrong("an unwanted release"),
        None if seen.name() != Some(&*name) || seen.value() != Some(&version) => wrong("not what was current"),
        None => {
            process.count("seen");
            Ok(())
        }
    }
}

/// Publishes in a random way, rolls back, deletes, or damages a release.
async fn write(process: Process, client: Client, calls: PendingCalls, known: Known) {
    let followed = releases(&process, &client).follow().expect("the path is fine");
    while is_active(&process, &client) {
        let releases = releases(&process, &client);
        let call = calls.begin(&process, "to write releases".to_string());
        match process.rng(|rng| rng.below(20)) {
            0 => damage(&process, &client, &followed, &known).await,
            1 => {
                if client.delete(CURRENT).await.is_ok() {
                    process.count("pointer deleted");
                }
            }
            2..=5 => switch(&process, &client, &releases, &followed).await,
            6 | 7 => match releases.prune().await {
                Ok(0) => {}
                Ok(_) => process.count("pruned"),
                Err(error) => check_error(&process, "releases", &client, &error),
            },
            8 => {
                let polls = process.rng(|rng| rng.below(12));
                let version = next(&process, &known);
                if for_some_polls(releases.publish(&version), polls).await.is_none() {
                    process.count("dropped");
                }
            }
            9..=13 => publish_after(&process, &client, &releases, &followed, &known).await,
            _ => {
                let version = next(&process, &known);
                let outcome = releases.publish(&version).await;
                count_outcome(&process, &client, version, "published", outcome, &known);
            }
        }
        drop(call);
        let pause = process.rng(|rng| rng.millis(0, 2_000));
        if client.sleep(pause).await.is_err() {
            return;
        }
    }
    drop(followed);
    process.reached(Phase::Leaving).await;
}

/// Returns a version that was not published before.
fn next(process: &Process, known: &Known) -> Version {
    let mut record = known.0.borrow_mut();
    record.publications += 1;
    let number = if process.rng(|rng| rng.once_in(8)) { UNWANTED } else { process.rng(|rng| rng.number() % 12) };
    Version { publication: record.publications, number }
}

async fn publish_after(
    process: &Process,
    client: &Client,
    releases: &ConfigReleases<Versions>,
    followed: &FollowedRelease<Version>,
    known: &Known,
) {
    let (seen, version) = (followed.current(), next(process, known));
    let outcome = releases.publish_after(&seen, &version).await;
    if matches!(outcome, Ok(Outcome::NotApplied(_))) {
        process.count("not published: it was not as expected");
    }
    if let Ok(Outcome::Applied(name)) = &outcome {
        process.expect(process.oracle(|oracle| check_order(oracle, &seen, name)));
    }
    count_outcome(process, client, version, "published as expected", outcome, known);
}

/// Checks that the expected release was current before another one was published.
fn check_order(oracle: &Oracle, seen: &ReleaseView<Version>, name: &str) -> Result<(), Violation> {
    let first = switches(oracle).find(|(_, current)| current == name);
    let Some((at, _)) = first else {
        return Err(Violation::new("releases", format!("{name} was published, but never became current")));
    };
    let before = oracle.node_at(CURRENT, Zxid(at.0 - 1));
    let expected = seen.set_by().and_then(|set_by| oracle.node_at(CURRENT, set_by));
    match (before, expected) {
        _ if before.map(|node| node.mzxid) == seen.set_by() => Ok(()),
        // The server compares versions, which do not tell a node from a later node of that name.
        (Some(before), Some(expected)) if before.czxid != expected.czxid && before.version == expected.version => {
            Ok(())
        }
        _ => Err(Violation::new(
            "releases",
            format!("{name} was published over {before:?}, where {seen:?} was expected"),
        )),
    }
}

async fn switch(
    process: &Process,
    client: &Client,
    releases: &ConfigReleases<Versions>,
    followed: &FollowedRelease<Version>,
) {
    let names = match releases.list().await {
        Ok(names) => names,
        Err(error) => return check_error(process, "releases", client, &error),
    };
    if names.is_empty() {
        return;
    }
    // The oldest release is the one that another client may be about to delete.
    let index = process.rng(|rng| if rng.once_in(2) { 0 } else { rng.below(names.len()) });
    // The release may have been deleted since.
    let pause = process.rng(|rng| rng.millis(0, 100));
    if client.sleep(pause).await.is_err() {
        return;
    }
    let seen = followed.current();
    let outcome = match process.rng(|rng| rng.once_in(2)) {
        true => releases.switch_after(&seen, &names[index]).await,
        false => releases.switch_to(&names[index]).await,
    };
    match outcome {
        Ok(Outcome::Applied(())) => process.count("switched"),
        Ok(Outcome::NotApplied(Reason::Declined)) => process.count("not switched"),
        Ok(Outcome::NotApplied(_)) => {}
        Ok(Outcome::Unknown) => process.count("outcome unknown"),
        Err(error) => check_error(process, "releases", client, &error),
    }
}

/// Deletes a setting of the current release.
async fn damage(process: &Process, client: &Client, followed: &FollowedRelease<Version>, known: &Known) {
    let seen = followed.current();
    let Some(name) = seen.name().filter(|_| process.rng(|rng| rng.once_in(2))) else { return };
    known.0.borrow_mut().damaged.push(name.to_string());
    if client.delete(&format!("{RELEASES}/{name}/db%2F0")).await.is_ok() {
        process.count("damaged");
    }
}

fn count_outcome(
    process: &Process,
    client: &Client,
    version: Version,
    what: &'static str,
    outcome: Result<Outcome<String>, Error>,
    known: &Known,
) {
    let was_pointed_to = process.oracle(|oracle| {
        switches(oracle).any(|(_, name)| published(oracle, &name).is_some_and(|found| found == version))
    });
    let wrong = |what: &str| process.fail("releases", format!("{version:?} {what}"));
    match outcome {
        Ok(Outcome::Applied(_)) => {
            process.count(what);
            if size(version.number) > BATCH as u64 {
                process.count("published in several steps");
            }
            if !was_pointed_to {
                wrong("was published, but never became current");
            }
            known.0.borrow_mut().outcomes.insert(version.publication, true);
        }
        Ok(Outcome::Unknown) => process.count("outcome unknown"),
        Ok(Outcome::NotApplied(_)) => {
            if was_pointed_to {
                wrong("was not published, but became current");
            }
            known.0.borrow_mut().outcomes.insert(version.publication, false);
        }
        Err(error) => check_error(process, "releases", client, &error),
    }
}
