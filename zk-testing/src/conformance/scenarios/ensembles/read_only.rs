//! Conformance scenarios for read-only mode, in which a server without a quorum serves only clients
//! that allow it.

use std::{assert_matches, time::Duration};

use zk_proto::{
    client::{Client, ErrorKind},
    code::ErrorCode,
    session::{State, WatchedEventKind::NodeDataChanged},
};

use crate::{
    conformance::{
        EVENT_TIMEOUT, SHORT_TIMEOUT, TestContext, error_code, event_so_far, is_connected, is_suspended, next_event,
        wait_for_resume, wait_for_state, with_timeout,
    },
    ensemble::{Builder, Ensemble, Mode},
    server::ReadOnly,
};

/// The member that [`kill_all_but_one`] leaves running.
const SURVIVOR: usize = 0;

/// Kills all members but one, and waits until that one serves readers.
fn kill_all_but_one(ensemble: &Ensemble) {
    for server in &ensemble.servers()[1..] {
        server.kill().unwrap();
    }
    ensemble.server(SURVIVOR).wait_mode(Mode::ReadOnly, EVENT_TIMEOUT).unwrap();
}

pub async fn readers_are_served_by_a_minority_and_move_when_there_is_a_quorum_again(context: TestContext) {
    let ensemble = Builder::new().read_only().start_ensemble(3).unwrap();
    let writer = context.connect(&ensemble.server(SURVIVOR).connect_string()).await;
    writer.create("/node", b"data").await.unwrap();
    kill_all_but_one(&ensemble);

    let servers = ensemble.connect_string();
    let reader = with_timeout(context.builder(&servers).read_only().connect()).await.unwrap();
    assert_matches!(reader.state(), State::Connected { read_only: true, .. });
    let (data, stat, watcher) = reader.get_data("/node").watch().await.unwrap();
    assert_eq!(data, "data");
    assert_eq!(reader.get_children("/").await.unwrap().0.to_sorted(), ["node", "zookeeper"]);
    let error = reader.set_data("/node", b"").await.unwrap_err();
    assert!(error.is_certainly_not_applied());
    assert_eq!(error_code::<()>(Err(error)), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.create("/new", b"").ephemeral().await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.sync("/").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.quorum_sync().await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.multi().delete("/node", None).await), ErrorCode::NotReadOnly);
    assert_eq!(reader.exists("/node").await.unwrap(), Some(stat));
    assert_pipelined_refusals_cause_no_disconnect(&reader).await;

    // A client without `read_only` cannot connect, so its requests stay queued.
    let writer_builder = context.builder(&servers).connect_timeout(Duration::from_millis(500));
    let error = with_timeout(writer_builder.connect()).await.unwrap_err();
    assert_matches!(error.kind(), ErrorKind::Connect(_), "{error:?}");
    let lazy_writer = context.builder(&servers).connect_lazy();
    let queued = lazy_writer.create("/new", b"").send();

    // A second member restores the quorum.
    let mut states = reader.states();
    ensemble.start_again(&[1]).unwrap();
    wait_for_state(&mut states, |state| matches!(state, State::Connected { read_only: false, .. })).await;
    with_timeout(queued).await.unwrap();
    with_timeout(reader.set_data("/node", b"writable")).await.unwrap();
    assert_eq!(next_event(watcher.changed()).await, (NodeDataChanged, "/node".to_string()));
}

/// A read-only server may refuse a write before it answers earlier reads. The client must accept
/// these out-of-order replies without disconnecting.
async fn assert_pipelined_refusals_cause_no_disconnect(reader: &Client) {
    let disconnects_before = reader.metrics().links_lost;
    // The reordering is a race in the server, so give it many chances.
    for _ in 0..200 {
        let before = reader.get_data("/node").send();
        let refused = reader.set_data("/node", b"").send();
        let after = reader.exists("/node").send();
        with_timeout(before).await.unwrap();
        assert_eq!(error_code(with_timeout(refused).await), ErrorCode::NotReadOnly);
        with_timeout(after).await.unwrap();
    }
    assert_eq!(reader.metrics().links_lost, disconnects_before);
}

/// A session that the quorum created survives, although a read-only server refuses to resume it.
pub async fn a_session_of_the_quorum_is_kept_while_readers_are_served_elsewhere(context: TestContext) {
    let ensemble = Builder::new().read_only().property("localSessionsEnabled", "false").start_ensemble(3).unwrap();
    // Long enough to outlast the time without a quorum.
    let timeout = Duration::from_secs(60);
    let builder = context.builder(&ensemble.connect_string()).read_only().session_timeout(timeout);
    let client = with_timeout(builder.connect()).await.unwrap();
    let session = client.session();
    client.create("/own", b"").ephemeral().await.unwrap();
    let (_, watcher) = client.exists("/own").watch().await.unwrap();
    let mut states = client.states();

    // Without local sessions, a read-only server refuses every session, as the failed `connect`
    // below shows. `client` must not conclude from a refusal that its session has expired.
    kill_all_but_one(&ensemble);
    let second_builder = context.builder(&ensemble.server(SURVIVOR).connect_string()).read_only();
    let error = with_timeout(second_builder.connect_timeout(SHORT_TIMEOUT).connect()).await.unwrap_err();
    let ErrorKind::Connect(failure) = error.kind() else { panic!("{error:?}") };
    let (_server, cause) = &failure.servers[0];
    let cause = cause.as_deref().unwrap_or_default();
    assert!(cause.contains("read-only"), "{error}");
    ensemble.start_again(&[1]).unwrap();
    wait_for_resume(&mut states).await;

    assert_eq!(client.session(), session);
    assert!(client.exists("/own").await.unwrap().is_some());
    assert_eq!(event_so_far(watcher.changed()), None);
}

/// A client on a read-only server moves to a writable one, once the other members form a quorum.
pub async fn the_search_for_a_writable_server_finds_it_beside_the_present_one(context: TestContext) {
    let ensemble = Builder::new().read_only().start_ensemble(3).unwrap();
    kill_all_but_one(&ensemble);
    let client = with_timeout(context.builder(&ensemble.connect_string()).read_only().connect()).await.unwrap();
    assert_eq!(client.server().unwrap().port, ensemble.server(SURVIVOR).port());
    let mut states = client.states();
    // The first item is the current state: the client is still connected before the pause.
    assert!(is_connected(&with_timeout(states.next()).await.unwrap()));

    // Pauses the client's server, so that the other two form a quorum without it.
    ensemble.server(SURVIVOR).pause().unwrap();
    ensemble.start_again(&[1, 2]).unwrap();
    ensemble.wait_quorum(EVENT_TIMEOUT).unwrap();
    wait_for_state(&mut states, |state| matches!(state, State::Connected { read_only: false, .. })).await;

    assert_ne!(client.server().unwrap().port, ensemble.server(SURVIVOR).port());
    with_timeout(client.create("/own", b"").ephemeral()).await.unwrap();
    ensemble.server(SURVIVOR).resume().unwrap();
    ensemble.server(SURVIVOR).wait_mode(Mode::Follower, EVENT_TIMEOUT).unwrap();
}

pub async fn a_server_cut_off_from_its_quorum_serves_readers_only(context: TestContext) {
    let (server, writer) = context.test_server_and_client().await;
    writer.create("/node", b"data").await.unwrap();
    let mut states = writer.states();
    // With local sessions, a server can begin sessions without a quorum.
    server.set_read_only(Some(ReadOnly::LocalSessions));
    // The switch disconnects `writer`. Waits for that, so that its next write is queued, not lost.
    wait_for_state(&mut states, is_suspended).await;

    let reader = with_timeout(context.builder(&server.connect_string()).read_only().connect()).await.unwrap();
    assert_matches!(reader.state(), State::Connected { read_only: true, .. });
    assert_eq!(reader.get_data("/node").await.unwrap().0, "data");
    assert_eq!(error_code(reader.set_data("/node", b"").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.create("/new", b"").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.delete("/node").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.sync("/").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.multi().check("/node", None).await), ErrorCode::NotReadOnly);
    // `writer` does not allow read-only servers, so it is still disconnected. Its write stays
    // queued until `set_read_only(None)` makes the server writable again.
    let queued = writer.set_data("/node", b"queued").send();
    let mut states = reader.states();
    server.set_read_only(None);

    with_timeout(queued).await.unwrap();
    wait_for_state(&mut states, |state| matches!(state, State::Connected { read_only: false, .. })).await;
    with_timeout(reader.create("/new", b"")).await.unwrap();
}
