//! The [`ConfigReleases`] workload: a configuration of several nodes must change atomically.
//!
//! A publisher writes a *release*: a node `/config/releases/<name>`, with one child per setting. It
//! then stores the name in `/config/current`, the *pointer*. A subscriber must never see a mix,
//! such as `db/0` from the new release and `db/1` from the old one.
//!
//! All clients publish, roll back, delete old releases and subscribe. What they report and see must
//! agree with the committed history.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use zk_proto::{
    Zxid,
    client::{Error, ErrorKind},
    code::ErrorCode,
    recipes::{CodecError, ConfigReleases, FollowedRelease, ReleaseCodec, ReleaseView, Settings},
};

use super::catch_up::{self, Freshness, unless_rejected};
use super::script::{Script, Worker};
use super::task::{ClientEnded, Pause};
use super::views::{NOT_LOADED, Subscriber, was_compare_and_set_valid};
use super::writes::{AnonymousWrites, Cause, Reported};
use crate::sim::check::exceptions::Exception;
use crate::sim::check::refusal_log::CallScope;
use crate::sim::futures::cancel_after_polls;
use crate::sim::{Change, NodeState, Oracle, Violation, report::ensure};

const PATH: &str = "/config";
const CURRENT: &str = "/config/current";
const RELEASES: &str = "/config/releases";
/// Has a child for each release that is being written.
const WRITING: &str = "/config/writing";

/// The `TestConfig::number` that the codec rejects, to test how subscribers handle a configuration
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

// Labels of coverage counters.
const CONDITIONAL_PUBLISH_APPLIED: &str = "published as expected";
const CONDITIONAL_PUBLISH_NOT_APPLIED: &str = "not published: it was not as expected";

workload! {
    /// Releases of configurations.
    pub struct Publishing;
    name: "releases",
    script: Publications::default(),
    must_cover: [
        catch_up::CAUGHT_UP,
        catch_up::SYNCED_AFTER_WRITE,
        "seen",
        "seen stale",
        "seen absent",
        "seen rejected, with an older value",
        NOT_LOADED,
        "published",
        "published in several steps",
        CONDITIONAL_PUBLISH_APPLIED,
        CONDITIONAL_PUBLISH_NOT_APPLIED,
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

/// The content of a release. Each of its [`setting_count`] settings contains both fields, so that
/// a mix of two releases is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TestConfig {
    /// Unique for each call that publishes.
    publication: u64,
    /// A random number that determines the number of settings, and whether the release is valid.
    number: u64,
}

#[derive(Clone, Copy, Debug)]
struct TestCodec {
    /// Whether it accepts [`INVALID_NUMBER`], as a newer version of a program may. A client cannot
    /// publish what its own codec rejects.
    is_lenient: bool,
}

type Releases = ConfigReleases<TestCodec>;

impl ReleaseCodec for TestCodec {
    type Value = TestConfig;

    fn read(&self, settings: &Settings) -> Result<TestConfig, CodecError> {
        let first =
            settings.values().next().and_then(|data| parse_config(data)).ok_or_else(|| CodecError::new("nothing"))?;
        if setting_count(first.number) != settings.len() as u64
            || settings.values().any(|data| parse_config(data) != Some(first))
        {
            // An error would make the recipe hide this mixed or incomplete release. Return a
            // config that is never published instead, so that `check_view` fails.
            return Ok(TestConfig { publication: 0, number: 0 });
        }
        let is_valid = self.is_lenient || first.number != INVALID_NUMBER;
        if is_valid { Ok(first) } else { Err(CodecError::new("unwanted")) }
    }

    fn write(&self, config: &TestConfig) -> Settings {
        let TestConfig { publication, number } = config;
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
    /// The calls that switch to a release, by its name.
    switches: AnonymousWrites,
}

impl Script for Publications {
    const CHECK: &'static str = "releases";

    fn start(worker: Worker<Self>) {
        for _ in 0..2 {
            worker.spawn(worker.clone().run_publisher());
        }
        worker.spawn(worker.clone().run_subscriber());
        worker.spawn(worker.clone().catch_up());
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

    /// Returns whether a pointer names a release that subscribers must reject.
    fn is_unusable(&self, oracle: &Oracle, pointer: Option<&NodeState>) -> bool {
        let Some(name) = pointer.and_then(|pointer| current_release_at(oracle, pointer.mzxid)) else { return false };
        self.is_damaged(&name) || config_of(oracle, &name).is_some_and(|config| config.number == INVALID_NUMBER)
    }

    /// Checks that the release that became current at `switched_at` was not reported as failed.
    fn check_not_reported_as_failed(&self, oracle: &Oracle, name: &str, switched_at: Zxid) -> Result<(), Violation> {
        let Some(config) = config_of(oracle, name) else { return Ok(()) };
        let Some(reported_at) = self.not_applied.borrow().get(&config.publication).copied() else { return Ok(()) };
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
        let is_allowed = oracle.allow_if(oracle.is_late_write(switched_at) && was_recreated, Exception::LateUpdate);
        ensure(is_allowed, Self::CHECK, || format!("{config:?} was reported as not applied, but became current later"))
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
    let found: Vec<_> = oracle.children(&release).map(|path| parse_config(oracle.data(path))).collect();
    let has_all_settings = match found.first() {
        Some(Some(config)) => setting_count(config.number) == found.len() as u64,
        _ => false,
    };
    let is_one_config = found.iter().all(|config| *config == found[0]);
    let is_whole = state.starts_with("published ") && has_all_settings && is_one_config;
    ensure(is_whole, "releases", || {
        format!("the current release {name} is incomplete or mixed: state {state:?}, settings {found:?}")
    })
}

/// A subscription to the current release.
struct ReleaseSubscriber<'a> {
    worker: &'a Worker<Publications>,
    scope: &'a CallScope,
    followed: FollowedRelease<TestConfig>,
}

impl Subscriber for ReleaseSubscriber<'_> {
    type View = ReleaseView<TestConfig>;

    fn current(&self) -> Result<Self::View, Error> {
        self.followed.current()
    }

    async fn synced(&self) -> Result<Self::View, Error> {
        self.followed.synced().await
    }

    async fn changed(&self, known: &Self::View) -> Result<Self::View, Error> {
        self.followed.changed(known).await
    }

    fn check_view(&self, previous: Option<&Self::View>, view: &Self::View) {
        self.worker.expect(self.worker.check_view(self.scope, previous, view));
    }

    /// The view must reflect the last write to the pointer, whose zxid is `set_by`. If an injected
    /// ACL kept it from reading that release, it must also have retried the read.
    fn is_newest(&self, view: &Self::View, oracle: &Oracle) -> bool {
        let last_pointer_write = oracle.node(CURRENT).map(|node| node.mzxid);
        view.set_by() == last_pointer_write && !view.is_stale() && !is_read_denied(view)
    }

    fn is_invalid(&self, oracle: &Oracle) -> bool {
        self.worker.shared.is_unusable(oracle, oracle.node(CURRENT))
    }
}

impl Worker<Publications> {
    fn releases(&self) -> Releases {
        self.releases_with(TestCodec { is_lenient: false })
    }

    fn releases_with(&self, codec: TestCodec) -> Releases {
        let releases = ConfigReleases::new(&self.client, PATH, codec).expect("the path is valid");
        // `keep` is how many of the newest releases survive `prune`, which deletes old ones.
        releases.keep(self.random_between(1, 3)).batch(SETTINGS_PER_BATCH)
    }

    /// Subscribes to the current release, checks some views, and starts over.
    async fn run_subscriber(self) {
        while self.may_start_work() {
            let followed = self.releases().follow().expect("the path is valid");
            let scope = self.call_scope(&[PATH]);
            self.follow_views(&scope, MAX_VIEWS, ReleaseSubscriber { worker: &self, scope: &scope, followed }).await;
        }
        self.wait_for_shutdown().await;
    }

    async fn catch_up(self) {
        while self.may_start_work() {
            let releases = self.releases_with(TestCodec { is_lenient: true });
            let strict = ConfigReleases::new(&self.client, PATH, TestCodec { is_lenient: false });
            let followed = strict.and_then(|strict| strict.follow()).expect("the path is valid");
            self.catch_up_repeatedly(
                PATH,
                async || self.publish(&releases).await,
                async |freshness| match freshness {
                    Freshness::CaughtUp => unless_rejected(followed.caught_up().await),
                    Freshness::Synced => unless_rejected(followed.synced().await),
                },
                |view, promise| match view {
                    Some(view) => promise.check(CURRENT, view.set_by()),
                    None => promise.check_with(CURRENT, true, |pointer| {
                        self.oracle(|oracle| self.shared.is_unusable(oracle, pointer))
                    }),
                },
            )
            .await;
        }
    }

    /// Checks that `seen` is no older than `previous`, and matches the release that the pointer
    /// named. A view without a pointer must be empty.
    fn check_view(
        &self,
        scope: &CallScope,
        previous: Option<&ReleaseView<TestConfig>>,
        seen: &ReleaseView<TestConfig>,
    ) -> Result<(), Violation> {
        let violation =
            |what: &str| Err(Violation::new("releases", format!("{what}: {seen:?}, previously {previous:?}")));
        self.count_if(seen.is_stale(), "seen stale");
        // `set_by` is the zxid of the write to the pointer that the view reflects.
        let Some(set_by) = seen.set_by() else {
            self.count("seen absent");
            let has_content_without_pointer = seen.value().is_some() || seen.rejected().is_some();
            return if has_content_without_pointer { violation("the view has content but no pointer") } else { Ok(()) };
        };
        // Reads never go backwards, even across sessions.
        if previous.and_then(ReleaseView::set_by).is_some_and(|previous| set_by < previous) {
            return violation("the view went back to an older pointer write");
        }
        let name = self.oracle(|oracle| current_release_at(oracle, set_by));
        let config = name.as_ref().and_then(|name| self.oracle(|oracle| config_of(oracle, name)));
        let (Some(name), Some(config)) = (name, config) else {
            return violation("the view's pointer names no committed release");
        };
        let is_invalid = config.number == INVALID_NUMBER;
        // A subscriber that cannot use the current release reports why, and keeps its last good
        // value, if it has one.
        if seen.rejected().is_some() {
            if is_invalid || self.shared.is_damaged(&name) {
                self.count_if(seen.value().is_some(), "seen rejected, with an older value");
            } else if !self.is_denied_by_fault(scope, seen) {
                return violation("a valid release was rejected");
            }
            return Ok(());
        }
        if is_invalid {
            return violation("an invalid release was accepted");
        }
        if seen.name() != Some(&*name) || seen.value() != Some(&config) {
            return violation("the view differs from the release that the pointer named");
        }
        self.count("seen");
        Ok(())
    }

    /// Returns whether an injected ACL on the paths of `scope` explains why the view is unreadable.
    fn is_denied_by_fault(&self, scope: &CallScope, seen: &ReleaseView<TestConfig>) -> bool {
        is_read_denied(seen) && self.is_injected_refusal(scope, &ErrorKind::Server(ErrorCode::NoAuth).into())
    }

    /// Randomly publishes, rolls back and prunes releases, or deletes a setting or the pointer.
    async fn run_publisher(self) {
        let followed = self.releases().follow().expect("the path is valid");
        let random_call = async || self.make_random_call(&followed).await;
        if let Err(ClientEnded) = self.repeat_until_faults_end(Pause { max_ms: 2_000 }, random_call).await {
            return;
        }
        drop(followed);
        self.wait_for_shutdown().await;
    }

    async fn make_random_call(&self, followed: &FollowedRelease<TestConfig>) {
        let releases = self.releases_with(TestCodec { is_lenient: true });
        let _hang_guard = self.detect_hang("to write releases");
        match self.random_below(20) {
            0 => self.maybe_delete_setting(followed).await,
            1 => self.delete_as_operator(CURRENT, "pointer deleted").await,
            2..=5 => self.switch(&releases, followed).await,
            6 | 7 => self.prune(&releases).await,
            8 => self.publish_and_cancel(&releases).await,
            9..=13 => self.publish_after(&releases, followed).await,
            _ => self.publish(&releases).await,
        }
    }

    async fn prune(&self, releases: &Releases) {
        let pruned = self.call_or_check_error(&[PATH], releases.prune()).await.unwrap_or(0);
        self.count_if(pruned > 0, "pruned");
    }

    async fn publish_and_cancel(&self, releases: &Releases) {
        // A publication takes several requests, so vary the point at which it is interrupted.
        let polls = self.random_below(12);
        let config = self.next_config();
        self.count_if(cancel_after_polls(releases.publish(&config), polls).await.is_none(), "dropped");
    }

    async fn publish(&self, releases: &Releases) {
        let config = self.next_config();
        let scope = self.call_scope(&[PATH]);
        self.check_outcome(config, "published", self.judge_write(&scope, &releases.publish(&config).await));
    }

    /// Returns a config that was not published before.
    fn next_config(&self) -> TestConfig {
        let publication = self.shared.last_publication.get() + 1;
        self.shared.last_publication.set(publication);
        TestConfig {
            publication,
            number: if self.once_in(8) { INVALID_NUMBER } else { self.random_below(VALID_NUMBERS) as u64 },
        }
    }

    /// Publishes only if the view is still current, and checks that a success did replace it.
    async fn publish_after(&self, releases: &Releases, followed: &FollowedRelease<TestConfig>) {
        let Ok(seen) = followed.current() else { return };
        let config = self.next_config();
        let scope = self.call_scope(&[PATH]);
        let result = releases.publish_after(&seen, &config).await;
        let reported = self.judge_conditional_write(&scope, &seen, &result);
        self.count_if(reported == Reported::NotApplied(Cause::Declined), CONDITIONAL_PUBLISH_NOT_APPLIED);
        if let Ok(name) = &result {
            let is_valid = self.oracle(|oracle| {
                // The publication is the first write with this name. Later ones come from `switch`.
                let first = pointer_writes(oracle).find(|(_, current)| current == name);
                // Just before that write, the pointer must have been as `seen` shows it, or have
                // been recreated with the same `Stat::version`.
                first.is_some_and(|(at, _)| was_compare_and_set_valid(oracle, CURRENT, at, seen.set_by()))
            });
            self.require(is_valid, || format!("{name} was published, but did not replace {seen:?}"));
        }
        self.check_outcome(config, CONDITIONAL_PUBLISH_APPLIED, reported);
    }

    /// As `judge_write`, for a write on the basis of `seen`. It must fail if that view has rejected
    /// the current release.
    fn judge_conditional_write<T>(
        &self,
        scope: &CallScope,
        seen: &ReleaseView<TestConfig>,
        result: &Result<T, Error>,
    ) -> Reported {
        if seen.rejected().is_none() {
            return self.judge_write(scope, result);
        }
        let is_refused = result.as_ref().is_err_and(|error| matches!(error.kind(), ErrorKind::NotAValue(_)));
        self.require(is_refused, || format!("a write on the basis of {seen:?} has not failed with `NotAValue`"));
        Reported::of(result)
    }

    /// Makes a random existing release the current one.
    async fn switch(&self, releases: &Releases, followed: &FollowedRelease<TestConfig>) {
        let Some(names) = self.call_or_check_error(&[PATH], releases.list()).await.filter(|names| !names.is_empty())
        else {
            return;
        };
        // The oldest release is the one that another client may be about to delete.
        let name = &names[if self.once_in(2) { 0 } else { self.random_below(names.len()) }];
        // Gives other clients a chance to delete the release.
        if let Err(ClientEnded) = self.sleep_up_to_ms(100).await {
            return;
        }
        let scope = self.call_scope(&[PATH]);
        let switch = self.shared.switches.begin(self, name);
        let reported = match followed.current() {
            Ok(seen) if self.once_in(2) => {
                self.judge_conditional_write(&scope, &seen, &releases.switch_after(&seen, name).await)
            }
            Ok(_) | Err(_) => self.judge_write(&scope, &releases.switch_to(name).await),
        };
        self.shared.switches.finish(self, switch, reported, |change, oracle| {
            *change.path == *CURRENT && current_release_at(oracle, change.zxid).as_ref() == Some(name)
        });
        match reported {
            Reported::Applied => self.count("switched"),
            Reported::NotApplied(Cause::Declined) => self.count("not switched"),
            Reported::Unknown => self.count("outcome unknown"),
            Reported::NotApplied(_) | Reported::Dropped => {}
        }
    }

    /// Deletes a setting of the current release, in half of the calls.
    async fn maybe_delete_setting(&self, followed: &FollowedRelease<TestConfig>) {
        let Ok(seen) = followed.current() else { return };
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
    fn check_outcome(&self, config: TestConfig, counter: &'static str, reported: Reported) {
        let was_current =
            self.oracle(|oracle| pointer_writes(oracle).any(|(_, name)| config_of(oracle, &name) == Some(config)));
        match reported {
            Reported::Applied => {
                self.count(counter);
                self.count_if(setting_count(config.number) > SETTINGS_PER_BATCH as u64, "published in several steps");
                self.require(was_current, || format!("{config:?} was published, but never became current"));
            }
            Reported::NotApplied(_) => {
                self.require(!was_current, || format!("{config:?} was reported as not applied, but became current"));
                // `check_not_reported_as_failed` uses this if the release becomes current later.
                self.shared.not_applied.borrow_mut().insert(config.publication, self.oracle(Oracle::last));
            }
            Reported::Unknown => self.count("outcome unknown"),
            Reported::Dropped => {}
        }
    }
}

/// Returns the name of the release, which is the first word of the pointer's data.
/// Returns `None` if there was no pointer after transaction `at`.
fn current_release_at(oracle: &Oracle, at: Zxid) -> Option<String> {
    let data = oracle.node_at(CURRENT, at)?.data.clone()?;
    std::str::from_utf8(&data).ok()?.split(' ').next().map(str::to_string)
}

fn parse_config(data: &[u8]) -> Option<TestConfig> {
    let (publication, number) = std::str::from_utf8(data).ok()?.split_once(' ')?;
    Some(TestConfig { publication: publication.parse().ok()?, number: number.parse().ok()? })
}

/// Returns each transaction that set the pointer, with the name of the release.
fn pointer_writes(oracle: &Oracle) -> impl Iterator<Item = (Zxid, String)> {
    let sets = oracle.changes_since(Zxid(0)).iter().filter(|change| &*change.path == CURRENT);
    sets.filter_map(|change| Some((change.zxid, current_release_at(oracle, change.zxid)?)))
}

/// Returns the config that a release contains, or has contained.
fn config_of(oracle: &Oracle, name: &str) -> Option<TestConfig> {
    let setting = format!("{RELEASES}/{name}/{FIRST_SETTING}");
    oracle.existing_states_since(&setting, Zxid(0)).find_map(|state| parse_config(state.data.as_ref()?))
}

fn is_read_denied(view: &ReleaseView<TestConfig>) -> bool {
    let denied = ErrorKind::Server(ErrorCode::NoAuth).to_string();
    view.rejected().is_some_and(|why| why.to_string().contains(&denied))
}
