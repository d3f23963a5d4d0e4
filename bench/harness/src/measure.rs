//! Measures time for each operation or byte.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use crate::system::cpu_time;

/// Prints one result for the runner.
pub fn print_metric(name: &str, value: impl Display) {
    println!("{name} {value}");
}

/// A running measurement.
#[derive(Debug)]
pub struct Measure {
    cpu: Duration,
    began: Instant,
}

impl Measure {
    /// Starts a measurement.
    pub fn begin() -> Self {
        Self { began: Instant::now(), cpu: cpu_time() }
    }

    /// Ends the measurement. Returns the processor time and the elapsed time.
    pub fn end(self) -> (Duration, Duration) {
        (cpu_time() - self.cpu, self.began.elapsed())
    }

    /// Ends the measurement, and prints the cost of an operation.
    pub fn print_per_operation(self, operations: usize) {
        let (cpu, wall) = self.end();
        print_metric("cpu_us_per_op", cpu.as_secs_f64() * 1e6 / operations as f64);
        print_metric("ops_per_s", operations as f64 / wall.as_secs_f64());
    }

    /// Ends the measurement, and prints the cost of a megabyte of payload.
    pub fn print_per_megabyte(self, bytes: usize) {
        let (cpu, wall) = self.end();
        let megabytes = bytes as f64 / 1e6;
        print_metric("cpu_us_per_mb", cpu.as_secs_f64() * 1e6 / megabytes);
        print_metric("mb_per_s", megabytes / wall.as_secs_f64());
    }
}

/// The latencies of single operations.
#[derive(Debug, Default)]
pub struct Latencies(Vec<Duration>);

impl Latencies {
    /// Allocates room for this many.
    pub fn with_capacity(count: usize) -> Self {
        Self(Vec::with_capacity(count))
    }

    /// Adds a latency.
    pub fn note(&mut self, latency: Duration) {
        self.0.push(latency);
    }

    /// Adds the latencies of another task.
    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Prints the percentiles.
    pub fn print_metric(mut self) {
        self.0.sort_unstable();
        for (name, share) in [("p50_us", 0.5), ("p90_us", 0.9), ("p99_us", 0.99), ("p999_us", 0.999)] {
            let index = (self.0.len() as f64 * share) as usize;
            let latency = self.0.get(index.min(self.0.len().saturating_sub(1)));
            print_metric(name, latency.copied().unwrap_or_default().as_secs_f64() * 1e6);
        }
    }
}

/// Measures every sixteenth operation, because reading the clock costs as much as encoding a few
/// requests.
#[derive(Debug, Default)]
pub struct Sampled {
    count: u32,
    began: Option<Instant>,
    latencies: Latencies,
}

impl Sampled {
    /// Notes that an operation begins.
    pub fn begin(&mut self) {
        self.began = self.count.is_multiple_of(16).then(Instant::now);
        self.count += 1;
    }

    /// Notes that it has ended.
    pub fn end(&mut self) {
        if let Some(began) = self.began.take() {
            self.latencies.note(began.elapsed());
        }
    }

    /// Returns the latencies.
    pub fn into_latencies(self) -> Latencies {
        self.latencies
    }
}
