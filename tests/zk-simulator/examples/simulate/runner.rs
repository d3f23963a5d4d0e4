//! Runs a range of seeds on all processors, and shows the progress.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};
use std::panic;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use zk_simulator::sim::{self, Config, Coverage, Failure, Workload};

use crate::args::Args;

const ERASE_LINE: &str = "\r\x1b[K";

thread_local! {
    /// Whether any code has panicked during this thread's current run.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Runs the seeds until none is left. Without `--keep-going`, stops after a failure.
pub(crate) fn run_in_parallel(args: &Args, config: &Config, workload: &'static dyn Workload) -> Totals {
    record_panics();
    let seeds = args.seeds();
    let next_seed = AtomicU64::new(seeds.start);
    let totals = Mutex::new(Totals::default());
    let lock_totals = || totals.lock().unwrap_or_else(PoisonError::into_inner);
    let run_seeds = || {
        while args.keeps_going || lock_totals().failures.is_empty() {
            let seed = next_seed.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            HAS_PANICKED.set(false);
            match sim::run(seed, config, workload) {
                Ok(_) if HAS_PANICKED.get() => lock_totals().record_task_panic(seed),
                Ok(report) => lock_totals().record_success(&report),
                Err(failure) => lock_totals().record_failure(failure),
            }
        }
    };
    thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(run_seeds)).collect();
        let seed_count = seeds.end - seeds.start;
        wait_with_progress(&workers, seed_count, || lock_totals().runs);
    });
    totals.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Sets `HAS_PANICKED` at each panic. A client survives the panic of a background task, so without
/// this, a failed debug assertion there would not fail the run.
fn record_panics() {
    let print_panic = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        HAS_PANICKED.set(true);
        print_panic(info);
    }));
}

/// The combined results of all threads.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) runs: u64,
    /// The coverage of the runs that have passed.
    pub(crate) coverage: Coverage,
    pub(crate) simulated_time: Duration,
    /// The failures by seed, so that thread timing does not affect their order.
    pub(crate) failures: BTreeMap<u64, Failure>,
    /// The seeds of the runs that passed all checks, although a client's background task panicked.
    pub(crate) task_panics: BTreeSet<u64>,
}

impl Totals {
    /// Adds a run, and prints its trace if it has one.
    fn record_success(&mut self, report: &sim::Report) {
        self.runs += 1;
        self.coverage.add(&report.coverage);
        self.simulated_time += report.simulated;
        report.trace.iter().for_each(|line| println!("{line}"));
    }

    fn record_failure(&mut self, failure: Failure) {
        self.runs += 1;
        self.failures.insert(failure.seed, failure);
    }

    fn record_task_panic(&mut self, seed: u64) {
        self.runs += 1;
        self.task_panics.insert(seed);
    }
}

fn wait_with_progress(workers: &[thread::ScopedJoinHandle<'_, ()>], seed_count: u64, finished_runs: impl Fn() -> u64) {
    let is_terminal = std::io::stderr().is_terminal();
    let interval = if is_terminal { Duration::from_millis(200) } else { Duration::from_secs(10) };
    let started = Instant::now();
    let mut last_shown = started;
    while workers.iter().any(|worker| !worker.is_finished()) {
        thread::sleep(Duration::from_millis(20));
        if last_shown.elapsed() > interval {
            last_shown = Instant::now();
            show_progress(finished_runs(), seed_count, started.elapsed(), is_terminal);
        }
    }
    if is_terminal {
        eprint!("{ERASE_LINE}");
    }
}

fn show_progress(done: u64, count: u64, elapsed: Duration, is_terminal: bool) {
    const WIDTH: usize = 40;
    let fraction = done as f64 / count.max(1) as f64;
    let speed = done as f64 / elapsed.as_secs_f64().max(0.001);
    let left = (count - done.min(count)) as f64 / speed.max(0.001);
    if is_terminal {
        let full = ((fraction * WIDTH as f64) as usize).min(WIDTH);
        let bar = "█".repeat(full) + &"░".repeat(WIDTH - full);
        eprint!("{ERASE_LINE}{bar} {done}/{count} seeds, {speed:.0}/s, {left:.0} s left");
    } else {
        eprintln!("{done}/{count} seeds, {speed:.0}/s, {left:.0} s left");
    }
    _ = std::io::stderr().flush();
}
