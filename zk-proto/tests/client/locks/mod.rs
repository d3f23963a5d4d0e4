//! Locks, semaphores, leases and barriers.

mod aged_paths;
#[cfg(feature = "test-hooks")]
mod busy_or_outage;
mod clocks;
#[cfg(feature = "test-hooks")]
mod closing_holders;
#[cfg(feature = "test-hooks")]
mod contention;
#[cfg(feature = "test-hooks")]
mod crashes;
mod created_nodes;
mod double_barrier;
#[cfg(feature = "test-hooks")]
mod edge_cases;
mod faults;
#[cfg(feature = "test-hooks")]
mod foreign_contenders;
#[cfg(feature = "test-hooks")]
mod full_keeper;
mod guarded_work;
#[cfg(feature = "test-hooks")]
mod handover;
#[cfg(feature = "test-hooks")]
mod holder_reads;
#[cfg(feature = "test-hooks")]
mod keeper;
#[cfg(feature = "test-hooks")]
mod lagging_servers;
mod late_writes;
mod load;
#[cfg(feature = "test-hooks")]
mod lock_paths;
#[cfg(feature = "test-hooks")]
mod lost_guards;
#[cfg(feature = "test-hooks")]
mod many_tasks;
mod moved_sessions;
#[cfg(all(feature = "test-hooks", target_os = "linux", target_pointer_width = "64"))]
mod no_thread;
mod node_prefix;
mod not_acquired;
mod outages;
#[cfg(feature = "test-hooks")]
mod overload;
#[cfg(feature = "test-hooks")]
mod periodic_jobs;
mod quorum_proofs;
mod read_only_servers;
mod refusals;
mod request_timeout;
mod requests;
mod restores;
#[cfg(feature = "test-hooks")]
mod semaphore_maximum;
#[cfg(feature = "test-hooks")]
mod silent_servers;
#[cfg(feature = "test-hooks")]
mod single_jobs;
mod stay_in_session;
mod tries;
mod withheld_events;
