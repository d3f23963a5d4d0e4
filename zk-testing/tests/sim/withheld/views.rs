//! Caches, and the views that are built on them.

use std::time::Duration;

use zk_proto::{
    client::Client,
    code::{ErrorCode, OpCode},
    recipes::{ChildrenCache, Group, LeaderLatch, LeaderObserver, NodeCache, SharedValue, TreeCache, Utf8},
    record::Acl,
};
use zk_testing::server::Version;

use super::{BOUND, Bench, MOMENT, TURN};

/// Starts a cache with one recursive watch, or with watches on each node.
fn tree_cache(client: &Client, watches_each: bool) -> TreeCache {
    let builder = TreeCache::builder(client, "/app").unwrap();
    if watches_each { builder.watch_each_node().start() } else { builder.start() }
}

/// Checks that a cache shows the server's nodes, and says so.
#[track_caller]
fn assert_current(cache: &TreeCache, bench: &Bench) {
    let view = cache.snapshot();
    let shown: Vec<_> = view.iter().map(|(path, node)| (path.to_owned(), node.stat.mzxid)).collect();
    let mut nodes: Vec<_> = bench.server.dump("/app").into_iter().map(|node| (node.path, node.stat.mzxid)).collect();
    nodes.sort();
    assert_eq!(shown, nodes);
    assert!(!view.is_stale() && view.errors().is_empty(), "{view:?}");
}

#[test]
fn a_tree_cache_finds_nodes_that_were_deleted_created_and_changed_unseen() {
    for watches_each in [false, true] {
        for mut bench in Bench::both() {
            let (owner, reader) = bench.clients();
            for path in ["/app", "/app/changed", "/app/leaf", "/app/old"] {
                bench.ok(owner.create(path, b""));
            }
            let cache = tree_cache(&reader, watches_each);
            bench.ok(cache.synced());

            bench.server.dump("/app").iter().for_each(|node| bench.hide(&node.path));
            bench.ok(owner.delete("/app/old"));
            bench.ok(owner.set_data("/app/changed", b"new"));
            for path in ["/app/new", "/app/new/below", "/app/leaf/below"] {
                bench.ok(owner.create(path, b"").acl(&Acl::creator_all()));
            }
            bench.server.dump("/app").iter().for_each(|node| bench.show(&node.path));
            assert_eq!(cache.children("/app"), ["changed", "leaf", "old"], "the events were withheld");
            bench.pass(BOUND);

            assert_current(&cache, &bench);
            bench.ok(owner.set_data("/app/changed", b"newer"));
            bench.ok(owner.create("/app/newer", b""));
            bench.pass(MOMENT);
            assert_current(&cache, &bench);
        }
    }
}

#[test]
fn a_tree_cache_finds_a_root_that_was_created_unseen() {
    for watches_each in [false, true] {
        let mut bench = Bench::new();
        let (owner, reader) = bench.clients();
        let cache = tree_cache(&reader, watches_each);
        bench.ok(cache.synced());

        bench.ok(owner.create("/app", b"").acl(&Acl::creator_all()));
        bench.show("/app");
        bench.pass(BOUND);

        assert_current(&cache, &bench);
    }
}

#[test]
fn a_tree_cache_reports_a_node_as_long_as_it_is_hidden() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        bench.ok(owner.create("/app", b""));
        let cache = tree_cache(&reader, false);
        bench.ok(cache.synced());

        bench.ok(owner.create("/app/new", b"").acl(&Acl::creator_all()));
        bench.pass(BOUND);
        assert_eq!(cache.snapshot().errors()["/app/new"].code(), Some(ErrorCode::NoAuth));
        bench.show("/app/new");
        bench.pass(BOUND);

        assert_current(&cache, &bench);
    }
}

#[test]
fn a_large_cache_finds_a_change_of_its_last_node_within_its_bound() {
    let mut bench = Bench::new();
    let (owner, reader) = bench.clients();
    bench.ok(owner.create("/app", b""));
    for number in 0..199 {
        bench.ok(owner.create(&format!("/app/{number:03}"), b""));
    }
    let cache = ChildrenCache::new(&reader, "/app").unwrap();
    bench.ok(cache.synced());

    bench.hide("/app/198");
    bench.ok(owner.set_data("/app/198", b"new"));
    bench.show("/app/198");
    bench.pass(TURN * (1 + 200));

    assert_eq!(cache.get("198").unwrap().data, "new");
}

#[test]
fn a_node_cache_and_a_shared_value_follow_again_after_a_write_that_they_did_not_see() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        bench.ok(owner.create("/node", b"0"));
        let cache = NodeCache::new(&reader, "/node").unwrap();
        let value = SharedValue::new(&reader, "/node", Utf8).unwrap();
        bench.pass(MOMENT);

        bench.hide("/node");
        bench.ok(owner.set_data("/node", b"1"));
        bench.show("/node");
        bench.ok(owner.set_data("/node", b"2"));
        bench.pass(MOMENT);
        assert_eq!(cache.current().data().unwrap(), "0", "the watch was used up");
        bench.pass(BOUND);

        assert_eq!(cache.current().data().unwrap(), "2");
        assert_eq!(value.current().value().unwrap(), "2");
    }
}

#[test]
fn an_observer_finds_a_leader_that_came_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        bench.ok(owner.create("/latch", b""));
        let observation = LeaderObserver::new(&reader, "/latch").unwrap().observe();
        bench.pass(MOMENT);

        bench.hide("/latch");
        let _leader = LeaderLatch::new(&owner, "/latch").unwrap().campaign();
        bench.pass(MOMENT);
        bench.show("/latch");
        assert_eq!(observation.leader(), None);
        bench.pass(BOUND);

        assert!(observation.leader().is_some());
    }
}

#[test]
fn a_group_finds_a_member_that_joined_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        bench.ok(owner.create("/group", b""));
        let members = Group::new(&reader, "/group").unwrap().members().unwrap();
        bench.pass(MOMENT);

        bench.hide("/group");
        let _member = Group::new(&owner, "/group").unwrap().join("new", "").unwrap();
        bench.pass(MOMENT);
        bench.show("/group");
        assert_eq!(members.snapshot().len(), 0);
        bench.pass(BOUND);

        assert_eq!(members.snapshot().len(), 1);
    }
}

#[test]
fn a_tree_cache_is_stale_until_a_busy_server_has_set_its_watch_again() {
    let mut bench = Bench::with(Version::V3_9, |builder| builder.recheck_interval(None));
    let (owner, reader) = bench.clients();
    bench.ok(owner.create("/app", b"old"));
    let cache = tree_cache(&reader, false);
    bench.ok(cache.synced());

    (0..3).for_each(|_| bench.server.throttle_request(OpCode::SetWatches2));
    bench.server.cut_all();
    for refusals in 1..=3 {
        while bench.requests(OpCode::SetWatches2) < refusals {
            bench.pass(MOMENT);
        }
        bench.pass(MOMENT);
        assert!(cache.snapshot().is_stale());
    }
    bench.ok(owner.set_data("/app", b"new"));
    bench.ok(cache.synced());

    assert_current(&cache, &bench);
}

#[test]
fn a_cache_repeats_throttled_reads_with_back_off_and_is_stale_meanwhile() {
    for watches_each in [false, true] {
        let mut bench = Bench::with(Version::V3_9, |builder| builder.recheck_interval(None));
        let (owner, reader) = bench.clients();
        bench.ok(owner.create("/app", b"old"));
        bench.server.throttle_request(OpCode::GetData);
        let cache = tree_cache(&reader, watches_each);
        assert_eq!(bench.ok(cache.synced()).len(), 1, "the first view is complete");

        (0..7).for_each(|_| bench.server.throttle_request(OpCode::GetData));
        bench.ok(owner.set_data("/app", b"new"));
        bench.pass(Duration::from_secs(1));
        assert!(cache.snapshot().is_stale());
        bench.pass(Duration::from_secs(3));
        bench.ok(cache.synced());

        assert_current(&cache, &bench);
    }
}
