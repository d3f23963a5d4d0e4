//! Under `explore`, workers that finish their jobs with `ack_with` count each job once.

use zk_testing::tokio::{Cluster, Explorer};

use crate::{
    prelude::*,
    support::cluster::{TestResult, explore_pairs, node_text, set_up_nodes, sleep_secs},
};

const JOBS: [&[u8]; 2] = [b"a", b"b"];

#[derive(Clone, Copy, Default)]
struct Program {
    counts_claims: bool,
    /// Whether each worker also fences with a lock of its own.
    has_shard: bool,
    /// Whether it calls `ack` and then `add`, in place of `ack_with`.
    is_naive: bool,
}

/// A call of `ack_with`. It writes its index in the log to the node `receipt`.
struct Call {
    receipt: String,
    result: Option<Result<(), Error>>,
}

type Log = Arc<Mutex<Vec<Call>>>;

fn queue(client: &Client, program: Program) -> WorkQueue {
    let queue = WorkQueue::new(client, "/jobs").unwrap();
    if program.counts_claims { queue.divert_after(100) } else { queue }
}

fn counter(client: &Client) -> AtomicNumber {
    AtomicNumber::new(client, "/count").unwrap().layout(NumberLayout::Decimal)
}

async fn finish_job(client: &Client, name: &str, program: Program, log: &Log) -> Result<(), Error> {
    let shard = Lock::new(client, &format!("/{name}"))?;
    let shard = &if program.has_shard { Some(shard.acquire().await?) } else { None };
    let (delivery, counter) = (queue(client, program).take().await?, &counter(client));
    if program.is_naive {
        delivery.ack().await?;
        return counter.add(1).await.map(drop);
    }
    let receipt = &format!("/receipt-{}", String::from_utf8_lossy(&delivery.item().data()));
    let index = {
        let mut log = log.lock().unwrap();
        log.push(Call { receipt: receipt.clone(), result: None });
        log.len() - 1
    };
    let count = async |nodes: &mut Transaction| {
        shard.iter().try_for_each(|shard| nodes.fence(shard))?;
        let count = counter.get_in(nodes).await?;
        counter.set_in(nodes, count + 1)?;
        nodes.write(receipt, index.to_string())
    };
    let result = delivery.ack_with(count).await;
    log.lock().unwrap()[index].result = Some(result.clone());
    result
}

async fn run_workers(cluster: Cluster, program: Program) -> TestResult {
    let nodes = [("/count", "0"), ("/receipt-a", ""), ("/receipt-b", ""), ("/one", ""), ("/two", "")];
    let jobs = queue(&set_up_nodes(&cluster, &nodes).await?, program);
    jobs.put_all(&JOBS).await?;
    let log = Log::default();
    for name in ["one", "two"] {
        let log = log.clone();
        cluster.process(name, move |cluster| {
            let log = log.clone();
            async move {
                let client = cluster.connect().await.unwrap();
                loop {
                    if finish_job(&client, name, program, &log).await.is_err() {
                        sleep_secs(1).await;
                    }
                }
            }
        });
    }
    while !jobs.is_empty().await? {
        sleep_secs(20).await;
    }
    // Lets the last calls return.
    sleep_secs(120).await;

    assert_eq!(node_text(&cluster, "/count").as_deref(), Some("2"), "each job counts once");
    for (index, Call { receipt, result }) in log.lock().unwrap().iter().enumerate() {
        let is_applied = node_text(&cluster, receipt) == Some(index.to_string());
        match result {
            Some(Ok(())) => assert!(is_applied, "call {index} has returned a false Ok"),
            Some(Err(error)) if error.is_certainly_not_applied() => assert!(!is_applied, "applied: {error}"),
            // The result is unknown, or the worker has crashed.
            Some(Err(_)) | None => {}
        }
    }
    Ok(())
}

fn explore(counts_claims: bool, has_shard: bool) {
    explore_pairs(400, |cluster| run_workers(cluster, Program { counts_claims, has_shard, is_naive: false }));
}

#[test]
fn each_job_counts_once() {
    explore(false, false);
}

#[test]
fn each_job_counts_once_with_divert_after() {
    explore(true, false);
}

#[test]
fn each_job_counts_once_with_a_second_fence() {
    explore(false, true);
}

#[test]
fn each_job_counts_once_with_divert_after_and_a_second_fence() {
    explore(true, true);
}

#[test]
fn an_ack_and_then_an_add_miscount() {
    let naive = Program { is_naive: true, ..Program::default() };

    let failure = Explorer::new().try_run(|cluster| run_workers(cluster, naive)).unwrap_err();

    assert!(failure.name() != "none" && failure.to_string().contains("each job counts once"), "{failure}");
}
