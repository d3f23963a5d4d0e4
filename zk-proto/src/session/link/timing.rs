//! How long an attempt to connect may take: pure functions of the settings.
//!
//! A *link* is one connection to one server. A *round* is one attempt with each server.

use core::time::Duration;

use crate::Config;

/// The time that each server gets even if there are many, unless the session timeout is too short.
const MIN_SHARE: Duration = Duration::from_secs(1);

/// The minimum timeout in the longest round: a dead name server delays a lookup by 5 s.
const MIN_LONG_ATTEMPT: Duration = Duration::from_secs(5);

/// How long a server that has accepted the connection may be silent if its name has other
/// addresses.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(500);

/// How often `ADDRESS_TIMEOUT` doubles at most.
const MAX_DOUBLINGS: u32 = 10;

/// Returns how long a link may take from dialling to being ready. `rounds` counts the rounds over
/// all servers since the last stable link.
///
/// Successive rounds give an attempt 1, 2, 1 and 4 times the basic time, and then start over. The
/// long rounds are for slow servers. The short ones keep dead servers from delaying the connection
/// to one that has recovered.
pub(super) fn link_timeout(config: &Config, session_timeout: Duration, servers: usize, rounds: usize) -> Duration {
    // After leaving a silent server, a session has a third of its timeout left. So one attempt gets
    // at most a quarter, in case the next server accepts and is silent too.
    let max_share = session_timeout / 4;
    let equal_share = session_timeout / u32::try_from(servers.max(1)).unwrap_or(u32::MAX);
    let share = equal_share.max(MIN_SHARE).min(max_share);
    let default = match rounds % 4 {
        0 | 2 => share,
        1 => share * 2,
        _ => (share * 4).max(MIN_LONG_ATTEMPT),
    };
    config.link_timeout.unwrap_or(default).max(Duration::from_millis(1))
}

/// Returns a value of `rounds` for which `link_timeout` gives a slow server extra time: 3 (four
/// times the time) for a single server, and 1 (twice the time) if others wait for their turn.
pub(super) fn long_round(servers: usize) -> usize {
    if servers == 1 { 3 } else { 1 }
}

/// Returns whether [`link_timeout`] gives this round the most time.
pub(super) fn is_longest_round(rounds: usize) -> bool {
    rounds % 4 == 3
}

/// Returns how long a server that has accepted the connection may be silent before the client tries
/// another of its name's `addresses`. The time doubles each time that all were tried: with three
/// addresses, dials 1 to 3 get 0.5 s, and dials 4 to 6 get 1 s. `None` if there is no other
/// address.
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
