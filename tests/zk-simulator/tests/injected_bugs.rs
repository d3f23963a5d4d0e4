//! Checks that the simulator finds each injected bug in `tests/zk-tests/injected-bugs`, with the
//! same workloads that check the client in CI. `.ci/nightly injected-bugs` builds and runs this.
//!
//! A build with `--cfg zk_broken` contains the bugs, and `injected_bugs::set` switches one on by name.
//! That switch is thread-local, so each thread can search for a different bug.
#![cfg(zk_broken)]

use std::env;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use zk_proto::injected_bugs::{self, BUGS, was_reached};
use zk_simulator::sim::{Config, Workload, run, workload};

/// The number of seeds within which an injected bug must be found.
const SEEDS: u64 = 2_000;

/// Returns the number of runs of a workload in `.ci/test`.
fn runs_in_ci(workload: &dyn Workload) -> u64 {
    if workload.name() == "mixed" { 300 } else { 50 }
}

/// The group of bugs that depend on thread interleavings, so the simulator cannot find them.
/// `.ci/nightly interleavings` does.
const THREAD_RACE_GROUP: &str = "handovers";

/// The group of bugs that only make the client do extra work. They violate no invariant, so they
/// are left to the cost table, the test that checks what each operation costs.
const EXTRA_COST_GROUP: &str = "costs";

/// Bugs that the simulator need not catch, because an application rarely sees them.
const RARELY_VISIBLE: &[&str] = &[
    // The client delivers everything from one socket read at once. By the time the caller runs, it
    // usually has both. The session's own tests find this bug.
    "delivers a reply before an earlier watch event",
    // About one seed in thousands has this case, and any change of the client can lose that seed.
    // The test `an_ack_whose_late_copy_overtakes_its_resend_is_unknown` scripts it.
    "late write: takes the failure of a resent ack as final",
];

struct Outcome {
    bug: &'static str,
    /// Whether any run executed the buggy code.
    was_reached: bool,
    /// The first seed that finds the bug, and the message of its failure.
    caught: Option<(u64, String)>,
    /// Whether that seed is among those that `.ci/test` runs.
    is_found_in_ci: bool,
}

impl Outcome {
    fn is_as_expected(&self) -> bool {
        self.was_reached && (self.caught.is_some() || RARELY_VISIBLE.contains(&self.bug))
    }
}

fn search_for(bug: &'static str, workload: &dyn Workload) -> Outcome {
    injected_bugs::set(Some(bug));
    let config = Config::default();
    let caught = (0..SEEDS).find_map(|seed| Some((seed, run(seed, &config, workload).err()?.to_string())));
    let was_reached = was_reached();
    injected_bugs::set(None);
    if let Some((seed, _)) = &caught {
        let control = run(*seed, &config, workload).err();
        assert!(control.is_none(), "seed {seed} of {} fails without {bug:?} too: {control:?}", workload.name());
    }
    let is_found_in_ci = caught.as_ref().is_some_and(|(seed, _)| *seed < runs_in_ci(workload));
    Outcome { bug, was_reached, caught, is_found_in_ci }
}

/// Returns the bugs to search for, each with the workload that must find it. `BUGS` groups the
/// bugs by workload name. If `ZK_INJECTED_BUGS` is set, returns only the groups that it lists.
fn selected() -> Vec<(&'static str, &'static dyn Workload)> {
    let named = env::var("ZK_INJECTED_BUGS").unwrap_or_default();
    let named: Vec<&str> = named.split_whitespace().collect();
    for name in &named {
        assert!(BUGS.iter().any(|(listed, _)| listed == name), "no injected bugs are listed for a workload {name}");
    }
    let is_selected = |name: &str| {
        ![THREAD_RACE_GROUP, EXTRA_COST_GROUP].contains(&name) && (named.is_empty() || named.contains(&name))
    };
    let of_workload = |(name, bugs): &(&str, &'static [&'static str])| {
        let workload = workload(name).unwrap_or_else(|| panic!("no workload is called {name}"));
        bugs.iter().map(move |bug| (*bug, workload))
    };
    BUGS.iter().filter(|(name, _)| is_selected(name)).flat_map(of_workload).collect()
}

/// Searches for the bugs on all cores, and prints each outcome.
fn search_in_parallel(bugs: &[(&'static str, &'static dyn Workload)]) -> Vec<Outcome> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut outcomes = Vec::new();
        while let Some((bug, workload)) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let outcome = search_for(bug, *workload);
            let how = match &outcome.caught {
                Some((seed, failure)) => format!("seed {seed}: {failure}"),
                None => "NOT CAUGHT".to_owned(),
            };
            // "NEVER REACHED" means that no run executed the buggy code.
            eprintln!("{bug:?}: {how}{}", if outcome.was_reached { "" } else { ", NEVER REACHED" });
            outcomes.push(outcome);
        }
        outcomes
    };
    let threads = thread::available_parallelism().map_or(2, usize::from);
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
    })
}

#[test]
fn the_simulator_finds_every_injected_bug() {
    let bugs = selected();
    let outcomes = search_in_parallel(&bugs);

    let missed_by_ci = outcomes.iter().filter(|outcome| !outcome.is_found_in_ci);
    eprintln!("not found by the runs of CI: {:#?}", missed_by_ci.map(|outcome| outcome.bug).collect::<Vec<_>>());

    let missed = outcomes.iter().filter(|outcome| !outcome.is_as_expected());
    let missed: Vec<&str> = missed.map(|outcome| outcome.bug).collect();
    assert!(!outcomes.is_empty(), "no injected bugs were selected");
    assert!(missed.is_empty(), "bugs not executed or not caught within {SEEDS} seeds: {missed:?}");
}

/// `.ci/checks/same-runs` compares the digests (hashes) of runs to detect changed behaviour. So a
/// digest must change even if the new behaviour violates no invariant.
#[test]
fn a_mistake_changes_the_digest_of_a_run_that_still_passes() {
    let locks = workload("locks").expect("there is such a workload");
    let digest = |seed, bug| {
        injected_bugs::set(bug);
        run(seed, &Config::default(), locks).ok().map(|report| report.digest)
    };
    // Any bug would do that changes the client's behaviour but lets some runs pass.
    let bug = Some("liveness: takes only handshakes as proof that the session lives");

    // The digests with and without the bug, for each seed that passes both times.
    let passing = (0..20).filter_map(|seed| digest(seed, bug).zip(digest(seed, None)));

    assert!(passing.filter(|(with, without)| with != without).count() > 0);
}
