//! [`WriteBatcher`], which combines the writes of many tasks into shared transactions.
//!
//! Callers add their writes to a `WriteQueue`. A background task, the `Sender`, takes them out in
//! batches, and runs only while there are writes to send.

use core::{
    fmt,
    future::poll_fn,
    mem,
    task::{Poll, Waker},
    time::Duration,
};
use std::{
    collections::BTreeMap,
    mem::DropGuard,
    sync::{Arc, Mutex, PoisonError},
};

use super::{Batch, Outcome, SendMode, Writer, may_be_caused_by_one_op};
use crate::{
    client::{Client, Error, ErrorKind},
    recipes::{requests::session::client_ended_error, tasks::futures::first},
    request::{Create2, Op, OpResult, SetData},
    session::{End, Sent},
    wire::{Payload, PayloadCopies},
};

/// How long the sender waits for callers to collect their results before it starts the next
/// transaction. Callers usually write again at once. Without the wait, those writes would just miss
/// that transaction, and take two round trips each.
const MAX_CALLER_WAIT: Duration = Duration::from_millis(2);

/// How many batches are sent as single requests after a write has failed. A failing write fails its
/// whole transaction, which costs the other callers a round trip. With this value, a caller that
/// keeps failing wastes at most one round trip in five.
const SINGLE_REQUEST_BATCHES: u32 = 4;

/// Lets independent writes of many tasks share transactions, which costs the servers much less than
/// a request for each. Cheap to clone; clones share their transactions.
///
/// ```
/// # use zk_proto::{client::{Client, Error}, recipes::WriteBatcher, request::Op};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let batcher = WriteBatcher::new(&client);
///
/// // In any task:
/// batcher.write(Op::set_data("/cursors/7", b"1042", None)).await?;
/// # Ok(())
/// # }
/// ```
///
/// An idle batcher sends a write at once. Writes that arrive while a transaction is in flight share
/// the next transaction. If they fit into it, they take at most one round trip more than a plain
/// call. A batcher writes at most 1,000 operations or 512 KiB per round trip. Use plain calls for
/// large values, or if a distant server makes that rate too low. Transactions have the limits of
/// [`BulkWrites`](super::BulkWrites), and the same
/// [cost](super::BulkWrites#what-it-costs-the-servers): in particular, they can exceed a hard
/// quota.
///
/// Writes of one transaction share a zxid, so their `czxid` and `mzxid` neither order them nor tell
/// them apart. An [`Op::Check`] guards no other write; use [`Client::multi`] for that.
///
/// # What it guarantees
///
/// Each caller gets the result of its own operation. The server applies the writes of a batcher in
/// the order in which their futures were first polled. Other calls of the client may overtake a
/// write that has not returned yet. A write is applied even if an earlier one was lost, so await
/// the results before you write a marker such as `ready`.
///
/// Effects of faults and other events:
///
/// * **an operation fails**: its caller gets the error. The transaction is sent again as single
///   requests, which costs the others one round trip. The batcher then sends one request per write,
///   until four consecutive batches have had no failure
/// * **connection lost before the reply**: [`ErrorKind::Lost`] for the writes in flight, which are
///   not resent. Queued writes are sent on the next connection, and for a minute the batcher sends
///   one request per write, in case the transaction's size caused the disconnect
/// * **the server throttles**: the writes are resent after a back-off. A write that was sent as its
///   own request is resent [unless that would reorder a node's
///   writes](super::BulkWrites#what-it-guarantees)
/// * **session expired**: [`ErrorKind::Ended`] for the writes in flight; queued writes are sent in
///   the next session
/// * **the future is dropped**: a queued write is cancelled; one that is part of a transaction may
///   still be applied, before any later write
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
///
/// # Memory
///
/// The batcher owns each operation from the first poll of its future, so a future that is no longer
/// polled blocks no other write. Operations that borrow the same data share one copy of it.
#[derive(Clone)]
pub struct WriteBatcher {
    client: Client,
    queue: SharedQueue,
}

impl WriteBatcher {
    /// Creates a batcher. Sends nothing yet.
    pub fn new(client: &Client) -> Self {
        Self { client: client.for_recipe(), queue: SharedQueue::default() }
    }

    /// Applies an operation, and returns its result.
    ///
    /// # Errors
    ///
    /// The same errors as a plain call, such as [`ErrorKind::Server`]; never [`ErrorKind::Multi`].
    /// After the client's
    /// [`request_timeout`](crate::client::Builder::request_timeout), [`ErrorKind::TimedOut`]: the
    /// write may still be applied.
    pub async fn write(&self, op: Op<'_>) -> Result<OpResult, Error> {
        // The sender's errors name their request, but those of the wait do not.
        let (operation, path) = (op.opcode().call_name(), op.path().to_owned());
        let written = self.client.with_request_timeout(self.write_without_timeout(op)).await;
        written.map_err(self.client.at(operation, &path))
    }

    async fn write_without_timeout(&self, op: Op<'_>) -> Result<OpResult, Error> {
        // An invalid operation in a transaction would force the others to be resent as single
        // requests.
        let validated = op.validate().map_err(|error| ErrorKind::Invalid(Box::new(error)).into());
        if let Err(error) = validated.and_then(|()| self.client.ensure_open()) {
            self.client.spend_budget().await;
            return Err(error);
        }

        let op = self.take_ownership(op);
        let (id, must_start_sender) = self.queue.with(|queue| (queue.push(op), queue.try_start_sender()));
        let _remove = DropGuard::new(id, |id| drop(self.queue.with(|queue| queue.remove(id))));
        if must_start_sender {
            let sender = Sender { queue: self.queue.clone(), is_done: false };
            self.client.spawn(|client| async move { sender.run(&client).await });
        }
        let result = poll_fn(|cx| self.queue.with(|queue| queue.poll_result(id, cx.waker()))).await;
        // The outer error means that the client has ended. The inner result is the write's own.
        result.map_err(|sent| self.ended_error(sent))?
    }

    /// Copies what `op` borrows. Writes that borrow the same data share one copy.
    fn take_ownership(&self, mut op: Op<'_>) -> Op<'static> {
        if let Op::Create(Create2 { data, .. }) | Op::SetData(SetData { data, .. }) = &mut op
            && let Payload::Borrowed(bytes) = *data
        {
            let copy = self.queue.with(|queue| queue.copies.share(bytes));
            *data = copy.map_or(Payload::Borrowed(bytes), Payload::Shared);
        }
        op.into_owned()
    }

    /// Returns the error for a write that was unfinished when the client ended. `sent` says whether
    /// it may have reached a server.
    fn ended_error(&self, sent: Sent) -> Error {
        // If the write may have been sent, use `ErrorKind::Ended`, which has a field to say so.
        let error = client_ended_error(&self.client);
        let end = match *error.kind() {
            _ if sent == Sent::No => return error,
            ErrorKind::AuthFailed(_) => End::AuthFailed,
            ErrorKind::Ended { end, .. } => end,
            _ => End::Closed,
        };
        ErrorKind::Ended { end, sent }.into()
    }
}

impl fmt::Debug for WriteBatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteBatcher").finish_non_exhaustive()
    }
}

#[derive(Clone, Default)]
struct SharedQueue(Arc<Mutex<WriteQueue>>);

impl SharedQueue {
    /// Runs `change` under the lock, and calls the wakers after unlocking.
    fn with<T>(&self, change: impl FnOnce(&mut WriteQueue) -> T) -> T {
        let mut queue = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let output = change(&mut queue);
        let to_wake = mem::take(&mut queue.to_wake);
        drop(queue);
        to_wake.into_iter().for_each(Waker::wake);
        output
    }
}

/// The background task that sends the batches. A caller cannot do that, because it could stop
/// polling at any moment.
struct Sender {
    queue: SharedQueue,
    /// Whether `run` has finished. If the task is dropped earlier, the client has ended, and all
    /// waiting writes must fail.
    is_done: bool,
}

impl Sender {
    /// Sends transactions until no write is ready. One at a time, because a second one would
    /// overtake the writes that the first has to send again.
    async fn run(mut self, client: &Client) {
        let writer = Writer { client: client.clone(), timeout: None };
        // Completes when each caller of the batch has taken its result or dropped its future.
        let callers_gone = || poll_fn(|cx| self.queue.with(|queue| queue.poll_callers_gone(cx.waker())));
        loop {
            let mut batch = Batch::new(client);
            // The mode is one transaction, or single requests after a recent failure.
            let mode = self.queue.with(|queue| {
                queue.fill_batch(&mut batch);
                queue.send_mode()
            });
            if batch.ops.is_empty() {
                // `fill_batch` has marked the sender as idle, so the next write spawns a new one.
                break;
            }
            let written = first! {
                written = writer.clone().write(batch.ops, mode) => written,
                // Abandon the batch if all its callers have dropped their futures. Otherwise it
                // would be retried for as long as the server throttles it.
                () = callers_gone() => continue,
            };
            // `written` also owns the operations. Drop them here, outside the lock, because their
            // data may have a destructor that the program has supplied.
            let results: Vec<_> = written.into_iter().map(|written| written.result).collect();
            self.queue.with(|queue| queue.set_results(results));
            _ = client.limit_time(MAX_CALLER_WAIT, callers_gone()).await;
        }
        self.is_done = true;
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if !self.is_done {
            self.queue.with(WriteQueue::stop);
        }
    }
}

/// Increases with each write.
pub(super) type WriteId = u64;

/// Tracks each write from its call to its result.
///
/// The sender, a background task, moves writes into a batch in the order of their ids, sends that,
/// and stores the results.
///
/// A caller removes its write when it has the result, or drops its future. If the client ends, the
/// sender stops, and writes fail with a `Sent` that says whether the server may have seen them.
///
/// Invariant: `next_to_batch <= next_id`.
#[derive(Default)]
struct WriteQueue {
    next_id: WriteId,
    writes: BTreeMap<WriteId, Write>,
    copies: PayloadCopies,
    latest_batch: Vec<WriteId>,
    next_to_batch: WriteId,
    single_request_batches_left: u32,
    sender: SenderState,
    /// Wakers to call when the lock is released.
    to_wake: Vec<Waker>,
}

#[derive(Default)]
struct Write {
    /// Taken by `fill_batch`.
    op: Option<Op<'static>>,
    result: Option<Outcome>,
    waker: Option<Waker>,
}

#[derive(Default)]
enum SenderState {
    #[default]
    Idle,
    /// Holds the sender's waker while it waits in `poll_callers_gone`.
    Running(Option<Waker>),
    /// The client has ended, and has dropped the task.
    Stopped,
}

impl WriteQueue {
    fn push(&mut self, op: Op<'static>) -> WriteId {
        let id = self.next_id;
        self.next_id += 1;
        self.writes.insert(id, Write { op: Some(op), ..Write::default() });
        id
    }

    /// Waits for the result of a write. Fails when the sender has stopped without one.
    fn poll_result(&mut self, id: WriteId, waker: &Waker) -> Poll<Result<Outcome, Sent>> {
        if let Some(result) = self.writes.get_mut(&id).and_then(|write| write.result.take()) {
            return Poll::Ready(Ok(result));
        }
        if matches!(self.sender, SenderState::Stopped) {
            return Poll::Ready(Err(if id < self.next_to_batch { Sent::Perhaps } else { Sent::No }));
        }
        self.register(id, waker);
        Poll::Pending
    }

    fn register(&mut self, id: WriteId, waker: &Waker) {
        if let Some(write) = self.writes.get_mut(&id) {
            write.waker = Some(waker.clone());
        }
    }

    /// Removes a write at any step. Returns its operation if it was not batched. Drop that outside
    /// the lock, because dropping its data may run the program's code.
    fn remove(&mut self, id: WriteId) -> Option<Op<'static>> {
        let write = self.writes.remove(&id)?;
        // Wake the sender if the last caller of its batch has left.
        if !self.latest_batch_has_callers()
            && let SenderState::Running(waker) = &mut self.sender
        {
            self.to_wake.extend(waker.take());
        }
        write.op
    }

    /// Marks the sender as running if it is idle. Returns true in that case, and the caller must
    /// then spawn the sender.
    fn try_start_sender(&mut self) -> bool {
        let must_start = matches!(self.sender, SenderState::Idle);
        if must_start {
            self.sender = SenderState::Running(None);
        }
        must_start
    }

    /// Moves the first operations to a batch. If there are none, marks the sender as idle.
    fn fill_batch(&mut self, batch: &mut Batch<'static>) {
        self.latest_batch.clear();
        for (&id, write) in self.writes.range_mut(self.next_to_batch..) {
            let Some(op) = write.op.take_if(|op| batch.has_room(op)) else { break };
            batch.push(op);
            self.latest_batch.push(id);
            self.next_to_batch = id + 1;
        }
        if self.latest_batch.is_empty() {
            self.sender = SenderState::Idle;
            self.copies.clear();
        }
    }

    fn send_mode(&self) -> SendMode {
        if self.single_request_batches_left == 0 { SendMode::TransactionFirst } else { SendMode::SingleRequests }
    }

    fn set_results(&mut self, results: Vec<Outcome>) {
        self.single_request_batches_left = self.single_request_batches_left.saturating_sub(1);
        for (id, result) in self.latest_batch.iter().zip(results) {
            if result.as_ref().is_err_and(may_be_caused_by_one_op) {
                self.single_request_batches_left = SINGLE_REQUEST_BATCHES;
            }
            if let Some(write) = self.writes.get_mut(id) {
                write.result = Some(result);
                self.to_wake.extend(write.waker.take());
            }
        }
    }

    fn latest_batch_has_callers(&self) -> bool {
        self.latest_batch.first().is_some_and(|&first| self.writes.range(first..self.next_to_batch).next().is_some())
    }

    /// Waits until each caller of the latest batch has its result, or has dropped its future.
    ///
    /// The sender uses this to abandon a batch without callers. The sender also waits here briefly
    /// between batches, so that callers who write again at once join the next one.
    fn poll_callers_gone(&mut self, waker: &Waker) -> Poll<()> {
        if !self.latest_batch_has_callers() {
            return Poll::Ready(());
        }
        self.sender = SenderState::Running(Some(waker.clone()));
        Poll::Pending
    }

    /// Fails all writes without a result, and all later ones.
    fn stop(&mut self) {
        self.sender = SenderState::Stopped;
        self.to_wake.extend(self.writes.values_mut().filter_map(|write| write.waker.take()));
    }
}
