//! The connect request and its response.

use std::time::Duration;

use zk_proto::{
    Machine, SessionId, Wants, Zxid,
    code::{ErrorCode, OpCode},
    request::GetData,
    session::End,
};

use crate::session::support::{Handshake, Pair, frame, reply, settings};

#[test]
fn the_first_greeting_asks_for_a_new_session_with_a_password_of_sixteen_zero_bytes() {
    let mut pair = Pair::new(settings());

    let handshake = pair.knock();

    assert_eq!((handshake.protocol_version, handshake.timeout_ms), (0, 30_000));
    assert_eq!((handshake.session_id, handshake.last_zxid_seen), (SessionId(0), Zxid(0)));
    assert_eq!(handshake.passwd.as_bytes(), [0; 16]);
    assert_eq!(handshake.read_only, Some(false));
}

#[test]
fn a_later_greeting_names_the_session_its_password_and_the_last_transaction_seen() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    pair.zxid = 0x777;
    pair.answer_next(&[]);

    let handshake = pair.reconnect();

    assert_eq!((handshake.session_id, handshake.last_zxid_seen), (SessionId(0x5E55), Zxid(0x778)));
    assert_eq!(handshake.passwd.as_bytes(), b"session-password");
    assert_eq!(pair.reported(), ["a: Ok", "Suspended(Hangup)", "Connected resumed"]);
}

#[test]
fn every_link_asks_for_the_wanted_timeout_and_the_shortest_granted_one_counts() {
    let mut pair = Pair::new(settings());
    for (timeout_ms, in_force) in [(39_000, 39_000), (6_000, 6_000), (30_000, 6_000)] {
        let asked = pair.connect(&Handshake { timeout_ms, ..Handshake::default() });
        assert_eq!(asked.timeout_ms, 30_000);
        let reported = pair.reported();
        assert!(reported.last().is_some_and(|line| line.starts_with("Connected")), "{reported:?}");
        assert_eq!(pair.ops(), []);
        pair.pass(Duration::from_millis(in_force / 3));
        assert_eq!(pair.ops(), [OpCode::Ping], "a third of the timeout in force");
        pair.cut();
    }
}

#[test]
fn a_server_may_greet_with_or_without_the_read_only_byte() {
    for read_only in [Some(false), None] {
        let handshake = Handshake { read_only, ..Handshake::default() };
        let mut pair = Pair::new(settings());

        pair.connect(&handshake);

        assert_eq!(handshake.frame().len(), if read_only.is_some() { 41 } else { 40 });
        assert_eq!(pair.reported(), ["Connected new"]);
    }
}

#[test]
fn nothing_follows_the_greeting_until_it_is_answered() {
    let mut pair = Pair::new(settings());
    pair.submit(&GetData::new("/a"), 'a');

    pair.knock();
    assert_eq!(pair.next_frame(), None);

    pair.send(&Handshake::default().frame());
    assert_eq!(pair.ask().path(), "/a");
}

#[test]
fn a_bare_error_header_is_a_read_only_server_and_not_an_expired_session() {
    let mut pair = Pair::connected();
    pair.cut();
    pair.knock();

    pair.send(&reply(0, 5, ErrorCode::NotReadOnly, &[]));

    assert_eq!(pair.reported(), ["Suspended(Hangup)", "LinkFailed a:2181 TurnedAway(ReadOnly)"]);
    let handshake = pair.connect(&Handshake::default());
    assert_eq!(handshake.session_id, SessionId(0x5E55));
    assert_eq!(pair.reported(), ["Connected resumed"]);
}

#[test]
fn another_bare_error_header_turns_away_too() {
    let mut pair = Pair::new(settings());
    pair.knock();

    pair.send(&reply(0, 5, ErrorCode::ThrottledOp, &[]));

    assert_eq!(pair.reported(), ["LinkFailed a:2181 TurnedAway(Error(ThrottledOp))"]);
}

#[test]
fn a_session_that_a_server_refuses_has_expired() {
    let mut pair = Pair::connected();
    pair.cut();

    pair.connect(&Handshake::refused());

    assert_eq!(pair.reported(), ["Suspended(Hangup)", "Ended(Expired)"]);
    assert_eq!(pair.session().wants(), Wants::Nothing(End::Expired));
}

#[test]
fn a_new_session_that_a_server_refuses_is_asked_for_elsewhere() {
    let mut pair = Pair::new(settings());

    pair.connect(&Handshake::refused());
    assert_eq!(pair.reported(), ["LinkFailed a:2181 TurnedAway(NoSession)"]);

    pair.connect(&Handshake::default());
    assert_eq!(pair.reported(), ["Connected new"]);
}

#[test]
fn another_session_than_asked_for_is_an_expiry() {
    let mut pair = Pair::connected();
    pair.cut();

    pair.connect(&Handshake { session: 0xBAD, ..Handshake::default() });

    assert_eq!(pair.reported(), ["Suspended(Hangup)", "Ended(Expired)"]);
}

#[test]
fn a_server_of_another_protocol_is_left_and_the_session_is_not_over() {
    let busy = Handshake { protocol_version: 42, ..Handshake::refused() };
    let mut pair = Pair::connected();
    pair.cut();

    pair.connect(&busy);

    assert_eq!(pair.reported(), ["Suspended(Hangup)", "LinkFailed a:2181 TurnedAway(ProtocolVersion(42))"]);
    pair.connect(&Handshake::default());
    assert_eq!(pair.reported(), ["Connected resumed"]);
}

#[test]
fn a_read_only_server_is_left_unless_it_will_do() {
    let mut pair = Pair::new(settings());
    pair.connect(&Handshake::read_only());
    assert_eq!(pair.reported(), ["LinkFailed a:2181 TurnedAway(ReadOnly)"]);

    let mut config = settings();
    config.read_only = true;
    let mut pair = Pair::new(config);
    let asked = pair.connect(&Handshake::read_only());
    assert_eq!(asked.read_only, Some(true));
    assert_eq!(pair.reported(), ["Connected new read-only"]);
}

#[test]
fn a_greeting_that_ends_early_costs_the_link_wherever_it_ends() {
    let whole = Handshake::default().frame();
    for len in (0..36).filter(|len| *len != 16) {
        let mut pair = Pair::new(settings());
        pair.knock();

        pair.send(&frame(&whole[4..4 + len]));

        let reported = pair.reported();
        assert!(
            reported.len() == 1 && reported[0].starts_with("LinkFailed a:2181 Violation(Decode"),
            "{len}: {reported:?}"
        );
    }
}

#[test]
fn a_server_that_speaks_before_it_is_spoken_to_loses_the_link() {
    let mut pair = Pair::new(settings());
    pair.dial();
    pair.open();

    pair.send(&Handshake::default().frame());

    assert_eq!(pair.reported(), ["LinkFailed a:2181 Violation(Unasked(0))"]);
}

#[test]
fn what_follows_the_greeting_in_the_same_read_is_taken_too() {
    let mut pair = Pair::new(settings());
    pair.knock();

    pair.send(&[&Handshake::default().frame()[..], &reply(77, 1, ErrorCode::Ok, &[])].concat());

    assert_eq!(pair.reported(), ["Connected new", "Suspended(Violation(Unasked(77)))"]);
}
