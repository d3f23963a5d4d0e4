//! `Debug` of caches, shared values, locks and elections prints no node data.

use std::fmt::Debug;

use crate::{
    prelude::*,
    support::debug_output::{SECRET, assert_prints_contents, assert_prints_only_path, leave_unread_reply},
};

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

        assert_prints_contents(node.snapshot().unwrap());
        assert_prints_contents(children.snapshot().unwrap());
        assert_prints_contents(tree.snapshot().unwrap());
        assert_prints_contents(value.current().unwrap());
        assert_prints_contents(map.current().unwrap());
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

/// `main` prints an error by its `Debug`.
#[test]
fn a_loss_prints_its_variant_and_a_sentence() {
    let losses: [(&dyn std::error::Error, &str); 4] = [
        (&Loss::Presumed, "Presumed: the lock, lease or claim is lost"),
        (&LeadershipLoss::Suspended, "Suspended: no longer the leader"),
        (&PartitionEnd::Reassigned, "Reassigned"),
        (&PartitionEnd::Lost(Loss::Removed), "Lost(Removed)"),
    ];
    for (loss, start) in losses {
        assert_eq!(format!("{loss:?}"), format!("{start}: {loss}"));
    }
}

#[test]
fn a_status_prints_only_the_variant_of_its_loss() {
    assert_eq!(format!("{:?}", LockStatus::Lost(Loss::SessionOver)), "Lost(SessionOver)");
    assert_eq!(format!("{:?}", LeadOutcome::<()>::Lost(LeadershipLoss::GivenUp)), "Lost(GivenUp)");
    let leadership = Leadership::Lost(FencingToken(1), LeadershipLoss::Removed);
    assert_eq!(format!("{leadership:?}"), "Lost(FencingToken(1), Removed)");
}
