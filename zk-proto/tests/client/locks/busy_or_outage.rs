//! A call with a time limit reports "busy" only if a server has shown a contender.

use std::{assert_matches, time::Duration};

use tokio::time::sleep;
use zk_proto::{
    client::{Client, Error, ErrorKind},
    recipes::*,
};
use zk_testing::tokio::{Cluster, Explorer};

const SECOND: Duration = Duration::from_secs(1);

async fn error_of<T>(call: AcquireCall<'_, T>) -> Error {
    call.await.err().expect("the call must fail")
}

/// Runs each call that has a time limit, and returns the errors.
async fn errors_within(client: &Client, limit: Duration) -> [Error; 8] {
    let lock = Lock::new(client, "/lock").unwrap();
    let rw_lock = RwLock::new(client, "/rw").unwrap();
    let several = MultiLock::new(client, ["/free", "/lock"]).unwrap();
    let semaphore = Semaphore::new(client, "/semaphore", 2).unwrap();
    let kazoo = Semaphore::new(client, "/kazoo", 1).unwrap().layout(SemaphoreLayout::Kazoo);
    let barrier = DoubleBarrier::new(client, "/barrier", 2).unwrap();
    let errors = tokio::join!(
        error_of(lock.acquire_within(limit)),
        error_of(rw_lock.read_within(limit)),
        error_of(rw_lock.write_within(limit)),
        error_of(several.acquire_within(limit)),
        error_of(semaphore.acquire_within(limit)),
        error_of(semaphore.acquire_many_within(2, limit)),
        error_of(kazoo.acquire_within(limit)),
        error_of(barrier.enter_within(limit)),
    );
    errors.into()
}

async fn hold_all(cluster: &Cluster) -> impl Sized + use<> {
    let client = cluster.connect().await.unwrap();
    (
        Lock::new(&client, "/lock").unwrap().acquire().await.unwrap(),
        RwLock::new(&client, "/rw").unwrap().write().await.unwrap(),
        Semaphore::new(&client, "/semaphore", 2).unwrap().acquire_many(2).await.unwrap(),
        Semaphore::new(&client, "/kazoo", 1).unwrap().layout(SemaphoreLayout::Kazoo).acquire().await.unwrap(),
    )
}

fn stop_servers(cluster: &Cluster) {
    cluster.refuse_connections(true);
    cluster.cut_connections();
}

#[tokio::test(start_paused = true)]
async fn a_call_times_out_if_no_server_answers() {
    for stop in [stop_servers, Cluster::pause] {
        let cluster = Cluster::new();
        let client = cluster.connect().await.unwrap();
        stop(&cluster);

        let errors = errors_within(&client, 5 * SECOND).await;

        assert!(errors.iter().all(|error| matches!(error.kind(), ErrorKind::TimedOut { .. })), "{errors:?}");
        assert!(errors.iter().all(Error::is_transient));
        // The node of a barrier's member may have opened the barrier.
        let [acquires @ .., _barrier] = errors;
        for error in acquires {
            assert!(error.to_string().contains(": not acquired: no server answered within 5s"), "{error}");
            assert!(error.is_certainly_not_applied(), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_has_seen_a_contender_is_not_acquired_despite_a_short_outage() {
    let cluster = Cluster::new();
    let _guards = hold_all(&cluster).await;
    let client = cluster.connect().await.unwrap();
    let outage_at_the_limit = async {
        sleep(5 * SECOND - SECOND / 10).await;
        stop_servers(&cluster);
        sleep(SECOND / 2).await;
        cluster.refuse_connections(false);
    };

    let (errors, ()) = tokio::join!(errors_within(&client, 5 * SECOND), outage_at_the_limit);

    assert!(errors.iter().all(|error| matches!(error.kind(), ErrorKind::NotAcquired { .. })), "{errors:?}");
}

#[tokio::test(start_paused = true)]
async fn a_call_times_out_if_the_contender_may_have_expired_since() {
    let cluster = Cluster::new();
    let _guards = hold_all(&cluster).await;
    let client = cluster.connect().await.unwrap();
    let outage = async {
        sleep(SECOND).await;
        stop_servers(&cluster);
    };

    let (errors, ()) = tokio::join!(errors_within(&client, 120 * SECOND), outage);

    assert!(errors.iter().all(|error| matches!(error.kind(), ErrorKind::TimedOut { .. })), "{errors:?}");
}

#[test]
fn no_fault_makes_a_free_lock_look_busy() {
    Explorer::new().allow_differences().run(|cluster: Cluster| async move {
        let client = cluster.connect().await?;
        if let Err(error) = Lock::new(&client, "/lock")?.acquire_within(SECOND).await {
            assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
        }
        Ok::<_, Error>(())
    });
}
