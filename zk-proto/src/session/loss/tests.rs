//! Tests how the client infers the cause of an outage from its failed dials.
//!
//! The client reports a cause as certain only if the recorded facts allow no other.
//!
//! A server without a leader closes handshakes, but so may a load balancer. In these tests, closed
//! handshakes point to a missing leader ("no-quorum") only together with a probe. Without one, the
//! client reports the symptom ("handshakes-closed"). If the failed dials explain nothing, it
//! reports how the connection itself ended, such as "server-closed".
//!
//! The servers are "a", "b" and "c". All times are in seconds. The client last heard from its
//! server (by default "a") at 10 s, with a session timeout of 6 s, and has then lost the
//! connection.

use alloc::vec::Vec;
use core::assert_matches;

use super::{obstacle::Obstacle, *};
use crate::session::DisconnectReason::{Hangup, Silence, Transport};

const SECOND: Duration = Duration::from_secs(1);

fn at(seconds: u32) -> Instant {
    Instant::ORIGIN + SECOND * seconds
}

/// The lost connection, as recorded once the client has reconnected. `reason` is `Silence` for a
/// timeout, or `Hangup` for a closed connection. TCP's counters (`delivery`) are unknown.
fn lost(reason: DisconnectReason, lost_at: Instant) -> LostLink {
    LostLink {
        link: LinkId(1),
        server: Server::new("a", 1),
        reason,
        at: lost_at,
        last_heard: at(10),
        last_confirmed: at(10),
        timeout: SECOND * 6,
        server_count: 3,
        is_keeper_like: false,
        single_server_lapse: None,
        delivery: None,
        is_acked_but_unanswered: false,
        is_outage_over: true,
    }
}

/// `times` dials that have each failed after a millisecond. Depending on `stage`, they count as
/// failed lookups, refused connects or closed handshakes.
fn quick_failures(server: &str, stage: Stage, times: u32) -> FactKind {
    let server = Server::new(server, 1);
    let reason = Hangup;
    let took = Duration::from_millis(1);
    FactKind::DialsFailed { server, stage: Some(stage), reason, took, total_time: took * times, times }
}

/// "b" has closed connections during the handshake, as a server without a leader does. Unless a
/// test says otherwise, any `times` above 1 would do.
fn closed_handshakes(times: u32, last: Instant) -> Fact {
    Fact { at: last, kind: quick_failures("b", Stage::Handshake, times) }
}

/// A TCP connect that has failed at once, which the client takes for a refusal.
fn refused(server: &str) -> Fact {
    Fact { at: at(11), kind: quick_failures(server, Stage::Connect { addresses: 1 }, 1) }
}

/// One dial that got no answer. `stage` is how far it got, or `None` if that is unknown.
fn timed_out(server: &str, stage: Option<Stage>, took: Duration) -> FactKind {
    FactKind::DialsFailed { server: Server::new(server, 1), stage, reason: Silence, took, total_time: took, times: 1 }
}

/// The client has asked "b" for its status (`srvr`), and learned that it has no leader.
fn no_leader(at: Instant) -> Fact {
    Fact { at, kind: FactKind::Probed { server: Server::new("b", 1), status: ServerStatus::NoLeader } }
}

/// Diagnoses the outage from `lost.at` to `until`: the time of the reconnect, if there was one.
fn diagnose_until(facts: &[Fact], lost: &LostLink, until: Instant) -> Verdict {
    diagnosis::diagnose(facts, lost, None, until)
}

#[test]
fn acknowledged_bytes_tell_a_silent_server_from_one_that_is_out_of_reach() {
    // The last acknowledgement was 4 s before the disconnect.
    let all_acknowledged = Delivery { unacknowledged: 0, retransmissions: 0, last_acknowledged: SECOND * 4 };
    let sent_once = Delivery { unacknowledged: 12, ..all_acknowledged };
    let retransmitted = Delivery { retransmissions: 4, ..sent_once };
    let verdict = |delivery| {
        let lost = LostLink { delivery: Some(delivery), ..lost(Silence, at(14)) };
        diagnose_until(&[], &lost, at(14))
    };
    let server = Server::new("a", 1);
    let silent = SECOND * 4;

    // TCP acknowledgements prove that the host is reachable, and unanswered retransmissions that it
    // is not.
    assert_eq!(verdict(all_acknowledged), Verdict::certain(LossCause::ServerSilent { server: server.clone(), silent }));
    assert_eq!(
        verdict(retransmitted),
        Verdict::certain(LossCause::ServerUnreachable { server: server.clone(), silent })
    );
    assert_eq!(
        verdict(sent_once),
        Verdict::likely(LossCause::ServerSilent { server, silent }),
        "the bytes were just sent, or the server's buffer is full"
    );
}

#[test]
fn one_closed_handshake_makes_server_closed_uncertain() {
    let lost = lost(Hangup, at(11));

    let verdict = diagnose_until(&[closed_handshakes(1, at(11))], &lost, at(12));

    // Servers close handshakes during an election, so there may have been a brief one. But a single
    // close is too little evidence: the fault that closed the connection to "a" may have caused it
    // too. So the client still blames "a", though not with certainty.
    assert_eq!(verdict, Verdict::likely(LossCause::ServerClosed { server: Server::new("a", 1) }));
}

#[test]
fn servers_are_down_only_if_each_of_them_refuses() {
    let lost = lost(Hangup, at(11));
    let cause = |refusing: &[&str], until| {
        let facts: Vec<_> = refusing.iter().map(|server| refused(server)).collect();
        diagnose_until(&facts, &lost, at(until)).cause.name()
    };

    assert_eq!(cause(&["b", "c", "a"], 20), "servers-down");
    // Two of three servers refuse, so "c" alone cannot form a quorum. That inference needs no
    // probe, only an outage of at least 2 s, a third of the timeout. This one lasts 9 s.
    assert_eq!(cause(&["b", "a"], 20), "no-quorum");
    // Here the client has reconnected at once, so "c" must have been serving.
    assert_eq!(cause(&["b", "a"], 11), "server-closed");
}

#[test]
fn the_longer_of_a_silence_and_an_election_is_the_cause() {
    let silent = lost(Silence, at(14));

    // "a" is silent for 4 s, from 10 s to 14 s. The closed handshakes, which may be an election,
    // add only 2 s. So the silence is the cause.
    let Verdict { cause, .. } = diagnose_until(&[closed_handshakes(5, at(16))], &silent, at(16));
    assert_matches!(cause, LossCause::ServerSilent { .. }, "{cause}");

    // Now the election, which a probe confirms, takes 6 s.
    let Verdict { cause, .. } = diagnose_until(&[no_leader(at(14)), closed_handshakes(30, at(20))], &silent, at(20));
    assert_matches!(cause, LossCause::ElectionTooLong { .. }, "{cause}");
    assert!(alloc::format!("{cause}").ends_with("at least three quarters of the session timeout"), "{cause}");
}

#[test]
fn a_server_that_refuses_twice_counts_once() {
    let facts = ["b", "a", "b"].map(refused);

    // Three refusals, but from two servers: a majority is down, not all.
    assert_eq!(diagnose_until(&facts, &lost(Hangup, at(11)), at(20)).cause.name(), "no-quorum");
}

#[test]
fn a_short_stall_does_not_explain_a_long_outage() {
    let late = Fact { at: at(12), kind: FactKind::DriverLate(SECOND * 2) };
    let facts = [refused("a"), refused("b"), refused("c"), late];
    let cause_at = |until| diagnose_until(&facts, &lost(Hangup, at(11)), at(until)).cause;

    // The program did not run the event loop for 2 s. That explains most of the 3 s without contact
    // in the first case, but little of the 20 s in the second.
    assert_eq!(cause_at(13), LossCause::ProgramStalled { late: SECOND * 2 });
    assert_eq!(cause_at(30), LossCause::ServersDown);
}

#[test]
fn a_server_that_closes_connections_proves_nothing_about_the_others() {
    let facts = [closed_handshakes(5, at(12))];
    let cause_with_servers = |server_count| {
        let lost = LostLink { server: Server::new("b", 1), server_count, ..lost(Hangup, at(11)) };
        diagnose_until(&facts, &lost, at(12)).cause.name()
    };

    // Here the lost connection was to "b" too, so no other server has failed. With three servers,
    // the client blames just that connection. With one, the whole ensemble has closed handshakes.
    assert_eq!([3, 1].map(cause_with_servers), ["server-closed", "handshakes-closed"]);
}

#[test]
fn an_election_is_too_long_from_three_quarters_of_the_timeout() {
    let lost = lost(Hangup, at(11));
    let cause_at =
        |until| diagnose_until(&[no_leader(at(14)), closed_handshakes(9, at(until))], &lost, at(until)).cause.name();

    // By default, locks are lost after three quarters of the timeout, here 4.5 s. An election is
    // "too long" if it outlasts them. The outage begins at 11 s, so it lasts 4 s or 5 s.
    assert_eq!([15, 16].map(cause_at), ["no-quorum", "election-too-long"]);
}

#[test]
fn an_attempt_that_fails_at_once_is_classified_by_its_error_text() {
    for (text, expected) in [
        ("Connection refused (os error 111)", Obstacle::Refused),
        ("Network is unreachable (os error 101)", Obstacle::Unreachable),
        ("No route to host (os error 113)", Obstacle::Unreachable),
        ("Connection timed out (os error 110)", Obstacle::Unreachable),
    ] {
        let reason = Transport(text.into());
        assert_eq!(
            obstacle::of_failed_dial(&Server::new("a", 1), None, &reason, Duration::ZERO).obstacle,
            expected,
            "{text}"
        );
    }
}

#[test]
fn one_silent_server_does_not_prove_that_the_network_is_lost() {
    let kind = timed_out("a", None, SECOND * 2);
    let lost = LostLink { server_count: 1, ..lost(Silence, at(14)) };

    // Only likely, because the host of the only server may be down instead.
    assert_eq!(diagnose_until(&[Fact { at: at(16), kind }], &lost, at(16)), Verdict::likely(LossCause::NetworkLost));
}

/// Diagnoses an outage in which TCP has retransmitted to "a" in vain, and a connect to "b" got no
/// answer for 8 s. A later dial of "b" did connect, but timed out after `handshake_time`.
fn diagnose_lost_packets(server_count: usize, handshake_time: Duration) -> Verdict {
    let delivery = Delivery { unacknowledged: 12, retransmissions: 4, last_acknowledged: SECOND * 4 };
    let lost = LostLink { delivery: Some(delivery), server_count, ..lost(Silence, at(14)) };
    let waited = |stage, took| Fact { at: at(30), kind: timed_out("b", Some(stage), took) };
    let facts = [waited(Stage::Connect { addresses: 1 }, SECOND * 8), waited(Stage::Handshake, handshake_time)];
    diagnose_until(&facts, &lost, at(30))
}

#[test]
fn lost_packets_prove_that_the_network_is_lost_unless_servers_were_slow_too() {
    let servers = 2;

    // A handshake needs a working network, so a slow one points to the server instead. But servers
    // may be slow for a moment when the network returns. So the verdict stays certain if handshakes
    // took at most a quarter as long as the unanswered connects, here 2 s.
    assert_eq!(diagnose_lost_packets(servers, SECOND * 2), Verdict::certain(LossCause::NetworkLost));
    assert_eq!(diagnose_lost_packets(servers, SECOND * 3), Verdict::likely(LossCause::NetworkLost));
}

#[test]
fn lost_packets_do_not_prove_that_the_network_is_lost_if_a_server_was_not_tried() {
    let servers = 3;

    // The client has not dialled "c", which may be reachable.
    assert_eq!(diagnose_lost_packets(servers, SECOND * 2), Verdict::likely(LossCause::NetworkLost));
}

#[test]
fn failed_lookups_are_the_cause_if_they_clearly_outnumber_closed_handshakes() {
    // "b" closes two handshakes, and the name lookup of "c" fails with an error.
    let cause = |failed_lookups, is_outage_over| {
        let lost = LostLink { is_outage_over, ..lost(Hangup, at(11)) };
        let kind = quick_failures("c", Stage::Lookup, failed_lookups);
        diagnose_until(&[closed_handshakes(2, at(12)), Fact { at: at(12), kind }], &lost, at(12)).cause.name()
    };
    let while_disconnected = |failed_lookups| cause(failed_lookups, false);
    let after_reconnect = |failed_lookups| cause(failed_lookups, true);

    // Servers are dialled in turn, so 3 failed lookups against 2 closes may only mean that "c" came
    // first. It takes 4 to blame the lookup.
    assert_eq!([3, 4].map(while_disconnected), ["handshakes-closed", "lookup-failed"]);
    // After a reconnect, the client blames only the original disconnect: no dial of "a" has failed,
    // so "a" may have been reachable all along.
    assert_eq!(after_reconnect(4), "server-closed");
}

#[test]
fn a_server_that_says_it_serves_and_then_closes_connections_is_not_electing() {
    let lost = lost(Hangup, at(11));
    let cause_if_closed_until = |last_closed| {
        let kind = FactKind::Probed { server: Server::new("b", 1), status: ServerStatus::Serving };
        diagnose_until(&[Fact { at: at(13), kind }, closed_handshakes(5, at(last_closed))], &lost, at(14)).cause.name()
    };

    // "b" says at 13 s that it serves. If its closes end by then, it was probably without a leader
    // until that moment ("no-quorum"). A close at 14 s must have another reason, so the client
    // reports only the symptom.
    assert_eq!([13, 14].map(cause_if_closed_until), ["no-quorum", "handshakes-closed"]);
}
