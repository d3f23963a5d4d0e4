//! `Debug` of a handle prints its path and no node data, because `#[instrument]` logs arguments.
//! Views and values print their contents.

use std::fmt::Debug;

use zk_proto::recipes::discovery::*;

use crate::prelude::*;

/// The data of every node in these tests.
const SECRET: &str = "swordfish";

/// Returns whether `output` contains the secret, as text or as a list of bytes.
fn shows_secret(output: &str) -> bool {
    let as_list = format!("{:?}", SECRET.as_bytes());
    output.contains(SECRET) || output.contains(as_list.trim_matches(['[', ']']))
}

#[track_caller]
fn assert_prints_only_path(path: &str, handles: &[&dyn Debug]) {
    for handle in handles {
        let output = format!("{handle:?}");
        assert!(output.contains(path) && !shows_secret(&output), "{output}");
        assert!(output.len() < 2_000, "{output}");
    }
}

/// Leaves a reply with the secret in the client, as a concurrent read does for a moment.
async fn leave_unread_reply(env: &TestEnv) -> ResponseFuture<(Bytes, Stat)> {
    env.client.create("/unrelated", SECRET).await.unwrap();
    let read = env.client.get_data("/unrelated").send();
    env.sleep_ms(1).await;
    read
}

#[track_caller]
fn assert_prints_contents(view: impl Debug) {
    let output = format!("{view:?}");
    assert!(shows_secret(&output), "{output}");
}

#[test]
fn caches_and_shared_values_print_their_path_and_status() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let client = &env.client;
        client.create("/db/password", SECRET).parents().await.unwrap();
        let node = NodeCache::new(client, "/db/password").unwrap();
        let children = ChildrenCache::new(client, "/db").unwrap();
        let tree = TreeCache::new(client, "/db").unwrap();
        let value = SharedValue::new(client, "/db/password", Utf8).unwrap();
        let map = SharedMap::new(client, "/db", Utf8).unwrap();
        let mut events = tree.events();
        events.next().await.unwrap();
        env.wait_for_retries().await;
        let handles: &[&dyn Debug] = &[&node, &children, &tree, &value, &map, &events];

        assert_prints_contents(node.current());
        assert_prints_contents(children.snapshot());
        assert_prints_contents(tree.snapshot());
        assert_prints_contents(value.current());
        assert_prints_contents(map.current());
        assert_prints_only_path("/db", handles);
        assert_eq!(format!("{tree:?}"), r#"TreeCache { path: "/db", is_stale: false, .. }"#);

        env.cut_network();
        env.sleep_ms(10).await;
        for handle in handles {
            assert!(format!("{handle:?}").contains("is_stale: true"), "{handle:?}");
        }
    });
}

#[test]
fn releases_print_no_settings() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let releases = ConfigReleases::new(&env.client, "/config", RawSettings).unwrap();
        let settings = Settings::from([("password".to_string(), Bytes::from(SECRET))]);
        releases.publish(&settings).await.unwrap().into_result().unwrap();
        let followed = releases.follow().unwrap();

        assert_prints_contents(followed.ready().await.unwrap());
        assert_prints_only_path("/config", &[&releases, &followed]);
    });
}

#[test]
fn groups_and_kept_nodes_print_no_payloads() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let builder = KeptNode::new(&env.client, "/group/kept").unwrap().data(SECRET);
        let kept = builder.clone().keep();
        let group = Group::new(&env.client, "/group").unwrap();
        let membership = group.join("ann", SECRET).unwrap();
        let members = group.members().unwrap();
        env.wait_for_retries().await;
        let mut events = members.events();

        assert_prints_contents(events.next().await);
        assert_prints_contents(members.snapshot());
        assert_prints_only_path("/group", &[&builder, &kept, &group, &membership, &members, &events]);
    });
}

#[test]
fn service_discovery_prints_no_instances() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let discovery = Discovery::new(&env.client, "/services").unwrap();
        let registration = discovery.register(&ServiceInstance::new("db", "one").address(SECRET)).unwrap();
        let directory = discovery.directory("db").unwrap();
        let provider = directory.provider(Strategy::Random);
        env.wait_for_retries().await;
        let mut events = directory.events();

        assert_prints_contents(events.next().await);
        assert_prints_contents(provider.pick());
        assert_prints_contents(directory.snapshot());
        assert_prints_only_path("/services", &[&discovery, &registration, &directory, &provider, &events]);
    });
}

#[test]
fn locks_and_elections_print_no_data_of_their_holders() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let client = &env.client;
        let data = SECRET.as_bytes();
        let lock = Lock::new(client, "/a/lock").unwrap().data(data);
        let rw_lock = RwLock::new(client, "/a/rw").unwrap().data(data);
        let multi_lock = MultiLock::new(client, ["/a/multi"]).unwrap().data(data);
        let semaphore = Semaphore::new(client, "/a/semaphore", 1).unwrap().data(data);
        let barrier = DoubleBarrier::new(client, "/a/barrier", 1).unwrap().data(data);
        let latch = LeaderLatch::new(client, "/a/leader").unwrap().data(data);
        let candidate = latch.campaign();
        let observation = LeaderObserver::new(client, "/a/leader").unwrap().observe();
        let share = Partitioner::new(client, "/a/partitions", ["p"]).unwrap().join("us").unwrap();
        env.wait_for_retries().await;

        assert_prints_contents(observation.now());
        assert_prints_only_path("/a/", &[&share, &share.next().await.unwrap()]);
        assert_prints_only_path("/a/", &[&lock, &lock.acquire().await.unwrap()]);
        assert_prints_only_path("/a/", &[&rw_lock, &rw_lock.write().await.unwrap()]);
        assert_prints_only_path("/a/", &[&multi_lock, &multi_lock.acquire().await.unwrap()]);
        assert_prints_only_path("/a/", &[&semaphore, &semaphore.acquire().await.unwrap()]);
        assert_prints_only_path("/a/", &[&barrier, &barrier.enter().await.unwrap()]);
        assert_prints_only_path("/a/", &[&latch, &candidate, &observation]);
    });
}

#[test]
fn queues_print_no_items() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let queue = Queue::new(&env.client, "/a/queue").unwrap().keep_list_above(0);
        let work = WorkQueue::new(&env.client, "/a/work").unwrap().keep_list_above(0);
        for _ in 0..100 {
            queue.put(SECRET.as_bytes()).await.unwrap().into_result().unwrap();
            work.put(SECRET.as_bytes()).await.unwrap().into_result().unwrap();
        }
        // The second take caches the list of entries.
        _ = (queue.take().await.unwrap(), work.take().await.unwrap().ack().await.unwrap());
        let delivery = work.take().await.unwrap();

        assert_prints_contents(queue.take().await.unwrap());
        assert_prints_contents(delivery.item());
        assert_prints_only_path("/a/", &[&queue, &work, &delivery]);
    });
}

#[test]
fn a_transaction_prints_no_data_that_it_has_read() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        env.client.create("/password", SECRET).await.unwrap();
        let read = transact(&env.client, RetryPolicy::default(), async |nodes: &mut Transaction| {
            assert_prints_contents(nodes.read("/password").await?);
            assert_prints_only_path("/password", &[&*nodes]);
            Ok::<_, Error>(())
        });
        read.await.unwrap().into_result().unwrap();
    });
}
