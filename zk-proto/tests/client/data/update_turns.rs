//! One client's updates of a node take turns.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};
use zk_proto::{
    Client, Error, ErrorKind,
    recipes::{Change, update},
};
use zk_testing::tokio::Cluster;

use crate::support::{cluster::SECOND, fleet::connect};

const ROUND_TRIP: Duration = Duration::from_millis(10);

async fn cluster_and_client() -> (Cluster, Client) {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    client.create("/n", b"").await.unwrap();
    client.set_data("/n", b"0").await.unwrap();
    cluster.delay_replies(ROUND_TRIP);
    (cluster, client)
}

async fn add_one_below(client: &Client, limit: u32) -> Result<(), Error> {
    let add = update(client, "/n", |found| {
        let number: u32 = str::from_utf8(&found.unwrap().data).unwrap().parse().unwrap();
        if number < limit { Change::set((number + 1).to_string()) } else { Change::None }
    });
    add.await.map(drop)
}

async fn stored(client: &Client) -> String {
    String::from_utf8(client.get_data("/n").await.unwrap().0.into()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn concurrent_updates_cost_a_write_each_and_a_read_for_four() {
    for tasks in [10, 300] {
        let (cluster, client) = cluster_and_client().await;
        let requests = || cluster.requests().values().sum::<u64>();
        let (start, requests_before) = (Instant::now(), requests());

        join_all((0..tasks).map(async |_| add_one_below(&client, u32::MAX).await.unwrap())).await;

        assert_eq!(requests() - requests_before, u64::from(tasks + u32::div_ceil(tasks, 4)));
        assert!(start.elapsed() < ROUND_TRIP * tasks * 3 / 2, "{:?}", start.elapsed());
        assert_eq!(stored(&client).await, tasks.to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn an_update_that_skips_its_read_still_sees_the_write_of_another_client() {
    for round_trips in 0..8 {
        let (cluster, client) = cluster_and_client().await;
        let other = connect(&cluster).await;
        let reset = async {
            tokio::time::sleep(ROUND_TRIP * round_trips + ROUND_TRIP / 2).await;
            other.set_data("/n", b"100").await.unwrap().version
        };

        let (version, _) = tokio::join!(reset, join_all((0..10).map(|_| add_one_below(&client, u32::MAX))));

        // The first write of the node and the reset are no updates.
        let updates_before = version - 2;
        assert_eq!(stored(&client).await, (110 - updates_before).to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_backlog_does_not_starve_another() {
    let (cluster, client) = cluster_and_client().await;
    let other = connect(&cluster).await;
    let backlog = join_all((0..1_000).map(|_| add_one_below(&client, u32::MAX)));
    let others_updates = async {
        for _ in 0..20 {
            tokio::time::sleep(ROUND_TRIP * 7 / 2).await;
            add_one_below(&other, u32::MAX).await.unwrap();
        }
    };

    tokio::select! {
        _ = backlog => panic!("the other client had to wait for the whole backlog"),
        () = others_updates => {}
    }
}

#[tokio::test(start_paused = true)]
async fn updates_that_write_nothing_do_not_wait_for_each_other() {
    let (_cluster, client) = cluster_and_client().await;

    let results = timeout(5 * ROUND_TRIP, join_all((0..20).map(|_| add_one_below(&client, 1)))).await.unwrap();

    assert_eq!(results[0], Ok(()));
    assert!(results[1..].iter().all(|result| *result == Err(ErrorKind::Declined.into())));
}

#[tokio::test(start_paused = true)]
async fn unpolled_updates_block_no_other_and_finish_later() {
    let (_cluster, client) = cluster_and_client().await;
    let mut unpolled = Box::pin(join_all((0..100).map(|_| add_one_below(&client, u32::MAX))));
    timeout(ROUND_TRIP / 2, &mut unpolled).await.unwrap_err();

    timeout(SECOND / 4, add_one_below(&client, u32::MAX)).await.unwrap().unwrap();

    assert_eq!(stored(&client).await, "1");
    assert!(unpolled.await.iter().all(Result::is_ok));
    assert_eq!(stored(&client).await, "101");
}

#[tokio::test(start_paused = true)]
async fn updates_still_finish_if_callers_time_out_under_overload() {
    // The node takes four updates in five round trips, so about 800 in the ten seconds.
    for (calls_per_second, at_least) in [(60, 600), (200, 350)] {
        let (_cluster, client) = cluster_and_client().await;
        let calls = (0..10 * calls_per_second).map(async |call| {
            tokio::time::sleep(SECOND * call / calls_per_second).await;
            timeout(SECOND / 4, add_one_below(&client, u32::MAX)).await.is_ok()
        });

        let finished = join_all(calls).await.into_iter().filter(|is_finished| *is_finished).count();

        assert!(finished >= at_least, "{finished} at {calls_per_second} a second");
    }
}
