//! Loops over each future that can be ready again and again, beside another task on one thread.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use futures_util::{StreamExt, future::LocalBoxFuture};
use tokio::{task::yield_now, time::timeout};
use zk_tokio::{
    AddWatchMode, Error,
    recipes::{
        discovery::{Discovery, ServiceInstance, Strategy},
        *,
    },
    request::Op,
};

use super::{BACKLOG, TIMEOUT, cache_with_backlog, create_children, server_and_client};

/// tokio's budget, and the first item of a stream, which is free.
const MAX_RUN: usize = 128 + 1;

const SECOND: Duration = Duration::from_secs(1);

/// Counts the results that a loop gets in a row, without another task having run.
#[derive(Default)]
struct Runs {
    current: Arc<AtomicUsize>,
    longest: AtomicUsize,
}

impl Runs {
    fn count_result(&self) {
        let current = self.current.fetch_add(1, Relaxed) + 1;
        self.longest.fetch_max(current, Relaxed);
    }

    async fn assert_short(&self, name: &str, repeat: LocalBoxFuture<'_, ()>) {
        let current = self.current.clone();
        let other_task = tokio::spawn(async move {
            loop {
                current.store(0, Relaxed);
                yield_now().await;
            }
        });
        timeout(TIMEOUT, repeat).await.unwrap_or_else(|_| panic!("{name} hangs"));
        other_task.abort();
        let longest = self.longest.load(Relaxed);
        assert!(longest <= MAX_RUN, "{name} gave {longest} results without yielding");
    }
}

/// Awaits each expression [`BACKLOG`] times, and checks that the other task runs in between.
macro_rules! assert_each_yields {
    ($($future:expr),+ $(,)?) => {$(
        let runs = Runs::default();
        let repeat = Box::pin(async {
            for _ in 0..BACKLOG {
                _ = $future.await;
                runs.count_result();
            }
        });
        runs.assert_short(stringify!($future), repeat).await;
    )+};
}

#[tokio::test]
async fn every_stream_with_a_backlog_yields() {
    let (_server, client) = server_and_client().await;
    let watch = async || client.add_watch("/tree", AddWatchMode::PersistentRecursive).await.unwrap();
    let mut for_changed = watch().await;
    let mut for_recv = watch().await;
    let mut watch_events = watch().await.into_stream();
    let tree = cache_with_backlog(&client).await;
    ensure_path(&client, "/services/a", None).await.unwrap();
    create_children(&client, "/services/a", |id| serde_json::to_vec(&ServiceInstance::new("a", id)).unwrap()).await;
    let children = ChildrenCache::new(&client, "/tree").unwrap();
    children.synced().await.unwrap();
    let members = Group::new(&client, "/tree").unwrap().members().unwrap();
    members.synced().await.unwrap();
    let directory = Discovery::new(&client, "/services").unwrap().directory("a").unwrap();
    directory.synced().await.unwrap();
    let mut tree_events = tree.events();
    let mut children_events = children.events();
    let mut group_events = members.events();
    let mut service_events = directory.events();
    let mut service_changes = directory.provider(Strategy::Random).changes();

    assert_each_yields!(
        for_changed.changed(),
        for_recv.recv(),
        watch_events.next(),
        tree_events.next(),
        children_events.next(),
        group_events.next(),
        service_events.next(),
        service_changes.next(),
    );
}

#[tokio::test]
async fn immediate_results_of_an_open_client_yield() {
    let (_server, client) = server_and_client().await;
    let withdrawn = LeaderLatch::new(&client, "/election").unwrap().campaign();
    withdrawn.withdraw();
    let batcher = WriteBatcher::new(&client);

    assert_each_yields!(
        withdrawn.gained(),
        withdrawn.lead(async |_| ()),
        client.sleep(Duration::ZERO),
        client.sleep_until(client.driver_time()),
        client.get_data("invalid"),
        client.get_data("invalid").send(),
        batcher.write(Op::delete("invalid", None)),
    );
}

#[tokio::test]
async fn every_call_of_an_ended_client_yields() {
    let (_server, client) = server_and_client().await;
    let session = client.session().unwrap();
    let mut watcher = client.add_watch("/", AddWatchMode::Persistent).await.unwrap();
    let mut states = client.states();
    let batcher = WriteBatcher::new(&client);

    client.close().await.unwrap();

    assert_each_yields!(
        client.get_data("/a"),
        client.get_data("/a").send(),
        client.get_data("/a").in_session(session),
        client.multi().check("/a", None),
        client.set_data("/a", b"").idempotent(),
        client.create("/a", b"").parents(),
        client.create("/a", b"").ephemeral().protected(),
        client.connected(),
        client.sleep(SECOND),
        client.timeout(SECOND, pending::<Result<(), Error>>()),
        client.follow_ensemble(),
        states.next(),
        watcher.changed(),
        watcher.recv(),
        TreeWalk::new(&client, "/a").unwrap().next(),
        batcher.write(Op::delete("/a", None)),
        delete_recursive(&client, "/a"),
        ensure_path(&client, "/a", None),
        update(&client, "/a", |_| Change::Delete),
        transact(&client, RetryPolicy::default(), async |transaction: &mut Transaction| transaction.read("/a").await),
    );
}

#[tokio::test]
async fn every_view_of_an_ended_client_yields() {
    let (_server, client) = server_and_client().await;
    let tree = TreeCache::new(&client, "/a").unwrap();
    let children = ChildrenCache::new(&client, "/a").unwrap();
    let node = NodeCache::new(&client, "/a").unwrap();
    let members = Group::new(&client, "/group").unwrap().members().unwrap();
    let discovery = Discovery::new(&client, "/services").unwrap();
    let directory = discovery.directory("a").unwrap();
    let value = SharedValue::new(&client, "/value", Utf8).unwrap();
    let map = SharedMap::new(&client, "/map", Utf8).unwrap();
    let releases = ConfigReleases::new(&client, "/releases", RawSettings).unwrap();
    let followed = releases.follow().unwrap();
    let mut tree_events = tree.events();
    let mut group_events = members.events();
    let mut service_events = directory.events();
    let mut service_changes = directory.provider(Strategy::Random).changes();
    let text = String::from("text");

    client.close().await.unwrap();

    assert_each_yields!(
        tree_events.next(),
        group_events.next(),
        service_events.next(),
        service_changes.next(),
        tree.synced(),
        tree.caught_up(),
        children.caught_up(),
        node.synced(),
        node.caught_up(),
        members.caught_up(),
        directory.caught_up(),
        value.caught_up(),
        map.caught_up(),
        followed.caught_up(),
        children.synced(),
        children.settled(SECOND),
        node.when(|_| None::<()>),
        members.synced(),
        directory.synced(),
        discovery.services(),
        value.set(&text),
        map.set("key", &text),
        map.remove("key"),
        releases.list(),
        releases.prune(),
        releases.publish(&Settings::new()),
    );
}

#[tokio::test]
async fn every_unchanged_view_yields() -> Result<(), Error> {
    let (_server, client) = server_and_client().await;
    let tree = TreeCache::new(&client, "/a")?;
    let children = ChildrenCache::new(&client, "/a")?;
    let node = NodeCache::new(&client, "/a")?;
    let members = Group::new(&client, "/group")?.members()?;
    let directory = Discovery::new(&client, "/services")?.directory("a")?;
    let value = SharedValue::new(&client, "/value", Utf8)?;
    let map = SharedMap::new(&client, "/map", Utf8)?;
    let followed = ConfigReleases::new(&client, "/releases", RawSettings)?.follow()?;

    assert_each_yields!(
        tree.synced(),
        children.synced(),
        node.synced(),
        members.synced(),
        directory.synced(),
        value.synced(),
        map.synced(),
        followed.synced(),
    );
    Ok(())
}

#[tokio::test]
async fn every_loaded_view_of_an_ended_client_yields() -> Result<(), Error> {
    let (_server, client) = server_and_client().await;
    let tree = TreeCache::new(&client, "/a")?;
    let node = NodeCache::new(&client, "/a")?;
    let members = Group::new(&client, "/group")?.members()?;
    let directory = Discovery::new(&client, "/services")?.directory("a")?;
    let value = SharedValue::new(&client, "/value", Utf8)?;
    let map = SharedMap::new(&client, "/map", Utf8)?;
    let followed = ConfigReleases::new(&client, "/releases", RawSettings)?.follow()?;
    tokio::try_join!(tree.synced(), node.synced(), members.synced(), directory.synced())?;
    tokio::try_join!(value.synced(), map.synced(), followed.synced())?;

    client.close().await?;

    assert_each_yields!(
        tree.changed(&tree.snapshot().unwrap()),
        node.changed(&node.snapshot().unwrap()),
        members.changed(&members.snapshot().unwrap()),
        directory.changed(&directory.snapshot().unwrap()),
        value.changed(&value.current().unwrap()),
        map.changed(&map.current().unwrap()),
        followed.changed(&followed.current().unwrap()),
    );
    Ok(())
}

#[tokio::test]
async fn every_lock_and_registration_of_an_ended_client_yields() {
    let (_server, client) = server_and_client().await;
    let lock = Lock::new(&client, "/lock").unwrap();
    let rw_lock = RwLock::new(&client, "/rw").unwrap();
    let multi_lock = MultiLock::new(&client, ["/a", "/b"]).unwrap();
    let semaphore = Semaphore::new(&client, "/semaphore", 1).unwrap();
    let lease = TimeLease::new(&client, "/lease", "me", SystemTime::now).unwrap();
    let barrier = Barrier::new(&client, "/barrier").unwrap();
    let double_barrier = DoubleBarrier::new(&client, "/double", 2).unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    let term = candidate.gained().await.unwrap();
    let kept = KeptNode::new(&client, "/kept").unwrap().keep();
    let membership = Group::new(&client, "/group").unwrap().join("me", b"").unwrap();
    let registration = Discovery::new(&client, "/services").unwrap().register(&ServiceInstance::new("a", "1")).unwrap();
    let share = Partitioner::new(&client, "/partitions", ["0"]).unwrap().join("me").unwrap();

    client.close().await.unwrap();

    assert_each_yields!(
        lock.acquire(),
        lock.acquire_now(),
        lock.acquire_within(SECOND),
        lock.participants(),
        rw_lock.read(),
        rw_lock.write(),
        multi_lock.acquire(),
        semaphore.acquire(),
        semaphore.acquire_now(),
        lease.obtain_now(SECOND),
        barrier.wait(),
        barrier.set(),
        barrier.remove(),
        double_barrier.enter(),
        candidate.gained(),
        candidate.lead(async |_| ()),
        candidate.proclaim(&term, b""),
        candidate.epoch(&term, "/epoch"),
        kept.established(),
        membership.joined(),
        registration.registered(),
        share.next(),
        share.changed(&share.state()),
    );
}

#[tokio::test]
async fn every_queue_and_number_of_an_ended_client_yields() {
    let (_server, client) = server_and_client().await;
    let queue = Queue::new(&client, "/queue").unwrap();
    let work = WorkQueue::new(&client, "/work").unwrap();
    let number = AtomicNumber::new(&client, "/number").unwrap();

    client.close().await.unwrap();

    assert_each_yields!(
        queue.put(b""),
        queue.take(),
        queue.try_take(),
        queue.take_timeout(SECOND),
        queue.peek(),
        queue.len(),
        work.put(b""),
        work.take(),
        work.try_take(),
        work.take_timeout(SECOND),
        number.get(),
        number.add(1),
        number.set(1),
    );
}
