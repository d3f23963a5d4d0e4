//! Batches independent writes into transactions, for throughput.
//!
//! [`BulkWrites`] takes operations from an iterator, and [`WriteBatcher`] from many tasks. A
//! [`Batch`] decides which of them share a transaction, and a `Writer` sends them.

mod batcher;

use core::{
    fmt,
    future::{Future, poll_fn},
    pin::Pin,
    slice,
    task::{Context, Poll, ready},
    time::Duration,
};
use std::{iter::Peekable, vec};

use futures_core::Stream;

use crate::{
    client::{Call, Client, Error, ErrorKind},
    code::ErrorCode,
    path,
    recipes::{
        requests::{backoff::throttling_delay, write_budget::WriteBudget},
        tasks::futures::join_all,
    },
    request::{Multi, Op, OpResult},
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
/// The server applies the operations in their order, in transactions of up to 1,000. This is
/// several times as fast as one request for each. Because of the order, one list can create a node
/// before its children, and delete it after them.
///
/// In a spawned task, an iterator whose closure takes a reference does not compile: "implementation
/// of `FnOnce` is not general enough". Collect the operations first:
///
/// ```
/// # use zk_proto::{client::{Client, Error}, recipes::BulkWrites, request::Op};
/// # fn spawn(_: impl Future<Output = Result<(), Error>> + Send + 'static) {}
/// # fn example(client: Client, paths: Vec<String>) {
/// spawn(async move {
///     let hosts: Vec<_> = paths.iter().map(|path| Op::create(path, b"up")).collect();
///     let mut writes = BulkWrites::new(&client, hosts);
///     while let Some(written) = writes.next().await {
///         written.result?;
///     }
///     Ok(())
/// });
/// # }
/// ```
///
/// # What it guarantees
///
/// Each operation gets its own result. Failures have these effects:
///
/// * **an operation fails**: its transaction is sent again as single requests, all queued
///   together. That costs as much as single calls
/// * **connection lost before the reply**: [`ErrorKind::Lost`] for up to 1,000 operations; the rest
///   are sent on the next connection. The transaction's size may have caused the disconnect, so the
///   client sends one request per operation for a minute after it has lost a transaction
/// * **the server throttles**: the operations are resent after a back-off, until the [time
///   limit](Self::request_timeout) if there is one. A throttled operation that was sent as its own
///   request may then be applied after later operations; so may the operations that failed because
///   they depended on it. But if a later operation was already applied to the same node, an
///   ancestor or a descendant, the throttled operation fails with `ThrottledOp` instead
/// * **session expired**: [`ErrorKind::Ended`] for the operations in flight; the rest are sent in
///   the next session
/// * **the stream is dropped**: up to 1,000 operations may have been applied without a result
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
///
/// This is not one transaction: other clients may see some of the writes before the rest, and later
/// writes are applied even if earlier ones were lost. So write a marker such as `ready` only after
/// you have checked all results. For a single transaction, use [`Client::multi`]. For writes that
/// come from many tasks, use a [`WriteBatcher`].
///
/// # What it costs the servers
///
/// A transaction takes at most 512 KiB in a server's log. That includes the chroot, and every id
/// that an `auth` ACL entry expands to. Servers keep their last 500 transactions in memory. To keep
/// the average size below 64 KiB, the client sends up to seven tiny no-op transactions after a
/// large one. Two limits remain:
///
/// * **A session's ephemeral paths are limited** to about 2 MiB, such as 22,000 paths of 90 bytes.
///   Further creates fail with [`ErrorKind::TooManyEphemerals`]. Spread more nodes over several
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
#[must_use = "the operation may have failed"]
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
    /// [`ErrorKind::TimedOut`], or with `ThrottledOp` if it was throttled for so long, and the
    /// stream continues with the remaining operations. Time spent waiting for the stream's earlier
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

type Outcome = Result<OpResult, Error>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum SendMode {
    TransactionFirst,
    SingleRequests,
}

/// Sends a batch of independent writes, and returns the result of each.
///
/// The batch is first tried as one transaction. If an operation makes that fail, each operation is
/// resent as its own request, all pipelined. So a failure costs the other operations one round
/// trip.
#[derive(Clone)]
struct Writer {
    client: Client,
    timeout: Option<Duration>,
}

impl Writer {
    /// Applies operations in their order.
    ///
    /// Ignores `mode` and sends single requests if a transaction has recently lost its reply,
    /// because its size may have caused the disconnect.
    async fn write(self, ops: Vec<Op<'_>>, mode: SendMode) -> Vec<Written<'_>> {
        let tries_transaction = mode == SendMode::TransactionFirst && ops.len() > 1 && self.client.may_combine_writes();
        let combined = if tries_transaction { self.try_as_transaction(&ops).await } else { None };
        let transaction_count = if combined.is_some() { 1 } else { ops.len() };
        let results = match combined {
            Some(results) => results,
            None => self.write_singly(&ops).await,
        };
        if results.iter().any(Result::is_ok) {
            // A server keeps its last 500 transactions in its heap, so a run of large ones could
            // exhaust it. This sends tiny no-op transactions, which take some of those slots.
            WriteBudget::new(&self.client).send_padding_transactions(&ops, transaction_count);
        }
        ops.into_iter().zip(results).map(|(op, result)| Written { op, result }).collect()
    }

    /// Sends a transaction, and resends it while it is throttled. Returns `None` if a single
    /// operation may have made it fail. Nothing was applied then, and the caller should send the
    /// operations one by one.
    async fn try_as_transaction(&self, ops: &[Op<'_>]) -> Option<Vec<Outcome>> {
        let mut time_left = self.timeout;
        let error = loop {
            let error = match self.multi(ops).await {
                Ok(results) => return Some(results.into_iter().map(Ok).collect()),
                Err(error) => error,
            };
            if may_be_caused_by_one_op(&error) {
                return None;
            }
            let may_retry = is_busy(&error) && self.back_off(&mut time_left).await;
            if !may_retry {
                break error;
            }
        };
        if error == ErrorKind::Lost.into() {
            self.client.suspend_write_combining();
        }
        Some(vec![Err(error); ops.len()])
    }

    /// Applies operations singly, and sends the throttled ones again.
    async fn write_singly(&self, ops: &[Op<'_>]) -> Vec<Outcome> {
        let mut outcomes = self.send_each(ops).await;
        let mut time_left = self.timeout;
        loop {
            let resend = indices_to_resend(ops, &outcomes);
            if resend.is_empty() || !self.back_off(&mut time_left).await {
                return outcomes;
            }
            let new_outcomes = self.send_each(resend.iter().map(|index| &ops[*index])).await;
            for (index, outcome) in resend.into_iter().zip(new_outcomes) {
                outcomes[index] = outcome;
            }
        }
    }

    /// Sends each operation in a `multi` of its own, with all of them in flight at the same time.
    fn send_each<'a, 'op: 'a>(
        &'a self,
        ops: impl IntoIterator<Item = &'a Op<'op>>,
    ) -> impl Future<Output = Vec<Outcome>> + Send + 'a {
        let calls: Vec<_> = ops.into_iter().map(|op| self.multi(slice::from_ref(op)).into_future()).collect();
        async move {
            join_all(calls)
                .await
                .into_iter()
                .map(|result| result.map_err(Error::into_single).map(single_result))
                .collect()
        }
    }

    fn multi<'a>(&'a self, ops: &[Op<'a>]) -> Call<'a, Multi<'a>, Vec<OpResult>> {
        // `Program` treats this like the application's own writes. If an earlier write loses its
        // reply while this one is in the send queue, this one fails too.
        let call = self.client.multi().program_write().ops(ops.iter().cloned());
        match self.timeout {
            Some(limit) => call.timeout(limit),
            None => call,
        }
    }

    /// Waits before a retry. Returns false if time has run out or the client has ended.
    async fn back_off(&self, time_left: &mut Option<Duration>) -> bool {
        let delay = throttling_delay(&self.client);
        if time_left.is_some_and(|left| left < delay) {
            return false;
        }
        *time_left = time_left.map(|left| left - delay);
        self.client.sleep(delay).await.is_ok()
    }
}

/// Returns the indices of the operations to resend: the throttled ones, and those that may have
/// failed because they depend on one. For example, `create /a/b` fails if `create /a` was
/// throttled, so both are resent. Skips an operation if a later write to a related node may have
/// been applied, because a resend would reorder the two.
fn indices_to_resend(ops: &[Op<'_>], outcomes: &[Outcome]) -> Vec<usize> {
    let mut resend: Vec<usize> = Vec::new();
    for (index, (op, outcome)) in ops.iter().zip(outcomes).enumerate() {
        if may_be_applied(outcome) {
            continue;
        }
        let needs_resend =
            outcome.as_ref().is_err_and(is_busy) || resend.iter().any(|earlier| are_related(op, &ops[*earlier]));
        if needs_resend && !would_reorder(op, &ops[index + 1..], &outcomes[index + 1..]) {
            resend.push(index);
        }
    }
    resend
}

fn would_reorder(op: &Op<'_>, later_ops: &[Op<'_>], later_outcomes: &[Outcome]) -> bool {
    later_ops.iter().zip(later_outcomes).any(|(later, outcome)| may_be_applied(outcome) && are_related(op, later))
}

fn may_be_applied(outcome: &Outcome) -> bool {
    !outcome.as_ref().is_err_and(Error::is_certainly_not_applied)
}

/// Returns whether two operations affect the same node, or one node is below the other.
fn are_related(one: &Op<'_>, other: &Op<'_>) -> bool {
    let one = affected_node(one);
    let other = affected_node(other);
    let is_within = |inner: &str, outer: &str| path::ancestors(inner).any(|node| node == outer);
    is_within(one, other) || is_within(other, one)
}

/// Returns the node of an operation, or the parent of a sequential node, whose name depends on all
/// earlier children.
fn affected_node<'a>(op: &'a Op<'_>) -> &'a str {
    match op.path().rsplit_once('/') {
        Some(("", _)) if op.is_sequential() => "/",
        Some((parent, _)) if op.is_sequential() => parent,
        _ => op.path(),
    }
}

/// Returns whether the request was not applied, because the server or the client is too busy.
fn is_busy(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Server(ErrorCode::ThrottledOp) | ErrorKind::Full)
}

/// Returns whether a single operation may have caused the failure, so that the others can succeed
/// without it.
fn may_be_caused_by_one_op(error: &Error) -> bool {
    error.is_certainly_not_applied() && !is_busy(error) && !matches!(error.kind(), ErrorKind::TimedOut { .. })
}

fn single_result(results: Vec<OpResult>) -> OpResult {
    results.into_iter().next().expect("a multi has a result for each operation")
}
