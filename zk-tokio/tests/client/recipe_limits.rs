//! Edge cases of recipes that `explore` cannot reach with a single injected fault: races with
//! another client, restrictive ACLs, slow replies and exhausted sequence numbers.
//!
//! `explore` is the test runner that injects a fault at each request. In the queue tests, a *claim*
//! is the node with which a worker reserves an item. An `exact` queue writes a *receipt* node with
//! each operation, to learn its outcome after a lost reply. A *release* is one version of the
//! settings in `ConfigReleases`, and the *pointer* is the node that names the current release.
//!
//! A `Cluster` is an in-memory server. `cut_after(op)` makes it apply the next such request and
//! disconnect without a reply. `expire_before(op)` expires the session instead of applying the
//! request.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use zk_testing::tokio::Cluster;
use zk_tokio::{
    Acl, AuthInfo, Bytes, Client, Error, ErrorCode, Limits, State,
    acl::Perms,
    code::OpCode,
    recipes::{
        ChildrenCache, ConfigReleases, DoubleBarrier, IdQueue, LeaderLatch, Lock, LockStatus, Loss, Maximum, Outcome,
        Partitioner, Queue, RawSettings, RetryPolicy, RwLock, Semaphore, Settings, Settled, SharedValue, Taken,
        Transaction, TreeCache, TreeWalk, Utf8, WorkQueue, transact,
    },
    request::Op,
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Returns a cluster, the client under test, and a second client whose replies are never delayed.
async fn start() -> (Cluster, Client, Client) {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let operator = cluster.reliable().connect().await.unwrap();
    (cluster, client, operator)
}

fn begin_outage(cluster: &Cluster) {
    cluster.refuse_connections(true);
    cluster.cut_connections();
}

#[tokio::test(start_paused = true)]
async fn holders_give_up_when_bytes_arrive_but_no_recent_request_is_answered() {
    let (cluster, client, _) = start().await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    candidate.gained().await.unwrap();

    let mut replies = Vec::new();
    // Replies keep arriving, so the connection stays up. But they answer ever older requests, so
    // `valid_until` eventually passes.
    for step in 1..=60 {
        cluster.delay_replies(SECOND / 5 * step);
        replies.push(client.exists("/").send());
        sleep(SECOND / 2).await;
        let is_valid = client.valid_until().unwrap() > client.driver_time();
        if !is_valid {
            assert_eq!(guard.status(), LockStatus::Lost(Loss::Presumed), "{step}");
            assert!(!candidate.is_leading(), "{step}");
        }
    }
    assert!(matches!(client.state(), State::Connected { resumed: false, .. }));
    assert_eq!(guard.status(), LockStatus::Lost(Loss::Presumed));

    cluster.delay_replies(Duration::ZERO);
    timeout(MINUTE, candidate.gained()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_presumed_lost_delivery_cannot_ack_the_next_workers_claim() {
    let (cluster, client, operator) = start().await;
    let queue = WorkQueue::new(&operator, "/queue").unwrap();
    _ = queue.put(b"job").await.unwrap();
    let old = WorkQueue::new(&client, "/queue").unwrap().take().await.unwrap();
    begin_outage(&cluster);
    assert_eq!(old.lost().await, Loss::Presumed);
    cluster.refuse_connections(false);
    client.connected().await.unwrap();
    assert_eq!(client.session(), Some(old.session()));

    operator.delete(old.claim()).await.unwrap();
    let new = queue.take().await.unwrap();

    assert_eq!(old.ack().await, Ok(Settled::ClaimLost));
    assert_eq!(new.ack().await, Ok(Settled::Done));
}

/// With `divert_after`, each claim counts the delivery in the item's node, which changes its
/// version.
#[tokio::test(start_paused = true)]
async fn a_counted_delivery_cannot_write_after_an_unnoticed_new_claim() {
    let (cluster, client, operator) = start().await;
    let queue = |client| WorkQueue::new(client, "/queue").unwrap().divert_after(5);
    _ = queue(&operator).put(b"job").await.unwrap();
    let old = queue(&client).take().await.unwrap();
    old.transaction().create("/held", b"").await.unwrap();
    // The worker's events wait behind this reply.
    cluster.delay_replies(SECOND);
    assert!(timeout(SECOND / 10, client.exists("/")).await.is_err());
    cluster.delay_replies(Duration::ZERO);

    operator.delete(old.claim()).await.unwrap();
    let _new = queue(&operator).take().await.unwrap();

    assert_eq!(old.status(), LockStatus::Held);
    assert_eq!(old.transaction().create("/stale", b"").await.unwrap_err().code(), Some(ErrorCode::BadVersion));
}

#[tokio::test(start_paused = true)]
async fn members_leave_a_double_barrier_only_after_those_that_entered_late() {
    let (_cluster, client, _) = start().await;
    // Node names are random and decide which member watches which, so try several barriers.
    for round in 0..8 {
        let barrier = DoubleBarrier::new(&client, &format!("/barrier-{round}"), 1).unwrap();
        let first = barrier.enter().await.unwrap();
        let late = barrier.enter().await.unwrap();
        let mut leaving = pin!(first.leave());
        assert!(timeout(SECOND, &mut leaving).await.is_err());

        drop(barrier.enter().await.unwrap());

        assert!(timeout(SECOND, &mut leaving).await.is_err(), "{round}");
        tokio::try_join!(late.leave(), leaving).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn after_sequence_overflow_a_waiter_gets_the_lock_while_later_ones_keep_leaving() {
    let (cluster, client, other) = start().await;
    client.create("/lock", b"").await.unwrap();
    assert!(cluster.set_sequence("/lock", i32::MAX));
    let impatient = Lock::new(&other, "/lock").unwrap();
    let guard = impatient.acquire().await.unwrap();
    cluster.delay_replies(SECOND);
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut next = pin!(lock.acquire());
    assert!(timeout(MINUTE, &mut next).await.is_err());
    // Later contenders come and go several times within each round trip of `next`.
    tokio::spawn(async move { while let Ok(None) = impatient.acquire_timeout(SECOND * 2 / 7).await {} });
    sleep(SECOND).await;

    drop(guard);

    drop(timeout(MINUTE, next).await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn after_sequence_overflow_a_writer_does_not_overtake_a_downgrade() {
    let (cluster, client, other) = start().await;
    client.create("/lock", b"").await.unwrap();
    assert!(cluster.set_sequence("/lock", i32::MAX));
    let first = RwLock::new(&other, "/lock").unwrap().write().await.unwrap();
    cluster.delay_replies(SECOND);
    let lock = RwLock::new(&client, "/lock").unwrap();
    let mut second = pin!(lock.write());
    // The child list that shows the first writer is in flight.
    assert!(timeout(SECOND / 2, &mut second).await.is_err());

    let reader = first.downgrade().await.unwrap();

    assert!(timeout(MINUTE, &mut second).await.is_err());
    drop(reader);
    drop(timeout(MINUTE, second).await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_would_outgrow_the_servers_log_is_refused() {
    let (_cluster, client, _) = start().await;
    client.add_auth(AuthInfo::digest("a-user-with-a-name-of-some-length", "secret")).await.unwrap();
    let acl = Acl::creator_all();
    let create =
        |count| (0..count).fold(client.multi().acl(&acl), |multi, n| multi.op(Op::create(format!("/{n}"), b"")));

    // The server expands `creator_all` to the user's id in each create, so the log record is much
    // larger than the request. The limit is twice the default `jute.maxbuffer`.
    assert!(matches!(create(10_000).await, Err(Error::TooLarge { limit: 2_097_150, .. })));
    assert_eq!(create(4_000).await.unwrap().len(), 4_000);
}

#[tokio::test(start_paused = true)]
async fn an_empty_transaction_does_not_reach_the_server() {
    let (cluster, client, _) = start().await;

    assert_eq!(client.multi().await, Ok(Vec::new()));
    assert!(!cluster.requests().contains_key(&OpCode::Multi));
}

#[tokio::test(start_paused = true)]
async fn receipts_that_a_producer_may_not_delete_do_not_pile_up() {
    let (_cluster, client, _) = start().await;
    let queue = Queue::new(&client, "/queue").unwrap().exact().acl(&[Acl::anyone(Perms::READ | Perms::CREATE)]);
    _ = queue.put(b"first").await.unwrap();
    sleep(SECOND).await;

    assert_eq!(queue.put(b"second").await.unwrap_err().code(), Some(ErrorCode::NoAuth));
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_does_not_proclaim_in_its_successors_node() {
    let (_cluster, client, operator) = start().await;
    let candidate = LeaderLatch::new(&client, "/election").unwrap().node_prefix("V_").unwrap().campaign();
    let term = candidate.gained().await.unwrap();
    operator.multi().delete(term.path(), None).create(term.path(), b"successor").await.unwrap();
    candidate.lost(&term).await;

    assert_eq!(candidate.proclaim(&term, b"deposed").await, Err(Error::Server(ErrorCode::NoNode)));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_wait_keeps_no_waker() {
    struct Task;
    impl Wake for Task {
        fn wake(self: Arc<Self>) {}
    }
    let (_cluster, client, _) = start().await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let task = Arc::new(Task);

    assert!(pin!(guard.lost()).poll(&mut Context::from_waker(&Waker::from(task.clone()))).is_pending());

    assert_eq!(Arc::strong_count(&task), 1);
}

#[tokio::test(start_paused = true)]
async fn a_lost_partition_is_released_during_an_outage() {
    let (cluster, client, _) = start().await;
    let share = Partitioner::new(&client, "/partitions", ["p0", "p1"]).unwrap().join("a").unwrap();
    let in_doubt = share.next().await.unwrap();
    let lost = share.next().await.unwrap();
    begin_outage(&cluster);

    assert_eq!(timeout(MINUTE, in_doubt.release()).await, Ok(Ok(())));
    lost.ended().await;
    assert_eq!(timeout(SECOND, lost.release()).await, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_valid_although_the_session_expires_at_the_end_of_acquire() {
    let (cluster, client, _) = start().await;
    cluster.expire_before(OpCode::Delete);

    let lease = Semaphore::new(&client, "/semaphore", 1).unwrap().acquire().await.unwrap();

    assert_eq!(lease.status(), LockStatus::Held);
}

#[tokio::test(start_paused = true)]
async fn a_call_for_more_leases_than_the_maximum_lets_others_pass() {
    for initial_max in [0_i32, 2] {
        let (_cluster, client, operator) = start().await;
        operator.create("/max", &initial_max.to_be_bytes()).await.unwrap();
        let semaphore = Semaphore::new(&client, "/semaphore", Maximum::Node("/max".into())).unwrap();
        let mut many = pin!(semaphore.acquire_many(3));
        assert!(timeout(SECOND, &mut many).await.is_err());
        for max in [initial_max, 2].repeat(20) {
            operator.set_data("/max", &max.to_be_bytes()).await.unwrap();
            assert!(timeout(SECOND, &mut many).await.is_err());
        }

        drop(semaphore.acquire_timeout(SECOND).await.unwrap().expect("a lease is free"));

        operator.set_data("/max", &3_i32.to_be_bytes()).await.unwrap();
        assert_eq!(timeout(SECOND, many).await.unwrap().unwrap().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_an_acl_keeps_moved_items_protected() {
    let (_cluster, client, stranger) = start().await;
    client.add_auth(AuthInfo::digest("app", "secret")).await.unwrap();
    let producer = WorkQueue::new(&client, "/queue").unwrap().acl(&Acl::creator_all());
    _ = producer.put(b"private").await.unwrap();
    // After one failed delivery, this worker moves an item to the dead-letter queue.
    let worker = WorkQueue::new(&client, "/queue").unwrap().divert_after(1);

    assert_eq!(worker.take().await.unwrap().requeue_at_tail().await, Ok(Settled::Done));
    let requeued = worker.take().await.unwrap();
    assert_eq!(stranger.get_data(requeued.item().path()).await, Err(Error::Server(ErrorCode::NoAuth)));
    requeued.nack().await.unwrap();
    assert!(worker.try_take().await.unwrap().is_none());

    let dead_letters = WorkQueue::new(&stranger, "/queue").unwrap().dead_letters();
    assert_eq!(dead_letters.try_take().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
}

#[tokio::test(start_paused = true)]
async fn a_requeued_item_stays_read_only() {
    let (_cluster, client, _) = start().await;
    let queue = WorkQueue::new(&client, "/queue").unwrap();
    let acl = [Acl::anyone(Perms::READ)];
    _ = queue.put(b"job").await.unwrap();
    let delivery = queue.take().await.unwrap();
    client.set_acl(delivery.item().path(), &acl).await.unwrap();

    assert_eq!(delivery.requeue_at_tail().await, Ok(Settled::Done));

    assert_eq!(client.get_acl(queue.take().await.unwrap().item().path()).await.unwrap().0, acl);
}

#[tokio::test(start_paused = true)]
async fn a_take_is_unknown_if_its_former_sessions_delete_may_have_applied() {
    let (cluster, client, operator) = start().await;
    let queue = Queue::new(&client, "/queue").unwrap();
    _ = queue.put(b"job").await.unwrap();
    let path = format!("/queue/{}", client.get_children("/queue").await.unwrap().0.iter().next().unwrap());
    let first = client.session();
    cluster.expire_before(OpCode::Delete);
    cluster.delay_replies(SECOND);

    // Simulates the first deletion. It arrives after the next session has found the item.
    let late = async {
        while client.session().is_none() || client.session() == first {
            sleep(SECOND / 10).await;
        }
        sleep(SECOND / 2).await;
        operator.delete(&path).await.unwrap();
    };

    assert!(matches!(tokio::join!(queue.try_take(), late).0, Ok(Some(Taken::Unknown(_)))));
}

#[tokio::test(start_paused = true)]
async fn an_item_that_is_put_back_stays_protected() {
    let (cluster, client, stranger) = start().await;
    client.add_auth(AuthInfo::digest("app", "secret")).await.unwrap();
    client.create("/queue", b"").await.unwrap();
    _ = Queue::new(&client, "/queue").unwrap().exact().acl(&Acl::creator_all()).put(b"private").await.unwrap();
    let path = format!("/queue/{}", client.get_children("/queue").await.unwrap().0.iter().next().unwrap());
    cluster.delay_replies(SECOND);
    let queue = Queue::new(&client, "/queue").unwrap().exact();

    let mut take = Box::pin(queue.take());
    // Drop the take after its delete was applied but before the reply, so the queue puts the item
    // back.
    while cluster.get(&path).is_some() {
        assert!(timeout(SECOND / 2, &mut take).await.is_err());
    }
    drop(take);
    sleep(MINUTE).await;

    assert_eq!(stranger.get_data(&path).await, Err(Error::Server(ErrorCode::NoAuth)));
}

#[tokio::test(start_paused = true)]
async fn a_cache_is_complete_when_synced_although_the_send_queue_was_full() {
    let (cluster, _, operator) = start().await;
    let mut limits = Limits::default();
    limits.backlog_requests = 8;
    limits.in_flight_requests = 4;
    let client = cluster.connect_with(zk_tokio::builder("cluster").unwrap().limits(limits)).await.unwrap();
    operator.multi().create("/members", b"").create("/members/a", b"").await.unwrap();
    cluster.delay_replies(SECOND / 10);
    let mut load = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let client = client.clone();
        load.spawn(async move { client.exists("/").await });
    }
    sleep(SECOND / 20).await;
    assert_eq!(client.exists("/").send().await, Err(Error::Full));

    let view = ChildrenCache::new(&client, "/members").unwrap().synced().await.unwrap();

    assert_eq!(view.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_cache_gets_synced_while_nodes_with_children_are_added() {
    let (cluster, client, operator) = start().await;
    operator.multi().create("/jobs", b"").create("/jobs/old", b"").create("/jobs/old/state", b"").await.unwrap();
    cluster.delay_replies(SECOND / 20);
    let cache = TreeCache::new(&client, "/jobs").unwrap();
    let mut writes = Vec::new();

    for job in 0..200 {
        let path = format!("/jobs/{job}");
        let state = format!("/jobs/{job}/state");
        writes.push(operator.multi().create(&path, b"").create(&state, b"").set_data("/jobs/old", b"", None).send());
        if let Ok(view) = timeout(SECOND / 100, cache.synced()).await {
            assert!(view.unwrap().get("/jobs/old/state").is_some());
            return;
        }
    }
    panic!("not synced after 40 round trips");
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_value_reports_no_auth() {
    let (cluster, client, operator) = start().await;
    operator.add_auth(AuthInfo::digest("operator", "password")).await.unwrap();
    operator.create("/config", b"").await.unwrap();
    operator.create("/config/current", b"").acl(&Acl::creator_all()).await.unwrap();

    let value = SharedValue::new(&client, "/config/current", Utf8).unwrap();
    let followed = ConfigReleases::new(&client, "/config", RawSettings).unwrap().follow().unwrap();

    let refused = Ok(Err(Error::Server(ErrorCode::NoAuth)));
    assert_eq!(timeout(SECOND, value.ready()).await.map(|view| view.map(drop)), refused);
    assert_eq!(timeout(SECOND, followed.ready()).await.map(|view| view.map(drop)), refused);

    // Now the pointer is readable, but the release that it names is not.
    let releases = |client| ConfigReleases::new(client, "/open-pointer", RawSettings).unwrap();
    let Outcome::Applied(name) = releases(&operator).publish(&settings()).await.unwrap() else { panic!() };
    operator.set_acl(&format!("/open-pointer/releases/{name}"), &Acl::creator_all()).await.unwrap();
    let followed = releases(&client).follow().unwrap();
    assert_eq!(timeout(SECOND, followed.ready()).await.map(|view| view.map(drop)), refused);
    cluster.cut_connections();
    sleep(MINUTE).await;
    assert_eq!(timeout(SECOND, followed.ready()).await.map(|view| view.map(drop)), refused);
}

fn settings() -> Settings {
    Settings::from(["a", "b", "c"].map(|key| (key.to_string(), Bytes::from(key))))
}

#[tokio::test(start_paused = true)]
async fn publishers_that_race_write_a_large_release_once_each() {
    let (cluster, client, _) = start().await;
    cluster.delay_replies(SECOND / 100);
    let releases = ConfigReleases::new(&client, "/config", RawSettings).unwrap().batch(1).keep(100);
    let mut publishers = tokio::task::JoinSet::new();
    for releases in std::iter::repeat_n(releases, 10) {
        publishers.spawn(async move { releases.publish(&settings()).await });
    }

    assert!(publishers.join_all().await.iter().all(|outcome| matches!(outcome, Ok(Outcome::Applied(_)))));

    let created = cluster.get("/config/releases").unwrap().1;
    assert_eq!(created.num_children, 10);
    // Ten child changes in all: no release was deleted and written again.
    assert_eq!(created.cversion, 10);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_is_completed_after_its_pointer_is_followed() {
    let (_cluster, client, operator) = start().await;
    let releases = ConfigReleases::new(&client, "/config", RawSettings).unwrap();
    let Ok(Outcome::Applied(name)) = releases.publish(&settings()).await else { panic!("not published") };
    let setting = format!("/config/releases/{name}/b");
    operator.delete(&setting).await.unwrap();
    let followed = releases.follow().unwrap();
    assert!(followed.ready().await.unwrap().rejected().is_some());

    operator.create(&setting, b"b").await.unwrap();
    sleep(MINUTE).await;

    assert_eq!(followed.current().value(), Some(&settings()));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_release_cannot_be_made_current() {
    let (_cluster, client, operator) = start().await;
    let releases = ConfigReleases::new(&client, "/config", RawSettings).unwrap();
    let Ok(Outcome::Applied(old)) = releases.publish(&settings()).await else { panic!("not published") };
    _ = releases.publish(&settings()).await.unwrap();
    operator.delete(&format!("/config/releases/{old}/b")).await.unwrap();

    assert!(matches!(releases.switch_to(&old).await, Ok(Outcome::NotApplied(_))));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_whose_parent_appears_late_is_not_retried_after_a_lost_reply() {
    let (cluster, client, operator) = start().await;
    cluster.delay_replies(SECOND);
    cluster.cut_after(OpCode::Multi);
    let append = transact(&client, RetryPolicy::default(), async |nodes: &mut Transaction| {
        let before = nodes.read("/accounts/a").await?.unwrap_or_default();
        nodes.write("/accounts/a", [&before[..], b"+1"].concat())
    });
    let create_parent = async {
        sleep(SECOND * 3 / 2).await;
        operator.create("/accounts", b"").await.unwrap();
    };

    assert_eq!(tokio::join!(append, create_parent).0, Ok(Outcome::Unknown));
    assert_eq!(cluster.get("/accounts/a").unwrap().0.unwrap(), "+1");
}

#[tokio::test(start_paused = true)]
async fn a_release_that_lost_its_session_is_published_in_the_next() {
    let (cluster, client, _) = start().await;
    client.create("/current", b"").await.unwrap();
    let releases = ConfigReleases::new(&client, "/", RawSettings).unwrap();

    cluster.expire_before(OpCode::Multi);
    assert!(releases.publish(&settings()).await.unwrap().applied().is_some());
}

#[tokio::test(start_paused = true)]
async fn transactions_and_updates_fail_where_another_attempt_cannot_succeed() {
    let (_cluster, client, _) = start().await;
    let policy = RetryPolicy::default();
    let missing = client.chroot("/apps/missing").unwrap();
    let mut calls = 0;

    let failed = transact(&client, policy, async |_: &mut Transaction| {
        calls += 1;
        if calls == 1 { Err(Error::SessionChanged) } else { Ok(()) }
    });
    let read = transact(&missing, policy, async |nodes: &mut Transaction| nodes.read("/a").await);
    let value = SharedValue::new(&missing, "/", Utf8).unwrap();

    assert_eq!(failed.await, Err(Error::SessionChanged));
    assert!(matches!(timeout(MINUTE, read).await, Ok(Err(Error::NoChroot(_)))));
    assert!(matches!(timeout(MINUTE, value.set(&"a".into())).await, Ok(Err(Error::NoChroot(_)))));
}

#[tokio::test(start_paused = true)]
async fn an_exact_take_whose_time_is_up_after_the_deletion_returns_the_item() {
    for has_outage in [false, true] {
        let mut outcomes = Vec::new();
        for round_trips in 1..6 {
            let (cluster, client, _) = start().await;
            client.multi().create("/queue", b"").create("/queue-receipts", b"").await.unwrap();
            let queue = Queue::new(&client, "/queue").unwrap().exact();
            _ = queue.put(b"payment").await.unwrap();
            cluster.delay_replies(SECOND);
            if has_outage {
                cluster.refuse_connections(true);
                cluster.cut_after(OpCode::Multi);
            }

            let taken = queue.take_timeout(SECOND * round_trips + SECOND / 2).await.unwrap();

            assert_eq!(taken.is_some(), cluster.children("/queue").unwrap().is_empty(), "{round_trips}");
            // With an outage, the take cannot confirm its delete, so it must return
            // `Taken::Unknown`.
            outcomes.extend(taken.map(|taken| matches!(taken, Taken::Unknown(_))));
        }
        assert!(!outcomes.is_empty() && outcomes.iter().all(|is_unknown| *is_unknown == has_outage), "{outcomes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_exact_take_ends_at_its_limit_when_the_client_has_given_its_session_up() {
    let cluster = Cluster::new();
    let client = cluster.connect_with(zk_tokio::builder("cluster").unwrap().give_up_after(SECOND)).await.unwrap();
    let queue = Queue::new(&client, "/queue").unwrap().exact();
    _ = queue.put(b"payment").await.unwrap();
    cluster.refuse_connections(true);
    cluster.cut_after(OpCode::Multi);

    let taken = timeout(SECOND * 6, queue.take_timeout(SECOND * 5)).await;

    assert!(matches!(taken, Ok(Ok(Some(Taken::Unknown(_))))), "{taken:?}");
}

#[tokio::test(start_paused = true)]
async fn an_item_is_removed_by_its_id_although_the_first_claim_ends_with_the_session() {
    let (cluster, client, _) = start().await;
    let queue = IdQueue::new(&client, "/queue").unwrap();
    _ = queue.put("order", b"").await.unwrap();
    client.create("/queue-claims", b"").await.unwrap();
    // `remove` claims the item and then syncs, so the session expires right after the claim.
    cluster.expire_before(OpCode::Sync);

    assert_eq!(queue.remove("order").await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_walk_does_not_return_one_nodes_data_with_the_acl_of_its_successor() {
    let (cluster, client, operator) = start().await;
    operator.create("/node", b"secret").await.unwrap();
    // The walk reads the data, but has to retry the ACL. Meanwhile, the node is replaced.
    cluster.throttle_request(OpCode::GetAcl);
    let mut walk = TreeWalk::new(&client, "/node").unwrap().with_acl();
    let replace = async {
        sleep(Duration::from_millis(1)).await;
        operator.multi().delete("/node", None).create("/node", b"public").await.unwrap();
    };

    assert!(matches!(tokio::join!(walk.next(), replace).0, Some(Err(Error::Server(ErrorCode::NoNode)))));
}

#[tokio::test(start_paused = true)]
async fn a_resumed_session_relies_on_no_longer_timeout_than_it_was_created_with() {
    let (cluster, client, _) = start().await;
    let ticket = client.detach().unwrap();
    let longer = zk_tokio::builder("cluster").unwrap().session_timeout(ticket.timeout * 3).resume(ticket.clone());

    let resumed = cluster.connect_with(longer).await.unwrap();

    assert_eq!(resumed.session(), Some(ticket.session));
    assert!(resumed.valid_until().unwrap() < resumed.driver_time() + ticket.timeout);
}
