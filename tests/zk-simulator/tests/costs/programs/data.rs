//! Programs that use counters, updates, tree walks and batched writes.

use std::num::NonZeroU32;

use futures_util::future::try_join_all;
use zk_proto::{
    client::Client,
    recipes::{
        AtomicNumber, BulkWrites, Change, Found, IdAllocator, RetryPolicy, Transaction, TreeWalk, WriteBatcher,
        transact, update,
    },
    request::Op,
};

use super::locks::{repeat_on_contenders, total_repetitions};
use crate::run::{Fallible, NodeBytes, Run, ensure, is_confirmed};

// Fault times, from the start of the measurement.
const MID_WALK_MS: usize = 40;
const MID_WRITES_MS: usize = 22;

pub(super) async fn counter(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, _| {
        run.record_call_outcome(is_confirmed(AtomicNumber::new(client, "/number")?.add(1).await)?);
        Ok(())
    })
    .await?;
    let applied_writes = AtomicNumber::new(&run.unmetered_client, "/number")?.get().await?.try_into()?;
    run.record_missing_writes(total_repetitions(run), applied_writes);
    Ok(())
}

/// Each repetition takes one block of ids.
pub(super) async fn id_allocator(run: &Run) -> Fallible {
    const BLOCK: NonZeroU32 = NonZeroU32::new(50).unwrap();
    repeat_on_contenders(run, async |client, _| {
        let mut ids = IdAllocator::new(AtomicNumber::new(client, "/ids")?, BLOCK);
        for _ in 0..BLOCK.get() {
            run.measure_call(ids.take()).await;
        }
        Ok(())
    })
    .await
}

pub(super) async fn updates(run: &Run) -> Fallible {
    // Each update adds one byte, so the final length is the number of applied updates.
    let append = |found: Option<&Found>| Change::set(vec![0; found.map_or(0, |found| found.data.len()) + 1]);
    repeat_on_contenders(run, async |client, _| {
        run.record_call_outcome(is_confirmed(update(client, "/log", append).await)?);
        Ok(())
    })
    .await?;
    let applied_writes = run.unmetered_client.get_data("/log").await?.0.len();
    run.record_missing_writes(total_repetitions(run), applied_writes);
    Ok(())
}

/// Client `n` swaps the data of nodes `n` and `n + 1`, so each repetition makes two writes.
pub(super) async fn transactions(run: &Run) -> Fallible {
    // Eight clients need nine nodes. Twenty are enough at any `--scale`.
    let paths = run.create_tree(20, NodeBytes(100)).await?;
    repeat_on_contenders(run, async |client, number| {
        let swap = async |nodes: &mut Transaction| {
            let ours = nodes.read(&paths[number]).await?.unwrap_or_default();
            let theirs = nodes.read(&paths[number + 1]).await?.unwrap_or_default();
            nodes.write(&paths[number], theirs)?;
            nodes.write(&paths[number + 1], ours)
        };
        run.record_call_outcome(is_confirmed(transact(client, RetryPolicy::default(), swap).await)?);
        Ok(())
    })
    .await?;
    let applied_writes = sum_of_versions(run, &paths).await?;
    run.record_missing_writes(2 * total_repetitions(run), applied_writes);
    Ok(())
}

/// Returns the number of applied writes to these nodes: each one has raised a data version by one.
async fn sum_of_versions(run: &Run, paths: &[String]) -> Fallible<usize> {
    Ok(try_join_all(paths.iter().map(|path| run.data_write_count(path))).await?.into_iter().sum())
}

pub(super) async fn small_walk(run: &Run, client: &Client) -> Fallible {
    walk(run, client, run.scaled(1_000), NodeBytes(100)).await
}

pub(super) async fn large_walk(run: &Run, client: &Client) -> Fallible {
    walk(run, client, run.scaled(200), NodeBytes(100_000)).await
}

async fn walk(run: &Run, client: &Client, children: usize, size: NodeBytes) -> Fallible {
    run.create_tree(children, size).await?;
    run.start_measuring_with_fault_at_ms(MID_WALK_MS).await;
    let began = run.now();
    let mut walk = TreeWalk::new(client, "/tree")?;
    let mut found = 0;
    while let Some(walked) = walk.next().await {
        found += usize::from(walked?.node.is_ok());
    }
    run.record_wait_since(began);
    // The walk also returns `/tree` itself.
    ensure(found == children + 1, "the walk has missed nodes")
}

pub(super) async fn bulk_writes(run: &Run, client: &Client) -> Fallible {
    let count = run.scaled(2_000);
    let existing = run.child_count("/").await?;
    run.start_measuring_with_fault_at_ms(MID_WRITES_MS).await;
    let began = run.now();
    let creates = (0..count).map(|number| Op::create(format!("/n{number}"), &[0; 1_000]));
    let mut writes = BulkWrites::new(client, creates);
    while let Some(written) = writes.next().await {
        run.record_call_outcome(written.result.is_ok());
    }
    run.record_wait_since(began);
    let applied_writes = run.child_count("/").await? - existing;
    run.record_missing_writes(count, applied_writes);
    Ok(())
}

/// A hundred tasks write ten times each.
pub(super) async fn write_batcher(run: &Run, client: &Client) -> Fallible {
    let paths = run.create_tree(run.scaled(100), NodeBytes(0)).await?;
    let batcher = WriteBatcher::new(client);
    let task = async |path: &String| {
        for _ in 0..10 {
            run.measure_call(batcher.write(Op::set_data(path, &[0; 1_000], None))).await;
        }
        Ok(())
    };
    run.start_measuring_with_fault_at_ms(MID_WRITES_MS).await;
    run.measure_concurrently(&paths, task).await?;
    let applied_writes = sum_of_versions(run, &paths).await?;
    run.record_missing_writes(10 * paths.len(), applied_writes);
    Ok(())
}
