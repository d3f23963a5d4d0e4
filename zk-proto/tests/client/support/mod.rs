//! The fixtures, and the helpers that several test files share. A file that is named after a fault
//! explains that fault.

pub(crate) mod aged_paths;
#[cfg(feature = "test-hooks")]
pub(crate) mod cluster;
#[cfg(feature = "test-hooks")]
pub(crate) mod contention;
pub(crate) mod created_nodes;
pub(crate) mod debug_output;
#[cfg(feature = "test-hooks")]
pub(crate) mod edge_cases;
pub(crate) mod fake_io;
pub(crate) mod fault_injection;
#[cfg(feature = "test-hooks")]
pub(crate) mod fleet;
pub(crate) mod footprint;
pub(crate) mod full_send_queue;
pub(crate) mod hidden_nodes;
#[cfg_attr(not(feature = "test-hooks"), expect(dead_code, reason = "the tests of blocking work use the rest"))]
pub(crate) mod holders;
#[cfg(feature = "test-hooks")]
pub(crate) mod keeper;
pub(crate) mod late_writes;
pub(crate) mod load;
pub(crate) mod lost_bursts;
pub(crate) mod outages;
pub(crate) mod prelude;
pub(crate) mod print_on_panic;
pub(crate) mod receipts;
pub(crate) mod recipes;
pub(crate) mod refusals;
pub(crate) mod request_timeout;
pub(crate) mod restores;
pub(crate) mod scripted;
pub(crate) mod test_env;
pub(crate) mod unpolled;
pub(crate) mod views;
pub(crate) mod withdrawals;
pub(crate) mod withheld_events;
pub(crate) mod write_opcodes;
