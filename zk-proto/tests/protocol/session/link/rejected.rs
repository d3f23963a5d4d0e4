//! Ensembles in which every server closes the connection during the handshake without a response.
//!
//! A server does so if it has no quorum, or if it is behind the session's last zxid, as after a
//! restore from a backup. To tell these apart, the session probes servers with `srvr`:
//!
//! 1. It probes one server, to name a cause in its loss report (`last_loss`).
//! 2. If handshakes keep failing for three rounds and a whole session timeout, it probes each
//!    server. If all are behind, it ends as `Rejected`.
//!
//! Counts of 100 or more handshakes in these tests are arbitrary, but enough to reach step 2.

use std::cell::Cell;

use zk_proto::session::LossCause;

use crate::session::support::*;

/// The `srvr` output of a server whose zxid is below the 0x100 of `ahead_of_servers`.
const BEHIND: &str = "Zookeeper version: 3.8.0\nLatency min/avg/max: 0/0.0/0\nZxid: 0x1f\nMode: follower\n";

#[test]
fn a_session_that_is_ahead_of_every_server_is_rejected() {
    let mut pair = ahead_of_servers("a,b,c");
    let begun = pair.now;

    let Outcome { end, probes } = close_each_handshake(&mut pair, 200, |_| Some(BEHIND));

    assert_eq!(end, Some(End::Rejected));
    assert_eq!(probes, 1 + 3, "one probe for the loss report, and then one per server");
    assert!(pair.now.saturating_since(begun) >= Duration::from_secs(30), "not before the timeout has passed");
    assert_eq!(pair.take_events().last().map(String::as_str), Some("Ended(Rejected)"));
    assert!(pair.with_session(|session| session.renew()));
    assert_eq!(pair.start_handshake().last_zxid_seen, Zxid(0), "a new session has seen nothing");
}

#[test]
fn servers_without_a_quorum_or_an_answer_never_end_the_session() {
    for (list, srvr_response) in [
        ("a,b,c", Some("This ZooKeeper instance is not currently serving requests\n")),
        // This server is behind, but it has no quorum, so it may still catch up.
        ("a", Some("Zxid: 0x1f\nMode: read-only\n")),
        ("a,b", Some("srvr is not executed because it is not in the whitelist.\n")),
        ("a,b", None),
    ] {
        let Outcome { end, .. } = close_each_handshake(&mut ahead_of_servers(list), 500, |_| srvr_response);
        assert_eq!(end, None, "{srvr_response:?}");
    }
}

#[test]
fn one_server_that_is_not_behind_keeps_the_session() {
    // The server is ahead of the session, or has seen as much.
    for not_behind in ["Zxid: 0xffff\nMode: leader\n", "Zxid: 0x100\nMode: leader\n"] {
        let mut pair = ahead_of_servers("a,b,c");
        let srvr_response = |host: &str| Some(if host == "b" { not_behind } else { BEHIND });
        let Outcome { end, .. } = close_each_handshake(&mut pair, 300, srvr_response);
        assert_eq!(end, None);
    }
}

/// Each server is behind at some time, as in a rolling restore, but never all of them in a row.
#[test]
fn a_server_that_is_not_behind_outdates_the_earlier_answers() {
    let answers = Cell::new(0);
    let srvr_response = |_: &str| {
        answers.update(|count| count + 1);
        Some(if answers.get() % 3 == 0 { "Zxid: 0x100\nMode: leader\n" } else { BEHIND })
    };

    let Outcome { end, probes } = close_each_handshake(&mut ahead_of_servers("a,b,c"), 300, srvr_response);

    assert_eq!(end, None);
    assert!(probes > 6, "{probes}");
}

/// A new session's last zxid is 0, so no server can be behind it, not even one that reports
/// `BEHIND`.
#[test]
fn a_session_that_has_seen_nothing_is_never_rejected() {
    let mut pair = Pair::new(default_config());
    assert_eq!(
        close_each_handshake(&mut pair, 100, |_| Some(BEHIND)),
        Outcome { end: None, probes: 1 },
        "one probe, for the loss report"
    );
}

/// Step 2 needs an unbroken series of closed handshakes that lasts a whole session timeout. A
/// series of 100 would be long enough. Here, a response breaks the series after every five.
#[test]
fn any_handshake_response_postpones_the_rejection() {
    let mut pair = ahead_of_servers("a");
    for _ in 0..20 {
        let Outcome { end, .. } = close_each_handshake(&mut pair, 5, |_| Some(BEHIND));
        assert_eq!(end, None);
        // Even an invalid response counts. Its unknown protocol version fails the link, so the
        // session neither connects nor believes the reported expiry.
        pair.connect(&Handshake { protocol_version: 42, ..Handshake::session_expired() });
    }
}

/// A failed dial is no sign that a server is behind, so it must not cause a probe. The test never
/// opens a link, which makes each `disconnect` a failed dial.
#[test]
fn failed_dials_cause_no_probe() {
    let mut pair = ahead_of_servers("a,b");
    for _ in 0..100 {
        pair.wait_for_dial();
        pair.disconnect();
        assert_eq!(pair.session().wants_probe(), None);
    }
}

#[test]
fn with_a_server_down_the_report_suspects_data_loss_and_suggests_give_up_after() {
    for rounds_without_leader in [0, 10] {
        let mut pair = Pair::connected_with(config_with(|config| config.servers = servers("a,b,down")));
        // The reply gives the session a zxid above 0, so that servers can be behind it.
        pair.submit(&Exists::new("/a"), 'a');
        pair.answer_next(&stat_body());
        pair.disconnect();

        // At first, `a` and `b` may have no leader. Once they have one, they report zxid 0, as
        // after a loss of all data. The session must keep probing to notice that.
        let mut probes = fail_rounds(&mut pair, rounds_without_leader, "not currently serving");
        probes += fail_rounds(&mut pair, 40 - rounds_without_leader, "Zxid: 0x0\nMode: leader\n");

        // The report suspects a restore from a backup. But the server that is down might still have
        // the data, so the session keeps trying. The report therefore suggests `give_up_after`, the
        // setting that limits how long it tries.
        let report = pair.session().last_loss().unwrap();
        assert_eq!(&report.cause, &LossCause::Restored);
        assert!(!report.is_certain);
        assert_eq!(report.end, None);
        assert!(format!("{report:#}").contains("`give_up_after`"));
        // Probes stay rare: one at the start, then after 4, 8, 16 and 32 rounds. One more is slack.
        assert!(probes <= 6, "{probes}");
    }
}

/// Probe results must not carry over to a new server list. Here, one old server is known to be
/// behind. If that result were kept, one more probe would make it two of two, and end the session
/// before the second new server was asked.
#[test]
fn servers_that_are_not_in_the_list_any_more_do_not_count() {
    let mut pair = ahead_of_servers("a,b,c");
    // Continue until two probes were sent: one for the loss report, and one that marks a server as
    // behind.
    let mut probes_sent = 0;
    while probes_sent < 2 {
        let Outcome { probes, .. } = close_each_handshake(&mut pair, 1, |_| Some(BEHIND));
        probes_sent += probes;
    }

    pair.with_session(|session| session.set_servers(servers("x,y")));

    let Outcome { end, probes } = close_each_handshake(&mut pair, 200, |_| Some(BEHIND));
    assert_eq!((end, probes), (Some(End::Rejected), 2), "both new servers must be probed");
}

/// Returns a client that is about to resume a session, in which it has seen zxid 0x100.
fn ahead_of_servers(list: &str) -> Pair {
    let credentials = SessionTicket {
        session: SessionId(0x5E55),
        password: b"session-password"[..].into(),
        timeout: Duration::from_secs(30),
        last_zxid: Zxid(0x100),
    };
    Pair::new(config_with(|config| {
        config.servers = servers(list);
        config.credentials = Some(credentials);
    }))
}

#[derive(Debug, PartialEq)]
struct Outcome {
    /// `None` if the session is still alive.
    end: Option<End>,
    probes: usize,
}

/// Closes up to `links` connections during their handshake, and stops early if the session ends.
///
/// `srvr_response` maps the host name of a probed server to its answer, or to `None` for silence.
fn close_each_handshake(
    pair: &mut Pair,
    links: usize,
    srvr_response: impl Fn(&str) -> Option<&'static str>,
) -> Outcome {
    let mut probes = 0;
    let mut last_probe: Option<LinkId> = None;
    for _ in 0..links {
        pair.start_handshake();
        pair.disconnect();
        // `wants_probe` keeps returning a probe that got no answer. Count it only once.
        if let Some((probe, server)) = pair.session().wants_probe().filter(|(id, _)| last_probe != Some(*id)) {
            probes += 1;
            last_probe = Some(probe);
            pair.open_link(probe);
            let has_sent = pair.with_session(|session| session.poll_transmit(probe, Instant::ORIGIN).is_some());
            assert!(has_sent, "the probe sends its command");
            if let Some(srvr_response) = srvr_response(&server.host) {
                pair.deliver_on(probe, srvr_response.as_bytes());
                pair.disconnect_link(probe);
            }
        }
        if let Wants::Nothing(end) = pair.session().wants() {
            return Outcome { end: Some(end), probes };
        }
    }
    Outcome { end: None, probes }
}

/// Fails three dials a round: the host `down` refuses the connection, and the others close it
/// during the handshake. Returns the number of probes.
fn fail_rounds(pair: &mut Pair, rounds: usize, srvr_response: &str) -> usize {
    let mut probes = 0;
    for _ in 0..3 * rounds {
        if &*pair.wait_for_dial().host != "down" {
            pair.start_handshake();
        }
        pair.disconnect();
        if let Some((probe, _)) = pair.session().wants_probe() {
            probes += 1;
            pair.open_link(probe);
            // Discards the `srvr` command.
            pair.with_session(|session| session.poll_transmit(probe, Instant::ORIGIN).is_some());
            pair.deliver_on(probe, srvr_response.as_bytes());
        }
    }
    probes
}
