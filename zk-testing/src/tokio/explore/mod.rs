//! Runs a test repeatedly, with a fault injected at a different request or event each time.
//!
//! This file chooses the runs. [`run`] performs one and compares it with an earlier one,
//! [`watchdog`] detects a run that is stuck, and [`report`] formats failures.

mod report;
mod run;
mod watchdog;

use std::{
    any::type_name,
    env, fmt,
    io::{self, Write},
    time::Duration,
};

use tokio::runtime::Handle;

pub use self::report::Failure;
use self::{
    report::{RUN_VARIABLE, Report},
    run::{Baseline, Run, Test},
    watchdog::Watchdog,
};
use super::{
    Cluster,
    recording::{Fault, FaultPlan, Injection, Recording, STEP_LIMIT, count, panics},
};
use crate::Rng;

const HOUR: Duration = Duration::from_hours(1);

/// The time limit of the first run, which lets a test sleep for a day.
const FIRST_TIME_LIMIT: Duration = Duration::from_hours(25);

/// The first run may have at most this many fault points, because exploring more would take days.
/// [`Explorer::time_limit`] lists all limits.
const FAULT_POINT_LIMIT: usize = 8_000;

/// How much CPU time a run may use without sending a request.
const STALL_LIMIT: Duration = Duration::from_secs(30);
/// Replaces `STALL_LIMIT` if the user has set `Explorer::time_limit`.
const LONG_STALL_LIMIT: Duration = Duration::from_mins(5);

/// Runs a test once without faults, and then once for each request of its clients and each
/// default [`Fault`]. Each run has a new [`Cluster`], and a new runtime with a paused clock.
///
/// ```should_panic
/// use zk_testing::tokio::{Cluster, explore};
///
/// explore(|cluster: Cluster| async move {
///     let client = cluster.connect().await?;
///     while client.create("/job-", b"").sequential().await.is_err() {}
///     assert!(cluster.get("/job-0000000001").is_none(), "the job was submitted twice");
///     Ok::<_, zk_tokio::Error>(())
/// });
/// ```
///
/// A run fails when the test panics or returns an error, when any of its tasks panics, or when it
/// does not [end in time](Explorer::time_limit). Errors of spawned tasks count only if the test
/// awaits them. The run ends with the test, and its tasks are dropped then.
///
/// To see panics in tasks of `tokio::spawn`, `explore` installs a panic hook. Panics of other tests
/// still reach the previous hook. If the test replaces the hook, `explore` misses such panics until
/// it reinstalls the hook at the next request. If the test removes the hook with `take_hook`, and
/// keeps it without calling it, `explore` does not notice the removal and misses all such panics.
/// [`Cluster::spawn`] needs no hook.
///
/// **Only the outer `Result` counts.** If a test returns a nested `Result`, `explore` ignores the
/// inner error and prints a warning. So keep the `?` if a test ends with `timeout(..).await?` or
/// `cluster.process(..).await?`.
///
/// Set the environment variable `ZK_EXPLORE` to the name of a run to make only that run and print
/// all its steps. In names, clients are numbered in the order in which they start:
///
/// * `c1r3-lost`: the reply to request 3 of client 1 is lost. In place of `r`, `e` counts watch
///   events, and `i` idle periods, in which the client sends only heartbeats.
/// * `c1r3-isolated-after`: the fault begins after the request was applied, instead of before.
/// * `c1r3-lagging`: a server that lacks recent changes answers. With `-after`, it lacks only the
///   newest change.
/// * `c1r3-restored`: a restore undoes the program's writes. With `-after`, it undoes only the
///   newest.
/// * `c1s1-outage`: an outage before the first session of client 1.
/// * `none`: the run without faults.
///
/// # Optional faults
///
/// Three faults are off by default, because many correct programs accept their effects. Turn them
/// on with [`Explorer::with`]:
///
/// | fault | finds a program that |
/// |---|---|
/// | [`Outage`](Fault::Outage) | relies on some session surviving, or on servers at its start |
/// | [`LateWrite`](Fault::LateWrite) | takes a read as proof that a lost write has failed |
/// | [`Restored`](Fault::Restored) | relies on versions that only rise, or on writes that stay |
///
/// This program checks for its job before it retries. A late write still submits the job twice:
///
/// ```should_panic
/// use std::time::Duration;
/// use zk_testing::tokio::{Cluster, Explorer, Fault};
///
/// Explorer::new().with(Fault::LateWrite).run(|cluster: Cluster| async move {
///     let client = cluster.connect().await?;
///     while client.create("/job-", b"").sequential().await.is_err() {
///         while client.sync("/").await.is_err() {}
///         let (names, _) = client.get_children("/").await?;
///         if names.iter().any(|name| name.starts_with("job-")) {
///             break;
///         }
///     }
///     // Gives a late write time to arrive.
///     tokio::time::sleep(Duration::from_secs(60)).await;
///     assert!(cluster.get("/job-0000000001").is_none(), "the job was submitted twice");
///     Ok::<_, zk_tokio::Error>(())
/// });
/// ```
///
/// # Repeatable tests
///
/// Faults are placed by counting requests, so a test must send the same requests in each run until
/// the fault happens. The cluster, the clients, their recipes and the order of tasks are
/// repeatable. These are not: threads and real IO, `select!` without `biased;` when several
/// branches are ready, the order of a `HashMap`, the order in which `tokio::sync::watch` wakes its
/// receivers, the system's clock, and the program's own random numbers. `explore` compares the
/// operations and paths of each run with those of the first, repeats the first run at the end, and
/// fails on a difference.
///
/// # What it cannot find
///
/// `explore` does not find bugs that depend on:
///
/// * **More faults than it injects.** Two faults in one run need `pairs`, and no run has three.
/// * **An outage of a few seconds that the session survives.** Test this case manually, with
///   `refuse_connections`.
/// * **A different order of tasks,** unless a delayed request, reply or event causes that order.
/// * **A crash or pause between two steps that have no request between them.**
/// * **Cleanup outside ZooKeeper that a killed process would skip.** A simulated crash runs
///   destructors.
/// * **A server that catches up gradually.** The fault `lagging` hides either all recent changes
///   from a read, or only the newest one.
/// * **A disconnect that loses the replies to several applied writes.**
/// * **A write that is still in flight after its process has crashed and restarted.**
/// * **An operator's actions,** such as deleting nodes or changing ACLs.
/// * **A restore of a standalone server,** after which zxids and fencing tokens go backwards.
///
/// # Panics
///
/// Panics with a report as soon as a run fails or differs, if the test has no request that a fault
/// can hit, or if a [process](Cluster::process) starts no client. Also panics inside a runtime, so
/// call it from a `#[test]`, not from a `#[tokio::test]`.
#[track_caller]
pub fn explore<F: Future<Output: Outcome>>(test: impl FnMut(Cluster) -> F) {
    Explorer::new().run(test);
}

/// What a test returns: `()`, or a `Result` whose error fails the run.
pub trait Outcome {
    /// Returns the message of a failure.
    fn failure(self) -> Option<String>;
}

impl Outcome for () {
    fn failure(self) -> Option<String> {
        None
    }
}

impl<T, E: fmt::Debug> Outcome for Result<T, E> {
    fn failure(self) -> Option<String> {
        self.err().map(|error| format!("{error:?}"))
    }
}

/// [`explore`] with options.
///
/// ```
/// use zk_testing::tokio::{Cluster, Explorer, Fault};
///
/// let explorer = Explorer::new().pairs().without(Fault::Throttled).budget(1000);
/// let summary = explorer.run(|cluster: Cluster| async move {
///     let client = cluster.connect().await?;
///     while !matches!(client.exists("/ready").await, Ok(Some(_))) {
///         _ = client.create("/ready", b"").await;
///     }
///     assert!(cluster.get("/ready").is_some());
///     Ok::<_, zk_tokio::Error>(())
/// });
/// assert_eq!(summary.skipped, 0);
/// ```
#[derive(Clone, Debug)]
#[must_use = "an explorer does nothing until `run`"]
pub struct Explorer {
    has_pairs: bool,
    budget: Option<usize>,
    without: Vec<Fault>,
    time_limit: Option<Duration>,
    allows_differences: bool,
    /// The faults of the single run to make, instead of exploring.
    only: Option<FaultPlan>,
}

impl Default for Explorer {
    fn default() -> Self {
        Self {
            has_pairs: false,
            budget: None,
            without: vec![Fault::Outage, Fault::LateWrite, Fault::Restored],
            time_limit: None,
            allows_differences: false,
            only: None,
        }
    }
}

/// What an exploration without a failure has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// How often the test ran, including the first run and its repetition at the end.
    pub runs: usize,
    /// The runs with faults that the [budget](Explorer::budget) has left out. If a single fault was
    /// left out, the [pairs](Explorer::pairs) that begin with it are not counted.
    pub skipped: usize,
    /// The runs that [were allowed to differ](Explorer::allow_differences), and did.
    pub differing: usize,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed", count(self.runs, "run", "runs"))?;
        if self.skipped > 0 {
            write!(f, "; the budget left out {}", self.skipped)?;
        }
        if self.differing > 0 {
            write!(f, "; {} differed from an earlier run, so faults may have missed their moments", self.differing)?;
        }
        Ok(())
    }
}

impl Explorer {
    /// Returns the options of [`explore`]: the default faults, one at a time.
    pub fn new() -> Self {
        Self::default()
    }

    /// Also runs each fault together with each later one, including those that hit the recovery
    /// from the first. The number of runs then grows with the square of the test's requests.
    pub fn pairs(mut self) -> Self {
        self.has_pairs = true;
        self
    }

    /// Makes at most this many runs. Single faults go before pairs. If there are more candidates
    /// than runs, they are sampled from the whole test, with a fixed seed. The run without faults
    /// counts too, so a budget of 1 injects no fault.
    ///
    /// # Panics
    ///
    /// When `runs` is 0.
    #[track_caller]
    pub fn budget(mut self, runs: usize) -> Self {
        assert!(runs > 0, "a budget of 0 runs would test nothing");
        self.budget = Some(runs);
        self
    }

    /// Enables a fault. [`Fault::Outage`], [`Fault::LateWrite`] and [`Fault::Restored`] are
    /// disabled by default.
    pub fn with(mut self, fault: Fault) -> Self {
        self.without.retain(|other| *other != fault);
        self
    }

    /// Disables a fault. Call this once for each fault to disable.
    pub fn without(mut self, fault: Fault) -> Self {
        self.without.push(fault);
        self
    }

    /// Sets the virtual time within which each run must end, and relaxes the other limits of a run.
    ///
    /// | limit | by default | after this call |
    /// |---|---|---|
    /// | virtual time of the first run | 25 hours | `limit` |
    /// | virtual time of a later run | an hour plus twice the first run's | `limit` |
    /// | fault points of the first run | 8,000 | lifted |
    /// | fault points of a later run | 8,000 plus twice the first run's steps | lifted |
    /// | steps | 100,000 | 100,000 |
    /// | processor time without a request (measured on Linux only) | 30 s | 300 s |
    /// | real time without a request | 10 minutes | 100 minutes |
    ///
    /// A *step* is a line of the run's report. A *fault point* is a step at which a fault can be
    /// injected, such as a request or a watch event. While a fault lasts, repeated reads do not
    /// count as fault points.
    ///
    /// A run that sends no request for 3 s of real time is reported on stderr, and continues. A
    /// test that never yields cannot be stopped, so **the process exits** at twice the limit on
    /// processor time or on real time.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = Some(limit);
        self
    }

    /// Continues when a run differs from the first before its fault, and counts it in the
    /// [`Summary`]. Some faults may then not be injected where planned, and a failure may not
    /// repeat.
    pub fn allow_differences(mut self) -> Self {
        self.allows_differences = true;
        self
    }

    /// Makes only the run of this name, as the variable `ZK_EXPLORE` does.
    ///
    /// # Panics
    ///
    /// When this is not the name of a run.
    #[track_caller]
    pub fn only(mut self, name: &str) -> Self {
        self.only = Some(parse(name));
        self
    }

    /// Explores a test, and prints the summary.
    ///
    /// # Panics
    ///
    /// As [`explore`] does.
    #[track_caller]
    pub fn run<F: Future<Output: Outcome>>(&self, test: impl FnMut(Cluster) -> F) -> Summary {
        match self.try_run(test) {
            Ok(summary) => {
                println!("explore: {summary}");
                summary
            }
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Explores a test.
    ///
    /// # Errors
    ///
    /// Fails as soon as a run fails or differs, if the test has no request that a fault can hit, or
    /// if a [process](Cluster::process) starts no client.
    ///
    /// # Panics
    ///
    /// Inside a runtime, and when `ZK_EXPLORE` is not the name of a run.
    #[track_caller]
    pub fn try_run<F: Future<Output: Outcome>>(&self, mut test: impl FnMut(Cluster) -> F) -> Result<Summary, Failure> {
        assert!(
            Handle::try_current().is_err(),
            "explore makes a runtime for each run: call it from a #[test], not from a #[tokio::test]"
        );
        let named = env::var_os(RUN_VARIABLE).map(|name| name.to_string_lossy().into_owned());
        let only = match named.filter(|name| !name.trim().is_empty()) {
            Some(name) => Some(parse(&name)),
            None => self.only.clone(),
        };
        warn_if_nested_result::<F::Output>();
        panics::install_hook();
        let (stall_limit, fault_point_limit) = match self.time_limit {
            None => (STALL_LIMIT, FAULT_POINT_LIMIT),
            // An explicit time limit lifts the limit on fault points. Each fault point is a step,
            // so allowing `STEP_LIMIT` of them leaves only the limit on steps.
            Some(_) => (LONG_STALL_LIMIT, STEP_LIMIT),
        };
        let mut exploration = Exploration {
            options: self,
            test: &mut |cluster| {
                let running = test(cluster);
                Box::pin(async move { running.await.failure().map_or(Ok(()), Err) })
            },
            watchdog: Watchdog::start(stall_limit),
            fault_point_limit,
            time_limit: self.time_limit.unwrap_or(FIRST_TIME_LIMIT),
            planned_runs: 1,
            summary: Summary::default(),
        };
        match only {
            Some(plan) => exploration.run_only(plan)?,
            None => exploration.run_all()?,
        }
        Ok(exploration.summary)
    }
}

/// Warns if a test returns a `Result` in a `Result`, because only the outer one can fail a run.
fn warn_if_nested_result<T>() {
    if type_name::<T>().starts_with("core::result::Result<core::result::Result<") {
        // Unlike `eprintln!`, this shows also when the test passes.
        _ = writeln!(io::stderr(), "explore: the test returns a Result in a Result, whose error is ignored: add `?`");
    }
}

#[track_caller]
fn parse(name: &str) -> FaultPlan {
    let Some(plan) = FaultPlan::parse(name) else {
        panic!(
            "{name:?} is not the name of a run: {RUN_VARIABLE} and `only` take names like c1r3-lost, \
             c1r3-cut,c2e1-expired or none; the faults are {}",
            Fault::ALL.map(Fault::name).join(", ")
        );
    };
    plan
}

/// What happens to the first panic of a run.
#[derive(PartialEq)]
enum Panics {
    /// It is also printed as usual, with its backtrace.
    Print,
    /// It appears only in the report.
    OnlyRecord,
}

/// The state of one exploration. Each run with faults extends a [`Baseline`], a run that has
/// passed, by one of its `next_faults`. It must match that baseline up to the added fault.
struct Exploration<'a, 'f> {
    options: &'a Explorer,
    test: &'a mut Test<'a, 'f>,
    watchdog: Watchdog,
    fault_point_limit: usize,
    time_limit: Duration,
    /// The runs charged to the budget so far. Starts at 1, for the run without faults.
    planned_runs: usize,
    summary: Summary,
}

impl Exploration<'_, '_> {
    fn run_only(&mut self, plan: FaultPlan) -> Result<(), Failure> {
        let run = self.perform(plan, Panics::Print);
        let report = Report { run: &run, number: 1, planned_runs: 1, shows_all_steps: true };
        if let Some(failure_cause) = &run.cause {
            return Err(report.failed(failure_cause, None));
        }
        if let Some(missed) = run.unreached_fault() {
            return Err(report.missed(missed));
        }
        println!("passed: {}\n{}", report.faults(), report.steps().join("\n"));
        Ok(())
    }

    /// Runs the test without faults, with single faults, with pairs if enabled, and without faults
    /// again. The first run determines where single faults can go, and the limits of later runs.
    fn run_all(&mut self) -> Result<(), Failure> {
        let first = self.run_and_check(FaultPlan::default(), None)?;
        // Recovering from a fault takes extra time and requests, so later runs may use twice as
        // much as the first run did, plus a fixed allowance.
        self.time_limit = self.options.time_limit.unwrap_or(first.elapsed * 2 + HOUR);
        self.fault_point_limit += first.steps.len() * 2;
        if !first.has_fault_targets() {
            return Err(Failure::no_fault_targets());
        }
        if let Some(name) = &first.clientless_process {
            return Err(Failure::process_without_client(name));
        }
        let fault_free = self.baseline(first);
        if fault_free.next_faults.is_empty() {
            return Err(Failure::all_faults_disabled());
        }
        // The run without faults is repeated at the end, to check that the test is repeatable. With
        // a budget of two runs, the second is better spent on a fault.
        let repeats_first_run = self.options.budget.is_none_or(|budget| budget > 2);
        self.planned_runs += usize::from(repeats_first_run);
        let single_fault_runs = self.run_single_faults(&fault_free)?;
        // Pairs: add a second fault to each single-fault run. The list is empty without `pairs()`.
        for (baseline, injection) in self.sample_next_faults(&single_fault_runs) {
            self.run_and_check(baseline.plan.with_fault(injection), Some(baseline))?;
        }
        if repeats_first_run {
            self.run_and_check(FaultPlan::default(), Some(&fault_free))?;
        }
        Ok(())
    }

    /// Runs the test with one fault at a time. If pairs are enabled, returns the runs to which a
    /// second fault can be added.
    fn run_single_faults(&mut self, fault_free: &Baseline) -> Result<Vec<Baseline>, Failure> {
        let mut baselines = Vec::new();
        for (baseline, injection) in self.sample_next_faults(std::slice::from_ref(fault_free)) {
            let run = self.run_and_check(baseline.plan.with_fault(injection), Some(baseline))?;
            // A run that never reached its planned fault has no first fault for a pair.
            if self.options.has_pairs && run.unreached_fault().is_none() {
                baselines.push(self.baseline(run));
            }
        }
        Ok(baselines)
    }

    /// Chooses faults to add to runs that have passed, and charges a run for each to the budget.
    fn sample_next_faults<'b>(&mut self, baselines: &'b [Baseline]) -> Vec<(&'b Baseline, Injection)> {
        let mut candidates: usize = baselines.iter().map(|baseline| baseline.next_faults.len()).sum();
        let mut wanted = self.options.budget.map_or(candidates, |budget| candidates.min(budget - self.planned_runs));
        self.planned_runs += wanted;
        self.summary.skipped += candidates - wanted;
        let mut rng = Rng::new(0);
        let mut sample = Vec::new();
        for baseline in baselines {
            for injection in &baseline.next_faults {
                // Selection sampling: each candidate has the same chance, and the order stays.
                let is_drawn = rng.below(candidates) < wanted;
                candidates -= 1;
                if is_drawn {
                    wanted -= 1;
                    sample.push((baseline, *injection));
                }
            }
        }
        sample
    }

    /// Turns a run that has passed into a baseline, to which only enabled faults can be added.
    fn baseline(&self, run: Run) -> Baseline {
        Baseline::new(run, |injection: &Injection| !self.options.without.contains(&injection.fault))
    }

    /// Makes a run and compares it with `baseline`. Returns the run if it has passed.
    fn run_and_check(&mut self, plan: FaultPlan, baseline: Option<&Baseline>) -> Result<Run, Failure> {
        let run = self.perform(plan, Panics::OnlyRecord);
        let difference = baseline.and_then(|baseline| baseline.difference(&run));
        let report =
            Report { run: &run, number: self.summary.runs, planned_runs: self.planned_runs, shows_all_steps: false };
        if let Some(failure_cause) = &run.cause {
            return Err(report.failed(failure_cause, difference.as_ref()));
        }
        if let Some(difference) = &difference {
            if !self.options.allows_differences {
                return Err(report.differs(difference));
            }
            self.summary.differing += 1;
        }
        Ok(run)
    }

    fn perform(&mut self, plan: FaultPlan, panics: Panics) -> Run {
        let prints_panics = panics == Panics::Print;
        // Outages need an extra fault point: each client's first connect request.
        let explores_outages = !self.options.without.contains(&Fault::Outage);
        let recording = Recording::new(plan, explores_outages, self.fault_point_limit, prints_panics);
        self.watchdog.watch(&recording);
        self.summary.runs += 1;
        Run::perform(self.test, &recording, self.time_limit)
    }
}
