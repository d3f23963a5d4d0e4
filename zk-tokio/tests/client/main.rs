//! The client on tokio: what this adapter could break, and programs in virtual time.

mod bundled_reads;
mod explore;
mod guards;
mod lost_sessions;
mod own_thread;
mod recipe_costs;
mod recipe_limits;
mod runtimes;
