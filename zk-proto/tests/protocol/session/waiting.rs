//! When the loop may wait: the session's answer to `poll_work`.

use std::task::{Context, Waker};

use crate::session::support::*;

fn has_work(pair: &mut Pair) -> bool {
    let now = pair.now;
    pair.with_session(|session| session.poll_work(&mut Context::from_waker(Waker::noop()), now).is_ready())
}

/// Returns a session that has received `count` replies. Its event queue holds two of them.
fn with_replies(count: usize) -> Pair {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.events = 2));
    let reads: Vec<_> = (0..count).map(|_| pair.send_read("/a", 'a')).collect();
    reads.iter().for_each(|read| pair.answer(read, &data_body(b"")));
    pair
}

#[test]
fn a_request_costs_no_extra_turn() {
    let mut pair = Pair::connected();
    let read = pair.send_read("/a", 'a');
    assert!(!has_work(&mut pair));

    pair.answer(&read, &data_body(b""));
    assert_eq!(pair.take_events(), ["a: Ok"]);

    assert!(!has_work(&mut pair));
}

#[test]
fn a_request_that_fails_while_the_loop_writes_needs_another_turn() {
    let mut pair = Pair::connected_with(config_with(|config| config.compatible_with_3_4 = true));

    for _ in 0..3 {
        pair.submit(&Create2::new("/a", b"").mode(CreateMode::Container), 'a');
        assert_eq!(pair.take_ops(), []);

        assert!(has_work(&mut pair));
        assert_eq!(pair.take_events(), ["a: Server(Unimplemented)"]);
    }
    assert!(!has_work(&mut pair));
}

#[test]
fn a_failed_write_needs_another_turn() {
    let mut pair = Pair::connected();

    pair.disconnect();

    assert!(has_work(&mut pair));
}

#[test]
fn input_that_a_full_event_queue_has_held_back_needs_another_turn() {
    let mut pair = with_replies(3);
    assert_eq!(pair.take_events().len(), 2);

    assert!(has_work(&mut pair));
    pair.deliver(&[]);

    assert_eq!(pair.take_events().len(), 1);
    assert!(!has_work(&mut pair));
}

#[test]
fn a_loop_that_has_passed_in_the_held_back_input_may_wait() {
    let mut pair = with_replies(3);
    pair.take_events();
    pair.deliver(&[]);
    pair.take_events();

    assert!(!has_work(&mut pair));
}

/// The loop has not read from its socket, and an edge-triggered poll would not report it again.
#[test]
fn room_in_a_queue_that_timeouts_have_filled_needs_another_turn() {
    let mut pair = with_replies(0);
    for tag in ['a', 'b'] {
        pair.submit_with(&GetData::new("/a"), tag, with_timeout(SECOND)).unwrap();
    }
    pair.flush();
    pair.advance(SECOND);
    assert!(!pair.session().wants_input());

    assert_eq!(pair.take_events().len(), 2);

    assert!(has_work(&mut pair));
    assert!(!has_work(&mut pair));
}

#[test]
fn a_loop_that_leaves_its_events_unread_is_told_once_and_again_after_it_takes_one() {
    let mut pair = with_replies(5);
    assert!(has_work(&mut pair));
    assert!(!has_work(&mut pair));

    pair.next_event().unwrap();
    pair.deliver(&[]);

    assert!(has_work(&mut pair));
    assert!(!has_work(&mut pair));
}
