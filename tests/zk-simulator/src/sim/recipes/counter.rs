//! Names for coverage counters, which record that a simulated run has reached a case.
//!
//! A workload's checks prove nothing about a case that never occurs. So each workload lists the
//! cases that some seed must reach in [`Workload::counters`](crate::sim::Workload::counters).
//!
//! A constant's name describes the case, and its value is the label in that list and in reports.
//! `UNKNOWN` means that a call could not tell whether its write was applied.

// Attempts to acquire a lock or to take an item.
pub(super) const TRY_SUCCEEDED: &str = "tried and taken";
pub(super) const TRY_GOT_NOTHING: &str = "tried in vain";
pub(super) const TIMED_OUT: &str = "not had in time";
pub(super) const ACQUIRE_CANCELLED: &str = "given up";
/// The `stay_in_session` option made an acquire end together with its session.
pub(super) const ACQUIRE_ENDED_WITH_SESSION: &str = "stayed in its session";

// Guards.
/// A guard's status went from `InDoubt` back to `Held`.
pub(super) const HELD_AGAIN_AFTER_DOUBT: &str = "held after all";
/// After a long outage, a guard is presumed lost, but its holder may still be working. This counts
/// that the guard's node still existed then, despite `acquire_now` calls on the same lock.
pub(super) const NODE_SURVIVED_TRY_ACQUIRE: &str = "kept its node beside tries";

// Downgrades of a write lock to a read lock.
pub(super) const DOWNGRADED: &str = "went on as reader";
pub(super) const DOWNGRADE_FAILED: &str = "could not go on as reader";
pub(super) const DOWNGRADE_CANCELLED: &str = "gave up going on as reader";

// Queues.
pub(super) const PUT_UNKNOWN: &str = "put perhaps";
pub(super) const PUT_CANCELLED: &str = "put given up";
/// One put added its item more than once, as the `put_again` option allows.
pub(super) const DUPLICATED_BY_PUT_AGAIN: &str = "put twice on demand";
pub(super) const TAKE_UNKNOWN: &str = "taken perhaps";
pub(super) const TAKE_CANCELLED: &str = "take given up";
pub(super) const PEEKED: &str = "looked at the first";
pub(super) const ACK_UNKNOWN: &str = "acked perhaps";

// Additions to an atomic number with `Effect::ExactlyOnce`.
pub(super) const ADDED_EXACTLY_ONCE: &str = "added once";
pub(super) const UNKNOWN_DESPITE_EXACTLY_ONCE: &str = "unknown, of what was to be once";

// Concurrent additions to one atomic number.
pub(super) const ADDED_CONCURRENTLY: &str = "added beside others";
pub(super) const CONCURRENT_ADD_UNKNOWN: &str = "unknown beside others";

// Updates.
/// An update with the `unique_writes` option wrote a line to the node that serves as a log.
pub(super) const LOGGED_WITH_UNIQUE_WRITES: &str = "logged by a telling write";

// Shared maps.
/// An entry was in one view of the map, and missing from the next.
pub(super) const ENTRY_LEFT_VIEW: &str = "seen to go";
