//! Checks that clients use a server as soon as `docs/guarantees.md` promises.

use std::time::Duration;

use crate::sim::report::{Violation, ensure};

/// The round trips of a dial and a handshake, which passes through the leader.
const LATENCY: Duration = Duration::from_millis(50);

/// Returns a promised time in the time of the world, in which a client's clock may be slow.
fn allowed(promised: Duration) -> Duration {
    promised * 100 / 93 + LATENCY
}

/// Checks a guard that is presumed lost, after a server with a quorum was reachable for some time.
pub(crate) fn check_presumed_loss(served_for: Duration, timeout: Duration) -> Result<(), Violation> {
    ensure(served_for <= allowed(timeout / 2), "guard", || {
        format!("loses a guard with a timeout of {timeout:?}, and could reach a server for the last {served_for:?}")
    })
}

/// Checks a client that has been without a connection for some time after the last fault.
pub(crate) fn check_back(process: u32, away_for: Duration, timeout: Duration) -> Result<(), Violation> {
    ensure(away_for <= allowed(timeout * 2 + Duration::from_secs(5)), "back", || {
        format!("client P{process} with a timeout of {timeout:?} is not back {away_for:?} after the last fault")
    })
}
