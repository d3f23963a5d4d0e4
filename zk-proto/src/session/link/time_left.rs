//! Computes how long a disconnected session has left, and shortens back-offs and attempts to fit.
//!
//! A server expires a session one timeout after it last heard from the client. The less time is
//! left, the faster the client dials: with 6 s left, it aims at a round about every 3 s. Guards
//! expire before the session does, and so shorten these times further.
//!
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

/// The shortest dial timeout, however little time is left: a busy server takes a while to answer.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(50);

/// The shortest back-off between dials, so that a long server list does not keep the client busy.
const SHORTEST_BACKOFF: Duration = Duration::from_millis(10);

/// The pause between probes is also their time limit, so it must be long enough to connect.
const SHORTEST_PROBE_PAUSE: Duration = SHORTEST_ATTEMPT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct TimeLeft {
    timeout: Duration,
    /// The time until the earliest possible expiry. If `is_taken_over`, only an upper bound.
    left: Duration,
    /// Whether the client resumes another process's session, whose last contact is unknown.
    is_taken_over: bool,
    /// `None` without guards.
    guard_time_left: Option<Duration>,
}

/// A round over all servers, or over all addresses if there is one server name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Round {
    /// Some of these servers or addresses were not dialled yet.
    InProgress { targets: usize },
    /// All were dialled. The round took this long.
    Finished { took: Duration },
}

/// The server to be dialled next, and how it compares with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct Candidate {
    pub(crate) is_silent: bool,
    pub(crate) silent_servers: usize,
    pub(crate) servers: usize,
}

impl TimeLeft {
    /// Returns the time left at `now`. Returns `None` once the latest possible expiry has passed.
    ///
    /// A server last heard from the client at `last_confirmed` or later, but not after
    /// `outage_start`. `last_confirmed` is `None` for a session that was taken over.
    pub(crate) fn new(
        timeout: Duration,
        last_confirmed: Option<Instant>,
        outage_start: Instant,
        now: Instant,
    ) -> Option<Self> {
        // Servers expire sessions only at the end of a tick, so up to one tick late.
        if now >= outage_start + timeout + MAX_SERVER_TICK.of(timeout) {
            return None;
        }
        let earliest_expiry = last_confirmed.unwrap_or(outage_start) + timeout;
        Some(Self {
            timeout,
            left: earliest_expiry.saturating_since(now),
            is_taken_over: last_confirmed.is_none(),
            guard_time_left: None,
        })
    }

    pub(crate) fn with_guards(self, guard_time_left: Option<Duration>) -> Self {
        Self { guard_time_left, ..self }
    }

    /// Returns whether there are guards that have not expired yet.
    pub(crate) fn has_guards(&self) -> bool {
        self.guard_time_left.is_some()
    }

    /// Returns the time that dials and back-offs share: the time left, minus a safety reserve.
    fn budget(&self) -> Duration {
        self.left.saturating_sub(SAFETY_RESERVE.of(self.timeout))
    }

    /// Returns how long to wait before the next dial: the `ordinary` back-off, or less if the
    /// session could expire meanwhile.
    pub(crate) fn backoff(&self, ordinary: Duration, round: Round, rng: &mut Rng) -> Duration {
        let round_interval = self.round_interval();
        let longest = match round {
            // The back-offs share a quarter of the interval, which leaves most of it for dials.
            Round::InProgress { targets } => round_interval / 4 / divisor(targets),
            // Wait for the rest of the interval. Even after a slow round, keep a short back-off,
            // whose jitter spreads the clients out.
            Round::Finished { took } => round_interval.saturating_sub(took).max(round_interval / 8),
        };
        cap_with_jitter(ordinary, longest.max(SHORTEST_BACKOFF), rng)
    }

    /// Returns the longest time between two dials of the same server: half of the time left, so
    /// that another round still fits. With a timeout of 10 s, it is at least 500 ms, or 250 ms with
    /// guards.
    fn round_interval(&self) -> Duration {
        let for_session = (self.budget() / 2).max(MIN_ROUND_INTERVAL.of(self.timeout));
        let for_session = self.cap_if_taken_over(for_session, MAX_ROUND_INTERVAL_AFTER_TAKEOVER);
        let Some(guard_time_left) = self.guard_time_left else { return for_session };
        let for_guards = (guard_time_left / 2).max(MIN_ROUND_INTERVAL_WITH_GUARDS.of(self.timeout));
        for_session.min(for_guards)
    }

    /// A session that was taken over may expire much sooner than `left` says.
    fn cap_if_taken_over(&self, duration: Duration, cap: Fraction) -> Duration {
        if self.is_taken_over { duration.min(cap.of(self.timeout)) } else { duration }
    }

    /// Returns the longest pause between two probes, which ask one of `servers` whether it is
    /// writable. A client on a read-only server must find such a server before its session expires.
    pub(super) fn max_probe_pause(&self, servers: usize) -> Duration {
        (WRITABLE_SEARCH_INTERVAL.of(self.timeout) / divisor(servers)).max(SHORTEST_PROBE_PAUSE)
    }

    /// Returns how long an attempt may take, so that time is left for the other servers.
    /// `last_connect_time` is how long the last link took to become ready.
    ///
    /// With a 6 s budget and three servers, each attempt gets 1.5 s, which leaves 1.5 s for a
    /// retry. Silent servers together count as one server. If two of the three are silent, they get
    /// 1 s each, the third gets 2 s, and 2 s remain.
    pub(crate) fn attempt_timeout(&self, candidate: Candidate, last_connect_time: Duration) -> Duration {
        // Allow twice the last connect time, or every attempt could fail on a slow network.
        let needed_to_connect = last_connect_time * 2;
        let for_session = self.timeout_for_session(candidate, needed_to_connect);
        let Some(for_guards) = self.timeout_for_guards(candidate, needed_to_connect) else { return for_session };
        for_session.min(for_guards)
    }

    fn timeout_for_session(&self, candidate: Candidate, needed_to_connect: Duration) -> Duration {
        // One slow handshake must not make later attempts use up the session's time.
        let needed_to_connect = needed_to_connect.min(MAX_EXTENDED_ATTEMPT.of(self.timeout));
        if candidate.servers == 1 {
            return self.share_of_only_server(needed_to_connect);
        }
        self.share_among_servers(candidate).max(needed_to_connect).max(SHORTEST_ATTEMPT)
    }

    fn share_among_servers(&self, candidate: Candidate) -> Duration {
        let Candidate { is_silent, silent_servers, servers } = candidate;
        // The session may outlive its budget, so even late attempts need enough time to succeed.
        let budget = self.budget().max(MIN_ATTEMPT_BUDGET.of(self.timeout));
        // One part for each server that is not silent, one for all silent ones, and one to retry.
        let parts = servers.saturating_sub(silent_servers) + usize::from(silent_servers > 0) + 1;
        let part = budget / divisor(parts);
        // Silent servers get no `MIN_ATTEMPT`: together they could then exceed their one part.
        if is_silent { part / divisor(silent_servers) } else { part.max(MIN_ATTEMPT.of(self.timeout)) }
    }

    /// Gives a single server one long attempt, in case it is slow, and keeps time for three short
    /// retries. That time doubles as the safety reserve, so this starts from `left`.
    fn share_of_only_server(&self, needed_to_connect: Duration) -> Duration {
        let retry = MIN_ATTEMPT.of(self.timeout).max(needed_to_connect);
        let share = self.left.saturating_sub(retry * 3).max(retry);
        // A session taken over from another process may expire sooner than `left` says.
        self.cap_if_taken_over(share, MAX_SINGLE_SERVER_ATTEMPT_AFTER_TAKEOVER)
    }

    /// Returns a limit that leaves time for another attempt before the guards expire: a retry of
    /// the only server, or a switch from a silent server to one that answers. In other cases it
    /// returns `None`, because the server may just be slow, and is worth the wait.
    fn timeout_for_guards(&self, candidate: Candidate, needed_to_connect: Duration) -> Option<Duration> {
        let left = self.guard_time_left?;
        let has_answering_server = candidate.silent_servers < candidate.servers;
        let share = if candidate.servers == 1 {
            let retry = SINGLE_SERVER_GUARD_RESERVE.of(self.timeout);
            left.saturating_sub(retry).max(MIN_SINGLE_SERVER_ATTEMPT_WITH_GUARDS.of(self.timeout))
        } else if candidate.is_silent && has_answering_server {
            (left / divisor(candidate.servers)).max(MIN_SILENT_SERVER_ATTEMPT_WITH_GUARDS.of(self.timeout))
        } else {
            return None;
        };
        Some(share.max(needed_to_connect).max(SHORTEST_ATTEMPT))
    }
}

/// Returns how long an attempt may take once the session has probably expired.
///
/// The session may have survived if the ensemble was down: a restarted ensemble keeps it for one
/// more session `timeout`. So a round has to fit into that time. One server in each round is
/// favoured with a long attempt, in case it is slow. With three servers and a timeout of 10 s, one
/// attempt gets 5 s and the others 1.25 s each.
pub(in crate::session) fn attempt_timeout_after_expiry(
    timeout: Duration,
    servers: usize,
    is_favoured: bool,
) -> Duration {
    let share = if is_favoured {
        FAVOURED_ATTEMPT.of(timeout)
    } else {
        ALL_OTHER_ATTEMPTS.of(timeout) / divisor(servers.saturating_sub(1))
    };
    share.max(SHORTEST_ATTEMPT)
}

/// Caps the `ordinary` back-off once the session has probably expired, so that the next attempt or
/// round starts in time.
pub(in crate::session) fn backoff_after_expiry(
    timeout: Duration,
    ordinary: Duration,
    round: Round,
    rng: &mut Rng,
) -> Duration {
    let longest = match round {
        // Within a round, the back-offs share a fixed total.
        Round::InProgress { targets } => ALL_BACKOFFS_IN_ROUND.of(timeout) / divisor(targets),
        // Wait for the rest of the interval between rounds. If the round has used it up, still wait
        // briefly, so that clients do not all reconnect at once.
        Round::Finished { took } => {
            ROUND_INTERVAL_AFTER_EXPIRY.of(timeout).saturating_sub(took).max(BACKOFF_AFTER_SLOW_ROUND.of(timeout))
        }
    };
    cap_with_jitter(ordinary, longest.max(SHORTEST_BACKOFF), rng)
}

/// Returns `backoff` if it is at most `longest`. Otherwise picks a random time up to `longest`, so
/// that clients do not all reconnect at once.
pub(super) fn cap_with_jitter(backoff: Duration, longest: Duration, rng: &mut Rng) -> Duration {
    if backoff <= longest { backoff } else { between(longest / 2, longest, rng) }
}

fn divisor(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    //! Comments give the values of the constants in `timeout_fractions` for a [`TIMEOUT`] of 16 s.
    //! The budget is then the time left, minus a reserve of 1 s.

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(16);

    fn at(seconds: u64) -> Instant {
        Instant::ORIGIN + Duration::from_secs(seconds)
    }

    /// A session that this process has created itself, and that has no guards.
    fn time_left(left_ms: u64) -> TimeLeft {
        TimeLeft { timeout: TIMEOUT, left: Duration::from_millis(left_ms), is_taken_over: false, guard_time_left: None }
    }

    #[test]
    fn a_session_may_be_alive_until_the_last_tick_in_which_a_server_can_expire_it() {
        let last_confirmed = Some(at(100));
        let link_lost = at(104);
        let left = |now| TimeLeft::new(TIMEOUT, last_confirmed, link_lost, at(now)).map(|time_left| time_left.left);

        // The server last heard from the client at some point between 100 and 104 s. The time left
        // counts down to the earliest possible expiry, at 100 + 16 s.
        assert_eq!(left(104), Some(Duration::from_secs(12)));
        assert_eq!(left(115), Some(Duration::from_secs(1)));
        // It stays zero while the session may still be alive: until 104 + 16 s, plus a server tick
        // of at most half the timeout.
        assert_eq!(left(120), Some(Duration::ZERO));
        assert_eq!(left(127), Some(Duration::ZERO));
        assert_eq!(left(128), None);
    }

    /// Asserts the back-off in milliseconds, for many seeds.
    ///
    /// If the session could not expire, the client would use its ordinary back-off, here 5 s. If
    /// the time left requires a lower limit, the client waits a random 50 to 100 % of that limit,
    /// so that clients do not all dial at once.
    #[track_caller]
    fn assert_backoff(time_left: TimeLeft, round: Round, expected_ms: core::ops::RangeInclusive<u128>) {
        let ordinary = Duration::from_secs(5);
        for seed in 0..=255 {
            let backoff = time_left.backoff(ordinary, round, &mut Rng::new([seed; 32]));
            assert!(expected_ms.contains(&backoff.as_millis()), "{time_left:?}, {round:?}: {backoff:?}");
        }
    }

    /// The interval from one round's start to the next is half of the budget, so that another
    /// round still fits. After a round, the back-off is limited to the interval minus the round's
    /// duration.
    #[test]
    fn the_next_round_starts_within_half_of_the_budget() {
        let round_took = |millis| Round::Finished { took: Duration::from_millis(millis) };

        // The interval is (13 - 1) / 2 = 6 s, so the ordinary back-off of 5 s is unchanged.
        assert_backoff(time_left(13_000), round_took(0), 5_000..=5_000);
        // With 5 s left, the budget is 4 s and the interval 2 s.
        assert_backoff(time_left(5_000), round_took(0), 1_000..=2_000);
        assert_backoff(time_left(5_000), round_took(1_500), 250..=500);
        // This round has used up the whole interval. Without any back-off, clients would dial in
        // step, so the limit never falls below an eighth of the interval: 250 ms.
        assert_backoff(time_left(5_000), round_took(9_000), 125..=250);
        // The interval is never less than 800 ms (`MIN_ROUND_INTERVAL`).
        assert_backoff(time_left(0), round_took(0), 400..=800);
    }

    /// A round is `InProgress` until each of its servers (`targets`) has had an attempt. The
    /// back-offs between those attempts share a quarter of the interval, which leaves most of it
    /// for connecting.
    #[test]
    fn backoffs_within_a_round_share_a_quarter_of_the_interval() {
        // An interval of 2 s / 4 / 5 servers = 100 ms.
        assert_backoff(time_left(5_000), Round::InProgress { targets: 5 }, 50..=100);
        // `SHORTEST_BACKOFF` (10 ms) keeps a long server list from causing a busy loop.
        assert_backoff(time_left(0), Round::InProgress { targets: 1_000 }, 5..=10);
    }

    #[test]
    fn a_backoff_within_the_limit_is_unchanged() {
        let round = Round::Finished { took: Duration::ZERO };
        let backoff = |ordinary| time_left(0).backoff(ordinary, round, &mut Rng::new([1; 32]));
        // Even with no time left, a back-off may last `MIN_ROUND_INTERVAL`, which is 800 ms.
        for millis in [0, 7, 800] {
            assert_eq!(backoff(Duration::from_millis(millis)), Duration::from_millis(millis));
        }
    }

    /// How long the last link took to connect. After a slow connect, attempts get extra time. Zero
    /// keeps that rule out of the tests that are not about it.
    const FAST_CONNECT: Duration = Duration::ZERO;

    /// The budget is split into equal parts: one for each responsive server, one for all silent
    /// servers together, and one for a retry.
    #[test]
    fn silent_servers_together_use_up_no_more_than_one_part() {
        let attempt = |left_ms, candidate| time_left(left_ms).attempt_timeout(candidate, FAST_CONNECT).as_millis();

        // With 13 s left, the budget is 12 s.
        let all_responsive = Candidate { is_silent: false, silent_servers: 0, servers: 3 };
        assert_eq!(attempt(13_000, all_responsive), 3_000, "4 parts: 3 responsive + 1 retry");
        let last_responsive = Candidate { is_silent: false, silent_servers: 2, servers: 3 };
        assert_eq!(attempt(13_000, last_responsive), 4_000, "3 parts: 1 responsive + 1 silent + 1 retry");
        let one_of_two_silent = Candidate { is_silent: true, silent_servers: 2, servers: 3 };
        assert_eq!(attempt(13_000, one_of_two_silent), 2_000, "the two silent servers split their part");

        // The time left counts down to the earliest possible expiry, so at zero the session may
        // still be alive. The client therefore keeps trying, with a budget of 1,600 ms
        // (`MIN_ATTEMPT_BUDGET`).
        assert_eq!(attempt(0, one_of_two_silent), 1_600 / 3 / 2, "the two silent servers split one of 3 parts");
        let one_of_many_silent = Candidate { is_silent: true, silent_servers: 100, servers: 101 };
        assert_eq!(attempt(0, one_of_many_silent), 50, "no attempt is shorter than `SHORTEST_ATTEMPT`");
    }

    /// No other server needs time, so the only one gets a long attempt, in case it is slow. That
    /// attempt ends early enough for a few short retries.
    #[test]
    fn an_attempt_at_the_only_server_leaves_time_for_three_retries() {
        for is_silent in [false, true] {
            let only = Candidate { is_silent, silent_servers: usize::from(is_silent), servers: 1 };
            let attempt = |left| time_left(left).attempt_timeout(only, FAST_CONNECT).as_millis();
            // Each retry needs `MIN_ATTEMPT`. No attempt is shorter, even if the server is silent.
            let min_attempt = 800;
            // The attempt gets all time that the retries do not need, without a reserve.
            assert_eq!(attempt(12_000), 12_000 - 3 * min_attempt);
            assert_eq!(attempt(3_400), 3_400 - 3 * min_attempt);
            assert_eq!(attempt(900), min_attempt);
            assert_eq!(attempt(0), min_attempt);
        }
    }

    /// A client can take over a session that another process has created. It does not know when
    /// that process last reached a server, so far less than 16 s may be left. The attempt and the
    /// back-off are therefore each limited to a quarter of the timeout.
    #[test]
    fn a_takeover_limits_the_attempt_and_the_backoff() {
        let only = Candidate { is_silent: true, silent_servers: 1, servers: 1 };
        let taken_over = TimeLeft { is_taken_over: true, ..time_left(16_000) };
        let attempt = taken_over.attempt_timeout(only, FAST_CONNECT);
        let round = Round::Finished { took: attempt };

        let backoff = taken_over.backoff(Duration::from_secs(60), round, &mut Rng::new([1; 32]));

        assert_eq!(attempt, TIMEOUT / 4);
        assert!(attempt + backoff <= TIMEOUT / 2, "{backoff:?}");
    }

    /// On a slow network, a limit below the usual connect time would fail every attempt.
    #[test]
    fn an_attempt_gets_twice_the_time_that_the_last_link_took_to_connect() {
        let silent = Candidate { is_silent: true, silent_servers: 4, servers: 4 };
        let attempt = |last_connect_time| {
            time_left(0).attempt_timeout(silent, Duration::from_millis(last_connect_time)).as_millis()
        };
        // Normally, half of `MIN_ATTEMPT_BUDGET` (1,600 ms) is kept for a retry, and the four
        // silent servers share the other half.
        assert_eq!(attempt(0), 200);
        assert_eq!(attempt(300), 2 * 300);
        assert_eq!(attempt(5_000), 1_600, "`MAX_EXTENDED_ATTEMPT` limits the extra time");
    }

    /// Guards expire before the session does: here in 1 s instead of 5 s. So the client gives up
    /// sooner on a silent server. A server that is not silent may just be slow, and is worth the
    /// wait.
    #[test]
    fn guards_shorten_only_attempts_at_silent_servers() {
        let session = time_left(5_000);
        let responsive = Candidate { is_silent: false, silent_servers: 1, servers: 3 };
        let silent = Candidate { is_silent: true, ..responsive };
        let attempt =
            |candidate| session.with_guards(Some(Duration::from_secs(1))).attempt_timeout(candidate, FAST_CONNECT);

        assert_eq!(attempt(responsive), session.attempt_timeout(responsive, FAST_CONNECT));
        // The guards' 1 s is simply split among the three servers, without a reserve or a retry.
        // That gives 333 ms, but the minimum is 400 ms (`MIN_SILENT_SERVER_ATTEMPT_WITH_GUARDS`).
        assert_eq!(attempt(silent), Duration::from_millis(400));
    }

    /// A restarted ensemble keeps old sessions for one more timeout, so a round must fit into that
    /// time.
    #[test]
    fn a_round_after_the_expiry_takes_three_quarters_of_the_timeout() {
        let attempts =
            [true, false, false].map(|is_favoured| attempt_timeout_after_expiry(TIMEOUT, 3, is_favoured).as_secs());

        // The favoured server gets half the timeout, and the others share a quarter.
        assert_eq!(attempts, [8, 2, 2]);
    }

    /// A round after the expiry fits into one timeout even with its back-offs.
    #[test]
    fn a_restarted_ensemble_is_found_before_it_expires_the_session() {
        for servers in 1..=7 {
            for seed in 0..=255 {
                let attempt = |index| {
                    let is_favoured = index == 0;
                    attempt_timeout_after_expiry(TIMEOUT, servers, is_favoured)
                };
                let mut rng = Rng::new([seed; 32]);
                let mut backoff = |round| backoff_after_expiry(TIMEOUT, Duration::from_secs(60), round, &mut rng);
                let attempts: Duration = (0..servers).map(attempt).sum();
                let between_attempts: Duration =
                    (1..servers).map(|_| backoff(Round::InProgress { targets: servers })).sum();
                let took = attempts + between_attempts;

                let round_duration = took + backoff(Round::Finished { took });

                // The attempts take up to 3/4 of the timeout. The back-offs between them add 1/20
                // (`ALL_BACKOFFS_IN_ROUND`), and the final one 1/16 (`BACKOFF_AFTER_SLOW_ROUND`).
                // That is 86 % in all.
                assert!(round_duration <= TIMEOUT * 9 / 10, "{servers} servers: {round_duration:?}");
                assert!(attempt(0) == TIMEOUT / 2, "the favoured server should get half the timeout");
            }
        }
    }
}
