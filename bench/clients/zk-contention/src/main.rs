//! Workers that compete for a recipe, on tokio with one thread.
//!
//! `client-contention VARIANT ROW HOST:PORT PATH WORKERS` prints `ready` when its workers run. Then
//! it answers each line of stdin with the number of operations so far, until stdin closes.
//!
//! `ROW` is a row of the result table: a recipe with its options. `VARIANT` selects the code:
//! `recipe` (this project's), `baseline` (minimal, without failure handling) or `plain` (one
//! request per write).

mod baselines;
mod recipes;

use std::{env, error::Error, sync::Arc, thread};

use bench_harness::contention::{count_operations, report};
use tokio::{task::JoinSet, time::Instant};
use zk_tokio::{
    Client,
    recipes::{Lock, WriteBatcher},
};

type Result<T = (), E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

struct Worker {
    client: Client,
    /// The node that the runner has prepared.
    path: Arc<str>,
    number: usize,
    /// How many workers there are.
    total: usize,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let args: Vec<String> = env::args().skip(1).collect();
    let [variant, row, server, path, workers] = &args[..] else {
        return Err("usage: client-contention VARIANT ROW HOST:PORT PATH WORKERS".into());
    };
    let total = workers.parse()?;
    let sessions = match row.as_str() {
        "number" | "writes" | "tasks" => 1,
        "peak" => 4,
        // Each worker stands for a separate process.
        _ => total,
    };
    if row.starts_with("jobs") {
        let client = zk_tokio::connect(server).await?;
        thread::spawn(report);
        return recipes::jobs(&client, path, total).await;
    }
    let clients = connect(server, sessions).await?;
    let batcher = WriteBatcher::new(&clients[0]);
    let mut running = JoinSet::new();
    let start = Instant::now();
    for (number, client) in clients.iter().cycle().take(total).cloned().enumerate() {
        let worker = Worker { client, path: path.as_str().into(), number, total };
        match (variant.as_str(), row.as_str()) {
            ("recipe", "lock-default" | "tasks") => running.spawn(recipes::lock(worker, |lock| lock)),
            ("recipe", "lock") => running.spawn(recipes::lock(worker, Lock::fast_handover)),
            ("recipe", "semaphore") => running.spawn(recipes::semaphore(worker)),
            ("recipe", "peak") => running.spawn(recipes::peak(worker, start)),
            ("recipe", "work-queue") => running.spawn(recipes::work_queue(worker, |queue| queue.among(1))),
            ("recipe", "work-queue-among") => running.spawn(recipes::work_queue(worker, |queue| queue)),
            ("recipe", "queue") => running.spawn(recipes::queue(worker)),
            ("recipe", "number") => running.spawn(recipes::number(worker)),
            ("recipe", "writes") => running.spawn(recipes::batched_writes(worker, batcher.clone())),
            ("plain", "writes") => running.spawn(baselines::plain_writes(worker)),
            ("baseline", "lock") => running.spawn(baselines::lock(worker)),
            ("baseline", "work-queue") => running.spawn(baselines::work_in_order(worker)),
            ("baseline", "work-queue-among") => running.spawn(baselines::work_in_shares(worker)),
            ("baseline", "writes") => running.spawn(baselines::writes_in_one_transaction(worker)),
            _ => return Err(format!("no variant {variant} of {row}").into()),
        };
    }
    thread::spawn(report);
    while let Some(ended) = running.join_next().await {
        ended??;
    }
    // The workers have run out of items. `report` ends the process when stdin closes.
    std::future::pending().await
}

async fn connect(server: &str, sessions: usize) -> Result<Vec<Client>> {
    let connect = |server: String| async move { zk_tokio::connect(&server).await };
    let connecting: JoinSet<_> = (0..sessions).map(|_| connect(server.to_owned())).collect();
    Ok(connecting.join_all().await.into_iter().collect::<Result<_, _>>()?)
}
