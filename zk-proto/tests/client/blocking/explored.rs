//! Under `explore`, no closure starts beside that of a live session.

use std::{
    mem::DropGuard,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use tokio::{runtime::Handle, time::timeout};
use zk_testing::tokio::{Cluster, Explorer};

use super::connect_with_close_timeout;
use crate::{
    prelude::*,
    support::cluster::{MINUTE, TestResult, explore_pairs, set_up_nodes, sleep_secs},
};

/// Longer than a session timeout, so that each fault can end within one closure.
const WORK_TIME: Duration = Duration::from_secs(25);

/// What the closures use. It records each start beside the work of a live session.
struct Resource {
    cluster: Cluster,
    runtime: Handle,
    users: Mutex<Vec<SessionId>>,
    uses: AtomicU32,
    overlaps: AtomicU32,
}

impl Resource {
    async fn work(&self, session: SessionId) {
        let is_live = |user: &SessionId| self.cluster.sessions().iter().any(|live| live.id == *user);
        // A paused process may start its closure after its own session has expired.
        if is_live(&session) && self.users.lock().unwrap().iter().any(is_live) {
            self.overlaps.fetch_add(1, Relaxed);
        }
        self.uses.fetch_add(1, Relaxed);
        self.users.lock().unwrap().push(session);
        // Ends the use, even if a crash unwinds the thread.
        let _use = DropGuard::new((), |()| self.users.lock().unwrap().retain(|user| *user != session));
        let sleep = {
            let _runtime = self.runtime.enter();
            tokio::time::sleep(WORK_TIME)
        };
        sleep.await;
    }
}

#[derive(Clone, Copy)]
enum Form {
    RunBlocking,
    LeadBlocking,
    /// `run` with work that its future does not own, as with `spawn_blocking`.
    RunDetached,
}

/// Tries to work once. Drops the future, and then the guard or candidate, after `limit` of work.
async fn attempt(client: &Client, resource: Arc<Resource>, form: Form, limit: Duration) -> Option<()> {
    if let Form::LeadBlocking = form {
        let candidate = LeaderLatch::new(client, "/a").unwrap().campaign();
        drop(candidate.gained().await.ok()?);
        let leading = candidate.lead_blocking(move |term, hold| hold.wait(resource.work(term.session())));
        return timeout(limit, leading)
            .await
            .map_or(Some(()), |outcome| matches!(outcome, Ok(LeadOutcome::Done(()))).then_some(()));
    }
    let guard = Lock::new(client, "/a").unwrap().acquire().await.ok()?;
    let session = guard.session();
    let work = async move { resource.work(session).await };
    match form {
        Form::RunDetached => timeout(limit, guard.run(tokio::spawn(work))).await.map_or(Some(()), |ran| ran.ok()?.ok()),
        _ => timeout(limit, guard.run_blocking(|hold| hold.wait(work))).await.map_or(Some(()), Result::ok),
    }
}

/// Runs two processes. The first drops its future after a second, and closes its client.
async fn contend(cluster: Cluster, form: Form) -> TestResult {
    set_up_nodes(&cluster, &[("/a", "")]).await?;
    let resource = Arc::new(Resource {
        cluster: cluster.clone(),
        runtime: Handle::current(),
        users: Mutex::default(),
        uses: 0.into(),
        overlaps: 0.into(),
    });
    let processes = [("impatient", SECOND), ("patient", MINUTE)].map(|(name, limit)| {
        let resource = resource.clone();
        cluster.process(name, move |cluster| {
            let resource = resource.clone();
            async move {
                let client = connect_with_close_timeout(&cluster, MINUTE).await;
                while attempt(&client, resource.clone(), form, limit).await.is_none() {
                    sleep_secs(1).await;
                }
                sleep_secs(5).await;
                _ = client.close().await;
            }
        })
    });
    for process in processes {
        process.await?;
    }
    assert_eq!(resource.overlaps.load(Relaxed), 0, "closures overlap");
    assert!(resource.uses.load(Relaxed) >= 1, "no closure has run");
    Ok(())
}

#[test]
fn closures_of_a_lock_never_overlap() {
    explore_pairs(500, |cluster| contend(cluster, Form::RunBlocking));
}

#[test]
fn closures_of_an_election_never_overlap() {
    explore_pairs(500, |cluster| contend(cluster, Form::LeadBlocking));
}

#[test]
fn work_that_outlives_the_future_of_run_overlaps() {
    let failure = Explorer::new().try_run(|cluster| contend(cluster, Form::RunDetached)).unwrap_err();

    assert!(failure.to_string().contains("closures overlap"), "{failure}");
}
