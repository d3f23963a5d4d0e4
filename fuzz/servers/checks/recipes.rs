//! The calls of a recipe end, with any nodes that other programs have left there, and the client
//! works afterwards.
//!
//! A client and its driver run against the server in memory, in virtual time. The first byte of the
//! input chooses the recipe, the others become the nodes.

use std::{
    future::Future,
    num::NonZeroU32,
    pin::pin,
    task::{Context, Poll, Waker},
    time::{Duration, SystemTime},
};

use arbitrary::{Arbitrary, Result, Unstructured};
use bytes::{BufMut, BytesMut};
use zk_proto::{
    Instant, LinkId, Machine, Wants,
    client::{Builder, Client, Driver},
    code::{CreateMode, OpCode},
    path,
    recipes::*,
    record::{Acl, ConnectRequest, CreateRequest},
    request::Op,
    wire::Text,
};
use zk_testing::server::{ConnectionId, Options, Server};

use super::client_server::put;

/// Where recipes keep nodes. `/r` is the path that each of them is given.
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

/// Names by which recipes of some library find their nodes. `#` stands for a number.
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

/// What recipes read from nodes.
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

/// Longer than any limit of a recipe below.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&choice, nodes)) = data.split_first() else { return };
    let mut world = World::new();
    // An input that is too short for another node is no finding.
    let _ = world.leave_nodes(&mut Unstructured::new(nodes));
    let client = world.client.clone();
    world.finish(choice, call(&client, choice));
    let served = world.finish(choice, async { client.get_data("/").await });
    assert!(served.is_ok(), "after recipe {choice}: {served:?}");
}

/// Calls what a recipe has that reads nodes. What comes of it is up to the nodes.
async fn call(client: &Client, choice: u8) {
    let limit = Duration::from_secs(30);
    // Errors are as good as values here.
    let _ = client.timeout(limit, call_recipe(client, choice)).await;
}

async fn call_recipe(client: &Client, choice: u8) -> core::result::Result<(), Box<dyn std::error::Error>> {
    let clock = || SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
    let moment = Duration::from_secs(1);
    let is_other = choice >= 0x80;
    match choice % 28 {
        0 => {
            let layout = if is_other { LockLayout::Kazoo } else { LockLayout::Curator };
            let lock = Lock::new(client, "/r")?.layout(layout);
            lock.contenders().await?;
            if let Some(guard) = lock.acquire_timeout(moment).await? {
                guard.release().await?;
            }
        }
        1 => {
            let layout = if is_other { RwLockLayout::Kazoo } else { RwLockLayout::Curator };
            let lock = RwLock::new(client, "/r")?.layout(layout);
            lock.contenders().await?;
            if let Some(guard) = lock.read_timeout(moment).await? {
                guard.release().await?;
            }
            drop(lock.try_write().await?);
        }
        2 => {
            let layout = if is_other { SemaphoreLayout::Kazoo } else { SemaphoreLayout::Curator };
            drop(Semaphore::new(client, "/r", 2)?.layout(layout).try_acquire().await?);
        }
        3 => {
            let layout = if is_other { ElectionLayout::Kazoo } else { ElectionLayout::Curator };
            let observer = LeaderObserver::new(client, "/r")?.layout(layout);
            observer.participants().await?;
            LeaderLatch::new(client, "/r")?.layout(layout).participants().await?;
        }
        4 => {
            let layout = if is_other { DoubleBarrierLayout::Kazoo } else { DoubleBarrierLayout::Curator };
            drop(DoubleBarrier::new(client, "/r", 2)?.layout(layout).enter_timeout(moment).await?);
        }
        5 => {
            let layout = [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator];
            let queue = Queue::new(client, "/r")?.layout(layout[usize::from(choice / 64)]);
            queue.peek().await?;
            drop(queue.try_take().await?);
        }
        6 => {
            let layout = [PriorityLayout::Native, PriorityLayout::Curator, PriorityLayout::Kazoo];
            let queue = PriorityQueue::new(client, "/r")?.layout(layout[usize::from(choice % 3)]);
            queue.len().await?;
            drop(queue.try_take().await?);
        }
        7 => drop(DelayQueue::new(client, "/r", clock)?.try_take().await?),
        8 => {
            let layout = [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator, WorkLayout::CuratorPriority];
            let queue = WorkQueue::new(client, "/r")?.layout(layout[usize::from(choice / 64)]);
            drop(queue.try_take().await?);
        }
        9 => {
            let queue = IdQueue::new(client, "/r")?;
            queue.remove("my_id").await?;
            drop(queue.try_take().await?);
        }
        10 => {
            let layout = [GroupLayout::Curator, GroupLayout::KazooParty, GroupLayout::KazooShallowParty];
            Group::new(client, "/r")?.layout(layout[usize::from(choice % 3)]).members()?.synced().await?;
        }
        11 => drop(SharedValue::new(client, "/r", Count)?.ready().await?),
        12 => drop(SharedMap::new(client, "/r", Utf8)?.ready().await?),
        13 => {
            let releases = ConfigReleases::new(client, "/r", RawSettings)?;
            releases.list().await?;
            releases.prune().await?;
        }
        14 => {
            let layout = [NumberLayout::CuratorLong, NumberLayout::CuratorInt, NumberLayout::Decimal];
            let number = AtomicNumber::new(client, "/r")?.layout(layout[usize::from(choice % 3)]);
            number.get().await?;
            _ = number.add(i64::MAX).await?;
            IdAllocator::new(number, NonZeroU32::MIN).take().await?;
        }
        15 => {
            let discovery = discovery::Discovery::new(client, "/r")?;
            discovery.services().await?;
            discovery.directory("svc")?.synced().await?;
        }
        16 => drop(TimeLease::new(client, "/r", "me", clock)?.try_obtain(moment).await?),
        17 => drop(ChildrenCache::new(client, "/r")?.synced().await?),
        18 => drop(TreeCache::new(client, "/")?.synced().await?),
        19 => {
            let mut walk = TreeWalk::new(client, "/")?;
            while let Some(node) = walk.next().await {
                node?;
            }
        }
        20 => drop(Barrier::new(client, "/r")?.remove().await?),
        21 => drop(NodeCache::new(client, "/r")?.when(|view| view.is_initialized().then_some(())).await?),
        22 => {
            let policy = if is_other { OnForeign::Steal } else { OnForeign::Wait };
            KeptNode::new(client, "/r/a")?.on_foreign(policy).keep().established().await?;
        }
        23 => drop(MultiLock::new(client, ["/r", "/r/locks"])?.try_acquire().await?),
        24 => drop(Partitioner::new(client, "/r", ["a", "b"])?.join("me")?.next().await?),
        25 => drop(Update::new(client, "/r")?.run(|_| Change::set("new")).await?),
        26 => {
            let ops = [Op::delete("/r/a", None), Op::create("/r/new", b"")];
            let mut writes = BulkWrites::new(client, ops);
            while writes.next().await.is_some() {}
            WriteBatcher::new(client).write(Op::delete("/r/new", None)).await?;
        }
        _ => drop(delete_recursive(client, "/r").await?),
    }
    Ok(())
}

pub(super) struct World {
    pub(super) client: Client,
    driver: Driver,
    server: Server,
    link: Option<(LinkId, ConnectionId)>,
    now: Instant,
}

impl World {
    pub(super) fn new() -> Self {
        let (client, driver) = Builder::new("a").expect("a connect string").build([7; 32]);
        let server = Server::new(Options::default(), 7);
        Self { client, driver, server, link: None, now: Instant::from_nanos(1) }
    }

    /// Lets another program create nodes. Some of them are ephemeral, and stay.
    fn leave_nodes(&mut self, u: &mut Unstructured<'_>) -> Result<()> {
        let mut input = BytesMut::new();
        put(&mut input, None, &ConnectRequest { timeout_ms: 40_000, read_only: Some(false), ..Default::default() });
        let mut create = |path: &str, data: Vec<u8>, mode: CreateMode| {
            let path = Some(Text::from(path));
            let data = Some(data.into());
            let acl = Some(Acl::open());
            put(&mut input, Some(OpCode::Create), &CreateRequest { path, data, acl, mode });
        };
        create("/r", Data::arbitrary(u)?.0, CreateMode::Persistent);
        let mut left = 30;
        while !u.is_empty() && left > 0 {
            left -= 1;
            let parent = *u.choose(PARENTS)?;
            let above: Vec<&str> = path::ancestors(parent).collect();
            above.iter().rev().skip(1).for_each(|path| create(path, Vec::new(), CreateMode::Persistent));
            let mode = if u.ratio(1, 4)? { CreateMode::Ephemeral } else { CreateMode::Persistent };
            let path = format!("{parent}/{}", name(u)?);
            if path::validate(&path).is_ok() {
                create(&path, Data::arbitrary(u)?.0, mode);
            }
        }
        let connection = self.server.connect(([127, 0, 0, 2], 50_000).into(), self.now);
        self.server.handle_input(connection, &mut input, self.now);
        assert!(input.is_empty(), "the server has taken all");
        Ok(())
    }

    /// Lets time pass until a future is complete.
    pub(super) fn finish<F: Future>(&mut self, choice: u8, future: F) -> F::Output {
        let mut future = pin!(future);
        let begin = self.now;
        let mut cx = Context::from_waker(Waker::noop());
        while self.now.saturating_since(begin) < TIME_LIMIT {
            if let Poll::Ready(output) = future.as_mut().poll(&mut cx) {
                return output;
            }
            self.turn(&mut cx);
        }
        panic!("recipe {choice} does not come to an end");
    }

    /// One turn of a loop around the driver. Time passes when there is nothing else to do.
    fn turn(&mut self, cx: &mut Context<'_>) {
        let wanted = match self.driver.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        };
        if self.link.map(|(id, _)| id) != wanted {
            if let Some((_, old)) = self.link.take() {
                self.server.handle_disconnected(old);
            }
            if let Some(id) = wanted {
                self.link = Some((id, self.server.connect(([127, 0, 0, 1], 50_000).into(), self.now)));
                self.driver.handle_connected(id, self.now);
            }
        }
        let mut has_moved = false;
        if let Some((id, connection)) = self.link {
            let mut up = BytesMut::new();
            while let Some(transmit) = self.driver.poll_transmit(id, self.now) {
                up.put(transmit);
            }
            has_moved |= !up.is_empty();
            self.server.handle_input(connection, &mut up, self.now);
            let mut down = BytesMut::new();
            while let Some(ready) = self.server.poll_ready() {
                while let Some(bytes) = self.server.poll_transmit(ready) {
                    if ready == connection {
                        down.extend_from_slice(&bytes);
                    }
                }
            }
            has_moved |= !down.is_empty();
            self.driver.handle_input(id, &mut down, self.now);
        }
        has_moved |= self.driver.poll_work(cx, self.now).is_ready();
        if !has_moved {
            let due = [self.driver.poll_timeout(), self.server.poll_timeout()].into_iter().flatten().min();
            let moment = self.now + Duration::from_millis(1);
            self.now = due.unwrap_or(moment).max(moment);
            self.server.handle_timeout(self.now);
            self.driver.handle_timeout(self.now);
        }
    }
}

struct Data(Vec<u8>);

impl<'a> Arbitrary<'a> for Data {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        if u.ratio(3, 4)? { Ok(Self(u.choose(DATA)?.to_vec())) } else { u.arbitrary().map(Self) }
    }
}

fn name(u: &mut Unstructured<'_>) -> Result<String> {
    if u.ratio(1, 8)? {
        return u.arbitrary();
    }
    let mut name = String::new();
    for letter in u.choose(NAMES)?.chars() {
        match letter {
            // Numbers of servers have ten digits, and some are negative.
            '#' if u.ratio(7, 8)? => name += &format!("{:010}", u.arbitrary::<i8>()?),
            '#' => name += &u.arbitrary::<i64>()?.to_string(),
            letter => name.push(letter),
        }
    }
    Ok(name)
}
