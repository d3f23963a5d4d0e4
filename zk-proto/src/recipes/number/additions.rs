//! Batches a client's concurrent additions to an [`AtomicNumber`] into one write.
//!
//! Callers put their additions into the number's [`AdditionQueue`]. A background task, the
//! [`Writer`], reads the node, and adds all queued additions as one *batch*. It uses a single
//! [`Update`](super::Update), so the additions share its conflicts, lost replies, refusals and
//! outcome. No caller does the work for others, so a future that is dropped or not polled delays no
//! other.
//!
//! * Each attempt includes all queued additions. But if the retry policy limits the attempts, a
//!   retry includes no new ones, so that each addition gets the full number of attempts.
//! * The writer has no deadline. An addition that times out or is dropped leaves the queue, and is
//!   not part of any later attempt.
//! * An addition that is out of range is left out of the sum, and fails alone.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

use super::{AtomicNumber, Counted, NumberError};
use crate::{
    client::Error,
    recipes::{
        support::{
            futures::first,
            observable::{Publisher, Status, promise},
        },
        update::{Change, Found, Outcome, Reason},
    },
};

/// The result of an addition. `None` means that it was not written as part of a batch, for example
/// because its settings differ from the queue's. `AtomicNumber::add` then falls back to a separate
/// update.
type Verdict = Option<Result<Outcome<Counted>, NumberError>>;

/// The queues of one client.
#[derive(Default)]
struct AdditionQueues(Mutex<State>);

#[derive(Default)]
struct State {
    /// Keyed by the number's path on the server. A queue is here as long as its writer runs.
    queues: BTreeMap<Arc<str>, AdditionQueue>,
    /// The id of the next addition, in any queue.
    next_id: u64,
}

/// The additions to one number that have no verdict yet.
struct AdditionQueue {
    /// The handle with the settings that all queued additions share.
    number: AtomicNumber,
    /// By id, which is the order of arrival.
    additions: BTreeMap<u64, Addition>,
    /// The additions with a lower id are in a write that may be applied.
    in_doubt_below_id: u64,
    /// Woken when the last addition leaves.
    writer: Option<Waker>,
}

struct Addition {
    delta: i64,
    /// Passes the verdict to the caller. The outer `Option` is `None` while the addition is
    /// pending.
    verdict: Publisher<Option<Verdict>>,
}

impl Status for Option<Verdict> {
    /// Reports an unknown outcome if the addition is dropped without a verdict.
    fn end(&mut self) {
        self.get_or_insert(Some(Ok(Outcome::Unknown)));
    }
}

impl AdditionQueues {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds `delta` together with the client's other additions. Returns `None` without a change if the
/// caller must make its own update.
pub(super) async fn add(number: &AtomicNumber, delta: i64) -> Verdict {
    // Works like a one-shot channel: the writer sends through `publisher`, and `find` receives.
    let (publisher, verdict) = promise(None);
    let place = Place::join(number, Addition { delta, verdict: publisher })?;
    let mut verdict = pin!(verdict.find(Clone::clone));
    let Some(limit) = number.update.time_limit() else { return verdict.await };
    let error = match number.update.client().timeout(limit, verdict.as_mut()).await {
        Ok(verdict) => return verdict,
        Err(error) => error,
    };
    // The time is up, or the client has ended. Withdraw the addition.
    match (place.leave(), error) {
        (Withdrawal::TooLate, _) => verdict.await,
        (Withdrawal::InDoubt, _) => Some(Ok(Outcome::Unknown)),
        (Withdrawal::NotApplied, Error::TimedOut { .. }) => Some(Ok(Outcome::NotApplied(Reason::GaveUp))),
        (Withdrawal::NotApplied, ended) => Some(Err(ended.into())),
    }
}

/// What is known of an addition that leaves its queue.
enum Withdrawal {
    /// It is not part of any write that could still be applied.
    NotApplied,
    /// It is part of a write whose outcome is not known yet.
    InDoubt,
    /// The writer has taken it out, and is about to publish its verdict.
    TooLate,
}

/// The place of an addition in its queue. Dropping it withdraws the addition.
struct Place {
    queues: Arc<AdditionQueues>,
    path: Arc<str>,
    id: u64,
}

impl Place {
    /// Joins the number's queue, and starts a writer if the queue is new. `None` if the additions
    /// in it have other settings.
    fn join(number: &AtomicNumber, addition: Addition) -> Option<Self> {
        let client = number.update.client();
        let queues = client.shared_value::<AdditionQueues>();
        let path: Arc<str> = client.root().to_server(number.path()).into();
        let (id, is_new) = {
            let mut state = queues.lock();
            let id = state.next_id;
            state.next_id += 1;
            let is_new = !state.queues.contains_key(&path);
            let new_queue = || AdditionQueue {
                number: number.clone(),
                additions: BTreeMap::new(),
                in_doubt_below_id: 0,
                writer: None,
            };
            let queue = state.queues.entry(path.clone()).or_insert_with(new_queue);
            if queue.number.layout != number.layout || !queue.number.update.writes_like(&number.update) {
                return None;
            }
            queue.additions.insert(id, addition);
            (id, is_new)
        };
        if is_new {
            let writer = Writer { queues: queues.clone(), path: path.clone(), batch: Batch::default(), is_done: false };
            // The writer uses the caller's client, so that closing it refuses further additions.
            client.spawn(|_| writer.run(number.clone()));
        }
        Some(Self { queues, path, id })
    }

    fn leave(&self) -> Withdrawal {
        let mut state = self.queues.lock();
        let Some(queue) = state.queues.get_mut(&self.path) else { return Withdrawal::TooLate };
        let Some(_addition) = queue.additions.remove(&self.id) else { return Withdrawal::TooLate };
        let withdrawal = if self.id < queue.in_doubt_below_id { Withdrawal::InDoubt } else { Withdrawal::NotApplied };
        let writer = if queue.additions.is_empty() { queue.writer.take() } else { None };
        // The addition's `Drop` also wakes a task, so both happen outside the mutex.
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
        withdrawal
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.leave();
    }
}

/// The additions that one update writes.
#[derive(Default)]
struct Batch {
    /// The additions with a lower id belong to it.
    end: u64,
    /// The result of each addition, if the latest attempt is applied.
    counts: BTreeMap<u64, Result<Counted, NumberError>>,
    /// False until the first attempt.
    has_attempted: bool,
}

impl Batch {
    /// Prepares an attempt: records each addition's result, and marks the additions as in doubt.
    /// Returns the write that adds them to `found`, the node's current state.
    fn sum(&mut self, state: &mut State, path: &str, found: Option<&Found>) -> Change {
        let Some(queue) = state.queues.get_mut(path) else { return Change::None };
        let AtomicNumber { update, layout } = &queue.number;
        // Extend the batch to all queued additions, except in a retry with limited attempts.
        if !self.has_attempted || !update.counts_attempts() {
            self.end = state.next_id;
        }
        self.has_attempted = true;
        self.counts.clear();
        // `change` writes the running total. A failed addition alters neither.
        let mut total = layout.read_node(found);
        let mut change = Change::None;
        for (&id, addition) in queue.additions.range(..self.end) {
            let sum = total.clone().and_then(|before| {
                let after = before.checked_add(addition.delta).ok_or(NumberError::Overflow)?;
                let data = layout.write(after).ok_or(NumberError::Overflow)?;
                Ok((Counted { before, after }, data))
            });
            let counted = match sum {
                Ok((counted, data)) => {
                    total = Ok(counted.after);
                    change = Change::Set(data);
                    queue.in_doubt_below_id = queue.in_doubt_below_id.max(id + 1);
                    Ok(counted)
                }
                Err(error) => Err(error),
            };
            self.counts.insert(id, counted);
        }
        change
    }

    /// Returns what the result of the update means for one addition.
    fn verdict<T>(&self, id: u64, result: &Result<Outcome<T>, Error>) -> Verdict {
        Some(match result {
            // `Declined` means that every addition has failed. `counts` then contains their errors.
            Ok(Outcome::Applied(_) | Outcome::NotApplied(Reason::Declined)) => {
                self.counts.get(&id)?.clone().map(Outcome::Applied)
            }
            Ok(Outcome::NotApplied(reason)) => Ok(Outcome::NotApplied(*reason)),
            Ok(Outcome::Unknown) => Ok(Outcome::Unknown),
            Err(error) => Err(error.clone().into()),
        })
    }
}

/// The background task of a queue.
struct Writer {
    queues: Arc<AdditionQueues>,
    path: Arc<str>,
    batch: Batch,
    /// Whether this writer has removed its queue. Any later queue at `path` belongs to another
    /// writer.
    is_done: bool,
}

impl Writer {
    /// Writes one batch after another, until the queue is empty.
    async fn run(mut self, number: AtomicNumber) {
        while self.begin_batch() {
            let Self { queues, path, batch, .. } = &mut self;
            let sum = |found: Option<&Found>| batch.sum(&mut queues.lock(), path, found);
            // Called when an attempt has certainly not been applied, so no addition is in doubt.
            let not_applied = || {
                if let Some(queue) = queues.lock().queues.get_mut(path) {
                    queue.in_doubt_below_id = 0;
                }
            };
            let update = number.update.run_without_deadline(sum, &not_applied);
            let result = first! {
                result = update => result,
                // All callers have given up, so cancel the update.
                () = wait_until_empty(queues, path) => continue,
            };
            for (id, addition) in self.take_batch() {
                addition.conclude(self.batch.verdict(id, &result));
            }
        }
    }

    /// Begins a batch with the additions that wait. If there are none, removes the queue and
    /// returns false.
    fn begin_batch(&mut self) -> bool {
        let mut state = self.queues.lock();
        self.batch = Batch { end: state.next_id, ..Batch::default() };
        let has_additions = state.queues.get(&self.path).is_some_and(|queue| !queue.additions.is_empty());
        self.is_done = !has_additions;
        if self.is_done {
            state.queues.remove(&self.path);
        }
        has_additions
    }

    /// Removes the additions of the batch from the queue.
    fn take_batch(&self) -> BTreeMap<u64, Addition> {
        let mut state = self.queues.lock();
        let Some(queue) = state.queues.get_mut(&self.path) else { return BTreeMap::new() };
        let later = queue.additions.split_off(&self.batch.end);
        std::mem::replace(&mut queue.additions, later)
    }
}

/// The driver drops its tasks when the client ends.
impl Drop for Writer {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }
        let Some(queue) = self.queues.lock().queues.remove(&self.path) else { return };
        for (id, addition) in queue.additions {
            let may_be_applied = id < queue.in_doubt_below_id;
            let verdict = if may_be_applied { Some(Ok(Outcome::Unknown)) } else { None };
            addition.conclude(verdict);
        }
    }
}

impl Addition {
    /// Stores the verdict, and wakes the caller by dropping the publisher. Do not hold the mutex of
    /// the queues meanwhile, because a waker may start another addition.
    fn conclude(self, verdict: Verdict) {
        self.verdict.with(|slot| *slot = Some(verdict));
    }
}

/// Waits until all additions of a queue have left.
async fn wait_until_empty(queues: &AdditionQueues, path: &str) {
    poll_fn(|cx| match queues.lock().queues.get_mut(path) {
        Some(queue) if !queue.additions.is_empty() => {
            queue.writer = Some(cx.waker().clone());
            Poll::Pending
        }
        Some(_) | None => Poll::Ready(()),
    })
    .await;
}
