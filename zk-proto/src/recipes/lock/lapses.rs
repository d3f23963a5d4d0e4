//! Tells a lock's background [task](super::tracking) when to presume that the lock is lost.
//!
//! The session *lapses* if no server answers for a session timeout minus a safety margin. With a
//! 10 s timeout, counted from the last request whose reply confirmed the session:
//!
//! ```text
//! 0 s ─────────────── 7.5 s ─────────────── 10 s
//! session confirmed   lapse (`valid_until`)  earliest expiry on the server
//! ```
//!
//! Normally a timer wakes the task at 7.5 s: [`sleep_until_lapse`]. But if the process is paused
//! from 7 s to 9 s, a reply may wake the task before that timer has fired. So that it does not
//! overlook the lapse, the task checks the clock whenever it wakes: [`ready_if_lapsed`].
//!
//! Both futures stay pending if the guard is already lost. The task of an election's leader keeps
//! running after a loss, and would otherwise handle the same lapse in a busy loop.

use std::{
    future::{pending, poll_fn},
    task::Poll,
};

use super::publishing::StatusPublisher;
use crate::client::Error;

/// Completes if it is polled after the lapse. It never wakes the task, so the task must also wait
/// for [`sleep_until_lapse`].
pub(super) async fn ready_if_lapsed(publisher: &StatusPublisher) {
    if publisher.is_lost() {
        return pending().await;
    }
    poll_fn(|_| if publisher.detect_lapse() { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Sleeps until the session lapses, on the driver's timer. Fails if the client has ended.
pub(super) async fn sleep_until_lapse(publisher: &StatusPublisher) -> Result<(), Error> {
    if publisher.is_lost() {
        return pending().await;
    }
    publisher.client.sleep_until_lapse().await
}
