//! Conformance scenarios for dynamic reconfiguration and the node `/zookeeper/config`.

use std::collections::BTreeSet;

use zk_proto::{
    AuthInfo, Zxid,
    client::Client,
    code::ErrorCode,
    path::CONFIG_NODE,
    request::GetConfig,
    session::WatchedEventKind::{NodeCreated, NodeDataChanged},
};

use crate::{
    conformance::{
        TestContext, error_code, event_so_far, next_event, poll_until, servers::own_server::SUPER_DIGEST,
        wait_for_resume, wait_until, with_timeout,
    },
    ensemble::{Builder, Ensemble},
};

/// Starts three servers that the user `super`, with the password `test`, may reconfigure.
fn start_reconfigurable_ensemble(builder: Builder) -> Ensemble {
    builder.super_digest(SUPER_DIGEST).property("reconfigEnabled", "true").start_ensemble(3).unwrap()
}

pub async fn a_removed_member_disappears_from_the_configuration(context: TestContext) {
    let ensemble = start_reconfigurable_ensemble(Builder::new());
    // The chroot must not affect the path of the configuration node.
    let client = context.connect(&format!("{}/below", ensemble.connect_string())).await;
    let (config, stat, watcher) = client.get_config().watch().await.unwrap();
    let mut config_event = watcher.changed();
    let config = String::from_utf8(config.to_vec()).unwrap();
    assert_eq!(config.lines().filter(|line| line.starts_with("server.")).count(), 3, "{config}");
    assert_eq!(stat.data_length as usize, config.len());
    // This client has not yet authenticated as `super`, so it cannot change anything.
    assert_eq!(error_code(client.reconfig().leaving("3").await), ErrorCode::NoAuth);
    assert_eq!(event_so_far(&mut config_event), None);

    let leaving = follower_not_serving(&ensemble, &client);
    with_timeout(client.add_auth(AuthInfo::digest("super", "test"))).await.unwrap();
    // `from_config` makes the change conditional on the configuration's version. That version is a
    // zxid, with the leader's epoch in its upper half, so it is never 1. The server must therefore
    // refuse this change.
    let stale = client.reconfig().leaving("1").from_config(Zxid(1)).await;
    assert_eq!(error_code(stale), ErrorCode::BadVersion);

    let leaving_id = server_id(leaving);
    let (changed, _) = with_timeout(client.reconfig().leaving(&leaving_id)).await.unwrap();

    assert_eq!(next_event(config_event).await, (NodeDataChanged, CONFIG_NODE.to_string()));
    let changed = String::from_utf8(changed.to_vec()).unwrap();
    assert!(!changed.contains(&format!("server.{leaving_id}=")), "{changed}");
    assert_eq!(changed.lines().filter(|line| line.starts_with("server.")).count(), 2, "{changed}");
    let read = client.request(GetConfig).await.unwrap();
    assert_eq!(read.data.as_deref(), Some(changed.as_bytes()));
}

/// Returns the index of a member that can be removed without making `client` reconnect.
fn follower_not_serving(ensemble: &Ensemble, client: &Client) -> usize {
    let leader = ensemble.leader().unwrap();
    let serving = ensemble.servers().iter().position(|server| server.port() == client.server().unwrap().port).unwrap();
    (0..3).find(|index| ![leader, serving].contains(index)).unwrap()
}

/// Runs two checks on one ensemble, because it is slow to start. Its servers all run on one host,
/// so the port identifies the server that a client is connected to.
pub async fn a_local_session_survives_a_move_and_its_client_follows_the_members(context: TestContext) {
    // `read_only` also enables local sessions.
    let ensemble = start_reconfigurable_ensemble(Builder::new().read_only());
    let leader = ensemble.leader().unwrap();
    let admin = context.builder(&ensemble.server(leader).connect_string()).auth(AuthInfo::digest("super", "test"));
    let admin = context.connect_by(admin).await;

    let client = context.connect(&ensemble.connect_string()).await;
    assert_local_session_survives_moves(&client, &admin).await;

    let follower = (leader + 1) % 3;
    assert_client_tracks_members(&context, &ensemble, &admin, follower).await;
}

/// A *local* session is known only to the server that created it. Asks `client` to change servers,
/// first while its session is local, and again once all servers know it.
async fn assert_local_session_survives_moves(client: &Client, admin: &Client) {
    // A watch on an ordinary node, unrelated to `/zookeeper/config`. It must survive the move.
    let (_, watcher) = client.exists("/config").watch().await.unwrap();
    let session = client.session();
    // The client tries to move, but the other servers do not know its local session. So it
    // reconnects to the server that it has left.
    let first_port = client.server().unwrap().port;
    let mut states = client.states();
    client.move_to_another_server();
    wait_for_resume(&mut states).await;
    assert_eq!(client.session(), session);
    assert_eq!(client.server().unwrap().port, first_port);
    // The watch was restored, so it reports another client's write.
    admin.create("/config", b"").await.unwrap();
    assert_eq!(next_event(watcher.changed()).await, (NodeCreated, "/config".to_string()));

    // An ephemeral node makes the session known to all servers, so now it can move. That may take
    // several tries, because a server refuses the client until it has applied this create itself.
    client.create("/mine", b"").ephemeral().await.unwrap();
    while client.server().unwrap().port == first_port {
        client.move_to_another_server();
        wait_for_resume(&mut states).await;
    }
    assert_eq!(client.session(), session);
}

/// Connects a client to the member `leaving` alone. The client must discover the other members, and
/// drop `leaving` from its server list once `admin` has removed that member.
async fn assert_client_tracks_members(context: &TestContext, ensemble: &Ensemble, admin: &Client, leaving: usize) {
    let tracking_client = context.connect(&ensemble.server(leaving).connect_string()).await;
    tracking_client.follow_ensemble().await.unwrap();
    let ports = || tracking_client.servers().iter().map(|server| server.port).collect::<BTreeSet<_>>();
    let mut members: BTreeSet<_> = ensemble.servers().iter().map(|server| server.port()).collect();
    assert_eq!(ports(), members);
    with_timeout(admin.reconfig().leaving(&server_id(leaving))).await.unwrap();
    members.remove(&ensemble.server(leaving).port());
    wait_until(|| ports() == members).await;
    // A removed server may keep running. Killing it forces the client to use a member that it knows
    // only from the configuration.
    ensemble.server(leaving).kill().unwrap();
    // The client's local session ends with that server, so reads may fail at first. The first
    // success proves that the client has a new session on another member.
    poll_until(async || tracking_client.exists("/").await.is_ok()).await;
}

/// Server ids count from 1, and indexes from 0.
fn server_id(index: usize) -> String {
    (index + 1).to_string()
}
