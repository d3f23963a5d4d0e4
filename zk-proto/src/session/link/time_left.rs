//! Chooses connect timeouts and back-offs so that a disconnected client saves its session.
//!
//! A server expires a session one timeout after it last heard from the client. [`TimeLeft`] divides
//! the remaining time among the servers. For example, with 6 s to spend and three servers, each
//! attempt gets 1.5 s, and 1.5 s are spare. The less time is left, the faster the client dials.
//!
//! Guards, such as held locks, expire before the session does, and so shorten these times further.
//! Once the session must have expired, the `*_after_expiry` functions set a fixed pace.
//!
//! An *attempt*, or *dial*, is one try to connect to one server, and a *round* is one attempt at
//! each server. A server is *silent* if its last attempt got no answer at all.
//! [`timeout_fractions`](super::timeout_fractions) explains the bounds, and has a worked example.

use core::time::Duration;

use super::timeout_fractions::{
    ALL_BACKOFFS_IN_ROUND, ALL_OTHER_ATTEMPTS, BACKOFF_AFTER_SLOW_ROUND, FAVOURED_ATTEMPT, Fraction,
    MAX_EXTENDED_ATTEMPT, MAX_ROUND_INTERVAL_AFTER_TAKEOVER, MAX_SERVER_TICK, MAX_SINGLE_SERVER_ATTEMPT_AFTER_TAKEOVER,
    MIN_ATTEMPT, MIN_ATTEMPT_BUDGET, MIN_ROUND_INTERVAL, MIN_ROUND_INTERVAL_WITH_GUARDS,
    MIN_SILENT_SERVER_ATTEMPT_WITH_GUARDS, MIN_SINGLE_SERVER_ATTEMPT_WITH_GUARDS, ROUND_INTERVAL_AFTER_EXPIRY,
    SAFETY_RESERVE, SINGLE_SERVER_GUARD_RESERVE, WRITABLE_SEARCH_INTERVAL,
};
use crate::{Instant, hosts::between, rng::Rng};

/// The least time for an attempt, however little is left: a busy server takes a while to answer.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(50);

/// The least pause between dials, so that a long list of servers does not keep the client busy.
const SHORTEST_BACKOFF: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct TimeLeft {
    timeout: Duration,
    /// For how long no server can expire the session. If `is_taken_over`, only an upper bound.
    left: Duration,
    /// Whether the client resumes another process's session, whose last contact is unknown.
    is_taken_over: bool,
    /// How long guards last, if there are any.
    guards_left: Option<Duration>,
}

/// The server to be dialled next, and how it compares with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct Candidate {
    pub(super) is_silent: bool,
    pub(in crate::session) silent_servers: usize,
    pub(in crate::session) servers: usize,
}

/// A round over all servers, or over all addresses if there is one server name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Round {
    /// Some of these servers or addresses were not dialled yet.
    Open { targets: usize },
    /// All were dialled. The round took this long.
    Over { took: Duration },
}

impl TimeLeft {
    /// Returns the time left at `now`. Returns `None` once the latest possible expiry has passed.
    /// Only a restart of the ensemble, which resets session timers, can have saved the session
    /// then.
    ///
    /// A server last heard from the client at `last_confirmed` or later, but not after `lost`, when
    /// the link was lost.
    pub(in crate::session) fn new(
        timeout: Duration,
        last_confirmed: Option<Instant>,
        lost: Instant,
        now: Instant,
    ) -> Option<Self> {
        if now >= lost + timeout + MAX_SERVER_TICK.of(timeout) {
            return None;
        }
        let end = last_confirmed.unwrap_or(lost) + timeout;
        Some(Self {
            timeout,
            left: end.saturating_since(now),
            is_taken_over: last_confirmed.is_none(),
            guards_left: None,
        })
    }

    pub(in crate::session) fn with_guards(self, guards_left: Option<Duration>) -> Self {
        Self { guards_left, ..self }
    }

    /// Returns the time that attempts and pauses can share: the time left, minus a safety reserve.
    fn budget(&self) -> Duration {
        self.left.saturating_sub(SAFETY_RESERVE.of(self.timeout))
    }

    /// Returns how long to wait before the next dial: the `ordinary` back-off, or less if the
    /// session could expire meanwhile.
    pub(in crate::session) fn backoff(&self, ordinary: Duration, round: Round, rng: &mut Rng) -> Duration {
        let round_interval = self.round_interval();
        let longest = match round {
            // All back-offs within a round share a quarter of the interval.
            Round::Open { targets } => round_interval / 4 / divisor(targets),
            // Wait for the rest of the interval. Even after a slow round, allow an eighth of it.
            Round::Over { took } => round_interval.saturating_sub(took).max(round_interval / 8),
        };
        cap_with_jitter(ordinary, longest.max(SHORTEST_BACKOFF), rng)
    }

    /// Returns the longest time between two dials of the same server: half of the time left.
    fn round_interval(&self) -> Duration {
        let for_session = (self.budget() / 2)
            .max(MIN_ROUND_INTERVAL.of(self.timeout))
            .min(self.takeover_limit(MAX_ROUND_INTERVAL_AFTER_TAKEOVER));
        let Some(guards_left) = self.guards_left else { return for_session };
        let for_guards = (guards_left / 2).max(MIN_ROUND_INTERVAL_WITH_GUARDS.of(self.timeout));
        for_session.min(for_guards)
    }

    fn takeover_limit(&self, limit: Fraction) -> Duration {
        if self.is_taken_over { limit.of(self.timeout) } else { Duration::MAX }
    }

    /// Returns the longest pause between two probes while the client searches `servers` servers for
    /// a writable one, which can save the session.
    pub(super) fn max_probe_interval(&self, servers: usize) -> Duration {
        (WRITABLE_SEARCH_INTERVAL.of(self.timeout) / divisor(servers)).max(SHORTEST_ATTEMPT)
    }

    /// Returns how long an attempt may take, so that time is left for the other servers.
    /// `last_connect_time` is how long the last link took to become ready.
    pub(in crate::session) fn attempt_timeout(&self, candidate: Candidate, last_connect_time: Duration) -> Duration {
        // On a slow network, a limit below the usual connect time would fail every attempt.
        let slow_connect = last_connect_time * 2;
        let minimum = slow_connect.min(MAX_EXTENDED_ATTEMPT.of(self.timeout));
        let for_session = if candidate.servers == 1 {
            self.share_of_only_server(minimum)
        } else {
            self.share_among_servers(candidate).max(minimum).max(SHORTEST_ATTEMPT)
        };
        let Some(limit) = self.attempt_limit_for_guards(candidate) else { return for_session };
        let for_guards = limit.max(slow_connect).max(SHORTEST_ATTEMPT);
        for_session.min(for_guards)
    }

    /// Shortens an attempt only if the saved time has a better use: a second dial of the only
    /// server, or a dial of a server that is not silent. Otherwise a slow server is worth the wait.
    fn attempt_limit_for_guards(&self, candidate: Candidate) -> Option<Duration> {
        let left = self.guards_left?;
        if candidate.servers == 1 {
            let limit = left.saturating_sub(SINGLE_SERVER_GUARD_RESERVE.of(self.timeout));
            return Some(limit.max(MIN_SINGLE_SERVER_ATTEMPT_WITH_GUARDS.of(self.timeout)));
        }
        if candidate.is_silent && candidate.silent_servers < candidate.servers {
            let limit = left / divisor(candidate.servers);
            return Some(limit.max(MIN_SILENT_SERVER_ATTEMPT_WITH_GUARDS.of(self.timeout)));
        }
        None
    }

    /// The only server gets one long attempt, which leaves time for three short ones. That reserve
    /// also allows for clock differences.
    fn share_of_only_server(&self, minimum: Duration) -> Duration {
        let short_dial = MIN_ATTEMPT.of(self.timeout).max(minimum);
        let longest = self.takeover_limit(MAX_SINGLE_SERVER_ATTEMPT_AFTER_TAKEOVER);
        self.left.saturating_sub(short_dial * 3).max(short_dial).min(longest)
    }

    fn share_among_servers(&self, candidate: Candidate) -> Duration {
        let Candidate { is_silent, silent_servers, servers } = candidate;
        let left = self.budget().max(MIN_ATTEMPT_BUDGET.of(self.timeout));
        // One part for each server that is not silent, one for all silent ones, and one in reserve.
        let parts = servers.saturating_sub(silent_servers) + usize::from(silent_servers > 0) + 1;
        let part = left / divisor(parts);
        if is_silent { part / divisor(silent_servers) } else { part.max(MIN_ATTEMPT.of(self.timeout)) }
    }
}

/// Returns how long an attempt may take after the latest possible expiry (see `TimeLeft::new`).
///
/// One server in each round is *favoured* with a long attempt, in case it is slow. The servers take
/// turns, four rounds each.
pub(super) fn attempt_after_expiry(timeout: Duration, servers: usize, is_favoured: bool) -> Duration {
    let share = if is_favoured {
        FAVOURED_ATTEMPT.of(timeout)
    } else {
        ALL_OTHER_ATTEMPTS.of(timeout) / divisor(servers.saturating_sub(1))
    };
    share.max(SHORTEST_ATTEMPT)
}

pub(super) fn backoff_after_expiry(timeout: Duration, ordinary: Duration, round: Round, rng: &mut Rng) -> Duration {
    let longest = match round {
        Round::Open { targets } => ALL_BACKOFFS_IN_ROUND.of(timeout) / divisor(targets),
        Round::Over { took } => {
            ROUND_INTERVAL_AFTER_EXPIRY.of(timeout).saturating_sub(took).max(BACKOFF_AFTER_SLOW_ROUND.of(timeout))
        }
    };
    cap_with_jitter(ordinary, longest.max(SHORTEST_BACKOFF), rng)
}

/// Returns `backoff`, or a random part of `longest` if `backoff` is longer: many clients must not
/// all wait for the same time.
pub(super) fn cap_with_jitter(backoff: Duration, longest: Duration, rng: &mut Rng) -> Duration {
    if backoff <= longest { backoff } else { between(longest / 2, longest, rng) }
}

fn divisor(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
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
            time_left(left)
                .attempt_timeout(Candidate { is_silent, silent_servers, servers }, Duration::ZERO)
                .as_millis()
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
                let attempt = |place| attempt_after_expiry(TIMEOUT, servers, place == 0);
                let mut rng = Rng::new([seed; 32]);
                let mut backoff = |round| backoff_after_expiry(TIMEOUT, Duration::from_secs(60), round, &mut rng);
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
        let attempt = |last_connect_time| {
            time_left(0).attempt_timeout(silent, Duration::from_millis(last_connect_time)).as_millis()
        };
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
        let attempts = [true, false, false].map(|is_favoured| attempt_after_expiry(TIMEOUT, 3, is_favoured).as_secs());

        assert_eq!(attempts, [8, 2, 2]);
    }
}
