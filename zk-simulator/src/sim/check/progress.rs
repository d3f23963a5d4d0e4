//! Checks that clients reconnect as quickly as `docs/guarantees.md` promises.
//!
//! `ensure(condition, name, message)` returns a `Violation` of the check `name` unless the
//! condition holds. `process` is the number of a simulated client, and `timeout` its session
//! timeout.

use std::time::Duration;

use crate::sim::report::{Violation, ensure};

/// The round trips of a dial and a handshake, which passes through the leader.
const LATENCY: Duration = Duration::from_millis(50);

/// Returns the limit for a promised time, allowing for latency and a clock that is 7 % slow.
fn with_tolerance(promised: Duration) -> Duration {
    promised * 100 / 93 + LATENCY
}

/// Checks a guard (of a lock, say) that its client has given up as lost. That must not happen if a
/// server with a quorum was reachable for the last half of the session timeout.
pub(crate) fn check_presumed_loss(reachable_for: Duration, timeout: Duration) -> Result<(), Violation> {
    ensure(reachable_for <= with_tolerance(timeout / 2), "guard", || {
        format!("loses a guard with a timeout of {timeout:?}, and could reach a server for the last {reachable_for:?}")
    })
}

/// Checks that a client reconnects within two session timeouts plus 5 s after the last fault.
pub(crate) fn check_reconnected(process: u32, disconnected_for: Duration, timeout: Duration) -> Result<(), Violation> {
    ensure(disconnected_for <= with_tolerance(timeout * 2 + Duration::from_secs(5)), "back", || {
        format!("client P{process} with a timeout of {timeout:?} is not back {disconnected_for:?} after the last fault")
    })
}
