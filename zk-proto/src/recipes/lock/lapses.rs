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
//! The task selects over both futures below. [`timer`] wakes it at 7.5 s. But if the process was
//! paused, a late reply can wake it first, when `LockGuard::status` has already reported the loss.
//! So the task polls [`detect_on_poll`] before it looks at replies.
//!
//! Neither future completes for a guard that is already lost. An election's task keeps running
//! after a lapse, and would otherwise handle it again and again.

use std::{
    future::{pending, poll_fn},
    task::Poll,
};

use super::publishing::StatusPublisher;
use crate::client::Error;

/// Checks the clock on each poll, and completes if the session has lapsed. Registers no waker.
pub(super) async fn detect_on_poll(publisher: &StatusPublisher) {
    if publisher.is_lost() {
        return pending().await;
    }
    poll_fn(|_| if publisher.detect_lapse() { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Sleeps until the session lapses, on the driver's timer. Fails if the client has ended.
pub(super) async fn timer(publisher: &StatusPublisher) -> Result<(), Error> {
    if publisher.is_lost() {
        return pending().await;
    }
    publisher.client.sleep_until_lapse().await
}
