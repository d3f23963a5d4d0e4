//! Verdicts on facts that are put together by hand.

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

fn no_leader() -> Fact {
    Fact { at: at(14), what: FactKind::Asked { server: Server::new("b", 1), standing: ServerStatus::NoLeader } }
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
    let cause = |servers| judge(&facts, &Lost { server: Server::new("b", 1), ..lost(servers) }, None, at(12)).0.name();

    assert_eq!([cause(3), cause(1)], ["server-closed", "handshakes-closed"]);
}

#[test]
fn an_election_is_too_long_from_three_quarters_of_the_timeout() {
    let lost = lost(DisconnectReason::Hangup, 11);
    let cause = |until| judge(&[no_leader(), closed_at_once(until, 9)], &lost, None, at(until)).0.name();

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
    let judge = |slow, servers| {
        let lost = Lost { delivery: Some(delivery), servers, ..lost(DisconnectReason::Silence, 14) };
        let connect = Some(Stage::Connect { addresses: 1 });
        let facts = [waited(connect, SECOND * 8), waited(Some(Stage::Handshake), SECOND * slow)];
        judge(&facts, &lost, None, at(30))
    };

    assert_eq!([judge(2, 2), judge(3, 2)], [(LossCause::NetworkLost, true), (LossCause::NetworkLost, false)]);
    assert_eq!(judge(2, 3), (LossCause::NetworkLost, false), "the third server was not tried");
}

#[test]
fn an_error_is_the_cause_if_it_is_more_frequent_than_closed_connections() {
    let lost = Lost { is_over: false, ..lost(DisconnectReason::Hangup, 11) };
    let cause = |times| {
        let (server, stage, reason) = (Server::new("c", 1), Some(Stage::Lookup), DisconnectReason::Hangup);
        let took = Duration::from_millis(1);
        let what = FactKind::Failed { server, stage, reason, took, spent: took, times };
        judge(&[closed_at_once(12, 2), Fact { at: at(12), what }], &lost, None, at(12)).0.name()
    };

    assert_eq!([cause(3), cause(4)], ["handshakes-closed", "lookup-failed"]);
}

#[test]
fn a_server_that_says_it_serves_and_then_closes_connections_is_not_electing() {
    let lost = lost(DisconnectReason::Hangup, 11);
    let cause = |last_closed| {
        let what = FactKind::Asked { server: Server::new("b", 1), standing: ServerStatus::Serving };
        judge(&[Fact { at: at(13), what }, closed_at_once(last_closed, 5)], &lost, None, at(14)).0.name()
    };

    assert_eq!([cause(13), cause(14)], ["no-quorum", "handshakes-closed"]);
}
