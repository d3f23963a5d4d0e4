//! `Client::ended` and `Client::run_until`.

use std::{
    assert_matches,
    future::{pending, ready},
    mem::DropGuard,
};

use tokio::time::{Instant, timeout};
use zk_testing::{TestServer, tokio::Cluster};

use crate::{
    prelude::*,
    support::cluster::{MINUTE, TestResult, child_count, cluster_and_client, explore_with_budget, sleep_secs},
};

async fn hold_lock(client: &Client) -> Result<(), Error> {
    let _held = Lock::new(client, "/lock")?.acquire().await?;
    pending().await
}

#[tokio::test(start_paused = true)]
async fn a_client_ends_at_its_close_but_not_at_an_expiry() -> TestResult {
    let (cluster, client) = cluster_and_client().await;

    cluster.expire_sessions();
    assert!(timeout(MINUTE, client.ended()).await.is_err());

    client.close().await?;
    assert_eq!(*client.ended().await.kind(), ErrorKind::Ended { end: End::Closed, sent: Sent::No });
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_ends_work_that_makes_no_call() -> TestResult {
    let cluster = Cluster::from_builder(TestServer::builder().sasl_user("app", "new").required_sasl())?;
    let client = Builder::new("cluster")?.with_runtime(cluster).connect_lazy();
    // The server refuses a client without a login at its first request.
    client.get_data("/").await.unwrap_err();

    let error = client.run_until(pending::<()>(), pending::<Result<(), Error>>()).await.unwrap_err();

    assert_matches!(error.kind(), ErrorKind::AuthFailed(_), "{error}");
    assert!(client.metrics().to_prometheus().contains("\nzk_ended 1\n"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn work_that_closes_the_client_itself_decides_the_result() {
    for result in [Ok(()), Err(Error::from(ErrorKind::Declined))] {
        let (_cluster, client) = cluster_and_client().await;
        let work = async {
            client.close().await?;
            sleep_secs(1).await;
            result.clone()
        };

        assert_eq!(client.run_until(pending::<()>(), work).await, result);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_drops_the_work_and_then_closes_the_session() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    let state_at_drop = Mutex::new(None);
    let work = async {
        let _notes = DropGuard::new((), |()| *state_at_drop.lock().unwrap() = Some(client.state()));
        hold_lock(&client).await
    };

    client.run_until(sleep_secs(1), work).await?;

    assert!(state_at_drop.into_inner()?.unwrap().is_connected());
    assert!(cluster.sessions().is_empty());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn work_does_not_begin_after_the_stop() -> TestResult {
    let (cluster, client) = cluster_and_client().await;

    client.run_until(ready(()), client.upsert("/a", "")).await?;

    assert_eq!(cluster.get("/a"), None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_error_of_the_work_comes_before_that_of_the_close() -> TestResult {
    for (result, expected) in [(Err("the work has failed"), "the work has failed"), (Ok(()), "close is incomplete")] {
        let (cluster, client) = cluster_and_client().await;
        client.create("/own", "").ephemeral().await?;
        cluster.pause();
        let start = Instant::now();

        let work = async { TestResult::Ok(result?) };
        let error = client.run_until(pending::<()>(), work).await.unwrap_err();

        assert!(error.to_string().starts_with(expected), "{error}");
        assert!(start.elapsed() <= SECOND * 4);
    }
    Ok(())
}

#[test]
fn a_stop_that_returns_ok_has_released_the_lock() {
    explore_with_budget(200, async |cluster: Cluster| -> TestResult {
        let client = cluster.connect().await?;
        let mut last_session = None;
        let stop = async {
            sleep_secs(60).await;
            last_session = client.session();
        };

        let result = client.run_until(stop, hold_lock(&client)).await;

        if let Err(error) = result {
            assert_matches!(error.kind(), ErrorKind::CloseIncomplete { .. }, "{error}");
            return Ok(());
        }
        // A server can report an expiry before it deletes that session's node (`Fault::Leftover`).
        // That confirms the end of the session, which is all that `close` waits for.
        let metrics = client.metrics();
        let nodes_left = child_count(&cluster, "/lock") as u64;
        assert!(nodes_left <= metrics.expired, "{nodes_left} nodes are left");
        let has_last_session_expired = metrics.expired == metrics.sessions;
        if !has_last_session_expired {
            assert!(cluster.sessions().iter().all(|left| Some(left.id) != last_session || left.ephemerals.is_empty()));
        }
        Ok(())
    });
}
