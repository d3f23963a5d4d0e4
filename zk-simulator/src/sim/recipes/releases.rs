//! The [`ConfigReleases`] workload: a configuration of several nodes must change atomically.
//!
//! A publisher writes a *release*: a node `/config/releases/<name>`, with one child per setting. It
//! then stores the name in `/config/current`, the *pointer*. A subscriber must never see a mix,
//! such as `db/0` from the new release and `db/1` from the old one.
//!
//! All clients publish, roll back, delete old releases and subscribe. What they report and see must
//! agree with the committed history (the `Oracle`).
//!
//! Each simulated process has one client. A `Worker` is one task of a process. Its `shared` field
//! is the state that all processes have in common.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use zk_proto::{
    Zxid,
    client::Error,
    code::ErrorCode,
    recipes::{CodecError, ConfigReleases, FollowedRelease, Outcome, Reason, ReleaseCodec, ReleaseView, Settings},
};

use super::script::{Script, Worker};
use super::task::{ClientEnded, Pause};
use super::views::{Subscriber, was_swap_valid};
use crate::sim::check::exceptions::CallScope;
use crate::sim::futures::cancel_after_polls;
use crate::sim::{Change, Oracle, Violation, report::ensure};

const PATH: &str = "/config";
const CURRENT: &str = "/config/current";
const RELEASES: &str = "/config/releases";
/// Has a child for each release that is being written.
const WRITING: &str = "/config/writing";

/// The `Version::number` that the codec rejects, to test how subscribers handle a configuration
/// that the application finds invalid.
const INVALID_NUMBER: u64 = 13;

/// Valid releases have a number below this, so that none is `INVALID_NUMBER`. As a multiple of six,
/// it makes each [`setting_count`] equally likely.
const VALID_NUMBERS: usize = 12;

/// The node name of the setting `db/0`, which every release has.
const FIRST_SETTING: &str = "db%2F0";

/// A release has up to six settings, so some take several transactions to write.
const SETTINGS_PER_BATCH: usize = 3;

/// How many views a subscriber checks at most before it subscribes again.
const MAX_VIEWS: usize = 30;

// `counters` lists the cases that some seed must reach. `count` and `count_if` record them.
workload! {
    /// Releases of configurations.
    pub struct Publishing;
    name: "releases",
    script: Publications::default(),
    counters: [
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
    ],
}

/// One version of the test configuration. Each of its [`setting_count`] settings contains both
/// fields, so that a mix of two releases is detected. It is unrelated to a node's `Stat::version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    /// Unique for each call that publishes.
    publication: u64,
    /// A random number that determines the number of settings, and whether the release is valid.
    number: u64,
}

#[derive(Clone, Copy, Debug)]
struct VersionCodec;

type Releases = ConfigReleases<VersionCodec>;

impl ReleaseCodec for VersionCodec {
    type Value = Version;

    fn read(&self, settings: &Settings) -> Result<Version, CodecError> {
        let first =
            settings.values().next().and_then(|data| parse_version(data)).ok_or_else(|| CodecError::new("nothing"))?;
        if setting_count(first.number) != settings.len() as u64
            || settings.values().any(|data| parse_version(data) != Some(first))
        {
            // An error would make the recipe hide this mixed or incomplete release. Return a
            // version that is never published instead, so that `check_view` fails.
            return Ok(Version { publication: 0, number: 0 });
        }
        if first.number == INVALID_NUMBER { Err(CodecError::new("unwanted")) } else { Ok(first) }
    }

    fn write(&self, version: &Version) -> Settings {
        let Version { publication, number } = version;
        let text: Bytes = format!("{publication} {number}").into();
        (0..setting_count(*number)).map(|index| (format!("db/{index}"), text.clone())).collect()
    }
}

fn setting_count(number: u64) -> u64 {
    1 + number % 6
}

#[derive(Default)]
struct Publications {
    last_publication: Cell<u64>,
    /// The names of the releases from which the workload has deleted a setting on purpose.
    damaged: RefCell<BTreeSet<String>>,
    /// The publications that were reported as not applied, with the last transaction at that time.
    not_applied: RefCell<BTreeMap<u64, Zxid>>,
}

impl Script for Publications {
    const CHECK: &'static str = "releases";

    fn start(worker: Worker<Self>) {
        for _ in 0..2 {
            worker.spawn(worker.clone().run_publisher());
        }
        worker.spawn(worker.clone().run_subscriber());
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        if !change.path.starts_with(PATH) {
            return Ok(());
        }
        check_deletion_mark(change, oracle)?;
        // Without a pointer, no release is current, so there is nothing more to check.
        let Some(name) = current_release_at(oracle, oracle.last()) else { return Ok(()) };
        if &*change.path == CURRENT {
            self.check_not_reported_as_failed(oracle, &name, change.zxid)?;
        }
        if self.is_damaged(&name) { Ok(()) } else { check_release_is_complete(oracle, &name) }
    }
}

impl Publications {
    fn is_damaged(&self, name: &str) -> bool {
        self.damaged.borrow().contains(name)
    }

    /// Checks that the release that became current at `switched_at` was not reported as failed.
    fn check_not_reported_as_failed(&self, oracle: &Oracle, name: &str, switched_at: Zxid) -> Result<(), Violation> {
        let Some(version) = version_of(oracle, name) else { return Ok(()) };
        let Some(reported_at) = self.not_applied.borrow().get(&version.publication).copied() else { return Ok(()) };
        // The recipe sets the pointer with an expected `Stat::version`. Once that has changed, a
        // delayed write must fail, so the recipe reports it as not applied. But a recreated node
        // starts again at 0, so this sequence is allowed:
        //
        // 1. A stalled server holds back the write, and the call reports a failure.
        // 2. The pointer is deleted and recreated, and has the expected `Stat::version` again.
        // 3. The write finally arrives, and succeeds.
        //
        // Step 2 shows as a creation zxid between the report (step 1) and the write (step 3).
        let pointer = oracle.node_at(CURRENT, switched_at);
        let was_recreated = pointer.is_some_and(|node| reported_at < node.czxid && node.czxid < switched_at);
        let is_allowed = oracle.is_late_write(switched_at) && was_recreated;
        ensure(is_allowed, Self::CHECK, || format!("{version:?} was not published, and is current"))
    }
}

/// Checks that `change` does not mark a release for deletion while a client writes it.
fn check_deletion_mark(change: &Change, oracle: &Oracle) -> Result<(), Violation> {
    let Some(name) = change.path.strip_prefix(RELEASES).and_then(|rest| rest.strip_prefix('/')) else { return Ok(()) };
    // The data of a release's node begins with its state. `leaving` is the mark for deletion.
    let is_marked = oracle.data_at(&change.path, change.zxid).starts_with(b"leaving");
    if !is_marked {
        return Ok(());
    }
    let is_being_written = oracle.node_at(&format!("{WRITING}/{name}"), change.zxid).is_some();
    ensure(!is_being_written, Publications::CHECK, || format!("{name} is marked for deletion while a client writes it"))
}

/// Checks that the current release is complete, and from one publication.
fn check_release_is_complete(oracle: &Oracle, name: &str) -> Result<(), Violation> {
    let release = format!("{RELEASES}/{name}");
    let state = String::from_utf8_lossy(oracle.data(&release));
    let found: Vec<_> = oracle.children(&release).map(|path| parse_version(oracle.data(path))).collect();
    let has_all_settings = match found.first() {
        Some(Some(version)) => setting_count(version.number) == found.len() as u64,
        _ => false,
    };
    let is_one_version = found.iter().all(|version| *version == found[0]);
    let is_whole = state.starts_with("published ") && has_all_settings && is_one_version;
    ensure(is_whole, "releases", || format!("{name} is the current release, says {state:?}, and has {found:?}"))
}

impl Worker<Publications> {
    fn releases(&self) -> Releases {
        let releases = ConfigReleases::new(&self.client, PATH, VersionCodec).expect("the path is valid");
        // `keep` is how many of the newest releases survive `prune`, which deletes old ones.
        releases.keep(self.between(1, 3)).batch(SETTINGS_PER_BATCH)
    }

    /// Subscribes to the current release, checks some views, and starts over.
    async fn run_subscriber(self) {
        while self.may_start_work() {
            let followed = self.releases().follow().expect("the path is valid");
            // The scope says where an injected ACL or quota may explain an error.
            let scope = self.call_scope(&[PATH]);
            let subscriber = Subscriber {
                current: || followed.current(),
                changed: async |previous| followed.changed(previous).await,
                // `expect` fails the run if it gets a violation.
                check_change: |previous, seen| self.expect(self.check_view(&scope, previous, seen)),
                is_newest,
            };
            self.follow_views(&scope, MAX_VIEWS, subscriber).await;
        }
        // Keeps the client open until the run ends.
        self.wait_for_shutdown().await;
    }

    /// Checks that `seen` is no older than `previous`, and matches the release that the pointer
    /// named. A view without a pointer must be empty.
    fn check_view(
        &self,
        scope: &CallScope,
        previous: &ReleaseView<Version>,
        seen: &ReleaseView<Version>,
    ) -> Result<(), Violation> {
        // In this message, "behind" means that `seen` came after `previous`.
        let violation = |what: &str| Err(Violation::new("releases", format!("{what}: {seen:?} behind {previous:?}")));
        self.count_if(seen.is_stale(), "seen stale");
        // `set_by` is the zxid of the write to the pointer that the view reflects.
        let Some(set_by) = seen.set_by() else {
            self.count("seen absent");
            let has_content_without_pointer = seen.value().is_some() || seen.rejected().is_some();
            return if has_content_without_pointer { violation("something of nothing") } else { Ok(()) };
        };
        // Reads never go backwards, even across sessions.
        if previous.set_by().is_some_and(|previous| set_by < previous) {
            return violation("an older release");
        }
        let name = self.oracle(|oracle| current_release_at(oracle, set_by));
        let version = name.as_ref().and_then(|name| self.oracle(|oracle| version_of(oracle, name)));
        let (Some(name), Some(version)) = (name, version) else { return violation("a pointer to nothing") };
        let is_invalid = version.number == INVALID_NUMBER;
        // A subscriber that cannot use the current release reports why, and keeps its last good
        // value, if it has one.
        if seen.rejected().is_some() {
            if is_invalid || self.shared.is_damaged(&name) {
                self.count_if(seen.value().is_some(), "seen rejected, with an older value");
            } else if !self.is_denied_by_fault(scope, seen) {
                return violation("a good release that was rejected");
            }
            return Ok(());
        }
        if is_invalid {
            return violation("an unwanted release");
        }
        if seen.name() != Some(&*name) || seen.value() != Some(&version) {
            return violation("not what was current");
        }
        self.count("seen");
        Ok(())
    }

    /// Returns whether an injected ACL on the paths of `scope` explains why the view is unreadable.
    fn is_denied_by_fault(&self, scope: &CallScope, seen: &ReleaseView<Version>) -> bool {
        is_read_denied(seen) && self.is_injected_refusal(scope, &Error::Server(ErrorCode::NoAuth))
    }

    /// Publishes in random ways, rolls back, deletes, and damages releases.
    async fn run_publisher(self) {
        let followed = self.releases().follow().expect("the path is valid");
        let random_call = async || self.make_random_call(&followed).await;
        if let Err(ClientEnded) = self.repeat_until_faults_end(Pause { max_ms: 2_000 }, random_call).await {
            return;
        }
        drop(followed);
        self.wait_for_shutdown().await;
    }

    async fn make_random_call(&self, followed: &FollowedRelease<Version>) {
        let releases = self.releases();
        // If this guard still exists at the final check, the run reports a hang with this label.
        let _hang_guard = self.detect_hang("to write releases");
        match self.below(20) {
            0 => self.maybe_delete_setting(&followed.current()).await,
            1 => self.delete_as_operator(CURRENT, "pointer deleted").await,
            2..=5 => self.switch(&releases, followed).await,
            6 | 7 => self.prune(&releases).await,
            8 => self.publish_and_cancel(&releases).await,
            9..=13 => self.publish_after(&releases, &followed.current()).await,
            _ => self.publish(&releases).await,
        }
    }

    async fn prune(&self, releases: &Releases) {
        // `checked_call` returns `None` after an error. It also fails the run, unless the client
        // has ended, or an injected quota or ACL on the given subtree explains the error.
        let pruned = self.checked_call(&[PATH], releases.prune()).await.unwrap_or(0);
        self.count_if(pruned > 0, "pruned");
    }

    async fn publish_and_cancel(&self, releases: &Releases) {
        // A publication takes several requests, so vary the point at which it is interrupted.
        let polls = self.below(12);
        let version = self.next_version();
        self.count_if(cancel_after_polls(releases.publish(&version), polls).await.is_none(), "dropped");
    }

    async fn publish(&self, releases: &Releases) {
        let version = self.next_version();
        self.check_outcome(&self.call_scope(&[PATH]), version, "published", releases.publish(&version).await);
    }

    /// Returns a version that was not published before.
    fn next_version(&self) -> Version {
        let publication = self.shared.last_publication.get() + 1;
        self.shared.last_publication.set(publication);
        Version { publication, number: if self.once_in(8) { INVALID_NUMBER } else { self.below(VALID_NUMBERS) as u64 } }
    }

    /// Publishes only if `seen` is still current, and checks that a success did replace `seen`.
    /// In the counters, "as expected" refers to this condition.
    async fn publish_after(&self, releases: &Releases, seen: &ReleaseView<Version>) {
        let version = self.next_version();
        let scope = self.call_scope(&[PATH]);
        let outcome = releases.publish_after(seen, &version).await;
        self.count_if(matches!(outcome, Ok(Outcome::NotApplied(_))), "not published: it was not as expected");
        if let Ok(Outcome::Applied(name)) = &outcome {
            let is_valid = self.oracle(|oracle| {
                // The publication is the first write with this name. Later ones come from `switch`.
                let first = pointer_writes(oracle).find(|(_, current)| current == name);
                // Just before that write, the pointer must have been as `seen` shows it, or have
                // been recreated with the same `Stat::version`.
                first.is_some_and(|(at, _)| was_swap_valid(oracle, CURRENT, at, seen.set_by()))
            });
            self.require(is_valid, || format!("{name} was published, but did not replace {seen:?}"));
        }
        self.check_outcome(&scope, version, "published as expected", outcome);
    }

    /// Makes a random existing release the current one.
    async fn switch(&self, releases: &Releases, followed: &FollowedRelease<Version>) {
        let Some(names) = self.checked_call(&[PATH], releases.list()).await.filter(|names| !names.is_empty()) else {
            return;
        };
        // The oldest release is the one that another client may be about to delete.
        let name = &names[if self.once_in(2) { 0 } else { self.below(names.len()) }];
        // Gives other clients a chance to delete the release.
        if let Err(ClientEnded) = self.sleep_up_to_ms(100).await {
            return;
        }
        let scope = self.call_scope(&[PATH]);
        let outcome = match self.once_in(2) {
            true => releases.switch_after(&followed.current(), name).await,
            false => releases.switch_to(name).await,
        };
        // `None` means an error, which `check_result` has checked as `checked_call` does.
        match self.check_result(&scope, outcome) {
            Some(Outcome::Applied(())) => self.count("switched"),
            Some(Outcome::NotApplied(Reason::Declined)) => self.count("not switched"),
            Some(Outcome::Unknown) => self.count("outcome unknown"),
            Some(Outcome::NotApplied(_)) | None => {}
        }
    }

    /// Deletes a setting of the current release, in half of the calls.
    async fn maybe_delete_setting(&self, seen: &ReleaseView<Version>) {
        let Some(name) = seen.name() else { return };
        if !self.once_in(2) {
            return;
        }
        // Records the damage first, so that `check_change` accepts the incomplete release.
        self.shared.damaged.borrow_mut().insert(name.to_string());
        self.delete_as_operator(&format!("{RELEASES}/{name}/{FIRST_SETTING}"), "damaged").await;
    }

    /// Checks that a publication became current if it was reported as applied, and that it did not
    /// if it was reported as not applied.
    fn check_outcome(
        &self,
        scope: &CallScope,
        version: Version,
        counter: &'static str,
        outcome: Result<Outcome<String>, Error>,
    ) {
        let was_current =
            self.oracle(|oracle| pointer_writes(oracle).any(|(_, name)| version_of(oracle, &name) == Some(version)));
        match self.check_result(scope, outcome) {
            Some(Outcome::Applied(_)) => {
                self.count(counter);
                self.count_if(setting_count(version.number) > SETTINGS_PER_BATCH as u64, "published in several steps");
                self.require(was_current, || format!("{version:?} was published, but never became current"));
            }
            Some(Outcome::NotApplied(_)) => {
                self.require(!was_current, || format!("{version:?} was not published, but became current"));
                // `check_not_reported_as_failed` uses this if the release becomes current later.
                self.shared.not_applied.borrow_mut().insert(version.publication, self.oracle(Oracle::last));
            }
            Some(Outcome::Unknown) => self.count("outcome unknown"),
            None => {}
        }
    }
}

/// Returns the name of the release, which is the first word of the pointer's data.
/// Returns `None` if there was no pointer after transaction `at`.
fn current_release_at(oracle: &Oracle, at: Zxid) -> Option<String> {
    let data = oracle.node_at(CURRENT, at)?.data.clone()?;
    std::str::from_utf8(&data).ok()?.split(' ').next().map(str::to_string)
}

fn parse_version(data: &[u8]) -> Option<Version> {
    let (publication, number) = std::str::from_utf8(data).ok()?.split_once(' ')?;
    Some(Version { publication: publication.parse().ok()?, number: number.parse().ok()? })
}

/// Returns each transaction that set the pointer, with the name of the release.
fn pointer_writes(oracle: &Oracle) -> impl Iterator<Item = (Zxid, String)> {
    let sets = oracle.changes_since(Zxid(0)).iter().filter(|change| &*change.path == CURRENT);
    sets.filter_map(|change| Some((change.zxid, current_release_at(oracle, change.zxid)?)))
}

/// Returns the version that a release contains, or has contained.
fn version_of(oracle: &Oracle, name: &str) -> Option<Version> {
    let setting = format!("{RELEASES}/{name}/{FIRST_SETTING}");
    // `states` lists a node's states between two zxids, with `None` where it was absent.
    let states = oracle.states(&setting, Zxid(0), oracle.last());
    states.into_iter().flatten().find_map(|state| parse_version(state.data.as_ref()?))
}

/// Returns whether a subscriber has caught up, as it must after the faults have ended.
///
/// Its view must reflect the last write to the pointer, whose zxid is `set_by`. If an injected ACL
/// kept it from reading that release, it must also have retried the read.
fn is_newest(seen: &ReleaseView<Version>, oracle: &Oracle) -> bool {
    let last_pointer_write = oracle.node(CURRENT).map(|node| node.mzxid);
    seen.set_by() == last_pointer_write && !seen.is_stale() && !is_read_denied(seen)
}

fn is_read_denied(view: &ReleaseView<Version>) -> bool {
    view.rejected() == Some(&CodecError::new(ErrorCode::NoAuth))
}
