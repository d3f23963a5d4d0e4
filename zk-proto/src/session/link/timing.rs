//! How long an attempt to connect may take: pure functions of the settings.
//!
//! A *round* is one attempt at each server. The time limit varies in a *cycle* of four rounds,
//! which allow 1, 2, 1 and 4 times a server's *share* of the session timeout. The longer limits
//! reach slow servers. The short ones keep dead servers from delaying the connection to one that
//! has recovered.

use core::time::Duration;

use crate::Config;

pub(super) const ROUNDS_PER_CYCLE: usize = 4;

// Positions in the cycle.
pub(super) const BASE_ROUND: usize = 0;
pub(super) const DOUBLE_ROUND: usize = 1;
pub(super) const LONGEST_ROUND: usize = 3;

/// The minimum share of a server. The maximum, a quarter of the session timeout, takes precedence.
const MIN_SHARE: Duration = Duration::from_secs(1);

/// The minimum timeout in the longest round: a dead name server delays a lookup by 5 s.
const MIN_LONGEST_ATTEMPT: Duration = Duration::from_secs(5);

/// How long a server that has accepted the connection may be silent if its name has other
/// addresses.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(500);

/// How often `ADDRESS_TIMEOUT` doubles at most.
const MAX_DOUBLINGS: u32 = 10;

/// Returns how long an attempt in this `round` may take, until its connection is ready.
pub(super) fn link_timeout(config: &Config, session_timeout: Duration, servers: usize, round: usize) -> Duration {
    // The client leaves a silent server after two thirds of the timeout, so one third remains for
    // reconnecting. A share is at most a quarter, so that one attempt cannot use up that third.
    let max_share = session_timeout / 4;
    let equal_share = session_timeout / u32::try_from(servers.max(1)).unwrap_or(u32::MAX);
    let share = equal_share.max(MIN_SHARE).min(max_share);
    let default = match round % ROUNDS_PER_CYCLE {
        DOUBLE_ROUND => share * 2,
        LONGEST_ROUND => (share * 4).max(MIN_LONGEST_ATTEMPT),
        _ => share,
    };
    config.link_timeout.unwrap_or(default).max(Duration::from_millis(1))
}

/// Returns how long to wait for a silent server before trying the next of its host name's
/// `addresses`, or `None` if there is no other. The time doubles after each pass over them: with
/// three addresses, dials 1 to 3 get 0.5 s, and dials 4 to 6 get 1 s.
pub(super) fn address_timeout(addresses: usize, dials: u32) -> Option<Duration> {
    if addresses <= 1 {
        return None;
    }
    let earlier_dials = dials.saturating_sub(1);
    let completed_passes = earlier_dials / u32::try_from(addresses).unwrap_or(u32::MAX);
    Some(ADDRESS_TIMEOUT * (1 << completed_passes.min(MAX_DOUBLINGS)))
}

#[cfg(test)]
mod tests;
