//! Stores the pending reads of a cache, and the order in which to send them.
//!
//! The entries are in a slab. A watch event finds its entry by path, and a reply by index.

use std::{collections::VecDeque, sync::Arc};

use super::{
    additions::Registration,
    reads::{Expected, ReadKind},
};
use crate::hash::{HashKey, Table};

/// A slab with more slots than this is freed when it becomes empty.
const MAX_IDLE_SLOTS: usize = 1024;

pub(super) struct ReadTable {
    slots: Vec<Option<Entry>>,
    free_slots: Vec<u32>,
    hash_key: HashKey,
    /// The indices of `slots`, by the hashes of their paths.
    indices: Table,
    /// The slot indices of the queued reads, in sending order. These slots are always occupied.
    queue: VecDeque<u32>,
}

pub(super) struct Entry {
    pub(super) path: Arc<str>,
    pub(super) read_kind: ReadKind,
    hash: u32,
    pub(super) is_queued: bool,
    /// How many occurrences of this entry's index in `queue` must be skipped. Moving an entry to
    /// the end of `queue` pushes its index again, and leaves the old occurrence in place.
    stale_occurrences: u32,
    /// What the read will probably show, which can make it cheaper or unnecessary.
    pub(super) expected: Expected,
    /// Whether the current *resync*, a reread of the tree after missed events, waits for this read.
    pub(super) blocks_resync: bool,
    /// Whether the read may add a node to the cache.
    pub(super) addition: Registration,
    pub(super) sent: Option<InFlight>,
}

#[derive(Clone, Copy)]
pub(super) struct InFlight {
    /// The latest resync when the read was sent. A later resync cannot rely on the reply.
    pub(super) resync_id: u32,
    /// Whether the node may have changed since the read was sent.
    pub(super) is_outdated: bool,
}

impl ReadTable {
    pub(super) fn new(hash_key: HashKey) -> Self {
        Self { slots: Vec::new(), free_slots: Vec::new(), hash_key, indices: Table::new(), queue: VecDeque::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free_slots.len()
    }

    pub(super) fn get(&self, path: &str, read_kind: ReadKind) -> Option<&Entry> {
        let index = self.find(self.hash(path), path, read_kind)?;
        self.slots[index as usize].as_ref()
    }

    pub(super) fn at(&mut self, index: u32) -> Option<&mut Entry> {
        self.slots[index as usize].as_mut()
    }

    pub(super) fn entries(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.slots.iter_mut().flatten()
    }

    pub(super) fn find_or_insert(&mut self, path: Arc<str>, read_kind: ReadKind) -> u32 {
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
            addition: Registration::NotAnAddition,
            sent: None,
        })
    }

    /// Queues a read. If it is in flight, marks it as outdated, to be resent after its reply.
    pub(super) fn queue_or_mark_outdated(&mut self, index: u32) {
        let Some(entry) = self.at(index) else { return };
        if let Some(sent) = &mut entry.sent {
            sent.is_outdated = true;
        } else if !entry.is_queued {
            entry.is_queued = true;
            self.queue.push_back(index);
        }
    }

    /// Moves a queued read to the end of the queue.
    pub(super) fn move_to_back(&mut self, index: u32) {
        if let Some(entry) = self.at(index).filter(|entry| entry.is_queued) {
            entry.stale_occurrences += 1;
            self.queue.push_back(index);
        }
    }

    pub(super) fn pop_queued(&mut self) -> Option<u32> {
        loop {
            let index = self.queue.pop_front()?;
            let entry = self.at(index)?;
            if entry.stale_occurrences == 0 {
                entry.is_queued = false;
                return Some(index);
            }
            entry.stale_occurrences -= 1;
        }
    }

    /// Removes a finished read. It must not be queued, because this leaves `queue` as it is.
    pub(super) fn remove(&mut self, index: u32) {
        let Some(entry) = self.slots[index as usize].take() else { return };
        self.indices.remove(entry.hash, index);
        self.free_slots.push(index);
        if self.len() == 0 && self.slots.len() > MAX_IDLE_SLOTS {
            *self = Self::new(self.hash_key);
        }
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
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 reads are pending")
        });
        self.indices.add(entry.hash, index);
        self.slots[index as usize] = Some(entry);
        index
    }
}
