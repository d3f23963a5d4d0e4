//! Finds the cause of a loss in the recorded facts. All functions are pure.
//!
//! [`judge`] first checks for causes such as a stalled program or a restored ensemble.
//! [`judge_attempts`] then weighs how the attempts to reconnect failed, each classified as an
//! [`Obstacle`]. If they show nothing, [`judge_connection`] uses the way in which the lost
//! connection ended. All three return the cause, and whether it is certain.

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
/// others.
///
/// The time in which no server heard from the client has three parts: in the first, the program did
/// not run the client; in the second, the machine was suspended; the servers or the network caused
/// the third. The largest part is the cause.
pub(super) fn judge(facts: &[Fact], lost: &Lost, end: Option<End>, until: Instant) -> (LossCause, bool) {
    if end == Some(End::Rejected) {
        return (LossCause::Restored, true);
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
        return (LossCause::Restored, false);
    }
    // The servers measure the session timeout with their own clocks, which differ slightly.
    let min_time_to_expire = timeout * 9 / 10;
    if is_expired && unheard + asleep < min_time_to_expire {
        // The session expired too early. If only other servers have refused it, it was probably
        // local to the last one. After a deliberate move, even the same name can be another server.
        let has_moved = !unknown_to_last_server || (lost.reason == DisconnectReason::Left && !unknown_to_other_server);
        return (if has_moved { LossCause::LocalSession } else { LossCause::EndedByServer }, false);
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

/// Judges a loss by how the attempts to connect failed. Sums up the attempts, and then tries five
/// explanations in order. The first three apply only if most of the outage was not spent waiting
/// for answers.
fn judge_attempts(facts: &[Fact], lost: &Lost, end: Option<End>, until: Instant) -> (LossCause, bool) {
    let is_failure = |attempts: &Attempts<'_>| !matches!(attempts.obstacle, Obstacle::UnknownSession | Obstacle::Left);
    let attempts: Vec<_> = Attempts::since(facts, lost).filter(is_failure).collect();
    let is_connected = end.is_none() && lost.is_outage_over;
    // Failed attempts with one server prove nothing about the others.
    let only_lost_server_failed = attempts.iter().all(|attempts| attempts.server.same_place(&lost.server));
    if attempts.is_empty() || (is_connected && only_lost_server_failed && lost.servers > 1) {
        return judge_connection(&attempts, lost);
    }
    let spent = |fits: &dyn Fn(Obstacle) -> bool| -> Duration {
        attempts.iter().filter(|attempts| fits(attempts.obstacle)).map(|attempts| attempts.spent).sum()
    };
    let times = |fits: &dyn Fn(Obstacle) -> bool| -> usize {
        attempts.iter().filter(|attempts| fits(attempts.obstacle)).map(|attempts| attempts.times as usize).sum()
    };
    let has = |wanted: Obstacle| attempts.iter().any(|attempts| attempts.obstacle == wanted);
    let all_prove = |wanted| attempts.iter().all(|attempts| attempts.obstacle == wanted && attempts.is_proven);
    let has_tried_all = count_servers(attempts.iter().map(|attempts| attempts.server)) >= lost.servers;
    let lasted = until.saturating_since(lost.at);
    let slow = spent(&|obstacle| matches!(obstacle, Obstacle::Slow(_)));
    let unreachable = spent(&|obstacle| obstacle == Obstacle::Unreachable);
    // The client may have waited long for the lost connection before it gave it up.
    let silent = match lost.reason {
        DisconnectReason::Silence => lost.at.saturating_since(lost.heard),
        _ => Duration::ZERO,
    };
    // Whether waiting for answers took more than half of the outage. If attempts fail at once, most
    // of the time passes in back-offs instead.
    let was_mostly_waiting = (slow + unreachable + silent) * 2 > lasted + silent;
    let closed = times(&|obstacle| matches!(obstacle, Obstacle::Closed | Obstacle::NoLeader));
    let refused = times(&|obstacle| obstacle == Obstacle::Refused);
    // A single closed handshake adds nothing: the fault that closed the lost connection may have
    // closed it too.
    if is_connected && closed == 1 && attempts.len() == 1 {
        return (judge_connection(&attempts, lost).0, false);
    }
    // 1. An explicit error, such as from TLS or the name lookup, is the most frequent failure.
    let errors = attempts.iter().filter(|attempts| matches!(attempts.obstacle, Obstacle::Error(_)));
    let commonest = errors.max_by_key(|attempts| times(&|obstacle| obstacle == attempts.obstacle));
    if let Some(&Attempts { server, obstacle: commonest @ Obstacle::Error(failed), .. }) = commonest {
        // Servers are dialled in turn, so a lead of one attempt may only reflect their order.
        let is_dominant = closed + refused == 0 || times(&|obstacle| obstacle == commonest) > closed + refused + 1;
        if is_dominant && !was_mostly_waiting {
            if is_connected && !has_tried_all {
                return judge_connection(&attempts, lost);
            }
            return (failed.cause(server), all_prove(commonest));
        }
    }
    // 2. Servers close handshakes, as they do without a leader. One server may run while the rest
    // are down and refuse. It must close about once per round over the servers, because a single
    // close may only be from its shutdown.
    if closed > 0 && closed * lost.servers >= refused && !was_mostly_waiting {
        if !fits_no_leader(facts, &attempts, lost) {
            return (LossCause::HandshakesClosed, false);
        }
        // Never certain: servers that this client does not reach or list may have a leader. By
        // default, guards such as locks are lost after three quarters of the timeout.
        let is_election = is_connected && lasted >= lost.timeout * 3 / 4;
        let cause = if is_election { LossCause::ElectionTooLong { lasted } } else { LossCause::NoQuorum { lasted } };
        return (cause, false);
    }
    // 3. Servers refuse connections.
    if refused > 0 && !was_mostly_waiting {
        let refusing = attempts.iter().filter(|attempts| attempts.obstacle == Obstacle::Refused);
        let down = count_servers(refusing.map(|attempts| attempts.server));
        if down >= lost.servers {
            return (LossCause::ServersDown, all_prove(Obstacle::Refused));
        }
        let is_majority = down * 2 > lost.servers;
        if is_majority && lasted >= lost.timeout / 3 {
            return (LossCause::NoQuorum { lasted }, false);
        }
        if is_connected {
            return judge_connection(&attempts, lost);
        }
        return (LossCause::ServersDown, false);
    }
    // 4. Servers are unreachable. Exclude a hung server, which only seems unreachable once its
    // accept queue is full.
    let is_queue_full = lost.is_server_silent && has(Obstacle::Slow(Stage::Handshake));
    // Without a route, attempts fail at once, so `unreachable` may be zero.
    if has(Obstacle::Unreachable) && (unreachable > slow || slow.is_zero()) && !is_queue_full {
        let are_all_unreachable =
            all_prove(Obstacle::Unreachable) && has_tried_all && lost.servers > 1 && !lost.is_server_silent;
        // Tolerate slow attempts for up to a quarter of the unreachable time: servers may be slow
        // for a moment when the network works again.
        let is_cut_off = lost.delivery.is_some_and(|delivery| delivery.is_cut_off()) && unreachable >= slow * 4;
        let out_of_reach =
            attempts.iter().filter(|attempts| attempts.obstacle == Obstacle::Unreachable && attempts.is_proven);
        let cut_off = count_servers(out_of_reach.map(|attempts| attempts.server).chain([&lost.server]));
        return (LossCause::NetworkLost, are_all_unreachable || (is_cut_off && cut_off >= lost.servers.max(2)));
    }
    // 5. A step of connecting is too slow.
    let slowest = attempts.iter().filter(|attempts| matches!(attempts.obstacle, Obstacle::Slow(_)));
    match slowest.max_by_key(|attempts| attempts.spent) {
        Some(Attempts { server, obstacle: Obstacle::Slow(stage), spent, .. }) => {
            let cause = if *stage != Stage::Handshake {
                LossCause::StepTooSlow { stage: *stage, waited: *spent }
            } else if !silent.is_zero() || server.same_place(&lost.server) {
                // The others may only be waiting for this one, if it is their leader.
                LossCause::ServerSilent { server: lost.server.clone(), silent: until.saturating_since(lost.heard) }
            } else {
                LossCause::ServerSilent { server: (*server).clone(), silent: *spent }
            };
            (cause, all_prove(Obstacle::Slow(*stage)))
        }
        _ if !silent.is_zero() => (judge_connection(&attempts, lost).0, false),
        _ => (LossCause::Unclear, false),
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
fn judge_connection(attempts: &[Attempts<'_>], lost: &Lost) -> (LossCause, bool) {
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
                return (LossCause::ServerUnreachable { server, silent }, true);
            }
            let is_certain = is_reachable || lost.delivery.is_some_and(|delivery| delivery.is_complete());
            (LossCause::ServerSilent { server, silent }, is_certain)
        }
        (Obstacle::Closed, is_proven) => (LossCause::ServerClosed { server }, is_proven),
        // This machine may have lost its network instead.
        (Obstacle::Unreachable, _) => (LossCause::ServerUnreachable { server, silent }, false),
        (Obstacle::Error(failed), is_proven) => (failed.cause(&server), is_proven),
        (Obstacle::Left, _) => (LossCause::Moved, true),
        (Obstacle::Refused | Obstacle::NoLeader | Obstacle::UnknownSession, _) => {
            (LossCause::ConnectionFailed { server }, false)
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
    let latest = Attempts::since(facts, lost).filter(|attempts| fits(attempts.obstacle, attempts.server));
    let latest = latest.max_by_key(|attempts| attempts.at).map(|attempts| attempts.reason);
    let is_disconnect_evidence = matches!(cause, LossCause::ServerClosed { .. })
        || fits(obstacle::of_connection(&lost.server, &lost.reason).0, &lost.server);
    match latest.or(is_disconnect_evidence.then_some(&lost.reason))? {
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
