//! Auth packets (`add_auth`), which the session sends on every connection before any request.

use crate::session::support::*;

pub(super) fn auth_ok_reply() -> Bytes {
    reply(AUTH_XID, 0, ErrorCode::Ok, &[])
}

#[test]
fn credentials_are_sent_in_order_before_any_request() {
    let mut pair =
        Pair::new(config_with(|config| config.auth = vec![AuthInfo::digest("a", "1"), AuthInfo::new("ip", b"")]));
    pair.submit(&GetData::new("/a"), 'a');
    pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "2"), 'b').unwrap());
    pair.connect(&Handshake::default());

    let packets: Vec<AuthPacket> = pair.take_requests().iter().map(ReceivedRequest::record).collect();

    let secrets: Vec<_> = packets.iter().map(|packet| packet.auth.as_bytes()).collect();
    assert_eq!(secrets, [&b"a:1"[..], b"", b"b:2"]);
    // The session holds back the read until the server has accepted all three credentials. The two
    // from the configuration have no tag, so only `b` reports a result.
    (0..3).for_each(|_| pair.deliver(&auth_ok_reply()));
    assert_eq!(pair.take_events(), ["b: Ok", "Connected new"]);
    assert_eq!(pair.take_ops(), [OpCode::GetData]);
}

/// A loop that asks `has_output` before it waits for a writable socket depends on this.
#[test]
fn unsent_credentials_count_as_output() {
    let mut pair = Pair::new(config_with(|config| config.auth = vec![AuthInfo::digest("a", "1")]));
    pair.connect(&Handshake::default());
    assert!(pair.session().has_output());

    pair.expect_request(OpCode::Auth);
    assert!(!pair.session().has_output());

    pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "2"), 'b').unwrap());
    assert!(pair.session().has_output());
}

/// A server answers an auth packet at once, even while earlier requests are in its pipeline. The
/// session must not take that for a reply out of order.
#[test]
fn an_auth_packet_is_sent_in_order_but_its_reply_may_overtake_earlier_requests() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/1"), '1');
    pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "2"), 'b').unwrap());
    pair.submit(&GetData::new("/2"), '2');
    let sent = pair.take_requests();
    let ops: Vec<_> = sent.iter().map(|request| (request.op, request.xid)).collect();
    assert_eq!(ops, [(OpCode::GetData, 1), (OpCode::Auth, AUTH_XID), (OpCode::GetData, 2)]);

    pair.deliver(&auth_ok_reply());
    pair.answer(&sent[0], &data_body(b""));
    pair.answer(&sent[2], &data_body(b""));

    assert_eq!(pair.take_events(), ["b: Ok", "1: Ok", "2: Ok"]);
}

#[test]
fn credentials_are_resent_on_every_link_but_add_auth_completes_once() {
    let mut pair = Pair::connected();
    pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "2"), 'b').unwrap());
    let first_reconnect: &[&str] = &["Suspended(Hangup)", "b: Ok", "Connected resumed"];
    let second_reconnect: &[&str] = &["Suspended(Hangup)", "Connected resumed"];
    for reported in [first_reconnect, second_reconnect] {
        // Sends pending output. The first link thus breaks with its auth packet unanswered.
        pair.flush();
        pair.reconnect();
        assert_eq!(pair.take_ops(), [OpCode::Auth]);
        pair.deliver(&auth_ok_reply());
        assert_eq!(pair.take_events(), reported);
    }
    assert_eq!(pair.session().config().auth.len(), 1);
}

/// A server keeps credentials per connection. So a repeated `add_auth` succeeds at once if the
/// current connection has accepted them. After a disconnect, it waits for the next auth reply.
#[test]
fn accepted_credentials_are_not_resent_on_the_same_link() {
    let mut pair = Pair::connected();
    let bob = || AuthInfo::digest("b", "2");
    pair.with_session(|session| session.add_auth(bob(), '1').unwrap());
    assert_eq!(pair.take_ops(), [OpCode::Auth]);
    pair.deliver(&auth_ok_reply());
    pair.with_session(|session| session.add_auth(bob(), '2').unwrap());
    assert_eq!(pair.take_ops(), [], "this link has already accepted the credentials");
    assert_eq!(pair.take_events(), ["1: Ok", "2: Ok"]);

    pair.disconnect();
    pair.with_session(|session| session.add_auth(bob(), '3').unwrap());
    assert_eq!(pair.take_events(), ["Suspended(Hangup)"], "call 3 must wait for the next link");
    pair.connect(&Handshake::default());
    assert_eq!(pair.take_ops(), [OpCode::Auth]);
    pair.deliver(&auth_ok_reply());

    assert_eq!(pair.take_events(), ["3: Ok", "Connected resumed"]);
    assert_eq!(pair.session().config().auth.len(), 1);
}

#[test]
fn a_refusal_ends_the_session_and_fails_both_calls_that_added_the_credentials() {
    let mut pair = Pair::connected();
    for tag in ['1', '2'] {
        pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "2"), tag).unwrap());
    }
    assert_eq!(pair.take_ops(), [OpCode::Auth; 2], "unconfirmed credentials are sent for each call");
    pair.deliver(&reply(AUTH_XID, 0, ErrorCode::AuthFailed, &[]));
    let ended = |tag| format!("{tag}: Ended {{ end: AuthFailed, sent: Perhaps }}");
    // Skips the first event, the link's failure.
    assert_eq!(pair.take_events()[1..], [ended('1'), ended('2'), "Ended(AuthFailed)".to_owned()]);
}

#[test]
fn there_is_a_limit_to_credentials() {
    let mut pair = Pair::connected();
    for number in 0..256 {
        pair.with_session(|session| session.add_auth(AuthInfo::digest("b", &number.to_string()), 'x').unwrap());
    }
    let refused = pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "more"), 'y')).unwrap_err();
    assert_eq!((refused.reason, refused.tag), (SubmitErrorKind::Full, 'y'));
}

#[test]
fn refused_credentials_from_the_configuration_end_the_session_for_good() {
    let config = config_with(|config| config.auth.push(AuthInfo::digest("b", "2")));
    let mut pair = Pair::after_handshake(config, &Handshake::default());
    pair.take_events();
    pair.submit(&GetData::new("/a"), 'a');

    let reported = refuse_auth_expecting_final_end(&mut pair);

    assert_eq!(reported.len(), 3, "one event each for the link, the read and the session");
}

#[test]
fn refused_credentials_from_add_auth_end_the_session_for_good() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "2"), 'b').unwrap());

    let reported = refuse_auth_expecting_final_end(&mut pair);

    assert_eq!(reported.len(), 4, "one event each for the link, the read, `add_auth` and the session");
}

fn refuse_auth_expecting_final_end(pair: &mut Pair) -> Vec<String> {
    pair.flush();
    pair.deliver(&reply(AUTH_XID, 0, ErrorCode::AuthFailed, &[]));

    let reported = pair.take_events();
    assert_eq!(reported.last().map(String::as_str), Some("Ended(AuthFailed)"), "{reported:?}");
    let failure = AuthFailure::Credentials { scheme: "digest".into(), error: ErrorCode::AuthFailed };
    assert_eq!(pair.session().auth_failure(), Some(&failure));
    // `renew` replaces an expired session. Here, a new session would be refused as well.
    assert!(!pair.with_session(|session| session.renew()), "a session with refused credentials must not be renewed");
    reported
}

#[test]
fn credentials_larger_than_a_frame_are_refused() {
    let mut pair = Pair::connected();
    let refused =
        pair.with_session(|session| session.add_auth(AuthInfo::new("digest", &vec![0; 2 << 20]), 'x')).unwrap_err();
    assert!(matches!(refused.reason, SubmitErrorKind::TooLarge { .. }) && refused.tag == 'x');
}

#[test]
fn an_answer_to_credentials_that_were_not_presented_causes_a_disconnect() {
    let mut config = default_config();
    config.auth.push(AuthInfo::digest("b", "2"));
    // An auth reply before the auth packet was sent, or another reply where the auth reply is due.
    for (is_sent, xid) in [(false, AUTH_XID), (true, PING_XID), (true, 1)] {
        let mut pair = Pair::after_handshake(config.clone(), &Handshake::default());
        // The connect request is answered, but the auth packet counts as sent only after `flush`.
        if is_sent {
            pair.flush();
        }
        pair.deliver(&reply(xid, 0, ErrorCode::Ok, &[]));
        assert_eq!(pair.take_events(), [format!("LinkFailed a:2181 Violation(Unasked({xid}))")]);
    }
}

#[test]
fn credentials_may_fill_a_frame_to_the_last_byte() {
    let mut pair = Pair::connected();
    let limit = pair.session().config().limits.send_frame_bytes;
    // Header (8) + auth type (4) + two length fields (8) + "digest" (6) = 26 bytes.
    let secret = vec![0; limit - 26];

    pair.with_session(|session| session.add_auth(AuthInfo::new("digest", &secret), 'x').unwrap());

    assert_eq!(pair.next_frame().map(|frame| frame.len()), Some(limit));
}

/// `add_auth` repeats credentials from the configuration while their auth packet is in flight. The
/// call must not succeed just because the session knows them: the server may still refuse.
#[test]
fn adding_configured_credentials_again_waits_for_their_auth_reply() {
    let mut pair = Pair::new(config_with(|config| config.auth.push(AuthInfo::digest("b", "2"))));
    pair.connect(&Handshake::default());
    pair.flush();

    pair.with_session(|session| session.add_auth(AuthInfo::digest("b", "2"), 'b').unwrap());

    pair.assert_no_events();
    pair.deliver(&auth_ok_reply());
    assert_eq!(pair.take_events(), ["b: Ok", "Connected new"]);
}
