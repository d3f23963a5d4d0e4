//! The queue of a [`WriteBatcher`](super::WriteBatcher), which tracks each write from its call to
//! its result.
//!
//! Writes pass these steps in the order of their ids:
//!
//! 1. The queue admits the write when it has room for a copy of the operation. This bounds memory.
//! 2. The caller stores that copy with `set_op`.
//! 3. The sender, a background task, moves it into a batch, sends that, and stores the results.
//!
//! A caller removes its write when it has the result, or drops its future. If the client ends, the
//! sender stops, and writes fail with a `Sent` that says whether the server may have seen them.

use core::task::{Poll, Waker};
use std::collections::BTreeMap;

use super::{
    Batch,
    apply::{Outcome, SendMode, may_be_caused_by_one_op},
};
use crate::{request::Op, session::Sent};

/// The maximum total size of the operations that are admitted and not yet batched. A larger
/// operation is admitted alone.
const MAX_ADMITTED_BYTES: usize = 2 << 20;

/// How many batches are sent as single requests after a write has failed. A failing write fails its
/// whole transaction, which costs the other callers a round trip. With this value, a caller that
/// keeps failing wastes at most one round trip in five.
const SINGLE_REQUEST_BATCHES: u32 = 4;

/// Increases with each write.
pub(super) type WriteId = u64;

/// Invariant: `next_to_batch <= next_to_admit <= next_id`.
#[derive(Default)]
pub(super) struct WriteQueue {
    next_id: WriteId,
    writes: BTreeMap<WriteId, Write>,
    next_to_admit: WriteId,
    /// The size of the writes that are admitted, but not yet batched.
    admitted_bytes: usize,
    latest_batch: Vec<WriteId>,
    next_to_batch: WriteId,
    single_request_batches_left: u32,
    sender: SenderState,
    /// Wakers to call when the lock is released.
    pub(super) to_wake: Vec<Waker>,
}

#[derive(Default)]
struct Write {
    bytes: usize,
    /// Set by `set_op`, and taken by `fill_batch`.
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
    pub(super) fn push(&mut self, bytes: usize) -> WriteId {
        let id = self.next_id;
        self.next_id += 1;
        self.writes.insert(id, Write { bytes, ..Write::default() });
        self.admit();
        id
    }

    fn admit(&mut self) {
        for (id, write) in self.writes.range_mut(self.next_to_admit..) {
            if self.admitted_bytes > 0 && self.admitted_bytes + write.bytes > MAX_ADMITTED_BYTES {
                break;
            }
            self.admitted_bytes += write.bytes;
            self.next_to_admit = id + 1;
            self.to_wake.extend(write.waker.take());
        }
    }

    /// Waits until the caller may call [`set_op`](Self::set_op). Fails when the sender
    /// has stopped.
    pub(super) fn poll_admitted(&mut self, id: WriteId, waker: &Waker) -> Poll<Result<(), Sent>> {
        if matches!(self.sender, SenderState::Stopped) {
            return Poll::Ready(Err(Sent::No));
        }
        if id < self.next_to_admit {
            return Poll::Ready(Ok(()));
        }
        self.register(id, waker);
        Poll::Pending
    }

    pub(super) fn set_op(&mut self, id: WriteId, op: Op<'static>) {
        if let Some(write) = self.writes.get_mut(&id) {
            write.op = Some(op);
        }
    }

    /// Waits for the result of a write. Fails when the sender has stopped without one.
    pub(super) fn poll_result(&mut self, id: WriteId, waker: &Waker) -> Poll<Result<Outcome, Sent>> {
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
    pub(super) fn remove(&mut self, id: WriteId) -> Option<Op<'static>> {
        let write = self.writes.remove(&id)?;
        let is_admitted = id < self.next_to_admit;
        let is_batched = id < self.next_to_batch;
        if is_admitted && !is_batched {
            self.admitted_bytes -= write.bytes;
        }
        self.admit();
        // Wake the sender if the last caller of its batch has left.
        if !self.latest_batch_has_callers() {
            if let SenderState::Running(waker) = &mut self.sender {
                self.to_wake.extend(waker.take());
            }
        }
        write.op
    }

    /// Marks the sender as running if it is idle and the next write is ready. Returns true in that
    /// case, and the caller must then spawn the sender.
    pub(super) fn try_start_sender(&mut self) -> bool {
        let is_ready = self.writes.range(self.next_to_batch..).next().is_some_and(|(_, write)| write.op.is_some());
        let must_start = is_ready && matches!(self.sender, SenderState::Idle);
        if must_start {
            self.sender = SenderState::Running(None);
        }
        must_start
    }

    /// Moves the first operations to a batch. If there are none, marks the sender as idle.
    pub(super) fn fill_batch(&mut self, batch: &mut Batch<'static>) {
        self.latest_batch.clear();
        for (&id, write) in self.writes.range_mut(self.next_to_batch..) {
            let Some(op) = write.op.take_if(|op| batch.has_room(op)) else { break };
            batch.push(op);
            self.admitted_bytes -= write.bytes;
            self.latest_batch.push(id);
            self.next_to_batch = id + 1;
        }
        if self.latest_batch.is_empty() {
            self.sender = SenderState::Idle;
        }
        self.admit();
    }

    pub(super) fn send_mode(&self) -> SendMode {
        if self.single_request_batches_left == 0 { SendMode::TransactionFirst } else { SendMode::SingleRequests }
    }

    pub(super) fn set_results(&mut self, results: Vec<Outcome>) {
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
    pub(super) fn poll_callers_gone(&mut self, waker: &Waker) -> Poll<()> {
        if !self.latest_batch_has_callers() {
            return Poll::Ready(());
        }
        self.sender = SenderState::Running(Some(waker.clone()));
        Poll::Pending
    }

    /// Fails all writes without a result, and all later ones.
    pub(super) fn stop(&mut self) {
        self.sender = SenderState::Stopped;
        self.to_wake.extend(self.writes.values_mut().filter_map(|write| write.waker.take()));
    }
}
