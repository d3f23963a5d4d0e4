//! Edge cases of locks, elections, semaphores and barriers, and of the session deadline on which
//! their holders rely.
//!
//! After a *sequence overflow*, several lock nodes have the number `i32::MAX`, so their names no
//! longer show which contender came first.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use zk_tokio::{
    Error, ErrorCode, State,
    code::OpCode,
    recipes::{DoubleBarrier, LeaderLatch, Lock, LockStatus, Loss, Maximum, Partitioner, RwLock, Semaphore},
};

use super::{MINUTE, SECOND, begin_outage, cluster_and_two_clients};

#[tokio::test(start_paused = true)]
async fn holders_give_up_when_bytes_arrive_but_no_recent_request_is_answered() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    candidate.gained().await.unwrap();

    let mut replies = Vec::new();
    // Replies keep arriving, so the connection stays up. But they answer ever older requests, so
    // `valid_until` eventually passes, and the holders must presume that the session has expired.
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
async fn members_leave_a_double_barrier_only_after_those_that_entered_late() {
    let (_cluster, client, _) = cluster_and_two_clients().await;
    // Node names are random and decide which member watches which, so try several barriers.
    for round in 0..8 {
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

#[tokio::test(start_paused = true)]
async fn after_sequence_overflow_a_waiter_gets_the_lock_while_later_ones_keep_leaving() {
    let (cluster, client, other) = cluster_and_two_clients().await;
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
    let (cluster, client, other) = cluster_and_two_clients().await;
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
async fn a_deposed_leader_does_not_proclaim_in_its_successors_node() {
    let (_cluster, client, operator) = cluster_and_two_clients().await;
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
    let (_cluster, client, _) = cluster_and_two_clients().await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let task = Arc::new(Task);

    assert!(pin!(guard.lost()).poll(&mut Context::from_waker(&Waker::from(task.clone()))).is_pending());

    assert_eq!(Arc::strong_count(&task), 1);
}

#[tokio::test(start_paused = true)]
async fn a_lost_partition_is_released_during_an_outage() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    let member = Partitioner::new(&client, "/partitions", ["p0", "p1"]).unwrap().join("a").unwrap();
    let in_doubt_partition = member.next().await.unwrap();
    let lost_partition = member.next().await.unwrap();
    begin_outage(&cluster);

    assert_eq!(timeout(MINUTE, in_doubt_partition.release()).await, Ok(Ok(())));
    lost_partition.ended().await;
    assert_eq!(timeout(SECOND, lost_partition.release()).await, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_valid_although_the_session_expires_at_the_end_of_acquire() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    // The last step of `acquire` deletes the node of the semaphore's internal lock.
    cluster.expire_before(OpCode::Delete);

    let lease = Semaphore::new(&client, "/semaphore", 1).unwrap().acquire().await.unwrap();

    assert_eq!(lease.status(), LockStatus::Held);
}

#[tokio::test(start_paused = true)]
async fn a_call_for_more_leases_than_the_maximum_lets_others_pass() {
    for initial_max in [0_i32, 2] {
        let (_cluster, client, operator) = cluster_and_two_clients().await;
        operator.create("/max", &initial_max.to_be_bytes()).await.unwrap();
        let semaphore = Semaphore::new(&client, "/semaphore", Maximum::Node("/max".into())).unwrap();
        let mut many = pin!(semaphore.acquire_many(3));
        assert!(timeout(SECOND, &mut many).await.is_err());
        // The maximum is rewritten many times, but stays below 3.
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
async fn a_resumed_session_relies_on_no_longer_timeout_than_it_was_created_with() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    let ticket = client.detach().unwrap();
    let longer = zk_tokio::builder("cluster").unwrap().session_timeout(ticket.timeout * 3).resume(ticket.clone());

    let resumed = cluster.connect_with(longer).await.unwrap();

    assert_eq!(resumed.session(), Some(ticket.session));
    assert!(resumed.valid_until().unwrap() < resumed.driver_time() + ticket.timeout);
}
