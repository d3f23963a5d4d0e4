//! The programs whose costs `table.txt` records. They use the public API with default options, as
//! an application would.
//!
//! A program is an async function. Its `Run` is one simulated run, which provides the clients and
//! measures their costs. `run.scaled(n)` is `n`, unless the test runs with `--scale`.

mod calls;
mod data;
mod elections;
mod holders;
mod jobs;
mod locks;
mod many_writes;
mod membership;
mod queues;
mod views;

use futures_util::future::LocalBoxFuture;
use zk_proto::{
    client::Client,
    recipes::{Lock, LockStatus},
};

use self::many_writes::Pace;
use crate::run::{Fallible, Run, ensure, with_background};

#[derive(Clone, Copy)]
pub(crate) struct Program {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&Run) -> LocalBoxFuture<'_, Fallible>,
}

/// Defines `PROGRAMS`. The row `"name" => function[argument]` runs `function(run, argument)`. The
/// argument is optional. For wrappers such as `one_client`, it is the program to wrap.
macro_rules! programs {
    ($($name:literal => $function:path $([$argument:expr])?,)*) => {
        pub(crate) const PROGRAMS: &[Program] = &[$(Program { name: $name, run: |run| Box::pin($function(run $(, $argument)?)) }),*];
    };
}

programs! {
    "reads" => one_client[calls::steady_reads],
    "writes" => one_client[calls::steady_writes],
    "read-burst" => one_client[calls::read_burst],
    "large-then-small" => one_client[calls::large_then_small],
    "small-then-large" => one_client[calls::small_then_large],
    "marker" => one_client[calls::small_write_burst],
    "close" => one_client[calls::close],
    "holder-writes" => with_lock[calls::steady_writes],
    "holder-burst" => with_lock[calls::large_write_burst],

    "holder-cache" => with_lock[views::large_cache],
    "changed-cache" => with_lock[views::changed_cache],
    "mixed-cache" => with_lock_and_reads[views::large_cache],
    "mixed-walk" => with_lock_and_reads[data::large_walk],
    "mixed-release" => with_lock_and_reads[views::large_release],
    "small-cache" => one_client[views::small_cache],
    "node-cache" => views::node_cache,
    "shared-value" => views::shared_value,
    "shared-map" => views::shared_map,
    "releases" => views::releases,
    "cache-waits" => one_client[views::cache_waits],
    "caught-up" => one_client[views::caught_up],

    "lock" => locks::lock,
    "rw-lock" => locks::rw_lock,
    "multi-lock" => locks::multi_lock,
    "semaphore" => locks::semaphore,
    "fenced-writes" => locks::fenced_writes,
    "time-lease" => locks::time_lease,
    "lock-tasks" => one_client[holders::tasks_share_a_lock],
    "lock-retake" => one_client[holders::try_after_drop],
    "lock-revoke" => holders::revocation,
    "rw-lock-tries" => holders::rw_lock_tries,
    "multi-lock-tries" => holders::multi_lock_tries,
    "semaphore-tries" => holders::simultaneous_tries,
    "semaphore-many" => holders::several_leases,

    "leader-latch" => elections::latch,
    "leader-observer" => elections::observers,
    "leader-jobs" => elections::jobs,
    "leader-terms" => elections::terms,

    "jobs-backlog" => jobs::backlog,
    "jobs-delayed" => jobs::delayed,
    "jobs-periodic" => jobs::periodic,

    "members" => membership::group,
    "kept-node" => membership::kept_node,
    "discovery" => membership::discovery,
    "discovery-deploy" => membership::rolling_deploy,
    "partitioner" => membership::partitioner,
    "barrier" => membership::barrier,
    "double-barrier" => membership::double_barrier,

    "queue-idle" => queues::idle,
    "queue-polling" => queues::polling,
    "queue-single" => queues::work[queues::SINGLE_ITEMS],
    "queue-batch" => queues::work[queues::BATCHES],
    "queue-backlog" => queues::work[queues::BACKLOG],
    "queue-100-single" => queues::work[queues::LARGE_POOL],
    "queue-100-batch" => queues::work[queues::LARGE_POOL_BATCHES],
    "queue-failing" => queues::failing_worker,
    "queue-requeue" => queues::requeue,
    "queue-flood" => queues::flood,
    "queue-deploy" => queues::deploy,
    "queue-plain" => queues::plain,
    "queue-priority" => queues::priority,
    "queue-delay" => queues::delay,
    "queue-id" => queues::id,

    "put-burst" => many_writes::puts[Pace::Burst],
    "put-steady" => many_writes::puts[Pace::Steady],
    "update-burst" => many_writes::updates[Pace::Burst],
    "update-steady" => many_writes::updates[Pace::Steady],
    "idempotent-burst" => many_writes::idempotent_creates[Pace::Burst],
    "idempotent-steady" => many_writes::idempotent_creates[Pace::Steady],
    "protected-burst" => many_writes::protected_creates[Pace::Burst],
    "protected-steady" => many_writes::protected_creates[Pace::Steady],

    "counter" => data::counter,
    "id-allocator" => data::id_allocator,
    "update" => data::updates,
    "transact" => data::transactions,
    "walk" => one_client[data::small_walk],
    "bulk-writes" => with_lock[data::bulk_writes],
    "write-batcher" => with_lock[data::write_batcher],
}

async fn one_client(run: &Run, program: impl AsyncFn(&Run, &Client) -> Fallible) -> Fallible {
    program(run, &run.connect_client().await?).await
}

/// Runs a program whose client holds a lock, and must keep it.
async fn with_lock(run: &Run, program: impl AsyncFn(&Run, &Client) -> Fallible) -> Fallible {
    let client = run.connect_client().await?;
    let guard = Lock::new(&client, "/held")?.acquire().await?;
    program(run, &client).await?;
    // A disconnect makes the guard `InDoubt`. The sleep gives the guard time to become `Held`
    // again.
    run.sleep_ms(1_500).await;
    ensure(guard.status() == LockStatus::Held, "the lock is lost")
}

/// As [`with_lock`], while the client also makes 250 small reads a second. Their replies make the
/// client's flow control allow more requests in flight.
async fn with_lock_and_reads(run: &Run, program: impl AsyncFn(&Run, &Client) -> Fallible) -> Fallible {
    with_lock(run, async |run, client| with_background(read_for_ever(run, client), program(run, client)).await).await
}

async fn read_for_ever(run: &Run, client: &Client) -> Fallible {
    // Dropping a read would withdraw it.
    let mut reads = Vec::new();
    loop {
        reads.extend((0..5).map(|_| client.get_data("/").send()));
        run.sleep_ms(20).await;
    }
}
