//! The [`TimeLease`] workload: clients with inexact clocks compete for leases that expire at a
//! wall-clock time.
//!
//! The node `<path>/lease_holder` stores the holder and the expiry. Clients write it under a lock
//! at `<path>`. Each client's clock is off by up to 2 s. So if a lease expires at 01:00:10, a
//! client with a fast clock may take it over at 01:00:08 true time. An earlier takeover is a
//! violation.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use zk_proto::{Zxid, client::ErrorKind, recipes::TimeLease};

use super::script::{Script, Worker, check_none_left};
use super::task::{ClientEnded, Pause};
use crate::sim::{Change, Oracle, Phase, Process, Violation, report::ensure};

const LEASES: [&str; 2] = ["/leases/a", "/leases/b"];

/// The most that a clock may be ahead of the true time, or behind it.
const MAX_SKEW: Duration = Duration::from_secs(2);

/// The time of day when runs begin: an hour past midnight, so that no clock shows the day before.
const RUN_START: Duration = MIDNIGHT.saturating_add(Duration::from_hours(1));

/// The start of the day on which all runs take place, as time since the Unix epoch.
/// It is 9 September 2001, but any day would do.
const MIDNIGHT: Duration = Duration::from_secs(11_574 * 86_400);

const MAX_POLLS_BEFORE_CANCEL: usize = 20;

workload! {
    /// Leases that end at a time of day.
    pub struct TimeLeases;
    name: "time-leases",
    script: Holders::default(),
    must_cover: [
        "obtained",
        "obtained while another holder still believes to hold it",
        "renewed",
        "held by another client",
        "ended before it was returned",
        "given up",
        "not given up: held by another client",
        "dropped",
        "taken over when its time was up",
        "taken over before that, by a clock that is ahead",
        "obtained at rest",
    ],
}

/// The true time of day, as of the last call of `update`. It is an atomic copy of the simulated
/// time, because the clock of a `TimeLease` must be `Send`. The copy may lag, which is harmless
/// because the clients and the checks all read it.
#[derive(Clone, Default)]
struct TrueTime(Arc<AtomicU64>);

impl TrueTime {
    fn update(&self, process: &Process) {
        self.0.store(process.now().as_nanos(), Ordering::Relaxed);
    }

    fn get(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + RUN_START + Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

/// The wall clock of a process.
#[derive(Clone)]
struct SkewedClock {
    time: TrueTime,
    /// The skew plus `MAX_SKEW`, because a `Duration` cannot be negative. Zero is the slowest
    /// allowed clock, `MAX_SKEW` an exact one, and `2 * MAX_SKEW` the fastest.
    ahead_of_slowest: Duration,
}

impl SkewedClock {
    fn get(&self) -> SystemTime {
        self.time.get() + self.ahead_of_slowest - MAX_SKEW
    }
}

/// A lease that a process assumes it holds, until `clock` shows `until`.
struct AssumedLease {
    until: SystemTime,
    clock: SkewedClock,
}

#[derive(Default)]
struct Holders {
    /// By lease path and process number.
    assumed_leases: RefCell<BTreeMap<(&'static str, u32), AssumedLease>>,
    time: TrueTime,
    /// Coverage events from `check_change`, which has no access to the counters. `tick` counts
    /// them.
    pending_counters: RefCell<Vec<&'static str>>,
}

impl Script for Holders {
    const CHECK: &'static str = "time-leases";

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().tick());
        let ahead_of_slowest = worker.rng(|rng| rng.duration(Duration::ZERO, 2 * MAX_SKEW));
        for path in LEASES {
            worker.spawn(
                worker.clone().use_lease(path, SkewedClock { time: worker.shared.time.clone(), ahead_of_slowest }),
            );
            worker.spawn(worker.clone().delete_lock_nodes(path));
        }
    }

    /// Checks that a lease changes its holder only when it has expired by the fastest allowed
    /// clock, and that no renewal shortens it.
    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let Some(path) = change.path.strip_suffix("/lease_holder") else { return Ok(()) };
        let record_at = |zxid| parse_holder(oracle.data_at(&change.path, zxid));
        // No old record means that the lease was free, and no new one that it is being given up.
        let Some((old_holder, end)) = record_at(Zxid(change.zxid.0 - 1)) else { return Ok(()) };
        let Some((new_holder, new_end)) = record_at(change.zxid) else { return Ok(()) };
        if old_holder == new_holder {
            return ensure(new_end >= end, Self::CHECK, || {
                format!("{new_holder} moves the end of {path} back from {end:?} to {new_end:?}")
            });
        }
        let now = self.time.get();
        self.pending_counters.borrow_mut().push(match end <= now {
            true => "taken over when its time was up",
            false => "taken over before that, by a clock that is ahead",
        });
        ensure(end <= now + MAX_SKEW, Self::CHECK, || {
            format!("{new_holder} takes {path} at {now:?} from {old_holder}, whose lease lasts until {end:?}")
        })
    }

    /// Checks that no lock node is left behind once all calls have returned.
    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_none_left(
            LEASES.into_iter().flat_map(|lease| lock_nodes(oracle, lease)),
            "all calls on the lease have returned",
        )
    }

    fn killed(&self, process: u32) {
        self.assumed_leases.borrow_mut().retain(|(_, holder), _| *holder != process);
    }
}

/// Returns the nodes of the lock under which a lease is written.
fn lock_nodes<'a>(oracle: &'a Oracle, lease: &'a str) -> impl Iterator<Item = &'a str> {
    oracle.children(lease).filter(|path| !path.ends_with("/lease_holder"))
}

/// Reads the holder and the expiry from a lease's JSON, which has fields such as `"holder": "P1"`
/// and `"end": "2001-09-09T01:00:08"`. Ignores the date, which never changes.
fn parse_holder(data: &[u8]) -> Option<(String, SystemTime)> {
    let text = std::str::from_utf8(data).ok()?;
    let field = |name: &str| Some(text.split_once(&format!("\"{name}\": \""))?.1.split_once('"')?.0);
    let time = field("end")?.split_once('T')?.1;
    let (hours, rest) = time.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':')?;
    let number = |text: &str| text.parse::<u64>().ok();
    let since_midnight = number(hours)? * 3_600 + number(minutes)? * 60 + number(seconds)?;
    Some((field("holder")?.to_owned(), SystemTime::UNIX_EPOCH + MIDNIGHT + Duration::from_secs(since_midnight)))
}

impl Worker<Holders> {
    /// Keeps `TrueTime` advancing, and counts the pending coverage events.
    async fn tick(self) {
        while self.phase() < Phase::Leaving {
            self.shared.time.update(&self);
            self.shared.pending_counters.take().into_iter().for_each(|name| self.count(name));
            if let Err(ClientEnded) = self.sleep(Duration::from_millis(200)).await {
                return;
            }
        }
    }

    /// Makes random calls on one lease while faults are injected. Afterwards, checks that this
    /// client can still obtain the lease.
    async fn use_lease(self, path: &'static str, clock: SkewedClock) {
        let name = format!("P{}", self.process_number());
        let own_clock = clock.clone();
        let lease = TimeLease::new(&self.client, path, &name, move || own_clock.get()).expect("the path is valid");
        let random_call = async || self.make_random_call(&lease, path, &clock).await;
        if let Err(ClientEnded) = self.repeat_until_faults_end(Pause { max_ms: 3_000 }, random_call).await {
            return;
        }
        self.obtain_after_faults(&lease, path, &clock).await;
        self.wait_for_shutdown().await;
    }

    /// Gives up the lease, cancels an attempt to obtain it, or obtains it.
    async fn make_random_call(&self, lease: &TimeLease, path: &'static str, clock: &SkewedClock) {
        let _hang_guard = self.detect_hang(format!("to obtain or give up {path}"));
        match self.random_below(6) {
            0 => {
                let Some(was_ours) = self.give_up_lease(lease, path).await else { return };
                self.count(if was_ours { "given up" } else { "not given up: held by another client" });
            }
            1 => {
                let attempt = lease.obtain_now(Duration::from_secs(1));
                let was_cancelled = self.cancel_within_polls(MAX_POLLS_BEFORE_CANCEL, attempt).await.is_none();
                self.count_if(was_cancelled, "dropped");
            }
            _ => _ = self.obtain(lease, path, clock).await,
        }
    }

    /// Obtains the lease and gives it up. This must succeed once the current lease has expired.
    async fn obtain_after_faults(&self, lease: &TimeLease, path: &'static str, clock: &SkewedClock) {
        let _hang_guard = self.detect_hang(format!("to obtain {path} after the faults"));
        while !self.has_client_ended() {
            if self.obtain(lease, path, clock).await {
                self.count("obtained at rest");
                self.give_up_lease(lease, path).await;
                return;
            }
            if let Err(ClientEnded) = self.sleep(Duration::from_secs(1)).await {
                return;
            }
        }
    }

    /// Returns whether the lease was this process's, or `None` if the call has failed.
    async fn give_up_lease(&self, lease: &TimeLease, path: &'static str) -> Option<bool> {
        self.forget_assumed_lease(path);
        let scope = self.call_scope(&[path]);
        match lease.give_up().await {
            Err(error) if self.is_due_to_cut_off(&error) => None,
            result => self.ok_or_check_error(&scope, result),
        }
    }

    /// Tries to obtain or renew the lease for a random duration. Returns whether it succeeded.
    async fn obtain(&self, lease: &TimeLease, path: &'static str, clock: &SkewedClock) -> bool {
        let duration = self.random_millis(0, 8_000);
        let key = (path, self.process_number());
        let assumed_leases = &self.shared.assumed_leases;
        clock.time.update(self);
        let scope = self.call_scope(&[path]);
        // The lease's end is rounded down to a whole second.
        let earliest_end = clock.get() + duration - Duration::from_secs(1);
        let leased = lease.obtain_now(duration).or_none().await;
        match leased {
            Ok(Some(until)) => {
                // Otherwise `check_no_other_holder` would take our old lease for another process's.
                let is_renewal = self.forget_assumed_lease(path);
                self.require(until > clock.get(), || format!("obtained {path} only until {until:?}, which has passed"));
                self.check_no_other_holder(path, until);
                assumed_leases.borrow_mut().insert(key, AssumedLease { until, clock: clock.clone() });
                self.count(if is_renewal { "renewed" } else { "obtained" });
                return true;
            }
            Ok(None) => self.count("held by another client"),
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) && earliest_end < clock.get() => {
                self.count("ended before it was returned")
            }
            Err(error) => self.check_error(&scope, &error),
        }
        false
    }

    /// Checks, after this process has obtained a lease, that the leases of all other processes on
    /// `path` have expired. They may have up to `MAX_SKEW` left, because a client with a fast clock
    /// takes over that much early.
    fn check_no_other_holder(&self, path: &str, own_expiry: SystemTime) {
        let now = self.shared.time.get();
        if own_expiry <= now + MAX_SKEW {
            // The lease was short, or the reply was slow. A client with a fast clock may have seen
            // it expire and taken it over before our call returned.
            return;
        }
        for ((lease_path, holder), AssumedLease { until, clock }) in self.shared.assumed_leases.borrow().iter() {
            if *lease_path != path {
                continue;
            }
            self.require(*until <= now + MAX_SKEW, || {
                format!("obtained {path} at {now:?}, although P{holder} holds it until {until:?}")
            });
            // Skew makes this unavoidable: the old holder's clock can be slower than ours.
            self.count_if(*until > clock.get(), "obtained while another holder still believes to hold it");
        }
    }

    /// Removes this process's entry from `assumed_leases`. Returns whether there was one.
    fn forget_assumed_lease(&self, path: &'static str) -> bool {
        self.shared.assumed_leases.borrow_mut().remove(&(path, self.process_number())).is_some()
    }

    /// Deletes nodes of the lease's lock, as an operator might, until the faults end. A client that
    /// loses the lock in the middle of a call must not overwrite another client's lease.
    async fn delete_lock_nodes(self, path: &str) {
        while !self.have_faults_ended() {
            if self.sleep_up_to_ms(10_000).await.is_err() || self.have_faults_ended() {
                return;
            }
            if let Some(found) = self.oracle(|oracle| lock_nodes(oracle, path).next().map(str::to_owned)) {
                self.note(|| format!("deletes {found}"));
                _ = self.client.delete(&found).await;
            }
        }
    }
}
