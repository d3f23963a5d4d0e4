//! The conformance suite as a test binary. It has one test for each scenario and [`Setting`].
//!
//! Scenarios come in groups, and each group tests one [`Layer`]: the adapter, the protocol core or
//! the recipes. The layer decides in which settings the group runs.
//!
//! A *default run* has no arguments that select tests. It includes some tests always, some never,
//! and a sample of the rest.

use std::{
    any::Any,
    collections::BTreeSet,
    env,
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use libtest_mimic::{Arguments, Completion, Failed, Trial};

use super::{
    Adapter, AdapterWithIo, Need, Setting, TestContext, context,
    group::{Group, Layer, Scenario, ScenarioFuture},
    process,
    setting::ServerKind,
    table::GROUPS,
};

/// The sample of a default run has about one test in this many.
const SAMPLE_ONE_IN: u64 = 50;

/// Runs one scenario on an adapter, in a setting.
type ScenarioRunner<A> = fn(A, Setting, fn(TestContext) -> ScenarioFuture);

/// The suite for one adapter, as a test binary with `harness = false` in its manifest:
///
/// ```no_run
/// # use std::{future::Future, pin::Pin, process::ExitCode};
/// # use zk_proto::client::{Driver, Runtime};
/// use zk_testing::conformance::Suite;
/// # use zk_testing::conformance::Adapter;
/// #
/// # struct Mine;
/// # impl Runtime for Mine {
/// #     fn seed(&self) -> [u8; 32] { [0; 32] }
/// #     fn start(&self, _: Driver) {}
/// # }
/// # struct OnMine;
/// # impl Adapter for OnMine {
/// #     fn runtime(&self) -> &dyn Runtime { &Mine }
/// #     fn block_on(&self, _: Pin<Box<dyn Future<Output = ()> + '_>>) {}
/// #     fn spawn(&self, _: Pin<Box<dyn Future<Output = ()> + Send>>) {}
/// # }
///
/// fn main() -> ExitCode {
///     Suite::new(|| OnMine).run()
/// }
/// ```
///
/// Arguments and output are those of the standard test harness. A filter runs all scenarios that
/// match, and `--include-ignored` runs everything. Scenarios that a server does not support are
/// reported as ignored, with the reason.
///
/// Without arguments, the suite runs the scenarios in which adapters can differ, and a fixed sample
/// of the others. Set `ZK_TEST_ROTATION` to another number for another sample. A run without
/// arguments omits the most CPU-intensive scenarios, and most of those that start their own real
/// servers.
///
/// On Windows, the suite runs on in-memory servers only. `ZK_TESTING_TIMES=1` lists how long each
/// scenario took.
pub struct Suite<A> {
    adapter: fn() -> A,
    settings: Vec<(Setting, ScenarioRunner<A>)>,
    is_reference: bool,
}

impl<A: Adapter> Suite<A> {
    /// Creates the suite. It calls `adapter` once for each scenario.
    pub fn new(adapter: fn() -> A) -> Self {
        let settings = [
            Setting::Memory,
            Setting::Memory38,
            Setting::MemoryBySingleBytes,
            Setting::MemoryInRandomPieces,
            #[cfg(unix)]
            Setting::Real,
            #[cfg(unix)]
            Setting::RealInRandomPieces,
        ];
        Self { adapter, settings: Vec::new(), is_reference: false }.with_settings(settings, context::run)
    }

    /// Adds in-memory servers that imitate ZooKeeper 3.5, ZooKeeper 3.4 and ClickHouse Keeper. The
    /// fallbacks for these servers are in `zk-proto`, so it is enough to run this on one adapter.
    pub fn on_imitations(self) -> Self {
        self.with_settings([Setting::Memory35, Setting::Memory34, Setting::MemoryKeeper], context::run)
    }

    /// Adds a real ClickHouse Keeper, if `ZK_TEST_KEEPER` names one. Only for the tests of this
    /// repository.
    #[doc(hidden)]
    pub fn on_real_keeper(self) -> Self {
        self.with_settings(crate::ensemble::keeper::is_configured().then_some(Setting::RealKeeper), context::run)
    }

    /// Makes this the reference adapter. Its default run also includes the scenarios that do not
    /// depend on the adapter: those of the recipes, and those on real servers.
    pub fn as_reference(mut self) -> Self {
        self.is_reference = true;
        self
    }

    fn with_settings(mut self, settings: impl IntoIterator<Item = Setting>, runner: ScenarioRunner<A>) -> Self {
        self.settings.extend(settings.into_iter().map(|setting| (setting, runner)));
        self
    }

    /// Runs the tests that the arguments of the process select.
    pub fn run(self) -> ExitCode {
        // Some scenarios start this binary again, to run a client in a process of its own.
        if process::is_child_process() {
            process::main((self.adapter)());
            return ExitCode::SUCCESS;
        }
        let mut arguments = Arguments::from_args();
        arguments.test_threads = arguments.test_threads.or_else(default_thread_count);
        let is_explicit_selection =
            arguments.filter.is_some() || arguments.include_ignored || arguments.ignored || arguments.list;
        let times = ScenarioTimes::default();
        let (trials, skipped) = self.collect_trials(is_explicit_selection, &times);
        let conclusion = libtest_mimic::run(&arguments, trials);
        if skipped > 0 {
            println!(
                "{skipped} more scenarios run with a filter or --include-ignored; ZK_TEST_ROTATION={} chose the sample\n",
                sample_seed()
            );
        }
        times.print();
        conclusion.exit_code()
    }

    /// Returns the tests to run, and the number of scenarios that a default run leaves out.
    fn collect_trials(&self, is_explicit_selection: bool, times: &ScenarioTimes) -> (Vec<Trial>, usize) {
        let mut trials = Vec::new();
        let mut skipped = 0;
        // If ZooKeeper is not installed, a default run skips the settings with real servers. An
        // explicit selection keeps them, so that a requested test fails instead of being skipped.
        let skips_real = !is_explicit_selection && crate::ensemble::skip::without_server();
        for (setting, runner) in &self.settings {
            if skips_real && setting.kind() == ServerKind::Real {
                continue;
            }
            for (group, scenario) in scenarios(*setting) {
                if is_explicit_selection || self.runs_by_default(*setting, group, scenario) {
                    trials.push(trial(self.adapter, *runner, *setting, group, scenario, times));
                } else {
                    skipped += 1;
                }
            }
        }
        (trials, skipped)
    }

    fn runs_by_default(&self, setting: Setting, group: &Group, scenario: &Scenario) -> bool {
        let needs = |need| group.needs.contains(&need) || scenario.needs.contains(&need);
        let is_opt_in =
            needs(Need::OptInForCpuTime) || (needs(Need::OptInOnRealServers) && setting.kind() == ServerKind::Real);
        if is_opt_in {
            return false;
        }
        let always_runs = match (setting, group.layer) {
            (Setting::Memory, Layer::Adapter | Layer::Core) => true,
            // These settings test the adapter's own `Io`, which no other adapter's run covers.
            (Setting::MemoryByIo | Setting::MemoryByIoOfSingleBytes, _) => true,
            // What remains of `Memory` is the recipes, which do no IO themselves. Real servers use
            // the same sockets as in-memory ones. Neither depends on the adapter, so only the
            // reference adapter always runs them.
            (Setting::Memory | Setting::Real, _) => self.is_reference,
            _ => false,
        };
        always_runs || is_in_sample(&test_name(setting, group, scenario))
    }
}

impl<A: AdapterWithIo> Suite<A> {
    /// Adds scenarios that inject faults into the adapter's `Io`: names that resolve to several
    /// addresses, and reads and writes of exactly one byte, which a real network cannot guarantee.
    pub fn through_io(self) -> Self {
        self.with_settings([Setting::MemoryByIo, Setting::MemoryByIoOfSingleBytes], context::run_through_io)
    }

    /// Runs all the scenarios that [`through_io`](Self::through_io) adds, and no others. Call it
    /// from a `#[test]` if the adapter's `Io` is private, so that a test binary cannot use it.
    /// Ignores the arguments of the process.
    ///
    /// # Panics
    ///
    /// If a scenario fails.
    pub fn assert_io_scenarios_pass(adapter: fn() -> A) {
        let suite = Self { adapter, settings: Vec::new(), is_reference: false }.through_io();
        let is_explicit_selection = true;
        let times = ScenarioTimes::default();
        let (trials, _) = suite.collect_trials(is_explicit_selection, &times);
        let arguments = Arguments { test_threads: default_thread_count(), ..Arguments::default() };
        let conclusion = libtest_mimic::run(&arguments, trials);
        times.print();
        assert!(!conclusion.has_failed(), "{} scenarios failed", conclusion.num_failed);
    }
}

/// Returns the scenarios that get a test in this setting.
///
/// A scenario that does not apply gets none, such as one for ensembles on an in-memory server. A
/// scenario that only needs a feature that the server lacks does get a test, which is reported as
/// ignored, with the reason.
fn scenarios(setting: Setting) -> impl Iterator<Item = (&'static Group, &'static Scenario)> {
    let groups = GROUPS.iter().filter(move |group| setting.tests_layer(group.layer));
    let all = groups.flat_map(|group| group.scenarios.iter().map(move |scenario| (group, scenario)));
    all.filter(move |(group, scenario)| {
        // This setting exists only for the scenarios that control name resolution.
        if setting == Setting::MemoryByIo && !group.needs.contains(&Need::Resolver) {
            return false;
        }
        group.needs.iter().chain(scenario.needs).all(|need| need.gets_test_in(setting))
    })
}

fn test_name(setting: Setting, group: &Group, scenario: &Scenario) -> String {
    format!("{}::{}::{}", setting.name(), group.name, scenario.name)
}

fn unsupported_reason(setting: Setting, group: &Group, scenario: &Scenario) -> Option<&'static str> {
    group.needs.iter().chain(scenario.needs).find_map(|need| need.unsupported_reason(setting.kind()))
}

fn trial<A: Adapter>(
    adapter: fn() -> A,
    runner: ScenarioRunner<A>,
    setting: Setting,
    group: &'static Group,
    scenario: &'static Scenario,
    times: &ScenarioTimes,
) -> Trial {
    let name = test_name(setting, group, scenario);
    let times = times.clone();
    Trial::ignorable_test(name.clone(), move || {
        if let Some(reason) = unsupported_reason(setting, group, scenario) {
            return Ok(Completion::ignored_with(reason));
        }
        let start = Instant::now();
        let outcome = run_in_named_thread(name.clone(), move || runner(adapter(), setting, scenario.run));
        times.record(name, start.elapsed());
        outcome.map(|()| Completion::Completed).map_err(Failed::from)
    })
}

/// Runs a test in a thread of this name, so that panic messages begin with it.
///
/// Prints the name of a slow test, as the standard harness does. A scenario that blocks its thread
/// never notices its time limit.
fn run_in_named_thread(name: String, body: impl FnOnce() + Send + 'static) -> Result<(), String> {
    const SLOW: Duration = Duration::from_secs(60);
    let (running, ended) = mpsc::channel::<()>();
    let thread = thread::Builder::new().name(name.clone()).spawn(move || {
        let _running = running;
        body();
    });
    let thread = thread.expect("failed to spawn the test thread");
    if ended.recv_timeout(SLOW) == Err(mpsc::RecvTimeoutError::Timeout) {
        eprintln!("test {name} has been running for over {SLOW:?}");
    }
    thread.join().map_err(|payload| panic_message(&*payload))
}

fn panic_message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied().or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("it panicked").to_owned()
}

/// Returns `RUST_TEST_THREADS`, or else two threads for each processor, because scenarios spend
/// half of their time waiting.
fn default_thread_count() -> Option<usize> {
    let asked = env::var("RUST_TEST_THREADS").ok().and_then(|threads| threads.parse().ok());
    asked.or_else(|| thread::available_parallelism().ok().map(|processors| 2 * processors.get()))
}

fn is_in_sample(test_name: &str) -> bool {
    sample_hash(test_name, sample_seed()).is_multiple_of(SAMPLE_ONE_IN)
}

/// Returns the number that selects the sample: zero, unless a variable sets it.
fn sample_seed() -> u64 {
    let number = env::var("ZK_TEST_ROTATION");
    number.map_or(0, |number| number.parse().expect("ZK_TEST_ROTATION is a number"))
}

/// Returns the FNV-1a hash of `name` and `seed`, without its lowest bits, which FNV mixes
/// poorly.
fn sample_hash(name: &str, seed: u64) -> u64 {
    const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x100_0000_01b3;
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    name.bytes().chain(seed.to_le_bytes()).fold(FNV_OFFSET_BASIS, step) >> 7
}

#[derive(Clone, Default)]
struct ScenarioTimes(Arc<Mutex<Vec<(Duration, String)>>>);

impl ScenarioTimes {
    fn record(&self, name: String, time: Duration) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((time, name));
    }

    fn print(&self) {
        if env::var_os("ZK_TESTING_TIMES").is_none() {
            return;
        }
        let mut times = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        times.sort_unstable_by(|one, other| other.cmp(one));
        for (time, name) in &*times {
            println!("{:9.3} s  {name}", time.as_secs_f64());
        }
    }
}

/// Returns `group::name` for each scenario, for the test that the table is complete.
#[doc(hidden)]
pub fn scenario_names() -> BTreeSet<String> {
    let names = |group: &'static Group| {
        group.scenarios.iter().map(move |scenario| format!("{}::{}", group.name, scenario.name))
    };
    GROUPS.iter().flat_map(names).collect()
}
