//! A job that must succeed once, such as a migration.

use std::sync::Arc;

use super::{Recording, acquire, fenced, is_retryable, retry};
use crate::{
    client::{Background, Client, Error},
    code::ErrorCode,
    path,
    recipes::{Lock, LockGuard, requests::session::retry_in_session},
};

/// Runs `job` in one process of a fleet, unless it has ever succeeded. Returns when it has
/// succeeded, in this process or in another.
///
/// ```
/// # use zk_proto::{client::{Client, Error}, recipes::run_once};
/// # async fn example(client: Client) -> Result<(), Error> {
/// run_once(&client, "/search/migrations/7", async |held| {
///     held.transaction().set_data("/search/schema", b"7", None).await.map(drop)
/// })
/// .await?;
/// # Ok(())
/// # }
/// ```
///
/// The job runs under a [`Lock`], as in [`LockGuard::run`]. It gets the guard, to
/// [fence](LockGuard::transaction) its writes, or to [block](LockGuard::run_blocking). Each attempt
/// calls a clone of `job`.
///
/// # Failures and cancellation
///
/// **The job must be safe to repeat,** even after it has succeeded: its process can die before it
/// has recorded that.
///
/// * **The job fails.** This call returns its error, and the next waiting process runs the job.
/// * **The lock is lost.** The job is dropped, and this call waits for the lock again. A process
///   that is paused, or whose session has expired, can briefly work beside the next one.
/// * **The connection is lost.** The call waits, whatever the `request_timeout`.
/// * **The future is dropped.** So is the job. If it has already succeeded, the client records that
///   in the background, and [`close`](Client::close) waits for it.
///
/// # On the server
///
/// The lock is at `<path>/lock`, and the empty node `<path>/done` records the success. Once that
/// node exists, a call takes one read. Delete it to let the job run again.
///
/// # Errors
///
/// The job's error. Also fails if `path` is invalid, if the client has ended, or if the server
/// refuses a request, for example with [`NoAuth`](ErrorCode::NoAuth).
#[doc(alias = "migrate", alias = "migration")]
pub async fn run_once<E: From<Error>>(
    client: &Client,
    path: &str,
    job: impl AsyncFnOnce(&LockGuard) -> Result<(), E> + Clone,
) -> Result<(), E> {
    let client = &client.for_recipe();
    let at = || client.at("run_once", path);
    let once = Once::new(client, path).map_err(at())?;
    let mut has_succeeded = false;
    while let Some(guard) = once.acquire_unless_done().await.map_err(at())? {
        // After a success whose lock was lost, only the marker is missing.
        let attempt = (!has_succeeded).then(|| job.clone());
        let work = async {
            if let Some(attempt) = attempt {
                attempt(&guard).await?;
            }
            // Inside `run`, because a `close` in another thread waits for this step.
            Ok::<_, E>(Recording::start(&guard, |client, guard| create_marker(client, guard, once.marker.clone())))
        };
        let recording = match guard.run(work).await {
            Ok(result) => result?,
            Err(_loss) => continue,
        };
        has_succeeded = true;
        if recording.result(client).await.map_err(at())? {
            break;
        }
    }
    Ok(())
}

struct Once<'a> {
    client: &'a Client,
    lock: Lock,
    marker: String,
}

impl<'a> Once<'a> {
    fn new(client: &'a Client, path: &str) -> Result<Self, Error> {
        path::validate(path)?;
        // The lock is beside the marker, so their parent exists while the lock is held.
        Ok(Self { client, lock: Lock::new(client, &path::join(path, "lock"))?, marker: path::join(path, "done") })
    }

    async fn acquire_unless_done(&self) -> Result<Option<Arc<LockGuard>>, Error> {
        if self.is_done().await? {
            return Ok(None);
        }
        let guard = acquire(self.client, &self.lock).await?;
        // Only a read after the acquire is sure to show the previous holder's marker.
        Ok((!self.is_done().await?).then_some(guard))
    }

    async fn is_done(&self) -> Result<bool, Error> {
        Ok(retry(self.client, || self.client.exists(&self.marker)).await?.is_some())
    }
}

/// Returns false if the lock was lost first. The write is fenced, or the marker could tell other
/// processes to go on while the next holder repeats the job.
async fn create_marker(client: Background, guard: Arc<LockGuard>, marker: String) -> Result<bool, Error> {
    match retry_in_session(&client, || fenced(&client, &guard).create(&marker, b"")).await {
        Ok(_) => Ok(true),
        // Only the reply to an earlier attempt was lost.
        Err(error) if error.code() == Some(ErrorCode::NodeExists) => Ok(true),
        Err(error) if is_retryable(&error) => Ok(false),
        Err(error) => Err(error.into_single()),
    }
}
