//! Batches a client's concurrent additions to an [`AtomicNumber`] into one write.
//!
//! Suppose that two tasks add 1 and 2 to a node that holds 10. If each made its own versioned
//! `setData`, one would fail with `BadVersion`. Instead, both join the number's [`AdditionQueue`].
//! A background task, the [`Writer`], stores 13, and the two tasks get the results 11 and 13.
//!
//! A caller that times out or is dropped withdraws its addition. Only the background task writes,
//! so a caller that stops polling its future does not delay the others.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

use super::{AtomicNumber, Counted, NumberLayout};
use crate::{
    client::{Error, ErrorKind},
    recipes::{
        data::update::{Change, Found},
        tasks::{
            futures::first,
            observable::{Publisher, Status, standalone_channel},
        },
    },
    session::Sent,
};

/// Adds `delta` together with the client's other additions.
pub(super) async fn add(number: &AtomicNumber, delta: i64) -> Reply {
    // Works like a one-shot channel, whose value is `None` until the writer replies.
    let (publisher, receiver) = standalone_channel(None);
    let Some(queued) = QueueGuard::enqueue(number, Addition { delta, reply: publisher }) else {
        return Reply::NotBatched;
    };
    let mut reply = pin!(receiver.wait_for(Clone::clone));
    // `number.update` holds the number's client, path and retry policy.
    let Some(limit) = number.update.time_limit() else { return reply.await };
    let error = match number.update.client().limit_time(limit, reply.as_mut()).await {
        Ok(reply) => return reply,
        Err(error) => error,
    };
    // The time is up, or the client has ended. Withdraw the addition.
    match (queued.withdraw(), error.kind()) {
        (Withdrawal::TooLate, _) => reply.await,
        (Withdrawal::MaybeApplied, _) => Reply::unknown(),
        (Withdrawal::NotApplied, ErrorKind::TimedOut { .. }) => Reply::Done(Err(ErrorKind::GaveUp.into())),
        (Withdrawal::NotApplied, &ErrorKind::Ended { end, .. }) => {
            Reply::Done(Err(ErrorKind::Ended { end, sent: Sent::No }.into()))
        }
        (Withdrawal::NotApplied, _) => Reply::Done(Err(error)),
    }
}

#[derive(Clone, Debug)]
pub(super) enum Reply {
    /// `Counted` is the number before and after this addition.
    Done(Result<Counted, Error>),
    /// Nothing was added, and the caller must make its own update.
    NotBatched,
}

impl Reply {
    fn unknown() -> Self {
        Self::Done(Err(Error::unknown_outcome()))
    }
}

impl Status for Option<Reply> {
    /// Reports an unknown outcome if the addition is dropped without a reply.
    fn end(&mut self) {
        self.get_or_insert_with(Reply::unknown);
    }
}

/// Withdraws an addition from its queue when dropped.
struct QueueGuard {
    queues: Arc<AdditionQueues>,
    path: Arc<str>,
    id: u64,
}

impl QueueGuard {
    /// Joins the number's queue, and starts a writer if the queue is new. `None` if the additions
    /// in it have other settings.
    fn enqueue(number: &AtomicNumber, addition: Addition) -> Option<Self> {
        let client = number.update.client();
        let queues = client.shared_value::<AdditionQueues>();
        let path: Arc<str> = client.root().to_server(number.path()).into();
        let (id, is_new) = {
            let mut state = queues.lock();
            let id = state.next_id;
            state.next_id += 1;
            let is_new = !state.by_path.contains_key(&path);
            let new_queue = || AdditionQueue {
                number: number.clone(),
                additions: BTreeMap::new(),
                maybe_applied_below_id: 0,
                writer_waker: None,
            };
            let queue = state.by_path.entry(path.clone()).or_insert_with(new_queue);
            if queue.number.layout != number.layout || !queue.number.update.has_same_node_and_options(&number.update) {
                return None;
            }
            queue.additions.insert(id, addition);
            (id, is_new)
        };
        if is_new {
            let writer = Writer::new(queues.clone(), path.clone());
            // The writer uses the caller's client, not the background one that `spawn` offers. So
            // further additions are refused once that client is closed.
            client.spawn(|_| writer.run(number.clone()));
        }
        Some(Self { queues, path, id })
    }

    fn withdraw(&self) -> Withdrawal {
        let mut state = self.queues.lock();
        let Some(queue) = state.by_path.get_mut(&self.path) else { return Withdrawal::TooLate };
        let Some(_addition) = queue.additions.remove(&self.id) else { return Withdrawal::TooLate };
        let withdrawal =
            if self.id < queue.maybe_applied_below_id { Withdrawal::MaybeApplied } else { Withdrawal::NotApplied };
        let writer = if queue.additions.is_empty() { queue.writer_waker.take() } else { None };
        // Unlock before waking the writer, and before dropping `_addition` wakes its caller.
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
        withdrawal
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// What is known of an addition that is withdrawn from its queue.
enum Withdrawal {
    NotApplied,
    MaybeApplied,
    /// The writer has taken it out, and is about to publish its reply.
    TooLate,
}

/// The queues of one client.
#[derive(Default)]
struct AdditionQueues(Mutex<AdditionQueuesState>);

impl AdditionQueues {
    fn lock(&self) -> MutexGuard<'_, AdditionQueuesState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct AdditionQueuesState {
    /// Keyed by the number's path on the server. A queue is here as long as its writer runs.
    by_path: BTreeMap<Arc<str>, AdditionQueue>,
    /// The id of the next addition, in any queue.
    next_id: u64,
}

/// The additions to one number that have no reply yet.
struct AdditionQueue {
    /// The handle with the settings that all queued additions share.
    number: AtomicNumber,
    /// By id, which is the order of arrival.
    additions: BTreeMap<u64, Addition>,
    /// Additions with an id below this are part of a write that the server may have applied. If one
    /// of them gets no result, its outcome is unknown.
    maybe_applied_below_id: u64,
    /// Tells the writer when the last addition leaves, so that it can stop.
    writer_waker: Option<Waker>,
}

struct Addition {
    delta: i64,
    reply: Publisher<Option<Reply>>,
}

impl Addition {
    /// Must be called with the queues unlocked, because the caller's waker may start an addition.
    fn send_reply(self, reply: Reply) {
        self.reply.with(|slot| *slot = Some(reply));
        // This wakes the caller.
        drop(self.reply);
    }
}

/// The background task that writes the additions of one queue, in batches.
///
/// * Each attempt includes all queued additions. But if the retry policy limits the attempts, a
///   retry includes no new ones, so that each addition gets the full number of attempts.
/// * The writer has no deadline. An addition that times out or is dropped leaves the queue, and is
///   not part of any later attempt.
/// * An addition that would overflow is left out of the sum, and fails alone.
struct Writer {
    /// The client's waiting additions, in one queue for each path.
    queues: Arc<AdditionQueues>,
    path: Arc<str>,
    batch: Batch,
    /// Keeps `drop` from removing a newer writer's queue at the same path.
    has_removed_queue: bool,
}

impl Writer {
    fn new(queues: Arc<AdditionQueues>, path: Arc<str>) -> Self {
        Self { queues, path, batch: Batch::default(), has_removed_queue: false }
    }

    /// Writes one batch after another, until the queue is empty.
    async fn run(mut self, number: AtomicNumber) {
        while self.begin_batch() {
            let Self { queues, path, batch, .. } = &mut self;
            let prepare = |found: Option<&Found>| batch.prepare_attempt(&mut queues.lock(), path, found);
            let on_not_applied = || mark_all_unapplied(queues, path);
            // The compare-and-set loop, which calls `prepare` for each attempt.
            let update = number.update.run_without_deadline(prepare, &on_not_applied);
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
impl Drop for Writer {
    fn drop(&mut self) {
        if self.has_removed_queue {
            return;
        }
        let Some(queue) = self.queues.lock().by_path.remove(&self.path) else { return };
        for (id, addition) in queue.additions {
            let may_be_applied = id < queue.maybe_applied_below_id;
            let reply = if may_be_applied { Reply::unknown() } else { Reply::NotBatched };
            addition.send_reply(reply);
        }
    }
}

/// Records that all writes so far have certainly failed. A caller that times out before the next
/// attempt then gets `GaveUp` instead of `Lost`.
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

/// The additions that one update writes.
#[derive(Default)]
struct Batch {
    /// The batch contains all additions with an id below this one.
    end_id: u64,
    /// Each addition's result by id, assuming that the latest attempt is applied.
    results: BTreeMap<u64, Result<Counted, Error>>,
    has_attempted: bool,
}

impl Batch {
    /// Records each addition's result, and marks the additions as possibly applied.
    /// Returns the write that adds them to the node `found`. A missing node (`None`) is zero.
    fn prepare_attempt(&mut self, state: &mut AdditionQueuesState, path: &str, found: Option<&Found>) -> Change {
        let Some(queue) = state.by_path.get_mut(path) else { return Change::None };
        let AtomicNumber { update, layout } = &queue.number;
        let accepts_new_additions = !self.has_attempted || !update.has_attempt_limit();
        if accepts_new_additions {
            self.end_id = state.next_id;
        }
        self.has_attempted = true;
        self.results.clear();

        // If the node's data is corrupt, `total` is an error, which every addition gets.
        let mut total = layout.decode_for_change(found.map(|found| &*found.data));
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

    fn reply_for<T>(&self, id: u64, result: &Result<T, Error>) -> Reply {
        match result {
            // `Declined` means that `prepare_attempt` had nothing to write, because every addition
            // has failed. `results` contains their errors.
            Err(error) if *error.kind() != ErrorKind::Declined => Reply::Done(Err(error.clone())),
            // Each addition of the batch should have a result. One without was not written.
            _ => self.results.get(&id).cloned().map_or(Reply::NotBatched, Reply::Done),
        }
    }
}

fn add_and_encode(layout: NumberLayout, before: i64, delta: i64) -> Result<(Counted, bytes::Bytes), Error> {
    let after = before.checked_add(delta).ok_or(ErrorKind::Overflow)?;
    let data = layout.encode(after).ok_or(ErrorKind::Overflow)?;
    Ok((Counted { before, after }, data))
}
