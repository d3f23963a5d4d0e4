//! Shows the progress of a run on one line.

use std::io::{IsTerminal, Write, stderr};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::collector::Collector;
use super::schedule::FaultPeriod;

/// A line that is overwritten again and again on a terminal, and printed now and then into a file.
pub(crate) struct Status {
    start_time: Instant,
    duration: Duration,
    is_terminal: bool,
    shown: Instant,
    counted: u64,
}

impl Status {
    pub(crate) fn new(duration: Duration) -> Self {
        let start_time = Instant::now();
        Self { start_time, duration, is_terminal: stderr().is_terminal(), shown: start_time, counted: 0 }
    }

    /// Shows the progress, if the last time was long enough ago.
    pub(crate) fn show(&mut self, collector: &Collector, periods: &[FaultPeriod], violations: usize) {
        let interval = Duration::from_millis(if self.is_terminal { 500 } else { 10_000 });
        let since = self.shown.elapsed();
        if since < interval {
            return;
        }
        let counts = &collector.counts;
        let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let (done, refused, unknown) = (load(&counts.done), load(&counts.refused), load(&counts.unknown));
        let all = done + refused + unknown;
        let rate = (all - self.counted) as f64 / since.as_secs_f64().max(0.001);
        self.shown = Instant::now();
        self.counted = all;
        let faults: Vec<String> = periods
            .iter()
            .filter(|period| period.recovered.is_none())
            .map(|period| match period.to {
                None => format!("{} ({})", period.fault.name(), period.target),
                Some(_) => format!("recovering from: {}", period.fault.name()),
            })
            .collect();
        let faults = if faults.is_empty() { "no fault".to_owned() } else { faults.join(", ") };
        let elapsed = self.start_time.elapsed().as_secs();
        let line = format!(
            "{:>2}:{:02}/{}:{:02}  {rate:>5.0} ops/s  {:>3} under way  {unknown} in doubt  {violations} violations  {faults}",
            elapsed / 60,
            elapsed % 60,
            self.duration.as_secs() / 60,
            self.duration.as_secs() % 60,
            collector.outstanding(),
        );
        if self.is_terminal {
            // A line that wraps cannot be overwritten.
            let line: String = line.chars().take(158).collect();
            eprint!("\r\x1b[K{line}");
        } else {
            eprintln!("{line}");
        }
        // An error about the status line would not help the user.
        _ = stderr().flush();
    }

    /// Prints a line that stays.
    pub(crate) fn interrupt(&mut self, text: &str) {
        self.end();
        eprintln!("{text}");
    }

    pub(crate) fn end(&self) {
        if self.is_terminal {
            eprint!("\r\x1b[K");
        }
    }
}
