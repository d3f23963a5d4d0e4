//! Remembers which paths of locks a client has created, to tell fixed paths from those for one use.

use std::{
    collections::{BTreeSet, VecDeque},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use crate::client::Client;

/// Covers a program with a few thousand fixed paths, and takes about 200 kB.
const REMEMBERED_PATHS: usize = 8192;

impl Client {
    /// Returns false if the client has created `path` before, as one of its last [`REMEMBERED_PATHS`].
    pub(crate) fn note_created_path(&self, path: &str) -> bool {
        // A collision only leaves one path to the servers.
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(self.root().to_server(path));
        self.session_ref.shared.lock().recipes.created_paths.get_or_insert_default().insert(hash)
    }
}

#[derive(Debug, Default)]
pub(super) struct CreatedPaths {
    hashes: BTreeSet<u64>,
    oldest_first: VecDeque<u64>,
}

impl CreatedPaths {
    /// Returns whether `hash` is new.
    fn insert(&mut self, hash: u64) -> bool {
        if !self.hashes.insert(hash) {
            return false;
        }
        if self.oldest_first.len() == REMEMBERED_PATHS
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.hashes.remove(&oldest);
        }
        self.oldest_first.push_back(hash);
        true
    }
}
