//! Tests of the diagnosis, on constructed facts.

use alloc::vec::Vec;

use super::{diagnosis::diagnose, obstacle::Obstacle, *};

const SECOND: Duration = Duration::from_secs(1);

fn at(seconds: u32) -> Instant {
    Instant::ORIGIN + SECOND * seconds
}

/// A lost connection to "a", the first of three servers, last heard at 10 s. The client has
/// reconnected since. All times in these tests are seconds.
fn lost(reason: DisconnectReason, lost_at: u32) -> LostLink {
    LostLink {
        link: LinkId(1),
        server: Server::new("a", 1),
        reason,
        at: at(lost_at),
        last_heard: at(10),
        last_confirmed: at(10),
        timeout: SECOND * 6,
        server_count: 3,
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
    Fact { at: at(last), kind: FactKind::DialsFailed { server, stage, reason, took, total_time: took * times, times } }
}

#[test]
fn acknowledged_bytes_tell_a_silent_server_from_one_that_is_out_of_reach() {
    let diagnose = |unacknowledged, retransmissions| {
        let delivery = Delivery { unacknowledged, retransmissions, last_acknowledged: SECOND * 4 };
        let lost = LostLink { delivery: Some(delivery), ..lost(DisconnectReason::Silence, 14) };
        diagnose(&[], &lost, None, at(14))
    };
    let server = Server::new("a", 1);
    let silent = SECOND * 4;

    assert_eq!(diagnose(0, 0), Verdict::certain(LossCause::ServerSilent { server: server.clone(), silent }));
    assert_eq!(diagnose(12, 4), Verdict::certain(LossCause::ServerUnreachable { server: server.clone(), silent }));
    assert_eq!(
        diagnose(12, 0),
        Verdict::likely(LossCause::ServerSilent { server, silent }),
        "just sent, or no room there"
    );
}

#[test]
fn one_closed_handshake_makes_server_closed_uncertain() {
    let lost = lost(DisconnectReason::Hangup, 11);

    let verdict = diagnose(&[closed_at_once(11, 1)], &lost, None, at(12));

    assert_eq!(verdict, Verdict::likely(LossCause::ServerClosed { server: Server::new("a", 1) }));
}

fn no_leader() -> Fact {
    Fact { at: at(14), kind: FactKind::Probed { server: Server::new("b", 1), status: ServerStatus::NoLeader } }
}

fn refused(server: &str) -> Fact {
    let server = Server::new(server, 1);
    let stage = Some(Stage::Connect { addresses: 1 });
    let took = Duration::from_millis(1);
    let reason = DisconnectReason::Hangup;
    Fact { at: at(11), kind: FactKind::DialsFailed { server, stage, reason, took, total_time: took, times: 1 } }
}

#[test]
fn servers_are_down_only_if_each_of_them_refuses() {
    let lost = lost(DisconnectReason::Hangup, 11);
    let diagnose = |refusing: &[&str], until| {
        let facts: Vec<_> = refusing.iter().map(|server| refused(server)).collect();
        diagnose(&facts, &lost, None, at(until)).cause.name()
    };

    assert_eq!(diagnose(&["b", "c", "a"], 20), "servers-down");
    assert_eq!(diagnose(&["b", "a"], 20), "no-quorum");
    assert_eq!(diagnose(&["b", "a"], 11), "server-closed", "the third one serves");
}

#[test]
fn an_election_after_a_longer_silence_is_not_the_cause() {
    let silent = lost(DisconnectReason::Silence, 14);

    let Verdict { cause, .. } = diagnose(&[closed_at_once(16, 5)], &silent, None, at(16));
    assert!(matches!(cause, LossCause::ServerSilent { .. }), "{cause}");

    let Verdict { cause, .. } = diagnose(&[no_leader(), closed_at_once(20, 30)], &silent, None, at(20));
    assert!(matches!(cause, LossCause::ElectionTooLong { .. }), "{cause}");
}

#[test]
fn a_server_that_refuses_in_two_ways_counts_once() {
    let facts = ["b", "a", "b"].map(refused);

    assert_eq!(diagnose(&facts, &lost(DisconnectReason::Hangup, 11), None, at(20)).cause.name(), "no-quorum");
}

#[test]
fn a_short_stall_does_not_explain_a_long_outage() {
    let late = Fact { at: at(12), kind: FactKind::DriverLate(SECOND * 2) };
    let facts = [refused("a"), refused("b"), refused("c"), late];
    let cause = |until| diagnose(&facts, &lost(DisconnectReason::Hangup, 11), None, at(until)).cause;

    assert_eq!(cause(13), LossCause::ProgramStalled { late: SECOND * 2 });
    assert_eq!(cause(30), LossCause::ServersDown);
}

#[test]
fn a_server_that_closes_connections_proves_nothing_about_the_others() {
    let lost = |server_count| LostLink { server_count, ..lost(DisconnectReason::Hangup, 11) };
    let facts = [closed_at_once(12, 5)];
    let cause = |server_count| {
        diagnose(&facts, &LostLink { server: Server::new("b", 1), ..lost(server_count) }, None, at(12)).cause.name()
    };

    assert_eq!([cause(3), cause(1)], ["server-closed", "handshakes-closed"]);
}

#[test]
fn an_election_is_too_long_from_three_quarters_of_the_timeout() {
    let lost = lost(DisconnectReason::Hangup, 11);
    let cause = |until| diagnose(&[no_leader(), closed_at_once(until, 9)], &lost, None, at(until)).cause.name();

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
        assert_eq!(
            obstacle::of_attempt(&Server::new("a", 1), None, &reason, Duration::ZERO).obstacle,
            expected,
            "{text}"
        );
    }
}

#[test]
fn one_silent_server_does_not_prove_that_the_network_is_lost() {
    let server = Server::new("a", 1);
    let reason = DisconnectReason::Silence;
    let took = SECOND * 2;
    let kind = FactKind::DialsFailed { server, stage: None, reason, took, total_time: took, times: 1 };
    let lost = LostLink { server_count: 1, ..lost(DisconnectReason::Silence, 14) };

    assert_eq!(diagnose(&[Fact { at: at(16), kind }], &lost, None, at(16)), Verdict::likely(LossCause::NetworkLost));
}

#[test]
fn lost_packets_prove_that_the_network_is_lost_unless_servers_were_slow_too() {
    let waited = |stage, took| {
        let server = Server::new("b", 1);
        let reason = DisconnectReason::Silence;
        Fact { at: at(30), kind: FactKind::DialsFailed { server, stage, reason, took, total_time: took, times: 1 } }
    };
    let delivery = Delivery { unacknowledged: 12, retransmissions: 4, last_acknowledged: SECOND * 4 };
    let diagnose = |slow, server_count| {
        let lost = LostLink { delivery: Some(delivery), server_count, ..lost(DisconnectReason::Silence, 14) };
        let connect = Some(Stage::Connect { addresses: 1 });
        let facts = [waited(connect, SECOND * 8), waited(Some(Stage::Handshake), SECOND * slow)];
        diagnose(&facts, &lost, None, at(30))
    };

    // Certain only while the slow time is at most a quarter of the 8 s without any answer.
    assert_eq!(
        [diagnose(2, 2), diagnose(3, 2)],
        [Verdict::certain(LossCause::NetworkLost), Verdict::likely(LossCause::NetworkLost)]
    );
    assert_eq!(diagnose(2, 3), Verdict::likely(LossCause::NetworkLost), "the third server was not tried");
}

#[test]
fn an_error_is_the_cause_if_it_is_more_frequent_than_closed_connections() {
    let lost = LostLink { is_outage_over: false, ..lost(DisconnectReason::Hangup, 11) };
    let cause = |times| {
        let server = Server::new("c", 1);
        let stage = Some(Stage::Lookup);
        let reason = DisconnectReason::Hangup;
        let took = Duration::from_millis(1);
        let kind = FactKind::DialsFailed { server, stage, reason, took, total_time: took, times };
        diagnose(&[closed_at_once(12, 2), Fact { at: at(12), kind }], &lost, None, at(12)).cause.name()
    };

    // The error needs a lead of more than one over the two closed connections.
    assert_eq!([cause(3), cause(4)], ["handshakes-closed", "lookup-failed"]);
}

#[test]
fn a_server_that_says_it_serves_and_then_closes_connections_is_not_electing() {
    let lost = lost(DisconnectReason::Hangup, 11);
    let cause = |last_closed| {
        let kind = FactKind::Probed { server: Server::new("b", 1), status: ServerStatus::Serving };
        diagnose(&[Fact { at: at(13), kind }, closed_at_once(last_closed, 5)], &lost, None, at(14)).cause.name()
    };

    assert_eq!([cause(13), cause(14)], ["no-quorum", "handshakes-closed"]);
}
