//! Counts a cache's *additions*: the pending reads that may add a node.
//!
//! The cache [delays removals](super::removals) until earlier additions are answered. Such a delay
//! is a *wait*. Suppose that reads A and B are pending when a wait begins, and C is queued later. A
//! and B are then *awaited*, and C is not.
//!
//! To begin a wait without visiting each read, every addition holds a [`Ticket`], a generation
//! number. A wait advances the current generation, and all reads with an older ticket are awaited.

/// The numbers of pending and awaited additions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Additions {
    all: usize,
    awaited: usize,
    /// The current generation. Reads with any other ticket are awaited.
    ticket: Ticket,
    /// Identifies the current wait.
    wait_number: u32,
    /// Whether the current wait has had its one [extension](Self::extend_wait).
    is_extended: bool,
}

/// The generation to which an addition belongs. Each pending read stores an `Option<Ticket>`, which
/// is `None` if the read is not an addition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Ticket(u32);

impl Additions {
    pub(super) fn is_empty(&self) -> bool {
        self.all == 0
    }

    pub(super) fn has_awaited(&self) -> bool {
        self.awaited > 0
    }

    pub(super) fn are_all_awaited(&self) -> bool {
        self.awaited == self.all
    }

    pub(super) fn is_awaited(&self, ticket: Option<Ticket>) -> bool {
        ticket.is_some_and(|ticket| ticket != self.ticket)
    }

    pub(super) fn wait_number(&self) -> u32 {
        self.wait_number
    }

    /// Begins a new wait, which covers all pending additions.
    pub(super) fn begin_wait(&mut self) {
        self.wait_number = self.wait_number.wrapping_add(1);
        self.is_extended = false;
        self.await_all();
    }

    /// Extends the current wait to all pending additions. Only the first call in each wait has an
    /// effect, because a stream of short-lived nodes could otherwise extend the wait forever.
    pub(super) fn extend_wait(&mut self) {
        if !self.is_extended {
            self.is_extended = true;
            self.await_all();
        }
    }

    fn await_all(&mut self) {
        self.ticket = Ticket(self.ticket.0.wrapping_add(1));
        self.awaited = self.all;
    }

    /// Counts a read as an addition, and sets its ticket. A read is never counted twice, and an
    /// awaited read stays awaited.
    pub(super) fn insert(&mut self, ticket: &mut Option<Ticket>, is_awaited: bool) {
        let is_awaited = is_awaited || self.is_awaited(*ticket);
        self.remove(ticket);
        // Any ticket but the current one marks a read as awaited, so use the previous generation.
        let older = Ticket(self.ticket.0.wrapping_sub(1));
        *ticket = Some(if is_awaited { older } else { self.ticket });
        self.all += 1;
        if is_awaited {
            self.awaited += 1;
        }
    }

    /// Stops counting a read, and clears its ticket.
    pub(super) fn remove(&mut self, ticket: &mut Option<Ticket>) {
        if self.is_awaited(*ticket) {
            self.awaited -= 1;
        }
        if ticket.is_some() {
            self.all -= 1;
        }
        *ticket = None;
    }
}
