//! Hands a deleted item from the client to a take.
//!
//! A take's future can be dropped, or never polled again. So a background task runs each
//! [delete](super::delete), and the client owns the item until a take returns it. That is usually
//! the take that has begun the delete. If that one is dropped, any waiting take of this client gets
//! the item, as in a loop with `select!`.
//!
//! If the client ends while it still owns an item, the item is lost, and `close` fails.

use std::sync::Arc;

use super::{
    delete::DeleteOutcome,
    entries::{
        item::{Item, Taken},
        name_format::NameFormat,
        store::Store,
    },
};
use crate::{
    client::{Client, Error, for_recipes::UnsentWrite},
    recipes::{
        reporting::report::Report,
        requests::session::client_ended_error,
        tasks::{
            observable::{Observable, Publisher, Status, Subscription, standalone_channel},
            registry::{Entry, Registry},
        },
    },
};

/// Returns the task's and the take's side of the handover of `item`, which is about to be deleted.
/// `background` must not keep the session open.
pub(super) fn channel<'a>(store: &'a Store, background: &Client, item: Item) -> (Sender, Receiver<'a>) {
    let owed =
        OwedItem { client: background.clone(), path: item.path().into(), put_back: Some(background.unsent_write()) };
    let handover = Handover { stage: Stage::Deleting(item), waiting_takes: 0, owed, registration: None };
    let (publisher, subscription) = standalone_channel(handover);
    let waiting = WaitingTake::new(Observable::clone(&subscription));
    (Sender(publisher), Receiver { store, waiting, _subscription: subscription })
}

struct Handover {
    stage: Stage,
    waiting_takes: usize,
    owed: OwedItem,
    /// Lets other takes find this, from the drop of the first take to the end of the task.
    registration: Option<Entry<DroppedTake>>,
}

enum Stage {
    /// The outcome of the delete is not known yet.
    Deleting(Item),
    /// This client has not deleted the entry.
    Missed(Result<DeleteOutcome, Error>),
    Offered(Taken),
    PuttingBack,
    /// A take has returned the item, or it is back in the queue.
    Settled,
}

impl Handover {
    /// Ends the client's ownership, and returns the previous stage.
    fn settle(&mut self, next: Stage) -> Stage {
        self.owed.put_back = None;
        std::mem::replace(&mut self.stage, next)
    }

    fn collect(&mut self) -> Option<Taken> {
        let Stage::Offered(_) = self.stage else { return None };
        let Stage::Offered(taken) = self.settle(Stage::Settled) else { unreachable!("it was just matched") };
        Some(taken)
    }

    fn is_settled(&self) -> bool {
        self.owed.put_back.is_none()
    }
}

impl Status for Handover {
    fn end(&mut self) {
        self.registration = None;
    }
}

/// Reports the loss of an item if it is dropped while the client owns that item.
struct OwedItem {
    client: Client,
    path: Arc<str>,
    /// `None` once the client no longer owns the item.
    put_back: Option<UnsentWrite>,
}

impl Drop for OwedItem {
    fn drop(&mut self) {
        if self.put_back.is_some() {
            self.client.count_abandoned_write();
            Report::ItemLost.emit(&self.client, &self.path);
        }
    }
}

/// The background task's side.
pub(super) struct Sender(Publisher<Handover>);

impl Sender {
    /// Waits until the take that has begun the delete is gone.
    pub(super) async fn take_dropped(&self) {
        self.0.unsubscribed().await;
    }

    /// Waits until no take waits for the item.
    pub(super) async fn unwanted(&self) {
        self.0.wait_for(|handover| (handover.waiting_takes == 0).then_some(())).await;
    }

    /// Waits until a take waits for the item.
    pub(super) async fn wanted(&self) {
        self.0.wait_for(|handover| (handover.waiting_takes > 0).then_some(())).await;
    }

    /// Waits until a take has returned the item.
    pub(super) async fn collected(&self) {
        self.0.wait_for(|handover| handover.is_settled().then_some(())).await;
    }

    /// Reports that this client has not deleted the entry.
    pub(super) fn miss(&self, outcome: Result<DeleteOutcome, Error>) {
        // The take wakes when this side is dropped.
        self.0.with(|handover| handover.settle(Stage::Missed(outcome)));
    }

    /// Returns false if the take has stopped waiting for the outcome, and has returned the item as
    /// `Unknown`.
    pub(super) fn offer(&self, taken: Taken) -> bool {
        let mut is_offered = false;
        self.0.update(|handover| {
            is_offered = !handover.is_settled();
            if is_offered {
                handover.stage = Stage::Offered(taken);
            }
            is_offered
        });
        is_offered
    }

    /// Takes the offer back. Returns false if a take has been faster.
    pub(super) fn begin_put_back(&self) -> bool {
        self.0.with(|handover| {
            if handover.is_settled() {
                return false;
            }
            handover.stage = Stage::PuttingBack;
            true
        })
    }

    pub(super) fn finish_put_back(&self) {
        self.0.with(|handover| handover.settle(Stage::Settled));
    }
}

/// The side of the take that has begun the delete.
pub(super) struct Receiver<'a> {
    store: &'a Store,
    waiting: WaitingTake,
    _subscription: Subscription<Handover>,
}

impl Receiver<'_> {
    /// Waits for the outcome of the delete. Cancel safe.
    pub(super) async fn outcome(&self) -> Result<DeleteOutcome, Error> {
        match self.waiting.collect().await {
            Some(taken) => Ok(DeleteOutcome::Taken(taken)),
            None => self.outcome_now(),
        }
    }

    /// Returns what is known now. An item whose delete has no outcome yet is `Unknown`.
    pub(super) fn outcome_now(&self) -> Result<DeleteOutcome, Error> {
        let stage = self.waiting.0.with(|handover| match handover.stage {
            Stage::PuttingBack => Stage::PuttingBack,
            _ => handover.settle(Stage::Settled),
        });
        match stage {
            Stage::Deleting(item) => Ok(DeleteOutcome::Taken(Taken::Unknown(item))),
            Stage::Missed(outcome) => outcome,
            Stage::Offered(taken) => Ok(DeleteOutcome::Taken(taken)),
            // Only a closing client takes the item from a take that still waits.
            Stage::PuttingBack | Stage::Settled => Err(client_ended_error(&self.store.client)),
        }
    }
}

impl Drop for Receiver<'_> {
    fn drop(&mut self) {
        let handover = &self.waiting.0;
        if handover.with(|handover| handover.is_settled()) {
            return;
        }
        let Store { client, path, name_format, .. } = self.store;
        let entry = Registry::add(client, path, DroppedTake { name_format: *name_format, handover: handover.clone() });
        // If the task has ended, `update` removes the entry again.
        handover.update(|handover| {
            handover.registration = Some(entry);
            false
        });
    }
}

/// What the client's [`Registry`] lists under the queue's path. So a take finds it even through
/// another handle.
#[derive(Clone)]
struct DroppedTake {
    name_format: NameFormat,
    handover: Observable<Handover>,
}

/// Counts a take as waiting, until it is dropped.
struct WaitingTake(Observable<Handover>);

impl WaitingTake {
    fn new(handover: Observable<Handover>) -> Self {
        handover.update(|handover| {
            handover.waiting_takes += 1;
            true
        });
        Self(handover)
    }

    /// Waits for the item. Returns `None` if the task ends without offering it.
    async fn collect(&self) -> Option<Taken> {
        self.0.wait_for_or_end(Handover::collect).await
    }
}

impl Drop for WaitingTake {
    fn drop(&mut self) {
        self.0.update(|handover| {
            handover.waiting_takes -= 1;
            // The task may have to put the item back now, or may end.
            true
        });
    }
}

impl Store {
    /// Returns the item of a dropped take of this client. Waits for a delete or a put-back that is
    /// in flight, so that no later item overtakes this one.
    pub(super) async fn item_of_dropped_take(&self) -> Option<Taken> {
        let all = Registry::<DroppedTake>::values_at(&self.client, &self.path);
        for DroppedTake { handover, .. } in all.filter(|dropped| dropped.name_format == self.name_format) {
            if let Some(taken) = WaitingTake::new(handover).collect().await {
                return Some(taken);
            }
        }
        None
    }
}
