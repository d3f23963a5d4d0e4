//! A connect string whose chroot does not exist, as after a typing mistake.

use std::{future::ready, time::Duration};

use tokio::time::{sleep, timeout};
use zk_proto::{
    client::{Builder, Client, ErrorKind},
    code::{ErrorCode, OpCode},
    recipes::*,
    request::Op,
};
use zk_testing::tokio::Cluster;

use crate::support::test_env::{Fault, Lost, TestEnv, run_with};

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
        SharedValue::new(client, "/a", Utf8).unwrap().synced(),
        SharedMap::new(client, "/a", Utf8).unwrap().synced(),
        Group::new(client, "/a").unwrap().members().unwrap().synced(),
        Barrier::new(client, "/a").unwrap().wait(),
        Barrier::new(client, "/a").unwrap().is_set(),
        Barrier::new(client, "/a").unwrap().remove(),
        client.exists("/a"),
        client.exists("/a").watch(),
        client.multi_read().get_data("/a"),
        AtomicNumber::new(client, "/a").unwrap().get(),
        Queue::new(client, "/a").unwrap().try_take(),
        WorkQueue::new(client, "/work").unwrap().try_take(),
        Lock::new(client, "/a").unwrap().contenders(),
        Lock::new(client, "/a").unwrap().participants(),
        discovery::Discovery::new(client, "/a").unwrap().services(),
        SharedMap::new(client, "/a", Utf8).unwrap().remove("key"),
        delete_recursive(client, "/a"),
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

#[tokio::test(start_paused = true)]
async fn each_plain_call_names_the_chroot_and_has_no_code() {
    let cluster = Cluster::new();
    let client = connect(&cluster, "/app").await;

    for client in [client.chroot("/added").unwrap(), client.with_small_nodes(100), client.clone()] {
        let errors = errors![
            client.get_data("/"),
            client.get_data("/a").send(),
            client.get_children("/a"),
            client.get_acl("/a"),
            client.get_all_children_number("/a"),
            client.set_data("/a", b""),
            client.delete("/a"),
            client.delete("/a").idempotent(),
            client.create("/a/b", b""),
            client.multi().check("/a", None),
            WriteBatcher::new(&client).write(Op::delete("/a", None)),
            update(&client, "/a", |_| Change::Delete),
            NodeCache::new(&client, "/").unwrap().synced(),
            TreeCache::new(&client, "/").unwrap().synced(),
        ];
        assert_all_name_the_chroot(errors, "/app");
    }
    assert_eq!(client.get_data("/a").await.unwrap_err().code(), None);
    assert_eq!(client.exists("/").await, Ok(None));
    assert_all_succeed(errors![client.sync("/"), client.quorum_sync(), client.get_config()]);
}

#[tokio::test(start_paused = true)]
async fn a_create_of_the_root_with_parents_creates_a_chroot_of_several_levels() {
    let cluster = Cluster::new();
    let client = connect(&cluster, "/org/team/app").await;
    let added = client.chroot("/added/deep").unwrap();
    assert_eq!(client.create("/", b"").await, Err(ErrorKind::Server(ErrorCode::NoNode).into()));
    let refused = errors![added.create("/", b"").parents(), client.create("/", b"").sequential().parents()];
    assert_all_name_the_chroot(refused, "/org/team/app");
    assert_eq!(cluster.children("/").unwrap(), ["zookeeper"]);

    assert_eq!(client.create("/", b"data").parents().await.unwrap().0, "/");

    assert_eq!(client.get_data("/").await.unwrap().0, "data");
    assert_eq!(client.exists("/a").await, Ok(None));
    added.create("/", b"").parents().await.unwrap();
    assert_eq!(cluster.children("/org/team/app/added").unwrap(), ["deep"]);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_pipelined_behind_the_create_of_the_chroot_finds_it() {
    let cluster = Cluster::new();
    let client = connect(&cluster, "/app").await;

    let (before, create, after) =
        (client.exists("/a").send(), client.create("/", b"").send(), client.exists("/a").send());

    assert_all_name_the_chroot(errors![before], "/app");
    assert!(create.await.is_ok());
    assert_eq!(after.await, Ok(None));
}

/// Runs a script whose first client has the chroot `chroot`.
fn run_below(chroot: &str, script: impl AsyncFnOnce(TestEnv)) {
    let builder = Builder::new(&format!("server{chroot}")).unwrap();
    run_with(|_| builder, |env| script(env));
}

#[test]
fn a_client_checks_its_chroot_once_and_only_if_it_has_one() {
    for (chroot, checks) in [("", 0), ("/app", 1)] {
        run_below(chroot, async |env| {
            env.other_client.create("/app", b"").await.unwrap();
            let syncs = env.sent_count(OpCode::Sync);

            for _ in 0..2 {
                for read in [(); 50].map(|()| env.client.get_data("/a").send()) {
                    assert_eq!(read.await, Err(ErrorKind::Server(ErrorCode::NoNode).into()));
                }
            }

            assert_eq!((env.sent_count(OpCode::Sync) - syncs, env.sent_count(OpCode::Exists)), (checks, checks));
        });
    }
}

#[test]
fn a_failed_check_does_not_hide_a_missing_chroot() {
    for fault in [Fault::Refuse(ErrorCode::ThrottledOp), Fault::Disconnect(Lost::RequestAndSession)] {
        run_below("/app", async |env| {
            let mut fault = Some(fault);
            env.set_fault_filter(move |_, request| fault.take_if(|_| request.op == OpCode::Exists));

            assert!(env.client.get_data("/a").await.unwrap_err().is_transient());

            assert_all_name_the_chroot(errors![env.client.get_data("/a")], "/app");
        });
    }
}

#[test]
fn an_idempotent_create_of_the_chroot_survives_a_lost_request() {
    run_below("/team/app", async |env| {
        env.disconnect_at_next(OpCode::Create2, Lost::Request);

        env.client.create("/", b"data").parents().idempotent().await.unwrap();

        assert_eq!(env.data("/team/app").unwrap(), "data");
    });
}
