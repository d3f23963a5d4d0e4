//! The workloads, with their numbers of operations and their placement on processor cores.

use std::time::Duration;

use bench_harness::{TREE_CHILDREN, WINDOW, Workload};

use crate::{Result, clients::Speed, contention::cases, fleet, options::Options};

/// `--scale` does not reduce a workload below this.
const MIN_OPERATIONS: usize = 16;

/// A fast client performs this many times as many operations as a medium one.
const FAST_TO_MEDIUM_RATIO: usize = 5;

/// How a workload is run, and which metrics its table shows.
pub(crate) struct Plan {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) workload: Workload,
    /// The number of operations for fast clients.
    operations: usize,
    /// The number of operations for clients that are a hundred times slower, so that they do not
    /// take most of the time.
    slow_operations: usize,
    pub(crate) placement: Placement,
    /// What a proxy adds to each round trip. Without a proxy, a round trip takes about 0.1 ms.
    pub(crate) delay: Option<Duration>,
    /// The columns of the result table. Clients are ranked by the first.
    pub(crate) metrics: &'static [Metric],
}

/// A number that clients print.
#[derive(Clone, Copy)]
pub(crate) struct Metric {
    pub(crate) key: &'static str,
    pub(crate) title: &'static str,
    pub(crate) decimals: usize,
}

/// The processor cores of client and server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    /// Both on one core, because waking a second core takes far longer than the client's own work.
    SharedCore,
    /// The server has a core of its own, and so has the client, unless it uses several threads.
    SeparateCores,
    /// The server has a core of its own, and the client may use all.
    ClientOnAllCores,
}

const fn metric(key: &'static str, title: &'static str, decimals: usize) -> Metric {
    Metric { key, title, decimals }
}

const CPU: Metric = metric("cpu_us_per_op", "CPU µs/op", 3);
const RATE: Metric = metric("ops_per_s", "ops/s", 0);
const SEGMENTS: Metric = metric("segments_per_op", "TCP segments/op", 3);
const P50: Metric = metric("p50_us", "p50 µs", 1);
const P99: Metric = metric("p99_us", "p99 µs", 1);
const CPU_PER_MB: Metric = metric("cpu_us_per_mb", "CPU µs/MB", 0);
const MB_PER_SECOND: Metric = metric("mb_per_s", "MB/s", 0);

const REWATCH_METRICS: &[Metric] = &[
    metric("rewatch_ms", "ms until all are set", 2),
    metric("rewatch_cpu_ms", "CPU ms", 1),
    metric("events", "events", 0),
];

const READS: Plan = Plan {
    name: "reads",
    title: "Reads: 1000 of 100 bytes in flight",
    workload: Workload::Reads,
    operations: 1_000_000,
    slow_operations: 20_000,
    placement: Placement::SeparateCores,
    delay: None,
    metrics: &[CPU, RATE, SEGMENTS],
};

const TASKS: Plan = Plan {
    name: "tasks",
    title: "Tasks: 256 tasks or threads share a session, each reads one by one",
    workload: Workload::Tasks,
    // Both counts divide evenly among the 256 tasks.
    operations: 512_000,
    slow_operations: 20_480,
    placement: Placement::ClientOnAllCores,
    delay: None,
    metrics: &[CPU, RATE, P50, P99, SEGMENTS],
};

const LARGE_READS: Plan = Plan {
    name: "large-reads",
    title: "Large reads: 512 kB, 8 in flight, dropped at once",
    workload: Workload::LargeReads,
    operations: 800,
    slow_operations: 200,
    placement: Placement::SeparateCores,
    delay: None,
    metrics: &[CPU_PER_MB, MB_PER_SECOND],
};

/// Compares single reads with reads that are combined into `multiRead` requests (*bundles*).
const BUNDLES: Plan = Plan {
    name: "bundles",
    title: "Bundles: 100,000 different nodes of 100 bytes, 1000 reads in flight",
    workload: Workload::Bundles,
    operations: 100_000,
    slow_operations: 100_000,
    placement: Placement::ClientOnAllCores,
    delay: None,
    metrics: &[
        metric("single_per_s", "single reads/s", 0),
        metric("bundled_per_s", "combined reads/s", 0),
        metric("bundled_ratio", "× single", 1),
    ],
};

const TREE: Plan = Plan {
    name: "tree",
    title: "Tree: 50,000 nodes of 100 bytes, until a cache has them",
    workload: Workload::Tree,
    // With more than 65,535 nodes, CuratorCache 5.4 can report ready before it has all of them.
    operations: 50_000,
    slow_operations: 50_000,
    metrics: &[
        metric("cache_ms", "ms until the cache is ready", 0),
        metric("cache_cpu_us_per_node", "CPU µs/node", 2),
        metric("segments_per_node", "TCP segments/node", 3),
        metric("nodes", "nodes", 0),
    ],
    ..BUNDLES
};

pub(crate) const PLANS: &[Plan] = &[
    Plan {
        name: "latency",
        title: "Latency: one read of 100 bytes at a time",
        workload: Workload::OneByOne,
        operations: 20_000,
        slow_operations: 3000,
        placement: Placement::SharedCore,
        delay: None,
        metrics: &[P50, P99, CPU],
    },
    READS,
    Plan { name: "writes", title: "Writes: 1000 of 100 bytes in flight", workload: Workload::Writes, ..READS },
    TASKS,
    Plan {
        name: "mix",
        title: "Mix: 256 tasks or threads share a session, a tenth of their calls are writes",
        workload: Workload::Mix,
        ..TASKS
    },
    Plan {
        name: "threads",
        title: "Threads: 256 threads share a session, each reads one by one",
        workload: Workload::Threads,
        ..TASKS
    },
    LARGE_READS,
    Plan {
        name: "large-writes",
        title: "Large writes: 512 kB, 8 in flight",
        workload: Workload::LargeWrites,
        ..LARGE_READS
    },
    Plan {
        name: "watches",
        title: "Watches: 100,000 one-shot watches, which all fire",
        workload: Workload::Watches,
        operations: 100_000,
        metrics: &[
            metric("event_cpu_us", "CPU µs/event", 3),
            metric("register_cpu_us", "CPU µs/watch set", 3),
            metric("bytes_per_watch", "bytes/watch", 0),
            metric("events", "events", 0),
        ],
        ..READS
    },
    Plan {
        name: "idle",
        title: "Idle: 1000 sessions in one process",
        workload: Workload::Idle,
        operations: 1000,
        slow_operations: 200,
        placement: Placement::ClientOnAllCores,
        delay: None,
        metrics: &[
            metric("cpu_us_per_ping", "CPU µs/ping", 1),
            metric("bytes_per_session", "bytes/session", 0),
            metric("threads", "threads", 0),
        ],
    },
    Plan {
        name: "rewatch",
        title: "Rewatch: 100,000 watches, the server closes the connection",
        workload: Workload::Rewatch,
        operations: 100_000,
        metrics: REWATCH_METRICS,
        ..READS
    },
    Plan { name: "tls-reads", title: "Reads over TLS", workload: Workload::TlsReads, operations: 500_000, ..READS },
    Plan {
        name: "tls-large-reads",
        title: "Large reads over TLS",
        workload: Workload::TlsLargeReads,
        operations: 3000,
        ..LARGE_READS
    },
    Plan {
        name: "tls-large-writes",
        title: "Large writes over TLS",
        workload: Workload::TlsLargeWrites,
        operations: 3000,
        ..LARGE_READS
    },
    Plan {
        name: "burst-50ms",
        title: "Burst: 1000 reads at once after an idle second, with a round trip of 50 ms",
        workload: Workload::Burst,
        operations: WINDOW,
        slow_operations: WINDOW,
        placement: Placement::ClientOnAllCores,
        delay: Some(Duration::from_millis(50)),
        metrics: &[metric("burst_ms", "ms", 0)],
    },
    BUNDLES,
    Plan {
        name: "bundles-1ms",
        title: "Bundles, with a round trip of 1 ms",
        delay: Some(Duration::from_millis(1)),
        ..BUNDLES
    },
    Plan {
        name: "bundles-5ms",
        title: "Bundles, with a round trip of 5 ms",
        delay: Some(Duration::from_millis(5)),
        ..BUNDLES
    },
    TREE,
    Plan { name: "tree-1ms", title: "Tree, with a round trip of 1 ms", delay: Some(Duration::from_millis(1)), ..TREE },
    Plan { name: "tree-5ms", title: "Tree, with a round trip of 5 ms", delay: Some(Duration::from_millis(5)), ..TREE },
    Plan {
        name: "bulk",
        title: "Bulk: 50,000 nodes of 100 bytes are created and deleted",
        workload: Workload::Bulk,
        operations: 50_000,
        slow_operations: 50_000,
        placement: Placement::ClientOnAllCores,
        delay: None,
        metrics: &[
            metric("create_ms", "ms to create", 0),
            metric("delete_ms", "ms to delete", 0),
            metric("create_each_ms", "ms to create one by one", 0),
            metric("delete_each_ms", "ms to delete one by one", 0),
        ],
    },
];

impl Plan {
    /// Returns the name without its delay suffix: `tree` for `tree-5ms`.
    fn family(&self) -> &'static str {
        match self.name.rsplit_once('-') {
            Some((family, _)) if self.delay.is_some() => family,
            _ => self.name,
        }
    }

    /// Returns how many operations a client of this speed performs.
    pub(crate) fn operations(&self, speed: Speed, options: &Options) -> usize {
        let scaled = |operations: usize| (operations as f64 * options.scale) as usize;
        if self.workload.needs_real_server() {
            // `tree` needs at least one parent with its children. The other real-server workloads
            // use the same minimum.
            return scaled(self.operations).max(TREE_CHILDREN + 1);
        }
        // The cost per watch or session depends on how many there are. So these workloads ignore
        // `--scale`, and all but the slowest clients use the same number.
        if matches!(self.workload, Workload::Watches | Workload::Rewatch | Workload::Idle) {
            return if speed == Speed::Slow { self.slow_operations } else { self.operations };
        }
        let operations = match speed {
            Speed::Fast if !options.uses_real_server => self.operations,
            // A real server slows a fast client down, so that client counts as medium.
            Speed::Fast | Speed::Medium => (self.operations / FAST_TO_MEDIUM_RATIO).max(self.slow_operations),
            Speed::Slow => self.slow_operations,
        };
        scaled(operations).max(MIN_OPERATIONS)
    }

    fn runs_on_selected_server(&self, options: &Options) -> bool {
        let runs_on_mock_and_real = matches!(self.name, "latency" | "reads" | "writes" | "tasks" | "mix" | "threads");
        runs_on_mock_and_real || self.workload.needs_real_server() == options.uses_real_server
    }

    fn is_selected(&self, options: &Options) -> bool {
        options.workloads.is_empty() || options.workloads.iter().any(|name| name == self.name || name == self.family())
    }
}

/// Returns the selected workloads, except for `contention` and `fleet`.
///
/// # Errors
///
/// When an unknown workload is selected.
pub(crate) fn selected(options: &Options) -> Result<Vec<&'static Plan>> {
    let mut plans: Vec<_> = PLANS.iter().filter(|plan| plan.runs_on_selected_server(options)).collect();
    reject_unknown_workloads(&plans, options)?;
    plans.retain(|plan| plan.is_selected(options));
    Ok(plans)
}

fn reject_unknown_workloads(plans: &[&Plan], options: &Options) -> Result<()> {
    let mut known: Vec<_> = plans.iter().map(|plan| plan.name).collect();
    if options.uses_real_server {
        // `contention` and `fleet` have no `Plan`, but their names and those of their cases are
        // valid.
        known.push(cases::WORKLOAD);
        known.extend(cases::all().map(|case| case.name));
        known.push(fleet::WORKLOAD);
        known.extend(fleet::events::EVENTS.iter().map(|event| event.name));
    }
    if let Some(unknown) = options.workloads.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(format!("no workload {unknown:?}; there are {}", known.join(", ")).into());
    }
    Ok(())
}

pub(crate) fn find(name: &str) -> Option<&'static Plan> {
    PLANS.iter().find(|plan| plan.name == name)
}
