//! The queue of a [`WriteBatcher`](super::WriteBatcher), which tracks each write from its call to
//! its result.
//!
//! A write gets a *ticket*, its position in the queue, and passes these steps in ticket order:
//!
//! 1. It is *admitted* when there is room for a copy of its operation. Its caller then deposits
//!    that copy.
//! 2. It is *taken* into a batch by the *sender*, the batcher's background task.
//! 3. It is *answered* with its result.
//!
//! A caller *leaves* the queue when it has its result, or drops its future. If the client ends, the
//! sender stops, and writes fail with a `Sent` that says whether the server may have seen them.

use core::task::{Poll, Waker};
use std::collections::BTreeMap;

use super::{
    Batch,
    apply::{Outcome, may_be_caused_by_one_op},
};
use crate::{request::Op, session::Sent};

/// The maximum total size of the operations that are admitted and not yet taken. A larger operation
/// is admitted alone.
const ADMITTED_BYTES: usize = 2 << 20;

/// One failing write fails its whole transaction, which costs the other callers a round trip. So
/// this many later batches are sent as single requests. Even if a caller keeps failing, at most
/// one round trip in five is wasted.
const SINGLE_ROUNDS: u32 = 4;

/// The place of a write in the order.
pub(super) type Ticket = u64;

/// State shared by callers and the task that sends.
#[derive(Default)]
pub(super) struct WriteQueue {
    next_ticket: Ticket,
    /// The writes whose callers have not left.
    writes: BTreeMap<Ticket, Write>,
    /// The first ticket that is not admitted.
    admitted_until: Ticket,
    admitted_bytes: usize,
    /// The tickets of the latest batch.
    latest_batch: Vec<Ticket>,
    /// The first ticket that is not taken.
    taken_until: Ticket,
    /// How many more batches are sent as single requests.
    single_rounds: u32,
    sender: Sender,
    /// Wakers to call when the lock is released.
    pub(super) wakes: Vec<Waker>,
}

#[derive(Default)]
struct Write {
    bytes: usize,
    /// From when the write is admitted and its caller has copied the operation, until it is taken.
    op: Option<Op<'static>>,
    result: Option<Outcome>,
    waker: Option<Waker>,
}

/// The state of the task that sends.
#[derive(Default)]
enum Sender {
    #[default]
    Idle,
    /// Holds the sender's waker while it waits in `poll_callers_gone`.
    Running(Option<Waker>),
    /// The client has ended, and has dropped the task.
    Stopped,
}

impl WriteQueue {
    /// Adds a write of this size at the end.
    pub(super) fn join(&mut self, bytes: usize) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.writes.insert(ticket, Write { bytes, ..Write::default() });
        self.admit();
        ticket
    }

    /// Admits waiting writes in order, up to `ADMITTED_BYTES`, and wakes their callers.
    fn admit(&mut self) {
        for (ticket, write) in self.writes.range_mut(self.admitted_until..) {
            if self.admitted_bytes > 0 && self.admitted_bytes + write.bytes > ADMITTED_BYTES {
                break;
            }
            self.admitted_bytes += write.bytes;
            self.admitted_until = ticket + 1;
            self.wakes.extend(write.waker.take());
        }
    }

    /// Waits until the caller may [`deposit`](Self::deposit) its operation. Fails when the sender
    /// has stopped.
    pub(super) fn poll_admitted(&mut self, ticket: Ticket, waker: &Waker) -> Poll<Result<(), Sent>> {
        if matches!(self.sender, Sender::Stopped) {
            return Poll::Ready(Err(Sent::No));
        }
        if ticket < self.admitted_until {
            return Poll::Ready(Ok(()));
        }
        self.register(ticket, waker);
        Poll::Pending
    }

    pub(super) fn deposit(&mut self, ticket: Ticket, op: Op<'static>) {
        if let Some(write) = self.writes.get_mut(&ticket) {
            write.op = Some(op);
        }
    }

    /// Waits for the result of a write. Fails when the sender has stopped without one.
    pub(super) fn poll_result(&mut self, ticket: Ticket, waker: &Waker) -> Poll<Result<Outcome, Sent>> {
        if let Some(result) = self.writes.get_mut(&ticket).and_then(|write| write.result.take()) {
            return Poll::Ready(Ok(result));
        }
        if matches!(self.sender, Sender::Stopped) {
            return Poll::Ready(Err(if ticket < self.taken_until { Sent::Perhaps } else { Sent::No }));
        }
        self.register(ticket, waker);
        Poll::Pending
    }

    fn register(&mut self, ticket: Ticket, waker: &Waker) {
        if let Some(write) = self.writes.get_mut(&ticket) {
            write.waker = Some(waker.clone());
        }
    }

    /// Removes a write at any step. Returns its operation if it was not taken. Drop that outside
    /// the lock, because dropping its data may run the program's code.
    pub(super) fn leave(&mut self, ticket: Ticket) -> Option<Op<'static>> {
        let write = self.writes.remove(&ticket)?;
        let is_admitted = ticket < self.admitted_until;
        let is_taken = ticket < self.taken_until;
        if is_admitted && !is_taken {
            self.admitted_bytes -= write.bytes;
        }
        self.admit();
        // Wake the sender if the last caller of its batch has left.
        if !self.latest_batch_has_callers() {
            if let Sender::Running(waker) = &mut self.sender {
                self.wakes.extend(waker.take());
            }
        }
        write.op
    }

    /// Marks the sender as running if it is idle and the next write is ready. Returns true in that
    /// case, and the caller must then spawn the sender.
    pub(super) fn claim_start(&mut self) -> bool {
        let is_ready = self.writes.range(self.taken_until..).next().is_some_and(|(_, write)| write.op.is_some());
        let is_due = is_ready && matches!(self.sender, Sender::Idle);
        if is_due {
            self.sender = Sender::Running(None);
        }
        is_due
    }

    /// Moves the first operations to a batch. If there are none, the sender has to end.
    pub(super) fn take(&mut self, batch: &mut Batch<'static>) {
        self.latest_batch.clear();
        for (&ticket, write) in self.writes.range_mut(self.taken_until..) {
            let Some(op) = write.op.take_if(|op| batch.has_room(op)) else { break };
            batch.push(op);
            self.admitted_bytes -= write.bytes;
            self.latest_batch.push(ticket);
            self.taken_until = ticket + 1;
        }
        if self.latest_batch.is_empty() {
            self.sender = Sender::Idle;
        }
        self.admit();
    }

    /// Returns whether the next batch is tried as one transaction.
    pub(super) fn combines(&self) -> bool {
        self.single_rounds == 0
    }

    /// Passes the results of the latest batch to its callers.
    pub(super) fn answer(&mut self, results: Vec<Outcome>) {
        self.single_rounds = self.single_rounds.saturating_sub(1);
        for (ticket, result) in self.latest_batch.iter().zip(results) {
            if result.as_ref().is_err_and(may_be_caused_by_one_op) {
                self.single_rounds = SINGLE_ROUNDS;
            }
            if let Some(write) = self.writes.get_mut(ticket) {
                write.result = Some(result);
                self.wakes.extend(write.waker.take());
            }
        }
    }

    fn latest_batch_has_callers(&self) -> bool {
        self.latest_batch.first().is_some_and(|&first| self.writes.range(first..self.taken_until).next().is_some())
    }

    /// Waits until each caller of the latest batch has its result, or has dropped its future.
    pub(super) fn poll_callers_gone(&mut self, waker: &Waker) -> Poll<()> {
        if !self.latest_batch_has_callers() {
            return Poll::Ready(());
        }
        self.sender = Sender::Running(Some(waker.clone()));
        Poll::Pending
    }

    /// Fails all writes without a result, and all later ones.
    pub(super) fn stop(&mut self) {
        self.sender = Sender::Stopped;
        self.wakes.extend(self.writes.values_mut().filter_map(|write| write.waker.take()));
    }
}
