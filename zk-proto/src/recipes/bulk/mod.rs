//! Batches independent writes into transactions, for throughput.
//!
//! [`BulkWrites`] takes operations from an iterator, and [`WriteBatcher`] from many tasks. A
//! [`Batch`] decides which of them share a transaction, and [`apply`] sends them.

mod apply;
mod batcher;
mod queue;

use core::{
    fmt,
    future::{Future, poll_fn},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use std::{iter::Peekable, vec};

use futures_core::Stream;

use self::apply::{SendMode, Writer};
use crate::{
    client::{Client, Error},
    recipes::support::write_budget::WriteBudget,
    request::{Op, OpResult},
};

pub use batcher::WriteBatcher;

/// The maximum number of operations in a transaction.
const MAX_OPERATIONS: usize = 1000;

/// Applies many writes, and returns the result of each, as a stream of [`Written`].
///
/// ```
/// # use zk_proto::{client::{Client, Error}, recipes::BulkWrites, request::Op};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let hosts = (0..10_000).map(|number| Op::create(format!("/hosts/{number}"), b"up"));
/// let mut writes = BulkWrites::new(&client, hosts);
/// while let Some(written) = writes.next().await {
///     if let Err(error) = written.result {
///         println!("{}: {error}", written.op.path());
///     }
/// }
/// # Ok(())
/// # }
/// ```
///
/// The server applies the operations in their order, in transactions of up to 1,000. This is about
/// ten times as fast as one request for each. Because of the order, one list can create a node
/// before its children, and delete it after them.
///
/// # What it guarantees
///
/// Each operation gets its own result. Failures have these effects:
///
/// * **an operation fails**: its transaction is sent again as single requests, all queued
///   together. That costs as much as single calls
/// * **connection lost before the reply**: [`Error::Lost`] for up to 1,000 operations; the rest are
///   sent on the next connection. The transaction's size may have caused the disconnect, so the
///   client sends one request per operation for a minute after it has lost a transaction
/// * **the server throttles**: the operations are resent after a back-off, until the [time
///   limit](Self::request_timeout) if there is one. A throttled operation that was sent as its own
///   request may then be applied after later operations; so may the operations that failed because
///   they depended on it. But if a later operation was already applied to the same node, an
///   ancestor or a descendant, the throttled operation fails with `ThrottledOp` instead
/// * **session expired**: [`Error::Ended`] for the operations in flight; the rest are sent in the
///   next session
/// * **the stream is dropped**: up to 1,000 operations may have been applied without a result
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
///
/// This is not one transaction: other clients may see some of the writes before the rest. For a
/// single transaction, use [`Client::multi`]. For writes that come from many tasks, use a
/// [`WriteBatcher`].
///
/// # What it costs the servers
///
/// A transaction takes at most 512 KiB in a server's log. That includes the chroot, and every id
/// that an `auth` ACL entry expands to. Servers keep their last 500 transactions in memory. To keep
/// the average size below 64 KiB, the client sends up to seven tiny no-op transactions after a
/// large one. Two weaknesses of the servers remain:
///
/// * **Many ephemeral nodes can break the ensemble.** Since 3.6, the transaction that ends a
///   session lists all their paths. Followers leave the quorum if it is above 2 MiB, such as for
///   25,000 paths of 90 bytes. Keep [`ephemeral_bytes`](crate::metrics::Metrics::ephemeral_bytes)
///   below 512 KiB, where the client warns through `tracing`, and spread more nodes over several
///   sessions.
/// * **A transaction can exceed a hard quota.** Servers check each operation against the usage
///   before the transaction, so a transaction of 1,000 creates succeeds despite a quota of 10
///   nodes. Use single calls where a quota must hold.
#[must_use = "streams do nothing unless polled"]
pub struct BulkWrites<'a, I: Iterator<Item = Op<'a>>> {
    writer: Writer,
    ops: Peekable<I>,
    in_flight: Option<BatchFuture<'a>>,
    /// The results of the last batch that the stream has not yielded yet.
    written: vec::IntoIter<Written<'a>>,
}

type BatchFuture<'a> = Pin<Box<dyn Future<Output = Vec<Written<'a>>> + Send + 'a>>;

/// An operation of [`BulkWrites`], and its result.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Written<'a> {
    /// The operation.
    pub op: Op<'a>,
    /// The result.
    pub result: Result<OpResult, Error>,
}

impl<'a, I: Iterator<Item = Op<'a>>> BulkWrites<'a, I> {
    /// Creates a stream of writes. Sends nothing before the first call of [`next`](Self::next), and
    /// takes at most 1,000 operations from the iterator at a time.
    pub fn new(client: &Client, ops: impl IntoIterator<IntoIter = I>) -> Self {
        let ops = ops.into_iter().peekable();
        let writer = Writer { client: client.pipelined(), timeout: client.request_timeout() };
        Self { writer, ops, in_flight: None, written: Vec::new().into_iter() }
    }

    /// Limits the time of each request. When one takes longer, its operations fail with
    /// [`Error::TimedOut`], or with `ThrottledOp` if it was throttled for so long, and the stream
    /// continues with the remaining operations. Time spent waiting for the stream's earlier
    /// requests does not count.
    pub fn request_timeout(mut self, limit: Duration) -> Self {
        self.writer.timeout = Some(limit);
        self
    }

    /// Waits for the result of the next operation. Returns `None` after the last one. This method
    /// is cancel safe.
    pub async fn next(&mut self) -> Option<Written<'a>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Takes the operations of the next transaction. Never peeks beyond `MAX_OPERATIONS`.
    fn take_batch(&mut self) -> Batch<'a> {
        let mut batch = Batch::new(&self.writer.client);
        while batch.ops.len() < MAX_OPERATIONS {
            let Some(op) = self.ops.next_if(|op| batch.has_room(op)) else { break };
            batch.push(op);
        }
        batch
    }
}

// No field is ever pinned.
impl<'a, I: Iterator<Item = Op<'a>>> Unpin for BulkWrites<'a, I> {}

impl<'a, I: Iterator<Item = Op<'a>>> Stream for BulkWrites<'a, I> {
    type Item = Written<'a>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Written<'a>>> {
        loop {
            if let Some(written) = self.written.next() {
                return Poll::Ready(Some(written));
            }
            if let Some(in_flight) = &mut self.in_flight {
                self.written = ready!(in_flight.as_mut().poll(cx)).into_iter();
                self.in_flight = None;
                continue;
            }
            let batch = self.take_batch();
            if batch.ops.is_empty() {
                return Poll::Ready(None);
            }
            self.in_flight = Some(Box::pin(self.writer.clone().write(batch.ops, SendMode::TransactionFirst)));
        }
    }
}

impl<'a, I: Iterator<Item = Op<'a>>> fmt::Debug for BulkWrites<'a, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BulkWrites").finish_non_exhaustive()
    }
}

/// The operations of one transaction. The first is accepted whatever its size; further ones only
/// within `MAX_OPERATIONS` and the budget's size limit.
struct Batch<'a> {
    ops: Vec<Op<'a>>,
    /// Their size in a server's log.
    bytes: usize,
    budget: WriteBudget,
}

impl<'a> Batch<'a> {
    fn new(client: &Client) -> Self {
        Self { ops: Vec::new(), bytes: 0, budget: WriteBudget::new(client) }
    }

    fn has_room(&self, op: &Op<'_>) -> bool {
        if self.ops.is_empty() {
            return true;
        }
        self.ops.len() < MAX_OPERATIONS && self.bytes + self.budget.size(op) <= self.budget.limit
    }

    fn push(&mut self, op: Op<'a>) {
        self.bytes += self.budget.size(&op);
        self.ops.push(op);
    }
}
