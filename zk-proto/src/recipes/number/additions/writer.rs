//! The background task that writes the queued additions to an [`AtomicNumber`], in batches.
//!
//! Concurrent additions would conflict if each made its own compare-and-set. So one write applies
//! them all: for +1 and +2 on 10, it stores 13, and the callers get 11 and 13.
//!
//! * Each attempt includes all queued additions. But if the retry policy limits the attempts, a
//!   retry includes no new ones, so that each addition gets the full number of attempts.
//! * The writer has no deadline. An addition that times out or is dropped leaves the queue, and is
//!   not part of any later attempt.
//! * An addition that would overflow is left out of the sum, and fails alone.
//! * Additions with an id below their queue's `maybe_applied_below_id` are in a write that may be
//!   applied. If such an addition gets no result, its outcome is unknown.

use std::{collections::BTreeMap, future::poll_fn, sync::Arc, task::Poll};

use super::{Addition, AdditionQueues, Reply, State};
use crate::{
    client::Error,
    recipes::{
        number::{AtomicNumber, Counted, NumberError, NumberLayout},
        support::futures::first,
        update::{Change, Found, Outcome, Reason},
    },
};

pub(super) struct Writer {
    /// The client's waiting additions, in one queue for each path.
    queues: Arc<AdditionQueues>,
    path: Arc<str>,
    batch: Batch,
    /// Keeps `drop` from removing a newer writer's queue at the same path.
    has_removed_queue: bool,
}

impl Writer {
    pub(super) fn new(queues: Arc<AdditionQueues>, path: Arc<str>) -> Self {
        Self { queues, path, batch: Batch::default(), has_removed_queue: false }
    }

    /// Writes one batch after another, until the queue is empty.
    pub(super) async fn run(mut self, number: AtomicNumber) {
        while self.begin_batch() {
            let Self { queues, path, batch, .. } = &mut self;
            let prepare = |found: Option<&Found>| batch.prepare_attempt(&mut queues.lock(), path, found);
            let on_not_applied = || mark_all_unapplied(queues, path);
            // The compare-and-set loop, which calls `prepare` for each attempt.
            let update = number.update.run_without_deadline(prepare, &on_not_applied);
            // `first!` is a biased `select!`.
            let result = first! {
                result = update => result,
                // All callers have given up, so cancel the update.
                () = wait_until_empty(queues, path) => continue,
            };
            for (id, addition) in self.dequeue_batch() {
                addition.send_reply(self.batch.reply_for(id, &result));
            }
        }
    }

    /// Begins a batch with the additions that wait. If there are none, removes the queue and
    /// returns false.
    fn begin_batch(&mut self) -> bool {
        let mut state = self.queues.lock();
        // Set `end_id` now, so that an error before the first attempt reaches these additions.
        self.batch = Batch { end_id: state.next_id, ..Batch::default() };
        let has_additions = state.by_path.get(&self.path).is_some_and(|queue| !queue.additions.is_empty());
        if !has_additions {
            self.has_removed_queue = true;
            state.by_path.remove(&self.path);
        }
        has_additions
    }

    fn dequeue_batch(&self) -> BTreeMap<u64, Addition> {
        let mut state = self.queues.lock();
        let Some(queue) = state.by_path.get_mut(&self.path) else { return BTreeMap::new() };
        let later = queue.additions.split_off(&self.batch.end_id);
        std::mem::replace(&mut queue.additions, later)
    }
}

/// The driver drops its tasks when the client ends. The callers that still wait then need a reply.
/// `NotBatched` tells a caller that nothing was added, and that it must make its own update.
impl Drop for Writer {
    fn drop(&mut self) {
        if self.has_removed_queue {
            return;
        }
        let Some(queue) = self.queues.lock().by_path.remove(&self.path) else { return };
        for (id, addition) in queue.additions {
            let may_be_applied = id < queue.maybe_applied_below_id;
            let reply = if may_be_applied { Reply::UNKNOWN } else { Reply::NotBatched };
            addition.send_reply(reply);
        }
    }
}

/// The additions that one update writes.
#[derive(Default)]
struct Batch {
    /// The batch contains all additions with an id below this one. Ids count up in arrival order.
    end_id: u64,
    /// Each addition's result by id, assuming that the latest attempt is applied.
    results: BTreeMap<u64, Result<Counted, NumberError>>,
    has_attempted: bool,
}

impl Batch {
    /// Records each addition's result, and marks the additions as possibly applied.
    /// Returns the write that adds them to the node `found`. A missing node (`None`) is zero.
    fn prepare_attempt(&mut self, state: &mut State, path: &str, found: Option<&Found>) -> Change {
        let Some(queue) = state.by_path.get_mut(path) else { return Change::None };
        let AtomicNumber { update, layout } = &queue.number;
        let accepts_new_additions = !self.has_attempted || !update.has_attempt_limit();
        if accepts_new_additions {
            self.end_id = state.next_id;
        }
        self.has_attempted = true;
        self.results.clear();

        // If the node's data is corrupt, `total` is an error, which every addition gets.
        let mut total = layout.decode_node(found);
        let mut change = Change::None;
        for (&id, addition) in queue.additions.range(..self.end_id) {
            match total.clone().and_then(|before| add_and_encode(*layout, before, addition.delta)) {
                Ok((counted, data)) => {
                    total = Ok(counted.after);
                    change = Change::Set(data);
                    queue.maybe_applied_below_id = queue.maybe_applied_below_id.max(id + 1);
                    self.results.insert(id, Ok(counted));
                }
                Err(error) => _ = self.results.insert(id, Err(error)),
            }
        }
        change
    }

    fn reply_for<T>(&self, id: u64, result: &Result<Outcome<T>, Error>) -> Reply {
        Reply::Done(match result {
            // `Declined` means that `prepare_attempt` had nothing to write, because every addition
            // has failed. `results` contains their errors.
            Ok(Outcome::Applied(_) | Outcome::NotApplied(Reason::Declined)) => {
                // Each addition of the batch should have a result. One without was not written.
                let Some(counted) = self.results.get(&id) else { return Reply::NotBatched };
                counted.clone().map(Outcome::Applied)
            }
            Ok(Outcome::NotApplied(reason)) => Ok(Outcome::NotApplied(*reason)),
            Ok(Outcome::Unknown) => Ok(Outcome::Unknown),
            Err(error) => Err(error.clone().into()),
        })
    }
}

impl Addition {
    /// Must be called with the queues unlocked, because the caller's waker may start an addition.
    fn send_reply(self, reply: Reply) {
        self.reply.with(|slot| *slot = Some(reply));
        // This wakes the caller.
        drop(self.reply);
    }
}

/// Records that all writes so far have certainly failed. A caller that times out before the next
/// attempt then gets `NotApplied` instead of `Unknown`.
fn mark_all_unapplied(queues: &AdditionQueues, path: &str) {
    if let Some(queue) = queues.lock().by_path.get_mut(path) {
        queue.maybe_applied_below_id = 0;
    }
}

async fn wait_until_empty(queues: &AdditionQueues, path: &str) {
    poll_fn(|cx| match queues.lock().by_path.get_mut(path) {
        Some(queue) if !queue.additions.is_empty() => {
            queue.writer_waker = Some(cx.waker().clone());
            Poll::Pending
        }
        Some(_) | None => Poll::Ready(()),
    })
    .await;
}

fn add_and_encode(layout: NumberLayout, before: i64, delta: i64) -> Result<(Counted, bytes::Bytes), NumberError> {
    let after = before.checked_add(delta).ok_or(NumberError::Overflow)?;
    let data = layout.encode(after).ok_or(NumberError::Overflow)?;
    Ok((Counted { before, after }, data))
}
