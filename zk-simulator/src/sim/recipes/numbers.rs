//! Numbers and other nodes that all clients change by reading, computing and writing.
//!
//! Each process makes one change at a time. So the committed history shows how often each change
//! was carried out, and that is compared with what the client reported. Only [`SHARED`] gets
//! several additions of a process at once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::num::NonZeroU32;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    client::{Builder, Client, Error, OnExpiry, States},
    code::ErrorCode,
    recipes::{
        AtomicNumber, Change, Effect, IdAllocator, NumberError, NumberLayout, Outcome, Reason, RetryPolicy,
        Transaction, Update, transact,
    },
    session::State,
};

use super::common::{PendingCalls, for_some_polls, is_active, is_expected, is_over};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

/// The numbers, the layout of each, and whether a change may be carried out twice.
const NUMBERS: [(&str, NumberLayout, bool); 4] = [
    ("/numbers/long", NumberLayout::CuratorLong, false),
    ("/numbers/text", NumberLayout::Decimal, false),
    ("/numbers/twice", NumberLayout::CuratorInt, true),
    ("/numbers/shared", NumberLayout::CuratorLong, false),
];

/// The index of the number whose additions share writes: the last.
const SHARED: usize = NUMBERS.len() - 1;

/// The node from which blocks of ids are allocated.
const IDS: &str = "/numbers/ids";

/// A node that is changed in every way, and deleted.
const LOG: &str = "/logs/log";

/// Two accounts with transfers between them. Their sum is always 0.
const ACCOUNTS: [&str; 2] = ["/accounts/a", "/accounts/b"];

/// A node that never exists, which a transaction reads.
const ABSENT: &str = "/accounts/nobody/at/all";

/// The most entries of the log.
const LOG_LIMIT: usize = 60;

/// Atomic numbers that all clients change.
#[derive(Clone, Copy, Debug, Default)]
pub struct Numbers;

impl Workload for Numbers {
    fn name(&self) -> &'static str {
        "numbers"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(NumberApp::default())
    }
}

const COUNTERS: &[&str] = &[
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
];

/// What is known about one number.
#[derive(Default)]
struct NumberRecord {
    applied: i64,
    /// The sum of additions that are under way, or have an unknown outcome.
    perhaps: i64,
    results: BTreeSet<i64>,
}

#[derive(Default)]
struct Ledger {
    numbers: [NumberRecord; NUMBERS.len()],
    ids: BTreeSet<i64>,
}

#[derive(Default)]
struct NumberApp {
    calls: PendingCalls,
    ledger: Rc<RefCell<Ledger>>,
}

impl Application for NumberApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        let (calls, ledger) = (self.calls.clone(), self.ledger.clone());
        process.clone().spawn(count(process, client, calls, ledger));
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let ledger = self.ledger.borrow();
        for ((path, layout, is_twice), record) in NUMBERS.iter().zip(&ledger.numbers) {
            let data = oracle.node(path).and_then(|node| node.data.clone()).unwrap_or_default();
            let value = read(*layout, &data);
            let least = value.is_some_and(|value| value >= record.applied);
            let most = value.is_some_and(|value| *is_twice || value <= record.applied + record.perhaps);
            if !least || !most {
                let what = format!("{path} is {value:?}: {} and perhaps {} were added", record.applied, record.perhaps);
                return Err(Violation::new("sum", what));
            }
        }
        let balance = |path| {
            let data = oracle.node(path).and_then(|node| node.data.clone()).unwrap_or_default();
            read(NumberLayout::Decimal, &data)
        };
        let balances = ACCOUNTS.map(balance);
        match balances {
            [Some(a), Some(b)] if a + b == 0 => Ok(()),
            _ => Err(Violation::new("sum", format!("the accounts have {balances:?}"))),
        }
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        let markers = NUMBERS.iter().map(|(path, ..)| format!("{path}-ops")).chain([format!("{LOG}-ops")]);
        match markers.flat_map(|ops| oracle.children(&ops).map(str::to_owned).collect::<Vec<_>>()).next() {
            Some(left) => Err(Violation::new("clean-up", format!("{left} is left although nothing is changed"))),
            None => Ok(()),
        }
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
    }
}

fn read(layout: NumberLayout, data: &[u8]) -> Option<i64> {
    match layout {
        _ if data.is_empty() => Some(0),
        NumberLayout::CuratorLong => Some(i64::from_be_bytes(data.try_into().ok()?)),
        NumberLayout::CuratorInt => Some(i32::from_be_bytes(data.try_into().ok()?).into()),
        NumberLayout::Decimal => std::str::from_utf8(data).ok()?.parse().ok(),
        _ => None,
    }
}

/// An addition that is under way. If it is dropped before [`settle`](Self::settle), its outcome
/// stays unknown.
struct Entry {
    ledger: Rc<RefCell<Ledger>>,
    number: usize,
    delta: i64,
}

impl Entry {
    fn begin(ledger: &Rc<RefCell<Ledger>>, number: usize, delta: i64) -> Self {
        ledger.borrow_mut().numbers[number].perhaps += delta;
        Self { ledger: ledger.clone(), number, delta }
    }

    fn settle(self, is_applied: bool) {
        let record = &mut self.ledger.borrow_mut().numbers[self.number];
        record.perhaps -= self.delta;
        if is_applied {
            record.applied += self.delta;
        }
    }
}

/// Compares what a client reports of its changes with what the ensemble has committed.
struct Audit {
    process: Process,
    states: States,
    sessions: BTreeSet<SessionId>,
    accounts: BTreeMap<&'static str, NodeChanges>,
}

/// A client's changes to one node.
#[derive(Default)]
struct NodeChanges {
    /// The last transaction up to which they were counted.
    counted: Zxid,
    /// How many may still be carried out, because the client did not wait for them.
    late: usize,
}

impl Audit {
    fn new(process: &Process, client: &Client) -> Self {
        let (states, sessions, accounts) = (client.states(), BTreeSet::new(), BTreeMap::new());
        Self { process: process.clone(), states, sessions, accounts }
    }

    /// Compares the reported outcome of a change with the number of changes that the client's
    /// sessions have committed since the last call. Returns that number.
    fn check(&mut self, path: &'static str, reported: Reported, effect: Effect) -> usize {
        while let Poll::Ready(Some(state)) = pin!(self.states.next()).poll(&mut Context::from_waker(Waker::noop())) {
            if let State::Connected { session, .. } = state {
                self.sessions.insert(session);
            }
        }
        let account = self.accounts.entry(path).or_default();
        let is_own =
            |oracle: &Oracle, zxid| oracle.deed(zxid).is_some_and(|deed| self.sessions.contains(&deed.session));
        let (changes, last) = self.process.oracle(|oracle| {
            let changes = oracle.changes_since(account.counted).iter().filter(|change| &*change.path == path);
            (changes.filter(|change| is_own(oracle, change.zxid)).count(), oracle.last())
        });
        self.process.note(|| format!("{reported:?} of {path}, changed {changes} times, {} may be late", account.late));
        let is_true = (0..=account.late.min(changes)).any(|late| reported.matches(changes - late, effect));
        if !is_true {
            self.process.fail(
                "outcome",
                format!("the client reports {reported:?} of a change to {path} that was carried out {changes} times"),
            );
        }
        account.counted = last;
        account.late = match reported {
            // Requests of one session keep their order, and servers refuse those of an earlier
            // session.
            Reported::Applied => 0,
            Reported::NotApplied(_) | Reported::Failed => account.late.saturating_sub(changes),
            Reported::Unknown | Reported::Dropped => (account.late + 1).saturating_sub(changes),
        };
        changes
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
    fn of<T>(outcome: &Outcome<T>) -> Self {
        match outcome {
            Outcome::Applied(_) => Self::Applied,
            Outcome::NotApplied(reason) => Self::NotApplied(*reason),
            Outcome::Unknown => Self::Unknown,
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

/// Changes numbers until no more faults happen, or the client has ended.
async fn count(process: Process, client: Client, calls: PendingCalls, ledger: Rc<RefCell<Ledger>>) {
    let mut audit = Audit::new(&process, &client);
    let block = process.rng(|rng| rng.between(1, 4));
    let block = u32::try_from(block).ok().and_then(NonZeroU32::new).expect("it is small and not zero");
    let mut ids = IdAllocator::new(AtomicNumber::new(&client, IDS).expect("the path is fine"), block);
    _ = client.create("/accounts", b"").await;
    while is_active(&process, &client) {
        let call = calls.begin(&process, "to count".into());
        if process.rng(|rng| rng.once_in(25)) {
            add_at_once(&process, &client, &calls, &ledger);
        }
        match process.rng(|rng| rng.below(9)) {
            8 => transfer(&process, &client, &mut audit).await,
            0 => take(&process, &client, &mut ids, &ledger).await,
            1..=3 => log(&process, &client, &mut audit).await,
            _ => add(&process, &client, &mut audit, &ledger).await,
        }
        drop(call);
        let most = process.rng(|rng| rng.choose(&[0, 20, 400]));
        let pause = process.rng(|rng| rng.millis(0, most));
        if client.sleep(pause).await.is_err() {
            return;
        }
    }
    // The client stays until all processes must leave, so that the check at rest sees what it
    // leaves behind.
    process.reached(Phase::Leaving).await;
}

fn policy(rng: &mut Rng) -> RetryPolicy {
    let policy = if rng.once_in(2) { RetryPolicy::default() } else { RetryPolicy::fixed(rng.millis(0, 50)) };
    match rng.below(8) {
        0 => RetryPolicy::never(),
        1 => policy.attempts(2),
        2 => policy.deadline(rng.millis(1, 5_000)),
        _ => policy,
    }
}

/// Adds to a random number.
async fn add(process: &Process, client: &Client, audit: &mut Audit, ledger: &Rc<RefCell<Ledger>>) {
    let index = process.rng(|rng| rng.below(SHARED));
    let (path, layout, is_twice) = NUMBERS[index];
    let effect = if is_twice {
        Effect::AtLeastOnce
    } else {
        process.rng(|rng| rng.choose(&[Effect::AtMostOnce, Effect::ExactlyOnce]))
    };
    let retry = process.rng(policy);
    let number = AtomicNumber::new(client, path).expect("the path is fine").layout(layout).effect(effect).retry(retry);
    let delta = process.rng(|rng| rng.choose(&[1, 1, 1, 2]));
    let declines = process.rng(|rng| rng.once_in(20));
    let polls = process.rng(|rng| if rng.once_in(8) { rng.below(8) } else { usize::MAX });

    let session = client.session();
    let entry = Entry::begin(ledger, index, delta);
    let adding = number.update(|before| if declines { None } else { before.checked_add(delta) });
    let outcome = for_some_polls(adding, polls).await;

    let reported = match &outcome {
        None => Reported::Dropped,
        Some(Ok(outcome)) => Reported::of(outcome),
        Some(Err(error)) => {
            let is_expected = matches!(error, NumberError::Client(error) if is_expected(process, client, error));
            process.ensure(is_expected, "number", || format!("adding to {path} fails: {error}"));
            Reported::Failed
        }
    };
    let changes = audit.check(path, reported, effect);
    match reported {
        Reported::Applied => entry.settle(true),
        Reported::NotApplied(_) | Reported::Failed => entry.settle(false),
        Reported::Unknown | Reported::Dropped => {}
    }
    match reported {
        Reported::Applied => process.count(match (effect, changes) {
            (Effect::ExactlyOnce, _) => "added once",
            (_, 2..) => "added twice",
            _ => "added",
        }),
        Reported::NotApplied(Reason::Declined) => process.count("not added: declined"),
        Reported::NotApplied(_) => process.count("not added: gave up"),
        Reported::Unknown => {
            process.count(if changes > 0 { "unknown, and added" } else { "unknown, and not added" });
            if effect == Effect::ExactlyOnce {
                process.count("unknown, of what was to be once");
                let had_no_time = retry.pause(1, Duration::MAX, 0).is_none();
                if !had_no_time && client.session() == session && !is_over(client) {
                    process.fail(
                        "exactly once",
                        format!("the outcome of {path} is unknown, in the same session and with time enough"),
                    );
                }
            }
        }
        Reported::Dropped => process.count("change dropped"),
        Reported::Failed => {}
    }
    if let Some(Ok(Outcome::Applied(counted))) = outcome {
        let is_new = ledger.borrow_mut().numbers[index].results.insert(counted.after);
        let is_sum = counted.after == counted.before + delta;
        if !is_new || !is_sum {
            process.fail("number", format!("adding {delta} to {path} gives {counted:?}, which another client has got"));
        }
    }
}

/// Starts tasks that add to one number at about the same time, and with the same settings.
fn add_at_once(process: &Process, client: &Client, calls: &PendingCalls, ledger: &Rc<RefCell<Ledger>>) {
    let effect = process.rng(|rng| rng.choose(&[Effect::AtMostOnce, Effect::ExactlyOnce]));
    let number = AtomicNumber::new(client, NUMBERS[SHARED].0).expect("the path is fine");
    let number = number.effect(effect).retry(process.rng(policy));
    for _ in 0..process.rng(|rng| rng.between(2, 4)) {
        let call = calls.begin(process, "to add".into());
        let (task, client, number, ledger) = (process.clone(), client.clone(), number.clone(), ledger.clone());
        process.spawn(async move {
            let pause = task.rng(|rng| rng.choose(&[0, 0, 5, 30]));
            _ = client.sleep(Duration::from_millis(pause)).await;
            add_beside_others(&task, &client, &number, &ledger).await;
            drop(call);
        });
    }
}

/// Adds to the [`SHARED`] number, or gives up at any time. No two additions may report the same
/// step of the number.
async fn add_beside_others(process: &Process, client: &Client, number: &AtomicNumber, ledger: &Rc<RefCell<Ledger>>) {
    let delta = process.rng(|rng| rng.choose(&[1, 2, 3]));
    let limit = process.rng(|rng| if rng.once_in(5) { rng.millis(0, 30) } else { Duration::from_secs(3_600) });
    let entry = Entry::begin(ledger, SHARED, delta);
    match client.timeout(limit, number.add(delta)).await {
        Ok(Ok(Outcome::Applied(counted))) => {
            entry.settle(true);
            process.count("added beside others");
            let results = &mut ledger.borrow_mut().numbers[SHARED].results;
            let is_new = (counted.before..counted.after).all(|step| results.insert(step));
            let is_right = is_new && counted.after == counted.before + delta;
            process.ensure(is_right, "number", || format!("adding {delta} beside others gives {counted:?}"));
        }
        Ok(Ok(Outcome::NotApplied(_))) => entry.settle(false),
        Ok(Ok(Outcome::Unknown)) => process.count("unknown beside others"),
        Ok(Err(error)) => {
            entry.settle(false);
            let is_expected = matches!(&error, NumberError::Client(error) if is_expected(process, client, error));
            process.ensure(is_expected, "number", || format!("adding beside others fails: {error}"));
        }
        Err(_) => process.count("change dropped"),
    }
}

/// Takes an id.
async fn take(process: &Process, client: &Client, ids: &mut IdAllocator, ledger: &Rc<RefCell<Ledger>>) {
    let polls = process.rng(|rng| if rng.once_in(8) { rng.below(8) } else { usize::MAX });
    match for_some_polls(ids.take(), polls).await {
        Some(Ok(id)) => {
            process.count("id taken");
            if !ledger.borrow_mut().ids.insert(id) {
                process.fail("ids", format!("{id} was taken twice"));
            }
        }
        Some(Err(error)) => {
            let is_expected = matches!(&error, NumberError::Client(error) if is_expected(process, client, error));
            process.ensure(is_expected, "ids", || format!("taking an id fails: {error}"));
        }
        None => {}
    }
}

/// Transfers an amount from one account to the other.
async fn transfer(process: &Process, client: &Client, audit: &mut Audit) {
    let [from, to] = ACCOUNTS;
    let retry = process.rng(policy);
    let amount = process.rng(|rng| rng.choose(&[-1, 1]));
    let looks_elsewhere = process.rng(|rng| rng.once_in(4));
    let polls = process.rng(|rng| if rng.once_in(8) { rng.below(12) } else { usize::MAX });
    let transferring = transact(client, retry, async |nodes: &mut Transaction| {
        if looks_elsewhere {
            nodes.read(ABSENT).await?;
        }
        for (path, amount) in [(from, -amount), (to, amount)] {
            let balance = nodes.read(path).await?.unwrap_or_default();
            let balance = read(NumberLayout::Decimal, &balance).unwrap_or(i64::MAX / 2);
            nodes.write(path, (balance + amount).to_string())?;
        }
        Ok(())
    });
    let outcome = for_some_polls(transferring, polls).await;

    let reported = match &outcome {
        None => Reported::Dropped,
        Some(Ok(outcome)) => Reported::of(outcome),
        // The parent of the accounts does not exist yet.
        Some(Err(Error::Server(ErrorCode::NoNode))) => Reported::Failed,
        Some(Err(error)) => {
            process.ensure(is_expected(process, client, error), "transaction", || format!("a transfer fails: {error}"));
            Reported::Failed
        }
    };
    let changes = audit.check(from, reported, Effect::AtMostOnce);
    match reported {
        Reported::Applied => process.count("transferred"),
        Reported::NotApplied(_) => process.count("not transferred: gave up"),
        Reported::Unknown if changes > 0 => process.count("unknown, and transferred"),
        Reported::Unknown => process.count("unknown, and not transferred"),
        Reported::Failed | Reported::Dropped => {}
    }
}

/// Changes the log in a random way.
async fn log(process: &Process, client: &Client, audit: &mut Audit) {
    let has_unique_writes = process.rng(|rng| rng.once_in(2));
    let line =
        if has_unique_writes { format!("{}.{}\n", process.number(), process.rng(Rng::number)) } else { "x\n".into() };
    let effect = process
        .rng(|rng| rng.choose(&[Effect::AtMostOnce, Effect::AtMostOnce, Effect::AtLeastOnce, Effect::ExactlyOnce]));
    let retry = process.rng(policy);
    let mut update = Update::new(client, LOG).expect("the path is fine").effect(effect).retry(retry);
    if has_unique_writes {
        update = update.unique_writes();
    }
    let what = process.rng(|rng| rng.below(12));
    let polls = process.rng(|rng| if rng.once_in(8) { rng.below(8) } else { usize::MAX });

    let mut is_deletion = false;
    let changing = update.run(|found| {
        let change = match (what, found) {
            (0..=2, _) => Change::Delete,
            (3, _) => Change::None,
            (_, Some(found)) if found.data.len() < LOG_LIMIT => Change::set([&*found.data, line.as_bytes()].concat()),
            (_, Some(_) | None) => Change::Set(Bytes::from(line.clone())),
        };
        is_deletion = change == Change::Delete;
        change
    });
    let outcome = for_some_polls(changing, polls).await;

    let reported = match &outcome {
        None => Reported::Dropped,
        Some(Ok(outcome)) => Reported::of(outcome),
        Some(Err(error)) => {
            let found = if is_expected(process, client, error) {
                Ok(())
            } else {
                Err(Violation::new("update", format!("changing {LOG} fails: {error}")))
            };
            process.expect(found);
            Reported::Failed
        }
    };
    let changes = audit.check(LOG, reported, effect);
    match reported {
        Reported::Applied if is_deletion => process.count("log deleted"),
        Reported::Applied => process.count(if has_unique_writes { "logged by a telling write" } else { "logged" }),
        Reported::NotApplied(Reason::Declined) => process.count("not logged: declined"),
        Reported::NotApplied(_) => process.count("not logged: gave up"),
        Reported::Unknown => process.count(if changes > 0 { "unknown, and logged" } else { "unknown, and not logged" }),
        Reported::Failed | Reported::Dropped => {}
    }
}
