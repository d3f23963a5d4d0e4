//! The calls of one client share a contender for a lock or a semaphore.

use std::{
    pin::pin,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use futures_util::future::join_all;
use tokio::{
    spawn,
    time::{Instant, sleep, timeout},
};
use zk_proto::{
    Client, ErrorKind,
    recipes::{Lock, LockStatus, Loss, Queue, RwLock, Semaphore, SemaphoreLayout, TimeLease, ensure_path},
};
use zk_testing::tokio::Cluster;

use crate::support::{
    cluster::{MINUTE, SECOND},
    fleet::{SESSION_TIMEOUT, connect},
};

const ROUND_TRIP: Duration = Duration::from_millis(10);

async fn two_clients() -> (Cluster, Client, Client) {
    let cluster = Cluster::new();
    let (client, rival) = (connect(&cluster).await, connect(&cluster).await);
    ensure_path(&client, "/l", None).await.unwrap();
    cluster.delay_replies(ROUND_TRIP);
    (cluster, client, rival)
}

fn lock(client: &Client) -> Lock {
    Lock::new(client, "/l").unwrap()
}

fn requests(cluster: &Cluster) -> u64 {
    cluster.requests().values().sum()
}

#[tokio::test(start_paused = true)]
async fn tasks_get_a_lock_in_order_with_one_node_and_one_round_trip_each() {
    const TASKS: u32 = 100;
    let (cluster, client, _rival) = two_clients().await;
    let (start, requests_before) = (Instant::now(), requests(&cluster));

    let tokens = join_all((0..TASKS).map(async |_| {
        let guard = lock(&client).acquire().await.unwrap();
        assert_eq!(cluster.children("/l").unwrap().len(), 1);
        let token = guard.fencing_token();
        guard.release().await.unwrap();
        token
    }))
    .await;

    assert!(tokens.is_sorted_by(|earlier, later| earlier < later));
    assert!(start.elapsed() < ROUND_TRIP * TASKS * 5 / 4, "{:?}", start.elapsed());
    assert!(requests(&cluster) - requests_before <= 4 * u64::from(TASKS) + 2);
}

#[tokio::test(start_paused = true)]
async fn clients_take_turns() {
    let (_cluster, client, rival) = two_clients().await;
    let holders = Mutex::new(String::new());
    let hold = async |client: &Client, name| {
        let _guard = lock(client).acquire().await.unwrap();
        holders.lock().unwrap().push(name);
        sleep(SECOND).await;
    };

    join_all("aaaabbb".chars().map(|name| hold(if name == 'a' { &client } else { &rival }, name))).await;

    assert_eq!(*holders.lock().unwrap(), "abababa");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_times_out_leaves_its_place_to_the_next() {
    let (cluster, client, rival) = two_clients().await;
    let held = lock(&rival).acquire().await.unwrap();
    let (timed, patient, late) = (lock(&client), lock(&client), lock(&connect(&cluster).await));
    let timed = spawn(async move { timed.acquire_within(2 * SECOND).or_none().await });
    let patient = spawn(async move { patient.acquire().await });
    sleep(SECOND).await;
    let _late = spawn(async move { late.acquire().await });
    assert!(timed.await.unwrap().unwrap().is_none());

    drop(held);

    timeout(SECOND, patient).await.unwrap().unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn calls_behind_their_own_client_are_told_that_it_is_busy() {
    let (_cluster, client, _rival) = two_clients().await;
    let (lock, semaphore) = (lock(&client), Semaphore::new(&client, "/s", 1).unwrap());
    let _held = (lock.acquire().await.unwrap(), semaphore.acquire().await.unwrap());

    let for_lock = join_all((0..3).map(async |_| lock.acquire_within(SECOND).await.unwrap_err())).await;
    let for_lease = join_all((0..3).map(async |_| semaphore.acquire_within(SECOND).await.unwrap_err())).await;

    assert!(for_lock.iter().chain(&for_lease).all(|error| matches!(error.kind(), ErrorKind::NotAcquired { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_stalled_server_does_not_make_a_free_semaphore_look_busy() {
    let (cluster, client, _rival) = two_clients().await;
    let semaphore = Semaphore::new(&client, "/s", 50).unwrap();
    let calls = join_all((0..200).map(async |number| {
        sleep(ROUND_TRIP * number).await;
        semaphore.acquire_within(SECOND / 4).await.err()
    }));
    let stall = async {
        sleep(SECOND).await;
        cluster.pause();
    };

    let (errors, ()) = tokio::join!(calls, stall);

    let errors = Vec::from_iter(errors.into_iter().flatten());
    assert!(errors.len() >= 100, "{}", errors.len());
    assert!(errors.iter().all(|error| matches!(error.kind(), ErrorKind::TimedOut { .. })), "{errors:?}");
}

#[tokio::test(start_paused = true)]
async fn a_try_does_not_overtake_a_waiting_call_of_its_client() {
    let (_cluster, client, _rival) = two_clients().await;
    let lock = lock(&client);
    let held = lock.acquire().await.unwrap();
    let mut waiting = pin!(lock.acquire());
    timeout(SECOND, &mut waiting).await.unwrap_err();
    held.release().await.unwrap();

    assert!(lock.acquire_now().or_none().await.unwrap().is_none());

    waiting.await.unwrap().release().await.unwrap();
    assert!(lock.acquire_now().or_none().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_kept_guard_whose_node_is_gone_blocks_no_call_of_its_client() {
    let (cluster, client, operator) = two_clients().await;
    let lock = lock(&client);
    let removed = lock.acquire().await.unwrap();
    operator.delete(removed.path()).await.unwrap();

    let expired = timeout(SECOND, lock.acquire()).await.unwrap().unwrap();
    let mut waiting = pin!(lock.acquire());
    timeout(SECOND, &mut waiting).await.unwrap_err();
    cluster.expire_session(expired.session());
    let guard = timeout(MINUTE, waiting).await.unwrap().unwrap();

    assert_eq!(removed.status(), LockStatus::Lost(Loss::Removed));
    assert_eq!(expired.status(), LockStatus::Lost(Loss::SessionOver));
    assert_eq!(guard.status(), LockStatus::Held);
}

#[tokio::test(start_paused = true)]
async fn each_guard_has_the_data_and_chroot_of_its_own_call() {
    let (_cluster, client, rival) = two_clients().await;
    let held = lock(&rival).acquire().await.unwrap();
    let (timed, other_data) = (lock(&client).data("timed"), lock(&client).data("other"));
    let other_root = Lock::new(&client.chroot("/l").unwrap(), "/").unwrap().data("timed");
    let timed = spawn(async move { timed.acquire_within(SECOND).or_none().await });
    let other_data = spawn(async move { other_data.acquire().await });
    let other_root = spawn(async move { other_root.acquire().await });
    assert!(timed.await.unwrap().unwrap().is_none());

    drop(held);

    let guard = other_data.await.unwrap().unwrap();
    assert_eq!(client.get_data(guard.path()).await.unwrap().0, "other");
    drop(guard);
    let guard = other_root.await.unwrap().unwrap();
    assert!(client.exists(&format!("/l{}", guard.path())).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_foreign_contender_fails_all_waiting_calls_within_two_timeouts() {
    let (_cluster, client, rival) = two_clients().await;
    let _reader = RwLock::new(&rival, "/l").unwrap().read().await.unwrap();

    let calls = join_all((0..20).map(async |_| lock(&client).acquire().await.unwrap_err()));
    let errors = timeout(2 * SESSION_TIMEOUT + SECOND, calls).await.unwrap();

    assert!(errors.iter().all(|error| matches!(error.kind(), ErrorKind::ForeignContender { .. })));
}

#[tokio::test(start_paused = true)]
async fn queued_writers_are_not_separated_by_later_readers() {
    let (_cluster, client, rival) = two_clients().await;
    let (writers, readers) = (RwLock::new(&client, "/l").unwrap(), RwLock::new(&rival, "/l").unwrap());
    let read_for_ever = async {
        loop {
            let _guard = readers.read().await.unwrap();
            sleep(SECOND).await;
        }
    };
    let writes = join_all((0..20).map(async |_| drop(writers.write_within(3 * SECOND).await.unwrap())));

    tokio::select! {
        _ = read_for_ever => {}
        _ = writes => {}
    }
}

#[tokio::test(start_paused = true)]
async fn one_turn_gets_the_leases_of_all_calls_that_fit_in_order() {
    for layout in [SemaphoreLayout::Curator, SemaphoreLayout::Kazoo] {
        let (_cluster, client, _rival) = two_clients().await;
        let semaphore = Semaphore::new(&client, "/s", 50).unwrap().layout(layout);
        let served = Arc::new(Mutex::new(Vec::new()));

        // The call for five leases does not fit, so the one behind it must wait too.
        for (number, count) in [2; 23].into_iter().chain([5, 1]).enumerate() {
            let (semaphore, served) = (semaphore.clone(), served.clone());
            spawn(async move {
                let leases = semaphore.acquire_many(count).await.unwrap();
                served.lock().unwrap().push((number, leases));
            });
        }
        sleep(20 * ROUND_TRIP).await;
        let numbers = || Vec::from_iter(served.lock().unwrap().iter().map(|(number, _)| *number));
        assert_eq!(numbers(), Vec::from_iter(0..23), "{layout:?}");

        served.lock().unwrap().clear();
        sleep(20 * ROUND_TRIP).await;
        assert_eq!(numbers(), [23, 24], "{layout:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_for_many_leases_does_not_block_a_smaller_one() {
    for layout in [SemaphoreLayout::Curator, SemaphoreLayout::Kazoo] {
        let (_cluster, client, _rival) = two_clients().await;
        let semaphore = Semaphore::new(&client, "/s", 4).unwrap().layout(layout);
        let _held = semaphore.acquire_many(2).await.unwrap();

        let large = semaphore.acquire_many_within(3, SECOND).or_none();
        let (large, small) = tokio::join!(biased; large, timeout(2 * SECOND, semaphore.acquire()));

        assert!(large.unwrap().is_none());
        let _lease = small.unwrap().unwrap();
        assert_eq!(semaphore.leases().await.unwrap().len(), 3, "{layout:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unpolled_call_keeps_only_its_own_leases() {
    let (_cluster, client, rival) = two_clients().await;
    let (own, other) = (Semaphore::new(&client, "/s", 5).unwrap(), Semaphore::new(&rival, "/s", 5).unwrap());
    let all = other.acquire_many(5).await.unwrap();
    let mut unpolled = Box::pin(own.acquire());
    timeout(SECOND, &mut unpolled).await.unwrap_err();

    drop(all);

    let rest = timeout(SECOND, async { (other.acquire_many(3).await.unwrap(), own.acquire().await.unwrap()) }).await;
    assert!(rest.is_ok());
    assert!(other.acquire_now().or_none().await.unwrap().is_none());
    drop(unpolled);
    drop(timeout(SECOND, other.acquire()).await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn an_unpolled_try_or_time_lease_keeps_no_internal_lock() {
    for round_trips in 0..12 {
        let (_cluster, client, rival) = two_clients().await;
        let (own, other) = (Semaphore::new(&client, "/s", 5).unwrap(), Semaphore::new(&rival, "/s", 5).unwrap());
        let lease = |client, holder| TimeLease::new(client, "/t", holder, SystemTime::now).unwrap();
        let (own_lease, other_lease) = (lease(&client, "own"), lease(&rival, "other"));
        let mut unpolled = pin!(async { tokio::join!(own.acquire_many_now(2).or_none(), own_lease.give_up()) });
        _ = timeout(ROUND_TRIP * round_trips + ROUND_TRIP / 2, &mut unpolled).await;

        drop(timeout(SECOND, other.acquire()).await.unwrap().unwrap());
        timeout(SECOND, other_lease.obtain_now(MINUTE).or_none()).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_unpolled_take_loses_its_turn_and_finishes_later() {
    for round_trips in 0..12 {
        let (_cluster, client, rival) = two_clients().await;
        let queue = |client| Queue::new(client, "/q").unwrap().in_turn();
        let (own, other) = (queue(&client), queue(&rival));
        let mut unpolled = pin!(own.take());
        timeout(ROUND_TRIP * round_trips + ROUND_TRIP / 2, &mut unpolled).await.unwrap_err();

        other.put(b"first").await.unwrap();
        assert_eq!(timeout(3 * SECOND, other.take()).await.unwrap().unwrap().into_item().data(), "first");

        other.put(b"second").await.unwrap();
        assert_eq!(timeout(SECOND, unpolled).await.unwrap().unwrap().into_item().data(), "second");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_take_keeps_its_turn() {
    let (_cluster, client, rival) = two_clients().await;
    let queue = Queue::new(&client, "/q").unwrap().in_turn();
    let _take = spawn(async move { queue.take().await });

    sleep(MINUTE).await;

    assert!(Lock::new(&rival, "/q-turn").unwrap().acquire_now().or_none().await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_close_fails_waiting_calls_without_delay() {
    let (_cluster, client, rival) = two_clients().await;
    let semaphore = |client| Semaphore::new(client, "/s", 1).unwrap();
    let _held = (lock(&rival).acquire().await.unwrap(), semaphore(&rival).acquire().await.unwrap());
    let for_lock = join_all((0..3).map(async |_| lock(&client).acquire().await.unwrap_err()));
    let for_lease = join_all((0..3).map(async |_| semaphore(&client).acquire().await.unwrap_err()));
    let close = async {
        sleep(SECOND).await;
        client.close().await.unwrap();
    };

    let all = timeout(SECOND + 10 * ROUND_TRIP, async { tokio::join!(for_lock, for_lease, close) });
    let (for_lock, for_lease, ()) = all.await.unwrap();

    assert!(for_lock.iter().chain(&for_lease).all(|error| matches!(error.kind(), ErrorKind::Ended { .. })));
}
