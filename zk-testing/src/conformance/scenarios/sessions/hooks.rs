//! Events that only a server in memory can cause on request.

use std::time::{Duration, Instant};

use zk_proto::{
    client::{Error, OnExpiry},
    code::{AddWatchMode::PersistentRecursive, ErrorCode, OpCode},
    session::{
        DisconnectReason, End, State,
        WatchedEventKind::{NodeCreated, NodeDeleted},
    },
};

use crate::{
    conformance::{
        TestContext, error_code, in_time, is_connected, is_suspended, next_event, received_events, wait_for_resume,
        wait_for_state,
    },
    server::ReadOnly,
};

pub async fn the_next_reply_reveals_a_lost_one_and_the_connection_is_closed(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.connect_string()).await;
    let session = client.session();
    let mut states = client.states();

    server.swallow_reply(OpCode::Create2);
    let written = client.create("/node", b"").send();
    let behind = client.exists("/node").resend().send();

    let state = wait_for_state(&mut states, is_suspended).await;
    assert!(matches!(state, State::Suspended { cause: DisconnectReason::Violation(_), .. }), "{state:?}");
    assert_eq!(in_time(written).await.unwrap_err(), Error::Lost);
    wait_for_state(&mut states, is_connected).await;
    assert!(in_time(behind).await.unwrap().is_some(), "it was applied");
    assert_eq!(client.session(), session);
}

pub async fn a_write_without_its_reply_is_reported_lost_and_was_applied(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.connect_string()).await;

    // Cuts the connection after any of the operations that create a node.
    server.cut_after(OpCode::Create);

    assert_eq!(in_time(client.create("/node", b"").send()).await.unwrap_err(), Error::Lost);
    assert!(in_time(client.exists("/node").send()).await.unwrap().is_some(), "it was applied");
    assert!(in_time(client.create("/other", b"").send()).await.is_ok(), "it happens once");
}

pub async fn replies_may_be_late_and_are_still_in_order(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.connect_string()).await;
    let delay = Duration::from_millis(50);
    server.delay_replies(delay);
    let mut tree = client.add_watch("/", PersistentRecursive).await.unwrap();

    let begin = Instant::now();
    let pending: Vec<_> = (0..100).map(|number| client.create(&format!("/{number}"), b"").send()).collect();
    for (number, created) in pending.into_iter().enumerate() {
        assert_eq!(in_time(created).await.unwrap().0, format!("/{number}"));
    }
    let all: Vec<_> = (0..100).map(|number| (NodeCreated, format!("/{number}"))).collect();
    assert_eq!(received_events(&mut tree), all);

    assert!(begin.elapsed() >= delay);
}

pub async fn an_expired_session_ends_at_once(context: TestContext) {
    let server = context.test_server();
    let client = in_time(context.builder(&server.connect_string()).on_expiry(OnExpiry::End).connect()).await.unwrap();
    let observer = context.connect(&server.connect_string()).await;
    client.create("/own", b"").ephemeral().await.unwrap();
    let (_, mut gone) = observer.exists("/own").watch().await.unwrap();
    let mut states = client.states();

    assert!(server.expire_session(client.session().unwrap()));

    assert_eq!(next_event(&mut gone).await, (NodeDeleted, "/own".to_string()));
    wait_for_state(&mut states, |state| *state == State::Ended(End::Expired)).await;
    assert!(matches!(in_time(client.exists("/")).await, Err(Error::Ended { end: End::Expired, .. })));
}

pub async fn a_session_continues_under_a_new_leader(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.connect_string()).await;
    let (_, before) = client.create("/before", b"").ephemeral().await.unwrap();
    let mut states = client.states();

    server.begin_epoch();
    server.restart();
    wait_for_resume(&mut states).await;

    let (_, after) = client.create("/after", b"").await.unwrap();
    assert_eq!(after.czxid.0 >> 32, (before.czxid.0 >> 32) + 1);
    assert_eq!(client.exists("/before").await.unwrap(), Some(before));
}

pub async fn sequential_nodes_fail_at_the_last_number(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.connect_string()).await;
    client.create("/list", b"").await.unwrap();
    assert!(server.set_sequence("/list", i32::MAX - 1));

    let last_but_one = client.create("/list/n-", b"").sequential().await.unwrap().0;
    let last = client.create("/list/n-", b"").sequential().await.unwrap().0;

    assert_eq!((last_but_one.as_str(), last.as_str()), ("/list/n-2147483646", "/list/n-2147483647"));
    assert_eq!(error_code(client.create("/list/n-", b"").sequential().await), ErrorCode::NodeExists);
}

pub async fn a_server_cut_off_from_its_quorum_serves_readers_only(context: TestContext) {
    let server = context.test_server();
    let writer = context.connect(&server.connect_string()).await;
    writer.create("/node", b"data").await.unwrap();
    let mut states = writer.states();
    server.set_read_only(Some(ReadOnly::LocalSessions));
    // An earlier request could go out on the connection that is being cut.
    wait_for_state(&mut states, is_suspended).await;

    let reader = in_time(context.builder(&server.connect_string()).read_only().connect()).await.unwrap();
    assert!(matches!(reader.state(), State::Connected { read_only: true, .. }), "{:?}", reader.state());
    assert_eq!(reader.get_data("/node").await.unwrap().0, "data");
    assert_eq!(error_code(reader.set_data("/node", b"").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.create("/new", b"").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.delete("/node").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.sync("/").await), ErrorCode::NotReadOnly);
    assert_eq!(error_code(reader.multi().check("/node", None).await), ErrorCode::NotReadOnly);
    let queued = writer.set_data("/node", b"queued").send();
    let mut states = reader.states();
    server.set_read_only(None);

    in_time(queued).await.unwrap();
    wait_for_state(&mut states, |state| matches!(state, State::Connected { read_only: false, .. })).await;
    in_time(reader.create("/new", b"")).await.unwrap();
}
