//! Expiring, closing, detaching and renewing a session, and what happens to its pending requests.
//!
//! A *pinned* request may only be sent in the session that it names.
//!
//! Locally, a detached session ends as `Closed`, although it stays open on the server.

use crate::session::support::*;

/// The default time limit for closing a session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

#[test]
fn expiry_fails_every_open_request_once_and_is_reported_last() {
    let mut pair = Pair::connected();
    pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data_body(b""));
    // `b` and `c` are in flight at the disconnect. `b` fails at once, and `c` waits to be resent.
    // `d`, `e` and `f` are never sent.
    let options = SubmitOptions { resend: true, timeout: Some(100 * SECOND), ..SubmitOptions::default() };
    pair.submit(&GetData::new("/b"), 'b');
    pair.submit_with(&GetData::new("/c"), 'c', options).unwrap();
    pair.flush();
    pair.watch(&GetData::new("/d"), 'd', "w");
    pair.with_session(|session| session.add_auth(AuthInfo::digest("x", "y"), 'e').unwrap());
    pair.disconnect();
    pair.submit(&GetData::new("/f"), 'f');
    pair.take_events();

    pair.connect(&Handshake::session_expired());

    // Credentials wait outside the send queue, so `e` fails after the queued requests.
    let reported = [
        "c: Ended { end: Expired, sent: Perhaps }",
        "d: Ended { end: Expired, sent: No }",
        "f: Ended { end: Expired, sent: No }",
        "e: Ended { end: Expired, sent: No }",
        "Ended(Expired)",
    ];
    assert_eq!(pair.take_events(), reported);
    assert_eq!(pair.session().watch_count(), 0);
    assert_eq!(pair.session().backlog_len(), 0);
    // The timeout of `c` passes, and must not fail it a second time.
    pair.advance(1000 * SECOND);
    pair.assert_no_events();
}

#[test]
fn an_ended_session_accepts_no_request() {
    let mut pair = Pair::connected();
    pair.expire();
    assert_eq!(pair.session().valid_until(), None);
    assert_eq!(pair.session().poll_timeout(), None);
    let ended = SubmitErrorKind::Ended(End::Expired);

    let refused = pair.submit_with(&GetData::new("/a"), 'a', SubmitOptions::default()).unwrap_err();
    assert_eq!((refused.tag, refused.reason), ('a', ended.clone()));
    let watched =
        |session: &mut Session<_, _>| session.submit_watched(&GetData::new("/a"), 'a', "w", SubmitOptions::default());
    assert_eq!(pair.with_session(watched).unwrap_err().reason, ended);
    let refused = pair.with_session(|session| session.add_auth(AuthInfo::digest("x", "y"), 'a'));
    assert_eq!(refused.unwrap_err().reason, ended);
    pair.with_session(|session| session.close());
    pair.with_session(|session| session.set_servers(servers("b")));
    assert_eq!(pair.session().wants(), Wants::Nothing(End::Expired));
}

#[test]
fn a_renewed_session_keeps_the_clients_settings_and_drops_the_old_sessions_state() {
    let mut pair = Pair::connected();
    pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data_body(b""));
    pair.with_session(|session| session.add_auth(AuthInfo::digest("x", "y"), 'e').unwrap());
    pair.flush();
    pair.deliver(&reply(AUTH_XID, 0, ErrorCode::Ok, &[]));
    pair.with_session(|session| session.set_servers(servers("a,b,c")));
    pair.disconnect();
    // The first "session expired" comes from a different server, which would not know a local
    // session (`localSessionsEnabled`). So the client also asks its previous server before it
    // accepts the expiry.
    pair.connect(&Handshake::session_expired());
    pair.connect(&Handshake::session_expired());
    pair.take_events();

    assert!(pair.with_session(|session| session.renew()));

    assert_eq!(pair.take_events(), ["Connecting"]);
    assert_eq!(pair.session().id(), None);
    assert_eq!(pair.session().last_zxid().0, 0);
    assert_eq!(pair.session().valid_until(), None);
    let handshake = pair.connect(&Handshake { session: 0x77, ..Handshake::default() });
    assert_eq!((handshake.session_id, handshake.last_zxid_seen.0), (SessionId(0), 0));
    assert_eq!(handshake.passwd.as_bytes(), [0; 16]);
    assert_eq!(pair.take_ops(), [OpCode::Auth], "credentials are kept");
    pair.deliver(&reply(AUTH_XID, 0, ErrorCode::Ok, &[]));
    assert_eq!(pair.take_ops(), [OpCode::Sync], "watches are dropped");
    assert_eq!(pair.take_events(), ["Connected new"]);
    assert_eq!(pair.session().config().servers.len(), 3);
}

#[test]
fn a_live_or_detached_session_is_not_renewed() {
    let mut pair = Pair::connected();
    assert!(!pair.with_session(|session| session.renew()), "a live session was renewed");
    pair.with_session(|session| session.detach().is_some());
    assert!(!pair.with_session(|session| session.renew()), "a detached session was renewed");
}

/// Resetting the back-off at each successful handshake would flood the ensemble with new sessions.
#[test]
fn sessions_that_keep_expiring_are_renewed_with_back_off() {
    let mut pair = Pair::connected_with(config_with(|config| config.backoff.max = 5 * SECOND));
    let mut pauses = Vec::new();
    for _ in 0..5 {
        pair.expire();
        assert!(pair.with_session(|session| session.renew()));
        let before = pair.now;
        pair.wait_for_dial();
        pauses.push(pair.now.saturating_since(before));
        pair.open();
        pair.flush();
        pair.deliver(&Handshake { session: 0x77, ..Handshake::default() }.frame());
    }
    assert!(pauses.windows(2).all(|two| two[0] < two[1]), "{pauses:?}");
}

#[test]
fn a_pinned_request_is_never_sent_in_another_session() {
    let mut pair = Pair::after_handshake(config_with(|config| config.read_only = true), &Handshake::read_only());
    let pinned = |session| SubmitOptions { pin: Some(SessionId(session)), ..SubmitOptions::default() };
    let refused = pair.submit_with(&GetData::new("/a"), 'x', pinned(0xBAD)).unwrap_err();
    assert_eq!((refused.tag, refused.reason), ('x', SubmitErrorKind::SessionChanged));
    pair.disconnect();
    pair.submit_with(&GetData::new("/a"), 'a', pinned(0x5E55)).unwrap();
    pair.submit(&GetData::new("/b"), 'b');

    // A session from a read-only server cannot be resumed, so a new one begins.
    pair.connect(&Handshake { session: 0x77, ..Handshake::default() });

    assert_eq!(
        pair.take_events(),
        ["Connected new read-only", "Suspended(Hangup)", "a: SessionChanged", "Connected new"]
    );
    assert_eq!(pair.take_request().path(), "/b");
}

#[test]
fn a_pinned_request_goes_out_when_its_session_is_resumed() {
    let mut pair = Pair::connected();
    pair.disconnect();
    let pinned = SubmitOptions { pin: Some(SessionId(0x5E55)), ..SubmitOptions::default() };
    pair.submit_with(&GetData::new("/a"), 'a', pinned).unwrap();
    pair.connect(&Handshake::default());
    assert_eq!(pair.take_request().path(), "/a");
}

#[test]
fn closing_sends_the_queued_requests_and_rejects_new_ones() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/e", mode: Default::default() }, 'w', "w");
    pair.answer_next(&stat_body());
    pair.take_events();
    pair.submit(&GetData::new("/a"), 'a');
    pair.with_session(|session| session.close());
    // Neither a second `close` nor a new server list disturbs the close in progress.
    pair.with_session(|session| session.close());
    pair.with_session(|session| session.set_servers(servers("b,c")));
    let refused = pair.submit_with(&GetData::new("/b"), 'b', SubmitOptions::default()).unwrap_err();
    assert_eq!(refused.reason, SubmitErrorKind::Ended(End::Closed));

    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::GetData, OpCode::CloseSession]);
    pair.answer(&sent[0], &data_body(b""));
    // The end of the session deletes its ephemeral nodes, and its own watches get these events
    // before the reply.
    pair.deliver(&event_frame(EventType::NodeDeleted, "/e", 7));
    pair.answer(&sent[1], &[]);

    assert_eq!(pair.take_events(), ["a: Ok", "w: NodeDeleted /e", "Ended(Closed)"]);
    assert_eq!(pair.session().wants(), Wants::Nothing(End::Closed));
}

#[test]
fn closing_ends_at_its_time_limit() {
    for is_sent in [false, true] {
        let mut pair = Pair::connected();
        pair.submit(&GetData::new("/a"), 'a');
        pair.advance_clock_only(SECOND);
        pair.with_session(|session| session.close());
        // `close` takes no time argument, and the session has not seen the last second pass. So it
        // asks for an immediate timer, and starts the time limit when that fires.
        assert!(pair.session().poll_timeout().unwrap() <= pair.now, "expected an immediate timer");
        pair.run_timers();
        if is_sent {
            pair.flush();
        }

        pair.advance_expecting_no_early_event(CLOSE_TIMEOUT);

        let sent = if is_sent { "Perhaps" } else { "No" };
        assert_eq!(pair.take_events(), [&format!("a: Ended {{ end: Closed, sent: {sent} }}"), "Ended(Closed)"]);
    }
}

#[test]
fn a_link_that_is_lost_while_closing_ends_the_session() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    pair.with_session(|session| session.close());
    pair.flush();
    pair.disconnect();
    assert_eq!(pair.take_events(), ["a: Lost", "Suspended(Hangup)", "Ended(Closed)"]);
}

#[test]
fn closing_before_the_handshake_ends_the_session_at_once() {
    let phases: [(&str, Action); 3] = [
        ("offline", |_| ()),
        ("dialing", |pair| _ = pair.wait_for_dial()),
        ("open", |pair| {
            pair.wait_for_dial();
            pair.open();
        }),
    ];
    for (phase, enter) in phases {
        let mut pair = Pair::new(config_with(|config| config.auth.push(AuthInfo::digest("x", "y"))));
        enter(&mut pair);
        pair.submit(&GetData::new("/a"), 'a');

        pair.with_session(|session| session.close());

        assert_eq!(pair.take_events(), ["a: Ended { end: Closed, sent: No }", "Ended(Closed)"], "{phase}");
        assert_eq!(pair.session().wants(), Wants::Nothing(End::Closed));
    }
}

/// Once the connect request is sent, the server may have created the session. So `close` must
/// finish the handshake and send `closeSession`, or the session would stay until it expires.
///
/// With credentials configured, the handshake lasts until the auth reply.
#[test]
fn closing_during_the_handshake_tells_the_server_as_soon_as_possible() {
    for closes_after_response in [false, true] {
        let mut pair = Pair::new(config_with(|config| config.auth.push(AuthInfo::digest("x", "y"))));
        pair.submit(&GetData::new("/a"), 'a');
        pair.start_handshake();
        if closes_after_response {
            pair.deliver(&Handshake::default().frame());
        }

        pair.with_session(|session| session.close());
        pair.assert_no_events();
        if !closes_after_response {
            pair.deliver(&Handshake::default().frame());
        }
        // Accept the auth packet.
        pair.answer_next(&[]);

        assert_eq!(pair.take_events(), ["Connected new"]);
        let sent = pair.take_requests();
        assert_eq!(ops(&sent), [OpCode::GetData, OpCode::CloseSession]);
        pair.answer(&sent[0], &data_body(b""));
        pair.answer(&sent[1], &[]);
        assert_eq!(pair.take_events(), ["a: Ok", "Ended(Closed)"]);
    }
}

#[test]
fn closing_during_the_handshake_ends_at_its_time_limit() {
    let mut pair = Pair::new(default_config());
    pair.start_handshake();
    pair.with_session(|session| session.close());
    pair.run_timers();
    pair.advance(CLOSE_TIMEOUT);
    assert_eq!(pair.take_events(), ["Ended(Closed)"]);
}

#[test]
fn a_detached_session_is_resumed_by_another_process() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    // The reply has the next zxid, 0x42.
    pair.zxid = 0x41;
    pair.answer_next(&data_body(b""));
    pair.submit(&GetData::new("/b"), 'b');

    let ticket = pair.with_session(|session| session.detach()).expect("there is a session");

    assert_eq!(pair.take_events(), ["a: Ok", "b: Ended { end: Closed, sent: No }", "Ended(Closed)"]);
    let mut other = Pair::new(resuming(Some(ticket)));
    assert_eq!(other.session().valid_until(), None, "validity is unknown before the handshake");
    let handshake = other.connect(&Handshake::default());
    assert_eq!((handshake.session_id, handshake.last_zxid_seen.0), (SessionId(0x5E55), 0x42));
    assert_eq!(handshake.passwd.as_bytes(), b"session-password");
    assert_eq!(other.take_events(), ["Connected resumed"]);
    other.submit(&GetData::new("/c"), 'c');
    // The first process has used xids 1 and 2, and the second starts at a random xid.
    assert!(other.take_request().xid > 2, "a reused xid could match a reply to the first process");
}

#[test]
fn a_session_that_another_process_cannot_resume_has_expired() {
    let ticket = Pair::connected().session().session_ticket();
    let mut other = Pair::new(resuming(ticket));
    other.connect(&Handshake::session_expired());
    assert_eq!(other.take_events(), ["Ended(Expired)"]);
    assert!(other.with_session(|session| session.renew()));
    assert_eq!(other.connect(&Handshake::default()).session_id, SessionId(0));
}

#[test]
fn without_a_session_there_is_no_ticket() {
    let mut pair = Pair::new(default_config());
    assert_eq!(pair.session().session_ticket(), None);
    assert_eq!(pair.with_session(|session| session.detach()), None);
    assert_eq!(pair.session().state(), &State::Ended(End::Closed));
}

fn resuming(ticket: Option<SessionTicket>) -> Config {
    config_with(|config| {
        config.servers = servers("b");
        config.credentials = ticket;
    })
}
