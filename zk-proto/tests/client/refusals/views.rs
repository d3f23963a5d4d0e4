//! Caches and views: each shows what the server has once it has stopped refusing.

use std::time::Duration;

use smol::future::zip;
use zk_proto::recipes::{LeaderLatch, LeaderObserver, Lock, LockStatus, NodeCache, Observed, TreeCache};

use super::each_request::{refuse_each_request, refuse_each_request_and_check};

#[test]
fn an_observer_of_an_election() {
    refuse_each_request(async |scene| {
        let observation = LeaderObserver::new(&scene.client, "/a").unwrap().observe();
        for id in ["first", "second"] {
            scene.settle().await;
            assert_eq!(observation.now(), Observed::Nobody);
            let _candidate = LeaderLatch::new(&scene.other, "/a").unwrap().data(id.as_bytes()).campaign();
            scene.settle().await;
            assert_eq!(observation.leader().unwrap().id(), id);
        }
    });
}

#[test]
fn the_configuration_of_the_ensemble() {
    refuse_each_request(async |scene| {
        scene.call(async || scene.client.follow_ensemble().await).await;
        scene.settle().await;
        assert_eq!(scene.client.metrics().watches, 1, "the configuration is followed");
    });
}

#[test]
fn checks_for_withheld_events() {
    refuse_each_request_and_check(Some(Duration::from_secs(8)), async |scene| {
        scene.other.create("/a/b", b"first").parents().await.unwrap();
        let (node, tree) =
            (NodeCache::new(&scene.client, "/a/b").unwrap(), TreeCache::new(&scene.client, "/a").unwrap());
        let lock = Lock::new(&scene.client, "/lock").unwrap();
        let held = scene.call(async || lock.acquire().await).await;
        let release = async {
            scene.settle().await;
            scene.other.set_data("/a/b", b"second").await.unwrap();
            assert_eq!(held.status(), LockStatus::Held);
            drop(held);
        };
        drop(zip(scene.call(async || lock.acquire().await), release).await);
        scene.settle().await;
        assert_eq!([node.current().data().unwrap(), &tree.get("/a/b").unwrap().data], ["second"; 2]);
    });
}
