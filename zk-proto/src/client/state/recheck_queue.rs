//! The order in which recipes may recheck their watched nodes.
//!
//! To limit the rate of these reads, only the first timer in the main queue runs. The timers of
//! cache recipes wait in a second queue, and move to the main queue one at a time. So a
//! lock's recheck that is queued after those of 100 caches waits for only one of them.

use std::collections::BTreeMap;

use super::slots::Key;

/// The keys of timers, by position.
#[derive(Debug, Default)]
pub(super) struct RecheckQueue {
    main: BTreeMap<u64, Key>,
    caches: BTreeMap<u64, Key>,
    /// The first timer in `caches` is also in `main`, at this position.
    admitted_position: u64,
}

/// A position in one of the queues.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ticket {
    Main(u64),
    Cache(u64),
}

impl RecheckQueue {
    pub(super) fn first(&self) -> Option<Key> {
        self.main.values().next().copied()
    }

    pub(super) fn push(&mut self, key: Key) -> Ticket {
        Ticket::Main(append(&mut self.main, key))
    }

    pub(super) fn push_cache(&mut self, key: Key) -> Ticket {
        if self.caches.is_empty() {
            self.admitted_position = append(&mut self.main, key);
        }
        Ticket::Cache(append(&mut self.caches, key))
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        match ticket {
            Ticket::Main(position) => _ = self.main.remove(&position),
            Ticket::Cache(position) => {
                let was_admitted = self.caches.keys().next() == Some(&position);
                self.caches.remove(&position);
                if was_admitted {
                    self.replace_admitted_cache();
                }
            }
        }
    }

    fn replace_admitted_cache(&mut self) {
        self.main.remove(&self.admitted_position);
        if let Some(&key) = self.caches.values().next() {
            self.admitted_position = append(&mut self.main, key);
        }
    }
}

fn append(queue: &mut BTreeMap<u64, Key>, key: Key) -> u64 {
    let position = queue.last_key_value().map_or(0, |(last, _)| last + 1);
    queue.insert(position, key);
    position
}
