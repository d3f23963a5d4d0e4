//! Conformance scenarios for dropping a client in any state: it must leak no connection, session,
//! watch or task.

use std::time::Duration;

use zk_proto::{
    client::{Builder, Client},
    code::AddWatchMode::{Persistent, PersistentRecursive},
    session::{End, State},
};

use crate::{
    conformance::{
        Need, OwnServer, SHORT_TIMEOUT, TestContext, context::AdapterRuntime, is_suspended, pause, process::Process,
        wait_for_state, wait_until, with_timeout, within,
    },
    ensemble::Direction,
};

/// The server's connection count and this process's task count while no client exists.
struct Baseline<'a> {
    context: &'a TestContext,
    server: &'a OwnServer,
    connections: i64,
    tasks: usize,
}

impl<'a> Baseline<'a> {
    fn new(context: &'a TestContext, server: &'a OwnServer) -> Self {
        let connections = server.monitored("zk_num_alive_connections");
        Self { context, server, connections, tasks: context.tasks() }
    }

    /// Waits until both counts are back at these values and the server has no session. Then asserts
    /// that no watch and no ephemeral node is left.
    async fn wait_until_restored(&self) {
        wait_until(|| {
            self.server.monitored("zk_num_alive_connections") == self.connections
                && self.server.monitored("zk_global_sessions") == 0
                && self.context.tasks() == self.tasks
        })
        .await;
        assert_eq!(self.server.monitored("zk_watch_count"), 0);
        assert_eq!(self.server.monitored("zk_ephemerals_count"), 0);
    }
}

/// Returns a builder with a session timeout that is longer than any scenario waits. So if a session
/// disappears, the client has closed it: it cannot have expired.
fn builder_with_long_timeout(context: &TestContext, servers: &str) -> Builder<AdapterRuntime> {
    context.builder(servers).session_timeout(Duration::from_secs(60))
}

async fn connect(context: &TestContext, server: &OwnServer) -> Client {
    with_timeout(builder_with_long_timeout(context, &server.connect_string()).connect()).await.unwrap()
}

pub async fn a_connected_client_leaves_nothing(context: TestContext) {
    let server = context.server();
    let baseline = Baseline::new(&context, &server);

    let client = connect(&context, &server).await;
    assert_eq!(server.monitored("zk_global_sessions"), 1);
    drop(client);
    baseline.wait_until_restored().await;

    // With requests and a watch in flight.
    let client = connect(&context, &server).await;
    let pending: Vec<_> = (0..100).map(|_| client.create("/n-", b"").ephemeral().sequential().send()).collect();
    let watched = client.exists("/node").watch().send();
    // Polls a call once, and then cancels it.
    assert!(within(Duration::ZERO, client.get_data("/").into_future()).await.is_none());
    drop((client, watched, pending));
    baseline.wait_until_restored().await;

    // With watchers.
    let client = connect(&context, &server).await;
    let watchers = (
        client.add_watch("/", Persistent).await.unwrap(),
        client.add_watch("/", PersistentRecursive).await.unwrap(),
        client.exists("/absent").watch().await.unwrap().1,
    );
    drop((client, watchers));
    baseline.wait_until_restored().await;

    // With work in the background that never ends. A closing client waits for such work until
    // `close_timeout`, so that is kept short.
    let builder = builder_with_long_timeout(&context, &server.connect_string());
    let client = with_timeout(builder.close_timeout(Duration::from_secs(1)).connect()).await.unwrap();
    client.spawn(|client| async move {
        while client.create("/n-", b"").ephemeral().sequential().await.is_ok() {
            client.delete("/none").await.unwrap_err();
        }
    });
    client.spawn(|_| std::future::pending());
    // One round trip gives the tasks time to start.
    client.exists("/").await.unwrap();
    drop(client);
    baseline.wait_until_restored().await;

    // While the client is closing.
    let client = connect(&context, &server).await;
    client.create("/own", b"").ephemeral().await.unwrap();
    drop(client.close());
    drop(client);
    baseline.wait_until_restored().await;
}

/// Without a connection, the client cannot send `closeSession`. It must end anyway, and leave the
/// session to expire.
pub async fn a_disconnected_client_leaves_only_its_session_to_expire(context: TestContext) {
    let server = context.server();
    let baseline = Baseline::new(&context, &server);
    let proxy = context.proxy_to(server.address());

    let builder = context.builder(&proxy.connect_string()).session_timeout(SHORT_TIMEOUT);
    let client = with_timeout(builder.connect()).await.unwrap();
    client.create("/own", b"").ephemeral().await.unwrap();
    let mut states = client.states();
    // The cut breaks the connection, and the black hole stalls each attempt to reconnect.
    proxy.black_hole(Direction::Both);
    proxy.cut();
    wait_for_state(&mut states, is_suspended).await;
    drop(client);
    assert_eq!(with_timeout(states.next()).await, Some(State::Ended(End::Closed)));
    // Lets the proxy forward the EOFs that it has held back.
    proxy.allow().unwrap();

    baseline.wait_until_restored().await;
    wait_until(|| proxy.connections() == 0).await;
}

/// The server may already have created a session when `connect` is cancelled. A client that only
/// closed its socket would leave that session open for 60 s, and the final wait would time out.
pub async fn a_client_that_is_dropped_while_it_connects_leaves_nothing(context: TestContext) {
    let server = context.server();
    let servers = server.connect_string();
    let baseline = Baseline::new(&context, &server);

    drop(builder_with_long_timeout(&context, &servers).connect_lazy());
    // Cancels `connect` 20 µs later in each round, to hit different stages of the handshake.
    for round in 0..100 {
        drop(within(Duration::from_micros(20 * round), builder_with_long_timeout(&context, &servers).connect()).await);
        // Also drops a client that connects in the background, and has a request queued.
        let lazy = builder_with_long_timeout(&context, &servers).connect_lazy();
        let pending = lazy.create("/own", b"").ephemeral().send();
        // The shortest possible pause, so that the drop races with the start of the dial.
        pause(Duration::ZERO).await;
        drop((lazy, pending));
    }

    baseline.wait_until_restored().await;
}

pub async fn a_client_dropped_while_disconnected_stops_connecting(context: TestContext) {
    let proxy = context.proxy();
    let builder = context.builder(&proxy.connect_string()).close_timeout(Duration::from_millis(200));
    let suspended = with_timeout(builder.clone().connect()).await.unwrap();
    // After one reply, the client knows whether its server resumes sessions.
    suspended.exists("/").await.unwrap();
    let mut states = suspended.states();
    proxy.black_hole(Direction::Both);
    proxy.cut();
    wait_for_state(&mut states, is_suspended).await;
    if !context.supports(Need::ResumableSessions) {
        assert_eq!(with_timeout(states.next()).await, Some(State::PresumedLost));
    }
    let connecting = builder.connect_lazy();
    // Waits until each client has a connection attempt stalled in the proxy.
    wait_until(|| proxy.connections() == 2).await;

    drop((suspended, connecting));

    assert_eq!(with_timeout(states.next()).await, Some(State::Ended(End::Closed)));
    assert_eq!(with_timeout(states.next()).await, None);
    // Lets the proxy forward the EOFs that it has held back.
    proxy.allow().unwrap();
    wait_until(|| proxy.connections() == 0).await;
}

pub async fn no_thread_and_no_socket_remains_in_the_process(context: TestContext) {
    let server = context.server();

    let mut process = Process::create_and_drop_clients(&server.connect_string());

    process.wait_for_line("nothing is left");
    // Clients that were dropped while disconnected could not close their sessions. Those expire.
    wait_until(|| server.monitored("zk_global_sessions") == 0).await;
}
