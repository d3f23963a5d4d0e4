//! A connect string whose chroot does not exist, as after a typing mistake.

use std::{future::ready, time::Duration};

use tokio::time::{sleep, timeout};
use zk_proto::{
    client::{Builder, Client, ErrorKind},
    recipes::*,
};
use zk_testing::tokio::Cluster;

const SECOND: Duration = Duration::from_secs(1);

async fn connect(cluster: &Cluster, chroot: &str) -> Client {
    cluster.connect_with(Builder::new(&format!("zk{chroot}")).unwrap()).await.unwrap()
}

/// Returns the text of each call's error, or `None` for a call that succeeds.
macro_rules! errors {
    ($($call:expr),* $(,)?) => {
        vec![$((stringify!($call), $call.await.err().map(|error| error.to_string()))),*]
    };
}

type Errors = Vec<(&'static str, Option<String>)>;

async fn write_below(client: &Client, parent: &str) -> Errors {
    let at = |name: &str| format!("{parent}/{name}");
    errors![
        client.create(&at("node"), b"").parents(),
        ensure_path(client, &at("path"), None),
        Lock::new(client, &at("lock")).unwrap().acquire(),
        Lock::new(client, &at("try")).unwrap().acquire_now(),
        RwLock::new(client, &at("rw")).unwrap().read(),
        Semaphore::new(client, &at("semaphore"), 2).unwrap().acquire(),
        Semaphore::new(client, &at("kazoo"), 2).unwrap().layout(SemaphoreLayout::Kazoo).acquire(),
        LeaderLatch::new(client, &at("election")).unwrap().campaign().gained(),
        Barrier::new(client, &at("barrier")).unwrap().set(),
        DoubleBarrier::new(client, &at("double"), 1).unwrap().enter(),
        Queue::new(client, &at("queue")).unwrap().put(b"item"),
        Queue::new(client, &at("queue")).unwrap().take(),
        AtomicNumber::new(client, &at("number")).unwrap().add(1),
        SharedValue::new(client, &at("value"), Utf8).unwrap().set(&"text".into()),
        Group::new(client, &at("group")).unwrap().join("me", "").unwrap().joined(),
        Partitioner::new(client, &at("partitions"), ["0"]).unwrap().join("me").unwrap().next(),
    ]
}

async fn read_missing_nodes(client: &Client) -> Errors {
    errors![
        NodeCache::new(client, "/a").unwrap().synced(),
        NodeCache::new(client, "/a").unwrap().caught_up(),
        ChildrenCache::new(client, "/a").unwrap().synced(),
        TreeCache::new(client, "/a/b").unwrap().synced(),
        TreeCache::new(client, "/a").unwrap().caught_up(),
        SharedValue::new(client, "/a", Utf8).unwrap().ready(),
        SharedMap::new(client, "/a", Utf8).unwrap().ready(),
        Group::new(client, "/a").unwrap().members().unwrap().synced(),
        Barrier::new(client, "/a").unwrap().wait(),
        Barrier::new(client, "/a").unwrap().is_set(),
    ]
}

fn assert_all_name_the_chroot(errors: Errors, chroot: &str) {
    for (call, error) in errors {
        let expected = format!("the chroot {chroot:?} does not exist");
        assert!(error.as_ref().is_some_and(|error| error.contains(&expected)), "{call}: {error:?}");
    }
}

fn assert_all_succeed(errors: Errors) {
    for (call, error) in errors {
        assert_eq!(error, None, "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_recipe_creates_the_chroot() {
    let cluster = Cluster::new();
    let client = connect(&cluster, "/app:2181").await;

    assert_all_name_the_chroot(write_below(&client, "").await, "/app:2181");
    assert_all_name_the_chroot(write_below(&client, "/a/b").await, "/app:2181");
    assert_all_name_the_chroot(write_below(&client.chroot("/added").unwrap(), "").await, "/app:2181");

    assert_eq!(cluster.children("/").unwrap(), ["zookeeper"]);
}

#[tokio::test(start_paused = true)]
async fn recipes_work_once_the_chroot_is_created_and_create_what_the_program_adds_to_it() {
    let cluster = Cluster::new();
    let client = connect(&cluster, "/team/app").await;

    ensure_path(&client, "/", None).await.unwrap();

    assert_all_succeed(read_missing_nodes(&client).await);
    assert_all_succeed(read_missing_nodes(&client.chroot("/added").unwrap()).await);
    assert_all_succeed(write_below(&client.chroot("/added").unwrap(), "").await);
}

#[tokio::test(start_paused = true)]
async fn a_view_does_not_look_empty_and_a_barrier_not_open() {
    let cluster = Cluster::new();
    let client = connect(&cluster, "/${CHROOT}").await;
    let observation = LeaderObserver::new(&client, "/a").unwrap().observe();

    assert_all_name_the_chroot(read_missing_nodes(&client).await, "/${CHROOT}");

    assert_eq!(observation.now(), Observed::Refused(ErrorKind::NoChroot(client.root().clone()).into()));
}

#[tokio::test(start_paused = true)]
async fn a_view_shows_its_node_as_soon_as_that_is_created_with_the_chroot() {
    let cluster = Cluster::new();
    let client = connect(&cluster, "/app").await;
    let node = NodeCache::new(&client, "/a").unwrap();
    let children = ChildrenCache::new(&client, "/a").unwrap();
    let tree = TreeCache::new(&client, "/a").unwrap();
    let observation = LeaderObserver::new(&client, "/e").unwrap().observe();
    // The retries are far apart by then.
    sleep(600 * SECOND).await;
    assert_all_name_the_chroot(errors![ready(node.snapshot()), ready(tree.snapshot())], "/app");

    let operator = cluster.connect().await.unwrap();
    operator.create("/app/a/child", b"").parents().await.unwrap();
    let _leader = LeaderLatch::new(&operator, "/app/e").unwrap().campaign();
    sleep(SECOND / 20).await;

    assert!(node.snapshot().unwrap().data().is_some() && !node.snapshot().unwrap().is_stale());
    assert!(children.snapshot().unwrap().get("child").unwrap().is_some() && !children.snapshot().unwrap().is_stale());
    assert!(tree.snapshot().unwrap().get("/a/child").unwrap().is_some() && !tree.snapshot().unwrap().is_stale());
    assert!(observation.leader().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_view_loads_at_the_next_call_after_only_the_chroot_is_created() {
    let cluster = Cluster::new();
    let client = connect(&cluster, "/app").await;
    let node = NodeCache::new(&client, "/a").unwrap();
    let children = ChildrenCache::new(&client, "/a").unwrap();
    let tree = TreeCache::new(&client, "/a").unwrap();
    let observation = LeaderObserver::new(&client, "/e").unwrap().observe();
    sleep(600 * SECOND).await;

    cluster.connect().await.unwrap().create("/app", b"").await.unwrap();

    let load = async { errors![node.synced(), children.synced(), tree.synced()] };
    assert_all_succeed(timeout(SECOND, load).await.unwrap());
    sleep(20 * SECOND).await;
    assert_eq!(observation.now(), Observed::Nobody);
}

#[tokio::test(start_paused = true)]
async fn a_loaded_view_becomes_empty_if_the_chroot_is_deleted() {
    let cluster = Cluster::new();
    let operator = cluster.connect().await.unwrap();
    operator.create("/app/a/child", b"").parents().await.unwrap();
    let client = connect(&cluster, "/app").await;
    let node = NodeCache::new(&client, "/a").unwrap();
    let tree = TreeCache::new(&client, "/a").unwrap();
    assert_all_succeed(errors![node.synced(), tree.synced()]);

    delete_recursive(&operator, "/app").await.unwrap();

    assert_eq!(node.caught_up().await.unwrap().node, NodeState::Absent);
    assert!(tree.caught_up().await.unwrap().get("/a").unwrap().is_none());
}
