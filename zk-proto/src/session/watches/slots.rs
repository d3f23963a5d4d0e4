//! Watches in numbered slots, and a ring of the watches of each path.
//!
//! There may be a hundred thousand watches, so they are small: a watch stores only the length of
//! its chroot, and a path only the last of its watches, which is followed by the first.

use alloc::vec::Vec;

use crate::{Chroot, request::WatchKind, wire::Text};

/// The number of a path, as long as it is remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PathKey(pub(super) u32);

/// The id of a watch. It is valid until the watch ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WatchId {
    index: u32,
    use_number: u32,
}

#[derive(Debug)]
pub(super) struct Watch<W> {
    use_number: u32,
    pub(super) path: PathKey,
    /// The next watch in the ring of its path.
    next: u32,
    /// The length of the chroot, which the watch's owner does not see.
    root_len: u32,
    pub(super) kind: WatchKind,
    /// Whether another watch of the path gets the server's events for it.
    pub(super) carried: bool,
    pub(super) stage: Stage,
    pub(super) handle: W,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The request that sets it was not answered yet.
    Pending,
    /// As `Pending`, but its owner has given it up.
    Abandoned,
    Set,
}

impl<W> Watch<W> {
    /// Creates a watch just before its request is queued.
    pub(super) fn new(
        path: PathKey,
        server_path: &str,
        root: &Chroot,
        kind: WatchKind,
        carried: bool,
        handle: W,
    ) -> Self {
        // The ensemble's configuration node lies outside most chroots.
        let root_len = root.to_client(server_path).map_or(0, |_| root.as_str().len());
        let root_len = u32::try_from(root_len).expect("no frame holds a longer path");
        Self { use_number: 0, path, next: NONE, root_len, kind, carried, stage: Stage::Pending, handle }
    }

    /// Returns whether its request is not answered yet and does not ask the server to set a watch.
    pub(super) fn needs_carrier(&self) -> bool {
        self.carried && !self.kind.is_persistent() && self.stage == Stage::Pending
    }

    /// Returns the kind that the server sees: a carried persistent watch is requested as a
    /// recursive one. After the reply, returns the watch's own kind.
    pub(super) fn requested_kind(&self) -> WatchKind {
        match self.kind {
            WatchKind::Persistent if self.carried && self.stage != Stage::Set => WatchKind::PersistentRecursive,
            kind => kind,
        }
    }

    /// Returns the given path as the watch's owner names it. It is the watch's own path or one
    /// below it.
    pub(super) fn path_of(&self, server_path: &Text) -> Text {
        let root_len = self.root_len as usize;
        if root_len == 0 {
            return server_path.clone();
        }
        match &server_path[root_len..] {
            "" => Text::from("/"),
            path => {
                let wire = server_path.as_wire();
                // Share the bytes of the server's path, unless decoding has rewritten them.
                if wire.ends_with(path.as_bytes()) {
                    Text::from_wire(wire.slice(wire.len() - path.len()..))
                } else {
                    Text::from(path)
                }
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct Slots<W> {
    slots: Vec<Slot<W>>,
    /// The first free slot; each free slot names the next.
    free: u32,
    len: usize,
    /// How many watches there have been. Each id contains one such number.
    uses: u32,
}

#[derive(Debug)]
enum Slot<W> {
    Free { next: u32 },
    Taken(Watch<W>),
}

/// No slot.
const NONE: u32 = u32::MAX;

/// The watches of a path, in the order in which they were made. Names the last of the ring.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chain(u32);

impl Chain {
    pub(super) const EMPTY: Self = Self(NONE);

    pub(super) fn is_empty(self) -> bool {
        self.0 == NONE
    }
}

/// When the last watch leaves a table with a larger capacity, its memory is released.
const KEPT_SLOTS: usize = 64;

impl<W> Slots<W> {
    pub(super) const fn new() -> Self {
        Self { slots: Vec::new(), free: NONE, len: 0, uses: 0 }
    }

    /// Forgets every watch. Ids that were in use are not reused.
    pub(super) fn clear(&mut self) {
        *self = Self { uses: self.uses, ..Self::new() };
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds a watch after the others of its path.
    pub(super) fn add(&mut self, chain: &mut Chain, watch: Watch<W>) -> WatchId {
        self.uses = self.uses.wrapping_add(1);
        self.len += 1;
        let index = match self.slots.get(self.free as usize) {
            Some(Slot::Free { next }) => core::mem::replace(&mut self.free, *next),
            Some(Slot::Taken(_)) => unreachable!("the free list names only free slots"),
            None => u32::try_from(self.slots.len()).expect("the limit on watches is below 2^32"),
        };
        let next = match *chain {
            Chain(NONE) => index,
            Chain(last) => core::mem::replace(&mut self.at_mut(last).next, index),
        };
        *chain = Chain(index);
        let slot = Slot::Taken(Watch { use_number: self.uses, next, ..watch });
        match self.slots.get_mut(index as usize) {
            Some(free) => *free = slot,
            None => self.slots.push(slot),
        }
        WatchId { index, use_number: self.uses }
    }

    pub(super) fn get(&self, id: WatchId) -> Option<&Watch<W>> {
        match self.slots.get(id.index as usize)? {
            Slot::Taken(watch) if watch.use_number == id.use_number => Some(watch),
            Slot::Taken(_) | Slot::Free { .. } => None,
        }
    }

    pub(super) fn get_mut(&mut self, id: WatchId) -> Option<&mut Watch<W>> {
        match self.slots.get_mut(id.index as usize)? {
            Slot::Taken(watch) if watch.use_number == id.use_number => Some(watch),
            Slot::Taken(_) | Slot::Free { .. } => None,
        }
    }

    /// Returns the watches of a path.
    pub(super) fn of(&self, chain: Chain) -> impl Iterator<Item = &Watch<W>> {
        let first = (!chain.is_empty()).then(|| self.at(chain.0).next);
        let ring = core::iter::successors(first, move |index| (*index != chain.0).then(|| self.at(*index).next));
        ring.map(|index| self.at(index))
    }

    /// Calls `look` with each watch of a path, to change it.
    pub(super) fn for_each_mut(&mut self, chain: Chain, mut look: impl FnMut(&mut Watch<W>)) {
        let mut index = chain.0;
        while index != NONE {
            index = self.at(index).next;
            look(self.at_mut(index));
            if index == chain.0 {
                break;
            }
        }
    }

    /// Removes the watches of a path for which `keep` returns false.
    pub(super) fn retain(&mut self, chain: &mut Chain, mut keep: impl FnMut(&Watch<W>) -> bool) {
        let Chain(last) = *chain;
        let (mut before, mut index) = (last, NONE);
        while index != last {
            index = self.at(before).next;
            if keep(self.at(index)) {
                before = index;
            } else {
                self.remove_behind(before, index, chain);
            }
        }
    }

    /// Removes a watch. Its id becomes invalid.
    pub(super) fn remove(&mut self, id: WatchId, chain: &mut Chain) {
        // In a ring, the first watch follows the last.
        let mut before = chain.0;
        while self.at(before).next != id.index {
            before = self.at(before).next;
        }
        self.remove_behind(before, id.index, chain);
    }

    fn remove_behind(&mut self, before: u32, index: u32, chain: &mut Chain) {
        if before == index {
            *chain = Chain::EMPTY;
        } else {
            self.at_mut(before).next = self.at(index).next;
            if chain.0 == index {
                *chain = Chain(before);
            }
        }
        self.slots[index as usize] = Slot::Free { next: self.free };
        self.free = index;
        self.len -= 1;
        if self.len == 0 && self.slots.capacity() > KEPT_SLOTS {
            self.clear();
        }
    }

    /// Returns the first matching watch from the given slot on, and the slot after it.
    pub(super) fn next(&self, from: usize, mut is_meant: impl FnMut(&Watch<W>) -> bool) -> Option<(WatchId, usize)> {
        (0..).zip(&self.slots).skip(from).find_map(|(index, slot)| match slot {
            Slot::Taken(watch) if is_meant(watch) => {
                Some((WatchId { index, use_number: watch.use_number }, index as usize + 1))
            }
            Slot::Taken(_) | Slot::Free { .. } => None,
        })
    }

    fn at(&self, index: u32) -> &Watch<W> {
        match &self.slots[index as usize] {
            Slot::Taken(watch) => watch,
            Slot::Free { .. } => unreachable!("a ring contains only taken slots"),
        }
    }

    fn at_mut(&mut self, index: u32) -> &mut Watch<W> {
        match &mut self.slots[index as usize] {
            Slot::Taken(watch) => watch,
            Slot::Free { .. } => unreachable!("a ring contains only taken slots"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{hash::HashKey, session::watches::paths::Paths};

    fn three() -> (Slots<char>, Chain, [WatchId; 3]) {
        let mut paths = Paths::new(HashKey::new([1, 2]));
        let path = paths.add(paths.locate("/a"), "/a");
        let (mut slots, mut chain) = (Slots::new(), Chain::EMPTY);
        let watch = |handle| Watch::new(path, "/a", &Chroot::default(), WatchKind::Data, false, handle);
        let ids = ['a', 'b', 'c'].map(|handle| slots.add(&mut chain, watch(handle)));
        (slots, chain, ids)
    }

    fn handles(slots: &Slots<char>, chain: Chain) -> Vec<char> {
        slots.of(chain).map(|watch| watch.handle).collect()
    }

    #[test]
    fn the_remaining_watches_keep_their_order() {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let (mut slots, mut chain, ids) = three();
            let mut expected = alloc::vec!['a', 'b', 'c'];
            assert_eq!(handles(&slots, chain), expected);
            for gone in order {
                slots.remove(ids[gone], &mut chain);
                expected.retain(|handle| *handle != ['a', 'b', 'c'][gone]);
                assert_eq!(handles(&slots, chain), expected, "{order:?}");
                assert!(slots.get(ids[gone]).is_none());
            }
            assert!(chain.is_empty());
        }
    }

    #[test]
    fn retain_asks_once_for_each_watch() {
        for kept in 0..8 {
            let (mut slots, mut chain, _) = three();
            let mut asked = Vec::new();
            slots.retain(&mut chain, |watch| {
                asked.push(watch.handle);
                kept & 1 << (asked.len() - 1) != 0
            });
            assert_eq!(asked, ['a', 'b', 'c']);
            let expected: Vec<char> = (0..3).filter(|place| kept & 1 << place != 0).map(|place| asked[place]).collect();
            assert_eq!((handles(&slots, chain), slots.len()), (expected.clone(), expected.len()));
        }
    }

    #[test]
    fn many_slots_are_released_only_with_the_last_watch() {
        let (mut slots, mut chain, ids) = three();
        slots.slots.reserve(KEPT_SLOTS);

        let left = ids.map(|id| {
            slots.remove(id, &mut chain);
            slots.len()
        });

        assert_eq!((left, slots.slots.capacity()), ([2, 1, 0], 0));
    }
}
