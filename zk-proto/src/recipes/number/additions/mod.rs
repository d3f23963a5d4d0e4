//! Batches a client's concurrent additions to an [`AtomicNumber`] into one write.
//!
//! Suppose that two tasks add 1 and 2 to a node that holds 10. If each made its own versioned
//! `setData`, one would fail with `BadVersion`. Instead, both join the number's [`AdditionQueue`].
//! A background task, the [`Writer`], stores 13, and the two tasks get the results 11 and 13.
//!
//! This file is the caller's side: it queues an addition, and waits for the reply. A caller that
//! times out or is dropped withdraws its addition. Only the background task writes, so a caller
//! that stops polling its future does not delay the others.

mod writer;

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Waker,
};

use super::{AtomicNumber, Counted, NumberError};
use crate::{
    client::Error,
    recipes::{
        support::observable::{Publisher, Status, standalone_channel},
        update::{Outcome, Reason},
    },
};

use writer::Writer;

#[derive(Clone, Debug)]
pub(super) enum Reply {
    /// `Counted` is the number before and after this addition.
    Done(Result<Outcome<Counted>, NumberError>),
    /// Nothing was added, and the caller must make its own update.
    NotBatched,
}

impl Reply {
    const UNKNOWN: Self = Self::Done(Ok(Outcome::Unknown));
}

/// The queues of one client.
#[derive(Default)]
struct AdditionQueues(Mutex<State>);

#[derive(Default)]
struct State {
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
    /// Additions with an id below this are part of a write that the server may have applied.
    maybe_applied_below_id: u64,
    /// Tells the writer when the last addition leaves, so that it can stop.
    writer_waker: Option<Waker>,
}

struct Addition {
    delta: i64,
    reply: Publisher<Option<Reply>>,
}

impl Status for Option<Reply> {
    /// Reports an unknown outcome if the addition is dropped without a reply.
    fn end(&mut self) {
        self.get_or_insert(Reply::UNKNOWN);
    }
}

impl AdditionQueues {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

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
    let error = match number.update.client().timeout(limit, reply.as_mut()).await {
        Ok(reply) => return reply,
        Err(error) => error,
    };
    // The time is up, or the client has ended. Withdraw the addition.
    match (queued.withdraw(), error) {
        (Withdrawal::TooLate, _) => reply.await,
        (Withdrawal::MaybeApplied, _) => Reply::UNKNOWN,
        (Withdrawal::NotApplied, Error::TimedOut { .. }) => Reply::Done(Ok(Outcome::NotApplied(Reason::GaveUp))),
        (Withdrawal::NotApplied, ended) => Reply::Done(Err(ended.into())),
    }
}

/// What is known of an addition that is withdrawn from its queue.
enum Withdrawal {
    NotApplied,
    MaybeApplied,
    /// The writer has taken it out, and is about to publish its reply.
    TooLate,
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
