//! Saves the item of a take that is dropped after it has sent a delete without a receipt.
//!
//! A background task waits for the reply. If a take of this client is waiting by then, as in a loop
//! with `select!`, it gets the item. Otherwise the task creates the entry again under its old name,
//! so that it keeps its place and any consumer can take it.
//!
//! An item stays in memory for the next take if the server refuses that create. So does an item
//! that another consumer may have, because only `Taken::Unknown` can say so.

use std::sync::Arc;

use super::{
    entries::{
        acl::has_masked_digest,
        fence::Fence,
        item::{Item, Taken},
        name_format::NameFormat,
        put_back::replace_masked_digest,
        store::Store,
    },
    take::{DeleteOutcome, WaitLimit, Waited},
};
use crate::{
    SessionId,
    client::{Call, CallFuture, Error, ErrorKind},
    recipes::support::{
        futures::first,
        lost_write::LateWriteTracker,
        observable::{Observable, Status, standalone_channel},
        parents::with_parents,
        registry::Registry,
        report::Report,
        session::{retry_in_any_session, sync_then_read, wait_for_close},
    },
    record::Acl,
    request::Request,
};

/// A delete without a receipt.
pub(super) struct PlainDelete<'a> {
    pub(super) session: SessionId,
    pub(super) tracker: LateWriteTracker,
    pub(super) item: &'a Item,
    pub(super) fence: Option<&'a Fence>,
    /// For putting the entry back. `None` means the client's default.
    pub(super) acl: Option<Arc<[Acl]>>,
}

/// Runs a delete. If it is dropped before it knows the outcome, a background task takes over.
pub(super) struct DeleteGuard<'a, R, T: Send + 'static> {
    store: &'a Store,
    delete: PlainDelete<'a>,
    request: CallFuture<'a, R, T>,
    stage: Stage,
}

enum Stage {
    AwaitingReply,
    /// The reply was lost, and the take is finding out what has happened.
    Resolving,
    Finished,
}

impl<'a, R: Request, T: Send + 'static> DeleteGuard<'a, R, T> {
    pub(super) fn new(store: &'a Store, delete: PlainDelete<'a>, request: Call<'a, R, T>) -> Self {
        Self { store, delete, request: request.into_future(), stage: Stage::AwaitingReply }
    }

    pub(super) async fn run(mut self, limit: &mut WaitLimit) -> Result<DeleteOutcome, Error> {
        let deleting = async {
            let result = (&mut self.request).await.map(drop);
            self.stage = Stage::Resolving;
            self.store.handle_delete_result(&self.delete, result).await
        };
        let waited = limit.timeout(deleting).await;
        self.stage = Stage::Finished;
        match waited {
            Waited::Ready(deleted) => deleted,
            Waited::TimedOut | Waited::DriverGone(_) => Ok(DeleteOutcome::Unknown),
        }
    }
}

impl<R, T: Send + 'static> Drop for DeleteGuard<'_, R, T> {
    fn drop(&mut self) {
        match self.stage {
            // A delete that was not sent yet is withdrawn, so its item is still in the queue.
            Stage::AwaitingReply => {
                if let Some(reply) = self.request.take_if_sent() {
                    self.store.finish_in_background(&self.delete, async { reply.await.map(drop) });
                }
            }
            Stage::Resolving => self.store.finish_in_background(&self.delete, async { Err(ErrorKind::Lost.into()) }),
            Stage::Finished => {}
        }
    }
}

/// What the client's [`Registry`] lists under the queue's path, until the background task ends. So
/// a take finds it even through another handle.
#[derive(Clone)]
struct DroppedTake {
    name_format: NameFormat,
    handover: Observable<Handover>,
}

#[derive(Default)]
struct Handover {
    /// The item, while a take may have it.
    taken: Option<Taken>,
    waiting_takes: usize,
}

impl Status for Handover {
    fn end(&mut self) {}
}

/// Counts a take as waiting, until it is dropped.
struct WaitingTake(Observable<Handover>);

impl Drop for WaitingTake {
    fn drop(&mut self) {
        self.0.update(|handover| {
            handover.waiting_takes -= 1;
            // The background task may have work now.
            handover.waiting_takes == 0
        });
    }
}

impl Store {
    /// Returns the item of a dropped take of this client. Waits for a delete or a put-back that is
    /// in flight, so that no later item overtakes this one.
    pub(super) async fn item_of_dropped_take(&self) -> Option<Taken> {
        let all = Registry::<DroppedTake>::values_at(&self.client, &self.path);
        for DroppedTake { handover, .. } in all.filter(|dropped| dropped.name_format == self.name_format) {
            handover.with(|handover| handover.waiting_takes += 1);
            let waiting = WaitingTake(handover);
            if let Some(taken) = waiting.0.wait_for_or_end(|handover| handover.taken.take()).await {
                // Lets the background task end.
                waiting.0.update(|_| true);
                return Some(taken);
            }
        }
        None
    }

    fn finish_in_background(
        &self,
        delete: &PlainDelete<'_>,
        reply: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) {
        let (publisher, handover) = standalone_channel(Handover::default());
        let dropped = DroppedTake { name_format: self.name_format, handover: handover.clone() };
        let registered = Registry::add(&self.client, &self.path, dropped);
        let PlainDelete { session, tracker, .. } = *delete;
        let (item, fence, acl) = (delete.item.clone(), delete.fence.cloned(), delete.acl.clone());
        // The task must not keep the session open, so it shares neither the client nor the cache.
        let mut store = self.with_path_and_format(self.path.clone(), self.name_format);
        self.client.spawn(move |client| {
            store.client = (*client).clone();
            async move {
                let _registered = registered;
                let delete = PlainDelete { session, tracker, item: &item, fence: fence.as_ref(), acl };
                store.save_item(&delete, reply.await, &publisher).await;
            }
        });
    }

    async fn save_item(&self, delete: &PlainDelete<'_>, result: Result<(), Error>, handover: &Observable<Handover>) {
        let item = delete.item;
        // If the first copy of a resent delete arrived late, it would remove the new entry.
        let may_put_back = result.is_ok();
        let mut taken = match self.handle_delete_result(delete, result).await {
            Ok(DeleteOutcome::Done) => Taken::Item(item.clone()),
            Ok(DeleteOutcome::Unknown) => Taken::Unknown(item.clone()),
            Ok(DeleteOutcome::Gone | DeleteOutcome::Retry | DeleteOutcome::Throttled) | Err(_) => return,
        };
        if may_put_back {
            // An ACL with masked digests cannot be copied. Its replacement blocks the queue for
            // consumers with other credentials, so that is the last resort.
            let is_last_resort = delete.acl.iter().flat_map(|acl| acl.iter()).any(has_masked_digest);
            let should_stop = |handover: &Handover| handover.waiting_takes == 0 && !is_last_resort;
            let Some(_) = self.offer(handover, taken, should_stop).await else { return };
            let Some(kept) = self.put_back(item, delete.acl.as_deref()).await else { return };
            taken = kept;
        }
        if self.offer(handover, taken, |_| false).await.is_some() {
            Report::ItemLost.emit(&self.client, item.path());
        }
    }

    /// Offers an item to the takes until `should_stop`, or until the client is asked to close.
    /// Returns the item if none has taken it.
    async fn offer(
        &self,
        handover: &Observable<Handover>,
        taken: Taken,
        should_stop: impl Fn(&Handover) -> bool,
    ) -> Option<Taken> {
        handover.update(|handover| handover.taken.replace(taken).is_none());
        first! {
            () = handover.wait_for(|handover| (handover.taken.is_none() || should_stop(handover)).then_some(())) => {},
            () = wait_for_close(&self.client) => {},
        }
        handover.with(|handover| handover.taken.take())
    }

    /// Creates the entry again. Returns the item unless that has certainly succeeded.
    async fn put_back(&self, item: &Item, acl: Option<&[Acl]>) -> Option<Taken> {
        let (client, path) = (&self.client, item.path());
        let acl: Option<Vec<_>> = acl.map(|acl| acl.iter().map(replace_masked_digest).collect());
        let create = || client.create(path, item.raw().clone()).optional_acl(acl.as_deref()).retry_throttled();
        let error = with_parents(|| self.ensure_path(&self.path), create).await.err()?;
        if error.is_certainly_not_applied() {
            return Some(Taken::Item(item.clone()));
        }
        // The reply was lost. If there is no entry, a consumer may have taken it already.
        let found = retry_in_any_session(client, || sync_then_read(client.sync(path), client.exists(path))).await;
        (!matches!(found, Ok(Some(_)))).then(|| Taken::Unknown(item.clone()))
    }
}
