//! Processes that are halted with their clients, as by a debugger, an overloaded machine, or the
//! migration of a virtual one.

use std::time::Duration;

use zk_proto::session::WatchedEventKind::NodeDeleted;

use crate::conformance::{TestContext, next_event, pause, process::Process};

pub async fn a_process_halted_for_longer_than_a_ping_keeps_its_session(context: TestContext) {
    let observer = context.client().await;
    // A third of it is the time between pings.
    let timeout = Duration::from_secs(3);
    let mut process = Process::hold_a_session(&context.servers(), timeout);
    let session = process.wait_for_line("connected ");
    let (_, stat) = observer.get_data("/own").await.unwrap();
    assert_eq!(stat.ephemeral_owner.to_string(), session);

    process.pause();
    observer.create("/watched", b"").await.unwrap();
    pause(timeout / 2).await;
    process.resume();

    process.wait_for_line("told NodeCreated");
    observer.create("/ask", b"").await.unwrap();
    assert_eq!(process.wait_for_line("session "), session);
    assert_eq!(observer.exists("/own").await.unwrap(), Some(stat));
}

pub async fn a_process_halted_for_longer_than_its_session_learns_of_the_end_before_anything_else(context: TestContext) {
    let observer = context.client().await;
    let mut process = Process::hold_a_session(&context.servers(), Duration::from_secs(1));
    let session = process.wait_for_line("connected ");
    let (_, mut gone) = observer.exists("/own").watch().await.unwrap();

    process.pause();
    assert_eq!(next_event(&mut gone).await, (NodeDeleted, "/own".to_string()));
    process.resume();

    process.wait_for_line("ended expired");
    assert_ne!(process.wait_for_line("connected "), session);
}
