//! The cases of the workload `contention`: the recipes that workers compete for, and their nodes.

use std::time::Duration;

use bench_harness::SMALL_DATA;
use futures_util::future::try_join_all;
use zk_blocking::{
    Client, Wait,
    code::CreateMode,
    recipes::{Raw, WorkLayout, WorkQueue},
    request::{Create2, Op},
};

use self::Variant::{Baseline, Curator, Kazoo, Plain, Recipe, ZookeeperClient};
use crate::{Result, options::Options, servers::write_in_bulk};

/// The name that selects all cases, and with which the name of each begins.
pub(crate) const WORKLOAD: &str = "contention";

/// The round-trip time of the [`CASES`].
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(10);

/// The initial length of a queue is the base, plus a share for each worker.
const BASE_ITEMS: usize = 500;
const ITEMS_PER_WORKER: usize = 150;

/// A recipe with one set of options.
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The numbers of workers to measure.
    pub(crate) workers: &'static [usize],
    pub(crate) variants: &'static [Variant],
    pub(super) round_trip: Duration,
    nodes: Nodes,
}

/// The code that the workers run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variant {
    /// This project's recipe.
    Recipe,
    /// A minimal implementation: a few client calls, without fault handling.
    Baseline,
    /// One request per write, for comparison with `WriteBatcher`.
    Plain,
    Curator,
    Kazoo,
    /// The crate `zookeeper-client`, whose only recipe is a lock.
    ZookeeperClient,
}

/// The nodes that the runner creates below a run's path before the workers start.
#[derive(Clone, Copy)]
enum Nodes {
    Nothing,
    /// The items of a `Queue` in its native layout, or of Curator's `SimpleDistributedQueue`.
    Queue,
    WorkQueue,
    /// A work queue in each library's own layout, `backlog` times as long as usual. This project's
    /// also gets `delayed` items, which are due during the next day but one.
    Jobs {
        backlog: usize,
        delayed: u32,
    },
    /// A node for each worker.
    PerWorker,
}

const fn case(name: &'static str, title: &'static str, variants: &'static [Variant], nodes: Nodes) -> Case {
    Case { name, title, workers: &[1, 5, 20, 100], variants, round_trip: ROUND_TRIP, nodes }
}

const fn jobs(
    name: &'static str,
    title: &'static str,
    variants: &'static [Variant],
    backlog: usize,
    delayed: u32,
) -> Case {
    Case { workers: &[1, 16], ..case(name, title, variants, Nodes::Jobs { backlog, delayed }) }
}

const fn tasks(name: &'static str, round_trip_ms: u64) -> Case {
    let lock = case(name, "Lock, one session", &[Recipe, Curator, ZookeeperClient], Nodes::Nothing);
    Case { workers: &[1, 400], round_trip: Duration::from_millis(round_trip_ms), ..lock }
}

const fn peak(name: &'static str, round_trip_ms: u64) -> Case {
    let semaphore = case(name, "Semaphore of 50, 400 timed calls a second", &[Recipe, Curator], Nodes::Nothing);
    Case { workers: &[400], round_trip: Duration::from_millis(round_trip_ms), ..semaphore }
}

/// In a title, `among(n)` means that each worker takes a random one of the first `n` items.
pub(super) const CASES: &[Case] = &[
    case("contention-lock-default", "Lock, default options", &[Recipe, Curator], Nodes::Nothing),
    // This lock and the semaphore use the option `fast_handover`.
    case("contention-lock", "Lock", &[Recipe, Baseline, Curator], Nodes::Nothing),
    case("contention-semaphore", "Semaphore of 5", &[Recipe, Curator], Nodes::Nothing),
    case("contention-queue", "Queue, among(8)", &[Recipe, Curator], Nodes::Queue),
    case("contention-work-queue", "WorkQueue, in order", &[Recipe, Baseline], Nodes::WorkQueue),
    case("contention-work-queue-among", "WorkQueue, default", &[Recipe, Baseline], Nodes::WorkQueue),
    jobs("contention-jobs", "Jobs, one session", &[Recipe, Curator, Kazoo], 1, 1_000),
    jobs("contention-jobs-backlog", "Jobs, 10 times the backlog", &[Recipe], 10, 1_000),
    jobs("contention-jobs-delayed", "Jobs, 10 times the delayed", &[Recipe], 1, 10_000),
    Case {
        workers: &[1, 5, 20, 64, 100],
        ..case("contention-number", "AtomicNumber, one session", &[Recipe, Curator], Nodes::Nothing)
    },
    Case {
        workers: &[1, 5, 20, 100, 1000],
        ..case("contention-writes", "WriteBatcher, one session", &[Recipe, Baseline, Plain], Nodes::PerWorker)
    },
];

/// The cases in which many tasks of a session want one lock or semaphore, with default options.
pub(super) const ONE_PATH_CASES: &[Case] = &[
    tasks("contention-tasks-1ms", 1),
    tasks("contention-tasks-10ms", 10),
    peak("contention-peak-1ms", 1),
    peak("contention-peak-10ms", 10),
];

pub(crate) fn all() -> impl Iterator<Item = &'static Case> {
    CASES.iter().chain(ONE_PATH_CASES)
}

impl Variant {
    pub(crate) const ALL: [Self; 6] = [Recipe, Baseline, Curator, Kazoo, ZookeeperClient, Plain];

    /// Returns the client name that stands for this variant in the results and in `--clients`.
    pub(crate) fn client(self) -> &'static str {
        match self {
            Recipe => "zk-tokio-ct",
            Baseline => "baseline",
            Plain => "plain-writes",
            Curator => "curator",
            Kazoo => "kazoo",
            ZookeeperClient => "zookeeper-client-ct",
        }
    }

    pub(super) fn is_selected(self, options: &Options) -> bool {
        options.selects_client(self.client())
    }
}

/// Returns the cases that `--workloads` selects. They run only on a real server (`--real`).
pub(crate) fn selected(options: &Options) -> Vec<&'static Case> {
    let is_named = |case: &Case| options.workloads.iter().any(|name| name == WORKLOAD || name == case.name);
    all().filter(|case| options.uses_real_server && (options.workloads.is_empty() || is_named(case))).collect()
}

impl Case {
    /// Returns the name without `contention-` and a suffix such as `-1ms`. That is the argument of
    /// the client programs.
    pub(super) fn recipe(&self) -> &'static str {
        let name = &self.name[WORKLOAD.len() + 1..];
        name.strip_suffix(&format!("-{}ms", self.round_trip.as_millis())).unwrap_or(name)
    }

    /// Creates the nodes of a run. Returns the number of items, if the recipe is a queue.
    ///
    /// A queue gets only as many items as its workers need, because some clients list all items
    /// each time they take one.
    pub(super) fn prepare(&self, client: &Client, path: &str, variant: Variant, workers: usize) -> Result<Option<u64>> {
        client.create(path, b"").wait()?;
        let items = BASE_ITEMS + workers * ITEMS_PER_WORKER;
        match self.nodes {
            Nodes::Nothing => return Ok(None),
            Nodes::PerWorker => {
                write_in_bulk(client, (0..workers).map(|number| Op::create(format!("{path}/{number}"), &SMALL_DATA)))?;
                return Ok(None);
            }
            Nodes::Queue => fill_queue(client, path, variant, items)?,
            Nodes::WorkQueue => fill_work_queue(client, path, items)?,
            Nodes::Jobs { backlog, delayed } => {
                fill_job_queue(client, path, variant, backlog * items, delayed)?;
                return Ok(Some((backlog * items) as u64));
            }
        }
        Ok(Some(items as u64))
    }
}

fn fill_queue(client: &Client, path: &str, variant: Variant, items: usize) -> Result<()> {
    // Names the items as each queue does: `qn-` for Curator, `e-<UUID>-` for ours.
    let prefix = |item: usize| match variant {
        Curator => format!("{path}/qn-"),
        Recipe | Baseline | Kazoo | ZookeeperClient | Plain => format!("{path}/e-00000000-0000-4000-8000-{item:012x}-"),
    };
    let prefixes: Vec<_> = (0..items).map(prefix).collect();
    let creates = prefixes.iter().map(|prefix| Create2::new(prefix, &SMALL_DATA));
    write_in_bulk(client, creates.map(|create| Op::Create(create.mode(CreateMode::PersistentSequential))))?;
    Ok(())
}

fn fill_work_queue(client: &Client, path: &str, items: usize) -> Result<()> {
    // The baselines claim items by creating nodes below `taken`, so it must exist.
    client.create(&format!("{path}/taken"), b"").wait()?;
    let queue = WorkQueue::new(client, path)?;
    for chunk in vec![&SMALL_DATA[..]; items].chunks(500) {
        queue.put_all(chunk).wait()?;
    }
    Ok(())
}

fn fill_job_queue(client: &Client, path: &str, variant: Variant, items: usize, delayed: u32) -> Result<()> {
    const DAY: Duration = Duration::from_hours(24);
    let queue = WorkQueue::new(client, path)?;
    match variant {
        // In this layout, a batch would be one item.
        Curator => {
            let queue = queue.layout(WorkLayout::Curator);
            try_join_all((0..items).map(|_| queue.put(&SMALL_DATA))).wait()?;
        }
        Kazoo => {
            let queue = queue.layout(WorkLayout::Kazoo);
            vec![&SMALL_DATA[..]; items].chunks(500).try_for_each(|chunk| queue.put_all(chunk).wait())?;
        }
        Recipe | Baseline | ZookeeperClient | Plain => {
            fill_work_queue(client, path, items)?;
            let (queue, data) = (queue.codec(Raw), SMALL_DATA.to_vec().into());
            try_join_all((0..delayed).map(|number| queue.put_after(&data, DAY + DAY * number / delayed))).wait()?;
        }
    }
    Ok(())
}
