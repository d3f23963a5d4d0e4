//! A conformance scenario that counts the requests and events of handing over a [`Lock`] with many
//! waiters. The count must not grow with their number.
//!
//! The waiters use `fast_handover`: each watches the node two places ahead. When that node is
//! deleted, the waiter is next in line, and lists the queue before its turn comes.

use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    ops::RangeInclusive,
    pin::Pin,
    slice,
    task::Poll,
    time::{Duration, Instant},
};

use zk_proto::{
    client::{Client, Error},
    code::OpCode,
    recipes::{Lock, LockGuard},
};

use crate::{
    TestServer,
    conformance::{TestContext, servers::four_letter_words::mntr_metric, with_timeout},
};

const CLIENTS: usize = 10;
const CONTENDERS: usize = 100;

/// How many hand-overs are measured before the queue is shortened.
const LONG_QUEUE_HANDOVERS: usize = 20;

/// How many waiters remain once the queue is shortened.
const SHORT_QUEUE_LEN: usize = 20;

/// Three contenders watch the deleted node: the former holder itself, and the next two waiters.
const MAX_EVENTS_PER_HANDOVER: u64 = 3;

struct ExpectedRequests {
    /// A range, because the new holder trusts only a recent read of its own node. After a long
    /// wait, it reads the node once more to confirm that it still exists.
    data_reads: RangeInclusive<u64>,
    other_requests: &'static [(OpCode, u64)],
}

/// The former holder deletes its node. The waiter behind the new holder lists the queue, and sets
/// two watches with `GetData`: on the holder's node, and on its own.
const HANDOVER: ExpectedRequests =
    ExpectedRequests { data_reads: 2..=3, other_requests: &[(OpCode::Delete, 1), (OpCode::GetChildren2, 1)] };

/// There is no waiter behind the new holder.
const LAST_HANDOVER: ExpectedRequests = ExpectedRequests { data_reads: 0..=1, other_requests: &[(OpCode::Delete, 1)] };

type Waiter = Pin<Box<dyn Future<Output = Result<LockGuard, Error>> + Send>>;

/// A release wakes only the next two of 100 contenders, and takes as many requests as with few.
pub async fn a_released_lock_wakes_two_of_a_hundred_and_costs_no_more_than_with_a_few(context: TestContext) {
    let server = context.test_server();
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(context.connect(&server.address().to_string()).await);
    }
    // Creates a persistent parent. The lock would create a container, which the server could delete
    // before the last assertion on its children.
    with_timeout(clients[0].create("/lock", b"")).await.unwrap();
    let mut guard = with_timeout(Lock::new(&clients[0], "/lock").unwrap().acquire()).await.unwrap();
    let mut waiters = queue_waiters(&server, &clients).await;
    wait_until_all_watch(&server, &clients, &mut waiters).await;

    let mut costs = Vec::new();
    while !waiters.is_empty() {
        let before = Traffic::of(&server);
        with_timeout(guard.release()).await.unwrap();
        guard = next_holder(&mut waiters).await;
        wait_until_all_watch(&server, &clients, &mut waiters).await;
        costs.push(Traffic::of(&server).since(&before));
        if costs.len() == LONG_QUEUE_HANDOVERS {
            // The cancelled waiters delete their nodes during the next hand-over, so
            // `assert_constant_cost` skips that one.
            waiters.drain(SHORT_QUEUE_LEN..);
        }
    }
    with_timeout(guard.release()).await.unwrap();
    assert_eq!(server.children("/lock").unwrap(), [""; 0]);

    assert_constant_cost(&costs);
}

/// Queues the waiters one by one, assigning clients round-robin. This puts contenders that watch
/// the same node in different sessions. In one session, they would share a single watch.
async fn queue_waiters(server: &TestServer, clients: &[Client]) -> Vec<Waiter> {
    let mut waiters: Vec<Waiter> = Vec::new();
    for number in 1..CONTENDERS {
        let client = &clients[number % CLIENTS];
        // Its own data gives it its own contender.
        let lock = Lock::new(client, "/lock").unwrap().fast_handover().data(number.to_string());
        let mut newcomer: Waiter = Box::pin(async move { lock.acquire().await });
        // Polls the newcomer until its node exists. The `sync` only waits for a round trip.
        while server.children("/lock").unwrap().len() <= number {
            poll_waiters(slice::from_mut(&mut newcomer)).await;
            with_timeout(client.sync("/")).await.unwrap();
        }
        waiters.push(newcomer);
    }
    waiters
}

fn assert_constant_cost(costs: &[Traffic]) {
    for (number, cost) in costs.iter().enumerate() {
        let includes_cancelled_waiters = number == LONG_QUEUE_HANDOVERS;
        if includes_cancelled_waiters {
            continue;
        }
        let expected = if number + 1 == costs.len() { LAST_HANDOVER } else { HANDOVER };

        let mut requests = cost.requests.clone();
        let reads = requests.remove(&OpCode::GetData).unwrap_or(0);
        let expected_requests: BTreeMap<OpCode, u64> = expected.other_requests.iter().copied().collect();
        assert_eq!(requests, expected_requests, "hand-over {number}");
        assert!(expected.data_reads.contains(&reads), "hand-over {number}: {reads} reads");

        // Each request gets one reply. The server's other frames are watch events.
        let replies: u64 = cost.requests.values().sum();
        assert!(
            cost.frames_sent <= replies + MAX_EVENTS_PER_HANDOVER,
            "hand-over {number}: {} frames sent",
            cost.frames_sent
        );
    }
    assert!(costs.len() >= LONG_QUEUE_HANDOVERS + SHORT_QUEUE_LEN, "{} hand-overs", costs.len());
}

async fn next_holder(waiters: &mut Vec<Waiter>) -> LockGuard {
    let acquired = poll_fn(|cx| {
        for index in 0..waiters.len() {
            if let Poll::Ready(guard) = waiters[index].as_mut().poll(cx) {
                drop(waiters.remove(index));
                return Poll::Ready(guard.unwrap());
            }
        }
        Poll::Pending
    });
    with_timeout(acquired).await
}

/// Waits until every contender has set its watches. Those are the last requests of a hand-over.
async fn wait_until_all_watch(server: &TestServer, clients: &[Client], waiters: &mut [Waiter]) {
    let began = Instant::now();
    loop {
        assert!(began.elapsed() < Duration::from_mins(2), "unexpected set of watches: {:?}", watched_nodes(server));
        for client in clients {
            with_timeout(client.sync("/")).await.unwrap();
        }
        poll_waiters(waiters).await;
        let has_only_holder_and_waiters = server.children("/lock").unwrap().len() == waiters.len() + 1;
        if has_only_holder_and_waiters && watched_nodes(server) == expected_watches(server) {
            return;
        }
    }
}

async fn poll_waiters(waiters: &mut [Waiter]) {
    poll_fn(|cx| {
        for waiter in waiters.iter_mut() {
            assert!(waiter.as_mut().poll(cx).is_pending(), "a waiter finished while the lock was held");
        }
        Poll::Ready(())
    })
    .await;
}

fn watched_nodes(server: &TestServer) -> Vec<String> {
    let watches = server.watches();
    sorted_by_sequence(
        watches.iter().map(|watch| watch.path.strip_prefix("/lock/").expect("nothing else is watched").to_string()),
    )
}

/// Returns a node name for each expected watch. The holder watches its own node. The first waiter
/// watches the holder's node and its own. Every other waiter watches the node two places ahead.
fn expected_watches(server: &TestServer) -> Vec<String> {
    let queue = sorted_by_sequence(server.children("/lock").unwrap());
    let by_holder = &queue[..1];
    let by_first_waiter = if queue.len() > 1 { &queue[..2] } else { &[] };
    // Contender `i` watches node `i - 2`, which covers all nodes but the last two.
    let by_others = &queue[..queue.len().saturating_sub(2)];
    sorted_by_sequence([by_holder, by_first_waiter, by_others].concat())
}

/// Sorts names by their last ten digits, the sequence number.
fn sorted_by_sequence(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut names: Vec<String> = names.into_iter().collect();
    names.sort_unstable_by_key(|name| name[name.len() - 10..].to_string());
    names
}

/// The frames that a server has received and sent. Excludes pings, and the `sync` requests that
/// this scenario uses for waiting.
struct Traffic {
    requests: BTreeMap<OpCode, u64>,
    frames_sent: u64,
}

impl Traffic {
    fn of(server: &TestServer) -> Self {
        let (mut requests, frames_sent) = loop {
            let requests = server.requests();
            let frames_sent = u64::try_from(mntr_metric(server.address(), "zk_packets_sent")).unwrap();
            // The reply to a ping between the two queries would count as an event.
            if requests == server.requests() {
                break (requests, frames_sent);
            }
        };
        let ignored: u64 = [OpCode::Ping, OpCode::Sync].iter().filter_map(|op| requests.remove(op)).sum();
        Self { requests, frames_sent: frames_sent - ignored }
    }

    fn since(self, before: &Self) -> Self {
        let increase = |(op, count)| (op, count - before.requests.get(&op).copied().unwrap_or_default());
        let requests = self.requests.into_iter().map(increase).filter(|(_, count)| *count > 0).collect();
        Self { requests, frames_sent: self.frames_sent - before.frames_sent }
    }
}
