//! The calls with which a driver manages a session's connections: when to dial, which [`LinkId`] is
//! wanted, and how to report a failure. The session tolerates calls with a stale id, or in an
//! unexpected order.

use std::assert_matches;

use crate::session::support::*;

/// A driver may report I/O of a connection that the session has already replaced. Such calls must
/// not fire a watch, break the current link, or take a request that is meant for it.
#[test]
fn calls_with_an_old_link_id_are_ignored() {
    let mut pair = Pair::connected();
    // With this watch, the event below would be reported if the session accepted it.
    pair.watch(&AddWatch { path: "/a", mode: Default::default() }, 'a', "w");
    let error_code_ok = [0; 4];
    pair.answer_next(&error_code_ok);
    let old = pair.link_id();
    pair.reconnect();
    // Discards the events so far, and sends the request that restores the watch. Any later event or
    // output then comes from the calls below.
    pair.take_events();
    pair.flush();
    let link = pair.link_id();
    let deadline = pair.session().poll_timeout();
    assert_ne!(link, old);

    pair.deliver_on(old, &event_frame(EventType::NodeDataChanged, "/a", 7));
    pair.deliver_on(old, b"\xFF\xFF\xFF\xFF garbage");
    pair.open_link(old);
    pair.disconnect_link(old);
    pair.submit(&GetData::new("/a"), 'b');
    assert_eq!(pair.flush_one_transmit(old), None);

    pair.assert_no_events();
    assert_eq!(pair.link_id(), link);
    assert_eq!(pair.session().poll_timeout(), deadline);
    assert!(pair.flush_one_transmit(link).is_some(), "the request waits for the current link");
}

#[test]
fn an_old_link_has_no_deadline_and_its_stage_does_not_affect_the_current_dial() {
    let mut pair = Pair::new(default_config());
    pair.wait_for_dial();
    let old = pair.link_id();
    pair.disconnect();
    pair.wait_for_dial();
    let current = pair.link_id();
    let now = pair.now;
    pair.with_session(|session| session.handle_stage(current, Stage::Lookup, now));
    let deadline = pair.session().link_deadline(current).expect("a dial has a deadline");

    pair.with_session(|session| session.handle_stage(old, Stage::Tls, now));

    assert_eq!(pair.session().link_deadline(old), None);
    assert_eq!(pair.session().link_deadline(current), Some(deadline));
    pair.advance(deadline.saturating_since(now));
    assert_eq!(pair.session().stalled_at(), Some(Stage::Lookup));
}

/// The first `handle_timeout` starts the first dial.
#[test]
fn a_new_session_asks_for_an_immediate_handle_timeout() {
    let pair = Pair::new(default_config());
    assert_eq!(pair.session().wants(), Wants::Offline);
    assert_eq!(pair.session().poll_timeout(), Some(pair.now));
}

#[test]
fn repeated_handle_connected_calls_are_ignored() {
    let mut pair = Pair::new(default_config());
    pair.wait_for_dial();
    pair.open();
    pair.open();
    assert!(pair.next_frame().is_some());
    assert_eq!(pair.next_frame(), None);
    pair.open();
    pair.deliver(&Handshake::default().frame());
    pair.open();
    assert_eq!(pair.take_events(), ["Connected new"]);
    pair.assert_no_events();
}

#[test]
fn input_before_handle_connected_fails_the_link() {
    let mut pair = Pair::new(default_config());
    pair.wait_for_dial();
    pair.deliver(&Handshake::default().frame());
    // The xid is given as 0, because a handshake has none.
    assert_eq!(pair.take_events(), ["LinkFailed a:2181 Violation(Unasked(0))"]);
}

#[test]
fn an_empty_read_does_not_move_the_deadline() {
    let mut pair = Pair::connected();
    let deadline = pair.session().poll_timeout();
    pair.advance_clock_only(Duration::from_secs(1));
    pair.deliver(&[]);
    assert_eq!(pair.session().poll_timeout(), deadline);
    pair.assert_no_events();
}

#[test]
fn only_the_wanted_link_matches_until_the_session_is_over() {
    let mut pair = Pair::connected();
    let link = Some(pair.link_id());
    assert!(pair.session().links_match(link, None));
    assert!(!pair.session().links_match(None, None), "a link is wanted");
    assert!(!pair.session().links_match(link, link), "no probe is wanted");

    pair.disconnect();
    assert!(!pair.session().links_match(link, None));
    assert!(pair.session().links_match(None, None), "no link is wanted during the back-off");

    pair.with_session(|session| session.close());
    pair.run_timers();
    assert_matches!(pair.session().wants(), Wants::Nothing(_));
    // A mismatch makes the driver call `wants`, from which it learns that the session is over.
    assert!(!pair.session().links_match(None, None), "an ended session matches nothing");
}

#[test]
fn steps_has_one_bit_for_each_phase_transition_taken() {
    let mut pair = Pair::new(default_config());
    assert_eq!(pair.session().steps(), 0);
    pair.connect(&Handshake::default());
    assert_eq!(pair.session().steps().count_ones(), 3, "dialled, opened, connected");
    pair.reconnect();
    assert_eq!(pair.session().steps().count_ones(), 4, "only the disconnect is new");
}

#[test]
fn link_failed_contains_the_transport_error() {
    let mut session: Session<()> = Session::new(default_config(), [7; 32]);
    session.handle_timeout(Instant::ORIGIN);
    let Wants::Link { id, .. } = session.wants() else { panic!("expected `Wants::Link`") };

    session.handle_failure(id, &"connection refused (os error 111)", Instant::ORIGIN);

    let Some(Event::LinkFailed { cause, .. }) = session.poll_event() else { panic!("expected `LinkFailed`") };
    assert_eq!(cause.to_string(), "connection refused (os error 111)");
}

#[test]
fn the_integer_form_of_an_id_names_its_link_and_no_other() {
    let mut pair = Pair::connected();
    let old = pair.link_id().as_u32();
    pair.reconnect();
    pair.take_events();
    let current = pair.link_id().as_u32();

    pair.disconnect_link(LinkId::from_u32(old));
    pair.assert_no_events();
    pair.disconnect_link(LinkId::from_u32(current));

    assert_eq!(pair.take_events(), ["Suspended(Hangup)"]);
}
