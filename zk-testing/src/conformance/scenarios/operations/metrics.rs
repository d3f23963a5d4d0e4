//! Metrics of clients.

use std::time::Duration;

use zk_proto::{
    client::{Client, Error},
    code::{AddWatchMode::Persistent, ErrorCode, OpCode},
    metrics::{Metrics, OperationMetrics},
    session::State,
};

use crate::conformance::{
    TestContext, in_time, is_connected, is_suspended, wait_for_resume, wait_for_state, wait_until,
};

fn of(metrics: &Metrics, op: OpCode) -> OperationMetrics {
    let found = metrics.operations.iter().find(|operation| operation.op == op);
    found.unwrap_or_else(|| panic!("there was a {op}: {metrics:?}")).clone()
}

fn outcomes(client: &Client, op: OpCode) -> [u64; 6] {
    let OperationMetrics { ok, errors, lost, timed_out, ended, withdrawn, .. } = of(&client.metrics(), op);
    [ok, errors, lost, timed_out, ended, withdrawn]
}

pub async fn requests_are_counted_by_operation_and_outcome(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"12345").await.unwrap();
    for _ in 0..9 {
        client.get_data("/node").await.unwrap();
    }
    let missing = client.get_data("/missing").await;
    assert!(matches!(missing, Err(Error::Server(ErrorCode::NoNode))), "{missing:?}");

    let metrics = client.metrics();

    assert_eq!(metrics.operations.len(), 2, "{metrics:?}");
    assert_eq!(outcomes(&client, OpCode::Create2), [1, 0, 0, 0, 0, 0]);
    assert_eq!(outcomes(&client, OpCode::GetData), [9, 1, 0, 0, 0, 0]);
    let latency = of(&metrics, OpCode::GetData).latency;
    assert_eq!(latency.count(), 10);
    assert!(latency.longest() > Duration::ZERO && latency.sum() >= latency.longest(), "{latency:?}");
    assert!(latency.percentile(50) <= latency.percentile(99) && latency.percentile(99) <= Some(latency.longest()));
    // Ten requests of at least 17 bytes, and nine answers with a Stat.
    assert!(metrics.bytes_sent > 170 && metrics.bytes_received > 9 * 68, "{metrics:?}");
    assert_eq!((metrics.queued, metrics.queued_bytes, metrics.in_flight, metrics.waiting), (0, 0, 0, 0));
    assert_eq!((metrics.sessions, metrics.resumed, metrics.links_lost, metrics.expired), (1, 0, 0, 0));
    assert_eq!((metrics.session, metrics.last_zxid), (client.session(), client.last_zxid()));
    assert!(matches!(metrics.state, State::Connected { .. }) && metrics.server.is_some(), "{metrics:?}");
}

pub async fn clients_of_one_session_are_counted_together(context: TestContext) {
    let client = context.client().await;
    client.create("/below", b"").await.unwrap();
    let below = client.chroot("/below").unwrap();

    below.create("/node", b"").await.unwrap();

    assert_eq!(outcomes(&client, OpCode::Create2), [2, 0, 0, 0, 0, 0]);
    assert_eq!(client.metrics().operations, below.metrics().operations);
}

pub async fn watches_and_their_events_are_counted(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, mut once) = client.get_data("/node").watch().await.unwrap();
    let mut kept = client.add_watch("/node", Persistent).await.unwrap();
    assert_eq!((client.metrics().watches, client.metrics().watch_events), (2, 0));

    client.set_data("/node", b"1").await.unwrap();
    in_time(once.changed()).await.unwrap();
    in_time(kept.changed()).await.unwrap();

    assert_eq!((client.metrics().watches, client.metrics().watch_events), (1, 2));
    drop(kept);
    wait_until(|| client.metrics().watches == 0).await;
}

pub async fn lost_connections_and_the_time_without_one_are_counted(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let mut states = client.states();
    let begun = client.metrics();

    line.proxy.cut();
    wait_for_resume(&mut states).await;

    let resumed = client.metrics();
    assert_eq!((resumed.sessions, resumed.resumed, resumed.links_lost), (1, 1, 1), "{resumed:?}");
    assert!(resumed.dials > begun.dials && resumed.disconnected > begun.disconnected, "{resumed:?}");
    assert_eq!(resumed.session, begun.session);

    line.sever();
    wait_for_state(&mut states, is_suspended).await;
    let create = client.create("/node", b"").send();
    let waiting = client.metrics();
    assert!(waiting.queued == 1 && waiting.queued_bytes > 0 && waiting.in_flight == 0, "{waiting:?}");
    // The time without a connection grows while there is none.
    wait_until(|| client.metrics().disconnected > waiting.disconnected).await;
    line.mend();
    wait_for_state(&mut states, is_connected).await;
    in_time(create).await.unwrap();
    let mended = client.metrics();
    assert_eq!((mended.resumed, mended.links_lost, mended.queued), (2, 2, 0), "{mended:?}");
    // It stops when there is one.
    client.sync("/").await.unwrap();
    assert_eq!(client.metrics().disconnected, mended.disconnected);
}

pub async fn lost_requests_and_timeouts_are_counted_separately(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let mut states = client.states();
    line.proxy.black_hole(crate::ensemble::Direction::ToClient);
    let lost = client.create("/lost", b"").send();
    wait_until(|| client.metrics().in_flight == 1).await;
    line.proxy.cut();
    assert_eq!(in_time(lost).await.unwrap_err(), Error::Lost);
    assert_eq!(outcomes(&client, OpCode::Create2), [0, 0, 1, 0, 0, 0]);

    line.sever();
    let late = client.get_data("/").timeout(Duration::from_millis(10)).send();
    assert!(matches!(in_time(late).await, Err(Error::TimedOut { .. })));
    drop(client.get_children("/").send());
    assert_eq!(outcomes(&client, OpCode::GetData), [0, 0, 0, 1, 0, 0]);
    assert_eq!(outcomes(&client, OpCode::GetChildren2), [0, 0, 0, 0, 0, 1]);

    line.mend();
    wait_for_state(&mut states, is_connected).await;
    client.get_data("/").await.unwrap();
    assert_eq!(outcomes(&client, OpCode::GetData), [1, 0, 0, 1, 0, 0]);
}

pub async fn a_new_session_continues_the_counts_of_the_old_one(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    client.create("/node", b"").await.unwrap();
    let mut states = client.states();

    line.expire(&client).await;
    wait_for_state(&mut states, is_suspended).await;
    let pinned = client.create("/queued", b"").send();
    line.mend();
    assert!(matches!(in_time(pinned).await, Err(Error::Ended { .. })));
    wait_for_state(&mut states, is_connected).await;
    client.create("/other", b"").await.unwrap();

    let metrics = client.metrics();
    assert_eq!((metrics.sessions, metrics.expired, metrics.resumed), (2, 1, 0), "{metrics:?}");
    assert_eq!(outcomes(&client, OpCode::Create2), [2, 0, 0, 0, 1, 0]);
}
