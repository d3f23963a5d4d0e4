//! Programs for the cost table that use counters, updates, tree walks and batched writes.
//!
//! `run.operator` is a client that no fault affects, and whose requests are not counted.
//! `contend` runs a closure on several concurrent clients, several times ("turns") on each.
//!
//! `run.scaled(n)` multiplies `n` by the run's size factor. `run.create_tree(n, bytes)` creates
//! `/tree` with `n` children. The `note_*` methods record the table's figures: failed calls, the
//! longest wait, and writes that were wanted but not applied.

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

use super::locks::{all_turns, contend};
use crate::run::{Fallible, Run, ensure};

// The times from the start of the measurement to the run's fault, such as a server restart. They
// are chosen so that the fault hits the middle of the work.
const MID_WALK_MS: usize = 40;
const MID_WRITES_MS: usize = 22;

pub(super) async fn counter(run: &Run) -> Fallible {
    contend(run, async |client, _| {
        let is_applied = AtomicNumber::new(client, "/number")?.add(1).await?.applied().is_some();
        run.note_call(is_applied);
        Ok(())
    })
    .await?;
    let applied_writes = AtomicNumber::new(&run.operator, "/number")?.get().await?.try_into()?;
    run.note_writes(all_turns(run), applied_writes);
    Ok(())
}

/// Each turn takes one block of ids.
pub(super) async fn id_allocator(run: &Run) -> Fallible {
    const BLOCK: NonZeroU32 = NonZeroU32::new(50).unwrap();
    contend(run, async |client, _| {
        let mut ids = IdAllocator::new(AtomicNumber::new(client, "/ids")?, BLOCK);
        for _ in 0..BLOCK.get() {
            run.call(ids.take()).await;
        }
        Ok(())
    })
    .await
}

pub(super) async fn updates(run: &Run) -> Fallible {
    // Each update adds one byte, so the final length is the number of applied updates.
    let append = |found: Option<&Found>| Change::set(vec![0; found.map_or(0, |found| found.data.len()) + 1]);
    contend(run, async |client, _| {
        let is_applied = update(client, "/log", append).await?.applied().is_some();
        run.note_call(is_applied);
        Ok(())
    })
    .await?;
    let applied_writes = run.operator.get_data("/log").await?.0.len();
    run.note_writes(all_turns(run), applied_writes);
    Ok(())
}

/// Client `n` swaps the data of nodes `n` and `n + 1`, so each turn makes two writes.
pub(super) async fn transactions(run: &Run) -> Fallible {
    let paths = run.create_tree(20, 100).await?;
    contend(run, async |client, number| {
        let swap = async |nodes: &mut Transaction| {
            let ours = nodes.read(&paths[number]).await?.unwrap_or_default();
            let theirs = nodes.read(&paths[number + 1]).await?.unwrap_or_default();
            nodes.write(&paths[number], theirs)?;
            nodes.write(&paths[number + 1], ours)
        };
        let is_applied = transact(client, RetryPolicy::default(), swap).await?.applied().is_some();
        run.note_call(is_applied);
        Ok(())
    })
    .await?;
    let applied_writes = sum_of_versions(run, &paths).await?;
    run.note_writes(2 * all_turns(run), applied_writes);
    Ok(())
}

async fn sum_of_versions(run: &Run, paths: &[String]) -> Fallible<usize> {
    Ok(try_join_all(paths.iter().map(|path| run.version(path))).await?.into_iter().sum())
}

pub(super) async fn small_walk(run: &Run, client: &Client) -> Fallible {
    walk(run, client, run.scaled(1_000), 100).await
}

pub(super) async fn large_walk(run: &Run, client: &Client) -> Fallible {
    walk(run, client, run.scaled(200), 100_000).await
}

async fn walk(run: &Run, client: &Client, children: usize, bytes: usize) -> Fallible {
    run.create_tree(children, bytes).await?;
    run.begin_with_fault_after_ms(MID_WALK_MS).await;
    let began = run.now();
    let mut walk = TreeWalk::new(client, "/tree")?;
    let mut found = 0;
    while let Some(walked) = walk.next().await {
        found += usize::from(walked?.node.is_ok());
    }
    run.note_wait(began);
    // The walk also returns `/tree` itself.
    ensure(found == children + 1, "the walk has missed nodes")
}

pub(super) async fn bulk_writes(run: &Run, client: &Client) -> Fallible {
    let count = run.scaled(2_000);
    let existing = run.child_count("/").await?;
    run.begin_with_fault_after_ms(MID_WRITES_MS).await;
    let began = run.now();
    let creates = (0..count).map(|number| Op::create(format!("/n{number}"), &[0; 1_000]));
    let mut writes = BulkWrites::new(client, creates);
    while let Some(written) = writes.next().await {
        run.note_call(written.result.is_ok());
    }
    run.note_wait(began);
    let applied_writes = run.child_count("/").await? - existing;
    run.note_writes(count, applied_writes);
    Ok(())
}

/// A hundred tasks write ten times each.
pub(super) async fn write_batcher(run: &Run, client: &Client) -> Fallible {
    let paths = run.create_tree(run.scaled(100), 0).await?;
    let batcher = WriteBatcher::new(client);
    let task = async |path: &String| {
        for _ in 0..10 {
            run.call(batcher.write(Op::set_data(path, &[0; 1_000], None))).await;
        }
        Ok(())
    };
    run.begin_with_fault_after_ms(MID_WRITES_MS).await;
    run.each(&paths, task).await?;
    let applied_writes = sum_of_versions(run, &paths).await?;
    run.note_writes(10 * paths.len(), applied_writes);
    Ok(())
}
