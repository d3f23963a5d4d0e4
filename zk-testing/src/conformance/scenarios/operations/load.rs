//! Conformance scenarios for load: large nodes, long child lists, replies above the limit, many
//! requests in flight, many tasks on one session, and the metrics that count them.

use std::{sync::Arc, time::Duration};

use zk_proto::{
    Limits,
    client::{Client, Error, ErrorKind},
    code::{ErrorCode, OpCode},
    metrics::{Metrics, OperationMetrics},
    recipes::{IdQueue, PriorityQueue, Queue, WorkQueue},
    session::State,
};

use crate::conformance::{TestContext, with_timeout};

/// The size of a `setData` request without path and data: header, two lengths and version.
const SET_DATA_OVERHEAD: usize = 8 + 4 + 4 + 4;

pub async fn data_up_to_the_limit_is_written_and_read_and_more_is_refused(context: TestContext) {
    // The timeout is long, because a proxy that splits a megabyte into small pieces is slow on a
    // busy machine.
    let client = context.connect_by(context.builder(&context.servers()).session_timeout(Duration::from_secs(60))).await;
    client.create("/node", b"").await.unwrap();
    let session = client.session();
    let limit = Limits::default().send_frame_bytes;
    // The path on the wire includes the chroot.
    let path_len = client.root().to_server("/node").len();
    // The pattern has a prime period, so that misplaced chunks show in the comparison.
    let largest: Vec<u8> = (0..limit - SET_DATA_OVERHEAD - path_len).map(|index| (index % 251) as u8).collect();

    let stat = with_timeout(client.set_data("/node", &largest)).await.unwrap();
    assert_eq!(stat.data_length as usize, largest.len());
    // With its `Stat`, this reply exceeds the request limit. The client must still accept it.
    let (data, _) = with_timeout(client.get_data("/node")).await.unwrap();
    assert!(data == largest, "{} bytes read", data.len());

    // One byte more is refused, without affecting the requests before and after it.
    let too_large = [&largest[..], b"x"].concat();
    let before = client.set_data("/node", b"before").send();
    let refused = client.set_data("/node", too_large).send();
    let after = client.set_data("/node", b"behind").send();
    let error = with_timeout(refused).await.unwrap_err();
    assert_eq!(error, ErrorKind::TooLarge { bytes: limit + 1, limit }.into());
    assert!(error.is_certainly_not_applied());
    assert_eq!(with_timeout(before).await.unwrap().version, 2);
    assert_eq!(with_timeout(after).await.unwrap().version, 3);
    assert_eq!(client.session(), session);
}

pub async fn a_list_of_children_may_be_longer_than_any_request(context: TestContext) {
    let client = context.client().await;
    // 6,500 names of 200 bytes make a reply of 1.3 MB. Requests are limited to 1 MB.
    let names: Vec<String> = (0..6_500).map(|number| format!("/{number:0>200}")).collect();
    let mut pending = Vec::new();
    for chunk in names.chunks(1_000) {
        let multi = chunk.iter().fold(client.multi(), |multi, name| multi.create(name, b""));
        pending.push(multi.send());
    }
    for multi in pending {
        with_timeout(multi).await.unwrap();
    }

    let (children, stat) = with_timeout(client.get_children("/")).await.unwrap();

    assert_eq!(children.len(), 6_500);
    assert_eq!(stat.num_children, 6_500);
    let listed = children.to_sorted();
    assert!(listed.iter().zip(&names).all(|(listed, name)| *listed == name[1..]));
}

pub async fn requests_are_sent_in_the_order_of_the_calls_awaited_or_not(context: TestContext) {
    let client = context.client().await;

    let created = client.create("/node", b"0").send();
    let set: Vec<_> = (1..=100).map(|number| client.set_data("/node", number.to_string()).send()).collect();
    let read = client.get_data("/node").send();
    let deleted = client.delete("/node").version(100).send();
    let found = client.exists("/node").send();

    assert_eq!(with_timeout(found).await.unwrap(), None);
    with_timeout(deleted).await.unwrap();
    let (data, stat) = with_timeout(read).await.unwrap();
    assert_eq!(&data[..], &b"100"[..]);
    assert_eq!(stat.version, 100);
    for (index, set) in set.into_iter().enumerate().rev() {
        assert_eq!(with_timeout(set).await.unwrap().version as usize, index + 1);
    }
    assert_eq!(with_timeout(created).await.unwrap().0, "/node");
}

const TASKS: usize = 64;
const ROUNDS_PER_TASK: usize = 25;

pub async fn many_tasks_share_a_session_and_each_gets_its_own_replies(context: TestContext) {
    let client = context.client().await;
    client.create("/counter", b"0").await.unwrap();
    let session = client.session();

    let tasks: Vec<_> = (0..TASKS).map(|number| context.spawn(write_and_read_back(client.clone(), number))).collect();
    for task in tasks {
        with_timeout(task).await.unwrap();
    }

    assert_eq!(client.get_data("/counter").await.unwrap().1.version as usize, TASKS * ROUNDS_PER_TASK);
    assert_eq!(client.session(), session);
}

async fn write_and_read_back(client: Client, number: usize) -> Result<(), Error> {
    let path = format!("/node-{number}");
    client.create(&path, b"").await?;
    for round in 0..ROUNDS_PER_TASK {
        let content = format!("{number} in round {round}");
        client.set_data("/counter", b"").await?;
        let stat = client.set_data(&path, &content).await?;
        let (data, read) = client.get_data(&path).await?;
        assert_eq!(&data[..], content.as_bytes());
        assert_eq!(read, stat);
    }
    Ok(())
}

/// When the send queue is full, `.await` succeeds, and `.send()` fails with `ErrorKind::Full`.
pub async fn a_full_session_delays_awaited_calls_and_refuses_others(context: TestContext) {
    let mut limits = Limits::default();
    limits.backlog_requests = 8;
    limits.in_flight_requests = 4;
    let servers = context.servers();
    let client = with_timeout(context.builder(&servers).limits(limits).connect()).await.unwrap();
    let client = Arc::new(client);
    client.create("/node", b"").await.unwrap();

    let sent: Vec<_> = (0..100).map(|_| client.set_data("/node", b"").send()).collect();
    let mut accepted = 0;
    for pending in sent {
        match with_timeout(pending).await {
            Ok(_) => accepted += 1,
            Err(error) => assert_eq!(error, ErrorKind::Full.into()),
        }
    }
    let awaited = (0..100).map(|_| {
        let client = client.clone();
        context.spawn(async move { client.set_data("/node", b"").await })
    });
    for task in awaited.collect::<Vec<_>>() {
        with_timeout(task).await.unwrap();
    }

    // The queue has room for 8 requests, so at least 8 of the 100 `send` calls succeed. All 100
    // awaited calls succeed, and each successful write raises the version by one.
    assert!((8..100).contains(&accepted), "{accepted} requests were accepted");
    assert_eq!(client.exists("/node").await.unwrap().unwrap().version, accepted + 100);
}

const REPLY_LIMIT_BYTES: usize = 10_000;

pub(crate) fn small_reply_limits() -> Limits {
    let mut limits = Limits::default();
    limits.receive_frame_bytes = REPLY_LIMIT_BYTES;
    limits
}

/// Creates a node with a child list that is three times as long as `REPLY_LIMIT_BYTES`.
async fn create_oversized_child_list(client: &Client, path: &str) {
    client.create(path, b"").await.unwrap();
    let children: Vec<_> = (0..300).map(|number| format!("{path}/{number:0100}")).collect();
    let created: Vec<_> = children.iter().map(|path| client.create(path, b"").send()).collect();
    for created in created {
        with_timeout(created).await.unwrap();
    }
}

#[track_caller]
fn assert_too_large<T>(outcome: Result<T, Error>) {
    let Err(error) = outcome else { panic!("a reply above the limit was accepted") };
    let ErrorKind::ReplyTooLarge { bytes, limit: REPLY_LIMIT_BYTES } = *error.kind() else { panic!("{error}") };
    assert!(bytes > 3 * REPLY_LIMIT_BYTES, "{error}");
}

/// Asserts that oversized replies fail only their own requests, and cause no disconnect. `client`
/// must have been built with [`small_reply_limits`].
pub(crate) async fn assert_only_large_replies_fail(client: &Client) {
    create_oversized_child_list(client, "/large").await;
    let session = client.session();

    for _ in 0..3 {
        let before = client.get_data("/").send();
        let list = client.get_children("/large").send();
        let watched = client.get_children("/large").watch().send();
        let after = client.exists("/large").send();
        with_timeout(before).await.unwrap();
        assert_too_large(with_timeout(list).await);
        assert_too_large(with_timeout(watched).await);
        assert_eq!(with_timeout(after).await.unwrap().unwrap().num_children, 300);
    }

    let metrics = client.metrics();
    assert_eq!(metrics.links_lost, 0);
    // A read that has failed leaves no watch behind.
    assert_eq!(metrics.watches, 0);
    assert_eq!(client.session(), session);
}

pub async fn a_reply_above_the_limit_fails_its_request_alone(context: TestContext) {
    let servers = context.servers();
    let client = with_timeout(context.builder(&servers).limits(small_reply_limits()).connect()).await.unwrap();
    assert_only_large_replies_fail(&client).await;
}

/// A queue cannot take an entry if its child list exceeds the reply limit. It must return that
/// error. If it retried or waited as on an empty queue, `with_timeout` would fail the scenario.
pub async fn recipes_report_a_list_that_is_too_large(context: TestContext) {
    let servers = context.servers();
    let client = with_timeout(context.builder(&servers).limits(small_reply_limits()).connect()).await.unwrap();
    create_oversized_child_list(&client, "/queue").await;
    // `WorkQueue` lists `/queue/entries`; the other queues list `/queue` itself.
    create_oversized_child_list(&client, "/queue/entries").await;
    let long_wait = Duration::from_hours(1);

    assert_too_large(with_timeout(WorkQueue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(with_timeout(WorkQueue::new(&client, "/queue").unwrap().take_timeout(long_wait)).await);
    assert_too_large(with_timeout(WorkQueue::new(&client, "/queue").unwrap().try_take()).await);
    assert_too_large(with_timeout(IdQueue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(with_timeout(Queue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(with_timeout(PriorityQueue::new(&client, "/queue").unwrap().take()).await);
    assert_eq!(client.metrics().links_lost, 0);
}

fn operation_metrics(metrics: &Metrics, op: OpCode) -> OperationMetrics {
    let found = metrics.operations.iter().find(|operation| operation.op == op);
    found.unwrap_or_else(|| panic!("no metrics for {op}: {metrics:?}")).clone()
}

#[derive(Debug, Default, PartialEq)]
struct Outcomes {
    ok: u64,
    errors: u64,
    lost: u64,
    timed_out: u64,
    ended: u64,
    withdrawn: u64,
}

fn outcomes(client: &Client, op: OpCode) -> Outcomes {
    let OperationMetrics { ok, errors, lost, timed_out, ended, withdrawn, .. } =
        operation_metrics(&client.metrics(), op);
    Outcomes { ok, errors, lost, timed_out, ended, withdrawn }
}

pub async fn requests_are_counted_by_operation_and_outcome(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"12345").await.unwrap();
    for _ in 0..9 {
        client.get_data("/node").await.unwrap();
    }
    let missing = client.get_data("/missing").await;
    assert_eq!(missing, Err(ErrorKind::Server(ErrorCode::NoNode).into()));

    let metrics = client.metrics();

    assert_eq!(metrics.operations.len(), 4, "{metrics:?}");
    // The client checks its chroot once.
    assert_eq!(outcomes(&client, OpCode::Sync), Outcomes { ok: 1, ..Outcomes::default() });
    assert_eq!(outcomes(&client, OpCode::Exists), Outcomes { ok: 1, ..Outcomes::default() });
    assert_eq!(outcomes(&client, OpCode::Create2), Outcomes { ok: 1, ..Outcomes::default() });
    assert_eq!(outcomes(&client, OpCode::GetData), Outcomes { ok: 9, errors: 1, ..Outcomes::default() });
    let latency = operation_metrics(&metrics, OpCode::GetData).latency;
    assert_eq!(latency.count(), 10);
    assert!(latency.longest() > Duration::ZERO && latency.sum() >= latency.longest(), "{latency:?}");
    assert!(latency.percentile(50) <= latency.percentile(99) && latency.percentile(99) <= Some(latency.longest()));
    // Lower bounds: each of the ten reads sends 17 bytes besides its path (frame length, header,
    // path length and watch flag). Each of the nine successful ones receives a 68-byte `Stat`.
    assert!(metrics.bytes_sent > 10 * 17 && metrics.bytes_received > 9 * 68, "{metrics:?}");
    assert_eq!(metrics.queued, 0);
    assert_eq!(metrics.queued_bytes, 0);
    assert_eq!(metrics.in_flight, 0);
    assert_eq!(metrics.waiting, 0);
    assert_eq!(metrics.sessions, 1);
    assert_eq!(metrics.resumed, 0);
    assert_eq!(metrics.links_lost, 0);
    assert_eq!(metrics.expired, 0);
    assert_eq!(metrics.session, client.session());
    assert_eq!(metrics.last_zxid, client.last_zxid());
    assert!(matches!(metrics.state, State::Connected { .. }) && metrics.server.is_some(), "{metrics:?}");
}
