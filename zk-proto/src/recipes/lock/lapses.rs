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
//! Neither future completes for a guard that is already lost. An election's task keeps running
//! after a lapse, and would otherwise handle it again and again.

use std::{
    future::{pending, poll_fn},
    task::Poll,
};

use super::publishing::StatusPublisher;
use crate::client::Error;

/// Checks for a lapse each time that it is polled, as `LockGuard::status` does. Registers no waker,
/// so it must be polled together with [`timer`].
pub(super) async fn detect_on_poll(publisher: &StatusPublisher) {
    if publisher.is_lost() {
        return pending().await;
    }
    poll_fn(|_| if publisher.detect_lapse() { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Completes when the session lapses. Each confirmation of the session postpones that. Unlike
/// [`detect_on_poll`], this also works if the client has no clock of its own to read.
///
/// # Errors
///
/// When the client has ended.
pub(super) async fn timer(publisher: &StatusPublisher) -> Result<(), Error> {
    if publisher.is_lost() {
        return pending().await;
    }
    publisher.client.sleep_until_lapse().await
}
