//! The two futures by which a guard's [task](super::tracking) waits for a lapse of the session.
//!
//! The session *lapses* if no server answers for a session timeout minus a safety margin. With a
//! 10 s timeout, counted from the last request whose reply confirmed the session:
//!
//! ```text
//! 0 s ─────────────── 7.5 s ─────────────── 10 s
//! session confirmed   lapse (`valid_until`)  earliest expiry on the server
//! ```
//!
//! There are two futures because they need different priorities among the task's events:
//!
//! * [`check_now`] makes the same check as `LockGuard::status`. That method may have shown the
//!   lapse to the program already, so the task polls this future before any reply that would
//!   confirm the node.
//! * [`timer`] wakes the task when the lapse is due. It can be polled last, because [`check_now`]
//!   then finds the lapse. If the client has no clock of its own to read, that check finds nothing,
//!   and the timer itself reports the lapse.
//!
//! Neither completes for a guard that is already lost. That concerns an election's leader, whose
//! task keeps running after a lapse, and must not handle the same lapse again and again.

use std::{
    future::{pending, poll_fn},
    task::Poll,
};

use super::publishing::StatusPublisher;
use crate::client::Error;

/// Checks for a lapse each time that it is polled, and completes if there is one. It wakes no task:
/// that is the job of [`timer`], so the two must be polled together.
pub(super) async fn check_now(guard: &StatusPublisher) {
    if guard.is_lost() {
        return pending().await;
    }
    poll_fn(|_| if guard.detect_lapse() { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Completes when the session lapses. Each confirmation of the session postpones that.
///
/// # Errors
///
/// When the client has ended.
pub(super) async fn timer(guard: &StatusPublisher) -> Result<(), Error> {
    if guard.is_lost() {
        return pending().await;
    }
    guard.client.sleep_until_lapse().await
}
