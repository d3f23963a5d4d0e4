//! `zk_testing::tokio`, as a user sees it: clusters in virtual time, and `explore`.

mod additions;
mod busy_queues;
mod classics;
mod cluster;
mod combining;
mod explorer;
mod faults;
mod handover;
mod programs;
mod recipes;
mod reported;
mod reports;
mod support;
mod waiting_workers;
mod write_batcher;
