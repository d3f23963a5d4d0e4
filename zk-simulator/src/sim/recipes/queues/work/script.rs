//! What the clients do.

use std::cell::RefCell;
use std::rc::Rc;

use zk_proto::{
    client::Error,
    recipes::{Delivery, Loss, Put, Settled},
};

use super::{
    AnyQueue, QueuePaths,
    history::{History, ItemRecord},
};
use crate::sim::{
    Phase,
    recipes::{
        common::{for_some_polls, is_over},
        queues::client::{Attempt, QueueClient},
    },
};

const IDS: [&str; 2] = ["one", "two"];

/// A task of a process at one queue.
#[derive(Clone)]
pub(super) struct Worker {
    pub(super) base: QueueClient,
    pub(super) history: Rc<RefCell<History>>,
    pub(super) paths: QueuePaths,
    pub(super) queue: AnyQueue,
}

impl Worker {
    /// Puts items until no more faults happen, or the client has ended.
    pub(super) async fn put(self) {
        let process = &self.base.process;
        while self.base.is_putting() {
            let mut queue = self.queue.clone();
            if process.rng(|rng| rng.once_in(3)) {
                queue = map!(queue, Plain | Ids, queue => queue.exact());
            }
            let may_repeat = process.rng(|rng| rng.once_in(5));
            if may_repeat {
                queue = map!(queue, Plain | Ids, queue => queue.put_again());
            }
            let polls = process.rng(|rng| if rng.once_in(10) { rng.below(10) } else { usize::MAX });
            let (texts, outcome) = self.put_to(&queue, may_repeat, polls).await;
            for text in texts {
                if let Some(item) = self.history.borrow_mut().items.get_mut(&text) {
                    item.outcome.clone_from(&outcome);
                }
            }
            if self.base.pause(if self.base.rushes { 400 } else { 1_000 }).await.is_err() {
                break;
            }
        }
        process.reached(Phase::Leaving).await;
    }

    /// Puts one item or two. Returns their data, and the outcome.
    async fn put_to(
        &self,
        queue: &AnyQueue,
        may_repeat: bool,
        polls: usize,
    ) -> (Vec<String>, Option<Result<Put, Error>>) {
        let (base, process) = (&self.base, &self.base.process);
        match queue {
            AnyQueue::Ids(queue) => {
                let id = process.rng(|rng| rng.choose(&IDS));
                let text = self.add_item(Some(id), may_repeat);
                let outcome = base.put(queue.put(id, text.as_bytes()), polls).await;
                (vec![text], outcome)
            }
            AnyQueue::Plain(queue) if process.rng(|rng| rng.once_in(4)) => {
                // Some layouts write several items into one entry.
                let is_framed = !self.paths.entries.ends_with("/entries");
                let first = self.add_item(None, may_repeat);
                let second = if is_framed { "besides".to_owned() } else { self.add_item(None, may_repeat) };
                let outcome = base.put(queue.put_all(&[first.as_bytes(), second.as_bytes()]), polls).await;
                if let Some(Ok(Put::Done)) = outcome {
                    process.count("put several");
                }
                (vec![first, second], outcome)
            }
            AnyQueue::Plain(queue) => {
                let text = self.add_item(None, may_repeat);
                let priority = process.rng(|rng| rng.choose(&[1, 5, 200]));
                let outcome = base.put(queue.put_with_priority(priority, text.as_bytes()), polls).await;
                (vec![text], outcome)
            }
        }
    }

    /// Notes an item that is about to be put. Returns its data.
    fn add_item(&self, id: Option<&'static str>, may_repeat: bool) -> String {
        let mut history = self.history.borrow_mut();
        let text = format!("<{}-{}>", self.base.process.number(), history.number());
        let item = ItemRecord { queue: self.paths.queue, id, may_repeat, ..ItemRecord::default() };
        history.items.insert(text.clone(), item);
        text
    }

    /// Works on items until all processes must leave, or the client has ended.
    pub(super) async fn work(mut self) {
        let is_ordered = !self.base.process.rng(|rng| rng.once_in(4));
        if !is_ordered {
            self.queue = map!(self.queue, Plain | Ids, queue => queue.among(3));
        }
        let (process, client) = (&self.base.process, &self.base.client);
        while self.base.is_taking() {
            let (seen, session) = (client.last_zxid(), client.session());
            let attempt = Attempt::draw(process);
            match self.base.take(self.paths.queue, &self.queue, &attempt, || {}).await {
                Ok(Some(delivery)) => {
                    if is_ordered && session == Some(delivery.session()) {
                        self.check_order(delivery.item(), seen);
                    }
                    self.process(delivery).await;
                    if is_over(client) {
                        break;
                    }
                }
                Ok(None) => {
                    if matches!(attempt, Attempt::Try) && session.is_some() && client.session() == session {
                        self.check_nothing_was_free(seen);
                    }
                }
                Err(error) => self.base.check_error("taking", &error),
            }
            if process.phase() == Phase::Trouble {
                self.interfere().await;
                if self.base.rest(500).await.is_err() {
                    break;
                }
            }
        }
        process.reached(Phase::Leaving).await;
    }

    /// Removes items by their id, or works on dead letters.
    async fn interfere(&self) {
        let process = &self.base.process;
        if process.rng(|rng| rng.once_in(20)) {
            if let AnyQueue::Ids(queue) = &self.queue {
                let id = process.rng(|rng| rng.choose(&IDS));
                self.history.borrow_mut().removed.insert(id);
                if let Ok(1..) = queue.remove(id).await {
                    process.count("removed by id");
                }
            }
        }
        if process.rng(|rng| rng.once_in(10)) {
            if let AnyQueue::Plain(queue) = &self.queue {
                if let Ok(Some(dead)) = queue.dead_letters().try_take().await {
                    process.count("diverted");
                    _ = dead.ack().await;
                }
            }
        }
    }

    /// Works on an item for a while, or until its claim is lost. Then it settles the delivery.
    async fn process(&self, delivery: Delivery) {
        let (process, client) = (&self.base.process, &self.base.client);
        process.note(|| format!("has {} by {}", delivery.item().path(), delivery.session()));
        let delivery = Rc::new(delivery);
        let number = self.check_delivery(&delivery);
        let is_settling = process.phase() > Phase::Trouble;
        if !is_settling {
            self.delete_as_operator(&delivery).await;
            let limit = process.rng(|rng| if rng.once_in(4) { rng.millis(0, 12_000) } else { rng.millis(0, 800) });
            let limit = if self.base.rushes { limit / 50 } else { limit };
            if let Ok(loss) = client.timeout(limit, delivery.lost()).await {
                match loss {
                    Loss::Presumed => process.count("lost: Presumed"),
                    Loss::SessionOver => process.count("lost: SessionOver"),
                    Loss::Removed => process.count("lost: Removed"),
                    other => process.fail("claim", format!("an unknown loss: {other:?}")),
                }
            }
        }
        self.history.borrow_mut().held.remove(&number);
        let delivery = Rc::into_inner(delivery).expect("the history has forgotten it");
        let way = if is_settling { 9 } else { process.rng(|rng| rng.below(10)) };
        self.settle(delivery, way).await;
    }

    /// Sometimes deletes the claim or the entry of a delivery.
    async fn delete_as_operator(&self, delivery: &Delivery) {
        let process = &self.base.process;
        let (path, counter) = match process.rng(|rng| rng.below(25)) {
            0 => (delivery.claim(), "claim deleted by an operator"),
            1 => (delivery.item().path(), "item deleted by an operator"),
            _ => return,
        };
        self.history.borrow_mut().operator_deletes.insert(path.to_owned());
        if self.base.client.delete(path).await.is_ok() {
            process.count(counter);
        }
    }

    /// Ends a delivery in one of ten ways.
    async fn settle(&self, delivery: Delivery, way: usize) {
        let (base, process) = (&self.base, &self.base.process);
        match way {
            0 => {
                drop(delivery);
                process.count("dropped");
            }
            1 | 2 => match delivery.nack().await {
                Ok(()) => process.count("nacked"),
                Err(error) => base.check_error("giving back", &error),
            },
            3 => match delivery.requeue_at_tail().await {
                Ok(Settled::Done) => process.count("requeued"),
                Ok(_) => {}
                Err(error) => base.check_error("requeueing", &error),
            },
            4 => {
                let polls = process.rng(|rng| rng.below(6));
                _ = for_some_polls(delivery.ack(), polls).await;
            }
            _ => {
                let (entry, id) = (delivery.item().path().to_owned(), delivery.item().id());
                let (claim, session) = (delivery.claim().to_owned(), delivery.session());
                match delivery.ack().await {
                    Ok(Settled::Done) => self.check_acked(entry, id),
                    Ok(refused) => self.check_refusal(&refused, &entry, id, &claim, session),
                    Err(error) => base.check_error("acking", &error),
                }
            }
        }
    }
}
