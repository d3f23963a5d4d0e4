//! Remembers which lock paths a client has created, to tell reused paths from single-use ones.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use crate::client::Client;

/// Covers a program with a few thousand fixed paths, and takes about 200 kB.
const REMEMBERED_PATHS: usize = 8192;

impl Client {
    /// Counts a creation of `path`, and returns the count. Forgets all but [`REMEMBERED_PATHS`].
    pub(crate) fn count_created_path(&self, path: &str) -> u8 {
        // A collision only leaves one path to the servers.
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(self.root().to_server(path));
        self.session_ref.shared.lock().recipes.created_paths.get_or_insert_default().count(hash)
    }
}

#[derive(Debug, Default)]
pub(super) struct CreatedPaths {
    counts: BTreeMap<u64, u8>,
    oldest_first: VecDeque<u64>,
}

impl CreatedPaths {
    fn count(&mut self, hash: u64) -> u8 {
        if let Some(count) = self.counts.get_mut(&hash) {
            *count = count.saturating_add(1);
            return *count;
        }
        if self.oldest_first.len() == REMEMBERED_PATHS
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.counts.remove(&oldest);
        }
        self.oldest_first.push_back(hash);
        self.counts.insert(hash, 1);
        1
    }
}
