//! What a cache has yet to read, and what it has requested.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use super::reads::ReadKind;

/// When all reads of a larger table are settled, its memory is released.
const KEPT: usize = 1024;

/// A read that is due or in flight. It has its index in the table, so its reply needs no search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingRead {
    pub(crate) path: Arc<str>,
    pub(crate) read_kind: ReadKind,
    index: usize,
}

/// The reads that are due or in flight. Each is in flight at most once at a time.
///
/// The cache begins a new round whenever it may have missed changes, and reads everything again. It
/// is complete when all reads that the present round requires are answered.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    open: Vec<State>,
    /// Which of `open` are not in use.
    free: Vec<usize>,
    indices: BTreeMap<(Arc<str>, ReadKind), usize>,
    /// The order in which to request them.
    due: VecDeque<PendingRead>,
    round: u32,
    in_flight: usize,
    required: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    is_due: bool,
    /// Whether the cache is incomplete without the answer.
    is_required: bool,
    flight: Option<InFlight>,
}

/// A read that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlight {
    /// The round of the request.
    pub(super) round: u32,
    /// Whether the node may have changed since, so that the read has to be repeated.
    pub(super) is_dirty: bool,
    /// Whether the node was deleted since.
    pub(super) is_dead: bool,
}

impl PendingReads {
    pub(super) fn round(&self) -> u32 {
        self.round
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns whether all answers of the present round have come.
    pub(super) fn are_answered(&self) -> bool {
        self.required == 0
    }

    /// Begins a new round, which requires all pending reads. Replies to earlier requests do not
    /// count.
    pub(super) fn begin_round(&mut self) {
        self.round += 1;
        for index in self.indices.values() {
            let state = &mut self.open[*index];
            state.is_required = true;
            if let Some(flight) = &mut state.flight {
                flight.is_dirty = true;
            }
        }
        self.required = self.indices.len();
    }

    /// Queues a read. If it is in flight, it is repeated after its reply.
    pub(super) fn add(&mut self, path: Arc<str>, read_kind: ReadKind) {
        self.open(path, read_kind, false, |_| true);
    }

    /// Queues a read on which the present round depends.
    pub(super) fn require(&mut self, path: Arc<str>, read_kind: ReadKind) {
        self.open(path, read_kind, true, |_| true);
    }

    /// Queues a read that follows from a reply of `round`, unless the present round has it in
    /// flight.
    pub(super) fn follow_up(&mut self, path: Arc<str>, read_kind: ReadKind, round: u32) {
        let present = self.round;
        self.open(path, read_kind, round == present, |flight| flight.round != present);
    }

    fn open(
        &mut self,
        path: Arc<str>,
        read_kind: ReadKind,
        is_required: bool,
        is_outdated: impl FnOnce(&InFlight) -> bool,
    ) {
        let Self { open, free, indices, .. } = self;
        let index = *indices.entry((path.clone(), read_kind)).or_insert_with(|| {
            free.pop().unwrap_or_else(|| {
                open.push(State::default());
                open.len() - 1
            })
        });
        let state = &mut self.open[index];
        if is_required && !state.is_required {
            state.is_required = true;
            self.required += 1;
        }
        match &mut state.flight {
            Some(flight) => flight.is_dirty |= is_outdated(flight),
            None if !state.is_due => {
                state.is_due = true;
                self.due.push_back(PendingRead { path, read_kind, index });
            }
            None => {}
        }
    }

    /// Returns the state of this read, if it is in flight.
    pub(super) fn flight_mut(&mut self, path: &Arc<str>, read_kind: ReadKind) -> Option<&mut InFlight> {
        let index = self.indices.get(&(path.clone(), read_kind))?;
        self.open[*index].flight.as_mut()
    }

    /// Takes the next read to send.
    pub(super) fn next(&mut self) -> Option<PendingRead> {
        let pending = self.due.pop_front()?;
        let state = &mut self.open[pending.index];
        state.is_due = false;
        state.flight = Some(InFlight { round: self.round, is_dirty: false, is_dead: false });
        self.in_flight += 1;
        Some(pending)
    }

    /// Takes the request that has come back.
    pub(super) fn take_in_flight(&mut self, pending: &PendingRead) -> Option<InFlight> {
        let flight = self.open[pending.index].flight.take()?;
        self.in_flight -= 1;
        Some(flight)
    }

    /// Settles a read after its reply: `is_valid` says whether the answer counts in the present
    /// round, and `asks_again` whether to request it again.
    pub(super) fn settle(&mut self, pending: PendingRead, is_valid: bool, asks_again: bool) {
        let PendingRead { path, read_kind, index } = pending;
        let state = &mut self.open[index];
        if is_valid && std::mem::take(&mut state.is_required) {
            self.required -= 1;
        }
        if asks_again && !state.is_due {
            state.is_due = true;
            self.due.push_back(PendingRead { path, read_kind, index });
        } else if !state.is_due && !state.is_required {
            self.indices.remove(&(path, read_kind));
            self.open[index] = State::default();
            self.free.push(index);
        }
        if self.indices.is_empty() && self.open.len() > KEPT {
            *self = Self { round: self.round, ..Self::default() };
        }
    }
}
