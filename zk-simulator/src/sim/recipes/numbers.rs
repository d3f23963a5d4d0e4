//! The workload of read-modify-write recipes: [`AtomicNumber`], [`IdAllocator`], [`Update`] and
//! [`transact`].
//!
//! Each process makes one change at a time. So the committed history shows how often each change
//! was carried out, and that is compared with what the client reported. Only [`SHARED`] gets
//! several additions of a process at once.
//!
//! [`script`](crate::sim::recipes::script) explains the structure and the terms of a workload.
//!
//! A *process* is a simulated program with one client. The `Oracle` knows the committed history. A
//! `Scope` holds a call's paths and start time, so that its error can be checked against what the
//! servers refused.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    client::{Error, States},
    code::ErrorCode,
    recipes::{
        AtomicNumber, Change, Effect, IdAllocator, NumberError, NumberLayout, Outcome, Reason, RetryPolicy,
        Transaction, Update, transact,
    },
    session::{State, WatchedEventKind},
};

use super::script::{Script, Worker, check_none_left};
use super::task::Task;
use crate::sim::check::exceptions::Scope;
use crate::sim::futures::{cancel_after_polls, now_or_never};
use crate::sim::workload::LateWrites;
use crate::sim::{Oracle, Rng, Violation, report::ensure};

/// A number that all clients add to.
#[derive(Clone, Copy)]
struct NumberSpec {
    path: &'static str,
    layout: NumberLayout,
    /// Whether a change may be applied twice.
    is_at_least_once: bool,
}

const NUMBERS: [NumberSpec; 4] = [
    NumberSpec { path: "/numbers/long", layout: NumberLayout::CuratorLong, is_at_least_once: false },
    NumberSpec { path: "/numbers/text", layout: NumberLayout::Decimal, is_at_least_once: false },
    NumberSpec { path: "/numbers/twice", layout: NumberLayout::CuratorInt, is_at_least_once: true },
    NumberSpec { path: "/numbers/shared", layout: NumberLayout::CuratorLong, is_at_least_once: false },
];

/// The index of the number to which several tasks of a process add at once. The recipe may combine
/// their additions in one write.
const SHARED: usize = NUMBERS.len() - 1;

/// The node from which blocks of ids are allocated.
const IDS: &str = "/numbers/ids";

/// A node that is changed in every way, and deleted.
const LOG: &str = "/logs/log";

/// Two accounts with transfers between them. Their sum is always 0.
const ACCOUNTS: [&str; 2] = ["/accounts/a", "/accounts/b"];

/// A node that never exists, which a transaction reads.
const ABSENT: &str = "/accounts/nobody/at/all";

/// The size in bytes at which the log starts over.
const LOG_LIMIT: usize = 60;

/// One in this many calls is cancelled, within the following numbers of polls.
const CANCEL_ONCE_IN: usize = 8;
const MAX_POLLS: usize = 8;
const MAX_TRANSFER_POLLS: usize = 12;

workload! {
    /// Atomic numbers that all clients change.
    pub struct Numbers;
    name: "numbers",
    script: Ledger::default(),
    counters: [
        "added",
        "added once",
        "added twice",
        "not added: gave up",
        "not added: declined",
        "unknown, and added",
        "unknown, and not added",
        "unknown, of what was to be once",
        "change dropped",
        "added beside others",
        "unknown beside others",
        "id taken",
        "transferred",
        "not transferred: gave up",
        "unknown, and transferred",
        "unknown, and not transferred",
        "logged",
        "logged by a telling write",
        "log deleted",
        "not logged: gave up",
        "not logged: declined",
        "unknown, and logged",
        "unknown, and not logged",
    ],
}

/// What is known about one number.
#[derive(Default)]
struct NumberRecord {
    /// The sum of the additions that were reported as applied.
    applied: i64,
    /// The sum of additions that are under way, or have an unknown outcome.
    in_doubt: i64,
    /// The values that additions have reported. Each may be reported only once.
    results: BTreeSet<i64>,
}

impl NumberRecord {
    /// Records the outcome of an addition that was under way.
    fn settle(&mut self, delta: i64, reported: Reported) {
        if !matches!(reported, Reported::Unknown | Reported::Dropped) {
            self.in_doubt -= delta;
        }
        if reported == Reported::Applied {
            self.applied += delta;
        }
    }
}

#[derive(Default)]
struct Ledger {
    numbers: [RefCell<NumberRecord>; NUMBERS.len()],
    ids: RefCell<BTreeSet<i64>>,
}

impl Script for Ledger {
    const CHECK: &'static str = "number";
    const LATE_WRITES: LateWrites = LateWrites::Frequent;

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().run());
    }

    fn check(&self, oracle: &Oracle) -> Result<(), Violation> {
        for (NumberSpec { path, layout, is_at_least_once }, record) in NUMBERS.into_iter().zip(&self.numbers) {
            let NumberRecord { applied, in_doubt, .. } = *record.borrow();
            let value = decode_number(layout, oracle.data(path));
            let is_valid =
                value.is_some_and(|value| value >= applied && (is_at_least_once || value <= applied + in_doubt));
            ensure(is_valid, "sum", || format!("{path} is {value:?}: {applied} and perhaps {in_doubt} were added"))?;
        }
        let balances = ACCOUNTS.map(|path| decode_number(NumberLayout::Decimal, oracle.data(path)));
        ensure(matches!(balances, [Some(a), Some(b)] if a + b == 0), "sum", || {
            format!("the accounts have {balances:?}")
        })
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        // An exactly-once change creates a marker node below `<path>-ops`, and must delete it.
        let mut paths = NUMBERS.iter().map(|number| number.path).chain([LOG]);
        paths.try_for_each(|path| check_none_left(oracle.children(&format!("{path}-ops")), "nothing is changed"))
    }
}

/// Decodes the data of a number's node.
fn decode_number(layout: NumberLayout, data: &[u8]) -> Option<i64> {
    match layout {
        _ if data.is_empty() => Some(0),
        NumberLayout::CuratorLong => Some(i64::from_be_bytes(data.try_into().ok()?)),
        NumberLayout::CuratorInt => Some(i32::from_be_bytes(data.try_into().ok()?).into()),
        NumberLayout::Decimal => std::str::from_utf8(data).ok()?.parse().ok(),
        _ => None,
    }
}

/// Compares what a client reports of its changes with what the ensemble has committed.
struct Audit {
    states: States,
    /// All sessions that the client has had, according to `states`.
    sessions: BTreeSet<SessionId>,
    nodes: BTreeMap<&'static str, NodeChanges>,
}

/// A client's changes to one node.
#[derive(Default)]
struct NodeChanges {
    /// The last transaction up to which they were counted.
    counted: Zxid,
    /// How many may still be carried out, because the client did not wait for them.
    late: usize,
    stalled: StalledWrite,
}

/// What a write that a stalled server holds back may still do, after the client's later changes.
/// Each variant allows more than the one before.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum StalledWrite {
    #[default]
    Nothing,
    /// It may set the data of a recreated node that has the same version. Only the marker node of
    /// an exactly-once change prevents that.
    SetData,
    /// It may make any change, because the client has promised nothing about its outcome.
    Anything,
}

impl Audit {
    /// Compares the reported outcome of a change with the number of changes that the client's
    /// sessions have committed since the last call. Returns that number.
    fn check(&mut self, task: &Task, path: &'static str, reported: Reported, effect: Effect) -> usize {
        let has_met_stall = self.record_new_sessions(task);
        if has_met_stall {
            self.note_stall(path, reported, effect);
        }
        let kinds = self.take_committed_changes(task, path);
        let node = self.nodes.entry(path).or_default();
        let changes = kinds.len();
        let stalled = match node.stalled {
            StalledWrite::Nothing => 0,
            StalledWrite::SetData => usize::from(kinds.contains(&WatchedEventKind::NodeDataChanged)),
            StalledWrite::Anything => 1,
        };
        task.note(|| format!("{reported:?} of {path}, changed {changes} times, {} may be late", node.late));
        // Some of the committed changes may be late writes of earlier calls.
        let max_late = (node.late + stalled).min(changes);
        let is_consistent = (0..=max_late).any(|late| reported.matches(changes - late, effect));
        task.ensure(is_consistent, "outcome", || {
            format!("{reported:?} of {path}, which was carried out {changes} times")
        });
        node.late = match reported {
            // No earlier write is pending after a success: requests of one session keep their
            // order, and servers refuse those of an earlier session.
            Reported::Applied => 0,
            Reported::NotApplied(_) | Reported::Failed => node.late.saturating_sub(changes),
            Reported::Unknown | Reported::Dropped => (node.late + 1).saturating_sub(changes),
        };
        changes
    }

    /// Records the sessions since the last call. Returns whether one was on a stalled server.
    fn record_new_sessions(&mut self, task: &Task) -> bool {
        let mut has_met_stall = false;
        while let Some(Some(state)) = now_or_never(self.states.next()) {
            if let State::Connected { session, .. } = state {
                self.sessions.insert(session);
                has_met_stall |= task.oracle(|oracle| oracle.stalled == Some(session));
            }
        }
        has_met_stall
    }

    /// Returns the changes to `path` that the client's sessions have committed since the last call.
    fn take_committed_changes(&mut self, task: &Task, path: &'static str) -> Vec<WatchedEventKind> {
        let node = self.nodes.entry(path).or_default();
        let is_own = |oracle: &Oracle, zxid| oracle.deed(zxid).is_some_and(|txn| self.sessions.contains(&txn.session));
        let (kinds, last_zxid) = task.oracle(|oracle| {
            let changes = oracle.changes_since(node.counted).iter().filter(|change| &*change.path == path);
            let own = changes.filter(|change| is_own(oracle, change.zxid));
            (Vec::from_iter(own.map(|change| change.kind)), oracle.last())
        });
        node.counted = last_zxid;
        kinds
    }

    /// Records that the client has left a stalled server during this change.
    ///
    /// This matters only for `LOG`. A held-back write expects a version, which can only recur if
    /// the node is deleted and recreated. No other node is ever deleted.
    fn note_stall(&mut self, path: &str, reported: Reported, effect: Effect) {
        let log = self.nodes.entry(LOG).or_default();
        log.stalled = log.stalled.max(match (reported, effect) {
            // The held-back write may belong to an earlier call whose outcome is still open.
            _ if log.late > 0 => StalledWrite::Anything,
            _ if path != LOG => StalledWrite::Nothing,
            (Reported::Unknown | Reported::Dropped, _) | (_, Effect::AtLeastOnce) => StalledWrite::Anything,
            (_, Effect::AtMostOnce) => StalledWrite::SetData,
            _ => StalledWrite::Nothing,
        });
    }
}

/// The outcome that a client has reported of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reported {
    Applied,
    NotApplied(Reason),
    Unknown,
    /// The call failed, which means that nothing was changed.
    Failed,
    /// The future was dropped before its end.
    Dropped,
}

impl Reported {
    /// Classifies the result of a call; `None` means that its future was dropped.
    fn of<T, E>(outcome: Option<&Result<Outcome<T>, E>>, check_error: impl FnOnce(&E)) -> Self {
        match outcome {
            Some(Ok(Outcome::Applied(_))) => Self::Applied,
            Some(Ok(Outcome::NotApplied(reason))) => Self::NotApplied(*reason),
            Some(Ok(Outcome::Unknown)) => Self::Unknown,
            Some(Err(error)) => {
                check_error(error);
                Self::Failed
            }
            None => Self::Dropped,
        }
    }

    /// Returns whether the report is right if the change was carried out `changes` times.
    fn matches(self, changes: usize, effect: Effect) -> bool {
        match self {
            Self::Applied => changes == 1 || (effect == Effect::AtLeastOnce && changes > 1),
            Self::NotApplied(_) | Self::Failed => changes == 0,
            Self::Unknown | Self::Dropped => changes <= 1 || effect == Effect::AtLeastOnce,
        }
    }
}

fn random_policy(rng: &mut Rng) -> RetryPolicy {
    let policy = if rng.once_in(2) { RetryPolicy::default() } else { RetryPolicy::fixed(rng.millis(0, 50)) };
    match rng.below(8) {
        0 => RetryPolicy::never(),
        1 => policy.attempts(2),
        2 => policy.deadline(rng.millis(1, 5_000)),
        _ => policy,
    }
}

impl Worker<Ledger> {
    /// Changes numbers until no more faults happen, or the client has ended.
    async fn run(self) {
        let mut audit = Audit { states: self.client.states(), sessions: BTreeSet::new(), nodes: BTreeMap::new() };
        let block = NonZeroU32::new(self.choose(&[1, 2, 3, 4])).expect("it is not zero");
        let mut ids = IdAllocator::new(self.atomic(IDS), block);
        self.create_all(&["/accounts"]).await;
        while self.is_active() {
            let call = self.track_call("to count");
            if self.once_in(25) {
                self.spawn_concurrent_adds();
            }
            match self.below(9) {
                8 => self.transfer(&mut audit).await,
                0 => self.take_id(&mut ids).await,
                1..=3 => self.change_log(&mut audit).await,
                _ => self.add(&mut audit).await,
            }
            drop(call);
            if !self.sleep_up_to(self.choose(&[0, 20, 400])).await {
                return;
            }
        }
        self.wait_for_shutdown().await;
    }

    fn atomic(&self, path: &str) -> AtomicNumber {
        AtomicNumber::new(&self.client, path).expect("the path is valid")
    }

    fn check_number_error(&self, scope: &Scope, error: &NumberError) {
        match error {
            NumberError::Client(error) => self.check_error(scope, error),
            error => self.report_violation(error.to_string()),
        }
    }

    /// Adds to a random number other than `SHARED`, and checks the reported outcome.
    async fn add(&self, audit: &mut Audit) {
        let index = self.below(SHARED);
        let NumberSpec { path, layout, is_at_least_once } = NUMBERS[index];
        let record = &self.shared.numbers[index];
        let effect = if is_at_least_once {
            Effect::AtLeastOnce
        } else {
            self.choose(&[Effect::AtMostOnce, Effect::ExactlyOnce])
        };
        let retry = self.rng(random_policy);
        let number = self.atomic(path).layout(layout).effect(effect).retry(retry);
        let delta = self.choose(&[1, 1, 1, 2]);
        let declines = self.once_in(20);

        let session = self.client.session();
        let scope = self.scope(&[path]);
        record.borrow_mut().in_doubt += delta;
        let adding = number.update(|before| if declines { None } else { before.checked_add(delta) });
        let outcome = cancel_after_polls(adding, self.draw_poll_limit(CANCEL_ONCE_IN, MAX_POLLS)).await;

        let reported = Reported::of(outcome.as_ref(), |error| self.check_number_error(&scope, error));
        let changes = audit.check(self, path, reported, effect);
        record.borrow_mut().settle(delta, reported);
        self.count_addition(reported, effect, changes);
        if reported == Reported::Unknown && effect == Effect::ExactlyOnce {
            self.count("unknown, of what was to be once");
            // An exactly-once change may be `Unknown` only if its policy gave up, a server refused
            // the resend, or the session or client ended. To see whether the policy can give up,
            // ask it for a retry after an endless time.
            let may_give_up = retry.pause(1, Duration::MAX, 0).is_none();
            let was_refused = self.has_refused_resend(&scope);
            self.ensure(
                may_give_up || was_refused || self.client.session() != session || self.has_ended(),
                "exactly once",
                || format!("the outcome of {path} is unknown, in the same session and with time enough"),
            );
        }
        if let Some(Ok(Outcome::Applied(counted))) = outcome {
            let is_new = record.borrow_mut().results.insert(counted.after);
            let is_valid = is_new && counted.after == counted.before + delta;
            self.require(is_valid, || {
                format!("adding {delta} to {path} gives {counted:?}, which another client has got")
            });
        }
    }

    fn count_addition(&self, reported: Reported, effect: Effect, changes: usize) {
        match reported {
            Reported::Applied if effect == Effect::ExactlyOnce => self.count("added once"),
            Reported::Applied => self.count(if changes > 1 { "added twice" } else { "added" }),
            Reported::NotApplied(Reason::Declined) => self.count("not added: declined"),
            Reported::NotApplied(_) => self.count("not added: gave up"),
            Reported::Unknown => self.count(if changes > 0 { "unknown, and added" } else { "unknown, and not added" }),
            Reported::Dropped => self.count("change dropped"),
            Reported::Failed => {}
        }
    }

    /// Starts tasks that add to one number at about the same time, and with the same settings.
    fn spawn_concurrent_adds(&self) {
        let effect = self.choose(&[Effect::AtMostOnce, Effect::ExactlyOnce]);
        let number = self.atomic(NUMBERS[SHARED].path).effect(effect).retry(self.rng(random_policy));
        for _ in 0..self.between(2, 4) {
            self.spawn(self.clone().add_concurrently(number.clone()));
        }
    }

    /// Adds to the [`SHARED`] number, or gives up at any time. The ranges `before..after` that
    /// additions report must not overlap.
    async fn add_concurrently(self, number: AtomicNumber) {
        let _call = self.track_call("to add");
        self.sleep(Duration::from_millis(self.choose(&[0, 0, 5, 30]))).await;
        let delta = self.choose(&[1, 2, 3]);
        let record = &self.shared.numbers[SHARED];
        let limit = if self.once_in(5) { self.millis(0, 30) } else { Duration::from_secs(3_600) };
        record.borrow_mut().in_doubt += delta;
        let scope = self.scope(&[NUMBERS[SHARED].path]);
        let outcome = self.client.timeout(limit, number.add(delta)).await.ok();
        let reported = Reported::of(outcome.as_ref(), |error| self.check_number_error(&scope, error));
        record.borrow_mut().settle(delta, reported);
        match outcome {
            Some(Ok(Outcome::Applied(counted))) => {
                self.count("added beside others");
                let is_new = (counted.before..counted.after).all(|step| record.borrow_mut().results.insert(step));
                let is_valid = is_new && counted.after == counted.before + delta;
                self.require(is_valid, || format!("adding {delta} beside others gives {counted:?}"));
            }
            Some(Ok(Outcome::Unknown)) => self.count("unknown beside others"),
            Some(_) => {}
            None => self.count("change dropped"),
        }
    }

    async fn take_id(&self, ids: &mut IdAllocator) {
        let scope = self.scope(&[IDS]);
        match cancel_after_polls(ids.take(), self.draw_poll_limit(CANCEL_ONCE_IN, MAX_POLLS)).await {
            Some(Ok(id)) => {
                self.count("id taken");
                self.ensure(self.shared.ids.borrow_mut().insert(id), "ids", || format!("{id} was taken twice"));
            }
            Some(Err(error)) => self.check_number_error(&scope, &error),
            None => {}
        }
    }

    /// Transfers an amount from one account to the other.
    async fn transfer(&self, audit: &mut Audit) {
        let [from, to] = ACCOUNTS;
        let retry = self.rng(random_policy);
        let amount = self.choose(&[-1, 1]);
        let reads_absent_node = self.once_in(4);
        let transferring = transact(&self.client, retry, async |nodes: &mut Transaction| {
            if reads_absent_node {
                nodes.read(ABSENT).await?;
            }
            for (path, amount) in [(from, -amount), (to, amount)] {
                let balance = nodes.read(path).await?.unwrap_or_default();
                // An unreadable balance becomes a huge one, which fails the check of the sum.
                let balance = decode_number(NumberLayout::Decimal, &balance).unwrap_or(i64::MAX / 2);
                nodes.write(path, (balance + amount).to_string())?;
            }
            Ok(())
        });
        let scope = self.scope(&[from, to, ABSENT]);
        let outcome = cancel_after_polls(transferring, self.draw_poll_limit(CANCEL_ONCE_IN, MAX_TRANSFER_POLLS)).await;

        let reported = Reported::of(outcome.as_ref(), |error| match error {
            // The parent of the accounts does not exist yet.
            Error::Server(ErrorCode::NoNode) => {}
            error => self.check_error(&scope, error),
        });
        let changes = audit.check(self, from, reported, Effect::AtMostOnce);
        match reported {
            Reported::Applied => self.count("transferred"),
            Reported::NotApplied(_) => self.count("not transferred: gave up"),
            Reported::Unknown if changes > 0 => self.count("unknown, and transferred"),
            Reported::Unknown => self.count("unknown, and not transferred"),
            Reported::Failed | Reported::Dropped => {}
        }
    }

    /// Changes the log in a random way.
    async fn change_log(&self, audit: &mut Audit) {
        let is_unique = self.once_in(2);
        let line = if is_unique { format!("{}.{}\n", self.number(), self.rng(Rng::number)) } else { "x\n".into() };
        let effect = self.choose(&[Effect::AtMostOnce, Effect::AtMostOnce, Effect::AtLeastOnce, Effect::ExactlyOnce]);
        let update =
            Update::new(&self.client, LOG).expect("the path is valid").effect(effect).retry(self.rng(random_policy));
        let update = if is_unique { update.unique_writes() } else { update };
        let choice = self.below(12);

        let mut is_deletion = false;
        let changing = update.run(|found| {
            let change = match (choice, found) {
                (0..=2, _) => Change::Delete,
                (3, _) => Change::None,
                (_, Some(old)) if old.data.len() < LOG_LIMIT => Change::set([&*old.data, line.as_bytes()].concat()),
                (_, Some(_) | None) => Change::Set(Bytes::from(line.clone())),
            };
            is_deletion = change == Change::Delete;
            change
        });
        let scope = self.scope(&[LOG]);
        let outcome = cancel_after_polls(changing, self.draw_poll_limit(CANCEL_ONCE_IN, MAX_POLLS)).await;

        let reported = Reported::of(outcome.as_ref(), |error| self.check_error(&scope, error));
        let changes = audit.check(self, LOG, reported, effect);
        match reported {
            Reported::Applied if is_deletion => self.count("log deleted"),
            Reported::Applied => self.count(if is_unique { "logged by a telling write" } else { "logged" }),
            Reported::NotApplied(Reason::Declined) => self.count("not logged: declined"),
            Reported::NotApplied(_) => self.count("not logged: gave up"),
            Reported::Unknown if changes > 0 => self.count("unknown, and logged"),
            Reported::Unknown => self.count("unknown, and not logged"),
            Reported::Failed | Reported::Dropped => {}
        }
    }
}
