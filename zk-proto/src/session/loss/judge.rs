//! Finds the cause of a loss in the recorded facts. All functions are pure.

use alloc::vec::Vec;
use core::time::Duration;

use super::{
    facts::{Fact, FactKind, Lost},
    report::LossCause,
};
use crate::{
    Instant, Server, Stage,
    session::{DisconnectReason, End, TurnedAway},
};

/// How an attempt to connect failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    /// The server accepted the connection and closed it without an answer, as servers without a
    /// leader do.
    NoLeader,
    /// There was no answer.
    Unreachable,
    /// The connection was refused.
    Refused,
    /// This step took too long, though the server could be reached, or its name was not known yet.
    Slow(Stage),
    /// Another failure, which does not indicate the cause.
    Other,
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
    let (mut late, mut asleep) = (Duration::ZERO, Duration::ZERO);
    for fact in since_heard {
        match fact.what {
            FactKind::DriverLate(by) => late += by,
            FactKind::ClockJumped(by) => asleep += by,
            FactKind::Lost { .. } | FactKind::Failed { .. } => {}
        }
    }
    let unheard = until.saturating_since(lost.last_confirmed);
    // An idle client sends a heartbeat in every third of the timeout.
    let others = unheard.saturating_sub(late).saturating_sub(timeout / 3);
    let is_expired = end == Some(End::Expired);
    // The servers measure the session timeout with their own clocks, which differ slightly.
    let could_expire = timeout * 9 / 10;
    if is_expired && unheard + asleep < could_expire {
        return (LossCause::EndedByServer, false);
    }
    // The wall clock may have been set. A session that expired too early proves that the time has
    // passed.
    let is_proven = is_expired && unheard < could_expire;
    if asleep >= timeout / 4 && (is_proven || asleep > late.max(others)) {
        return (LossCause::MachineSuspended { asleep }, is_proven);
    }
    if late >= timeout / 4 && late >= others {
        return (LossCause::ProgramStalled { late }, others <= late / 2);
    }
    judge_others(facts, lost, end, until)
}

/// How attempts with one server failed, and how long they took in all.
struct Attempts<'a> {
    server: &'a Server,
    obstacle: Obstacle,
    spent: Duration,
    times: u32,
}

/// Judges a loss that the servers or the network caused.
fn judge_others(facts: &[Fact], lost: &Lost, end: Option<End>, until: Instant) -> (LossCause, bool) {
    let attempts = |fact| match fact {
        &Fact { what: FactKind::Failed { ref server, stage, ref reason, took, spent, times }, .. } => {
            Some(Attempts { server, obstacle: obstacle(stage, reason, took), spent, times })
        }
        Fact { .. } => None,
    };
    let attempts: Vec<_> = facts.iter().filter(|fact| fact.at >= lost.at).filter_map(attempts).collect();
    let is_connected = end.is_none() && lost.is_over;
    // Failed attempts with one server prove nothing about the others.
    let only_this = attempts.iter().all(|attempts| attempts.server.same_place(&lost.server));
    if attempts.is_empty() || (is_connected && only_this && lost.servers > 1) {
        return judge_connection(&attempts, lost);
    }
    let spent = |fits: &dyn Fn(Obstacle) -> bool| -> Duration {
        attempts.iter().filter(|attempts| fits(attempts.obstacle)).map(|attempts| attempts.spent).sum()
    };
    let has = |wanted: Obstacle| attempts.iter().any(|attempts| attempts.obstacle == wanted);
    let all = |fits: &dyn Fn(Obstacle) -> bool| attempts.iter().all(|attempts| fits(attempts.obstacle));
    let lasted = until.saturating_since(lost.at);
    let slow = spent(&|obstacle| matches!(obstacle, Obstacle::Slow(_)));
    let unreachable = spent(&|obstacle| obstacle == Obstacle::Unreachable);
    // The client may have waited long for the lost connection before it gave it up.
    let silent = match lost.reason {
        DisconnectReason::Silence => lost.at.saturating_since(lost.heard),
        _ => Duration::ZERO,
    };
    // A refused attempt fails at once, so most of the time passes between the attempts.
    let is_waiting = (slow + unreachable + silent) * 2 > lasted + silent;
    let times = |wanted: Obstacle| -> usize {
        let fitting = attempts.iter().filter(|attempts| attempts.obstacle == wanted);
        fitting.map(|attempts| attempts.times as usize).sum()
    };
    // A fault that closes all connections also closes one that is being opened.
    if is_connected && times(Obstacle::NoLeader) == 1 && attempts.len() == 1 {
        return (judge_connection(&attempts, lost).0, false);
    }
    // One server may run and wait for the others, which are down. But a single closed connection,
    // from the time when the server stopped, proves nothing.
    let has_lone_servers = times(Obstacle::NoLeader) * lost.servers >= times(Obstacle::Refused);
    if has(Obstacle::NoLeader) && has_lone_servers && !is_waiting {
        let is_certain = all(&|obstacle| matches!(obstacle, Obstacle::NoLeader | Obstacle::Refused));
        let is_election = is_connected && lasted >= lost.timeout * 3 / 4;
        let cause = if is_election { LossCause::ElectionTooLong { lasted } } else { LossCause::NoQuorum { lasted } };
        return (cause, is_certain && lost.servers > 1);
    }
    if has(Obstacle::Refused) && !is_waiting {
        let down = count_refusing(&attempts);
        if down >= lost.servers {
            return (LossCause::ServersDown, all(&|obstacle| obstacle == Obstacle::Refused));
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
    // While a server hangs, its queue of new connections fills up. Then it seems out of reach.
    let is_queue_full = lost.is_server_silent && has(Obstacle::Slow(Stage::Handshake));
    if unreachable > slow && !is_queue_full {
        let is_alone = all(&|obstacle| obstacle == Obstacle::Unreachable) && lost.servers > 1 && !lost.is_server_silent;
        // Servers may be slow for a moment when the network works again.
        let is_proven = lost.delivery.is_some_and(|delivery| delivery.is_cut_off()) && unreachable >= slow * 4;
        return (LossCause::NetworkLost, is_alone || is_proven);
    }
    let slowest = attempts.iter().filter(|attempts| matches!(attempts.obstacle, Obstacle::Slow(_)));
    match slowest.max_by_key(|attempts| attempts.spent) {
        Some(Attempts { server, obstacle: Obstacle::Slow(stage), spent, .. }) => {
            let is_certain = all(&|obstacle| obstacle == Obstacle::Slow(*stage));
            let cause = if *stage == Stage::Handshake {
                let silent = until.saturating_since(lost.heard);
                LossCause::ServerSilent { server: (*server).clone(), silent }
            } else {
                LossCause::StepTooSlow { stage: *stage, waited: *spent }
            };
            (cause, is_certain)
        }
        _ if !silent.is_zero() => (judge_connection(&attempts, lost).0, false),
        _ => (LossCause::Unclear, false),
    }
}

/// Returns how many different servers have refused a connection.
fn count_refusing(attempts: &[Attempts<'_>]) -> usize {
    let mut servers: Vec<&Server> = Vec::new();
    for Attempts { server, obstacle, .. } in attempts {
        if *obstacle == Obstacle::Refused && !servers.iter().any(|known| known.same_place(server)) {
            servers.push(server);
        }
    }
    servers.len()
}

/// Judges only by the lost connection and by attempts with the same server.
fn judge_connection(attempts: &[Attempts<'_>], lost: &Lost) -> (LossCause, bool) {
    let server = lost.server.clone();
    match &lost.reason {
        DisconnectReason::Silence => {
            let silent = lost.at.saturating_since(lost.heard);
            // If the server accepts a new connection but does not serve it either, the network
            // works.
            let is_reachable = attempts.iter().any(|attempts| attempts.obstacle == Obstacle::Slow(Stage::Handshake));
            if lost.delivery.is_some_and(|delivery| delivery.is_cut_off()) && !is_reachable {
                return (LossCause::ServerUnreachable { server, silent }, true);
            }
            let is_certain = is_reachable || lost.delivery.is_some_and(|delivery| delivery.is_complete());
            (LossCause::ServerSilent { server, silent }, is_certain)
        }
        DisconnectReason::Hangup | DisconnectReason::Transport(_) => (LossCause::ServerClosed { server }, true),
        _ => (LossCause::Unclear, false),
    }
}

/// Returns whether the fact is an attempt to connect that no system answered.
pub(super) fn is_out_of_reach(fact: &Fact) -> bool {
    matches!(&fact.what, FactKind::Failed { stage, reason, took, .. }
        if obstacle(*stage, reason, *took) == Obstacle::Unreachable)
}

fn obstacle(stage: Option<Stage>, reason: &DisconnectReason, took: Duration) -> Obstacle {
    let is_opened = matches!(stage, Some(Stage::Handshake | Stage::Sasl | Stage::Auth));
    match (reason, stage) {
        (DisconnectReason::Silence, None | Some(Stage::Connect { .. })) => Obstacle::Unreachable,
        (DisconnectReason::Silence, Some(stage)) => Obstacle::Slow(stage),
        (DisconnectReason::TurnedAway(TurnedAway::ReadOnly | TurnedAway::ProtocolVersion(_)), _) => Obstacle::NoLeader,
        (DisconnectReason::Hangup | DisconnectReason::Transport(_), _) if is_opened => Obstacle::NoLeader,
        (DisconnectReason::Hangup | DisconnectReason::Transport(_), Some(Stage::Lookup)) => {
            Obstacle::Slow(Stage::Lookup)
        }
        (DisconnectReason::Transport(text), _) if is_no_route(text) => Obstacle::Unreachable,
        // A refusal comes at once.
        (DisconnectReason::Hangup | DisconnectReason::Transport(_), _) if took < Duration::from_secs(1) => {
            Obstacle::Refused
        }
        (DisconnectReason::Hangup | DisconnectReason::Transport(_), _) => Obstacle::Unreachable,
        _ => Obstacle::Other,
    }
}

/// Returns whether the error means that there is no route to the server.
fn is_no_route(text: &str) -> bool {
    ["unreachable", "No route", "timed out"].iter().any(|part| text.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Delivery, LinkId};

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u32) -> Instant {
        Instant::ORIGIN + SECOND * seconds
    }

    /// A connection to the first of three servers, which was heard 10 s after the start, and is
    /// replaced by now.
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
            is_over: true,
        }
    }

    /// Attempts with the second server, which accepted and closed.
    fn closed_at_once(last: u32, times: u32) -> Fact {
        let (server, stage, reason) = (Server::new("b", 1), Some(Stage::Handshake), DisconnectReason::Hangup);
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
        let (server, silent) = (Server::new("a", 1), SECOND * 4);

        assert_eq!(judge(0, 0), (LossCause::ServerSilent { server: server.clone(), silent }, true));
        assert_eq!(judge(12, 4), (LossCause::ServerUnreachable { server: server.clone(), silent }, true));
        assert_eq!(judge(12, 0), (LossCause::ServerSilent { server, silent }, false), "just sent, or no room there");
    }

    #[test]
    fn what_closes_a_connection_may_close_the_next_one_too() {
        let lost = lost(DisconnectReason::Hangup, 11);

        let (cause, is_certain) = judge(&[closed_at_once(11, 1)], &lost, None, at(12));

        assert_eq!((cause, is_certain), (LossCause::ServerClosed { server: Server::new("a", 1) }, false));
    }

    fn refused(server: &str) -> Fact {
        let (server, stage) = (Server::new(server, 1), Some(Stage::Connect { addresses: 1 }));
        let (took, reason) = (Duration::from_millis(1), DisconnectReason::Hangup);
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

        let (cause, _) = judge(&[closed_at_once(20, 30)], &silent, None, at(20));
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

        assert_eq!([cause(3), cause(1)], ["server-closed", "no-quorum"]);
    }

    #[test]
    fn an_election_is_too_long_from_three_quarters_of_the_timeout() {
        let lost = lost(DisconnectReason::Hangup, 11);
        let cause = |until| judge(&[closed_at_once(until, 9)], &lost, None, at(until)).0.name();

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
            assert_eq!(obstacle(None, &DisconnectReason::Transport(text.into()), Duration::ZERO), expected, "{text}");
        }
    }

    #[test]
    fn one_silent_server_does_not_prove_that_the_network_is_lost() {
        let (server, reason, took) = (Server::new("a", 1), DisconnectReason::Silence, SECOND * 2);
        let what = FactKind::Failed { server, stage: None, reason, took, spent: took, times: 1 };
        let lost = Lost { servers: 1, ..lost(DisconnectReason::Silence, 14) };

        assert_eq!(judge(&[Fact { at: at(16), what }], &lost, None, at(16)), (LossCause::NetworkLost, false));
    }

    #[test]
    fn lost_packets_prove_that_the_network_is_lost_unless_servers_were_slow_too() {
        let waited = |stage, took| {
            let (server, reason) = (Server::new("b", 1), DisconnectReason::Silence);
            Fact { at: at(30), what: FactKind::Failed { server, stage, reason, took, spent: took, times: 1 } }
        };
        let delivery = Delivery { unacknowledged: 12, retransmissions: 4, last_acknowledged: SECOND * 4 };
        let lost = Lost { delivery: Some(delivery), ..lost(DisconnectReason::Silence, 14) };
        let judge = |slow| {
            let facts = [waited(None, SECOND * 8), waited(Some(Stage::Handshake), SECOND * slow)];
            judge(&facts, &lost, None, at(30))
        };

        assert_eq!([judge(2), judge(3)], [(LossCause::NetworkLost, true), (LossCause::NetworkLost, false)]);
    }
}
