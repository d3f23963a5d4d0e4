//! What the checks cost the server.

use std::pin::pin;
use std::time::Duration;

use zk_proto::{
    code::OpCode,
    recipes::{Barrier, Lock, LockGuard, NodeCache, TreeCache},
    record::Acl,
};
use zk_testing::server::Version;

use super::{BOUND, Bench, MOMENT, TURN};

const MINUTE: Duration = Duration::from_secs(60);

/// Returns the number of `exists` in some time, and checks that there are only heartbeats besides.
#[track_caller]
fn checks_in(time: Duration, bench: &mut Bench) -> u64 {
    bench.pass(MOMENT);
    let mut before = bench.server.requests();
    bench.pass(time);
    let mut after = bench.server.requests();
    let [checks_before, checks_after] = [&mut before, &mut after].map(|requests| {
        requests.remove(&OpCode::Ping);
        requests.remove(&OpCode::Exists).unwrap_or(0)
    });
    assert_eq!(before, after);
    checks_after - checks_before
}

fn hold_locks(bench: &mut Bench, count: u32) -> Vec<LockGuard> {
    (0..count).map(|lock| bench.ok(Lock::new(&bench.reader, &format!("/lock-{lock}")).unwrap().acquire())).collect()
}

/// Starts caches that watch 200 nodes in all.
fn watch_many(bench: &mut Bench) -> (TreeCache, Vec<NodeCache>) {
    let (owner, reader) = bench.clients();
    bench.ok(owner.create("/app", b""));
    for number in 0..99 {
        bench.ok(owner.create(&format!("/app/{number}"), b""));
    }
    let nodes = (0..100).map(|number| NodeCache::new(&reader, &format!("/app/{number}")).unwrap());
    (TreeCache::new(&reader, "/app").unwrap(), nodes.collect())
}

#[test]
fn an_idle_client_sends_at_most_twice_as_many_requests_as_its_heartbeats() {
    for (timeout, locks, has_caches) in [(10, 1, false), (10, 0, true), (10, 20, true), (30, 20, true)] {
        let timeout = Duration::from_secs(timeout);
        let mut bench = Bench::with(Version::V3_9, |builder| builder.session_timeout(timeout));
        let _caches = has_caches.then(|| watch_many(&mut bench));
        let _guards = hold_locks(&mut bench, locks);
        // The owner would send heartbeats too.
        let owner = bench.owner.clone();
        bench.within(MOMENT, owner.close());
        let pings = bench.requests(OpCode::Ping);

        let checks = checks_in(timeout * 20, &mut bench);

        let (requests, heartbeats) = (checks + bench.requests(OpCode::Ping) - pings, 80);
        let most = if has_caches { heartbeats * 3 / 2 } else { heartbeats * 5 / 4 };
        assert!(checks >= heartbeats && requests <= most, "{checks} of {requests} with {locks} locks");
    }
}

#[test]
fn a_holder_waits_a_turn_for_each_other_holder_and_one_for_all_caches() {
    for (locks, has_caches) in [(1, false), (1, true), (5, true)] {
        let mut bench = Bench::new();
        let _caches = has_caches.then(|| watch_many(&mut bench));
        for round in 0..10 {
            let guards = hold_locks(&mut bench, locks);
            bench.pass(TURN * round * 4 / 3);

            bench.hide(guards[0].path());
            bench.ok(bench.owner.clone().delete(guards[0].path()));

            assert!(bench.within(TURN * (1 + locks + u32::from(has_caches)), guards[0].lost()).is_some());
        }
    }
}

#[test]
fn busy_holders_leave_a_cache_its_turns() {
    let mut bench = Bench::new();
    let _guards = hold_locks(&mut bench, 5);
    let cache = NodeCache::new(&bench.reader, "/node").unwrap();
    bench.pass(MINUTE);

    bench.ok(bench.owner.clone().create("/node", b"").acl(&Acl::creator_all()));
    bench.show("/node");
    bench.pass(TURN * 7);

    assert!(cache.current().data().is_some());
}

#[test]
fn a_program_gets_the_interval_that_it_sets_but_none_floods_the_server() {
    let set = [(Duration::MAX, 0..=0), (Duration::from_secs(8), 38..=40), (Duration::ZERO, 2_500..=3_200)];
    for (interval, expected) in
        set.map(|(interval, expected)| (Some(interval), expected)).into_iter().chain([(None, 0..=0)])
    {
        let mut bench = Bench::with(Version::V3_9, |builder| builder.recheck_interval(interval));
        let _caches = watch_many(&mut bench);
        bench.pass(Duration::from_secs(8));

        let checks = checks_in(Duration::from_secs(10), &mut bench);

        assert!(expected.contains(&checks), "{checks} with {interval:?}");
    }
}

#[test]
fn recipes_that_are_dropped_or_not_polled_delay_no_other_check() {
    let mut bench = Bench::new();
    let (owner, reader) = bench.clients();
    bench.ok(owner.create("/barrier", b""));
    let caches = watch_many(&mut bench);
    let barrier = Barrier::new(&reader, "/barrier").unwrap();
    let mut forgotten = pin!(barrier.wait());
    bench.within(BOUND, forgotten.as_mut());
    drop(caches);
    let mut wait = pin!(barrier.wait());
    bench.within(MOMENT, wait.as_mut());

    bench.hide("/barrier");
    bench.ok(owner.delete("/barrier"));

    assert_eq!(bench.within(BOUND, wait), Some(Ok(())));
}
