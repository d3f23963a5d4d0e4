//! Baselines for the recipes: workers that make a few plain calls and handle no failure. They show
//! the throughput that the round trips allow.
//!
//! A run has `worker.total` workers, numbered from 0. They share the node `worker.path`.

use bench_harness::SMALL_DATA;
use tokio::join;
use zk_tokio::{
    Client, ErrorCode, OneShotWatcher,
    code::CreateMode,
    path,
    request::{Create2, Op},
};

use crate::{Result, Worker, count_operations};

/// Acquires and releases a lock in a loop.
///
/// A waiter watches the two nodes ahead of its own. When the earlier one is deleted, the waiter
/// lists the children to confirm that only its predecessor is left. So it holds the lock as soon as
/// the predecessor's node is deleted, without another request.
pub(crate) async fn lock(Worker { client, path, .. }: Worker) -> Result {
    let prefix = format!("{path}/lock-");
    loop {
        // Both requests share one round trip. The create is sent first, and a session's requests
        // run in order, so the list has every node that is ahead of the new one.
        let create = client.create(&prefix, b"").mode(CreateMode::EphemeralSequential);
        let (created, names) = join!(create.into_future(), sorted_children(&client, &path));
        let (own, _) = created?;
        wait_until_first(&client, &path, path::name(&own), names?).await?;
        client.delete(&own).await?;
        count_operations(1);
    }
}

/// Waits until no node is ahead of `own_name`. `names` are the sorted children of `lock`.
///
/// No worker gives up waiting, so nodes are deleted in order and the predecessor never changes.
/// With the nodes 1, 2 and 3, the owner of 3 watches 2, waits for 1, lists again, and waits for 2.
async fn wait_until_first(client: &Client, lock: &str, own_name: &str, mut names: Vec<String>) -> Result {
    names.retain(|name| name.as_str() < own_name);
    let Some(predecessor) = names.last() else { return Ok(()) };
    let predecessor_watch = watch(client, lock, predecessor);
    while let [.., two_ahead, _predecessor] = names.as_slice() {
        wait_for_deletion(watch(client, lock, two_ahead)).await?;
        names = sorted_children(client, lock).await?;
        names.retain(|name| name.as_str() < own_name);
    }
    wait_for_deletion(predecessor_watch).await
}

/// Sends a read that watches a node. Its result is `None` if the node is gone.
fn watch(client: &Client, parent: &str, name: &str) -> impl Future<Output = Result<Option<OneShotWatcher>>> + use<> {
    let read = client.get_data(&format!("{parent}/{name}")).watch().send();
    async {
        match read.await {
            Ok((_, _, watcher)) => Ok(Some(watcher)),
            Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

async fn wait_for_deletion(watch: impl Future<Output = Result<Option<OneShotWatcher>>>) -> Result {
    if let Some(watcher) = watch.await? {
        watcher.changed().await?;
    }
    Ok(())
}

async fn sorted_children(client: &Client, path: &str) -> Result<Vec<String>> {
    let mut names: Vec<String> = client.get_children(path).await?.0.iter().map(String::from).collect();
    names.sort_unstable();
    Ok(names)
}

/// An item of a work queue.
struct Item {
    /// The path of the node with the data.
    entry: String,
    /// The path of the ephemeral node that marks the item as taken.
    claim: String,
}

/// Lists the items of a work queue, in the order of their ten-digit sequence suffixes.
async fn items(Worker { client, path, .. }: &Worker) -> Result<Vec<Item>> {
    let (names, _) = client.get_children(&format!("{path}/entries")).await?;
    let mut names: Vec<&str> = names.iter().collect();
    names.sort_unstable_by_key(|name| &name[name.len() - 10..]);
    let item = |name| Item { entry: format!("{path}/entries/{name}"), claim: format!("{path}/taken/{name}") };
    Ok(names.into_iter().map(item).collect())
}

fn ephemeral(path: &str) -> Op<'_> {
    let mut create = Create2::new(path, b"");
    create.mode = CreateMode::Ephemeral;
    Op::Create(create)
}

/// Takes the items in order, always claiming the first free one.
///
/// The other workers hold at most one item each, so the worker tries the next `worker.total` items.
/// It pipelines one claim transaction per item, but must get only one item. So each transaction
/// also creates the same `marker` node: once one has succeeded, the others fail with `NodeExists`.
pub(crate) async fn work_in_order(worker: Worker) -> Result {
    let client = &worker.client;
    let items = items(&worker).await?;
    let marker = format!("{}/worker-{}", worker.path, worker.number);
    let mut rest = &items[..];
    while !rest.is_empty() {
        let candidates = &rest[..worker.total.min(rest.len())];
        // Finishing an item deletes its entry and its claim. `check` requires the entry to exist,
        // in any version (`None`), so that a finished item is not claimed again.
        let attempt = |item: &Item| {
            client.multi().check(&item.entry, None).op(ephemeral(&item.claim)).op(ephemeral(&marker)).send()
        };
        let attempts: Vec<_> = candidates.iter().map(attempt).collect();
        // With one candidate, the read need not wait for the claim.
        let early_read = (candidates.len() == 1).then(|| client.get_data(&candidates[0].entry).send());
        let mut claimed = None;
        for (index, attempt) in attempts.into_iter().enumerate() {
            if attempt.await.is_ok() {
                claimed = Some(index);
            }
        }
        let Some(index) = claimed else {
            // Other workers have taken all candidates.
            rest = &rest[candidates.len()..];
            continue;
        };
        rest = &rest[index + 1..];
        let Item { entry, claim } = &candidates[index];
        // A real consumer needs the data, so the baseline pays for reading it too.
        let read = early_read.unwrap_or_else(|| client.get_data(entry).send());
        read.await?;
        client.multi().delete(entry, None).delete(claim, None).delete(&marker, None).await?;
        count_operations(1);
    }
    Ok(())
}

/// Takes the worker's own share of the items, so that no claim fails.
pub(crate) async fn work_in_shares(worker: Worker) -> Result {
    let client = &worker.client;
    let items = items(&worker).await?;
    for Item { entry, claim } in items.iter().skip(worker.number).step_by(worker.total) {
        let claimed = client.create(claim, b"").ephemeral().send();
        let read = client.get_data(entry).send();
        claimed.await?;
        read.await?;
        client.multi().delete(entry, None).delete(claim, None).await?;
        count_operations(1);
    }
    Ok(())
}

/// Writes the worker's node with one request for each write.
pub(crate) async fn plain_writes(worker: Worker) -> Result {
    let node = format!("{}/{}", worker.path, worker.number);
    loop {
        worker.client.set_data(&node, &SMALL_DATA).await?;
        count_operations(1);
    }
}

/// The first worker writes the nodes of all workers in one transaction.
pub(crate) async fn writes_in_one_transaction(worker: Worker) -> Result {
    if worker.number > 0 {
        return Ok(());
    }
    let nodes: Vec<String> = (0..worker.total).map(|number| format!("{}/{number}", worker.path)).collect();
    loop {
        worker.client.multi().ops(nodes.iter().map(|node| Op::set_data(node, &SMALL_DATA, None))).await?;
        count_operations(nodes.len());
    }
}
