//! Helpers for a client that submits requests faster than its server answers them.
//!
//! A lock stays valid only while the holder's heartbeats get replies, and a server answers in
//! order. So the *window* limits the requests in flight, and the rest wait in the send queue.
//!
//! The window is the sum of two parts:
//!
//! * A minimum, by default 32 reads or 512 writes.
//! * The requests that the server has answered in the last sixteenth of the session timeout. With a
//!   timeout of 10 s, that is 0.625 s: 62 requests at 100 replies a second.
//!
//! The client computes this sum both by *weight*, where a read equals 16 writes, and by *count*,
//! where all requests are equal. It sends a request only if both limits have room.

use crate::prelude::*;

pub(crate) async fn create_tree(env: &TestEnv, nodes: usize) {
    let children = (0..nodes).map(|number| Op::create(format!("/t/{number}"), b""));
    env.other_client.multi().create("/t", b"").ops(children).await.unwrap();
}
