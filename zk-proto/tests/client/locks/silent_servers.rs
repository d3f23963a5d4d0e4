//! A lock holder whose server falls silent.

use std::assert_matches;

use tokio::time::sleep;
use zk_proto::{
    client::Builder,
    recipes::{Lock, LockStatus},
    session::LossCause,
};
use zk_testing::tokio::Cluster;

use crate::support::cluster::SECOND;

#[tokio::test(start_paused = true)]
async fn last_loss_names_the_server_that_fell_silent_first() {
    let cluster = Cluster::new();
    let client = cluster.connect_with(Builder::new("a,b,c").unwrap()).await.unwrap();
    let guard = Lock::new(&client, "/l").unwrap().acquire().await.unwrap();
    let first = client.server().unwrap();

    // All servers stop answering. The client tries others before the guard is lost, but `last_loss`
    // must name the one that it was connected to.
    cluster.pause();
    guard.lost().await;

    let cause = client.last_loss().unwrap().cause;
    assert_matches!(&cause, LossCause::ServerSilent { server, .. } if *server == first, "{cause}");
}

/// Any client leaves a server that is silent for two thirds of the session timeout. A client that
/// holds a lock leaves earlier if it knows another server, to reconnect before its guard is lost. A
/// guard is not `Held` while its client is disconnected, so the status shows whether the client has
/// left.
#[tokio::test(start_paused = true)]
async fn a_holder_leaves_a_silent_server_early_only_if_it_knows_another() {
    assert_eq!(status_after_silence("a").await, LockStatus::Held);
    assert_ne!(status_after_silence("a,b,c").await, LockStatus::Held);
}

async fn status_after_silence(connect_string: &str) -> LockStatus {
    let cluster = Cluster::new();
    let client = cluster.connect_with(Builder::new(connect_string).unwrap()).await.unwrap();
    let guard = Lock::new(&client, "/l").unwrap().acquire().await.unwrap();

    cluster.pause();
    // Just short of two thirds of the 10 s session timeout, when any client would disconnect.
    sleep(SECOND * 13 / 2).await;

    guard.status()
}
