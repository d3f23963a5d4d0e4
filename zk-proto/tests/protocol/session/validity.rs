//! How long a session is certain to be alive, and what a lost link means for it.

use crate::session::support::*;

/// A timeout of 30 s, less a quarter.
const VALID: Duration = Duration::from_millis(22_500);

#[test]
fn validity_counts_from_the_moment_the_latest_answered_message_was_handed_out() {
    let mut pair = Pair::new(settings());
    assert_eq!(pair.session().valid_until(), None, "before the first link");
    pair.knock();
    let accepted = pair.now;
    pair.pass(3 * SECOND);
    pair.send(&Handshake::default().frame());
    assert_eq!(valid(&pair), accepted + VALID, "the greeting");

    pair.pass(2 * SECOND);
    pair.submit(&GetData::new("/a"), 'a');
    pair.pass(SECOND);
    let asked = pair.ask();
    let handed_out = pair.now;
    pair.pass(SECOND);
    assert_eq!(valid(&pair), accepted + VALID, "it is not answered");
    pair.answer(&asked, &data(b""));
    assert_eq!(valid(&pair), handed_out + VALID, "a request");

    pair.pass(9 * SECOND);
    pair.flush();
    let pinged = pair.now;
    pair.pass(4 * SECOND);
    pair.pong();
    assert_eq!(valid(&pair), pinged + VALID, "a ping");
}

#[test]
fn validity_is_not_extended_by_anything_that_does_not_prove_that_the_server_heard_us() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: Default::default() }, 'a', "w");
    pair.answer_next(&[0; 4]);
    let before = valid(&pair);
    pair.pass(5 * SECOND);

    pair.send(&event(EventType::NodeDataChanged, "/a", 7));
    assert_eq!(valid(&pair), before, "an event");
    pair.app(|session| session.add_auth(AuthInfo::digest("b", "2"), 'x').unwrap());
    pair.flush();
    pair.send(&reply(-4, 0, ErrorCode::Ok, &[]));
    assert_eq!(valid(&pair), before, "credentials do not touch the session");
    pair.submit(&GetData::new("/a"), 'b');
    let asked = pair.asked().pop().unwrap();
    let whole = reply(asked.xid, 9, ErrorCode::Ok, &data(&[0; 100]));
    pair.send(&whole[..50]);
    assert_eq!(valid(&pair), before, "bytes");
    pair.cut();
    assert_eq!(valid(&pair), before, "a lost link");
    pair.knock();
    assert_eq!(valid(&pair), before, "a link that is open");
}

#[test]
fn an_answer_that_the_session_is_over_proves_nothing() {
    for error in [ErrorCode::SessionExpired, ErrorCode::SessionMoved] {
        let mut pair = Pair::connected();
        let before = valid(&pair);
        pair.pass(5 * SECOND);
        pair.submit(&GetData::new("/a"), 'a');
        pair.refuse_next(error);
        assert_eq!(valid(&pair), before, "{error}");
    }
}

#[test]
fn a_read_only_server_proves_nothing_of_a_session_of_the_whole_ensemble() {
    let mut pair = Pair::connected_with(settings_with(|config| config.read_only = true));
    let before = valid(&pair);
    pair.pass(5 * SECOND);
    pair.cut();
    pair.connect(&Handshake::read_only());
    pair.complete_read("/a", 'a');
    assert_eq!(valid(&pair), before);
}

#[test]
fn an_old_answer_does_not_take_back_what_a_newer_one_has_proved() {
    let mut pair = Pair::connected();
    let asked = pair.send_read("/a", 'a');
    pair.pass(10 * SECOND);
    pair.flush();
    let pinged = pair.now;
    pair.pong();
    assert_eq!(valid(&pair), pinged + VALID);

    pair.answer(&asked, &data(b""));

    assert_eq!(valid(&pair), pinged + VALID);
}

#[test]
fn the_margin_can_be_chosen() {
    for (margin, valid_for, silent_ms) in [(0, 30, 20_000), (10, 20, 17_500), (60, 0, 12_500)] {
        let mut pair = Pair::connected_with(settings_with(|config| config.validity_margin = Some(margin * SECOND)));
        assert_eq!(valid(&pair), pair.now + valid_for * SECOND);
        for _ in 0..silent_ms / 500 {
            assert!(matches!(pair.session().state(), State::Connected { .. }));
            pair.flush();
            pair.pass(SECOND / 2);
        }
        assert!(!matches!(pair.session().state(), State::Connected { .. }), "a silent server is left");
    }
}

#[test]
fn a_session_is_suspended_then_presumed_lost_and_yet_may_be_resumed() {
    let mut pair = Pair::connected();
    let until = valid(&pair);
    pair.pass(3 * SECOND);
    pair.cut();
    let State::Suspended { valid_until, .. } = pair.session().state().clone() else { panic!("suspended") };
    assert_eq!(valid_until, until);

    while pair.now < until {
        assert_eq!(
            pair.session().state(),
            &State::Suspended { cause: zk_proto::session::DisconnectReason::Hangup, valid_until }
        );
        pair.pass(SECOND);
        if pair.link().is_some() {
            pair.cut();
        }
    }
    assert_eq!(pair.session().state(), &State::PresumedLost);
    pair.reported();

    pair.connect(&Handshake::default());
    assert_eq!(pair.reported(), ["Connected resumed"]);
}

#[test]
fn an_outage_of_ten_timeouts_ends_no_session() {
    let mut pair = Pair::connected();
    let end = pair.now + 300 * SECOND;
    while pair.now < end {
        pair.cut();
        pair.dial();
    }

    pair.connect(&Handshake::default());

    let reported = pair.reported();
    assert_eq!(reported.iter().filter(|line| *line == "PresumedLost").count(), 1);
    assert_eq!(reported.last().map(String::as_str), Some("Connected resumed"));
}

#[test]
fn an_outage_ends_the_session_where_that_is_asked_for() {
    let mut pair = Pair::connected_with(settings_with(|config| config.give_up_after = Some(40 * SECOND)));
    pair.pass(5 * SECOND);
    pair.cut();
    let lost = pair.now;
    while pair.session().state() != &State::Ended(End::Expired) {
        assert!(pair.now < lost + 40 * SECOND);
        if pair.link().is_some() {
            pair.cut();
        }
        let due = pair.session().poll_timeout().unwrap();
        pair.now = due;
        pair.tick();
    }
    assert_eq!(pair.now, lost + 40 * SECOND);
}

#[test]
fn an_outage_that_is_over_in_time_does_not_count_for_the_next() {
    let mut pair = Pair::connected_with(settings_with(|config| config.give_up_after = Some(40 * SECOND)));
    for _ in 0..5 {
        pair.cut();
        pair.pass(25 * SECOND);
        if pair.link().is_some() {
            pair.cut();
        }
        pair.connect(&Handshake::default());
    }
    assert!(matches!(pair.session().state(), State::Connected { .. }));
}

#[test]
fn time_that_goes_back_stands_still() {
    let mut pair = Pair::connected();
    pair.pass(7 * SECOND);
    let before = pair.session().poll_timeout();

    let earlier = Instant::ORIGIN;
    pair.app(|session| session.handle_timeout(earlier));
    assert_eq!(pair.session().poll_timeout(), before);
    pair.submit(&GetData::new("/a"), 'a');
    let link = pair.link_id();
    pair.app(|session| session.poll_transmit(link, earlier).is_some());
    assert_eq!(pair.session().poll_timeout(), before.map(|at| at + 7 * SECOND), "sent now, not then");
    pair.app(|session| session.handle_disconnected(link, earlier));
    assert!(pair.session().poll_timeout().is_none_or(|at| at > pair.now - SECOND));
}

#[test]
fn the_timeout_in_force_is_what_counts_and_not_the_one_asked_for() {
    let mut pair = Pair::new(settings_with(|config| config.session_timeout = 300 * SECOND));
    pair.connect(&Handshake { timeout_ms: 4_000, ..Handshake::default() });
    assert_eq!(valid(&pair), pair.now + 3 * SECOND);
}

fn valid(pair: &Pair) -> Instant {
    pair.session().valid_until().expect("a session that was up has a validity")
}

#[test]
fn a_server_that_got_no_result_from_its_leader_confirms_nothing() {
    for code in [ErrorCode::ConnectionLoss, ErrorCode::OperationTimeout] {
        let mut pair = Pair::connected();
        let before = valid(&pair);
        pair.pass(SECOND);
        pair.submit(&GetData::new("/a"), 'a');

        pair.refuse_next(code);

        assert!(matches!(pair.session().state(), State::Suspended { .. }), "{code}");
        assert_eq!(valid(&pair), before);
    }
}
