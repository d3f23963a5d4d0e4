//! `Session::valid_until`, the time until which the session cannot have expired, and the session's
//! states during an outage.
//!
//! Suppose a request is sent at 10 s and answered at 12 s. The server has restarted the session
//! timeout at 10 s or later. With a timeout of 30 s, the session lives until at least 40 s.
//! `valid_until` subtracts a safety margin from that.
//!
//! Delays without a comment are arbitrary: they only make the times of two steps differ.

use std::assert_matches;

use crate::session::support::*;

/// How long a session stays valid after it sent a request that was answered: the timeout of 30 s,
/// minus the default safety margin of a quarter.
const VALID: Duration = Duration::from_millis(22_500);

#[test]
fn validity_counts_from_when_the_last_answered_request_was_sent() {
    let mut pair = Pair::new(default_config());
    assert_eq!(pair.session().valid_until(), None, "before the first link");
    pair.start_handshake();
    let handshake_sent_at = pair.now;
    pair.advance(3 * SECOND);
    pair.deliver(&Handshake::default().frame());
    assert_eq!(validity_of(&pair), handshake_sent_at + VALID, "counts from the connect request");

    pair.advance(2 * SECOND);
    pair.submit(&GetData::new("/a"), 'a');
    pair.advance(SECOND);
    let sent = pair.take_request();
    let sent_at = pair.now;
    pair.advance(SECOND);
    assert_eq!(validity_of(&pair), handshake_sent_at + VALID, "an unanswered read must not count");
    pair.answer(&sent, &data_body(b""));
    assert_eq!(validity_of(&pair), sent_at + VALID, "counts from the answered read");

    // A ping is due after 7.5 s without a request.
    pair.advance(9 * SECOND);
    pair.flush();
    let pinged = pair.now;
    pair.advance(4 * SECOND);
    pair.answer_ping();
    assert_eq!(validity_of(&pair), pinged + VALID, "counts from the answered ping");
}

/// Only a complete reply shows when the server heard from the client. An event answers no request,
/// and the server answers an auth packet without restarting the session's timeout.
#[test]
fn events_auth_replies_and_partial_frames_do_not_extend_validity() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: Default::default() }, 'a', "w");
    // The body of an `addWatch` reply is an error code of 0.
    pair.answer_next(&[0; 4]);
    let before = validity_of(&pair);
    pair.advance(5 * SECOND);

    // The zxids in this test's frames (7, 0 and 9) do not matter.
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", 7));
    assert_eq!(validity_of(&pair), before, "an event");
    pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "2"), 'x').unwrap());
    pair.flush();
    pair.deliver(&reply(AUTH_XID, 0, ErrorCode::Ok, &[]));
    assert_eq!(validity_of(&pair), before, "an auth reply");
    pair.submit(&GetData::new("/a"), 'b');
    let sent = pair.take_requests().pop().unwrap();
    let whole = reply(sent.xid, 9, ErrorCode::Ok, &data_body(&[0; 100]));
    pair.deliver(&whole[..50]);
    assert_eq!(validity_of(&pair), before, "a partial frame");
    pair.disconnect();
    assert_eq!(validity_of(&pair), before, "a lost link");
    pair.start_handshake();
    assert_eq!(validity_of(&pair), before, "an unanswered handshake");
}

#[test]
fn an_expired_or_moved_reply_does_not_extend_validity() {
    for error in [ErrorCode::SessionExpired, ErrorCode::SessionMoved] {
        let mut pair = Pair::connected();
        let before = validity_of(&pair);
        pair.advance(5 * SECOND);
        pair.submit(&GetData::new("/a"), 'a');
        pair.refuse_next(error);
        assert_eq!(validity_of(&pair), before, "{error}");
    }
}

/// A read-only server cannot reach the leader.
#[test]
fn a_read_only_server_does_not_extend_a_global_session() {
    let mut pair = Pair::connected_with(config_with(|config| config.read_only = true));
    let before = validity_of(&pair);
    pair.advance(5 * SECOND);
    pair.disconnect();
    pair.connect(&Handshake::read_only());
    pair.complete_read("/a", 'a');
    assert_eq!(validity_of(&pair), before);
}

#[test]
fn a_reply_to_an_older_request_does_not_shorten_validity() {
    let mut pair = Pair::connected();
    let sent = pair.send_read("/a", 'a');
    // A ping becomes due after 7.5 s, and its reply overtakes that of the read.
    pair.advance(10 * SECOND);
    pair.flush();
    let pinged = pair.now;
    pair.answer_ping();
    assert_eq!(validity_of(&pair), pinged + VALID);

    pair.answer(&sent, &data_body(b""));

    assert_eq!(validity_of(&pair), pinged + VALID);
}

#[test]
fn the_margin_can_be_chosen() {
    #[derive(Debug)]
    struct Case {
        margin_secs: u32,
        valid_secs: u32,
        disconnects_after_ms: u32,
    }
    // The session is valid for 30 s minus the margin.
    //
    // It disconnects from a silent server after two thirds of the timeout (20 s), minus the amount
    // by which the margin exceeds its default of 7.5 s.
    let cases = [
        Case { margin_secs: 0, valid_secs: 30, disconnects_after_ms: 20_000 },
        // 20 s - (10 s - 7.5 s)
        Case { margin_secs: 10, valid_secs: 20, disconnects_after_ms: 17_500 },
        // For the disconnect, the margin is capped at half the timeout: 20 s - (15 s - 7.5 s).
        Case { margin_secs: 60, valid_secs: 0, disconnects_after_ms: 12_500 },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { margin_secs, valid_secs, disconnects_after_ms } = case;
        let mut pair = Pair::connected_with(config_with(|config| config.validity_margin = Some(margin_secs * SECOND)));
        assert_eq!(validity_of(&pair), pair.now + valid_secs * SECOND);
        // The server stays silent: `flush` sends the pings that are due, and the test answers none.
        let step_ms: u32 = 500;
        for _ in 0..disconnects_after_ms / step_ms {
            assert_matches!(pair.session().state(), State::Connected { .. });
            pair.flush();
            pair.advance(Duration::from_millis(u64::from(step_ms)));
        }
        assert!(!matches!(pair.session().state(), State::Connected { .. }), "still connected to a silent server");
    }
}

/// `PresumedLost` is only the client's guess, so the client must keep trying to resume the session.
#[test]
fn a_session_is_suspended_then_presumed_lost_and_yet_may_be_resumed() {
    let mut pair = Pair::connected();
    let until = validity_of(&pair);
    pair.advance(3 * SECOND);
    pair.disconnect();
    let State::Suspended { valid_until, .. } = pair.session().state().clone() else { panic!("expected Suspended") };
    assert_eq!(valid_until, until);

    while pair.now < until {
        assert_eq!(
            pair.session().state(),
            &State::Suspended { cause: zk_proto::session::DisconnectReason::Hangup, valid_until }
        );
        pair.advance(SECOND);
        fail_pending_dial(&mut pair);
    }
    assert_eq!(pair.session().state(), &State::PresumedLost);
    pair.take_events();

    pair.connect(&Handshake::default());
    assert_eq!(pair.take_events(), ["Connected resumed"]);
}

/// By default, only a server can declare the session expired. If the whole ensemble was down, the
/// session may have survived.
#[test]
fn an_outage_of_ten_timeouts_ends_no_session() {
    let mut pair = Pair::connected();
    let end = pair.now + 300 * SECOND;
    while pair.now < end {
        // Ends the connection in the first round, and fails a dial in each later one.
        pair.disconnect();
        pair.wait_for_dial();
    }

    pair.connect(&Handshake::default());

    let reported = pair.take_events();
    assert_eq!(reported.iter().filter(|line| *line == "PresumedLost").count(), 1);
    assert_eq!(reported.last().map(String::as_str), Some("Connected resumed"));
}

#[test]
fn give_up_after_ends_the_session_during_an_outage() {
    let mut pair = Pair::connected_with(config_with(|config| config.give_up_after = Some(40 * SECOND)));
    pair.advance(5 * SECOND);
    pair.disconnect();
    let disconnected_at = pair.now;
    while pair.session().state() != &State::Ended(End::Expired) {
        assert!(pair.now < disconnected_at + 40 * SECOND);
        fail_pending_dial(&mut pair);
        let due = pair.session().poll_timeout().unwrap();
        pair.now = due;
        pair.run_timers();
    }
    assert_eq!(pair.now, disconnected_at + 40 * SECOND);
}

#[test]
fn give_up_after_restarts_with_each_outage() {
    let mut pair = Pair::connected_with(config_with(|config| config.give_up_after = Some(40 * SECOND)));
    // Each outage is shorter than the limit of 40 s, but any two together exceed it.
    for _ in 0..5 {
        pair.disconnect();
        pair.advance(25 * SECOND);
        fail_pending_dial(&mut pair);
        pair.connect(&Handshake::default());
    }
    assert_matches!(pair.session().state(), State::Connected { .. });
}

/// The session's clock never goes back. If a driver passes in an old time, the session uses the
/// latest time that it has seen. Otherwise pings and reconnects would be due too early.
#[test]
fn an_earlier_timestamp_is_ignored() {
    let mut pair = Pair::connected();
    // Stops just short of the first ping, which is due at 7.5 s and is the session's next timer.
    pair.advance(7 * SECOND);
    let ping_at = pair.session().poll_timeout();

    // The time of the handshake, 7 s ago.
    let earlier = Instant::ORIGIN;
    pair.with_session(|session| session.handle_timeout(earlier));
    assert_eq!(pair.session().poll_timeout(), ping_at);
    pair.submit(&GetData::new("/a"), 'a');
    let link = pair.link_id();
    pair.with_session(|session| session.poll_transmit(link, earlier).is_some());
    // The read counts as sent at 7 s and not at `earlier`, so it postpones the ping by 7 s.
    assert_eq!(pair.session().poll_timeout(), ping_at.map(|at| at + 7 * SECOND), "the ping must be postponed");
    pair.with_session(|session| session.handle_disconnected(link, earlier));
    // A reconnect delay counted from `earlier` would have ended several seconds ago. The tolerance
    // of one second admits a timer that is due right now.
    assert!(pair.session().poll_timeout().is_none_or(|at| at > pair.now - SECOND));
}

#[test]
fn validity_uses_the_negotiated_timeout() {
    let mut pair = Pair::new(config_with(|config| config.session_timeout = 300 * SECOND));
    pair.connect(&Handshake { timeout_ms: 4_000, ..Handshake::default() });
    // The server's 4 s, minus the margin of a quarter.
    assert_eq!(validity_of(&pair), pair.now + 3 * SECOND);
}

/// ClickHouse Keeper replies with these codes when Raft gives no result. The session may be over by
/// then, so the client drops the link, and does not count the reply.
#[test]
fn a_connection_loss_or_timeout_reply_does_not_extend_validity() {
    for code in [ErrorCode::ConnectionLoss, ErrorCode::OperationTimeout] {
        let mut pair = Pair::connected();
        let before = validity_of(&pair);
        pair.advance(SECOND);
        pair.submit(&GetData::new("/a"), 'a');

        pair.refuse_next(code);

        assert_matches!(pair.session().state(), State::Suspended { .. }, "{code}");
        assert_eq!(validity_of(&pair), before);
    }
}

/// Fails the disconnected session's connection attempt. Does nothing during a back-off.
fn fail_pending_dial(pair: &mut Pair) {
    if pair.link().is_some() {
        pair.disconnect();
    }
}

fn validity_of(pair: &Pair) -> Instant {
    pair.session().valid_until().expect("the session has connected before")
}
