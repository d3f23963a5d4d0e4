//! Tracks the reads of a cache from when they are queued until they are answered.
//!
//! There is at most one entry for each path and [`ReadKind`]. It is first *due* (queued), and then
//! in flight. If the node changes while its read is in flight, the read becomes *dirty*, and is
//! queued again after the reply.
//!
//! A read can hold up two things:
//!
//! * A *round* checks every node after changes may have been missed. It is complete when its
//!   *required* reads are answered.
//! * The cache delays removing nodes until earlier *additions*, the reads that may add a node, are
//!   answered. An addition that delays a removal is *awaited*.
//!
//! The entries are stored in a slab, so that a reply finds its entry by index.

use std::{collections::VecDeque, fmt, sync::Arc};

use super::{
    additions::{Additions, Ticket},
    reads::ReadKind,
};
use crate::{
    hash::{HashKey, Table},
    path,
};

/// A slab with more slots than this is freed when it becomes empty.
const MAX_IDLE_SLOTS: usize = 1024;

/// Identifies a read in flight. `index` is its slot in the slab.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingRead {
    pub(crate) path: Arc<str>,
    pub(crate) read_kind: ReadKind,
    pub(super) expected: Expected,
    index: u32,
}

/// What a read will probably show. That can make it cheaper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Expected {
    #[default]
    Anything,
    /// The known data, so the `Stat` is enough.
    Unchanged,
    /// No node: an event has reported the deletion, so no request is needed.
    Deleted,
}

impl Expected {
    fn needs_request(self) -> bool {
        self != Self::Deleted
    }
}

/// The reads that are due or in flight. Each is in flight at most once at a time.
pub(super) struct PendingReads {
    slots: Vec<Option<State>>,
    /// Which of `slots` are not in use.
    free: Vec<u32>,
    hash_key: HashKey,
    /// The indices of `slots`, by the hashes of their paths.
    indices: Table,
    /// The indices in the order in which to request them.
    due: VecDeque<u32>,
    round: u32,
    /// How many reads wait for the server.
    in_flight: usize,
    /// How many reads the current round still waits for.
    required: usize,
    pub(super) additions: Additions,
}

/// The slab entry of one read.
struct State {
    path: Arc<str>,
    read_kind: ReadKind,
    hash: u32,
    is_due: bool,
    /// How many occurrences of this entry's index in `due` must be skipped. Moving an entry to the
    /// end of `due` pushes its index again, and leaves the old occurrence in place.
    stale_occurrences: u32,
    /// What the next request for this entry will probably show.
    expected: Expected,
    /// Whether the cache is incomplete without the answer.
    is_required: bool,
    /// The read's registration in `additions`. `Some` if the read may add a node.
    ticket: Option<Ticket>,
    flight: Option<InFlight>,
}

/// A read that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlight {
    /// The round of the request.
    pub(super) round: u32,
    /// Whether the node may have changed since, so that the read has to be repeated.
    pub(super) is_dirty: bool,
    /// Whether the current round requires the reads that follow from its reply.
    pub(super) is_required: bool,
    /// Whether removals wait for it, and for the reads that follow from its reply.
    pub(super) is_awaited: bool,
}

impl PendingReads {
    pub(super) fn new(hash_key: HashKey) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            hash_key,
            indices: Table::new(),
            due: VecDeque::new(),
            round: 0,
            in_flight: 0,
            required: 0,
            additions: Additions::default(),
        }
    }

    fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub(super) fn round(&self) -> u32 {
        self.round
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns whether all answers of the current round have come.
    pub(super) fn are_answered(&self) -> bool {
        self.required == 0
    }

    /// Begins a new round, which requires all pending reads. Replies to earlier requests do not
    /// count.
    pub(super) fn begin_round(&mut self) {
        self.round += 1;
        for state in self.slots.iter_mut().flatten() {
            state.is_required = true;
            if state.expected == Expected::Deleted {
                state.expected = Expected::Anything;
            }
            if let Some(flight) = &mut state.flight {
                flight.is_dirty = true;
            }
        }
        self.required = self.len();
    }

    /// Queues a read, or marks it as dirty if it is in flight. `may_add` makes it an addition.
    pub(super) fn add(&mut self, path: Arc<str>, read_kind: ReadKind, expected: Expected, may_add: bool) {
        let is_required = false;
        let Some((index, state)) = self.enqueue(path, read_kind, is_required, always_outdated) else { return };
        // Move a queued deletion to the end of the queue. Deletions are queued children first, but
        // if the nodes have been recreated, the parent has to be read first.
        let was_deleted = state.expected == Expected::Deleted;
        state.expected = expected;
        if was_deleted && state.is_due {
            state.stale_occurrences += 1;
            self.due.push_back(index);
        }
        if may_add {
            let is_awaited = false;
            self.count_addition(index, is_awaited);
        }
    }

    fn count_addition(&mut self, index: u32, is_awaited: bool) {
        if let Some(state) = &mut self.slots[index as usize] {
            self.additions.insert(&mut state.ticket, is_awaited);
        }
    }

    /// Makes the current round depend on the reads that may add a node.
    pub(super) fn require_additions(&mut self) {
        for state in self.slots.iter_mut().flatten().filter(|state| state.ticket.is_some() && !state.is_required) {
            state.is_required = true;
            self.required += 1;
        }
    }

    /// Stops counting an answered read as an addition. With `may_add`, the read will be sent again
    /// and may add a node then, so it counts as a new addition.
    pub(super) fn settle_addition(&mut self, pending: &PendingRead, may_add: bool) {
        if let Some(state) = &mut self.slots[pending.index as usize] {
            self.additions.remove(&mut state.ticket);
        }
        if may_add {
            let is_awaited = false;
            self.count_addition(pending.index, is_awaited);
        }
    }

    /// Queues a read on which the current round depends.
    pub(super) fn require(&mut self, path: Arc<str>, read_kind: ReadKind, expected: Expected) {
        let is_required = true;
        if let Some((_, state)) = self.enqueue(path, read_kind, is_required, always_outdated) {
            state.expected = expected;
        }
    }

    /// Queues a read that the reply to `cause` has triggered, such as that of a newly listed child.
    /// The read is required or awaited if `cause` is. If it is already in flight in the current
    /// round, it is not sent again.
    pub(super) fn follow_up(&mut self, path: Arc<str>, read_kind: ReadKind, cause: &InFlight) {
        let current_round = self.round;
        let is_required = cause.is_required && cause.round == current_round;
        if let Some((index, _)) = self.enqueue(path, read_kind, is_required, |flight| flight.round != current_round) {
            self.count_addition(index, cause.is_awaited);
        }
    }

    /// Returns whether the current round requires a read of the data or the child list of `path`.
    fn requires(&self, path: &str) -> bool {
        let state_of = |read_kind| {
            let index = self.find(self.hash(path), path, read_kind)?;
            self.slots[index as usize].as_ref()
        };
        [ReadKind::Node, ReadKind::Children].into_iter().filter_map(state_of).any(|state| state.is_required)
    }

    /// Finds or creates the entry of a read, and queues it. If it is in flight, marks it as dirty
    /// instead, provided that `is_outdated` returns true. Returns the entry and its index.
    fn enqueue(
        &mut self,
        path: Arc<str>,
        read_kind: ReadKind,
        is_required: bool,
        is_outdated: impl FnOnce(&InFlight) -> bool,
    ) -> Option<(u32, &mut State)> {
        let hash = self.hash(&path);
        let index = self.find(hash, &path, read_kind).unwrap_or_else(|| {
            let expected = Expected::Anything;
            self.insert(State {
                path,
                read_kind,
                hash,
                is_due: false,
                stale_occurrences: 0,
                expected,
                is_required: false,
                ticket: None,
                flight: None,
            })
        });
        let state = self.slots[index as usize].as_mut()?;
        if is_required && !state.is_required {
            state.is_required = true;
            self.required += 1;
        }
        match &mut state.flight {
            Some(flight) => flight.is_dirty |= is_outdated(flight),
            None if !state.is_due => {
                state.is_due = true;
                self.due.push_back(index);
            }
            None => {}
        }
        Some((index, state))
    }

    fn hash(&self, path: &str) -> u32 {
        // `Table` takes 32-bit hashes, so keep the lower half.
        self.hash_key.hash(path.as_bytes()) as u32
    }

    fn find(&self, hash: u32, path: &str, read_kind: ReadKind) -> Option<u32> {
        let is_match = |state: &State| state.read_kind == read_kind && *state.path == *path;
        self.indices.find(hash, |index| self.slots[index as usize].as_ref().is_some_and(is_match))
    }

    fn insert(&mut self, state: State) -> u32 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("memory ends before four billion reads")
        });
        self.indices.add(state.hash, index);
        self.slots[index as usize] = Some(state);
        index
    }

    /// Returns whether a read is due or in flight.
    pub(super) fn contains(&self, path: &str, read_kind: ReadKind) -> bool {
        self.find(self.hash(path), path, read_kind).is_some()
    }

    /// Takes the next read to send. With `force_request`, it asks the server even about a node that
    /// an event has reported as deleted.
    pub(super) fn next(&mut self, force_request: bool) -> Option<PendingRead> {
        let (index, state) = loop {
            let index = self.due.pop_front()?;
            match self.slots[index as usize].as_mut()? {
                state if state.stale_occurrences > 0 => state.stale_occurrences -= 1,
                state => break (index, state),
            }
        };
        let expected = match std::mem::take(&mut state.expected) {
            Expected::Deleted if force_request => Expected::Anything,
            expected => expected,
        };
        state.is_due = false;
        state.flight = Some(InFlight { round: self.round, is_dirty: false, is_required: false, is_awaited: false });
        if expected.needs_request() {
            self.in_flight += 1;
        }
        Some(PendingRead { path: state.path.clone(), read_kind: state.read_kind, expected, index })
    }

    /// Ends the in-flight state of a read whose reply has arrived, and returns that state.
    pub(super) fn take_in_flight(&mut self, pending: &PendingRead) -> Option<InFlight> {
        let state = self.slots[pending.index as usize].as_mut()?;
        let mut flight = state.flight.take()?;
        flight.is_awaited = self.additions.is_awaited(state.ticket);
        // Reads that watch events cause are not required, or a round might never end while nodes
        // are being created. But such a read can take over work from the round. It may find an old
        // node before the parent's child list does, or fetch a child list that the round then
        // skips. The round must still wait for the nodes below. So the follow-up reads are required
        // if the round requires a read of this node or its parent.
        flight.is_required = state.is_required
            || self.requires(&pending.path)
            || path::parent(&pending.path).is_some_and(|parent| self.requires(parent));
        if pending.expected.needs_request() {
            self.in_flight -= 1;
        }
        Some(flight)
    }

    /// Settles a read after its reply: `is_valid` says whether the answer counts in the current
    /// round, and `must_resend` whether to request it again.
    pub(super) fn finish(&mut self, pending: PendingRead, is_valid: bool, must_resend: bool) {
        let index = pending.index;
        let Some(state) = &mut self.slots[index as usize] else { return };
        if is_valid && state.is_required {
            state.is_required = false;
            self.required -= 1;
        }
        if must_resend && !state.is_due {
            state.is_due = true;
            self.due.push_back(index);
        } else if !state.is_due && !state.is_required {
            self.indices.remove(state.hash, index);
            self.slots[index as usize] = None;
            self.free.push(index);
        }
        if self.len() == 0 && self.slots.len() > MAX_IDLE_SLOTS {
            *self = Self { round: self.round, additions: self.additions, ..Self::new(self.hash_key) };
        }
    }
}

fn always_outdated(_: &InFlight) -> bool {
    true
}

impl fmt::Debug for PendingReads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingReads").field("len", &self.len()).field("round", &self.round).finish_non_exhaustive()
    }
}
