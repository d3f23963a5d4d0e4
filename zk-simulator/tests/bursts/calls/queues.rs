//! The burst table's rows for queues.
//!
//! `recipe` sets up a queue. Each `call` names a method that is started many times at once, and how
//! its cost is [`Expected`] to grow with the number of calls. `LINEAR` and `SUPERLINEAR` describe
//! calls on one shared queue. The others also measure separate queues: `ALWAYS_LINEAR` is linear in
//! both cases, while `CONFLICTS` and `CONTENDS` are superlinear on the shared one. `target.calls`
//! is the size of the burst. `target.operator` is a second client, whose requests are not counted.

use zk_proto::recipes::queue::*;

use super::*;

const ITEM: &[u8] = b"item";

/// Extra items that keep a queue long throughout a burst. The consumer of a long queue reuses its
/// child list, instead of listing the children for each take.
const BACKLOG: usize = 110;

/// The items in a queue that is only read.
const FEW: usize = 5;

pub(super) fn add(table: &mut Table) {
    puts(table);
    takes(table);
    claims(table);
    reads(table);
}

fn require_done(put: Put) -> Fallible {
    if put == Put::Done { Ok(()) } else { Err(format!("a put returned {put:?}").into()) }
}

async fn fill(items: usize, put: impl AsyncFn() -> Result<Put, zk_proto::client::Error>) -> Fallible {
    futures_util::future::try_join_all((0..items).map(|_| put())).await?.into_iter().try_for_each(require_done)
}

async fn queue(target: &Target, items: usize) -> Fallible<Queue> {
    let producer = Queue::new(&target.operator, &target.path)?;
    fill(items, async || producer.put(ITEM).await).await?;
    Ok(Queue::new(&target.client, &target.path)?)
}

async fn work_queue(target: &Target, items: usize) -> Fallible<WorkQueue> {
    let producer = WorkQueue::new(&target.operator, &target.path)?;
    fill(items, async || producer.put(ITEM).await).await?;
    Ok(WorkQueue::new(&target.client, &target.path)?)
}

async fn id_queue(target: &Target, items: usize) -> Fallible<IdQueue> {
    let producer = IdQueue::new(&target.operator, &target.path)?;
    fill(items, async || producer.put("id", ITEM).await).await?;
    Ok(IdQueue::new(&target.client, &target.path)?)
}

fn puts(table: &mut Table) {
    let put = async |queue: &Queue, _| require_done(queue.put(ITEM).await?);
    table.recipe("Queue", async |target| queue(&target, 0).await).call("put", LINEAR, put);
    table.recipe("Queue(exact)", async |target| Ok(queue(&target, 0).await?.exact())).call("put", ALWAYS_LINEAR, put);
    table
        .recipe("Queue(limit)", async |target| Ok(queue(&target, 0).await?.limit(target.calls, WhenFull::Wait)))
        .call("put", LINEAR, put);
    table.recipe("PriorityQueue", async |target| Ok(PriorityQueue::new(&target.client, &target.path)?)).call(
        "put",
        LINEAR,
        async |queue, _| require_done(queue.put(1, ITEM).await?),
    );
    table.recipe("DelayQueue", async |target| Ok(DelayQueue::new(&target.client, &target.path, wall_clock)?)).call(
        "put",
        LINEAR,
        async |queue, _| require_done(queue.put(wall_clock(), ITEM).await?),
    );
    table
        .recipe("WorkQueue", async |target| work_queue(&target, 0).await)
        .call("put", LINEAR, async |queue, _| require_done(queue.put(ITEM).await?))
        .call("put_with_priority", LINEAR, async |queue, _| require_done(queue.put_with_priority(1, ITEM).await?));
    table.recipe("WorkQueue(exact)", async |target| Ok(work_queue(&target, 0).await?.exact())).call(
        "put_all",
        LINEAR,
        async |queue, _| require_done(queue.put_all(&[ITEM, ITEM]).await?),
    );
    table
        .recipe("IdQueue", async |target| id_queue(&target, 0).await)
        .call("put", LINEAR, async |queue, id| require_done(queue.put(&id, ITEM).await?));
}

fn takes(table: &mut Table) {
    table
        .recipe("Queue", async |target| queue(&target, target.calls).await)
        .call("take", CONFLICTS, async |queue, _| queue.take().await)
        .call("take_timeout", SUPERLINEAR, async |queue, _| queue.take_timeout(HOUR).await)
        .call("try_take", SUPERLINEAR, async |queue, _| queue.try_take().await);
    table.recipe("Queue(in_turn)", async |target| Ok(queue(&target, target.calls).await?.in_turn())).call(
        "take",
        SUPERLINEAR,
        async |queue, _| queue.take().await,
    );
    table.recipe("Queue(exact)", async |target| Ok(queue(&target, target.calls).await?.exact())).call(
        "take",
        CONFLICTS,
        async |queue, _| queue.take().await,
    );
    table
        .recipe("Queue(exact,kept)", async |target| {
            let queue = queue(&target, target.calls + BACKLOG).await?.exact();
            // Make the parent of the `exact` takes' receipt nodes persistent. As a container, the
            // server might delete it in only one of the two bursts whose costs are compared.
            target.operator.create(&format!("{}-receipts", target.path), b"").await?;
            // Warm up: a consumer keeps the child list from its second take on.
            _ = queue.take().await?;
            _ = queue.take().await?;
            Ok(queue)
        })
        .call("take", LINEAR, async |queue, _| queue.take().await);
    table
        .recipe("PriorityQueue", async |target| {
            let queue = PriorityQueue::new(&target.client, &target.path)?;
            fill(target.calls, async || queue.put(1, ITEM).await).await?;
            Ok(queue)
        })
        .call("take", SUPERLINEAR, async |queue, _| queue.take().await);
    table
        .recipe("DelayQueue", async |target| {
            let queue = DelayQueue::new(&target.client, &target.path, wall_clock)?;
            fill(target.calls, async || queue.put(wall_clock(), ITEM).await).await?;
            Ok(queue)
        })
        .call("take", SUPERLINEAR, async |queue, _| queue.take().await);
}

async fn ack(delivery: Option<Delivery>) -> Fallible {
    if let Some(delivery) = delivery {
        _ = delivery.ack().await?;
    }
    Ok(())
}

fn claims(table: &mut Table) {
    table
        .recipe("WorkQueue", async |target| work_queue(&target, target.calls).await)
        .call("take+ack", CONTENDS, async |queue, _| queue.take().await?.ack().await)
        .call("take+nack", CONTENDS, async |queue, _| queue.take().await?.nack().await)
        .call("take+requeue_at_tail", CONTENDS, async |queue, _| queue.take().await?.requeue_at_tail().await)
        .call("take_timeout+ack", SUPERLINEAR, async |queue, _| ack(queue.take_timeout(HOUR).await?).await)
        .call("try_take+ack", SUPERLINEAR, async |queue, _| ack(queue.try_take().await?).await);
    table
        .recipe("IdQueue", async |target| id_queue(&target, target.calls).await)
        .call("take+ack", SUPERLINEAR, async |queue, _| queue.take().await?.ack().await)
        .call("take_timeout+ack", SUPERLINEAR, async |queue, _| ack(queue.take_timeout(HOUR).await?).await)
        .call("try_take+ack", SUPERLINEAR, async |queue, _| ack(queue.try_take().await?).await)
        .call("remove", CONTENDS, async |queue, _| queue.remove("id").await);
}

fn reads(table: &mut Table) {
    table
        .recipe("Queue", async |target| queue(&target, FEW).await)
        .call("peek", LINEAR, async |queue, _| queue.peek().await)
        .call("len", LINEAR, async |queue, _| queue.len().await)
        .call("is_empty", LINEAR, async |queue, _| queue.is_empty().await);
}
