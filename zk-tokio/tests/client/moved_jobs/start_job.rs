use zk_tokio::recipes::{RetryPolicy, Transaction, transact};
use zk_tokio::{Client, Error};

/// Moves the waiting job, unless one is still running. Returns whether it did.
async fn start_job(client: &Client) -> Result<bool, Error> {
    let move_job = async |nodes: &mut Transaction| {
        // The next `/jobs/waiting` has version 0 again, so it would look unchanged. Every deleter
        // of that node therefore also writes `/jobs`, which is never deleted. Read `/jobs` first.
        let parent = nodes.read("/jobs").await?.unwrap_or_default();
        let Some(job) = nodes.read("/jobs/waiting").await? else { return Ok(false) };
        if nodes.read("/jobs/running").await?.is_some() {
            return Ok(false);
        }
        nodes.write("/jobs/running", job)?;
        nodes.delete("/jobs/waiting")?;
        nodes.write("/jobs", parent)?;
        Ok(true)
    };
    transact(client, RetryPolicy::default(), move_job).await
}
