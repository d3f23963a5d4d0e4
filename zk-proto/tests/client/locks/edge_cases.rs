//! Edge cases of locks, semaphores and barriers, and of the session deadline on which their holders
//! rely.
//!
//! After a *sequence overflow*, several lock nodes have the number `i32::MAX`, so their names no
//! longer show which contender came first.

use std::{
    assert_matches,
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use zk_proto::{
    State,
    code::OpCode,
    recipes::{DoubleBarrier, LeaderLatch, Lock, LockStatus, Loss, Maximum, RwLock, Semaphore},
};
use zk_testing::tokio::Cluster;

use crate::support::{
    cluster::{MINUTE, SECOND},
    edge_cases::cluster_and_two_clients,
};

/// A reply proves only that the session was alive when its request was sent. A client that counted
/// from the arrival of the reply could keep a lock after its session has expired.
#[tokio::test(start_paused = true)]
async fn lock_and_leadership_are_presumed_lost_if_only_old_requests_are_answered() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    _ = candidate.gained().await.unwrap();

    let mut replies = Vec::new();
    // The reply delay grows by 0.2 s per step to 12 s, which exceeds the session timeout. Replies
    // keep arriving, so the connection stays up. But they answer ever older requests, so the clock
    // eventually passes `valid_until`.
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
    assert_matches!(client.state(), State::Connected { resumed: false, .. });
    assert_eq!(guard.status(), LockStatus::Lost(Loss::Presumed));

    // The session has survived. Unlike a lock holder, a leader recovers from a presumed loss.
    cluster.delay_replies(Duration::ZERO);
    _ = timeout(MINUTE, candidate.gained()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn members_leave_a_double_barrier_only_after_those_that_entered_late() {
    let (_cluster, client, _) = cluster_and_two_clients().await;
    // Node names are random and decide which member watches which, so try several barriers.
    for round in 0..8 {
        // One member is enough to open the barrier, so no `enter` has to wait.
        let barrier = DoubleBarrier::new(&client, &format!("/barrier-{round}"), 1).unwrap();
        let first = barrier.enter().await.unwrap();
        let late = barrier.enter().await.unwrap();
        let mut leaving = pin!(first.leave());
        assert!(timeout(SECOND, &mut leaving).await.is_err());

        // A third member comes and goes. `first` must still wait for `late`.
        drop(barrier.enter().await.unwrap());

        assert!(timeout(SECOND, &mut leaving).await.is_err(), "{round}");
        tokio::try_join!(late.leave(), leaving).unwrap();
    }
}

/// A waiter lists the lock nodes, and then reads those that share its number to learn which are
/// older. Here, some listed node is always deleted before that read. If the waiter started over
/// each time, it would starve.
#[tokio::test(start_paused = true)]
async fn after_sequence_overflow_a_waiter_gets_the_lock_while_later_ones_keep_leaving() {
    let (cluster, client, other) = cluster_and_two_clients().await;
    client.create("/lock", b"").await.unwrap();
    assert!(cluster.set_sequence("/lock", i32::MAX));
    let rival = Lock::new(&other, "/lock").unwrap();
    let guard = rival.acquire().await.unwrap();
    cluster.delay_replies(SECOND);
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut next = pin!(lock.acquire());
    assert!(timeout(MINUTE, &mut next).await.is_err());
    // The rival keeps joining the queue and timing out. Its period of 2/7 s is shorter than the 1 s
    // round trip of `next`, and does not divide it.
    tokio::spawn(async move { while let Ok(None) = rival.acquire_within(SECOND * 2 / 7).or_none().await {} });
    sleep(SECOND).await;

    drop(guard);

    drop(timeout(MINUTE, next).await.unwrap().unwrap());
}

/// A downgrade replaces the writer's node with a reader's. The second writer has listed only the
/// old node, and then finds it deleted. Unless it lists again, it takes the lock beside the reader.
#[tokio::test(start_paused = true)]
async fn after_sequence_overflow_a_writer_does_not_overtake_a_downgrade() {
    let (cluster, client, other) = cluster_and_two_clients().await;
    client.create("/lock", b"").await.unwrap();
    assert!(cluster.set_sequence("/lock", i32::MAX));
    let first = RwLock::new(&other, "/lock").unwrap().write().await.unwrap();
    cluster.delay_replies(SECOND);
    let lock = RwLock::new(&client, "/lock").unwrap();
    let mut second = pin!(lock.write());
    // `second` pipelines its create and its child list, so the server has handled both. The delayed
    // list shows the node of `first`, which the downgrade now replaces.
    assert!(timeout(SECOND / 2, &mut second).await.is_err());

    let reader = first.downgrade().await.unwrap();

    assert!(timeout(MINUTE, &mut second).await.is_err());
    drop(reader);
    drop(timeout(MINUTE, second).await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn dropping_the_future_of_lost_releases_its_waker() {
    struct Task;
    #[expect(clippy::manual_noop_waker, reason = "the test counts its references")]
    impl Wake for Task {
        fn wake(self: Arc<Self>) {}
    }
    let (_cluster, client, _) = cluster_and_two_clients().await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let task = Arc::new(Task);

    // The poll registers a waker, which refers to `task`. The future is dropped with this
    // statement.
    assert!(pin!(guard.lost()).poll(&mut Context::from_waker(&Waker::from(task.clone()))).is_pending());

    assert_eq!(Arc::strong_count(&task), 1);
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_acquires_again_if_the_session_expires_in_its_last_step() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    // The last step of `acquire` deletes the node of the semaphore's internal lock.
    cluster.expire_before(OpCode::Delete);

    let lease = Semaphore::new(&client, "/semaphore", 1).unwrap().acquire().await.unwrap();

    // The expiry has deleted the first lease node. `acquire` has noticed that and started over, so
    // this lease belongs to the next session.
    assert_eq!(lease.status(), LockStatus::Held);
}

/// A waiter normally keeps the semaphore's internal lock, which blocks all later calls. It must not
/// do so while it wants more leases than the maximum, unless the maximum is 0 and no call could
/// succeed anyway.
#[tokio::test(start_paused = true)]
async fn a_call_for_more_leases_than_the_maximum_does_not_block_other_calls() {
    for initial_max in [0_i32, 2] {
        let (_cluster, client, operator) = cluster_and_two_clients().await;
        operator.create("/max", &initial_max.to_be_bytes()).await.unwrap();
        let semaphore = Semaphore::new(&client, "/semaphore", Maximum::Node("/max".into())).unwrap();
        let mut many = pin!(semaphore.acquire_many(3));
        // `many` waits, because 3 exceeds either maximum. At a maximum of 0, it keeps the internal
        // lock, and must release that lock when the maximum rises to 2.
        assert!(timeout(SECOND, &mut many).await.is_err());
        // The maximum alternates between 0 and 2, or is rewritten as 2. Each write wakes `many`,
        // which must keep waiting however often that happens.
        for max in [initial_max, 2].repeat(20) {
            operator.set_data("/max", &max.to_be_bytes()).await.unwrap();
            assert!(timeout(SECOND, &mut many).await.is_err());
        }

        drop(semaphore.acquire_within(SECOND).await.expect("a lease is free"));

        operator.set_data("/max", &3_i32.to_be_bytes()).await.unwrap();
        assert_eq!(timeout(SECOND, many).await.unwrap().unwrap().len(), 3);
    }
}

/// Two calls ask for three leases in all, of a semaphore that has two, so they cannot both win. Nor
/// may both give up on seeing each other's nodes.
#[tokio::test(start_paused = true)]
async fn exactly_one_of_two_tries_wins_if_there_is_room_for_either() {
    let cluster = Cluster::new();
    let one = cluster.connect().await.unwrap();
    let other = cluster.connect().await.unwrap();
    cluster.delay_replies(SECOND / 100);
    // One call asks for both leases, from 40 ms before to 40 ms after another call asks for one.
    for offset in 0..80 {
        // Try an existing path (`/used`, after the first round) and a new one. A new path takes
        // more round trips, in which the two calls interleave.
        for path in ["/used".to_owned(), format!("/new{offset}")] {
            let both = async {
                sleep(Duration::from_millis(offset)).await;
                Semaphore::new(&one, &path, 2).unwrap().acquire_many_now(2).or_none().await.unwrap()
            };
            let single = async {
                sleep(Duration::from_millis(40)).await;
                Semaphore::new(&other, &path, 2).unwrap().acquire_now().or_none().await.unwrap()
            };

            let (both, single) = tokio::join!(both, single);

            assert_ne!(both.is_some(), single.is_some(), "{path} at {offset} ms");
            drop((both, single));
            // Let the background releases finish, so that the next round finds no lease taken.
            sleep(SECOND / 10).await;
        }
    }
}
