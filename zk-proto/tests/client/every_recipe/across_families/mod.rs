//! Tests that each use recipes of several families.

#[cfg(feature = "test-hooks")]
mod containers;
mod created_nodes;
mod debug_output;
mod event_streams;
mod footprint;
mod fresh_views;
#[cfg(feature = "test-hooks")]
mod giving_up;
#[cfg(feature = "test-hooks")]
mod keeper;
mod late_writes;
mod loading_views;
#[cfg(feature = "test-hooks")]
mod missing_chroot;
mod outcomes;
mod refusals;
mod repeated_calls;
mod request_timeout;
mod requests;
mod withheld_events;
#[cfg(feature = "test-hooks")]
mod zero_durations;
