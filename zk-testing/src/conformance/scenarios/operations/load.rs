//! Load: large nodes, long lists, replies above the limit, many requests in flight, many tasks on
//! one session, and the metrics that count them.

use std::{sync::Arc, time::Duration};

use zk_proto::{
    Limits,
    client::{Client, Error},
    code::{ErrorCode, OpCode},
    metrics::{Metrics, OperationMetrics},
    recipes::{IdQueue, PriorityQueue, Queue, WorkQueue},
    session::State,
};

use crate::conformance::{TestContext, in_time};

/// The size of a `setData` request without path and data: header, two lengths and version.
const SET_DATA_OVERHEAD: usize = 8 + 4 + 4 + 4;

pub async fn data_up_to_the_limit_is_written_and_read_and_more_is_refused(context: TestContext) {
    // A megabyte in single bytes takes long on a busy machine.
    let client = context.connect_by(context.builder(&context.servers()).session_timeout(Duration::from_secs(60))).await;
    client.create("/node", b"").await.unwrap();
    let session = client.session();
    let limit = Limits::default().send_frame_bytes;
    let path = client.root().to_server("/node").len();
    let most: Vec<u8> = (0..limit - SET_DATA_OVERHEAD - path).map(|index| (index % 251) as u8).collect();

    let stat = in_time(client.set_data("/node", &most)).await.unwrap();
    assert_eq!(stat.data_length as usize, most.len());
    // The reply is larger than the largest request.
    let (data, _) = in_time(client.get_data("/node")).await.unwrap();
    assert!(data == most, "{} bytes read", data.len());

    let more = [&most[..], b"x"].concat();
    let before = client.set_data("/node", b"before").send();
    let refused = client.set_data("/node", more).send();
    let behind = client.set_data("/node", b"behind").send();
    let error = in_time(refused).await.unwrap_err();
    assert_eq!(error, Error::TooLarge { bytes: limit + 1, limit });
    assert!(error.is_certainly_not_applied());
    assert_eq!(in_time(before).await.unwrap().version, 2);
    assert_eq!(in_time(behind).await.unwrap().version, 3);
    assert_eq!(client.session(), session);
}

pub async fn a_list_of_children_may_be_longer_than_any_request(context: TestContext) {
    let client = context.client().await;
    let names: Vec<String> = (0..6_500).map(|number| format!("/{number:0>200}")).collect();
    let mut pending = Vec::new();
    for chunk in names.chunks(1_000) {
        let multi = chunk.iter().fold(client.multi(), |multi, name| multi.create(name, b""));
        pending.push(multi.send());
    }
    for multi in pending {
        in_time(multi).await.unwrap();
    }

    let (children, stat) = in_time(client.get_children("/")).await.unwrap();

    assert_eq!((children.len(), stat.num_children), (6_500, 6_500));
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

    // Awaits the replies from the last to the first.
    assert_eq!(in_time(found).await.unwrap(), None);
    in_time(deleted).await.unwrap();
    let (data, stat) = in_time(read).await.unwrap();
    assert_eq!((&data[..], stat.version), (&b"100"[..], 100));
    for (index, set) in set.into_iter().enumerate().rev() {
        assert_eq!(in_time(set).await.unwrap().version as usize, index + 1);
    }
    assert_eq!(in_time(created).await.unwrap().0, "/node");
}

pub async fn many_tasks_share_a_session_and_each_gets_its_own_replies(context: TestContext) {
    let client = context.client().await;
    client.create("/counter", b"0").await.unwrap();
    let session = client.session();

    let tasks: Vec<_> = (0..64).map(|number| context.spawn(work(client.clone(), number))).collect();
    for task in tasks {
        in_time(task).await.unwrap();
    }

    assert_eq!(client.get_data("/counter").await.unwrap().1.version, 64 * 25);
    assert_eq!(client.session(), session);
}

async fn work(client: Client, number: usize) -> Result<(), Error> {
    let path = format!("/node-{number}");
    client.create(&path, b"").await?;
    for round in 0..25 {
        let content = format!("{number} in round {round}");
        client.set_data("/counter", b"").await?;
        let stat = client.set_data(&path, &content).await?;
        let (data, read) = client.get_data(&path).await?;
        assert_eq!((&data[..], read), (content.as_bytes(), stat));
    }
    Ok(())
}

pub async fn a_full_session_delays_awaited_calls_and_refuses_others(context: TestContext) {
    let mut limits = Limits::default();
    limits.backlog_requests = 8;
    limits.in_flight_requests = 4;
    let servers = context.servers();
    let client = in_time(context.builder(&servers).limits(limits).connect()).await.unwrap();
    let client = Arc::new(client);
    client.create("/node", b"").await.unwrap();

    let sent: Vec<_> = (0..100).map(|_| client.set_data("/node", b"").send()).collect();
    let mut done = 0;
    for pending in sent {
        match in_time(pending).await {
            Ok(_) => done += 1,
            Err(error) => assert_eq!(error, Error::Full),
        }
    }
    let awaited = (0..100).map(|_| {
        let client = client.clone();
        context.spawn(async move { client.set_data("/node", b"").await })
    });
    for task in awaited.collect::<Vec<_>>() {
        in_time(task).await.unwrap();
    }

    assert!((8..100).contains(&done), "{done} requests were accepted");
    assert_eq!(client.exists("/node").await.unwrap().unwrap().version, done + 100);
}

const LIMIT_BYTES: usize = 10_000;

/// The limits of a client in these scenarios.
pub(crate) fn limits() -> Limits {
    let mut limits = Limits::default();
    limits.receive_frame_bytes = LIMIT_BYTES;
    limits
}

/// Creates a node with a list of children that is three times as long as the limit.
async fn create_children(client: &Client, path: &str) {
    client.create(path, b"").await.unwrap();
    let children: Vec<_> = (0..300).map(|number| format!("{path}/{number:0100}")).collect();
    let created: Vec<_> = children.iter().map(|path| client.create(path, b"").send()).collect();
    for created in created {
        in_time(created).await.unwrap();
    }
}

#[track_caller]
fn assert_too_large<T>(outcome: Result<T, Error>) {
    match outcome {
        Err(Error::ReplyTooLarge { bytes, limit: LIMIT_BYTES }) if bytes > 30_000 => {}
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("a reply above the limit was taken"),
    }
}

/// Requests a reply above the limit, between other requests.
pub(crate) async fn fails_alone(client: &Client) {
    create_children(client, "/large").await;
    let session = client.session();

    for _ in 0..3 {
        let before = client.get_data("/").send();
        let list = client.get_children("/large").send();
        let watched = client.get_children("/large").watch().send();
        let behind = client.exists("/large").send();
        in_time(before).await.unwrap();
        assert_too_large(in_time(list).await);
        assert_too_large(in_time(watched).await);
        assert_eq!(in_time(behind).await.unwrap().unwrap().num_children, 300);
    }

    let metrics = client.metrics();
    assert_eq!((metrics.links_lost, metrics.watches, client.session()), (0, 0, session));
}

pub async fn a_reply_above_the_limit_fails_its_request_alone(context: TestContext) {
    let servers = context.servers();
    let client = in_time(context.builder(&servers).limits(limits()).connect()).await.unwrap();
    fails_alone(&client).await;
}

pub async fn recipes_report_a_list_that_is_too_large(context: TestContext) {
    let servers = context.servers();
    let client = in_time(context.builder(&servers).limits(limits()).connect()).await.unwrap();
    create_children(&client, "/queue").await;
    // A work queue has its entries there.
    create_children(&client, "/queue/entries").await;
    let limit = Duration::from_secs(3600);

    assert_too_large(in_time(WorkQueue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(in_time(WorkQueue::new(&client, "/queue").unwrap().take_timeout(limit)).await);
    assert_too_large(in_time(WorkQueue::new(&client, "/queue").unwrap().try_take()).await);
    assert_too_large(in_time(IdQueue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(in_time(Queue::new(&client, "/queue").unwrap().take()).await);
    assert_too_large(in_time(PriorityQueue::new(&client, "/queue").unwrap().take()).await);
    assert_eq!(client.metrics().links_lost, 0);
}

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
