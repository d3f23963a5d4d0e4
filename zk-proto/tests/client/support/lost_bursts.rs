//! Which writes of a burst fail when the connection is lost, and how `close` counts them.
//!
//! A disconnect leaves the outcome of all writes in flight unknown. The window grows as replies
//! arrive, and returns to its minimum when the client is idle. The minimum is 64 for writes that a
//! recipe does not retry, such as a default `Queue::put`, and 512 for all other writes.
//!
//! For example, an idle client that starts 800 puts sends only 64 at first. If the server goes
//! silent, the other 736 succeed on the next connection.
//!
//! A *plain* write is one that the application builds itself, such as a `client.create` of `/a/b`.
//! It may depend on an earlier write, such as the create of `/a`. So when any write is lost, the
//! oldest unanswered plain write fails too, even if it was never sent. So do all writes after it.

use crate::prelude::*;

/// The minimum window for writes that a recipe does not retry.
pub(crate) const UNRETRIED_WRITE_WINDOW: usize = 64;

/// Creates `/q` and `/t`, and waits until the window of `env.client` is back at its minimum.
/// Returns the empty queue at `/q`.
pub(crate) async fn prepare_idle_queue(env: &TestEnv) -> Queue {
    env.other_client.multi().create("/q", b"").create("/t", b"").await.unwrap();
    // The session learns now which operations its server supports, rather than during the burst.
    env.client.create("/first", b"").await.unwrap();
    env.client.multi().check("/first", None).await.unwrap();
    // Any idle time that resets the window would do.
    env.sleep_ms(2_000).await;
    Queue::new(&env.client, "/q").unwrap()
}
