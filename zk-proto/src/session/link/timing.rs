//! How long an attempt to connect may take: pure functions of the settings.
//!
//! A *link* is one connection to one server. A *round* is one attempt with each server.

use core::time::Duration;

use crate::Config;

/// The time that each server gets even if there are many, unless the session timeout is too short.
const MIN_SHARE: Duration = Duration::from_secs(1);

/// The minimum timeout in every fourth round: a dead name server delays a lookup by 5 s.
const LONG_ATTEMPT: Duration = Duration::from_secs(5);

/// How long a server that has accepted the connection may be silent if its name has other
/// addresses.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(500);

/// How often `ADDRESS_TIMEOUT` doubles at most.
const MAX_DOUBLINGS: u32 = 10;

/// Returns how long a link may take from dialling to being ready. `rounds` counts the rounds over
/// all servers since a link was last ready.
///
/// Every second round gives twice the time, and every fourth round four times, for slow servers.
/// The other rounds stay short, so that dead servers do not delay the connection to one that has
/// recovered.
pub(super) fn link_timeout(config: &Config, session_timeout: Duration, servers: usize, rounds: usize) -> Duration {
    // After leaving a silent server, a session has a third of its timeout left. So one attempt gets
    // at most a quarter, in case the next server accepts and is silent too.
    let max_share = session_timeout / 4;
    let equal_share = session_timeout / u32::try_from(servers.max(1)).unwrap_or(u32::MAX);
    let share = equal_share.max(MIN_SHARE).min(max_share);
    let default = match rounds % 4 {
        0 | 2 => share,
        1 => share * 2,
        _ => (share * 4).max(LONG_ATTEMPT),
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
mod tests {
    use super::*;

    fn config() -> Config {
        Config::new("a,b,c".parse().unwrap())
    }

    #[test]
    fn each_server_gets_a_share_of_the_timeout_within_bounds() {
        let seconds = Duration::from_secs;
        struct Case {
            timeout_secs: u64,
            servers: usize,
            expected_ms: u64,
        }
        let table = [
            // An equal share.
            Case { timeout_secs: 30, servers: 10, expected_ms: 3_000 },
            // At most a quarter of the timeout.
            Case { timeout_secs: 30, servers: 3, expected_ms: 7_500 },
            Case { timeout_secs: 30, servers: 1, expected_ms: 7_500 },
            // At least `MIN_SHARE`.
            Case { timeout_secs: 10, servers: 50, expected_ms: 1_000 },
            // If the two bounds conflict, the quarter wins.
            Case { timeout_secs: 1, servers: 3, expected_ms: 250 },
            Case { timeout_secs: 1, servers: 50, expected_ms: 250 },
        ];
        for Case { timeout_secs, servers, expected_ms } in table {
            let expected = Duration::from_millis(expected_ms);
            assert_eq!(
                link_timeout(&config(), seconds(timeout_secs), servers, 0),
                expected,
                "{timeout_secs} s, {servers} servers"
            );
        }
        let config = Config { link_timeout: Some(Duration::ZERO), ..config() };
        assert_eq!(link_timeout(&config, seconds(30), 3, 0), Duration::from_millis(1), "time must pass");
    }

    #[test]
    fn some_later_rounds_give_slow_servers_more_time() {
        let limits = |timeout, servers| {
            let limit = |rounds| link_timeout(&config(), Duration::from_secs(timeout), servers, rounds).as_millis();
            [0, 1, 2, 3, 4, 5].map(limit)
        };
        assert_eq!(limits(10, 3), [2_500, 5_000, 2_500, 10_000, 2_500, 5_000]);
        assert_eq!(limits(2, 1), [500, 1_000, 500, 5_000, 500, 1_000], "long enough for a name server that is dead");
        assert_eq!(limits(10, 20), [1_000, 2_000, 1_000, 5_000, 1_000, 2_000]);

        let config = Config { link_timeout: Some(Duration::from_secs(2)), ..config() };
        assert_eq!(link_timeout(&config, Duration::from_secs(10), 3, 3), Duration::from_secs(2), "as it was asked for");
    }

    #[test]
    fn a_silent_address_is_given_up_soon_if_there_is_another() {
        let limit = |addresses, dials| address_timeout(addresses, dials).map(|limit| limit.as_millis());
        assert_eq!([limit(0, 1), limit(1, 1)], [None; 2]);
        assert_eq!([1, 2, 3, 4, 6, 7].map(|dials| limit(3, dials).unwrap()), [500, 500, 500, 1_000, 1_000, 2_000]);
        // The doubling does not overflow.
        assert!(limit(2, u32::MAX) > limit(2, 9));
    }
}
