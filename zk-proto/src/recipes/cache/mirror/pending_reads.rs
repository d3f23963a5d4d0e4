//! Tracks the reads of a cache from when they are queued until they are answered.
//!
//! There is at most one entry for each path and [`ReadKind`]. If the node changes while its read is
//! in flight, the read is sent once more after the reply, however many events have arrived.
//!
//! Two things can wait for a read, which then *blocks* them:
//!
//! * A resync, which rereads the tree after events may have been missed.
//! * The removal of a deleted node. It waits for earlier [`Additions`], the reads that may add a
//!   node, so that callers do not lose a node before they see its replacement.
//!
//! A read passes through `queue_*`, `take_next` when it is sent, and `take_sent` at its reply. It
//! ends with `requeue` or `remove_if_done`. A reply finds its entry by its index in a slab.

use std::{collections::VecDeque, fmt, sync::Arc};

use super::{
    additions::{Additions, Generation},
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

pub(super) struct PendingReads {
    slots: Vec<Option<Entry>>,
    free_slots: Vec<u32>,
    hash_key: HashKey,
    /// The indices of `slots`, by the hashes of their paths.
    indices: Table,
    /// The indices in the order in which to request them.
    queue: VecDeque<u32>,
    resync_id: u32,
    in_flight: usize,
    /// How many reads the current resync still waits for.
    resync_blockers: usize,
    pub(super) additions: Additions,
}

struct Entry {
    path: Arc<str>,
    read_kind: ReadKind,
    hash: u32,
    is_queued: bool,
    /// How many occurrences of this entry's index in `queue` must be skipped. Moving an entry to
    /// the end of `queue` pushes its index again, and leaves the old occurrence in place.
    stale_occurrences: u32,
    expected: Expected,
    blocks_resync: bool,
    /// The read's registration in `additions`. `Some` if the read may add a node.
    addition: Option<Generation>,
    sent: Option<InFlight>,
}

#[derive(Clone, Copy)]
struct InFlight {
    resync_id: u32,
    is_dirty: bool,
}

/// The state of a read when its reply arrives.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentRead {
    /// The latest resync when the read was sent.
    pub(super) resync_id: u32,
    /// Whether the node may have changed since, so that the read has to be repeated.
    pub(super) is_dirty: bool,
    /// Whether the current resync waits for the reads that follow from its reply.
    pub(super) blocks_resync: bool,
    /// Whether removals wait for it, and for the reads that follow from its reply.
    pub(super) blocks_removal: bool,
}

impl PendingReads {
    pub(super) fn new(hash_key: HashKey) -> Self {
        Self {
            slots: Vec::new(),
            free_slots: Vec::new(),
            hash_key,
            indices: Table::new(),
            queue: VecDeque::new(),
            resync_id: 0,
            in_flight: 0,
            resync_blockers: 0,
            additions: Additions::default(),
        }
    }

    fn len(&self) -> usize {
        self.slots.len() - self.free_slots.len()
    }

    pub(super) fn resync_id(&self) -> u32 {
        self.resync_id
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(super) fn has_all_resync_replies(&self) -> bool {
        self.resync_blockers == 0
    }

    /// Begins a new resync, which waits for all pending reads. Replies to earlier requests do not
    /// count.
    pub(super) fn begin_resync(&mut self) {
        self.resync_id += 1;
        for entry in self.slots.iter_mut().flatten() {
            entry.blocks_resync = true;
            if entry.expected == Expected::Deleted {
                entry.expected = Expected::Anything;
            }
            if let Some(sent) = &mut entry.sent {
                sent.is_dirty = true;
            }
        }
        self.resync_blockers = self.len();
    }

    /// Queues a read, or marks it as dirty if it is in flight. `may_add_node` makes it an addition.
    pub(super) fn queue_for_change(
        &mut self,
        path: Arc<str>,
        read_kind: ReadKind,
        expected: Expected,
        may_add_node: bool,
    ) {
        let index = self.find_or_insert(path, read_kind);
        let Some(entry) = &mut self.slots[index as usize] else { return };
        entry.queue_or_mark_dirty(index, &mut self.queue);
        // Deletions are queued children first: `/a/b`, then `/a`. If both are recreated, `/a` must
        // be read first. So a new event moves a queued deletion to the end of the queue.
        let was_deleted = entry.expected == Expected::Deleted;
        entry.expected = expected;
        if was_deleted && entry.is_queued {
            entry.stale_occurrences += 1;
            self.queue.push_back(index);
        }
        if may_add_node {
            self.additions.insert(&mut entry.addition);
        }
    }

    /// Queues a read for which the current resync must wait.
    pub(super) fn queue_for_resync(&mut self, path: Arc<str>, read_kind: ReadKind, expected: Expected) {
        let index = self.find_or_insert(path, read_kind);
        let Some(entry) = &mut self.slots[index as usize] else { return };
        entry.block_resync(&mut self.resync_blockers);
        entry.queue_or_mark_dirty(index, &mut self.queue);
        entry.expected = expected;
    }

    /// Queues a read that the reply to `cause` has triggered, such as that of a newly listed child.
    /// A resync or removal that has waited for `cause` waits for this read too.
    pub(super) fn queue_follow_up(&mut self, path: Arc<str>, read_kind: ReadKind, cause: &SentRead) {
        let index = self.find_or_insert(path, read_kind);
        let Some(entry) = &mut self.slots[index as usize] else { return };
        if cause.blocks_resync && cause.resync_id == self.resync_id {
            entry.block_resync(&mut self.resync_blockers);
        }
        let is_already_sent = entry.sent.is_some_and(|sent| sent.resync_id == self.resync_id);
        if !is_already_sent {
            entry.queue_or_mark_dirty(index, &mut self.queue);
        }
        if cause.blocks_removal {
            self.additions.insert_awaited(&mut entry.addition);
        } else {
            self.additions.insert(&mut entry.addition);
        }
    }

    pub(super) fn block_resync_on_additions(&mut self) {
        for entry in self.slots.iter_mut().flatten().filter(|entry| entry.addition.is_some()) {
            entry.block_resync(&mut self.resync_blockers);
        }
    }

    pub(super) fn begin_addition(&mut self, pending: &PendingRead) {
        if let Some(entry) = &mut self.slots[pending.index as usize] {
            self.additions.insert(&mut entry.addition);
        }
    }

    pub(super) fn end_addition(&mut self, pending: &PendingRead) {
        if let Some(entry) = &mut self.slots[pending.index as usize] {
            self.additions.remove(&mut entry.addition);
        }
    }

    pub(super) fn contains(&self, path: &str, read_kind: ReadKind) -> bool {
        self.find(self.hash(path), path, read_kind).is_some()
    }

    /// Takes the next read to send. With `force_request`, it asks the server even about a node that
    /// an event has reported as deleted.
    pub(super) fn take_next(&mut self, force_request: bool) -> Option<PendingRead> {
        let (index, entry) = loop {
            let index = self.queue.pop_front()?;
            let entry = self.slots[index as usize].as_mut()?;
            if entry.stale_occurrences == 0 {
                break (index, entry);
            }
            entry.stale_occurrences -= 1;
        };
        let expected = match std::mem::take(&mut entry.expected) {
            Expected::Deleted if force_request => Expected::Anything,
            expected => expected,
        };
        entry.is_queued = false;
        entry.sent = Some(InFlight { resync_id: self.resync_id, is_dirty: false });
        if expected.needs_request() {
            self.in_flight += 1;
        }
        Some(PendingRead { path: entry.path.clone(), read_kind: entry.read_kind, expected, index })
    }

    /// Ends the in-flight state of a read whose reply has arrived, and returns that state.
    pub(super) fn take_sent(&mut self, pending: &PendingRead) -> Option<SentRead> {
        let entry = self.slots[pending.index as usize].as_mut()?;
        let InFlight { resync_id, is_dirty } = entry.sent.take()?;
        let blocks_removal = self.additions.is_awaited(entry.addition);
        // A read for a watch event does not block the resync, which might otherwise never end.
        // But suppose that such a read lists the children of `/a` before the resync has read `/a`
        // or its parent. The resync will skip the work that is already done, so it has to wait for
        // the reads of those children.
        let blocks_resync = entry.blocks_resync
            || self.resync_waits_for(&pending.path)
            || path::parent(&pending.path).is_some_and(|parent| self.resync_waits_for(parent));
        if pending.expected.needs_request() {
            self.in_flight -= 1;
        }
        Some(SentRead { resync_id, is_dirty, blocks_resync, blocks_removal })
    }

    pub(super) fn stop_blocking_resync(&mut self, pending: &PendingRead) {
        let Some(entry) = &mut self.slots[pending.index as usize] else { return };
        if entry.blocks_resync {
            entry.blocks_resync = false;
            self.resync_blockers -= 1;
        }
    }

    pub(super) fn requeue(&mut self, pending: &PendingRead) {
        if let Some(entry) = &mut self.slots[pending.index as usize] {
            entry.queue_or_mark_dirty(pending.index, &mut self.queue);
        }
    }

    pub(super) fn remove_if_done(&mut self, pending: &PendingRead) {
        let index = pending.index;
        let Some(entry) = &self.slots[index as usize] else { return };
        if entry.is_queued || entry.blocks_resync {
            return;
        }
        self.indices.remove(entry.hash, index);
        self.slots[index as usize] = None;
        self.free_slots.push(index);
        if self.len() == 0 && self.slots.len() > MAX_IDLE_SLOTS {
            *self = Self { resync_id: self.resync_id, additions: self.additions, ..Self::new(self.hash_key) };
        }
    }

    fn resync_waits_for(&self, path: &str) -> bool {
        let entry_of = |read_kind| {
            let index = self.find(self.hash(path), path, read_kind)?;
            self.slots[index as usize].as_ref()
        };
        [ReadKind::Node, ReadKind::Children].into_iter().filter_map(entry_of).any(|entry| entry.blocks_resync)
    }

    fn find_or_insert(&mut self, path: Arc<str>, read_kind: ReadKind) -> u32 {
        let hash = self.hash(&path);
        if let Some(index) = self.find(hash, &path, read_kind) {
            return index;
        }
        self.insert(Entry {
            path,
            read_kind,
            hash,
            is_queued: false,
            stale_occurrences: 0,
            expected: Expected::Anything,
            blocks_resync: false,
            addition: None,
            sent: None,
        })
    }

    fn hash(&self, path: &str) -> u32 {
        // `Table` takes 32-bit hashes, so keep the lower half.
        self.hash_key.hash(path.as_bytes()) as u32
    }

    fn find(&self, hash: u32, path: &str, read_kind: ReadKind) -> Option<u32> {
        let is_match = |entry: &Entry| entry.read_kind == read_kind && *entry.path == *path;
        self.indices.find(hash, |index| self.slots[index as usize].as_ref().is_some_and(is_match))
    }

    fn insert(&mut self, entry: Entry) -> u32 {
        let index = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("memory ends before four billion reads")
        });
        self.indices.add(entry.hash, index);
        self.slots[index as usize] = Some(entry);
        index
    }
}

impl Entry {
    fn queue_or_mark_dirty(&mut self, index: u32, queue: &mut VecDeque<u32>) {
        if let Some(sent) = &mut self.sent {
            sent.is_dirty = true;
        } else if !self.is_queued {
            self.is_queued = true;
            queue.push_back(index);
        }
    }

    fn block_resync(&mut self, resync_blockers: &mut usize) {
        if !self.blocks_resync {
            self.blocks_resync = true;
            *resync_blockers += 1;
        }
    }
}

impl fmt::Debug for PendingReads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingReads")
            .field("len", &self.len())
            .field("resync_id", &self.resync_id)
            .finish_non_exhaustive()
    }
}
