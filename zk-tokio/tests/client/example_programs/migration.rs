//! The example `run_once`, in three replicas that start together.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::time::sleep;
use zk_testing::{
    size::sized,
    tokio::{Cluster, Explorer, Fault},
};
use zk_tokio::{Client, recipes::Lock};

use super::examples::run_once::{BoxError, run_once};
use crate::support::cluster::sleep_secs;

const PATH: &str = "/migration";
const MARKER: &str = "/migration/done";

/// The example's function, or a wrong one that the tests must notice.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    Example,
    /// Gives up if the marker's write fails.
    WithoutResend,
    /// Looks for the marker before it has the lock.
    CheckedEarly,
}

impl Form {
    async fn run(self, client: &Client, work: impl Future<Output = Result<(), BoxError>>) -> Result<(), BoxError> {
        if self == Self::Example {
            return run_once(client, PATH, work).await;
        }
        let was_missing = self == Self::CheckedEarly && client.exists(MARKER).await?.is_none();
        let held = Lock::new(client, "/migration/lock")?.acquire().await?;
        if was_missing || client.exists(MARKER).await?.is_none() {
            held.run(work).await??;
            held.transaction().create(MARKER, b"").await?;
        }
        Ok(held.release().await?)
    }
}

/// What all replicas have done.
#[derive(Default)]
struct History {
    begun: AtomicUsize,
    completed: AtomicUsize,
    violations: Mutex<Vec<&'static str>>,
}

/// Runs one replica. The first `failures` attempts of the work fail.
async fn replica(cluster: Cluster, form: Form, failures: usize, history: Arc<History>) {
    let client = loop {
        if let Ok(client) = cluster.connect().await {
            break client;
        }
    };
    let work = || async {
        if cluster.get(MARKER).is_some() {
            history.violations.lock().unwrap().push("began although the marker exists");
        }
        let attempt = history.begun.fetch_add(1, SeqCst);
        // Lets a fault begin during the work.
        _ = client.exists("/").await;
        sleep_secs(1).await;
        if attempt < failures {
            return Err("the work has failed".into());
        }
        history.completed.fetch_add(1, SeqCst);
        Ok(())
    };
    while form.run(&client, work()).await.is_err() {
        sleep(Duration::from_millis(500)).await;
    }
    if cluster.get(MARKER).is_none() || history.completed.load(SeqCst) == 0 {
        history.violations.lock().unwrap().push("returned before the work was done");
    }
    // A fault can keep the server from confirming this.
    _ = client.close().await;
}

/// Runs three replicas, and returns how often the work has begun.
async fn migrate(cluster: Cluster, form: Form, failures: usize) -> Result<usize, BoxError> {
    let history = Arc::new(History::default());
    let replicas = ["a", "b", "c"].map(|name| {
        let history = history.clone();
        cluster.process(name, move |cluster| replica(cluster, form, failures, history.clone()))
    });
    for replica in replicas {
        replica.await?;
    }
    if let Some(violation) = history.violations.lock().unwrap().first() {
        return Err(format!("a replica {violation}").into());
    }
    Ok(history.begun.load(SeqCst))
}

async fn migrate_without_repetition(cluster: Cluster, form: Form, failures: usize) -> Result<(), BoxError> {
    let begun = migrate(cluster, form, failures).await?;
    if begun != 1 + failures {
        return Err(format!("a replica repeated the work, which began {begun} times").into());
    }
    Ok(())
}

/// Returns an explorer with the faults that cost no lock.
fn with_sessions_kept() -> Explorer {
    [Fault::Expired, Fault::Paused, Fault::Isolated, Fault::Leftover, Fault::Crashed]
        .into_iter()
        .fold(Explorer::new(), Explorer::without)
}

#[test]
fn the_work_runs_once_while_no_lock_is_lost() {
    let test = |cluster| migrate_without_repetition(cluster, Form::Example, 0);
    with_sessions_kept().run(test);
    // Two slow requests in a row can cost the lock.
    with_sessions_kept().without(Fault::Slow).pairs().budget(sized(120, 600)).run(test);
}

#[test]
fn work_that_has_failed_runs_again() {
    with_sessions_kept().run(|cluster| migrate_without_repetition(cluster, Form::Example, 1));
}

#[test]
fn no_replica_returns_before_the_work_is_done_or_begins_it_afterwards() {
    let explorer = Explorer::new().with(Fault::Outage).pairs().budget(sized(200, 1000));
    explorer.run(async |cluster| migrate(cluster, Form::Example, 0).await.map(drop));
}

#[test]
fn the_wrong_forms_repeat_the_work() {
    for form in [Form::WithoutResend, Form::CheckedEarly] {
        let failure = with_sessions_kept().try_run(|cluster| migrate_without_repetition(cluster, form, 0)).unwrap_err();

        assert!(failure.to_string().contains("a replica "), "{form:?}: {failure}");
    }
}
