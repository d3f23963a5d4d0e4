//! Tests the leadership status that a candidate's background task publishes to the program.
//!
//! The tests play both sides. The task calls `publish_*`, `wait_until_given_up` and `end_term`. The
//! program waits for changes, and calls `give_up`.
//!
//! A *term* lasts as long as the leader's node. A disconnect (`Suspended`) only interrupts it.

use std::{
    future::Future,
    pin::pin,
    task::{Context, Poll, Waker},
};

use super::*;
use crate::{SessionId, recipes::lock::FencingToken};

fn term(token: u64) -> Term {
    Term::new(FencingToken(token), &format!("/e/latch-{token}"), SessionId(1))
}

/// The status needs a client to check the leader's lock guard. These tests set no guard, so any
/// client will do.
fn client() -> Client {
    crate::client::Builder::new("server").unwrap().build([0; 32]).0
}

/// Polls `future` once, and returns its output if it is ready.
fn poll_once<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

#[test]
fn a_slow_listener_sees_the_end_of_a_term_between_two_terms() {
    let (status, _reader) = observable::standalone_channel(CandidateState::INITIAL);
    status.publish_leading(&term(1));
    let last_seen = status.published_leadership();
    assert_eq!(poll_once(status.changed(&client(), &last_seen)), None);

    status.publish_loss(LeadershipLoss::Removed);
    status.publish_leading(&term(2));

    let lost = poll_once(status.changed(&client(), &last_seen)).unwrap();
    assert_eq!(lost, Leadership::Lost(FencingToken(1), LeadershipLoss::Removed));
    assert_eq!(poll_once(status.changed(&client(), &lost)), Some(Leadership::Leading(term(2))));
    assert_eq!(poll_once(status.wait_for_loss(&client(), &term(1))), Some(LeadershipLoss::Removed));
    assert_eq!(poll_once(status.wait_for_loss(&client(), &term(2))), None);
}

#[test]
fn a_term_that_was_given_up_does_not_come_back() {
    let (status, _reader) = observable::standalone_channel(CandidateState::INITIAL);
    status.publish_leading(&term(1));
    status.give_up(&client(), &term(1));
    let given_up = Leadership::Lost(FencingToken(1), LeadershipLoss::GivenUp);
    assert_eq!(status.published_leadership(), given_up);

    // The task has not noticed yet, and publishes an interruption and a resumption.
    status.publish_loss(LeadershipLoss::Suspended);
    status.publish_leading(&term(1));

    assert_eq!(status.published_leadership(), given_up);
    // Now the task notices, and ends the term. That clears the request to give up, so that it does
    // not affect the next term.
    assert_eq!(poll_once(status.wait_until_given_up()), Some(()));
    status.end_term();
    assert_eq!(poll_once(status.wait_until_given_up()), None);
    status.publish_leading(&term(2));
    assert_eq!(status.published_leadership(), Leadership::Leading(term(2)));
}

#[test]
fn only_the_current_term_can_be_given_up() {
    let (status, _reader) = observable::standalone_channel(CandidateState::INITIAL);
    // Giving up has no effect before the first term, or during another term.
    status.give_up(&client(), &term(1));
    status.publish_leading(&term(2));
    status.give_up(&client(), &term(1));
    assert_eq!(status.published_leadership(), Leadership::Leading(term(2)));
    // An interrupted term may resume, so it is still the current one.
    status.publish_loss(LeadershipLoss::Suspended);

    status.give_up(&client(), &term(2));

    assert_eq!(poll_once(status.wait_until_given_up()), Some(()));
    // The candidate had already stopped leading, so the reason stays `Suspended`.
    assert_eq!(status.published_leadership(), Leadership::Lost(FencingToken(2), LeadershipLoss::Suspended));
}
