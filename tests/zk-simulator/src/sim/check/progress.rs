//! Checks that clients reconnect as quickly as `docs/guarantees.md` promises.

use std::time::Duration;

use crate::sim::report::{Violation, ensure};

/// The round trips of a dial and a handshake, which passes through the leader.
const LATENCY: Duration = Duration::from_millis(50);

/// Returns the limit for a promised time. It allows for latency, and for a slow client clock: the
/// simulator slows clocks down by up to 7 %.
fn with_tolerance(promised: Duration) -> Duration {
    promised * 100 / 93 + LATENCY
}

/// Checks a guard (of a lock, say) that its client has given up as lost. That must not happen if a
/// server with a quorum was reachable for the last half of the session timeout.
pub(crate) fn check_presumed_loss(reachable_for: Duration, timeout: Duration) -> Result<(), Violation> {
    ensure(reachable_for <= with_tolerance(timeout / 2), "guard", || {
        format!("lost a guard although a server was reachable for {reachable_for:?} (session timeout {timeout:?})")
    })
}

/// Checks that a client reconnects within two session timeouts plus 5 s after the last fault.
pub(crate) fn check_reconnected(process: u32, disconnected_for: Duration, timeout: Duration) -> Result<(), Violation> {
    ensure(disconnected_for <= with_tolerance(timeout * 2 + Duration::from_secs(5)), "back", || {
        format!(
            "client P{process} is still disconnected {disconnected_for:?} after the last fault (timeout {timeout:?})"
        )
    })
}
