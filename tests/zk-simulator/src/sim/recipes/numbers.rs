//! The workload of read-modify-write recipes: [`AtomicNumber`], [`IdAllocator`], [`Update`] and
//! [`transact`].
//!
//! Suppose that a client reads 10, writes 11, and loses the reply. A blind retry could add 1 twice,
//! so the recipe must find out whether the write was applied, or report an unknown outcome.
//!
//! Here, processes add to numbers, take ids, append to a log and make transfers between accounts.
//! No update may be lost, and no id taken twice. An [`Audit`] also compares each reported outcome
//! with the committed writes, except for ids and for the concurrent additions of one process.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    time::Duration,
};

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    client::{Error, ErrorKind, States},
    code::ErrorCode,
    recipes::{AtomicNumber, Change, Effect, IdAllocator, NumberLayout, RetryPolicy, Transaction, Update, transact},
    session::{State, WatchedEventKind},
};

use super::{
    counter,
    script::{Script, Worker, check_none_left},
    task::{CancelOdds, ClientEnded, Task},
    writes::{Cause, Reported},
};
use crate::{
    Rng,
    sim::{
        Oracle, Violation,
        check::{exceptions::Exception, refusal_log::CallScope},
        futures::{cancel_after_polls, now_or_never},
        oracle::StallId,
        report::ensure,
        workload::LateWrites,
    },
};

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
/// their additions in one write. It must be last, because `add` picks among those before it.
const CONCURRENT_INDEX: usize = NUMBERS.len() - 1;

/// The node from which blocks of ids are allocated.
const IDS: &str = "/numbers/ids";

/// A node to which [`Update`] appends lines.
const LOG: &str = "/logs/log";

/// The only audited node that the workload deletes and creates again.
const RECREATED_NODE: &str = LOG;

/// Two accounts with transfers between them. Their sum is always 0.
const ACCOUNTS: [&str; 2] = ["/accounts/a", "/accounts/b"];

/// A node that never exists, nor does its parent. A transaction that has read it must verify at its
/// commit that the node is still missing.
const ABSENT: &str = "/accounts/nobody/at/all";

/// The size in bytes at which the log starts over.
const LOG_LIMIT: usize = 60;

// A transfer reads several nodes, so it takes more polls.
const CANCEL_CALL: CancelOdds = CancelOdds { once_in: 8, max_polls: 8 };
const CANCEL_TRANSFER: CancelOdds = CancelOdds { once_in: 8, max_polls: 12 };

workload! {
    /// Atomic numbers that all clients change.
    pub struct Numbers;
    name: "numbers",
    script: NumberScript::default(),
    must_cover: [
        "added", // with `Effect::AtMostOnce` or `Effect::AtLeastOnce`
        counter::ADDED_EXACTLY_ONCE,
        "added twice",
        "not added: gave up",
        "not added: declined",
        "unknown, and added",
        "unknown, and not added",
        counter::UNKNOWN_DESPITE_EXACTLY_ONCE,
        "change dropped",
        counter::ADDED_CONCURRENTLY,
        counter::CONCURRENT_ADD_UNKNOWN,
        "id taken",
        "transferred",
        "not transferred: gave up",
        "unknown, and transferred",
        "unknown, and not transferred",
        "logged",
        counter::LOGGED_WITH_UNIQUE_WRITES,
        "log deleted",
        "not logged: gave up",
        "not logged: declined",
        "unknown, and logged",
        "unknown, and not logged",
    ],
}

#[derive(Default)]
struct NumberScript {
    numbers: [RefCell<NumberRecord>; NUMBERS.len()],
    ids: RefCell<BTreeSet<i64>>,
}

impl Script for NumberScript {
    const CHECK: &'static str = "number";
    // Tests whether a recipe concludes too early that its lost write was not applied.
    const LATE_WRITES: LateWrites = LateWrites::Frequent;

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().run());
    }

    /// Checks that each number is at least the sum of its applied additions, or an update was lost.
    /// Unless it allows duplicates, it may exceed that sum only by `maybe_applied`. The accounts
    /// must add up to 0, or a transfer was not atomic.
    fn check(&self, oracle: &Oracle) -> Result<(), Violation> {
        for (NumberSpec { path, layout, is_at_least_once }, record) in NUMBERS.into_iter().zip(&self.numbers) {
            let NumberRecord { applied, maybe_applied, .. } = *record.borrow();
            let value = decode_number(layout, oracle.data(path));
            // All deltas are positive. Additions that may be applied twice have no upper bound.
            let is_valid =
                value.is_some_and(|value| value >= applied && (is_at_least_once || value <= applied + maybe_applied));
            ensure(is_valid, "sum", || {
                format!("{path} is {value:?}, but confirmed additions total {applied}, and unconfirmed {maybe_applied}")
            })?;
        }
        let balances = ACCOUNTS.map(|path| decode_number(NumberLayout::Decimal, oracle.data(path)));
        ensure(matches!(balances, [Some(a), Some(b)] if a + b == 0), "sum", || {
            format!("the balances {balances:?} do not add up to 0")
        })
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        // An exactly-once change creates a marker node below `<path>-ops`, and must delete it.
        // At rest, no change is under way, so no marker may be left.
        let mut paths = NUMBERS.iter().map(|number| number.path).chain([LOG]);
        paths.try_for_each(|path| check_none_left(oracle.children(&format!("{path}-ops")), "no change is in progress"))
    }
}

impl Worker<NumberScript> {
    /// Changes numbers until no more faults happen, or the client has ended.
    async fn run(self) {
        let mut audit = Audit::new(self.client.states());
        let block = NonZeroU32::new(self.choose(&[1, 2, 3, 4])).expect("it is not zero");
        let mut ids = IdAllocator::new(self.atomic(IDS), block);
        // `transfer` needs the parent of the accounts to exist.
        self.create_empty_nodes(&["/accounts"]).await;
        while self.may_start_work() {
            let hang_guard = self.detect_hang("to complete a change");
            if self.once_in(25) {
                self.spawn_concurrent_adds();
            }
            match self.random_below(9) {
                0 => self.take_id(&mut ids).await,
                1..=3 => self.change_log(&mut audit).await,
                4..=7 => self.add(&mut audit).await,
                _ => self.transfer(&mut audit).await,
            }
            drop(hang_guard);
            if let Err(ClientEnded) = self.sleep_up_to_ms(self.choose(&[0, 20, 400])).await {
                return;
            }
        }
        self.wait_for_shutdown().await;
    }

    fn atomic(&self, path: &str) -> AtomicNumber {
        AtomicNumber::new(&self.client, path).expect("the path is valid")
    }

    /// Judges the result of a change. `None` means that its future was dropped.
    fn judge_change<T>(&self, scope: &CallScope, result: Option<&Result<T, Error>>) -> Reported {
        result.map_or(Reported::Dropped, |result| self.judge_write(scope, result))
    }

    /// Adds to a number that no other task of this process changes, and checks the outcome.
    async fn add(&self, audit: &mut Audit) {
        let index = self.random_below(CONCURRENT_INDEX);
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
        // The closure of `update` can decline the change by returning `None`.
        let declines = self.once_in(20);

        let session = self.client.session();
        let scope = self.call_scope(&[path]);
        record.borrow_mut().maybe_applied += delta;
        let adding = number.update(|before| if declines { None } else { before.checked_add(delta) });
        let outcome = cancel_after_polls(adding, self.draw_poll_limit(CANCEL_CALL)).await;

        let reported = self.judge_change(&scope, outcome.as_ref());
        let commits = audit.check_and_count_commits(self, path, reported, effect);
        record.borrow_mut().record_outcome(delta, reported);
        self.count_addition(reported, effect, commits);
        if reported == Reported::Unknown && effect == Effect::ExactlyOnce {
            self.count(counter::UNKNOWN_DESPITE_EXACTLY_ONCE);
            self.check_unknown_is_allowed(path, retry, &scope, session);
        }
        // `counted` has the number's value before and after this addition.
        if let Some(Ok(counted)) = outcome {
            let is_new = record.borrow_mut().reported_values.insert(counted.after);
            let is_valid = is_new && counted.after == counted.before + delta;
            self.require(is_valid, || {
                format!("adding {delta} to {path} returned {counted:?}: a wrong or duplicate result")
            });
        }
    }

    /// An exactly-once change may be `Unknown` only if its policy gave up, a server refused the
    /// resend or hid the marker, or the session or client ended. The call began in `session`.
    fn check_unknown_is_allowed(&self, path: &str, retry: RetryPolicy, scope: &CallScope, session: Option<SessionId>) {
        let was_marker_hidden =
            self.net.borrow().checker.refusal_log().has_denied_exists_below(scope, &format!("{path}-ops"));
        let is_allowed = may_give_up(retry)
            || self.client.session() != session
            || self.has_client_ended()
            || self.allow_if(self.has_refused_resend(scope), Exception::RefusedResend)
            || self.allow_if(was_marker_hidden, Exception::UnreadableMarker);
        self.ensure(is_allowed, "exactly once", || {
            format!("an exactly-once add to {path} had an unknown outcome, although it could have retried")
        });
    }

    fn count_addition(&self, reported: Reported, effect: Effect, commits: usize) {
        match reported {
            Reported::Applied if effect == Effect::ExactlyOnce => self.count(counter::ADDED_EXACTLY_ONCE),
            Reported::Applied => self.count(if commits > 1 { "added twice" } else { "added" }),
            Reported::NotApplied(Cause::Declined) => self.count("not added: declined"),
            Reported::NotApplied(Cause::GaveUp) => self.count("not added: gave up"),
            Reported::Unknown => self.count(if commits > 0 { "unknown, and added" } else { "unknown, and not added" }),
            Reported::Dropped => self.count("change dropped"),
            Reported::NotApplied(Cause::Other) => {}
        }
    }

    /// Starts tasks that add to one number at about the same time, and with the same settings.
    fn spawn_concurrent_adds(&self) {
        let effect = self.choose(&[Effect::AtMostOnce, Effect::ExactlyOnce]);
        let number = self.atomic(NUMBERS[CONCURRENT_INDEX].path).effect(effect).retry(self.rng(random_policy));
        for _ in 0..self.random_between(2, 4) {
            self.spawn(self.clone().add_concurrently(number.clone()));
        }
    }

    /// Adds to the number at [`CONCURRENT_INDEX`], and sometimes cancels the call. The ranges
    /// `before..after` that additions report must not overlap.
    async fn add_concurrently(self, number: AtomicNumber) {
        let _hang_guard = self.detect_hang("to add");
        _ = self.sleep(Duration::from_millis(self.choose(&[0, 0, 5, 30]))).await;
        let delta = self.choose(&[1, 2, 3]);
        let record = &self.shared.numbers[CONCURRENT_INDEX];
        // Sometimes cancel the addition early. An hour stands for no limit.
        let limit = if self.once_in(5) { self.random_millis(0, 30) } else { Duration::from_hours(1) };
        record.borrow_mut().maybe_applied += delta;
        let scope = self.call_scope(&[NUMBERS[CONCURRENT_INDEX].path]);
        // `None` means that the addition was cancelled.
        let outcome = self.timeout(limit, number.add(delta)).await.ok();
        let reported = self.judge_change(&scope, outcome.as_ref());
        record.borrow_mut().record_outcome(delta, reported);
        match outcome {
            Some(Ok(counted)) => {
                self.count(counter::ADDED_CONCURRENTLY);
                let is_new =
                    (counted.before..counted.after).all(|step| record.borrow_mut().reported_values.insert(step));
                let is_valid = is_new && counted.after == counted.before + delta;
                self.require(is_valid, || {
                    format!("concurrently adding {delta} returned {counted:?}: a wrong or overlapping range")
                });
            }
            Some(Err(_)) => _ = self.count_if(reported == Reported::Unknown, counter::CONCURRENT_ADD_UNKNOWN),
            None => self.count("change dropped"),
        }
    }

    async fn take_id(&self, ids: &mut IdAllocator) {
        let scope = self.call_scope(&[IDS]);
        match cancel_after_polls(ids.take(), self.draw_poll_limit(CANCEL_CALL)).await {
            Some(Ok(id)) => {
                self.count("id taken");
                self.ensure(self.shared.ids.borrow_mut().insert(id), "ids", || format!("{id} was taken twice"));
            }
            Some(Err(error)) => self.check_error(&scope, &error),
            None => {}
        }
    }

    /// Moves 1 between the accounts in one transaction, in a random direction, and checks the
    /// reported outcome against the committed writes.
    async fn transfer(&self, audit: &mut Audit) {
        let [from, to] = ACCOUNTS;
        let retry = self.rng(random_policy);
        let amount = self.choose(&[-1, 1]);
        let reads_absent_node = self.once_in(4);
        let transferring = transact(&self.client, retry, async |nodes: &mut Transaction| {
            if reads_absent_node {
                nodes.read(ABSENT).await?;
            }
            for (path, delta) in [(from, -amount), (to, amount)] {
                let data = nodes.read(path).await?.unwrap_or_default();
                // An unreadable balance becomes a huge one, which fails the check of the sum.
                let balance = decode_number(NumberLayout::Decimal, &data).unwrap_or(i64::MAX / 2);
                nodes.write(path, (balance + delta).to_string())?;
            }
            Ok::<_, Error>(())
        });
        let scope = self.call_scope(&[from, to, ABSENT]);
        let outcome = cancel_after_polls(transferring, self.draw_poll_limit(CANCEL_TRANSFER)).await;

        let reported = match &outcome {
            // `/accounts` may be missing, because `run` ignores a failure to create it.
            Some(result @ Err(error)) if *error.kind() == ErrorKind::Server(ErrorCode::NoNode) => Reported::of(result),
            outcome => self.judge_change(&scope, outcome.as_ref()),
        };
        // One transaction writes both accounts, so it is enough to count the writes to one.
        // `transact` has no choice of effect: it must never apply a transfer twice.
        let commits = audit.check_and_count_commits(self, from, reported, Effect::AtMostOnce);
        match reported {
            Reported::Applied => self.count("transferred"),
            Reported::NotApplied(Cause::GaveUp) => self.count("not transferred: gave up"),
            Reported::Unknown if commits > 0 => self.count("unknown, and transferred"),
            Reported::Unknown => self.count("unknown, and not transferred"),
            Reported::NotApplied(Cause::Declined | Cause::Other) | Reported::Dropped => {}
        }
    }

    /// Appends a line to the log. Sometimes deletes the log instead, or declines to change it.
    async fn change_log(&self, audit: &mut Audit) {
        // A unique line has the process's number and a random one. With `unique_writes`, the recipe
        // can recognize its own write by the data, after a lost reply.
        let is_unique = self.once_in(2);
        let line =
            if is_unique { format!("{}.{}\n", self.process_number(), self.rng(Rng::number)) } else { "x\n".into() };
        let effect = self.choose(&[Effect::AtMostOnce, Effect::AtMostOnce, Effect::AtLeastOnce, Effect::ExactlyOnce]);
        let update =
            Update::new(&self.client, LOG).expect("the path is valid").effect(effect).retry(self.rng(random_policy));
        let update = if is_unique { update.unique_writes() } else { update };
        // Drawn outside the closure, so that each retry makes the same kind of change. Of 12 calls,
        // three delete the log, one declines, and the others write the line.
        let choice = self.random_below(12);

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
        let scope = self.call_scope(&[LOG]);
        let outcome = cancel_after_polls(changing, self.draw_poll_limit(CANCEL_CALL)).await;

        let reported = self.judge_change(&scope, outcome.as_ref());
        let commits = audit.check_and_count_commits(self, LOG, reported, effect);
        match reported {
            Reported::Applied if is_deletion => self.count("log deleted"),
            Reported::Applied => self.count(if is_unique { counter::LOGGED_WITH_UNIQUE_WRITES } else { "logged" }),
            Reported::NotApplied(Cause::Declined) => self.count("not logged: declined"),
            Reported::NotApplied(Cause::GaveUp) => self.count("not logged: gave up"),
            Reported::Unknown if commits > 0 => self.count("unknown, and logged"),
            Reported::Unknown => self.count("unknown, and not logged"),
            Reported::NotApplied(Cause::Other) | Reported::Dropped => {}
        }
    }
}

/// Returns `None` for invalid data. A missing node is passed as empty data, and counts as 0.
fn decode_number(layout: NumberLayout, data: &[u8]) -> Option<i64> {
    match layout {
        _ if data.is_empty() => Some(0),
        NumberLayout::CuratorLong => Some(i64::from_be_bytes(data.try_into().ok()?)),
        NumberLayout::CuratorInt => Some(i32::from_be_bytes(data.try_into().ok()?).into()),
        NumberLayout::Decimal => std::str::from_utf8(data).ok()?.parse().ok(),
        _ => None,
    }
}

/// Returns whether a policy can give up after a lost reply: it has a deadline, or never retries.
/// `attempts(2)` cannot, because only conflicts use up attempts, and lost replies do not.
fn may_give_up(retry: RetryPolicy) -> bool {
    // `RetryPolicy` has no getters, so probe it: `pause` returns `None` if the policy gives up.
    // After a single, infinitely slow attempt, only a deadline or `never()` does so.
    retry.pause(1, Duration::MAX, 0).is_none()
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

/// What the recipe has reported about one number, to all processes together.
#[derive(Default)]
struct NumberRecord {
    /// The sum of the additions that were reported as applied.
    applied: i64,
    /// The sum of additions that are under way, or have an unknown outcome.
    maybe_applied: i64,
    /// Detects lost updates: the number only grows, so no two additions may report the same value.
    ///
    /// `add` records only the result. `add_concurrently` records all of `before..after`, because
    /// the recipe may combine additions. If +2 and +3 share one write from 10 to 15, they must
    /// report ranges that do not overlap, such as `10..12` and `12..15`.
    reported_values: BTreeSet<i64>,
}

impl NumberRecord {
    /// Settles an addition, whose `delta` was added to `maybe_applied` before the call began.
    fn record_outcome(&mut self, delta: i64, reported: Reported) {
        let stays_unknown = matches!(reported, Reported::Unknown | Reported::Dropped);
        if !stays_unknown {
            self.maybe_applied -= delta;
        }
        if reported == Reported::Applied {
            self.applied += delta;
        }
    }
}

/// Checks the outcome that a recipe reports against the writes that the servers have committed.
///
/// Suppose that a client adds 1 to a counter, and the reply is lost. If the call reports `Applied`,
/// the committed history must show one write by that client. If it reports `NotApplied`, there must
/// be none. Only [`Effect::AtLeastOnce`] allows several.
///
/// A client makes one call at a time, so the audit counts its commits since the previous call. That
/// count may include a write of an earlier call: a late write, or an *unknown write*, whose call
/// was cancelled or had an unknown outcome.
struct Audit {
    states: States,
    /// All sessions that the client has had, according to `states`.
    sessions: BTreeSet<SessionId>,
    nodes: BTreeMap<&'static str, NodeChanges>,
}

impl Audit {
    fn new(states: States) -> Self {
        Self { states, sessions: BTreeSet::new(), nodes: BTreeMap::new() }
    }

    /// Compares the reported outcome of a change with the number of commits to `path` that the
    /// client's sessions have made since the last call. Returns that number.
    ///
    /// `effect` is the guarantee that the call asked for.
    fn check_and_count_commits(
        &mut self,
        task: &Task,
        path: &'static str,
        reported: Reported,
        effect: Effect,
    ) -> usize {
        if let Some(stall) = self.record_new_sessions(task) {
            self.allow_late_write_to_recreated_node(stall, path, reported, effect);
        }
        let new_commits = self.take_commits(task, path);
        let commits = new_commits.len();
        let node = self.nodes.entry(path).or_default();
        task.note(|| format!("{reported:?} of {path}, changed {commits} times, {} may be late", node.unknown_writes));

        // Suppose that there are two commits, and one may belong to an earlier call. Then the
        // reported outcome must fit either one commit or two.
        let fits = |of_earlier_calls: usize| {
            (commits.saturating_sub(of_earlier_calls)..=commits).any(|count| reported.allows_commits(count, effect))
        };
        let late_writes = new_commits.iter().filter(|commit| node.take_late_allowance(commit)).count();
        let is_consistent =
            fits(node.unknown_writes) || task.allow_if(fits(node.unknown_writes + late_writes), Exception::LateUpdate);
        task.ensure(is_consistent, "outcome", || {
            format!("a change of {path} was reported as {reported:?}, but committed {commits} times")
        });
        node.update_unknown_writes(reported, commits);
        commits
    }

    /// Records the client's sessions since the last call. If the client has reconnected while a
    /// server still holds back its writes, returns that stall.
    fn record_new_sessions(&mut self, task: &Task) -> Option<StallId> {
        let mut stall = None;
        while let Some(Some(state)) = now_or_never(self.states.next()) {
            if let State::Connected { session, .. } = state {
                self.sessions.insert(session);
                stall = stall.or(task.oracle(|oracle| oracle.stall_of_session(session)));
            }
        }
        stall
    }

    /// Returns each commit to `path` by the client's sessions since the last call.
    fn take_commits(&mut self, task: &Task, path: &'static str) -> Vec<Commit> {
        let node = self.nodes.entry(path).or_default();
        let is_own =
            |oracle: &Oracle, zxid| oracle.transaction(zxid).is_some_and(|txn| self.sessions.contains(&txn.session));
        let (commits, last_zxid) = task.oracle(|oracle| {
            let commits = oracle.changes_since(node.counted_until).iter().filter(|change| &*change.path == path);
            let own = commits.filter(|change| is_own(oracle, change.zxid));
            let own = own.map(|change| Commit { kind: change.kind, stall: oracle.stall_of_write(change.zxid) });
            (own.collect(), oracle.last())
        });
        node.counted_until = last_zxid;
        commits
    }

    /// Records what a late write may do to `RECREATED_NODE`, after the client has left a stalled
    /// server. `changed_path`, `reported` and `effect` describe the call that has just ended.
    ///
    /// Only a recreated node needs this exception, because the recipes' writes are conditional.
    /// Suppose that the server holds back a write that expects version 3. The client resends it to
    /// another server, which raises the version to 4. The late write can now succeed only if the
    /// node is deleted, recreated, and reaches version 3 again.
    fn allow_late_write_to_recreated_node(
        &mut self,
        stall: StallId,
        changed_path: &str,
        reported: Reported,
        effect: Effect,
    ) {
        let node = self.nodes.entry(RECREATED_NODE).or_default();
        let allowed_late_effect = if node.unknown_writes > 0 {
            // The late write may belong to an earlier call whose outcome is still unknown.
            AllowedLateEffect::Anything
        } else if changed_path == RECREATED_NODE {
            AllowedLateEffect::of_change(reported, effect)
        } else {
            AllowedLateEffect::Nothing
        };
        let allowed = node.allowed_late_effects.entry(stall).or_default();
        *allowed = allowed_late_effect.max(*allowed);
    }
}

/// A committed change of an audited node.
struct Commit {
    kind: WatchedEventKind,
    /// The stall that held it back, if it is a late write.
    stall: Option<StallId>,
}

/// A client's changes to one node.
#[derive(Default)]
struct NodeChanges {
    /// The last transaction that `take_commits` has examined for this node.
    counted_until: Zxid,
    /// The number of writes with an unknown outcome that may still be committed.
    unknown_writes: usize,
    /// What one late write of each stall may do to the node.
    allowed_late_effects: BTreeMap<StallId, AllowedLateEffect>,
}

impl NodeChanges {
    /// Returns whether `commit` is an allowed late write, and uses up the allowance of its stall.
    fn take_late_allowance(&mut self, commit: &Commit) -> bool {
        match commit.stall.and_then(|stall| self.allowed_late_effects.remove(&stall)) {
            None | Some(AllowedLateEffect::Nothing) => false,
            Some(AllowedLateEffect::SetData) => commit.kind == WatchedEventKind::NodeDataChanged,
            Some(AllowedLateEffect::Anything) => true,
        }
    }

    /// Updates `unknown_writes` after a call during which `commits` writes were committed.
    fn update_unknown_writes(&mut self, reported: Reported, commits: usize) {
        self.unknown_writes = match reported {
            // After a success, no earlier write can still commit: requests of one session keep
            // their order, and servers refuse those of an earlier session. Only a stalled server
            // breaks that order, and `allowed_late_effects` covers that case.
            Reported::Applied => 0,
            // This call has committed nothing, so each commit was an earlier write.
            Reported::NotApplied(_) => self.unknown_writes.saturating_sub(commits),
            // This call adds an unknown write. Each commit was that one or an earlier one.
            Reported::Unknown | Reported::Dropped => (self.unknown_writes + 1).saturating_sub(commits),
        };
    }
}

/// What a late write may still do, after the client's later changes.
/// Each variant allows more than the one before.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum AllowedLateEffect {
    #[default]
    Nothing,
    /// It may set the data of a recreated node that has the expected version again.
    SetData,
    /// It may make any change, because the client has promised nothing about its outcome.
    Anything,
}

impl AllowedLateEffect {
    /// Returns what a late copy of this change may do without violating the client's promise.
    fn of_change(reported: Reported, effect: Effect) -> Self {
        if matches!(reported, Reported::Unknown | Reported::Dropped) {
            return Self::Anything;
        }
        match effect {
            Effect::AtLeastOnce => Self::Anything,
            // That a late `setData` can succeed on a recreated node is a known limit of the
            // recipes. A late create or delete is still a violation.
            Effect::AtMostOnce => Self::SetData,
            // The write also creates a marker node, which makes the late copy fail.
            Effect::ExactlyOnce => Self::Nothing,
        }
    }
}

impl Reported {
    fn allows_commits(self, commits: usize, effect: Effect) -> bool {
        match self {
            Self::Applied => commits == 1 || (effect == Effect::AtLeastOnce && commits > 1),
            Self::NotApplied(_) => commits == 0,
            Self::Unknown | Self::Dropped => commits <= 1 || effect == Effect::AtLeastOnce,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_allows_one_of_its_own_late_writes() {
        let [stall, next_stall] = [1, 2].map(|zxid| StallId { began_after: Zxid(zxid) });
        let mut node = NodeChanges::default();
        node.allowed_late_effects.insert(stall, AllowedLateEffect::SetData);
        let mut allows = |stall| node.take_late_allowance(&Commit { kind: WatchedEventKind::NodeDataChanged, stall });

        assert!(!allows(None));
        assert!(!allows(Some(next_stall)));
        assert!(allows(Some(stall)));
        assert!(!allows(Some(stall)));
    }
}
