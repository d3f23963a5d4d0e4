//! [`WriteBatcher`], which combines the writes of many tasks into shared transactions.
//!
//! Callers add their writes to a `WriteQueue`. A background task, the `Sender`, takes them out in
//! batches, and runs only while there are writes to send.

use core::{fmt, future::poll_fn, mem, task::Waker, time::Duration};
use std::sync::{Arc, Mutex, PoisonError};

use super::{
    Batch,
    apply::Writer,
    queue::{WriteId, WriteQueue},
};
use crate::{
    Chroot,
    client::{Client, Error},
    recipes::support::{futures::first, session::client_ended_error},
    request::{Op, OpResult},
    session::{End, Sent},
};

/// How long the sender waits for callers to collect their results before it starts the next
/// transaction. Callers usually write again at once. Without the wait, those writes would just miss
/// that transaction, and take two round trips each.
const MAX_CALLER_WAIT: Duration = Duration::from_millis(2);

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
/// write that has not returned yet.
///
/// Effects of faults and other events:
///
/// * **an operation fails**: its caller gets the error. The transaction is sent again as single
///   requests, which costs the others one round trip. The batcher then sends one request per write,
///   until four consecutive batches have had no failure
/// * **connection lost before the reply**: [`Error::Lost`] for the writes in flight, which are not
///   resent. Queued writes are sent on the next connection, and for a minute the batcher sends one
///   request per write, in case the transaction's size caused the disconnect
/// * **the server throttles**: the writes are resent after a back-off. A write that was sent as its
///   own request is resent [unless that would reorder a node's
///   writes](super::BulkWrites#what-it-guarantees)
/// * **session expired**: [`Error::Ended`] for the writes in flight; queued writes are sent in the
///   next session
/// * **the future is dropped**: a queued write is cancelled; one that is part of a transaction may
///   still be applied, before any later write
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
///
/// # Memory
///
/// The batcher copies up to 2 MiB of queued operations, or a single larger one. Further callers
/// wait for room, in order of arrival. If a waiting future is neither polled nor dropped, it blocks
/// the later ones.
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
    /// The same errors as a plain call, such as [`Error::Server`]; never [`Error::Multi`]. After
    /// the client's [`request_timeout`](crate::client::Builder::request_timeout),
    /// [`Error::TimedOut`]: the write may still be applied.
    pub async fn write(&self, op: Op<'_>) -> Result<OpResult, Error> {
        self.client.with_request_timeout(self.write_without_timeout(op)).await
    }

    async fn write_without_timeout(&self, op: Op<'_>) -> Result<OpResult, Error> {
        // An invalid operation in a transaction would force the others to be resent as single
        // requests.
        op.validate().map_err(|error| Error::Invalid(Box::new(error)))?;
        self.client.ensure_open()?;

        // Wait until the queue has room for a copy of the operation. Estimate the copy's size as
        // that in a server's log, without the parts that are added later.
        let default_acl = None;
        let auth_bytes = 0;
        let bytes = op.logged_bytes(&Chroot::default(), default_acl, auth_bytes);
        let id = self.queue.with(|queue| queue.push(bytes));
        let _guard = RemoveOnDrop { batcher: self, id };
        let admitted = poll_fn(|cx| self.queue.with(|queue| queue.poll_admitted(id, cx.waker()))).await;
        admitted.map_err(|sent| self.ended_error(sent))?;

        let op = op.into_owned();
        self.update_and_start_sender(|queue| queue.set_op(id, op));
        let result = poll_fn(|cx| self.queue.with(|queue| queue.poll_result(id, cx.waker()))).await;
        // The outer error means that the client has ended. The inner result is the write's own.
        result.map_err(|sent| self.ended_error(sent))?
    }

    /// Runs `change`, and spawns a sender if a write is then ready and none is running.
    fn update_and_start_sender<T>(&self, change: impl FnOnce(&mut WriteQueue) -> T) -> T {
        let (output, must_start_sender) = self.queue.with(|queue| (change(queue), queue.try_start_sender()));
        if must_start_sender {
            let sender = Sender { queue: self.queue.clone(), is_done: false };
            self.client.spawn(|client| async move { sender.run(&client).await });
        }
        output
    }

    /// Returns the error for a write that was unfinished when the client ended. `sent` says whether
    /// it may have reached a server.
    fn ended_error(&self, sent: Sent) -> Error {
        // If the write may have been sent, use `Error::Ended`, which has a field to say so.
        match client_ended_error(&self.client) {
            error if sent == Sent::No => error,
            Error::AuthFailed(_) => Error::Ended { end: End::AuthFailed, sent },
            Error::Ended { end, .. } => Error::Ended { end, sent },
            _ => Error::Ended { end: End::Closed, sent },
        }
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

struct RemoveOnDrop<'a> {
    batcher: &'a WriteBatcher,
    id: WriteId,
}

impl Drop for RemoveOnDrop<'_> {
    fn drop(&mut self) {
        // Writes are sent in order, so this one may have held up others that are ready.
        self.batcher.update_and_start_sender(|queue| queue.remove(self.id));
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
            _ = client.timeout(MAX_CALLER_WAIT, callers_gone()).await;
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
