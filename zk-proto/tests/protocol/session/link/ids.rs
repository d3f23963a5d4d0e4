//! The ids of links, and calls in any order.

use crate::session::support::*;

#[test]
fn nothing_that_bears_an_old_name_reaches_the_session() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: Default::default() }, 'a', "w");
    pair.answer_next(&[0; 4]);
    let old = pair.link_id();
    pair.reconnect();
    pair.reported();
    pair.flush();
    let link = pair.link_id();
    let deadline = pair.session().poll_timeout();
    assert_ne!(link, old);

    pair.send_on(old, &event(EventType::NodeDataChanged, "/a", 7));
    pair.send_on(old, b"\xFF\xFF\xFF\xFF garbage");
    pair.open_link(old);
    pair.cut_link(old);
    pair.submit(&GetData::new("/a"), 'b');
    assert_eq!(pair.flush_once(old), None);

    pair.assert_quiet();
    assert_eq!((pair.link_id(), pair.session().poll_timeout()), (link, deadline));
    assert!(pair.flush_once(link).is_some(), "the request waits for the present one");
}

#[test]
fn a_session_that_was_not_driven_yet_is_due_at_once() {
    let pair = Pair::new(settings());
    assert_eq!(pair.session().wants(), Wants::Offline);
    assert_eq!(pair.session().poll_timeout(), Some(pair.now));
}

#[test]
fn a_link_that_opens_twice_opens_once() {
    let mut pair = Pair::new(settings());
    pair.dial();
    pair.open();
    pair.open();
    assert!(pair.next_frame().is_some());
    assert_eq!(pair.next_frame(), None);
    pair.open();
    pair.send(&Handshake::default().frame());
    pair.open();
    assert_eq!(pair.reported(), ["Connected new"]);
    pair.assert_quiet();
}

#[test]
fn bytes_before_the_link_is_open_cost_it() {
    let mut pair = Pair::new(settings());
    pair.dial();
    pair.send(&Handshake::default().frame());
    assert_eq!(pair.reported(), ["LinkFailed a:2181 Violation(Unasked(0))"]);
}

#[test]
fn an_empty_read_is_no_read() {
    let mut pair = Pair::connected();
    let deadline = pair.session().poll_timeout();
    pair.pause(Duration::from_secs(1));
    pair.send(&[]);
    assert_eq!(pair.session().poll_timeout(), deadline);
    pair.assert_quiet();
}

#[test]
fn only_the_wanted_link_matches_until_the_session_is_over() {
    let mut pair = Pair::connected();
    let link = Some(pair.link_id());
    assert!(pair.session().links_match(link, None));
    assert!(!pair.session().links_match(None, None));
    assert!(!pair.session().links_match(link, link));

    pair.cut();
    assert!(!pair.session().links_match(link, None));
    assert!(pair.session().links_match(None, None));

    pair.app(|session| session.close());
    pair.tick();
    assert!(matches!(pair.session().wants(), Wants::Nothing(_)));
    assert!(!pair.session().links_match(None, None), "there is more to do than to wait");
}

#[test]
fn the_steps_of_links_add_up() {
    let mut pair = Pair::new(settings());
    assert_eq!(pair.session().steps(), 0);
    pair.connect(&Handshake::default());
    assert_eq!(pair.session().steps().count_ones(), 3, "dialled, opened, greeted");
    pair.reconnect();
    assert_eq!(pair.session().steps().count_ones(), 4, "and lost; the rest are the same");
}

#[test]
fn what_the_transport_says_of_a_failure_is_in_the_event() {
    let mut session: Session<()> = Session::new(settings(), [7; 32]);
    session.handle_timeout(Instant::ORIGIN);
    let Wants::Link { id, .. } = session.wants() else { panic!("a new session wants a link") };

    session.handle_failure(id, &"connection refused (os error 111)", Instant::ORIGIN);

    let Some(Event::LinkFailed { cause, .. }) = session.poll_event() else { panic!("the link has failed") };
    assert_eq!(cause.to_string(), "connection refused (os error 111)");
}
