//! No recipe spins if a program gives it a duration of zero, or nearly zero.
//!
//! Paused time advances only while all tasks are idle. So a loop around a timer that is always due
//! stops the clock, and no delayed reply ever arrives.

use std::{
    assert_matches,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, SystemTime},
};

use tokio::{runtime, time::sleep};
use zk_proto::{
    client::{Builder, Client, ErrorKind},
    recipes::*,
    request::Op,
};
use zk_testing::tokio::Cluster;

use crate::support::cluster::{MINUTE, SECOND, cluster_with_latency, request_count};

/// Runs `script` with each duration, and with two clients. Fails if it has not ended after a minute
/// of real time.
fn assert_no_spin(script: impl AsyncFn(&Cluster, [Client; 2], Duration) + Send + 'static) {
    let (running, ended) = mpsc::channel::<()>();
    let thread = thread::spawn(move || {
        // Dropped when the thread ends, also by a panic.
        let _running = running;
        for zero in [Duration::ZERO, Duration::from_nanos(1)] {
            let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
            runtime.block_on(async {
                let cluster = cluster_with_latency();
                let clients = [cluster.connect().await.unwrap(), cluster.connect().await.unwrap()];
                script(&cluster, clients, zero).await;
                sleep(SECOND).await;
            });
        }
    });
    assert_eq!(ended.recv_timeout(MINUTE), Err(RecvTimeoutError::Disconnected), "virtual time stands still");
    thread.join().unwrap();
}

#[test]
fn partitions_are_divided_without_a_settle_time() {
    assert_no_spin(async |_, [first, second], zero| {
        let join = |client, id| Partitioner::new(client, "/a", ["p", "q"]).unwrap().settle(zero).join(id).unwrap();
        let shares = [join(&first, "first"), join(&second, "second")];
        sleep(SECOND).await;

        let mut names = Vec::new();
        for share in &shares {
            names.push(share.next().await.unwrap().name().to_owned());
        }
        names.sort();
        assert_eq!(names, ["p", "q"]);
    });
}

#[test]
fn children_settle_without_a_quiet_time() {
    assert_no_spin(async |_, [client, other], zero| {
        other.create("/a/b", b"").parents().await.unwrap();

        assert_eq!(ChildrenCache::new(&client, "/a").unwrap().settled(zero).await.unwrap().len(), 1);
    });
}

#[test]
fn a_kept_node_refuses_the_ttl_even_if_its_node_exists() {
    assert_no_spin(async |cluster, [client, other], zero| {
        other.create("/a/touch", b"").parents().await.unwrap();
        let kept = KeptNode::new(&client, "/a").unwrap().ttl(zero).keep();
        sleep(SECOND).await;

        // Unlike the first attempt, a retry begins with a read, and finds the node.
        kept.retry();
        sleep(SECOND).await;

        assert_matches!(kept.established().await.unwrap_err().kind(), ErrorKind::Invalid(_));
        assert_eq!(cluster.get("/a/touch").unwrap().1.version, 0);
    });
}

#[test]
fn conflicting_updates_retry_without_a_pause_or_give_up_at_once() {
    assert_no_spin(async |cluster, clients, zero| {
        let add = async |client, policy| AtomicNumber::new(client, "/a").unwrap().retry(policy).add(1).await;
        for policy in [RetryPolicy::fixed(zero), RetryPolicy::exponential(zero, zero)] {
            let (first, second) = tokio::join!(add(&clients[0], policy), add(&clients[1], policy));
            assert!(first.is_ok() && second.is_ok(), "{first:?}, {second:?}");
        }
        let written = cluster.get("/a");

        assert_eq!(add(&clients[0], RetryPolicy::default().deadline(zero)).await, Err(ErrorKind::GaveUp.into()));
        assert_eq!(cluster.get("/a"), written);
    });
}

#[test]
fn waits_for_other_clients_end() {
    assert_no_spin(async |_, [client, other], zero| {
        let _lock = Lock::new(&other, "/lock").unwrap().acquire().await.unwrap();
        let _writer = RwLock::new(&other, "/rw").unwrap().write().await.unwrap();
        let _lease = Semaphore::new(&other, "/semaphore", 1).unwrap().acquire().await.unwrap();
        let rw_lock = RwLock::new(&client, "/rw").unwrap();
        let semaphore = Semaphore::new(&client, "/semaphore", 1).unwrap();

        assert!(Lock::new(&client, "/lock").unwrap().acquire_within(zero).await.is_err());
        assert!(MultiLock::new(&client, ["/free", "/lock"]).unwrap().acquire_within(zero).await.is_err());
        assert!(rw_lock.read_within(zero).await.is_err());
        assert!(rw_lock.write_within(zero).await.is_err());
        assert!(semaphore.acquire_within(zero).await.is_err());
        assert!(semaphore.acquire_many_within(1, zero).await.is_err());
        assert!(DoubleBarrier::new(&client, "/barrier", 2).unwrap().enter_within(zero).await.is_err());
    });
}

#[test]
fn takes_from_empty_queues_end() {
    assert_no_spin(async |_, [client, _], zero| {
        assert!(Queue::new(&client, "/a").unwrap().take_timeout(zero).await.unwrap().is_none());
        assert!(PriorityQueue::new(&client, "/b").unwrap().take_timeout(zero).await.unwrap().is_none());
        assert!(DelayQueue::new(&client, "/c", clock).unwrap().take_timeout(zero).await.unwrap().is_none());
        assert!(WorkQueue::new(&client, "/d").unwrap().take_timeout(zero).await.unwrap().is_none());
        assert!(IdQueue::new(&client, "/e").unwrap().take_timeout(zero).await.unwrap().is_none());
    });
}

#[test]
fn an_item_is_given_back_without_a_delay() {
    assert_no_spin(async |_, [client, _], zero| {
        let queue = WorkQueue::new(&client, "/a").unwrap();
        queue.put(b"item").await.unwrap();

        queue.take().await.unwrap().nack_after(zero).await.unwrap();

        assert_eq!(queue.take().await.unwrap().ack().await, Ok(()));
    });
}

#[test]
fn time_leases_end_at_once() {
    assert_no_spin(async |_, [client, _], zero| {
        let lease = TimeLease::new(&client, "/a", "us", clock).unwrap();
        let leases = MultiTimeLease::new(&client, "/b", 2, "us", clock).unwrap();

        for error in [lease.obtain_now(zero).await.unwrap_err(), leases.obtain_now(zero).await.unwrap_err()] {
            assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
        }
    });
}

#[test]
fn bulk_writes_and_walks_time_out() {
    assert_no_spin(async |_, [client, _], zero| {
        let written = BulkWrites::new(&client, [Op::create("/a", b"")]).request_timeout(zero).next().await;
        let walked = TreeWalk::new(&client, "/").unwrap().request_timeout(zero).next().await;

        for error in [written.unwrap().result.unwrap_err(), walked.unwrap().unwrap_err()] {
            assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
        }
    });
}

#[cfg(feature = "discovery")]
#[test]
fn no_instance_is_down_without_a_window() {
    use zk_proto::recipes::discovery::{Discovery, DownPolicy, ServiceInstance, Strategy};

    assert_no_spin(async |_, [client, _], zero| {
        let discovery = Discovery::new(&client, "/a").unwrap();
        let _registration = discovery.register(&ServiceInstance::new("db", "us")).unwrap().await.unwrap();
        let policy = DownPolicy { errors: 1, window: zero, hides_last: true };
        let provider = discovery.directory("db").unwrap().provider(Strategy::RoundRobin).down_policy(policy);
        provider.synced().await.unwrap();

        provider.note_error(&provider.pick().unwrap());
        client.sleep(SECOND).await.unwrap();

        assert!(provider.pick().is_ok());
    });
}

/// The client's settings that arm timers of recipes.
#[test]
fn rechecks_keep_their_minimum_interval() {
    assert_no_spin(async |cluster, _, zero| {
        let builder = Builder::new("zk").unwrap().recheck_interval(zero).late_write_wait(zero);
        let client = cluster.connect_with(builder).await.unwrap();
        let _kept = KeptNode::new(&client, "/a").unwrap().keep().await.unwrap();
        let before = request_count(cluster);

        sleep(SECOND).await;

        // A recheck comes after 50 to 100 ms.
        assert!(request_count(cluster) - before <= 20);
    });
}

fn clock() -> SystemTime {
    SystemTime::UNIX_EPOCH
}
