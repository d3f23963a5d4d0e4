//! Time leases, which end at a time of day: clients with different wall clocks obtain, renew and
//! give up leases, and others take them over when they have expired.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use zk_proto::{
    Zxid,
    client::{Builder, Client, Error, OnExpiry},
    code::ErrorCode,
    recipes::{Leased, TimeLease},
};

use super::common::{PendingCalls, check_none_left, for_some_polls, is_active, is_expected, is_over};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

const LEASES: [&str; 2] = ["/leases/a", "/leases/b"];

/// The most that a clock may be ahead of the world's, or behind it.
const SKEW: Duration = Duration::from_secs(2);

/// The time of day when worlds begin: an hour past midnight, so that no clock shows the day before.
const BEGIN: Duration = MIDNIGHT.saturating_add(Duration::from_secs(3_600));

const MIDNIGHT: Duration = Duration::from_secs(11_574 * 86_400);

/// Leases that end at a time of day.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeLeases;

impl Workload for TimeLeases {
    fn name(&self) -> &'static str {
        "time-leases"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(TimeLeaseApp::default())
    }
}

const COUNTERS: &[&str] = &[
    "obtained",
    "obtained while another holder still believes to hold it",
    "renewed",
    "held by another client",
    "given up",
    "not given up: held by another client",
    "dropped",
    "taken over when its time was up",
    "taken over before that, by a clock that is ahead",
    "obtained at rest",
];

#[derive(Default)]
struct TimeLeaseApp {
    calls: PendingCalls,
    beliefs: Beliefs,
    time: Time,
    /// Events that a process has yet to count.
    seen: Rc<RefCell<Vec<&'static str>>>,
    /// The last transaction up to which the leases were checked.
    looked_at: Zxid,
}

/// The world's time of day, or a moment before. Cheap to clone, and `Send`, as the clocks of leases
/// must be.
#[derive(Clone, Default)]
struct Time(Arc<AtomicU64>);

impl Time {
    fn set(&self, process: &Process) {
        self.0.store(process.now().as_nanos(), Ordering::Relaxed);
    }

    fn get(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + BEGIN + Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

/// The wall clock of a process.
#[derive(Clone)]
struct Clock {
    time: Time,
    /// How far it is ahead of the slowest clock that is allowed.
    ahead: Duration,
}

impl Clock {
    fn get(&self) -> SystemTime {
        self.time.get() + self.ahead - SKEW
    }
}

/// The leases that processes believe to hold, by lease and process. Cheap to clone.
#[derive(Clone, Default)]
struct Beliefs(Rc<RefCell<BTreeMap<(&'static str, u32), Belief>>>);

/// The belief of a process that it holds a lease.
struct Belief {
    until: SystemTime,
    clock: Clock,
}

impl Application for TimeLeaseApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        process.spawn(tick(process.clone(), client.clone(), self.time.clone(), self.seen.clone()));
        let ahead = process.rng(|rng| rng.duration(Duration::ZERO, 2 * SKEW));
        let clock = Clock { time: self.time.clone(), ahead };
        for path in LEASES {
            let holder = Holder {
                process: process.clone(),
                client: client.clone(),
                clock: clock.clone(),
                path,
                beliefs: self.beliefs.clone(),
                calls: self.calls.clone(),
            };
            process.spawn(holder.work());
            process.spawn(delete_waiters(process.clone(), client.clone(), path));
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        for change in oracle.changes_since(self.looked_at) {
            let Some(path) = change.path.strip_suffix("/lease_holder") else { continue };
            let record = |zxid| oracle.node_at(&change.path, zxid).and_then(|node| record(node.data.as_ref()?));
            let (Some((before, end)), Some((after, _))) = (record(Zxid(change.zxid.0 - 1)), record(change.zxid)) else {
                continue;
            };
            if before == after {
                continue;
            }
            let now = self.time.get();
            if end > now + SKEW {
                let what = format!("{after} takes {path} at {now:?}, which {before} has until {end:?}");
                return Err(Violation::new("time-leases", what));
            }
            self.seen.borrow_mut().push(if end <= now {
                "taken over when its time was up"
            } else {
                "taken over before that, by a clock that is ahead"
            });
        }
        self.looked_at = oracle.last();
        Ok(())
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        let nodes = LEASES.into_iter().flat_map(|lease| oracle.children(lease));
        check_none_left(nodes.filter(|path| !path.ends_with("/lease_holder")), "no client obtains the lease")
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
        self.beliefs.0.borrow_mut().retain(|(_, holder), _| *holder != process);
    }
}

/// Advances the time of day, and counts events.
async fn tick(process: Process, client: Client, time: Time, seen: Rc<RefCell<Vec<&'static str>>>) {
    while process.phase() < Phase::Leaving {
        time.set(&process);
        seen.take().into_iter().for_each(|name| process.count(name));
        if client.sleep(Duration::from_millis(200)).await.is_err() {
            return;
        }
    }
}

/// Reads the holder of a lease, and when it expires.
fn record(data: &[u8]) -> Option<(String, SystemTime)> {
    let text = std::str::from_utf8(data).ok()?;
    let field = |name: &str| Some(text.split_once(&format!("\"{name}\": \""))?.1.split_once('"')?.0);
    let time = field("end")?.split_once('T')?.1;
    let since_midnight = time.split(':').try_fold(0, |sum, part| Some(sum * 60 + part.parse::<u64>().ok()?))?;
    Some((field("holder")?.to_owned(), SystemTime::UNIX_EPOCH + MIDNIGHT + Duration::from_secs(since_midnight)))
}

/// A client that obtains a lease again and again.
struct Holder {
    process: Process,
    client: Client,
    clock: Clock,
    path: &'static str,
    beliefs: Beliefs,
    calls: PendingCalls,
}

impl Holder {
    async fn work(self) {
        let (process, client) = (&self.process, &self.client);
        let (name, clock) = (format!("P{}", process.number()), self.clock.clone());
        let lease = TimeLease::new(client, self.path, &name, move || clock.get()).expect("the path is fine");
        while is_active(process, client) {
            let call = self.calls.begin(process, format!("what becomes of {}", self.path));
            match process.rng(|rng| rng.below(6)) {
                0 => {
                    self.forget_belief();
                    match lease.give_up().await {
                        Ok(true) => process.count("given up"),
                        Ok(false) => process.count("not given up: held by another client"),
                        Err(error) => self.fail("giving up", &error),
                    }
                }
                1 => {
                    self.forget_belief();
                    let polls = process.rng(|rng| rng.below(20));
                    if for_some_polls(lease.try_obtain(Duration::from_secs(1)), polls).await.is_none() {
                        process.count("dropped");
                    }
                }
                _ => _ = self.obtain(&lease).await,
            }
            drop(call);
            let pause = process.rng(|rng| rng.millis(0, 3_000));
            if client.sleep(pause).await.is_err() {
                return;
            }
        }
        self.acquire_at_last(&lease).await;
        // The client stays until all processes must leave, so that the check at rest sees what it
        // leaves behind.
        process.reached(Phase::Leaving).await;
    }

    /// Asks until it obtains the lease for a moment, at the latest when the current holder's lease
    /// has expired.
    async fn acquire_at_last(&self, lease: &TimeLease) {
        let _call = self.calls.begin(&self.process, format!("{} in the end", self.path));
        while !is_over(&self.client) {
            if self.obtain(lease).await {
                self.process.count("obtained at rest");
                self.forget_belief();
                if let Err(error) = lease.give_up().await {
                    self.fail("giving up", &error);
                }
                return;
            }
            if self.client.sleep(Duration::from_secs(1)).await.is_err() {
                return;
            }
        }
    }

    async fn obtain(&self, lease: &TimeLease) -> bool {
        let duration = self.process.rng(|rng| rng.millis(0, 8_000));
        self.clock.time.set(&self.process);
        let key = (self.path, self.process.number());
        // A holder that asks for a shorter lease may have the shorter one before it learns of that.
        let is_less =
            self.beliefs.0.borrow().get(&key).is_some_and(|belief| self.clock.get() + duration < belief.until);
        if is_less {
            self.forget_belief();
        }
        match lease.try_obtain(duration).await {
            Ok(Leased::Obtained { until }) => {
                self.process.expect(self.check_no_other_holder(until));
                let was_ours =
                    self.beliefs.0.borrow_mut().insert(key, Belief { until, clock: self.clock.clone() }).is_some();
                self.process.count(if was_ours { "renewed" } else { "obtained" });
                true
            }
            Ok(Leased::Held { .. }) => {
                self.forget_belief();
                self.process.count("held by another client");
                false
            }
            Ok(other) => {
                self.process.fail("time-leases", format!("{}: {other:?}", self.path));
                false
            }
            Err(error) => {
                self.forget_belief();
                self.fail("obtaining", &error);
                false
            }
        }
    }

    /// Checks that no other process still has the lease, allowing for the difference of clocks: the
    /// client that took it over, be it this one or one that has given it up since, saw it expired
    /// by its own clock.
    fn check_no_other_holder(&self, ours: SystemTime) -> Result<(), Violation> {
        if ours <= self.clock.time.get() + SKEW {
            // By the time that the client learned of it, others may hold it again.
            return Ok(());
        }
        for ((path, holder), Belief { until, clock }) in &*self.beliefs.0.borrow() {
            if *path != self.path || *holder == self.process.number() {
                continue;
            }
            let now = self.clock.time.get();
            if *until > now + SKEW {
                let what = format!("{path} is had at {now:?}, and by P{holder} until {until:?}");
                return Err(Violation::new("time-leases", what));
            }
            if *until > clock.get() {
                self.process.count("obtained while another holder still believes to hold it");
            }
        }
        Ok(())
    }

    /// Stops relying on the lease.
    fn forget_belief(&self) {
        self.beliefs.0.borrow_mut().remove(&(self.path, self.process.number()));
    }

    /// Reports a violation, unless the client has ended or a server has refused.
    fn fail(&self, what: &str, error: &Error) {
        if !is_expected(&self.process, &self.client, error) && error.code() != Some(ErrorCode::NotReadOnly) {
            self.process.fail("time-leases", format!("{what} fails: {error}"));
        }
    }
}

/// Deletes nodes of waiters for the lock under which the lease is written, as an operator might.
async fn delete_waiters(process: Process, client: Client, path: &'static str) {
    while process.phase() == Phase::Trouble {
        let pause = process.rng(|rng| rng.millis(0, 10_000));
        if client.sleep(pause).await.is_err() || process.phase() > Phase::Trouble {
            return;
        }
        let is_place = |child: &&str| !child.ends_with("/lease_holder");
        if let Some(found) = process.oracle(|oracle| oracle.children(path).find(is_place).map(str::to_owned)) {
            process.note(|| format!("deletes {found}"));
            _ = client.delete(&found).await;
        }
    }
}
