//! Tests how the time until expiry limits back-offs and attempts to reconnect.

use super::*;

const TIMEOUT: Duration = Duration::from_secs(16);

fn at(seconds: u64) -> Instant {
    Instant::ORIGIN + Duration::from_secs(seconds)
}

fn time_left(left_ms: u64) -> TimeLeft {
    TimeLeft { timeout: TIMEOUT, left: Duration::from_millis(left_ms), is_taken_over: false, guards_left: None }
}

#[test]
fn a_session_may_be_alive_until_the_last_tick_in_which_a_server_can_expire_it() {
    let left = |now| TimeLeft::new(TIMEOUT, Some(at(100)), at(104), at(now)).map(|time_left| time_left.left);

    // The session is safe until 100 + 16 s, and may be alive until 104 + 16 s plus a
    // tick of 8 s.
    assert_eq!(left(104), Some(Duration::from_secs(12)));
    assert_eq!(left(115), Some(Duration::from_secs(1)));
    assert_eq!(left(120), Some(Duration::ZERO));
    assert_eq!(left(127), Some(Duration::ZERO));
    assert_eq!(left(128), None);
}

#[test]
fn a_round_is_cut_to_half_of_what_is_left() {
    let over = |took_ms| Round::Over { took: Duration::from_millis(took_ms) };
    // Times are milliseconds. With 5,000 left, the reserve of 1,000 (a sixteenth of the
    // timeout) leaves 4,000. A round gets half of that, and jitter makes the back-off 1,000 to
    // 2,000.
    struct Case {
        left: u64,
        round: Round,
        min_ms: u128,
        max_ms: u128,
    }
    let table = [
        Case { left: 13_000, round: over(0), min_ms: 3_000, max_ms: 5_000 },
        Case { left: 5_000, round: over(0), min_ms: 1_000, max_ms: 2_000 },
        Case { left: 5_000, round: over(1_500), min_ms: 250, max_ms: 500 },
        Case { left: 5_000, round: over(9_000), min_ms: 125, max_ms: 250 },
        Case { left: 0, round: over(0), min_ms: 400, max_ms: 800 },
        Case { left: 5_000, round: Round::Open { targets: 5 }, min_ms: 50, max_ms: 100 },
        Case { left: 0, round: Round::Open { targets: 1_000 }, min_ms: 5, max_ms: 10 },
    ];
    for Case { left, round, min_ms, max_ms } in table {
        for seed in 0..=255 {
            let ordinary = Duration::from_secs(5);
            let backoff = time_left(left).backoff(ordinary, round, &mut Rng::new([seed; 32]));
            assert!((min_ms..=max_ms).contains(&backoff.as_millis()), "{left} ms, {round:?}: {backoff:?}");
        }
    }
}

#[test]
fn an_ordinary_pause_that_is_short_enough_is_kept() {
    let round = Round::Over { took: Duration::ZERO };
    let backoff = |ordinary| time_left(0).backoff(ordinary, round, &mut Rng::new([1; 32]));
    for millis in [0, 7, 800] {
        assert_eq!(backoff(Duration::from_millis(millis)), Duration::from_millis(millis));
    }
}

#[test]
fn silent_servers_together_use_up_no_more_than_one_part() {
    let attempt = |left, is_silent, silent_servers, servers| {
        time_left(left).attempt_timeout(Candidate { is_silent, silent_servers, servers }, Duration::ZERO).as_millis()
    };

    assert_eq!(attempt(13_000, false, 0, 3), 3_000, "the first of three");
    assert_eq!(attempt(13_000, false, 2, 3), 4_000, "one part each for it, the silent ones and the reserve");
    assert_eq!(attempt(13_000, true, 2, 3), 2_000);
    // `MIN_ATTEMPT_BUDGET` is 1,600 ms, divided by 3 parts and by 2 silent servers.
    assert_eq!(attempt(0, true, 2, 3), 266, "in the end, parts of a tenth of the timeout");
    assert_eq!(attempt(0, true, 100, 101), 50, "no less than a server needs to answer");
}

#[test]
fn the_only_server_gets_all_but_the_time_for_three_more_dials() {
    for is_silent in [false, true] {
        let only = Candidate { is_silent, silent_servers: usize::from(is_silent), servers: 1 };
        let attempt = |left| time_left(left).attempt_timeout(only, Duration::ZERO).as_millis();
        // A short dial gets 800 ms (`MIN_ATTEMPT`), so 2,400 ms are held back.
        assert_eq!([12_000, 3_400, 900, 0].map(attempt), [9_600, 1_000, 800, 800]);
    }
}

#[test]
fn a_restarted_ensemble_is_found_before_it_expires_the_session() {
    for servers in 1..=7 {
        for seed in 0..=255 {
            let attempt = |place| after_expiry::attempt_timeout(TIMEOUT, servers, place == 0);
            let mut rng = Rng::new([seed; 32]);
            let mut backoff = |round| after_expiry::backoff(TIMEOUT, Duration::from_secs(60), round, &mut rng);
            let mut took: Duration = (0..servers).map(attempt).sum();
            took += (1..servers).map(|_| backoff(Round::Open { targets: servers })).sum::<Duration>();

            let round = took + backoff(Round::Over { took });

            assert!(round <= TIMEOUT * 9 / 10, "{servers} servers: {round:?}");
            assert!(attempt(0) == TIMEOUT / 2, "a slow server is reached");
        }
    }
}

#[test]
fn a_session_of_another_process_is_not_left_to_one_long_attempt() {
    let only = Candidate { is_silent: true, silent_servers: 1, servers: 1 };
    let taken_over = TimeLeft { is_taken_over: true, ..time_left(16_000) };
    let attempt = taken_over.attempt_timeout(only, Duration::ZERO);
    let round = Round::Over { took: attempt };

    let backoff = taken_over.backoff(Duration::from_secs(60), round, &mut Rng::new([1; 32]));

    assert_eq!(attempt, TIMEOUT / 4);
    assert!(attempt + backoff <= TIMEOUT / 2, "{backoff:?}");
}

#[test]
fn an_attempt_gets_twice_the_time_that_the_last_link_took() {
    let silent = Candidate { is_silent: true, silent_servers: 4, servers: 4 };
    let attempt =
        |last_connect_time| time_left(0).attempt_timeout(silent, Duration::from_millis(last_connect_time)).as_millis();
    // The ordinary share is 200 ms, and `MAX_EXTENDED_ATTEMPT` is 1,600 ms.
    assert_eq!([0, 300, 5_000].map(attempt), [200, 600, 1_600]);
}

#[test]
fn guards_shorten_no_attempt_at_a_server_that_may_only_be_slow() {
    let session = time_left(5_000);
    let next = Candidate { is_silent: false, silent_servers: 1, servers: 3 };
    let attempt =
        |candidate| session.with_guards(Some(Duration::from_secs(1))).attempt_timeout(candidate, Duration::ZERO);

    assert_eq!(attempt(next), session.attempt_timeout(next, Duration::ZERO));
    assert_eq!(attempt(Candidate { is_silent: true, ..next }), TIMEOUT / 40);
}

#[test]
fn a_round_after_the_expiry_takes_three_quarters_of_the_timeout() {
    let attempts =
        [true, false, false].map(|is_favoured| after_expiry::attempt_timeout(TIMEOUT, 3, is_favoured).as_secs());

    assert_eq!(attempts, [8, 2, 2]);
}
