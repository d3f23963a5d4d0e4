//! Conformance scenarios for a single server that restarts or pauses.

use std::assert_matches;

use zk_proto::session::{DisconnectReason, State, WatchedEventKind::NodeCreated};

use crate::conformance::{
    SILENCE_SESSION_TIMEOUT, TestContext, assert_resync, event_so_far, is_connected, is_suspended,
    scenarios::reconnect::Watches, wait_for_state, wait_until, with_timeout,
};

pub async fn a_session_with_its_watches_survives_a_restarted_server(context: TestContext) {
    let server = context.server();
    let client = context.connect(&server.connect_string()).await;
    let session = client.session();
    for path in ["/node", "/kept", "/tree"] {
        client.create(path, b"").await.unwrap();
    }
    let (_, stat) = client.create("/own", b"").ephemeral().await.unwrap();
    let mut watches = Watches::set(&client).await;

    // The second restart shows that restored watches can be restored again.
    for _ in 0..2 {
        let mut states = client.states();
        server.kill();
        wait_for_state(&mut states, is_suspended).await;
        server.start_again();
        let state = wait_for_state(&mut states, is_connected).await;
        assert_matches!(state, State::Connected { resumed: true, .. });
    }

    assert_eq!(client.session(), session);
    assert_eq!(client.exists("/own").await.unwrap(), Some(stat));
    assert_eq!(client.get_ephemerals("/").await.unwrap(), ["/own"]);
    // `Resync` tells a persistent watcher that it may have missed events while disconnected.
    assert_resync(with_timeout(watches.persistent.recv()).await, "/kept");
    assert_resync(with_timeout(watches.recursive.recv()).await, "/tree");
    let other = context.connect(&server.connect_string()).await;
    watches.assert_all_fire(&other).await;
}

pub async fn a_paused_server_is_noticed_and_its_session_continues(context: TestContext) {
    let server = context.server();
    let builder = context.builder(&server.connect_string()).session_timeout(SILENCE_SESSION_TIMEOUT);
    let client = with_timeout(builder.connect()).await.unwrap();
    let session = client.session();
    client.create("/own", b"").ephemeral().await.unwrap();
    let mut states = client.states();

    server.pause();
    let state = wait_for_state(&mut states, is_suspended).await;
    server.resume();
    assert_matches!(state, State::Suspended { cause: DisconnectReason::Silence, .. });

    let state = wait_for_state(&mut states, is_connected).await;
    assert_matches!(state, State::Connected { resumed: true, .. });
    assert_eq!(client.session(), session);
    assert!(client.exists("/own").await.unwrap().is_some());
}

/// With `long_path`, the watched paths total about 10 MiB.
const WATCH_COUNT: usize = 100_000;

fn long_path(number: usize) -> String {
    format!("/{number:0>104}")
}

/// The paths far exceed the server's default frame limit of 1 MB, so the client must restore its
/// watches in many requests. No watch may be lost, or fire without a change.
pub async fn a_hundred_thousand_watches_survive_a_restart(context: TestContext) {
    let server = context.server();
    let client = context.connect(&server.connect_string()).await;
    let mut watchers = Vec::with_capacity(WATCH_COUNT);
    // Pipelines the requests in chunks, to bound how many are pending. The chunk size is arbitrary.
    for start in (0..WATCH_COUNT).step_by(10_000) {
        let paths = (start..start + 10_000).map(long_path);
        let pending: Vec<_> = paths.map(|path| client.exists(&path).watch().send()).collect();
        for pending in pending {
            watchers.push(Some(with_timeout(pending).await.unwrap().1.changed()));
        }
    }
    let has_all_watches = || server.monitored("zk_watch_count") == WATCH_COUNT as i64;
    assert!(has_all_watches());
    let mut states = client.states();

    server.kill();
    wait_for_state(&mut states, is_suspended).await;
    server.start_again();
    wait_for_state(&mut states, is_connected).await;
    // The client restores its watches before it sends any request, so this waits for all of them.
    with_timeout(client.sync("/")).await.unwrap();

    assert!(has_all_watches());
    // Creates a sample of the watched nodes.
    let fired = [0, 1, 1_234, WATCH_COUNT / 2, WATCH_COUNT - 2, WATCH_COUNT - 1];
    for number in fired {
        let path = long_path(number);
        client.create(&path, b"").await.unwrap();
        assert_eq!(event_so_far(watchers[number].take().unwrap()), Some((NodeCreated, path)));
    }
    assert_eq!(
        watchers.iter_mut().flatten().filter_map(event_so_far).count(),
        0,
        "a watch fired although its node was not created"
    );
    // Dropping a watcher removes its watch from the server. The test drops only a tenth of them,
    // because old servers remove just a few thousand watches a second.
    let kept = WATCH_COUNT - WATCH_COUNT / 10;
    watchers.truncate(kept);
    // The server has already removed the watches that fired.
    let remaining = kept - fired.into_iter().filter(|number| *number < kept).count();
    wait_until(|| server.monitored("zk_watch_count") == remaining as i64).await;
}
