//! Conformance scenarios for real ensembles whose members crash, pause and restart.

use std::{assert_matches, time::Duration};

use crate::ensemble::{Builder, Ensemble};
use zk_proto::{
    client::{Client, ErrorKind},
    code::AddWatchMode::PersistentRecursive,
    session::{State, WatchedEventKind::NodeCreated, WatchedEventKind::NodeDataChanged, WatchedEventKind::NodeDeleted},
};

use crate::conformance::{
    EVENT_TIMEOUT, Spawned, TestContext, assert_resync, is_connected, is_suspended, next_event, wait_for_resume,
    wait_for_state, with_timeout,
};

fn serving_member(client: &Client, ensemble: &Ensemble) -> usize {
    let port = client.server().unwrap().port;
    ensemble.servers().iter().position(|server| server.port() == port).unwrap()
}

/// Connects new clients to the ensemble until one happens to reach a follower, and returns it.
async fn connect_to_a_follower(context: &TestContext, ensemble: &Ensemble, timeout: Duration) -> Client {
    let leader = ensemble.wait_quorum(EVENT_TIMEOUT).unwrap();
    loop {
        let client =
            with_timeout(context.builder(&ensemble.connect_string()).session_timeout(timeout).connect()).await.unwrap();
        if serving_member(&client, ensemble) != leader {
            return client;
        }
        with_timeout(client.close()).await.unwrap();
    }
}

struct Writes {
    confirmed_paths: Vec<String>,
    /// The number of creates whose outcome is unknown, because the connection was lost.
    lost: usize,
}

/// Creates nodes below `/list` until `/end` exists.
fn spawn_writer(context: &TestContext, client: &Client) -> Spawned<Writes> {
    let client = client.clone();
    context.spawn(async move {
        let mut confirmed_paths = Vec::new();
        let mut lost = 0;
        while client.exists("/end").await.unwrap().is_none() {
            match client.create("/list/n-", b"").sequential().await {
                Ok((path, _)) => confirmed_paths.push(path),
                Err(error) if *error.kind() == ErrorKind::Lost => lost += 1,
                Err(error) => panic!("{error}"),
            }
        }
        Writes { confirmed_paths, lost }
    })
}

/// The session, its ephemeral node, its watches and its confirmed writes survive both failures.
pub async fn a_session_moves_on_when_its_server_dies_and_again_when_the_leader_dies(context: TestContext) {
    let ensemble = Ensemble::start(3).unwrap();
    let client = connect_to_a_follower(&context, &ensemble, Duration::from_secs(10)).await;
    let session = client.session();
    client.create("/list", b"").await.unwrap();
    client.create("/own", b"").ephemeral().await.unwrap();
    client.create("/node", b"").await.unwrap();
    let (_, _, data_watcher) = client.get_data("/node").watch().await.unwrap();
    let (_, exists_watcher) = client.exists("/absent").watch().await.unwrap();
    let mut recursive_watcher = client.add_watch("/node", PersistentRecursive).await.unwrap();
    let writer = spawn_writer(&context, &client);
    let mut states = client.states();

    let first = serving_member(&client, &ensemble);
    ensemble.server(first).kill().unwrap();
    wait_for_resume(&mut states).await;
    assert_ne!(serving_member(&client, &ensemble), first);
    // Restarts the killed member, so that a quorum remains when the leader dies.
    ensemble.start_again(&[first]).unwrap();

    // Second failure: the leader dies. No member serves clients until there is another leader.
    let leader = ensemble.wait_quorum(EVENT_TIMEOUT).unwrap();
    ensemble.server(leader).kill().unwrap();
    wait_for_resume(&mut states).await;
    ensemble.wait_quorum(EVENT_TIMEOUT).unwrap();
    // A `sync` needs the leader, so its reply shows that the client is served again.
    with_timeout(client.sync("/")).await.unwrap();

    assert_eq!(client.session(), session);
    let other = context.connect(&ensemble.server((leader + 1) % 3).connect_string()).await;
    other.sync("/").await.unwrap();
    assert!(other.exists("/own").await.unwrap().is_some());
    other.set_data("/node", b"").await.unwrap();
    other.create("/absent", b"").await.unwrap();
    assert_eq!(next_event(data_watcher.changed()).await, (NodeDataChanged, "/node".to_string()));
    assert_eq!(next_event(exists_watcher.changed()).await, (NodeCreated, "/absent".to_string()));
    // Skips the `Resync` errors that the reconnects have caused.
    let event = loop {
        match with_timeout(recursive_watcher.recv()).await {
            Ok(event) => break event,
            gap @ Err(_) => assert_resync(gap, "/node"),
        }
    };
    assert_eq!((event.kind, &*event.path), (NodeDataChanged, "/node"));

    // Stops the writer. Every confirmed create must exist, and each lost one may.
    other.create("/end", b"").await.unwrap();
    let Writes { confirmed_paths, lost } = with_timeout(writer).await;
    let names = client.get_children("/list").await.unwrap().0;
    assert!(confirmed_paths.iter().all(|path| names.contains(path.strip_prefix("/list/").unwrap())));
    assert!((confirmed_paths.len()..=confirmed_paths.len() + lost).contains(&names.len()));
    with_timeout(client.close()).await.unwrap();
    other.quorum_sync().await.unwrap();
    assert_eq!(other.exists("/own").await.unwrap(), None);
}

pub async fn a_paused_follower_is_left_for_another(context: TestContext) {
    let ensemble = Ensemble::start(3).unwrap();
    let client = connect_to_a_follower(&context, &ensemble, Duration::from_secs(6)).await;
    let follower = serving_member(&client, &ensemble);
    let session = client.session();
    client.create("/own", b"").ephemeral().await.unwrap();
    let (_, exists_watcher) = client.exists("/absent").watch().await.unwrap();
    let mut states = client.states();

    ensemble.server(follower).pause().unwrap();
    let stuck = client.sync("/").send();
    wait_for_resume(&mut states).await;

    // A `sync` changes nothing, so the client resends it to its new server.
    with_timeout(stuck).await.unwrap();
    assert_ne!(serving_member(&client, &ensemble), follower);
    assert_eq!(client.session(), session);
    client.create("/absent", b"").await.unwrap();
    assert_eq!(next_event(exists_watcher.changed()).await, (NodeCreated, "/absent".to_string()));
    ensemble.server(follower).resume().unwrap();
}

pub async fn sessions_survive_an_ensemble_that_is_down_for_longer_than_the_timeout(context: TestContext) {
    let ensemble = Ensemble::start(3).unwrap();
    let timeout = Duration::from_secs(4);
    // `link_timeout` limits each connection attempt, so that none uses up the short session.
    let builder = context.builder(&ensemble.connect_string()).session_timeout(timeout).link_timeout(timeout / 10);
    let client = with_timeout(builder.connect()).await.unwrap();
    let session = client.session();
    client.create("/own", b"").ephemeral().await.unwrap();
    let (_, watcher) = client.exists("/own").watch().await.unwrap();
    let mut states = client.states();

    for server in ensemble.servers() {
        server.kill().unwrap();
    }
    let State::Suspended { valid_until, .. } = wait_for_state(&mut states, is_suspended).await else { unreachable!() };
    // Sleeps until the session would have expired. `valid_until` includes a safety margin of
    // `timeout / 4`, so adding `timeout / 2` is enough. The restarted ensemble gives the session a
    // full timeout again.
    with_timeout(client.sleep_until(valid_until + timeout / 2)).await.unwrap();
    let queued = client.delete("/own").send();
    ensemble.start_again(&[0, 1, 2]).unwrap();

    let state = wait_for_state(&mut states, is_connected).await;
    assert_matches!(state, State::Connected { resumed: true, .. });
    with_timeout(queued).await.unwrap();
    assert_eq!(client.session(), session);
    assert_eq!(next_event(watcher.changed()).await, (NodeDeleted, "/own".to_string()));
}

pub async fn members_without_a_quorum_accept_no_client_and_nothing_is_lost(context: TestContext) {
    let ensemble = Builder::new().start_ensemble(3).unwrap();
    let client = context.connect(&ensemble.connect_string()).await;
    let session = client.session();
    let mut states = client.states();
    let survivor = serving_member(&client, &ensemble);
    let others = [(survivor + 1) % 3, (survivor + 2) % 3];

    others.iter().for_each(|index| ensemble.server(*index).kill().unwrap());
    // The remaining member closes its connections when it has noticed that the quorum is lost.
    wait_for_state(&mut states, is_suspended).await;
    let queued = client.create("/queued", b"").send();
    ensemble.start_again(&others[..1]).unwrap();

    // The create was not sent during the outage, so it cannot be lost.
    assert!(with_timeout(queued).await.is_ok());
    assert_eq!(client.session(), session);
}
