//! Queues. The reader takes the writer's items, in order, and respects its claims.

use std::time::Duration;

use zk_blocking::recipes::{
    DelayQueue, IdQueue, Item, JobError, PriorityLayout, PriorityQueue, Queue, QueueLayout, Utf8, WorkLayout, WorkQueue,
};

use crate::{Fallible, HOUR, POLL_INTERVAL, Process, noon};

pub(crate) fn cases(process: &Process) -> Fallible {
    let client = &process.client;
    for layout in [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator] {
        queue(process, &Queue::new(client, &format!("/queue-{layout:?}"))?.layout(layout));
    }
    queue(process, &Queue::new(client, "/queue-exact-in-turn")?.exact().in_turn());
    priority_queue(process, PriorityLayout::Native, [-70_000, 0, 70_000])?;
    priority_queue(process, PriorityLayout::Curator, [-70_000, 0, 70_000])?;
    priority_queue(process, PriorityLayout::Kazoo, [5, 40, 999])?;
    delay_queue(process);
    // In Curator's layouts a batch is one item, and one of them has no priorities.
    for (layout, free_items) in [
        (WorkLayout::Native, &["tried #2", "a #1", "b #1", "last #1", "minor #1"][..]),
        (WorkLayout::Kazoo, &["tried #2", "a #1", "b #1", "last #1", "minor #1"]),
        (WorkLayout::Curator, &["tried #2", "minor #1", "a+b #1", "last #1"]),
        (WorkLayout::CuratorPriority, &["tried #2", "a+b #1", "last #1", "minor #1"]),
    ] {
        let new = |path: String| WorkQueue::new(client, &path).map(|queue| queue.layout(layout).divert_after(3));
        work_queue(process, &new(format!("/work-{layout:?}"))?, free_items);
        let claims = format!("/claims-{layout:?}");
        work_queue(process, &new(format!("/work-{layout:?}-exact"))?.claims_below(&claims)?, free_items);
    }
    id_queue(process)
}

/// Returns the parts of an item, joined by `+`.
fn text(item: &Item) -> String {
    item.parts().iter().map(|part| String::from_utf8_lossy(part)).collect::<Vec<_>>().join("+")
}

fn queue(process: &Process, queue: &Queue) {
    let write = async {
        for data in ["taken", "first", "second"] {
            queue.put(data.as_bytes()).await?;
        }
        Ok(queue.take().await?)
    };
    process.case(queue.path(), write, async {
        queue.put(b"third").await?;
        assert_eq!(queue.len().await?, 3);
        for data in ["first", "second", "third"] {
            assert_eq!(text(&queue.take().await?.into_item()), data);
        }
        Ok(())
    });
}

fn priority_queue(process: &Process, layout: PriorityLayout, [urgent, normal, minor]: [i32; 3]) -> Fallible {
    let queue = PriorityQueue::new(&process.client, &format!("/priority-queue-{layout:?}"))?.layout(layout);
    let write = async {
        queue.put(minor, b"minor").await?;
        Ok(queue.put(urgent, b"urgent").await?)
    };
    process.case(queue.path(), write, async {
        queue.put(normal, b"normal").await?;
        for (priority, data) in [(urgent, "urgent"), (normal, "normal"), (minor, "minor")] {
            let item = queue.try_take().await?.ok_or("an item is missing")?.into_item();
            assert_eq!((item.priority(), text(&item).as_str()), (Some(priority), data));
        }
        Ok(())
    });
    Ok(())
}

fn delay_queue(process: &Process) {
    let queue_at = |now| DelayQueue::new(&process.client, "/delay-queue", move || now);
    let write = async {
        queue_at(noon())?.put(noon() + 2 * HOUR, b"later").await?;
        Ok(queue_at(noon())?.put(noon() + HOUR, b"sooner").await?)
    };
    process.case("/delay-queue", write, async {
        for (due, data) in [(noon() + HOUR, "sooner"), (noon() + 2 * HOUR, "later")] {
            assert!(queue_at(due - Duration::from_millis(1))?.try_take().await?.is_none());
            assert_eq!(text(&queue_at(due)?.try_take().await?.ok_or("no item is due")?.into_item()), data);
        }
        Ok(())
    });
}

fn work_queue(process: &Process, queue: &WorkQueue, free_items: &[&str]) {
    let put_and_take = async |data: &str| -> Fallible<_> {
        queue.put(data.as_bytes()).await?;
        Ok(queue.take().await?)
    };
    let write = async {
        put_and_take("dead").await?.divert().await?;
        put_and_take("delayed").await?.nack_after(HOUR).await?;
        let claimed = put_and_take("claimed").await?;
        put_and_take("tried").await?.nack().await?;
        queue.put_with_priority(500, b"minor").await?;
        queue.put_all(&[b"a", b"b"]).await?;
        Ok(claimed)
    };
    process.case(queue.path(), write, async {
        queue.put(b"last").await?;
        let mut taken = Vec::new();
        while let Some(delivery) = queue.try_take().await? {
            taken.push(format!("{} #{}", text(delivery.item()), delivery.count().ok_or("no count")?));
            delivery.ack().await?;
        }
        assert_eq!(taken, free_items);
        assert_eq!(text(queue.dead_letters().try_take().await?.ok_or("no dead letter")?.item()), "dead");
        process.release_writer();
        let delivery = queue.take().await?;
        assert_eq!((text(delivery.item()).as_str(), delivery.count()), ("claimed", Some(2)));
        Ok(())
    });
}

fn id_queue(process: &Process) -> Fallible {
    let queue = IdQueue::new(&process.client, "/id-queue")?;
    let write = async {
        for id in ["dead", "claimed", "orders_7", "free"] {
            queue.put(id, b"data").await?;
        }
        queue.take().await?.divert().await?;
        Ok(queue.take().await?)
    };
    process.case(queue.path(), write, async {
        assert_eq!(queue.remove("claimed").await?, 0);
        assert_eq!(queue.remove("orders_7").await?, 1);
        for (queue, id) in [(&queue, "free"), (&queue.dead_letters(), "dead")] {
            let delivery = queue.try_take().await?.ok_or("an item is missing")?;
            assert_eq!((delivery.item().key(), text(delivery.item()).as_str()), (Some(id), "data"));
        }
        process.release_writer();
        while queue.remove("claimed").await? == 0 {
            process.client.sleep(POLL_INTERVAL).await?;
        }
        Ok(())
    });
    Ok(())
}

/// Delayed items, and the reasons of dead letters.
pub(crate) fn jobs(process: &Process) -> Fallible {
    let queue = WorkQueue::new(&process.client, "/jobs")?.codec(Utf8);
    let write = async {
        queue.put_after(&"scheduled".into(), 2 * HOUR).await?;
        queue.put_all(&["retried".into(), "dead".into()]).await?;
        let is_diverted = async {
            while queue.dead_letters().is_empty().await == Ok(true) {
                _ = process.client.sleep(POLL_INTERVAL).await;
            }
        };
        let fail = |job: &str| {
            if job == "dead" { JobError::permanent("invalid") } else { JobError::retry_after(HOUR, "busy") }
        };
        Ok(queue.work(async |job| Err(fail(&job))).until(is_diverted).await?)
    };
    process.case(queue.path(), write, async {
        let queue = queue.clone().divert_after(3);
        assert!(queue.len().await? == 2 && queue.try_take().await?.is_none());
        queue.end_delays().await?;
        for (data, count) in [("retried", 2), ("scheduled", 1)] {
            let delivery = queue.try_take().await?.ok_or("an item is missing")?;
            assert_eq!((text(delivery.item()).as_str(), delivery.count()), (data, Some(count)));
            delivery.ack().await?;
        }
        let letter = queue.dead_letters().try_take().await?.ok_or("no dead letter")?;
        assert_eq!(letter.reason().await?.as_deref(), Some("attempt 1: invalid"));
        Ok(())
    });
    Ok(())
}
