//! Starts each dial, chooses its time limit, and chooses the back-off after a failed one.
//!
//! A round follows the order of the server list (`rotation`). The client shortens the configured
//! back-off if the session could expire meanwhile.
//!
//! `dials_since_stable` counts the dials since a connection last worked for a while. Both the
//! position in the round and the back-off follow from it.

use alloc::boxed::Box;
use core::time::Duration;

use super::{
    handshake::Identity,
    phase::{ConnectAttempt, Phase},
    probe::Question,
    time_left::{self, Candidate, Round, TimeLeft},
};
use crate::{
    Config, Servers,
    session::{
        Lapse, Session,
        liveness::{Fraction, MAX_SILENCE},
    },
};

/// A closing client still dials, to send `closeSession`. Its back-offs leave time for about this
/// many attempts within the close timeout.
const ATTEMPTS_TO_CLOSE: u32 = 8;

/// The largest share of the session timeout that a server gets: three quarters of what remains after
/// [`MAX_SILENCE`], so that one attempt cannot use up the time for reconnecting.
const MAX_SHARE: Fraction = Fraction {
    numerator: 3 * (MAX_SILENCE.denominator - MAX_SILENCE.numerator),
    denominator: 4 * MAX_SILENCE.denominator,
};

const ROUNDS_PER_CYCLE: usize = 4;

// Positions in the cycle.
const BASE_ROUND: usize = 0;
const DOUBLE_ROUND: usize = 1;
const LONGEST_ROUND: usize = 3;

/// The minimum share of a server. The maximum, a quarter of the session timeout, takes precedence.
const MIN_SHARE: Duration = Duration::from_secs(1);

/// The minimum timeout in the longest round: a dead name server delays a lookup by 5 s.
const MIN_LONGEST_ATTEMPT: Duration = Duration::from_secs(5);

/// How long a server that has accepted the connection may be silent if its name has other
/// addresses.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(500);

/// How often `ADDRESS_TIMEOUT` doubles at most.
const MAX_DOUBLINGS: u32 = 10;

impl<T, W: Clone> Session<T, W> {
    pub(in crate::session) fn dial(&mut self) {
        if self.is_round_over(self.rotation.len()) {
            self.begin_round();
        }
        self.cancel_status_probe();
        self.record_dial();
        let mut server = self.rotation.next(&mut self.rng);
        // A cached address may now belong to another ensemble, which would grant a new session. So
        // with no session to resume, this flag makes the driver look the name up again.
        server.starts_session = Identity::resumable(self.identity.as_ref()).is_none();
        let deadline = self.now + self.attempt_timeout();
        let id = self.new_link_id();
        let attempt =
            ConnectAttempt { id, server, since: self.now, deadline, stage: None, addresses: 0, address_deadline: None };
        self.enter(Phase::Dialing(Box::new(attempt)));
    }

    fn begin_round(&mut self) {
        // The attempts so far may have been too short for slow servers.
        self.lengthen_attempt_if_session_timeout_passed();
        self.round_began = self.now;
    }

    /// Cancels a diagnostic `srvr` probe that was started during the back-off. It has its own
    /// connection, so it would block the dial in an IO loop that supports only one.
    ///
    /// Probes for a server's read-only mode or last zxid continue: the session needs their answers.
    fn cancel_status_probe(&mut self) {
        self.probe.take_if(|probe| probe.question == Question::IsServing);
    }

    fn record_dial(&mut self) {
        self.dials_since_stable = self.dials_since_stable.saturating_add(1);
        self.stats.dials += 1;
        self.stats.note_outage_start(self.now);
        // A session taken over from another client starts without a connection, so its outage
        // begins here. After a disconnect, the outage is already recorded and this does nothing.
        if self.has_session_id() {
            self.liveness.handle_disconnected(self.now, Lapse::Disconnected);
        }
    }

    fn has_session_id(&self) -> bool {
        self.identity.is_some()
    }

    pub(super) fn is_round_over(&self, dials_per_round: usize) -> bool {
        (self.dials_since_stable as usize).is_multiple_of(dials_per_round.max(1))
    }

    /// Returns the time left to reconnect. `None` if there is no session, or its timeout has
    /// passed.
    fn time_left(&self) -> Option<TimeLeft> {
        if self.has_session_id() { self.liveness.time_left(self.now) } else { None }
    }

    pub(in crate::session) fn backoff(&mut self) -> Duration {
        self.backoff_in_round_of(self.rotation.len())
    }

    /// Returns the delay before the next dial. `targets` is the number of dials in a round. It may
    /// exceed the number of listed servers if a host name has several addresses.
    pub(super) fn backoff_in_round_of(&mut self, targets: usize) -> Duration {
        let mut delay = self.config.backoff.delay(self.dials_since_stable, targets, &mut self.rng);
        if self.closing.is_some() {
            delay = time_left::cap_with_jitter(delay, self.config.close_wait() / ATTEMPTS_TO_CLOSE, &mut self.rng);
        }
        let round = if self.is_round_over(targets) {
            Round::Finished { took: self.now.saturating_since(self.round_began) }
        } else {
            Round::InProgress { targets }
        };
        // Without a session, nothing can expire.
        let Some(identity) = &self.identity else { return delay };
        match self.time_left() {
            Some(time_left) => time_left.backoff(delay, round, &mut self.rng),
            // The session timeout has passed. Keep the delay short anyway, because a restarted
            // ensemble keeps its sessions for one more timeout.
            None => time_left::backoff_after_expiry(identity.timeout, delay, round, &mut self.rng),
        }
    }
}

/// The time limit of an attempt.
///
/// A silent server may be dead or only slow. Waiting long for a dead one lets the session expire,
/// but short attempts never reach a slow one.
///
/// So the ordinary limit for a silent server varies by round. With three servers and a 10 s
/// session timeout, it repeats in a cycle of four rounds:
///
/// | round in the cycle | 0 (`BASE_ROUND`) | 1 (`DOUBLE_ROUND`) | 2 | 3 (`LONGEST_ROUND`) |
/// |---|---|---|---|---|
/// | ordinary limit | 2.5 s | 5 s | 2.5 s | 10 s |
///
/// A client with a session to resume has to try every server in time, so it usually allows less:
///
/// * Before the session's presumed expiry, each attempt gets a share of the `TimeLeft`.
/// * After that, the session exists only if the ensemble was down: a restarted ensemble keeps it
///   for one more timeout. For a round to fit into that time, only one *favoured* server gets long
///   attempts. The others share a quarter of the timeout: 1.25 s each. The servers take turns, one
///   cycle each.
impl<T, W: Clone> Session<T, W> {
    fn attempt_timeout(&self) -> Duration {
        if self.config.link_timeout.is_some() {
            // The program has fixed the ordinary limit. The session's state must not alter it.
            return self.ordinary_attempt_timeout(self.current_round());
        }
        let Some(identity) = &self.identity else { return self.attempt_timeout_for_new_session() };
        match self.time_left() {
            Some(time_left) => self.attempt_timeout_before_expiry(time_left),
            None => self.attempt_timeout_after_expiry(identity.timeout),
        }
    }

    fn ordinary_attempt_timeout(&self, round: usize) -> Duration {
        // Only a silent server gets more time. A server that refused the last attempt may be
        // restarting, and may miss an attempt when all its clients reconnect at once. Retrying then
        // helps more than waiting longer.
        let round = if self.rotation.is_current_silent() { round } else { BASE_ROUND };
        link_timeout(&self.config, self.timeout(), self.rotation.len(), round)
    }

    fn attempt_timeout_for_new_session(&self) -> Duration {
        // An earlier handshake, if any, shows how long connecting takes. Allow 50 % more than that.
        let minimum = (self.liveness.connect_time() * 3 / 2).min(self.timeout());
        self.ordinary_attempt_timeout(self.current_round()).max(minimum)
    }

    fn attempt_timeout_before_expiry(&self, time_left: TimeLeft) -> Duration {
        // Only guards need short attempts at a load balancer. The session has time for a long one.
        let servers = if time_left.has_guards() { self.servers_for_guards() } else { self.rotation.len() };
        let candidate = Candidate {
            is_silent: self.rotation.is_current_silent(),
            silent_servers: self.rotation.silent_count(),
            servers,
        };
        let share_of_time_left = time_left.attempt_timeout(candidate, self.liveness.connect_time());
        // Later rounds give a slow server more time, but only if no other server waits its turn.
        let round = if servers == 1 { self.current_round() } else { BASE_ROUND };
        share_of_time_left.min(self.ordinary_attempt_timeout(round))
    }

    /// Returns how many servers could save the guards: those listed, or those behind a balancer.
    fn servers_for_guards(&self) -> usize {
        self.rotation.len().max(self.config.balanced_servers.min(Servers::LIMIT))
    }

    /// Returns whether a dial can reach another server. One host name may resolve to several.
    pub(in crate::session) fn has_other_server(&self) -> bool {
        self.servers_for_guards() > 1 || self.rotation.servers_per_name() > 1
    }

    fn attempt_timeout_after_expiry(&self, negotiated_timeout: Duration) -> Duration {
        let servers = self.rotation.len();
        let round = self.current_round();
        let is_favoured = self.is_server_favoured();
        if is_favoured && self.rotation.is_current_silent() && round % ROUNDS_PER_CYCLE == LONGEST_ROUND {
            // Wait as long as a new client would, which has not negotiated a timeout yet. This
            // reaches a very slow server, at the risk of being too late to resume the session.
            let requested_timeout = self.config.session_timeout;
            return link_timeout(&self.config, requested_timeout, servers, round);
        }
        // A favoured server gets up to half the timeout, which covers its `DOUBLE_ROUND` limit.
        let share_of_round = time_left::attempt_timeout_after_expiry(negotiated_timeout, servers, is_favoured);
        share_of_round.min(self.ordinary_attempt_timeout(round))
    }

    fn is_server_favoured(&self) -> bool {
        let servers = self.rotation.len().max(1);
        let position_in_round = self.earlier_dials() % servers;
        let favoured_position = (self.current_round() / ROUNDS_PER_CYCLE) % servers;
        // If only one server is silent, no other needs the time.
        let is_only_silent_server = self.rotation.is_current_silent() && self.rotation.silent_count() == 1;
        position_in_round == favoured_position || is_only_silent_server
    }

    /// Runs between rounds. If the session timeout passed during the last one and all servers are
    /// silent, they may be too slow for the short attempts so far. Limits depend on the round, so
    /// this skips ahead to a round that begins with a long attempt.
    fn lengthen_attempt_if_session_timeout_passed(&mut self) {
        let has_time_at = |at| self.liveness.time_left(at).is_some();
        let ran_out_in_last_round = self.has_session_id() && has_time_at(self.round_began) && !has_time_at(self.now);
        if ran_out_in_last_round && self.rotation.silent_count() == self.rotation.len() {
            self.skip_to_long_attempt();
        }
    }

    /// Skips to a round whose first server is favoured and has a long limit.
    fn skip_to_long_attempt(&mut self) {
        let servers = self.rotation.len();
        // No dial is in progress, so all of `dials_since_stable` have finished.
        let next_round = self.dials_since_stable as usize / servers;
        // The next round starts with the first server, so that server must be the favoured one. Its
        // turn comes again when each server has had one cycle.
        let turn_start = next_round.next_multiple_of(ROUNDS_PER_CYCLE * servers);
        // The longest limit would hold up the other servers, if there are any.
        let round = turn_start + if servers == 1 { LONGEST_ROUND } else { DOUBLE_ROUND };
        // The round and the back-off derive from the dial count, so count the skipped dials.
        let dials = round.saturating_mul(servers);
        self.dials_since_stable = u32::try_from(dials).unwrap_or(self.dials_since_stable);
    }

    /// Returns the round of the current dial, counted from 0.
    fn current_round(&self) -> usize {
        self.earlier_dials() / self.rotation.len().max(1)
    }

    /// Counts the dials since a connection last worked for a while, without the current one.
    fn earlier_dials(&self) -> usize {
        self.dials_since_stable.saturating_sub(1) as usize
    }
}

/// Returns how long an attempt in this `round` may take, until its connection is ready.
///
/// The rounds of a cycle allow 1, 2, 1 and 4 times a server's share of the session timeout. The
/// longer limits reach slow servers. The short ones keep dead servers from delaying the connection
/// to one that has recovered.
fn link_timeout(config: &Config, session_timeout: Duration, servers: usize, round: usize) -> Duration {
    let max_share = session_timeout.saturating_mul(MAX_SHARE.numerator) / MAX_SHARE.denominator;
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
mod tests {
    use super::*;

    /// Returns default settings. The server list does not matter: `link_timeout` takes the count as
    /// an argument.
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
            // At most a quarter of the timeout, so that a silent server leaves time for another
            // attempt.
            Case { timeout_secs: 30, servers: 3, expected_ms: 7_500 },
            Case { timeout_secs: 30, servers: 1, expected_ms: 7_500 },
            // At least `MIN_SHARE`, which is 1 s.
            Case { timeout_secs: 10, servers: 50, expected_ms: 1_000 },
            // If the two bounds conflict, the quarter wins.
            Case { timeout_secs: 1, servers: 3, expected_ms: 250 },
            Case { timeout_secs: 1, servers: 50, expected_ms: 250 },
        ];
        for Case { timeout_secs, servers, expected_ms } in table {
            let expected = Duration::from_millis(expected_ms);
            assert_eq!(
                link_timeout(&config(), seconds(timeout_secs), servers, BASE_ROUND),
                expected,
                "{timeout_secs} s, {servers} servers"
            );
        }
    }

    #[test]
    fn a_configured_limit_is_never_zero() {
        // Zero is raised to 1 ms, so that no attempt times out as it begins.
        let config = Config { link_timeout: Some(Duration::ZERO), ..config() };
        let timeout = Duration::from_secs(30);
        assert_eq!(link_timeout(&config, timeout, 3, BASE_ROUND), Duration::from_millis(1));
    }

    /// Successive rounds get 1, 2, 1 and 4 times a server's share, and then the pattern repeats.
    #[test]
    fn some_later_rounds_give_slow_servers_more_time() {
        let limits = |timeout_secs, servers| {
            let limit = |round| link_timeout(&config(), Duration::from_secs(timeout_secs), servers, round).as_millis();
            [0, 1, 2, 3, 4, 5].map(limit)
        };
        // With a timeout of 10 s and three servers, the share is 2.5 s.
        assert_eq!(limits(10, 3), [2_500, 5_000, 2_500, 10_000, 2_500, 5_000]);
        // Here the shares are 0.5 s and 1 s. The fourth round still gets 5 s, because an attempt
        // includes the DNS lookup, which a dead name server delays by that long.
        assert_eq!(limits(2, 1), [500, 1_000, 500, 5_000, 500, 1_000]);
        assert_eq!(limits(10, 20), [1_000, 2_000, 1_000, 5_000, 1_000, 2_000]);

        // Later rounds do not extend a configured limit.
        let configured = Duration::from_secs(2);
        let config = Config { link_timeout: Some(configured), ..config() };
        assert_eq!(link_timeout(&config, Duration::from_secs(10), 3, LONGEST_ROUND), configured);
    }

    #[test]
    fn a_silent_address_is_given_up_soon_if_there_is_another() {
        // `dials` includes the current dial, so it starts at 1.
        let limit = |addresses, dials| address_timeout(addresses, dials).map(|limit| limit.as_millis());
        // With fewer than two addresses, there is no other one to try, and so no limit.
        assert_eq!([limit(0, 1), limit(1, 1)], [None; 2]);
        // The limit starts at 0.5 s, and doubles each time that all addresses have been tried. With
        // three addresses, that happens at the 4th and the 7th dial.
        assert_eq!([1, 2, 3, 4, 6, 7].map(|dials| limit(3, dials).unwrap()), [500, 500, 500, 1_000, 1_000, 2_000]);
        // The doubling does not overflow: the last possible dial gets more than an arbitrary early
        // one.
        assert!(limit(2, u32::MAX) > limit(2, 9));
    }
}
