//! Workloads of the recipes. Each uses a recipe as programs do, and checks its guarantees against
//! the committed history.
//!
//! Begin with [`script`], which says what a workload consists of, and with [`task`], which has the
//! shared helpers. [`contention`] (locks and semaphores), [`caches`], [`kept`] (nodes that are
//! recreated when lost) and [`queues`] each group related workloads. The other recipes have a
//! module each.
//!
//! Recipes have four defences against late writes (see `ensemble/stall.rs`), and each workload
//! below tests one. In a quarter of these workloads' runs, most injected faults are server stalls.
//!
//! * `barriers`: wait until the write can no longer arrive;
//! * `kept-nodes`: delete the node that the write creates;
//! * `numbers`: the write also creates a marker node, so create that node first to make it fail;
//! * `queues`: resend the write. Each copy creates the same receipt node, so only one succeeds.

/// Defines a workload, each run of which begins with a new [`Script`](script::Script). `must_cover`
/// lists the events that the script must [count](super::Process::count) at least once over many
/// seeds, which shows that it reaches those cases.
macro_rules! workload {
    (
        $(#[$doc:meta])* pub struct $type:ident;
        name: $name:literal,
        script: $script:expr,
        $(runs_on_3_4: $runs_on_3_4:literal,)?
        must_cover: $counters:expr,
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default)]
        pub struct $type;

        impl crate::sim::Workload for $type {
            fn name(&self) -> &'static str {
                $name
            }

            fn counters(&self) -> &'static [&'static str] {
                &$counters
            }

            $(fn runs_on_3_4(&self) -> bool {
                $runs_on_3_4
            })?

            fn begin(&self, _: crate::Rng) -> Box<dyn crate::sim::Application> {
                $script.into_application()
            }
        }
    };
}

mod barriers;
mod caches;
mod catch_up;
mod contention;
mod counter;
mod deletions;
mod elections;
mod idempotent;
mod kept;
mod load;
mod numbers;
mod partitions;
mod periodic_jobs;
mod queues;
mod registry;
mod releases;
mod script;
mod sizes;
mod task;
mod time_leases;
mod values;
mod views;
mod writes;

pub use barriers::Barriers;
pub use caches::{ChildrenCaching, NodeCaching, TreeCaching};
pub use contention::{Holders, Locks, MultiLocks, RwLocks, Semaphores};
pub use deletions::Deletions;
pub use elections::Elections;
pub use idempotent::IdempotentWrites;
pub use kept::{Groups, KeptNodes, Services};
pub use load::Load;
pub use numbers::Numbers;
pub use partitions::Partitions;
pub use periodic_jobs::PeriodicJobs;
pub use queues::{Closes, Jobs, Queues, WorkQueues};
pub use releases::Publishing;
pub use sizes::Sizes;
pub use time_leases::TimeLeases;
pub use values::{Maps, Values};

use super::Workload;

/// All workloads of recipes.
pub(super) const ALL: &[&dyn Workload] = &[
    &Barriers,
    &ChildrenCaching,
    &Closes,
    &Deletions,
    &Elections,
    &Groups,
    &Holders,
    &IdempotentWrites,
    &Jobs,
    &KeptNodes,
    &Load,
    &Locks,
    &Maps,
    &MultiLocks,
    &NodeCaching,
    &Numbers,
    &Partitions,
    &PeriodicJobs,
    &Queues,
    &Publishing,
    &RwLocks,
    &Semaphores,
    &Services,
    &Sizes,
    &TimeLeases,
    &TreeCaching,
    &Values,
    &WorkQueues,
];
