//! What happens to locks, claims and leadership during outages, most of which the session survives.
//!
//! The session timeout in these tests is 10 s. Suppose that a lock holder gets no reply for 8 s:
//!
//! * At 7.5 s, its guard reports `Loss::Presumed`, because the session could expire soon.
//! * At 8 s, the session resumes. The lock's node stays, because the holder may still be working.
//! * At 10 s, the client deletes the node if the holder has acknowledged the loss. It waits that
//!   long so that the next holder starts no earlier than after a real expiry.
//!
//! A holder acknowledges the loss by awaiting `lost()`.
//!
//! Dropping the guard deletes the node without any wait.

use crate::prelude::*;

/// Lets the clients finish their pending work. Virtual time advances only when they are all idle,
/// so a sleep of 1 ms does that.
pub(crate) async fn run_until_idle(env: &TestEnv) {
    env.sleep_ms(1).await;
}
