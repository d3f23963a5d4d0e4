//! The burst table's rows for queues.
//!
//! A name such as `Queue(exact)` says how the queue is set up:
//!
//! * `exact`: after a lost reply, a call finds out whether it was applied. To make that possible, a
//!   take also creates a *receipt* node.
//! * `limit`: the queue has a maximum length.
//! * `in_turn`: consumers take turns through a lock.
//! * `kept`: the queue is filled with so many items that the consumer caches its child list.

use zk_proto::recipes::{Raw, queue::*};

use super::*;

const ITEM: &[u8] = b"item";

/// Extra items that keep a queue long throughout a burst. Above 100 items, a consumer keeps and
/// reuses its child list, instead of listing the children for each take.
const BACKLOG: usize = 110;

/// The length of the queue in [`reads`].
const FEW: usize = 5;

pub(super) fn add(table: &mut Table) {
    puts(table);
    takes(table);
    claims(table);
    reads(table);
}

async fn fill(items: usize, put: impl AsyncFn() -> Result<(), zk_proto::client::Error>) -> Fallible {
    futures_util::future::try_join_all((0..items).map(|_| put())).await?;
    Ok(())
}

async fn queue_with_items(target: &Target, items: usize) -> Fallible<Queue> {
    let producer = Queue::new(&target.unmetered_client, &target.path)?;
    fill(items, async || producer.put(ITEM).await).await?;
    Ok(Queue::new(&target.client, &target.path)?)
}

async fn work_queue_with_items(target: &Target, items: usize) -> Fallible<WorkQueue> {
    let producer = WorkQueue::new(&target.unmetered_client, &target.path)?;
    fill(items, async || producer.put(ITEM).await).await?;
    Ok(WorkQueue::new(&target.client, &target.path)?)
}

async fn id_queue_with_items(target: &Target, items: usize) -> Fallible<IdQueue> {
    let producer = IdQueue::new(&target.unmetered_client, &target.path)?;
    fill(items, async || producer.put("id", ITEM).await).await?;
    Ok(IdQueue::new(&target.client, &target.path)?)
}

fn puts(table: &mut Table) {
    let put = async |queue: &Queue, _| queue.put(ITEM).await;
    let rows = table.recipe("Queue", async |target| queue_with_items(&target, 0).await);
    rows.burst("put", &[Shared(Linear)], put);

    let rows = table.recipe("Queue(exact)", async |target| Ok(queue_with_items(&target, 0).await?.exact()));
    rows.burst("put", &[Shared(Linear), Separate(Linear)], put);

    let rows = table.recipe("Queue(limit)", async |target| {
        // There is room for every put, so none has to wait.
        Ok(queue_with_items(&target, 0).await?.limit(target.calls, WhenFull::Wait))
    });
    rows.burst("put", &[Shared(Linear)], put);

    let rows = table.recipe("PriorityQueue", async |target| Ok(PriorityQueue::new(&target.client, &target.path)?));
    rows.burst("put", &[Shared(Linear)], async |queue, _| queue.put(1, ITEM).await);

    let rows =
        table.recipe("DelayQueue", async |target| Ok(DelayQueue::new(&target.client, &target.path, wall_clock)?));
    rows.burst("put", &[Shared(Linear)], async |queue, _| queue.put(wall_clock(), ITEM).await);

    let rows = table.recipe("WorkQueue", async |target| work_queue_with_items(&target, 0).await);
    rows.burst("put", &[Shared(Linear)], async |queue, _| queue.put(ITEM).await).burst(
        "put_with_priority",
        &[Shared(Linear)],
        async |queue, _| queue.put_with_priority(1, ITEM).await,
    );

    let rows = table.recipe("WorkQueue(codec)", async |target| Ok(work_queue_with_items(&target, 0).await?.codec(Raw)));
    rows.burst("put_all", &[Shared(Linear)], async |queue, _| queue.put_all(&[ITEM.into(), ITEM.into()]).await).burst(
        "put_after",
        &[Shared(Linear)],
        async |queue, _| queue.put_after(&ITEM.into(), HOUR).await,
    );

    let rows = table.recipe("IdQueue", async |target| id_queue_with_items(&target, 0).await);
    rows.burst("put", &[Shared(Linear)], async |queue, id| queue.put(&id, ITEM).await);
}

/// Takes from a shared queue are `Superlinear`, because they compete for the same items: `n` calls
/// make up to `n²` attempts, each of which may list the queue.
fn takes(table: &mut Table) {
    let rows = table.recipe("Queue", async |target| queue_with_items(&target, target.calls).await);
    rows.burst("take", &[Shared(Superlinear), Separate(Linear)], async |queue, _| queue.take().await)
        .burst("take_timeout", &[Shared(Superlinear)], async |queue, _| queue.take_timeout(HOUR).await)
        .burst("try_take", &[Shared(Superlinear)], async |queue, _| queue.try_take().await);

    // Taking turns avoids the competition, but each of the `n` takes still lists up to `n` items.
    let rows =
        table.recipe("Queue(in_turn)", async |target| Ok(queue_with_items(&target, target.calls).await?.in_turn()));
    rows.burst("take", &[Shared(Superlinear)], async |queue, _| queue.take().await);

    let rows = table.recipe("Queue(exact)", async |target| Ok(queue_with_items(&target, target.calls).await?.exact()));
    rows.burst("take", &[Shared(Superlinear), Separate(Linear)], async |queue, _| queue.take().await);

    // These takes are `Linear`, because the queue is long enough for them to share a cached child
    // list. Each take removes its chosen item from that list, so no two compete for one item.
    let rows = table.recipe("Queue(exact,kept)", async |target| {
        let queue = queue_with_items(&target, target.calls + BACKLOG).await?.exact();
        // An exact take would create the receipts' parent as a container, which the server deletes
        // when it is empty. If that happened in only one of the two bursts, it would distort their
        // comparison. So create the parent as a persistent node.
        target.unmetered_client.create(&format!("{}-receipts", target.path), b"").await?;
        // The first take finds that the queue is long, and the second caches the child list. Do
        // both here, so that the burst starts with the cached list.
        _ = queue.take().await?;
        _ = queue.take().await?;
        Ok(queue)
    });
    rows.burst("take", &[Shared(Linear)], async |queue, _| queue.take().await);

    let rows = table.recipe("PriorityQueue", async |target| {
        let queue = PriorityQueue::new(&target.client, &target.path)?;
        fill(target.calls, async || queue.put(1, ITEM).await).await?;
        Ok(queue)
    });
    rows.burst("take", &[Shared(Superlinear)], async |queue, _| queue.take().await);

    let rows = table.recipe("DelayQueue", async |target| {
        let queue = DelayQueue::new(&target.client, &target.path, wall_clock)?;
        fill(target.calls, async || queue.put(wall_clock(), ITEM).await).await?;
        Ok(queue)
    });
    rows.burst("take", &[Shared(Superlinear)], async |queue, _| queue.take().await);
}

async fn ack(delivery: Option<Delivery>) -> Fallible {
    if let Some(delivery) = delivery {
        delivery.ack().await?;
    }
    Ok(())
}

/// A take from these queues claims its item with an ephemeral node, hence `NodePerCall`. On a
/// shared queue, the calls compete as in [`takes`]. `remove` also claims each item that it deletes.
fn claims(table: &mut Table) {
    let rows = table.recipe("WorkQueue", async |target| work_queue_with_items(&target, target.calls).await);
    rows.burst("take+ack", &[Shared(Superlinear), Separate(NodePerCall)], async |queue, _| {
        queue.take().await?.ack().await
    })
    .burst("take+nack", &[Shared(Superlinear), Separate(NodePerCall)], async |queue, _| {
        queue.take().await?.nack().await
    })
    .burst("take+requeue_at_tail", &[Shared(Superlinear), Separate(NodePerCall)], async |queue, _| {
        queue.take().await?.requeue_at_tail().await
    })
    .burst("take_timeout+ack", &[Shared(Superlinear)], async |queue, _| ack(queue.take_timeout(HOUR).await?).await)
    .burst("try_take+ack", &[Shared(Superlinear)], async |queue, _| ack(queue.try_take().await?).await);

    let rows = table.recipe("IdQueue", async |target| id_queue_with_items(&target, target.calls).await);
    rows.burst("take+ack", &[Shared(Superlinear)], async |queue, _| queue.take().await?.ack().await)
        .burst("take_timeout+ack", &[Shared(Superlinear)], async |queue, _| ack(queue.take_timeout(HOUR).await?).await)
        .burst("try_take+ack", &[Shared(Superlinear)], async |queue, _| ack(queue.try_take().await?).await)
        .burst("remove", &[Shared(Superlinear), Separate(NodePerCall)], async |queue, _| queue.remove("id").await);
}

fn reads(table: &mut Table) {
    let rows = table.recipe("Queue", async |target| queue_with_items(&target, FEW).await);
    rows.burst("peek", &[Shared(Linear)], async |queue, _| queue.peek().await)
        .burst("len", &[Shared(Linear)], async |queue, _| queue.len().await)
        .burst("is_empty", &[Shared(Linear)], async |queue, _| queue.is_empty().await);
}
