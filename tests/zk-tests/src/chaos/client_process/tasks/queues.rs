//! Producers and consumers of a [`Queue`] and a [`WorkQueue`].
//!
//! An item's data is the id of the operation that put it, which `writer_of` parses.

use std::sync::Arc;
use std::time::Duration;

use zk_proto::{
    client::{Error, ErrorKind},
    recipes::{Delivery, Queue, Taken, WhenFull, WorkQueue},
};
use zk_testing::Rng;

use super::{Phase, RecordedClient};
use crate::chaos::client_process::was_deleted_while_claimed;
use crate::chaos::history::{Call, Outcome, Returned, writer_of};
use crate::chaos::{QUEUE, WORK_QUEUE};

/// The approximate capacity of each queue. A full queue refuses puts.
const MAX_ITEMS: usize = 1_000;
/// How long to wait for an item. At the end, clients empty a queue until no item comes for this
/// long.
const ITEM_TIMEOUT: Duration = Duration::from_secs(3);

/// A consumer chooses among this many of the oldest items.
const CANDIDATES: usize = 4;

pub(super) async fn put(client: Arc<RecordedClient>, mut rng: Rng) {
    let (Ok(fifo), Ok(work)) = (Queue::new(&client.zk, QUEUE), WorkQueue::new(&client.zk, WORK_QUEUE)) else { return };
    let fifo = maybe_with_receipts(&client, fifo).limit(MAX_ITEMS, WhenFull::Refuse);
    let work = work.limit(MAX_ITEMS, WhenFull::Refuse);
    while client.session_while_running().await.is_some() {
        let (id, data) = client.next_op_id_and_data();
        let to_outcome = |(): &()| Outcome::Done(Returned::Nothing);
        if rng.once_in(2) {
            let call = Call::Put { queue: QUEUE.to_owned() };
            _ = client.run_recorded_without_session(id, call, fifo.put(data.as_bytes()), to_outcome).await;
        } else {
            let call = Call::Put { queue: WORK_QUEUE.to_owned() };
            _ = client.run_recorded_without_session(id, call, work.put(data.as_bytes()), to_outcome).await;
        }
        client.pause(rng.millis(100, 900)).await;
    }
}

pub(super) async fn take(client: Arc<RecordedClient>, mut rng: Rng) {
    let Ok(queue) = Queue::new(&client.zk, QUEUE) else { return };
    let queue = maybe_with_receipts(&client, queue).among(CANDIDATES);
    loop {
        let id = client.next_op_id();
        let to_outcome = |taken: &Option<Taken>| match taken {
            Some(taken) => {
                let item = writer_of(&taken.clone().into_item().data());
                let is_certain = taken.is_certain();
                Outcome::Done(Returned::Item { item, is_certain })
            }
            None => Outcome::Refused("nothing there".to_owned()),
        };
        let call = Call::Take { queue: QUEUE.to_owned() };
        let taken = client.run_recorded_without_session(id, call, queue.take_timeout(ITEM_TIMEOUT), to_outcome).await;
        if should_stop(&client, taken.map(|taken| taken.is_some())) {
            return;
        }
        client.pause(rng.millis(1, 200)).await;
    }
}

/// Takes items from the work queue. Acknowledges most of them, and gives the others back.
pub(super) async fn take_work(client: Arc<RecordedClient>, mut rng: Rng) {
    let Ok(queue) = WorkQueue::new(&client.zk, WORK_QUEUE) else { return };
    let queue = queue.among(CANDIDATES);
    loop {
        let id = client.next_op_id();
        let item_of = |delivery: &Delivery| writer_of(&delivery.item().data());
        let to_outcome = |delivery: &Option<Delivery>| match delivery {
            Some(delivery) => Outcome::Done(Returned::Item { item: item_of(delivery), is_certain: true }),
            None => Outcome::Refused("nothing there".to_owned()),
        };
        let call = Call::Take { queue: WORK_QUEUE.to_owned() };
        let taken = client.run_recorded_without_session(id, call, queue.take_timeout(ITEM_TIMEOUT), to_outcome).await;
        let found_item = taken.as_ref().map(Option::is_some).map_err(Clone::clone);
        if let Ok(Some(delivery)) = taken {
            client.pause(rng.millis(1, 60)).await;
            acknowledge_or_give_back(&client, delivery, &mut rng).await;
        }
        if should_stop(&client, found_item) {
            return;
        }
        client.pause(rng.millis(1, 200)).await;
    }
}

async fn acknowledge_or_give_back(client: &RecordedClient, delivery: Delivery, rng: &mut Rng) {
    let gives_back = rng.once_in(8);
    if !gives_back {
        acknowledge(client, delivery).await;
    } else if rng.once_in(2) {
        _ = delivery.nack().await;
    } else {
        // Dropping a delivery also gives the item back.
        drop(delivery);
    }
}

async fn acknowledge(client: &RecordedClient, delivery: Delivery) {
    let id = client.next_op_id();
    let item = writer_of(&delivery.item().data());
    let call = Call::Ack { queue: WORK_QUEUE.to_owned(), item };
    let acked = client.run_recorded_without_session(id, call, delivery.ack(), |()| Outcome::Done(Returned::Nothing));
    if acked.await.is_err_and(|error| was_deleted_while_claimed(&error)) {
        client.report_violation(format!("item {item} was deleted while this client held its claim"));
    }
}

/// Enables [`Queue::exact`] for every second client. Such a client writes receipt nodes, to learn
/// the outcome of a call whose reply was lost. Clients with and without receipts can share a queue.
fn maybe_with_receipts(client: &RecordedClient, queue: Queue) -> Queue {
    if client.client_id.is_multiple_of(2) { queue.exact() } else { queue }
}

/// Returns whether a consumer should stop: the client has ended, or the run is finishing and the
/// last take found no item. Reports any other error of that take as a violation.
fn should_stop(client: &RecordedClient, found_item: Result<bool, Error>) -> bool {
    match found_item {
        Ok(found_item) => client.phase() >= Phase::Finish && !found_item,
        // This error may mean that only a session has ended, which the client then replaces.
        Err(error) if matches!(error.kind(), ErrorKind::Ended { .. }) => client.has_ended(),
        // An outage has outlasted the take's limit.
        Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => false,
        Err(error) => {
            client.report_violation(format!("taking an item from the queue failed: {error}"));
            client.phase() >= Phase::Finish
        }
    }
}
