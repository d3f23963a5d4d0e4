//! A conformance scenario that counts the requests and events of handing over a [`Lock`] with many
//! waiters. The count must not grow with their number.
//!
//! The waiters use `fast_handover`: each watches the node two places ahead. When that node is
//! deleted, the waiter is next in line, and lists the queue before its turn comes.

use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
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
    conformance::{TestContext, in_time, servers::words::monitored},
};

const CLIENTS: usize = 10;
const CONTENDERS: usize = 100;

/// How many hand-overs are measured with a long queue, and again with a short one.
const MEASURED_HANDOVERS: usize = 20;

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
    in_time(clients[0].create("/lock", b"")).await.unwrap();
    let mut guard = in_time(Lock::new(&clients[0], "/lock").unwrap().acquire()).await.unwrap();
    let mut waiting = queue_waiters(&server, &clients).await;
    wait_until_all_watch(&server, &clients, &mut waiting).await;

    // Passes the lock along the queue, and records the traffic of each hand-over.
    let mut costs = Vec::new();
    while !waiting.is_empty() {
        let before = Traffic::of(&server);
        in_time(guard.release()).await.unwrap();
        guard = next_holder(&mut waiting).await;
        wait_until_all_watch(&server, &clients, &mut waiting).await;
        costs.push(Traffic::of(&server).since(&before));
        if costs.len() == MEASURED_HANDOVERS {
            // Shortens the queue: the waiters at its end give up, and delete their nodes in the
            // background.
            waiting.drain(MEASURED_HANDOVERS..);
        }
    }
    in_time(guard.release()).await.unwrap();
    assert_eq!(server.children("/lock").unwrap(), [""; 0]);

    assert_constant_cost(&costs);
}

/// Queues the waiters one by one, taking the clients in turn. So contenders that watch the same
/// node are in different sessions; within one session they would share a watch.
async fn queue_waiters(server: &TestServer, clients: &[Client]) -> Vec<Waiter> {
    let mut waiting: Vec<Waiter> = Vec::new();
    for number in 1..CONTENDERS {
        let client = &clients[number % CLIENTS];
        let lock = Lock::new(client, "/lock").unwrap().fast_handover();
        let mut newcomer: Waiter = Box::pin(async move { lock.acquire().await });
        while server.children("/lock").unwrap().len() <= number {
            poll_waiters(slice::from_mut(&mut newcomer)).await;
            in_time(client.sync("/")).await.unwrap();
        }
        waiting.push(newcomer);
    }
    waiting
}

/// Asserts that each hand-over took the same few requests, however long the queue was.
fn assert_constant_cost(costs: &[Traffic]) {
    // Skips the hand-over whose traffic includes the deletions of the waiters that gave up.
    for (number, cost) in costs.iter().enumerate().filter(|(number, _)| *number != MEASURED_HANDOVERS) {
        // The former holder deletes its node. The waiter that is now second in the queue lists the
        // children, and sets two watches with `GetData`: on the new holder's node, and on its own.
        // There is one such waiter, except in the last hand-over.
        let is_last = number + 1 == costs.len();
        let second_waiters: u64 = if is_last { 0 } else { 1 };
        let mut requests = cost.requests.clone();
        let reads = requests.remove(&OpCode::GetData).unwrap_or(0);
        let mut expected = BTreeMap::from([(OpCode::Delete, 1), (OpCode::GetChildren2, second_waiters)]);
        expected.retain(|_, count| *count > 0);
        assert_eq!(requests, expected, "hand-over {number}");
        // One more read is allowed: after a long wait, the new holder reads its own node again.
        assert!((2 * second_waiters..=2 * second_waiters + 1).contains(&reads), "hand-over {number}: {reads} reads");
        // The frames are replies, and events for the former holder and the two waiters.
        let replies: u64 = cost.requests.values().sum();
        assert!(cost.sent <= replies + 3, "hand-over {number}: {} frames sent", cost.sent);
    }
    assert!(costs.len() >= 2 * MEASURED_HANDOVERS, "{} hand-overs", costs.len());
}

/// Waits until the next waiter holds the lock.
async fn next_holder(waiting: &mut Vec<Waiter>) -> LockGuard {
    let acquired = poll_fn(|cx| {
        for index in 0..waiting.len() {
            if let Poll::Ready(guard) = waiting[index].as_mut().poll(cx) {
                drop(waiting.remove(index));
                return Poll::Ready(guard.unwrap());
            }
        }
        Poll::Pending
    });
    in_time(acquired).await
}

/// Waits until every contender has set its watches, which are its last requests.
async fn wait_until_all_watch(server: &TestServer, clients: &[Client], waiting: &mut [Waiter]) {
    let began = Instant::now();
    loop {
        assert!(began.elapsed() < Duration::from_secs(120), "other nodes are watched: {:?}", watched(server));
        for client in clients {
            in_time(client.sync("/")).await.unwrap();
        }
        poll_waiters(waiting).await;
        if server.children("/lock").unwrap().len() == waiting.len() + 1 && watched(server) == expected_watches(server) {
            return;
        }
    }
}

/// Polls all waiters, none of which may acquire the lock.
async fn poll_waiters(waiting: &mut [Waiter]) {
    poll_fn(|cx| {
        for waiter in waiting.iter_mut() {
            assert!(waiter.as_mut().poll(cx).is_pending(), "two hold the lock");
        }
        Poll::Ready(())
    })
    .await;
}

/// Returns the names of the watched nodes, sorted by their numbers.
fn watched(server: &TestServer) -> Vec<String> {
    let watches = server.watches();
    sorted_by_number(
        watches.iter().map(|watch| watch.path.strip_prefix("/lock/").expect("nothing else is watched").to_string()),
    )
}

/// Returns a node name for each expected watch. The holder watches its own node. The first waiter
/// watches the holder's node and its own. Every other waiter watches the node two places ahead.
fn expected_watches(server: &TestServer) -> Vec<String> {
    let queue = sorted_by_number(server.children("/lock").unwrap());
    let by_holder = &queue[..1];
    let by_next = if queue.len() > 1 { &queue[..2] } else { &[] };
    let by_others = &queue[..queue.len().saturating_sub(2)];
    sorted_by_number([by_holder, by_next, by_others].concat())
}

/// Sorts names by their last ten digits, the sequence number.
fn sorted_by_number(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut names: Vec<String> = names.into_iter().collect();
    names.sort_unstable_by_key(|name| name[name.len() - 10..].to_string());
    names
}

/// The frames that a server has received and sent. Excludes pings, and the `sync` requests that
/// this scenario uses for waiting.
struct Traffic {
    requests: BTreeMap<OpCode, u64>,
    sent: u64,
}

impl Traffic {
    fn of(server: &TestServer) -> Self {
        let mut requests = server.requests();
        let sent = u64::try_from(monitored(server.address(), "zk_packets_sent")).unwrap();
        let ignored: u64 = [OpCode::Ping, OpCode::Sync].iter().filter_map(|op| requests.remove(op)).sum();
        Self { requests, sent: sent - ignored }
    }

    fn since(self, before: &Self) -> Self {
        let increase = |(op, count)| (op, count - before.requests.get(&op).copied().unwrap_or_default());
        let requests = self.requests.into_iter().map(increase).filter(|(_, count)| *count > 0).collect();
        Self { requests, sent: self.sent - before.sent }
    }
}
