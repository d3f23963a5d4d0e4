//! async-std's sockets and timers under another executor, smol's.

use std::sync::Arc;

use smol::Executor;
use zk_async_std::{Client, End, ErrorKind, Sent, State};
use zk_testing::TestServer;

use under_smol::OnSmol;

// Cargo cannot link a test against an example, so this includes its source.
#[path = "../../examples/under_smol.rs"]
#[expect(dead_code, reason = "the tests call what `main` calls")]
mod under_smol;

/// Starts an in-memory server, and connects to it with a driver on this executor.
async fn connect(executor: &Arc<Executor<'static>>) -> (TestServer, Client) {
    let server = TestServer::start().unwrap();
    let builder = zk_async_std::builder(&server.connect_string()).unwrap();
    // The example's `OnSmol` spawns the driver.
    let client = builder.with_runtime(OnSmol(executor.clone())).connect().await.unwrap();
    (server, client)
}

#[test]
fn the_example_runs_and_leaves_no_session_and_no_node() {
    let server = TestServer::start().unwrap();

    under_smol::run(&server.connect_string()).unwrap();

    assert!(server.sessions().is_empty());
    assert_eq!(server.children("/").unwrap(), ["zookeeper"]);
}

#[test]
fn the_client_reconnects_on_smols_executor() {
    let executor = Arc::new(Executor::new());
    smol::block_on(executor.run(async {
        let (server, client) = connect(&executor).await;
        let session = client.session();
        let mut states = client.states();

        server.cut_connections();
        while !matches!(states.next().await, Some(State::Connected { resumed: true, .. })) {}

        assert_eq!(client.create("/a", b"").await.unwrap().0, "/a");
        assert_eq!(client.session(), session);
    }));
}

#[test]
fn the_standby_sends_requests_while_smols_executor_is_not_running() {
    let executor = Arc::new(Executor::new());
    let (server, client) = smol::block_on(executor.run(connect(&executor)));

    smol::block_on(client.create("/a", b"").send()).unwrap();

    assert!(server.get("/a").is_some());
    assert!(client.metrics().on_standby);
}

#[test]
fn dropping_the_executor_ends_the_client() {
    let executor = Arc::new(Executor::new());
    let (server, client) = smol::block_on(executor.run(connect(&executor)));

    // The executor owns the driver's task, so this drops the driver.
    drop(executor);

    let refused = smol::block_on(client.create("/a", b"").send());
    assert_eq!(refused, Err(ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into()));
    assert!(server.get("/a").is_none());
}
