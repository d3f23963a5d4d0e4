//! The pending reads that may add a node, which [removals](super::removals) wait for.

/// Counts these reads. Each of them keeps a [`Ticket`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Additions {
    all: usize,
    awaited: usize,
    /// Reads with any other ticket are awaited.
    ticket: Ticket,
    wait_number: u32,
    is_extended: bool,
}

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

    /// Begins a new wait, for all reads so far.
    pub(super) fn begin_wait(&mut self) {
        self.wait_number = self.wait_number.wrapping_add(1);
        self.is_extended = false;
        self.await_all();
    }

    /// Extends the wait to all reads so far. Only once, or short-lived nodes would make it endless.
    pub(super) fn extend_wait(&mut self) {
        if !std::mem::replace(&mut self.is_extended, true) {
            self.await_all();
        }
    }

    fn await_all(&mut self) {
        self.ticket = Ticket(self.ticket.0.wrapping_add(1));
        self.awaited = self.all;
    }

    /// Counts a read, unless it has a ticket. An awaited read stays so.
    pub(super) fn insert(&mut self, ticket: &mut Option<Ticket>, is_awaited: bool) {
        let is_awaited = is_awaited || self.is_awaited(*ticket);
        self.remove(ticket);
        *ticket = Some(Ticket(self.ticket.0.wrapping_sub(is_awaited.into())));
        self.all += 1;
        self.awaited += usize::from(is_awaited);
    }

    pub(super) fn remove(&mut self, ticket: &mut Option<Ticket>) {
        self.awaited -= usize::from(self.is_awaited(*ticket));
        self.all -= usize::from(ticket.take().is_some());
    }
}
