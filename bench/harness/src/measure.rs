//! Measures time for each operation or byte, and the resources of this process. Linux only.

use std::{
    fmt::Display,
    fs,
    time::{Duration, Instant},
};

use cpu_time::ProcessTime;
use rlimit::Resource;

use crate::{Args, LARGE_BYTES};

/// Prints one result for the runner.
pub fn print_metric(name: &str, value: impl Display) {
    println!("{name} {value}");
}

/// A running measurement.
#[derive(Debug)]
pub struct Measurement {
    cpu: Duration,
    began: Instant,
    segments: u64,
}

impl Measurement {
    /// Starts a measurement.
    pub fn begin() -> Self {
        Self { segments: sent_segments(), began: Instant::now(), cpu: cpu_time() }
    }

    /// Ends the measurement. Returns the processor time and the elapsed time.
    pub fn end(self) -> (Duration, Duration) {
        (cpu_time() - self.cpu, self.began.elapsed())
    }

    /// Ends the measurement, and prints processor time and throughput. Workloads with large nodes
    /// count megabytes. All others count operations, and also print the TCP segments.
    pub fn print(self, args: &Args) {
        let segments_before = self.segments;
        let (cpu, wall) = self.end();
        if args.workload.is_large() {
            let megabytes = (args.operations * LARGE_BYTES) as f64 / 1e6;
            print_metric("cpu_us_per_mb", cpu.as_secs_f64() * 1e6 / megabytes);
            print_metric("mb_per_s", megabytes / wall.as_secs_f64());
        } else {
            let operations = args.operations as f64;
            print_metric("cpu_us_per_op", cpu.as_secs_f64() * 1e6 / operations);
            print_metric("ops_per_s", operations / wall.as_secs_f64());
            print_metric("segments_per_op", (sent_segments() - segments_before) as f64 / operations);
        }
    }

    /// Ends the measurement, and prints the cost of setting a watch. `bytes_before` is the result
    /// of [`resident_bytes`] before the watches were set.
    pub fn print_watches(self, args: &Args, bytes_before: u64) {
        let (cpu, _) = self.end();
        print_metric("register_cpu_us", cpu.as_secs_f64() * 1e6 / args.operations as f64);
        print_metric("bytes_per_watch", resident_bytes().saturating_sub(bytes_before) as f64 / args.operations as f64);
    }

    /// Ends the measurement, and prints the cost of an event. One event is expected per operation,
    /// and `events` is how many have arrived.
    pub fn print_events(self, args: &Args, events: usize) {
        let (cpu, _) = self.end();
        print_metric("event_cpu_us", cpu.as_secs_f64() * 1e6 / args.operations as f64);
        print_metric("events", events);
    }

    /// Ends the measurement, and prints the cost of reading a tree. `count_nodes` returns how many
    /// nodes the client has, with their data. It runs afterwards, so its cost is not measured.
    pub fn print_tree(self, count_nodes: impl FnOnce() -> usize) {
        let segments_before = self.segments;
        let (cpu, wall) = self.end();
        let segments = sent_segments() - segments_before;
        let nodes = count_nodes();
        print_metric("cache_ms", wall.as_secs_f64() * 1e3);
        print_metric("cache_cpu_us_per_node", cpu.as_secs_f64() * 1e6 / nodes as f64);
        print_metric("segments_per_node", segments as f64 / nodes as f64);
        print_metric("nodes", nodes);
    }
}

/// The latencies of single operations.
#[derive(Debug, Default)]
pub struct Latencies(Vec<Duration>);

impl Latencies {
    /// Allocates room for `count` latencies.
    pub fn with_capacity(count: usize) -> Self {
        Self(Vec::with_capacity(count))
    }

    /// Adds a latency.
    pub fn record(&mut self, latency: Duration) {
        self.0.push(latency);
    }

    /// Adds the latencies of another task.
    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns the median of one or more latencies.
    pub fn median(mut self) -> Duration {
        self.0.sort_unstable();
        self.0[self.0.len() / 2]
    }

    /// Prints the percentiles, if there are latencies.
    pub fn print_percentiles(mut self) {
        self.0.sort_unstable();
        for (name, percent) in [("p50_us", 50), ("p99_us", 99)] {
            if let Some(latency) = self.0.get(self.0.len() * percent / 100) {
                print_metric(name, latency.as_secs_f64() * 1e6);
            }
        }
    }
}

/// Measures every sixteenth operation, because reading the clock costs as much as encoding a few
/// requests.
#[derive(Debug, Default)]
pub struct LatencySampler {
    count: u32,
    began: Option<Instant>,
    latencies: Latencies,
}

impl LatencySampler {
    /// Marks the start of an operation.
    pub fn begin(&mut self) {
        let is_sampled = self.count.is_multiple_of(16);
        self.began = is_sampled.then(Instant::now);
        self.count += 1;
    }

    /// Marks the end of the operation.
    pub fn end(&mut self) {
        if let Some(began) = self.began.take() {
            self.latencies.record(began.elapsed());
        }
    }

    /// Returns the latencies.
    pub fn into_latencies(self) -> Latencies {
        self.latencies
    }
}

/// Returns the processor time of this process, with all its threads and its time in the kernel.
pub fn cpu_time() -> Duration {
    ProcessTime::now().as_duration()
}

/// Returns how many TCP segments this machine has sent. On loopback, that includes the server's
/// replies and the acknowledgements of both sides.
fn sent_segments() -> u64 {
    let counters = fs::read_to_string("/proc/net/snmp").expect("/proc is mounted");
    // One line has the names of TCP's counters, and the next one has their values.
    let mut lines = counters.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let (names, values) = lines.next().zip(lines.next()).expect("the kernel counts TCP segments");
    let sent = names.zip(values).find(|(name, _)| *name == "OutSegs");
    sent.and_then(|(_, value)| value.parse().ok()).expect("the counters include OutSegs")
}

/// Returns the resident memory of this process.
pub fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("/proc is mounted");
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"));
    let kilobytes: u64 = resident.and_then(|text| text.parse().ok()).expect("the status has a VmRSS line");
    kilobytes * 1024
}

/// Returns the number of threads of this process.
pub fn thread_count() -> usize {
    fs::read_dir("/proc/self/task").map_or(0, Iterator::count)
}

/// Raises the limit of open files as far as the system allows.
pub fn raise_file_limit() {
    if let Ok((_, hard_limit)) = Resource::NOFILE.get() {
        _ = Resource::NOFILE.set(hard_limit, hard_limit);
    }
}
