//! The error of a lost session names the cause.
//!
//! This test has a process of its own, because the message is about the latest lost session of the
//! process.
#![cfg(feature = "client")]

#[allow(dead_code, reason = "others need more of it")]
#[path = "client/support.rs"]
mod support;

use std::time::Duration;

use zk_proto::client::Error;

use support::{SESSION, TIMEOUT, Task, World};

#[test]
fn the_error_of_a_lost_session_names_its_cause() {
    let (mut world, client) = World::connected();
    // The program does not run the client, and the servers let the session expire.
    world.now = world.now + 2 * TIMEOUT;
    world.dial();
    let mut write = Task::new(client.set_data("/a", b"new"));
    assert!(write.is_pending());
    world.accept_session(SESSION, Duration::ZERO);

    let error = write.result().unwrap_err();
    assert!(matches!(error, Error::Ended { .. }));
    assert_eq!(
        error.to_string(),
        "session expired; the request was not sent; probable cause: the program did not run the client for 15.0 s"
    );
}
