//! Conformance scenarios for [`run_every`] and [`run_once`].

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use zk_proto::{
    client::Error,
    recipes::{LockGuard, Turn, run_every, run_once},
};

use crate::conformance::{TestContext, losing_replies, with_timeout};

/// Leaves time for the first retry, which comes after 2 s.
const PERIOD: Duration = Duration::from_secs(3);

pub async fn each_period_succeeds_once_and_a_failed_attempt_is_retried(context: TestContext) {
    let observer = context.client().await;
    observer.create("/successes", "").await.unwrap();
    let turns = Arc::new(Mutex::new(Vec::new()));
    let mut hosts = Vec::new();
    for _ in 0..2 {
        let (client, observer, turns) = (context.client().await, observer.clone(), turns.clone());
        hosts.push(context.spawn(async move {
            let job = async |turn: &Turn| {
                let is_first = {
                    let mut turns = turns.lock().unwrap();
                    turns.push((turn.start, turn.attempt, turn.last_done));
                    turns.len() == 1
                };
                if is_first {
                    return Err("the first attempt fails".to_owned());
                }
                let written = turn.held().transaction().set_data("/successes", "", None).await;
                written.map(drop).map_err(|error| error.to_string())
            };
            let two_successes = async {
                while let (Some(stat), watcher) = observer.exists("/successes").watch().await.unwrap()
                    && stat.version < 2
                {
                    watcher.changed().await.unwrap();
                }
            };
            client.run_until(two_successes, run_every(&client, "/report", PERIOD, job)).await
        }));
    }

    for host in hosts {
        with_timeout(host).await.unwrap();
    }

    let turns = turns.lock().unwrap();
    let [(failed, 1, None), (first, attempt, None), (second, 1, last_done), ..] = turns[..] else {
        panic!("{turns:?}")
    };
    // The period of the failed attempt may have ended before its retry.
    assert_eq!(attempt, if first == failed { 2 } else { 1 }, "{turns:?}");
    assert!(second >= first + PERIOD && last_done == Some(first), "{turns:?}");
}

pub async fn a_single_job_runs_in_one_client_while_the_others_wait(context: TestContext) {
    let mut replicas = Vec::new();
    for _ in 0..3 {
        let client = context.client().await;
        replicas.push(context.spawn(async move {
            let job = async |held: &LockGuard| {
                held.run_blocking(|hold| hold.sleep(Duration::from_millis(100))).await.unwrap();
                // A second run would fail with `NodeExists`.
                held.transaction().create("/schema", "7").await.map(drop)
            };
            run_once(&client, "/migrations/7", job).await?;
            client.get_data("/schema").await
        }));
    }

    for replica in replicas {
        assert_eq!(with_timeout(replica).await.unwrap().0, "7");
    }
}

pub async fn a_single_job_runs_once_whichever_reply_is_lost(context: TestContext) {
    losing_replies(&context, async |client, root, _| {
        let runs = AtomicU32::new(0);
        let job = async |_: &LockGuard| {
            runs.fetch_add(1, Relaxed);
            Ok::<_, Error>(())
        };

        for _ in 0..2 {
            with_timeout(run_once(&client, &root, job)).await.unwrap();
        }

        assert_eq!(runs.into_inner(), 1);
    })
    .await;
}
