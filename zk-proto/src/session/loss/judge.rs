//! Finds the cause of a loss in the recorded facts. All functions are pure.
//!
//! [`judge`] first checks for causes such as a stalled program or a restored ensemble.
//! [`judge_attempts`] then weighs how the attempts to reconnect failed, each classified as an
//! [`Obstacle`]. If they show nothing, [`judge_connection`] uses the way in which the lost
//! connection ended.
//!
//! A *loss* begins with a disconnect, which `Lost` describes, and may end with the session's
//! expiry. A `Fact` is one timestamped observation: a disconnect, failed attempts to connect, a
//! late event loop (*driver*), a clock jump, or a server's answer to `srvr`.

use alloc::{boxed::Box, string::ToString, vec::Vec};
use core::time::Duration;

use super::{
    Fact, FactKind, Lost, ServerStatus,
    obstacle::{self, Obstacle},
    report::LossCause,
};
use crate::{
    Instant, Server, Stage,
    session::{DisconnectReason, End},
};

/// A cause, and whether it is certain.
type Verdict = (LossCause, bool);

fn certain(cause: LossCause) -> Verdict {
    (cause, true)
}

fn likely(cause: LossCause) -> Verdict {
    (cause, false)
}

/// Attempts with one server that failed in the same way.
struct Attempts<'a> {
    server: &'a Server,
    reason: &'a DisconnectReason,
    obstacle: Obstacle,
    /// Whether the evidence fits no other obstacle.
    is_proven: bool,
    /// When the last one failed.
    at: Instant,
    spent: Duration,
    times: u32,
}

impl<'a> Attempts<'a> {
    fn of(fact: &'a Fact) -> Option<Self> {
        let FactKind::Failed { ref server, stage, ref reason, took, spent, times } = fact.what else { return None };
        let (obstacle, is_proven) = obstacle::of_attempt(server, stage, reason, took);
        Some(Self { server, reason, obstacle, is_proven, at: fact.at, spent, times })
    }

    fn since(facts: &'a [Fact], lost: &Lost) -> impl Iterator<Item = Self> {
        let since = lost.at;
        facts.iter().filter(move |fact| fact.at >= since).filter_map(Self::of)
    }
}

/// Judges the loss of a connection or a session. Returns the cause, and whether the facts exclude
/// others. `end` says how the session has ended, if it has, and `until` is the end of the period to
/// explain.
///
/// The time in which no server heard from the client has three parts: in the first, the program did
/// not run the client; in the second, the machine was suspended; the servers or the network caused
/// the third. The largest part is the cause.
pub(super) fn judge(facts: &[Fact], lost: &Lost, end: Option<End>, until: Instant) -> Verdict {
    if end == Some(End::Rejected) {
        return certain(LossCause::Restored);
    }
    let timeout = lost.timeout;
    let since_heard = facts.iter().filter(|fact| fact.at > lost.last_confirmed);
    let mut late = Duration::ZERO;
    let mut asleep = Duration::ZERO;
    for fact in since_heard {
        match fact.what {
            FactKind::DriverLate(by) => late += by,
            FactKind::ClockJumped(by) => asleep += by,
            FactKind::Lost { .. } | FactKind::Failed { .. } | FactKind::Asked { .. } => {}
        }
    }
    let unheard = until.saturating_since(lost.last_confirmed);
    let remote = remote_share(late, unheard, timeout);
    // `End::Expired` does not prove that a server has expired the session: the client also ends it
    // after `give_up_after`. So check which servers have said that they do not know it.
    let mut unknown_to_last_server = false;
    let mut unknown_to_other_server = false;
    for attempts in Attempts::since(facts, lost).filter(|attempts| attempts.obstacle == Obstacle::UnknownSession) {
        if attempts.server.same_place(&lost.server) {
            unknown_to_last_server = true;
        } else {
            unknown_to_other_server = true;
        }
    }
    let is_expired = end == Some(End::Expired) && (unknown_to_last_server || unknown_to_other_server);
    // A server that is behind the session suggests a restored ensemble, but it may only lag. If
    // some server has answered a handshake since, it did only lag.
    let was_accepted = is_expired || (end.is_none() && lost.is_outage_over);
    if !was_accepted && matches!(last_answer(facts), Some((_, ServerStatus::Behind, _))) {
        return likely(LossCause::Restored);
    }
    // The servers measure the session timeout with their own clocks, which differ slightly.
    let min_time_to_expire = timeout * 9 / 10;
    if is_expired && unheard + asleep < min_time_to_expire {
        // The session expired too early. If only other servers have refused it, it was probably
        // local to the last one. After a deliberate move, even the same name can be another server.
        let has_moved = !unknown_to_last_server || (lost.reason == DisconnectReason::Left && !unknown_to_other_server);
        return likely(if has_moved { LossCause::LocalSession } else { LossCause::EndedByServer });
    }
    // A jump of the wall clock may only mean that the clock was set. But if the session expired too
    // early by the monotonic clock, the time has really passed.
    let is_proven = is_expired && unheard < min_time_to_expire;
    if asleep >= timeout / 4 && (is_proven || asleep > late.max(remote)) {
        return (LossCause::MachineSuspended { asleep }, is_proven);
    }
    if is_program_stalled(late, unheard, timeout) {
        // Certain if the stall is at least twice as long as the remote share.
        return (LossCause::ProgramStalled { late }, remote <= late / 2);
    }
    judge_attempts(facts, lost, end, until)
}

/// Returns whether a driver that ran `late` explains most of the time in which no server heard it.
pub(in crate::session) fn is_program_stalled(late: Duration, unheard: Duration, timeout: Duration) -> bool {
    late >= timeout / 4 && late >= remote_share(late, unheard, timeout)
}

/// Returns the part of `unheard` that the servers or the network have caused.
fn remote_share(late: Duration, unheard: Duration, timeout: Duration) -> Duration {
    // A quarter of the timeout is the heartbeat interval, so that much silence is normal.
    unheard.saturating_sub(late).saturating_sub(timeout / 4)
}

/// Judges a loss by how the attempts to connect failed. The first explanation that fits wins.
fn judge_attempts(facts: &[Fact], lost: &Lost, end: Option<End>, until: Instant) -> Verdict {
    let outage = Outage::new(facts, lost, end, until);
    if outage.attempts.is_empty() || outage.is_limited_to_lost_server() {
        return judge_connection(&outage.attempts, lost);
    }
    // A single closed handshake adds nothing: the fault that closed the lost connection may have
    // closed it too.
    if outage.has_reconnected && outage.closed_count() == 1 && outage.attempts.len() == 1 {
        return outage.guess_from_connection();
    }
    if !outage.was_mostly_waiting() {
        if let Some(verdict) = outage.blame_explicit_error() {
            return verdict;
        }
        if let Some(verdict) = outage.blame_closed_handshakes(facts) {
            return verdict;
        }
        if let Some(verdict) = outage.blame_refused_connections() {
            return verdict;
        }
    }
    outage.blame_network().unwrap_or_else(|| outage.blame_slow_step(until))
}

/// A lost connection, and the attempts to reconnect that have failed since.
struct Outage<'a> {
    lost: &'a Lost,
    attempts: Vec<Attempts<'a>>,
    has_reconnected: bool,
    lasted: Duration,
    /// How long the client waited on the lost connection before it gave up.
    initial_silence: Duration,
}

impl<'a> Outage<'a> {
    fn new(facts: &'a [Fact], lost: &'a Lost, end: Option<End>, until: Instant) -> Self {
        let is_failure =
            |attempts: &Attempts<'_>| !matches!(attempts.obstacle, Obstacle::UnknownSession | Obstacle::Left);
        Self {
            lost,
            attempts: Attempts::since(facts, lost).filter(is_failure).collect(),
            has_reconnected: end.is_none() && lost.is_outage_over,
            lasted: until.saturating_since(lost.at),
            initial_silence: match lost.reason {
                DisconnectReason::Silence => lost.at.saturating_since(lost.heard),
                _ => Duration::ZERO,
            },
        }
    }

    /// Returns whether only the lost server has failed, which proves nothing about the others.
    fn is_limited_to_lost_server(&self) -> bool {
        let no_other_failed = self.attempts.iter().all(|attempts| attempts.server.same_place(&self.lost.server));
        self.has_reconnected && no_other_failed && self.lost.servers > 1
    }

    /// Returns whether waiting for answers took more than half of the outage. If attempts fail at
    /// once, most of the time passes in back-offs instead.
    fn was_mostly_waiting(&self) -> bool {
        let waited = self.initial_silence + self.slow_time() + self.unreachable_time();
        waited * 2 > self.initial_silence + self.lasted
    }

    /// Applies if an explicit error, such as from TLS or DNS, is the most frequent failure.
    fn blame_explicit_error(&self) -> Option<Verdict> {
        let errors = self.attempts.iter().filter(|attempts| matches!(attempts.obstacle, Obstacle::Error(_)));
        let commonest = errors.max_by_key(|attempts| self.count(attempts.obstacle))?;
        let Obstacle::Error(error) = commonest.obstacle else { return None };
        let closed_or_refused = self.closed_count() + self.count(Obstacle::Refused);
        // Servers are dialled in turn, so a lead of one attempt may only reflect their order.
        let is_dominant = closed_or_refused == 0 || self.count(commonest.obstacle) > closed_or_refused + 1;
        if !is_dominant {
            return None;
        }
        if self.has_reconnected && !self.has_tried_all_servers() {
            return Some(judge_connection(&self.attempts, self.lost));
        }
        Some((error.cause(commonest.server), self.all_prove(commonest.obstacle)))
    }

    /// Applies if servers close handshakes, as they do without a leader.
    fn blame_closed_handshakes(&self, facts: &[Fact]) -> Option<Verdict> {
        // With two of three servers down, each round of attempts has two refusals and one close.
        // Require about one close per round, because a single close may only be from a shutdown.
        let closed = self.closed_count();
        let closes_each_round = closed > 0 && closed * self.lost.servers >= self.count(Obstacle::Refused);
        if !closes_each_round {
            return None;
        }
        if !fits_no_leader(facts, &self.attempts, self.lost) {
            return Some(likely(LossCause::HandshakesClosed));
        }
        // Never certain: servers that this client does not reach or list may have a leader.
        let default_guard_lifetime = self.lost.timeout * 3 / 4;
        if self.has_reconnected && self.lasted >= default_guard_lifetime {
            return Some(likely(LossCause::ElectionTooLong { lasted: self.lasted }));
        }
        Some(likely(LossCause::NoQuorum { lasted: self.lasted }))
    }

    /// Applies if any server refuses connections.
    fn blame_refused_connections(&self) -> Option<Verdict> {
        if self.count(Obstacle::Refused) == 0 {
            return None;
        }
        let refused = self.attempts.iter().filter(|attempts| attempts.obstacle == Obstacle::Refused);
        let servers_down = count_servers(refused.map(|attempts| attempts.server));
        if servers_down >= self.lost.servers {
            return Some((LossCause::ServersDown, self.all_prove(Obstacle::Refused)));
        }
        let is_majority_down = servers_down * 2 > self.lost.servers;
        if is_majority_down && self.lasted >= self.lost.timeout / 3 {
            return Some(likely(LossCause::NoQuorum { lasted: self.lasted }));
        }
        if self.has_reconnected {
            return Some(judge_connection(&self.attempts, self.lost));
        }
        Some(likely(LossCause::ServersDown))
    }

    /// Applies if servers are unreachable rather than slow.
    fn blame_network(&self) -> Option<Verdict> {
        // A hung server seems unreachable too, once its accept queue is full.
        let is_server_hung = self.lost.is_server_silent && self.has(Obstacle::Slow(Stage::Handshake));
        // Without a route, attempts fail at once, so the unreachable time may be zero.
        let is_mostly_unreachable = self.unreachable_time() > self.slow_time() || self.slow_time().is_zero();
        if self.has(Obstacle::Unreachable) && is_mostly_unreachable && !is_server_hung {
            let is_certain = self.attempts_prove_network_loss() || self.lost_packets_prove_network_loss();
            return Some((LossCause::NetworkLost, is_certain));
        }
        None
    }

    fn attempts_prove_network_loss(&self) -> bool {
        let are_all_unreachable = self.all_prove(Obstacle::Unreachable) && self.has_tried_all_servers();
        are_all_unreachable && self.lost.servers > 1 && !self.lost.is_server_silent
    }

    fn lost_packets_prove_network_loss(&self) -> bool {
        let has_lost_packets = self.lost.delivery.is_some_and(|delivery| delivery.is_cut_off());
        // Servers may be slow for a moment when the network works again.
        let is_slow_time_minor = self.slow_time() * 4 <= self.unreachable_time();
        let proven =
            self.attempts.iter().filter(|attempts| attempts.obstacle == Obstacle::Unreachable && attempts.is_proven);
        let unreachable_servers = count_servers(proven.map(|attempts| attempts.server).chain([&self.lost.server]));
        let are_all_unreachable = unreachable_servers >= self.lost.servers;
        has_lost_packets && is_slow_time_minor && are_all_unreachable && unreachable_servers > 1
    }

    /// Blames the slowest step of connecting, if any was slow.
    fn blame_slow_step(&self, until: Instant) -> Verdict {
        let lost = self.lost;
        let began_with_silence = !self.initial_silence.is_zero();
        let slow = self.attempts.iter().filter(|attempts| matches!(attempts.obstacle, Obstacle::Slow(_)));
        let slowest = slow.max_by_key(|attempts| attempts.spent);
        let Some(&Attempts { server, obstacle: Obstacle::Slow(stage), spent, .. }) = slowest else {
            return if began_with_silence { self.guess_from_connection() } else { likely(LossCause::Unclear) };
        };
        let cause = if stage != Stage::Handshake {
            LossCause::StepTooSlow { stage, waited: spent }
        } else if began_with_silence || server.same_place(&lost.server) {
            // The others may only be waiting for the lost server, if it is their leader.
            LossCause::ServerSilent { server: lost.server.clone(), silent: until.saturating_since(lost.heard) }
        } else {
            LossCause::ServerSilent { server: server.clone(), silent: spent }
        };
        (cause, self.all_prove(Obstacle::Slow(stage)))
    }

    /// As `judge_connection`, but never certain.
    fn guess_from_connection(&self) -> Verdict {
        let (cause, _) = judge_connection(&self.attempts, self.lost);
        likely(cause)
    }

    fn has(&self, obstacle: Obstacle) -> bool {
        self.attempts.iter().any(|attempts| attempts.obstacle == obstacle)
    }

    fn all_prove(&self, obstacle: Obstacle) -> bool {
        self.attempts.iter().all(|attempts| attempts.obstacle == obstacle && attempts.is_proven)
    }

    fn has_tried_all_servers(&self) -> bool {
        count_servers(self.attempts.iter().map(|attempts| attempts.server)) >= self.lost.servers
    }

    /// Returns how many attempts have failed with `obstacle`.
    fn count(&self, obstacle: Obstacle) -> usize {
        let matching = self.attempts.iter().filter(|attempts| attempts.obstacle == obstacle);
        matching.map(|attempts| attempts.times as usize).sum()
    }

    fn closed_count(&self) -> usize {
        self.count(Obstacle::Closed) + self.count(Obstacle::NoLeader)
    }

    fn slow_time(&self) -> Duration {
        let slow = self.attempts.iter().filter(|attempts| matches!(attempts.obstacle, Obstacle::Slow(_)));
        slow.map(|attempts| attempts.spent).sum()
    }

    fn unreachable_time(&self) -> Duration {
        let unreachable = self.attempts.iter().filter(|attempts| attempts.obstacle == Obstacle::Unreachable);
        unreachable.map(|attempts| attempts.spent).sum()
    }
}

/// Returns whether a missing leader is the likeliest reason for connections that were closed
/// without an answer.
fn fits_no_leader(facts: &[Fact], attempts: &[Attempts<'_>], lost: &Lost) -> bool {
    if attempts.iter().any(|attempts| attempts.obstacle == Obstacle::NoLeader) {
        return true;
    }
    match last_answer(facts) {
        Some((_, ServerStatus::NoLeader, _)) => true,
        Some((_, ServerStatus::Closed, _)) => false,
        // The election may just have ended. Then the server closes no further connection.
        Some((server, ServerStatus::Serving | ServerStatus::Behind, at)) => !attempts.iter().any(|attempts| {
            attempts.obstacle == Obstacle::Closed && attempts.server.same_place(server) && attempts.at > at
        }),
        // No `srvr` answer. If a connection has worked before, wrong settings are ruled out.
        None => lost.servers > 1 && facts.iter().any(|fact| matches!(fact.what, FactKind::Lost { .. })),
    }
}

/// Returns the server that was last asked whether it serves clients, its answer, and when it came.
pub(super) fn last_answer(facts: &[Fact]) -> Option<(&Server, ServerStatus, Instant)> {
    facts.iter().rev().find_map(|fact| match &fact.what {
        FactKind::Asked { server, status } => Some((server, *status, fact.at)),
        _ => None,
    })
}

/// Returns how many different servers these are.
fn count_servers<'a>(all: impl Iterator<Item = &'a Server>) -> usize {
    let mut servers: Vec<&Server> = Vec::new();
    for server in all {
        if !servers.iter().any(|known| known.same_place(server)) {
            servers.push(server);
        }
    }
    servers.len()
}

/// Judges only by the lost connection and by attempts with the same server.
fn judge_connection(attempts: &[Attempts<'_>], lost: &Lost) -> Verdict {
    let server = lost.server.clone();
    let silent = lost.at.saturating_since(lost.heard);
    match obstacle::of_connection(&lost.server, &lost.reason) {
        (Obstacle::Slow(_), _) => {
            // If the server accepts a new connection but does not serve it either, the network
            // works.
            let is_reachable = attempts.iter().any(|attempts| {
                attempts.obstacle == Obstacle::Slow(Stage::Handshake) && attempts.server.same_place(&server)
            });
            if lost.delivery.is_some_and(|delivery| delivery.is_cut_off()) && !is_reachable {
                return certain(LossCause::ServerUnreachable { server, silent });
            }
            let is_certain = is_reachable || lost.delivery.is_some_and(|delivery| delivery.is_complete());
            (LossCause::ServerSilent { server, silent }, is_certain)
        }
        (Obstacle::Closed, is_proven) => (LossCause::ServerClosed { server }, is_proven),
        // This machine may have lost its network instead.
        (Obstacle::Unreachable, _) => likely(LossCause::ServerUnreachable { server, silent }),
        (Obstacle::Error(failed), is_proven) => (failed.cause(&server), is_proven),
        (Obstacle::Left, _) => certain(LossCause::Moved),
        (Obstacle::Refused | Obstacle::NoLeader | Obstacle::UnknownSession, _) => {
            likely(LossCause::ConnectionFailed { server })
        }
    }
}

/// Returns the latest error that is evidence for the cause, if it says more than the cause does.
pub(super) fn error_behind(facts: &[Fact], lost: &Lost, cause: &LossCause) -> Option<Box<str>> {
    let fits = |obstacle, server: &Server| match (obstacle, cause) {
        (Obstacle::Error(failed), cause) => failed.cause(server) == *cause,
        (Obstacle::Refused, LossCause::ServersDown)
        | (Obstacle::Unreachable, LossCause::NetworkLost | LossCause::ServerUnreachable { .. })
        | (Obstacle::Closed, LossCause::HandshakesClosed) => true,
        _ => false,
    };
    let evidence = Attempts::since(facts, lost).filter(|attempts| fits(attempts.obstacle, attempts.server));
    let latest = evidence.max_by_key(|attempts| attempts.at).map(|attempts| attempts.reason);
    let is_disconnect_evidence = matches!(cause, LossCause::ServerClosed { .. })
        || fits(obstacle::of_connection(&lost.server, &lost.reason).0, &lost.server);
    let reason = match latest {
        Some(reason) => reason,
        None if is_disconnect_evidence => &lost.reason,
        None => return None,
    };
    match reason {
        DisconnectReason::Hangup | DisconnectReason::Silence => None,
        DisconnectReason::Transport(text) if &**text == "connection closed" => None,
        reason => Some(reason.to_string().into()),
    }
}

/// Returns whether the fact is an attempt to connect that no system answered.
pub(super) fn is_out_of_reach(fact: &Fact) -> bool {
    Attempts::of(fact).is_some_and(|attempts| attempts.obstacle == Obstacle::Unreachable)
}

/// Returns the latest server that has closed connections without an answer more than once.
pub(super) fn keeps_closing(facts: &[Fact]) -> Option<&Server> {
    let attempts = facts.iter().filter_map(Attempts::of);
    let closed = attempts.filter(|attempts| attempts.obstacle == Obstacle::Closed && attempts.times > 1);
    closed.max_by_key(|attempts| attempts.at).map(|attempts| attempts.server)
}

/// Tests of the diagnosis, on constructed facts.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Delivery, LinkId};

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u32) -> Instant {
        Instant::ORIGIN + SECOND * seconds
    }

    /// A lost connection to "a", the first of three servers, last heard at 10 s. The client has
    /// reconnected since. All times in these tests are seconds.
    fn lost(reason: DisconnectReason, lost_at: u32) -> Lost {
        Lost {
            link: LinkId(1),
            server: Server::new("a", 1),
            reason,
            at: at(lost_at),
            heard: at(10),
            last_confirmed: at(10),
            timeout: SECOND * 6,
            servers: 3,
            delivery: None,
            is_server_silent: false,
            is_outage_over: true,
        }
    }

    /// Attempts with the second server, which accepted and closed.
    fn closed_at_once(last: u32, times: u32) -> Fact {
        let server = Server::new("b", 1);
        let stage = Some(Stage::Handshake);
        let reason = DisconnectReason::Hangup;
        let took = Duration::from_millis(1);
        Fact { at: at(last), what: FactKind::Failed { server, stage, reason, took, spent: took * times, times } }
    }

    #[test]
    fn acknowledged_bytes_tell_a_silent_server_from_one_that_is_out_of_reach() {
        let judge = |unacknowledged, retransmissions| {
            let delivery = Delivery { unacknowledged, retransmissions, last_acknowledged: SECOND * 4 };
            let lost = Lost { delivery: Some(delivery), ..lost(DisconnectReason::Silence, 14) };
            judge(&[], &lost, None, at(14))
        };
        let server = Server::new("a", 1);
        let silent = SECOND * 4;

        assert_eq!(judge(0, 0), (LossCause::ServerSilent { server: server.clone(), silent }, true));
        assert_eq!(judge(12, 4), (LossCause::ServerUnreachable { server: server.clone(), silent }, true));
        assert_eq!(judge(12, 0), (LossCause::ServerSilent { server, silent }, false), "just sent, or no room there");
    }

    #[test]
    fn one_closed_handshake_makes_server_closed_uncertain() {
        let lost = lost(DisconnectReason::Hangup, 11);

        let (cause, is_certain) = judge(&[closed_at_once(11, 1)], &lost, None, at(12));

        assert_eq!((cause, is_certain), (LossCause::ServerClosed { server: Server::new("a", 1) }, false));
    }

    fn no_leader() -> Fact {
        Fact { at: at(14), what: FactKind::Asked { server: Server::new("b", 1), status: ServerStatus::NoLeader } }
    }

    fn refused(server: &str) -> Fact {
        let server = Server::new(server, 1);
        let stage = Some(Stage::Connect { addresses: 1 });
        let took = Duration::from_millis(1);
        let reason = DisconnectReason::Hangup;
        Fact { at: at(11), what: FactKind::Failed { server, stage, reason, took, spent: took, times: 1 } }
    }

    #[test]
    fn servers_are_down_only_if_each_of_them_refuses() {
        let lost = lost(DisconnectReason::Hangup, 11);
        let judge = |refusing: &[&str], until| {
            let facts: Vec<_> = refusing.iter().map(|server| refused(server)).collect();
            judge(&facts, &lost, None, at(until)).0.name()
        };

        assert_eq!(judge(&["b", "c", "a"], 20), "servers-down");
        assert_eq!(judge(&["b", "a"], 20), "no-quorum");
        assert_eq!(judge(&["b", "a"], 11), "server-closed", "the third one serves");
    }

    #[test]
    fn an_election_after_a_longer_silence_is_not_the_cause() {
        let silent = lost(DisconnectReason::Silence, 14);

        let (cause, _) = judge(&[closed_at_once(16, 5)], &silent, None, at(16));
        assert!(matches!(cause, LossCause::ServerSilent { .. }), "{cause}");

        let (cause, _) = judge(&[no_leader(), closed_at_once(20, 30)], &silent, None, at(20));
        assert!(matches!(cause, LossCause::ElectionTooLong { .. }), "{cause}");
    }

    #[test]
    fn a_server_that_refuses_in_two_ways_counts_once() {
        let facts = ["b", "a", "b"].map(refused);

        assert_eq!(judge(&facts, &lost(DisconnectReason::Hangup, 11), None, at(20)).0.name(), "no-quorum");
    }

    #[test]
    fn a_short_stall_does_not_explain_a_long_outage() {
        let late = Fact { at: at(12), what: FactKind::DriverLate(SECOND * 2) };
        let facts = [refused("a"), refused("b"), refused("c"), late];
        let cause = |until| judge(&facts, &lost(DisconnectReason::Hangup, 11), None, at(until)).0;

        assert_eq!(cause(13), LossCause::ProgramStalled { late: SECOND * 2 });
        assert_eq!(cause(30), LossCause::ServersDown);
    }

    #[test]
    fn a_server_that_closes_connections_proves_nothing_about_the_others() {
        let lost = |servers| Lost { servers, ..lost(DisconnectReason::Hangup, 11) };
        let facts = [closed_at_once(12, 5)];
        let cause =
            |servers| judge(&facts, &Lost { server: Server::new("b", 1), ..lost(servers) }, None, at(12)).0.name();

        assert_eq!([cause(3), cause(1)], ["server-closed", "handshakes-closed"]);
    }

    #[test]
    fn an_election_is_too_long_from_three_quarters_of_the_timeout() {
        let lost = lost(DisconnectReason::Hangup, 11);
        let cause = |until| judge(&[no_leader(), closed_at_once(until, 9)], &lost, None, at(until)).0.name();

        // The outage begins at 11 s, and three quarters of the timeout are 4.5 s.
        assert_eq!([cause(15), cause(16)], ["no-quorum", "election-too-long"]);
    }

    #[test]
    fn an_attempt_that_fails_at_once_is_a_refusal_unless_there_is_no_route() {
        for (text, expected) in [
            ("Connection refused (os error 111)", Obstacle::Refused),
            ("Network is unreachable (os error 101)", Obstacle::Unreachable),
            ("No route to host (os error 113)", Obstacle::Unreachable),
            ("Connection timed out (os error 110)", Obstacle::Unreachable),
        ] {
            let reason = DisconnectReason::Transport(text.into());
            assert_eq!(obstacle::of_attempt(&Server::new("a", 1), None, &reason, Duration::ZERO).0, expected, "{text}");
        }
    }

    #[test]
    fn one_silent_server_does_not_prove_that_the_network_is_lost() {
        let server = Server::new("a", 1);
        let reason = DisconnectReason::Silence;
        let took = SECOND * 2;
        let what = FactKind::Failed { server, stage: None, reason, took, spent: took, times: 1 };
        let lost = Lost { servers: 1, ..lost(DisconnectReason::Silence, 14) };

        assert_eq!(judge(&[Fact { at: at(16), what }], &lost, None, at(16)), (LossCause::NetworkLost, false));
    }

    #[test]
    fn lost_packets_prove_that_the_network_is_lost_unless_servers_were_slow_too() {
        let waited = |stage, took| {
            let server = Server::new("b", 1);
            let reason = DisconnectReason::Silence;
            Fact { at: at(30), what: FactKind::Failed { server, stage, reason, took, spent: took, times: 1 } }
        };
        let delivery = Delivery { unacknowledged: 12, retransmissions: 4, last_acknowledged: SECOND * 4 };
        let judge = |slow, servers| {
            let lost = Lost { delivery: Some(delivery), servers, ..lost(DisconnectReason::Silence, 14) };
            let connect = Some(Stage::Connect { addresses: 1 });
            let facts = [waited(connect, SECOND * 8), waited(Some(Stage::Handshake), SECOND * slow)];
            judge(&facts, &lost, None, at(30))
        };

        // Certain only while the slow time is at most a quarter of the 8 s without any answer.
        assert_eq!([judge(2, 2), judge(3, 2)], [(LossCause::NetworkLost, true), (LossCause::NetworkLost, false)]);
        assert_eq!(judge(2, 3), (LossCause::NetworkLost, false), "the third server was not tried");
    }

    #[test]
    fn an_error_is_the_cause_if_it_is_more_frequent_than_closed_connections() {
        let lost = Lost { is_outage_over: false, ..lost(DisconnectReason::Hangup, 11) };
        let cause = |times| {
            let server = Server::new("c", 1);
            let stage = Some(Stage::Lookup);
            let reason = DisconnectReason::Hangup;
            let took = Duration::from_millis(1);
            let what = FactKind::Failed { server, stage, reason, took, spent: took, times };
            judge(&[closed_at_once(12, 2), Fact { at: at(12), what }], &lost, None, at(12)).0.name()
        };

        // The error needs a lead of more than one over the two closed connections.
        assert_eq!([cause(3), cause(4)], ["handshakes-closed", "lookup-failed"]);
    }

    #[test]
    fn a_server_that_says_it_serves_and_then_closes_connections_is_not_electing() {
        let lost = lost(DisconnectReason::Hangup, 11);
        let cause = |last_closed| {
            let what = FactKind::Asked { server: Server::new("b", 1), status: ServerStatus::Serving };
            judge(&[Fact { at: at(13), what }, closed_at_once(last_closed, 5)], &lost, None, at(14)).0.name()
        };

        assert_eq!([cause(13), cause(14)], ["no-quorum", "handshakes-closed"]);
    }
}
