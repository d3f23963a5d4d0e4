//! Workloads of the recipes. Each uses a recipe as programs do, and checks its guarantees against
//! the committed history.
//!
//! Begin with [`contention`]: the script that clients of locks and semaphores follow, and a
//! workload for each of them. [`caches`], [`kept`] and [`queues`] are families like that. The other
//! recipes have a file each. [`common`] has helpers for all.

mod barriers;
mod caches;
mod common;
mod contention;
mod deletions;
mod elections;
mod kept;
mod maps;
mod numbers;
mod partitions;
mod queues;
mod releases;
mod sizes;
mod time_leases;
mod values;

pub use barriers::Barriers;
pub use caches::{ChildrenCaching, NodeCaching, TreeCaching};
pub use contention::{Locks, MultiLocks, RwLocks, Semaphores};
pub use deletions::Deletions;
pub use elections::Elections;
pub use kept::{Groups, KeptNodes, Services};
pub use maps::Maps;
pub use numbers::Numbers;
pub use partitions::Partitions;
pub use queues::{Queues, WorkQueues};
pub use releases::Publishing;
pub use sizes::Sizes;
pub use time_leases::TimeLeases;
pub use values::Values;

use super::Workload;

/// All workloads of recipes.
pub(super) const ALL: &[&dyn Workload] = &[
    &Barriers,
    &ChildrenCaching,
    &Deletions,
    &Elections,
    &Groups,
    &KeptNodes,
    &Locks,
    &Maps,
    &MultiLocks,
    &NodeCaching,
    &Numbers,
    &Partitions,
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
