//! Rounds of queues. The actor is the only producer, and the witness the only consumer.

use std::time::{Duration, SystemTime};

use zk_proto::{
    client::ErrorKind,
    recipes::{DelayQueue, Delivery, IdQueue, PriorityQueue, Queue, Taken, WorkQueue},
};

use super::round::{Failure, Round, Verdict, check_equal};
use crate::chaos::client_process::was_deleted_while_claimed;

pub(super) async fn queue(round: &Round) -> Verdict {
    let producer = Queue::new(&round.actor, &round.path)?.exact();
    producer.put(b"first").await?;
    producer.put(b"second").await?;
    round.linger().await?;
    let consumer = Queue::new(&round.witness, &round.path)?.exact().in_turn();
    check_equal("the number of items", consumer.len().await?, 2)?;
    check_taken(Some(consumer.take().await?), Some("first"))?;
    check_taken(consumer.try_take().await?, Some("second"))?;
    check_taken(consumer.try_take().await?, None)
}

pub(super) async fn priority_queue(round: &Round) -> Verdict {
    let producer = PriorityQueue::new(&round.actor, &round.path)?.exact();
    producer.put(2, b"second").await?;
    producer.put(1, b"first").await?;
    round.linger().await?;
    let consumer = PriorityQueue::new(&round.witness, &round.path)?;
    check_taken(consumer.try_take().await?, Some("first"))?;
    check_taken(consumer.try_take().await?, Some("second"))
}

pub(super) async fn delay_queue(round: &Round) -> Verdict {
    let now = SystemTime::now();
    let producer = DelayQueue::new(&round.actor, &round.path, move || now)?;
    producer.put(now + Duration::from_secs(60), b"later").await?;
    producer.put(now - Duration::from_secs(60), b"due").await?;
    round.linger().await?;
    let consumer = DelayQueue::new(&round.witness, &round.path, move || now)?;
    check_taken(consumer.try_take().await?, Some("due"))?;
    check_taken(consumer.try_take().await?, None)
}

pub(super) async fn work_queue(round: &Round) -> Verdict {
    let producer = WorkQueue::new(&round.actor, &round.path)?;
    producer.put(b"job").await?;
    let consumer = WorkQueue::new(&round.witness, &round.path)?.divert_after(100);
    work_on(round, consumer.take().await?).await?;
    check_equal("the number of items", consumer.len().await?, 0)
}

pub(super) async fn id_queue(round: &Round) -> Verdict {
    let producer = IdQueue::new(&round.actor, &round.path)?;
    producer.put("id", b"job").await?;
    let consumer = IdQueue::new(&round.witness, &round.path)?;
    work_on(round, consumer.take().await?).await?;
    check_equal("the number of items", consumer.len().await?, 0)
}

async fn work_on(round: &Round, delivery: Delivery) -> Verdict {
    check_equal("the item", delivery.item().data(), "job".into())?;
    round.linger().await?;
    match delivery.ack().await {
        Err(error) if was_deleted_while_claimed(&error) => Err(Failure::Wrong(error.to_string())),
        Err(error) if *error.kind() == ErrorKind::NotHeld => Err(Failure::Interrupted(error.to_string())),
        acked => Ok(acked?),
    }
}

fn check_taken(taken: Option<Taken>, expected: Option<&'static str>) -> Verdict {
    check_equal("the item", taken.map(|taken| taken.into_item().data()), expected.map(Into::into))
}
