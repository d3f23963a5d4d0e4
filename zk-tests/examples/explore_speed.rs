//! Measures how fast [`Explorer`] reruns a test with injected faults, and how long a day of virtual
//! time takes. Tests are debug builds, so run it as one:
//!
//! ```text
//! cargo run -q -p zk-tests --example explore_speed
//! ```

use std::{
    error::Error,
    time::{Duration, Instant},
};

use tokio::time::sleep;
use zk_proto::{client::Client, code::ErrorCode, recipes::LeaderLatch};
use zk_testing::tokio::{Cluster, Explorer};

fn main() -> Result<(), Box<dyn Error>> {
    for requests in [1, 10, 50] {
        let start = Instant::now();
        let runs = Explorer::new().try_run(|cluster| create(cluster, requests))?.runs;
        let seconds = start.elapsed().as_secs_f64();
        println!("{requests:2} requests: {runs:3} runs in {seconds:.3} s, {:.0} runs a second", runs as f64 / seconds);
    }

    let start = Instant::now();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build()?;
    let batches = runtime.block_on(lead_for_a_day())?;
    println!("a day of a leader: {batches} batches in {:.3} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// Creates nodes, and retries each request that an injected fault makes fail.
async fn create(cluster: Cluster, nodes: usize) -> Result<(), Box<dyn Error>> {
    let client = cluster.connect().await?;
    for number in 0..nodes {
        let path = format!("/node-{number}");
        // `NodeExists` means that an earlier attempt was applied, and only its reply was lost.
        while client.create(&path, b"").await.is_err_and(|error| error.code() != Some(ErrorCode::NodeExists)) {}
    }
    Ok(())
}

/// Runs a leader that creates one node, a "batch", each minute. Returns the number of batches.
async fn lead_for_a_day() -> Result<usize, Box<dyn Error>> {
    let cluster = Cluster::new();
    tokio::spawn(lead(cluster.connect().await?));
    // Half a minute extra, so that the day's last batch is complete.
    sleep(Duration::from_secs(24 * 60 * 60 + 30)).await;
    Ok(cluster.children("/batches").map_or(0, |names| names.len()))
}

async fn lead(client: Client) -> Result<(), zk_proto::client::Error> {
    let candidate = LeaderLatch::new(&client, "/leader")?.campaign();
    candidate.gained().await?;
    loop {
        sleep(Duration::from_secs(60)).await;
        client.create("/batches/b", b"").sequential().parents().await?;
    }
}
