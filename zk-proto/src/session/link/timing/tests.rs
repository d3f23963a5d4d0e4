//! Unit tests of `session::link::timing`.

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
