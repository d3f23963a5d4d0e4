//! Interns the watched paths. A path's `PathKey` is the index of its record.
//!
//! There may be a hundred thousand, so they are packed into one string. Forgotten paths leave
//! holes, which are closed when they take up more than half of it.

use alloc::{string::String, vec::Vec};

use super::{
    lists::ListSet,
    slots::{Chain, PathKey},
};
use crate::hash::{HashKey, Table};

/// The result of looking for a path. Valid until a path is added or forgotten.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct PathLookup {
    hash: u32,
    pub(super) key: Option<PathKey>,
}

pub(super) struct Paths {
    hash_key: HashKey,
    /// The numbers of the records, by the hashes of their paths.
    table: Table,
    records: Vec<PathRecord>,
    /// The head of the free list, or `NONE`. A free record stores the next free one in `start`.
    free: u32,
    len: usize,
    text: String,
    hole_bytes: usize,
}

pub(super) struct PathRecord {
    /// The offset of the path in `Paths::text`.
    start: u32,
    len: u32,
    pub(super) watches: Chain,
    /// The server's watch lists that should have this path.
    pub(super) on_server: ListSet,
    /// The lists for which the server has throttled a `removeWatches`. They may or may not still
    /// have this path.
    pub(super) maybe_on_server: ListSet,
    /// False while the record is on the free list.
    is_taken: bool,
}

/// An index beyond all records.
const NONE: u32 = u32::MAX;

/// An empty `Paths` releases its memory if `records` has a larger capacity than this.
const MAX_IDLE_CAPACITY: usize = 64;

/// Holes up to this total are not worth copying the text.
const TOLERATED_HOLE_BYTES: usize = 4096;

impl Paths {
    pub(super) const fn new(hash_key: HashKey) -> Self {
        Self {
            hash_key,
            table: Table::new(),
            records: Vec::new(),
            free: NONE,
            len: 0,
            text: String::new(),
            hole_bytes: 0,
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.hash_key);
    }

    /// Returns whether there is room for a path. All paths together may have 4 GiB.
    pub(super) fn has_room_for(&self, path: &str) -> bool {
        u32::try_from(self.text.len().saturating_add(path.len())).is_ok()
    }

    pub(super) fn locate(&self, path: &str) -> PathLookup {
        let hash = self.hash(path);
        let has_same_text = |number| self.text(PathKey(number)) == path;
        PathLookup { hash, key: self.table.find(hash, has_same_text).map(PathKey) }
    }

    pub(super) fn find(&self, path: &str) -> Option<PathKey> {
        if self.len == 0 { None } else { self.locate(path).key }
    }

    /// Adds a path, unless `locate` has found it. Check `has_room_for` first.
    pub(super) fn add(&mut self, found: PathLookup, path: &str) -> PathKey {
        if let Some(key) = found.key {
            return key;
        }
        let [start, len] = [self.text.len(), path.len()].map(|bytes| u32::try_from(bytes).expect("there is room"));
        self.text.push_str(path);
        self.len += 1;
        let record = PathRecord {
            start,
            len,
            watches: Chain::EMPTY,
            on_server: ListSet::EMPTY,
            maybe_on_server: ListSet::EMPTY,
            is_taken: true,
        };
        let number = match self.records.get_mut(self.free as usize) {
            Some(free) => {
                let number = self.free;
                self.free = free.start;
                *free = record;
                number
            }
            None => {
                self.records.push(record);
                record_number(self.records.len() - 1)
            }
        };
        self.table.add(found.hash, number);
        PathKey(number)
    }

    pub(super) fn forget(&mut self, path: PathKey) {
        self.table.remove(self.hash(self.text(path)), path.0);
        let free = self.free;
        let record = self.get_mut(path);
        let len = record.len as usize;
        record.is_taken = false;
        record.start = free;
        self.free = path.0;
        self.hole_bytes += len;
        self.len -= 1;
        if self.len == 0 && self.records.capacity() > MAX_IDLE_CAPACITY {
            self.clear();
        } else if self.hole_bytes > TOLERATED_HOLE_BYTES && self.hole_bytes > self.text.len() / 2 {
            self.close_holes();
        }
    }

    pub(super) fn text(&self, path: PathKey) -> &str {
        self.get(path).text(&self.text)
    }

    pub(super) fn get(&self, path: PathKey) -> &PathRecord {
        &self.records[path.0 as usize]
    }

    pub(super) fn get_mut(&mut self, path: PathKey) -> &mut PathRecord {
        &mut self.records[path.0 as usize]
    }

    /// Returns the first path whose record index is at least `from`, and the index to continue at.
    pub(super) fn next(&self, from: usize) -> Option<(PathKey, usize)> {
        let found = self.records.iter().enumerate().skip(from).find(|(_, record)| record.is_taken);
        found.map(|(index, _)| (PathKey(record_number(index)), index + 1))
    }

    fn hash(&self, path: &str) -> u32 {
        // `Table` takes 32-bit hashes.
        self.hash_key.hash(path.as_bytes()) as u32
    }

    fn close_holes(&mut self) {
        let mut text = String::with_capacity(self.text.len() - self.hole_bytes);
        for record in self.records.iter_mut().filter(|record| record.is_taken) {
            let start = text.len();
            text.push_str(record.text(&self.text));
            record.start = u32::try_from(start).expect("paths only move towards the start");
        }
        self.text = text;
        self.hole_bytes = 0;
    }
}

impl PathRecord {
    fn text<'a>(&self, text: &'a str) -> &'a str {
        &text[self.start as usize..][..self.len as usize]
    }
}

fn record_number(index: usize) -> u32 {
    u32::try_from(index).expect("the limit on watches is below 2^32")
}

#[cfg(test)]
mod tests {
    //! Holes are closed once they take up more than half of `text`, and over 4 KiB.

    use alloc::format;

    use super::*;

    fn add(paths: &mut Paths, path: &str) -> PathKey {
        let lookup = paths.locate(path);
        paths.add(lookup, path)
    }

    fn count_by_iterating(paths: &Paths) -> usize {
        let mut count = 0;
        let mut cursor = 0;
        while let Some((_key, next_cursor)) = paths.next(cursor) {
            count += 1;
            cursor = next_cursor;
        }
        count
    }

    #[test]
    fn a_path_is_found_until_it_is_forgotten() {
        let mut paths = Paths::new(HashKey::new([1, 2]));
        // The names vary in length and have multi-byte characters, to expose wrong offsets.
        let names: Vec<String> = (0..3_000).map(|number| format!("/{}/{number}", "ä".repeat(number % 7))).collect();
        let keys: Vec<PathKey> = names.iter().map(|name| add(&mut paths, name)).collect();
        assert_eq!(add(&mut paths, &names[7]), keys[7], "a known path must keep its key");

        // Forgetting two thirds of the paths is enough to trigger a copy.
        let is_kept = |number: usize| number.is_multiple_of(3);
        for (number, key) in keys.iter().enumerate() {
            if !is_kept(number) {
                paths.forget(*key);
            }
        }
        let late = add(&mut paths, "/late");

        assert_eq!((paths.find("/late"), paths.text(late)), (Some(late), "/late"));
        for (number, name) in names.iter().enumerate() {
            assert_eq!(paths.find(name), is_kept(number).then_some(keys[number]), "{name}");
        }
        // A third of the 3,000 paths remain, plus "/late".
        assert_eq!(count_by_iterating(&paths), 1_001);
        assert!(paths.text.len() < names.concat().len(), "the copy must shorten the text");
    }

    #[test]
    fn the_memory_of_many_forgotten_paths_is_released() {
        let mut paths = Paths::new(HashKey::new([1, 2]));
        let names = (0..5_000).map(|number| format!("/{number}"));
        let keys: Vec<PathKey> = names.map(|name| add(&mut paths, &name)).collect();

        keys.into_iter().for_each(|key| paths.forget(key));

        assert_eq!((paths.records.capacity(), paths.text.capacity()), (0, 0));
        assert_eq!(paths.find("/1"), None);
    }

    #[test]
    fn forgetting_all_paths_copies_no_more_than_their_length() {
        let mut paths = Paths::new(HashKey::new([1, 2]));
        let names = (0..5_000).map(|number| format!("/{number:020}"));
        let keys: Vec<PathKey> = names.map(|name| add(&mut paths, &name)).collect();
        let length = paths.text.len();

        let mut copied = 0;
        for key in keys {
            paths.forget(key);
            // Each `forget` leaves a hole. So if there is none now, this call has copied the
            // remaining paths to a new string.
            if paths.hole_bytes == 0 {
                copied += paths.text.len();
            }
        }

        // A copy happens only when more than half of the text is holes, so each copy is less than
        // half as long as the text that it replaces. All copies together are therefore shorter than
        // the original: 1/2 + 1/4 + … < 1. The lower bound checks that a copy has happened at all.
        assert!((1..=length).contains(&copied), "{copied} of {length} bytes");
    }
}
