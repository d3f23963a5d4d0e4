//! Runs a recipe on a path where another program has created arbitrary nodes. The recipe's calls
//! must return or be cancellable by a timeout, and the client must still work afterwards.
//!
//! A client and its driver run against the in-memory server, in virtual time. The first input byte
//! (`choice`) selects the recipe and its variant. The rest supplies the nodes.

use std::{
    future::Future,
    num::NonZeroU32,
    pin::pin,
    task::{Context, Poll, Waker},
    time::{Duration, SystemTime},
};

use arbitrary::{Arbitrary, Result, Unstructured};
use zk_proto::{
    Instant, Machine,
    client::{Builder, Client, ClockedDriver},
    code::{CreateMode, OpCode},
    path,
    recipes::*,
    record::{Acl, ConnectRequest, CreateRequest},
    request::Op,
    wire::Text,
};
use zk_testing::{
    network::{Clock, Connection, Link, Network},
    server::{Options, Server},
};

use super::client_server::put_frame;

/// The parents under which recipes keep nodes. Each recipe is given the path `/r`, which is listed
/// three times so that it is chosen more often.
const PARENTS: &[&str] = &[
    "/r",
    "/r",
    "/r",
    "/r/locks",
    "/r/leases",
    "/r/releases",
    "/r/releases/a",
    "/r/svc",
    "/r/receipts",
    "/r-__lock__",
];

/// Node names that the recipes of this or other libraries recognize. `#` is replaced by a number.
const NAMES: &[&str] = &[
    "lock-#",
    "_c_3be498f4-5ab6-4c4e-8f5e-1a1a1a1a1a1a-lock-#",
    "3be498f45ab64c4e8f5e1a1a1a1a1a1a__lock__#",
    "x__rlock__#",
    "x__READ__#",
    "x__WRIT__#",
    "lease-#",
    "latch-#",
    "_c_3be498f4-latch-#",
    "epoch",
    "ready",
    "qn-#",
    "e-#",
    "entry-#-#",
    "queue-#",
    "queue-00000001#",
    "queue-|my_id|#",
    "member-#",
    "3be498f45ab64c4e8f5e1a1a1a1a1a1a__party__",
    "current",
    "releases",
    "writing",
    "config",
    "lease_holder",
    "touch",
    "id1",
    "a",
    "#",
];

/// Node data that some recipe recognizes.
const DATA: &[&[u8]] = &[
    b"",
    b"here",
    b"unlock",
    b"7",
    b"-1\n",
    b"\0\0\0\x07",
    b"\0\0\0\0\0\0\0\x07",
    b"\x7f\xff\xff\xff\xff\xff\xff\xff",
    b"a",
    b"published 1 a",
    b"writing",
    b"leaving",
    br#"{"name":"svc","id":"id1","port":80}"#,
    br#"{"version": 1, "holder": "bob", "end": "2030-01-01T00:00:00"}"#,
    b"host\n=1",
];

/// A call that takes this much virtual time counts as hanging. All timeouts below are shorter.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// How long a call waits for a lock or a barrier. Also the duration of a lease.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

const RECIPE_COUNT: u8 = 28;
const MAX_FOREIGN_NODES: usize = 30;

type CallResult = core::result::Result<(), Box<dyn std::error::Error>>;

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&choice, nodes)) = data.split_first() else { return };
    let mut pair = ClientAndServer::new();
    // An input that is too short for another node is not a failure.
    let _ = pair.create_foreign_nodes(&mut Unstructured::new(nodes));
    let client = pair.client.clone();
    pair.block_on(choice, call_with_timeout(&client, choice));
    let served = pair.block_on(choice, async { client.get_data("/").await });
    assert!(served.is_ok(), "a plain read failed after recipe {choice}: {served:?}");
}

async fn call_with_timeout(client: &Client, choice: u8) {
    let limit = Duration::from_secs(30);
    // Any result is acceptable, since the nodes are arbitrary.
    let _ = client.timeout(limit, call_recipe(client, choice)).await;
}

/// Selects a recipe, and calls those of its methods that read nodes.
async fn call_recipe(client: &Client, choice: u8) -> CallResult {
    match choice % RECIPE_COUNT {
        0 => call_lock(client, choice).await?,
        1 => call_rw_lock(client, choice).await?,
        2 => call_semaphore(client, choice).await?,
        3 => call_election(client, choice).await?,
        4 => call_double_barrier(client, choice).await?,
        5 => call_queue(client, choice).await?,
        6 => call_priority_queue(client, choice).await?,
        7 => drop(DelayQueue::new(client, "/r", fixed_clock)?.try_take().await?),
        8 => call_work_queue(client, choice).await?,
        9 => call_id_queue(client).await?,
        10 => call_group(client, choice).await?,
        11 => drop(SharedValue::new(client, "/r", Count)?.synced().await?),
        12 => drop(SharedMap::new(client, "/r", Utf8)?.synced().await?),
        13 => call_config_releases(client).await?,
        14 => call_atomic_number(client, choice).await?,
        15 => call_discovery(client).await?,
        16 => drop(TimeLease::new(client, "/r", "me", fixed_clock)?.obtain_now(SHORT_TIMEOUT).await?),
        17 => drop(ChildrenCache::new(client, "/r")?.synced().await?),
        18 => drop(TreeCache::new(client, "/")?.synced().await?),
        19 => call_tree_walk(client).await?,
        20 => drop(Barrier::new(client, "/r")?.remove().await?),
        21 => drop(NodeCache::new(client, "/r")?.when(|_| Some(())).await?),
        22 => call_kept_node(client, choice).await?,
        23 => drop(MultiLock::new(client, ["/r", "/r/locks"])?.acquire_now().or_none().await?),
        24 => drop(Partitioner::new(client, "/r", ["a", "b"])?.join("me")?.next().await?),
        25 => drop(Update::new(client, "/r")?.run(|_| Change::set("new")).await?),
        26 => call_bulk_writes(client).await?,
        _ => drop(delete_recursive(client, "/r").await?),
    }
    Ok(())
}

async fn call_lock(client: &Client, choice: u8) -> CallResult {
    let layout = variant(choice, [LockLayout::Curator, LockLayout::Kazoo]);
    let lock = Lock::new(client, "/r")?.layout(layout);
    lock.contenders().await?;
    if let Some(guard) = lock.acquire_within(SHORT_TIMEOUT).or_none().await? {
        guard.release().await?;
    }
    Ok(())
}

async fn call_rw_lock(client: &Client, choice: u8) -> CallResult {
    let layout = variant(choice, [RwLockLayout::Curator, RwLockLayout::Kazoo]);
    let lock = RwLock::new(client, "/r")?.layout(layout);
    lock.contenders().await?;
    if let Some(guard) = lock.read_within(SHORT_TIMEOUT).or_none().await? {
        guard.release().await?;
    }
    drop(lock.write_now().or_none().await?);
    Ok(())
}

async fn call_semaphore(client: &Client, choice: u8) -> CallResult {
    let layout = variant(choice, [SemaphoreLayout::Curator, SemaphoreLayout::Kazoo]);
    drop(Semaphore::new(client, "/r", 2)?.layout(layout).acquire_now().or_none().await?);
    Ok(())
}

async fn call_election(client: &Client, choice: u8) -> CallResult {
    let layout = variant(choice, [ElectionLayout::Curator, ElectionLayout::Kazoo]);
    let observer = LeaderObserver::new(client, "/r")?.layout(layout);
    observer.participants().await?;
    LeaderLatch::new(client, "/r")?.layout(layout).participants().await?;
    Ok(())
}

async fn call_double_barrier(client: &Client, choice: u8) -> CallResult {
    let layout = variant(choice, [DoubleBarrierLayout::Curator, DoubleBarrierLayout::Kazoo]);
    drop(DoubleBarrier::new(client, "/r", 2)?.layout(layout).enter_within(SHORT_TIMEOUT).or_none().await?);
    Ok(())
}

async fn call_queue(client: &Client, choice: u8) -> CallResult {
    let layouts = [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator];
    let queue = Queue::new(client, "/r")?.layout(variant(choice, layouts));
    queue.peek().await?;
    drop(queue.try_take().await?);
    Ok(())
}

async fn call_priority_queue(client: &Client, choice: u8) -> CallResult {
    let layouts = [PriorityLayout::Native, PriorityLayout::Curator, PriorityLayout::Kazoo];
    let queue = PriorityQueue::new(client, "/r")?.layout(variant(choice, layouts));
    queue.len().await?;
    drop(queue.try_take().await?);
    Ok(())
}

async fn call_work_queue(client: &Client, choice: u8) -> CallResult {
    let layouts = [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator, WorkLayout::CuratorPriority];
    let queue = WorkQueue::new(client, "/r")?.layout(variant(choice, layouts));
    drop(queue.try_take().await?);
    Ok(())
}

async fn call_id_queue(client: &Client) -> CallResult {
    let queue = IdQueue::new(client, "/r")?;
    queue.remove("my_id").await?;
    drop(queue.try_take().await?);
    Ok(())
}

async fn call_group(client: &Client, choice: u8) -> CallResult {
    let layouts = [GroupLayout::Curator, GroupLayout::KazooParty, GroupLayout::KazooShallowParty];
    Group::new(client, "/r")?.layout(variant(choice, layouts)).members()?.synced().await?;
    Ok(())
}

async fn call_config_releases(client: &Client) -> CallResult {
    let releases = ConfigReleases::new(client, "/r", RawSettings)?;
    releases.list().await?;
    releases.prune().await?;
    Ok(())
}

async fn call_atomic_number(client: &Client, choice: u8) -> CallResult {
    let layouts = [NumberLayout::CuratorLong, NumberLayout::CuratorInt, NumberLayout::Decimal];
    let number = AtomicNumber::new(client, "/r")?.layout(variant(choice, layouts));
    number.get().await?;
    number.add(i64::MAX).await?;
    IdAllocator::new(number, NonZeroU32::MIN).take().await?;
    Ok(())
}

async fn call_discovery(client: &Client) -> CallResult {
    let discovery = discovery::Discovery::new(client, "/r")?;
    discovery.services().await?;
    discovery.directory("svc")?.synced().await?;
    Ok(())
}

async fn call_tree_walk(client: &Client) -> CallResult {
    let mut walk = TreeWalk::new(client, "/")?;
    while let Some(node) = walk.next().await {
        _ = node?;
    }
    Ok(())
}

async fn call_kept_node(client: &Client, choice: u8) -> CallResult {
    let policy = variant(choice, [OnForeign::Wait, OnForeign::Steal]);
    KeptNode::new(client, "/r/a")?.on_foreign(policy).keep().established().await?;
    Ok(())
}

async fn call_bulk_writes(client: &Client) -> CallResult {
    let ops = [Op::delete("/r/a", None), Op::create("/r/new", b"")];
    let mut writes = BulkWrites::new(client, ops);
    while writes.next().await.is_some() {}
    WriteBatcher::new(client).write(Op::delete("/r/new", None)).await?;
    Ok(())
}

/// Selects a variant of a recipe, such as a node layout, by the byte that has selected the recipe.
fn variant<T: Copy, const N: usize>(choice: u8, variants: [T; N]) -> T {
    let index = match N {
        // `choice % RECIPE_COUNT` has selected the recipe. 2 and 4 divide `RECIPE_COUNT`, so
        // `choice % N` would always give that recipe the same variant. Use the high bits instead.
        2 => usize::from(choice >> 7),
        4 => usize::from(choice >> 6),
        _ => usize::from(choice) % N,
    };
    variants[index]
}

fn fixed_clock() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000)
}

/// A client that is connected to an in-memory server, in virtual time.
pub(super) struct ClientAndServer {
    pub(super) client: Client,
    driver: ClockedDriver,
    link: Link,
    network: Network,
    clock: Clock,
}

impl ClientAndServer {
    pub(super) fn new() -> Self {
        let (client, driver) = Builder::new("a").expect("a connect string").build([7; 32]);
        let network = Network::new(Server::new(Options::default(), 7));
        let clock = Clock::new(Instant::from_nanos(1));
        Self { client, driver: clock.lend_to(driver), link: Link::default(), network, clock }
    }

    /// Creates nodes in another session, which is never closed, because that would delete its
    /// ephemeral nodes.
    fn create_foreign_nodes(&mut self, u: &mut Unstructured<'_>) -> Result<()> {
        let mut connection = Connection::default();
        let input = &mut connection.to_server;
        put_frame(input, None, &ConnectRequest { timeout_ms: 40_000, read_only: Some(false), ..Default::default() });
        let mut create = |path: &str, data: Vec<u8>, mode: CreateMode| {
            let path = Some(Text::from(path));
            let data = Some(data.into());
            let acl = Some(Acl::open());
            put_frame(input, Some(OpCode::Create), &CreateRequest { path, data, acl, mode });
        };
        create("/r", NodeData::arbitrary(u)?.0, CreateMode::Persistent);
        for _ in 0..MAX_FOREIGN_NODES {
            if u.is_empty() {
                break;
            }
            let parent = *u.choose(PARENTS)?;
            // Create the parent and its ancestors from the top down, skipping the root. For those
            // that exist already, the create fails harmlessly.
            let parent_to_root: Vec<&str> = path::ancestors(parent).collect();
            parent_to_root.iter().rev().skip(1).for_each(|path| create(path, Vec::new(), CreateMode::Persistent));
            let mode = if u.ratio(1, 4)? { CreateMode::Ephemeral } else { CreateMode::Persistent };
            let path = format!("{parent}/{}", node_name(u)?);
            if path::validate(&path).is_ok() {
                create(&path, NodeData::arbitrary(u)?.0, mode);
            }
        }
        self.network.serve(&mut connection, self.clock.get());
        assert!(connection.to_server.is_empty(), "the server left input unread");
        Ok(())
    }

    /// Drives client and server until `future` completes. `choice` is only for the panic message.
    pub(super) fn block_on<F: Future>(&mut self, choice: u8, future: F) -> F::Output {
        let mut future = pin!(future);
        let begin = self.clock.get();
        let mut cx = Context::from_waker(Waker::noop());
        while self.clock.get().saturating_since(begin) < TIME_LIMIT {
            if let Poll::Ready(output) = future.as_mut().poll(&mut cx) {
                return output;
            }
            self.run_once(&mut cx);
        }
        panic!("recipe {choice} does not terminate");
    }

    /// Runs one iteration of the event loop. Advances time if there was nothing to do.
    fn run_once(&mut self, cx: &mut Context<'_>) {
        let now = self.clock.get();
        let has_moved_bytes = self.link.exchange(&mut self.driver, &mut self.network, now);
        let has_more_work = self.driver.poll_work(cx, now).is_ready();
        if !has_moved_bytes && !has_more_work {
            self.advance_to_next_timer();
        }
    }

    fn advance_to_next_timer(&mut self) {
        let due = [self.driver.poll_timeout(), self.network.poll_timeout()].into_iter().flatten().min();
        // Always advance a little, so that a hanging call reaches `TIME_LIMIT` even without timers.
        let earliest = self.clock.get() + Duration::from_millis(1);
        let now = due.unwrap_or(earliest).max(earliest);
        self.clock.set(now);
        self.network.handle_timeout(now);
        self.driver.handle_timeout(now);
    }
}

/// The data of a node: usually one of `DATA`, otherwise arbitrary bytes.
struct NodeData(Vec<u8>);

impl<'a> Arbitrary<'a> for NodeData {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        if u.ratio(3, 4)? { Ok(Self(u.choose(DATA)?.to_vec())) } else { u.arbitrary().map(Self) }
    }
}

fn node_name(u: &mut Unstructured<'_>) -> Result<String> {
    if u.ratio(1, 8)? {
        return u.arbitrary();
    }
    let mut name = String::new();
    for letter in u.choose(NAMES)?.chars() {
        match letter {
            // Sequence numbers have ten digits, and some are negative.
            '#' if u.ratio(7, 8)? => name += &format!("{:010}", u.arbitrary::<i8>()?),
            '#' => name += &u.arbitrary::<i64>()?.to_string(),
            letter => name.push(letter),
        }
    }
    Ok(name)
}
