//! Recipes that write data which clients share.

pub mod bulk_writes;
pub mod bulk_writes_in_memory;
pub mod maps;
pub mod numbers;
pub mod queues;
pub mod releases;
pub mod transactions;
pub mod values;
pub mod work_queues;
pub mod work_queues_in_memory;
